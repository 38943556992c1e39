// Loads, displays and edits the value of a string key.

import { query } from "../api.js";
import { toArray } from "../bytes.js";
import { bytesIn } from "../dialog.js";
import { count, size } from "../format.js";
import { Icon } from "../icons.js";
import { Value } from "../value.js";
import { html } from "../view.js";
import { valueField } from "./types.js";

/** @import {KeyFacts} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Found
 * @property {Bytes} bytes
 * @property {boolean} isWhole
 * @property {number | null} estimate The count of a HyperLogLog.
 */

/** A text area with more is too slow to type in. */
export const EDITABLE_MAX = 512 * 1024;
const SHOWN_OF_LARGE = 16 * 1024;

/** @param {Bytes | null} reply */
export function existing(reply) {
  if (reply === null) throw new Error("The key has just been deleted.");
  return reply;
}

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @returns {Promise<Found>}
 */
export async function readString(db, { key, size }) {
  const isWhole = (size ?? 0) <= EDITABLE_MAX;
  const command = isWhole ? ["GET", key] : ["GETRANGE", key, 0, SHOWN_OF_LARGE - 1];
  const found = existing((await query([command], { db }))[0]);
  const isSketch = typeof found !== "string" || found.includes("\0");
  const hasMark = isSketch && String.fromCharCode(...toArray(found).subarray(0, 4)) === "HYLL";
  // A string can begin like this without being one, and a user may lack the right to PFCOUNT.
  const [estimate] = hasMark ? await query([["PFCOUNT", key]], { db }).catch(() => [null]) : [null];
  return { bytes: found, isWhole, estimate };
}

/** @param {{db: number, facts: KeyFacts, value: Found, askEdit: import("./key.js").AskEdit}} props */
export function StringValue({ db, facts, value: { bytes, isWhole, estimate }, askEdit }) {
  const edit = () =>
    askEdit("Edit the value", valueField(bytes), ({ value }) =>
      value?.isWhole
        ? {
            value: value.bytes,
            edit: (form) => ({
              commands: [["SET", facts.key, bytesIn(form, "value"), "KEEPTTL"]],
              seen: [[["GET", facts.key], value.bytes]],
            }),
          }
        : undefined,
    );
  const whole = async () => existing((await query([["GET", facts.key]], { db }))[0]);
  const note = isWhole
    ? estimate !== null && `HyperLogLog with an estimated cardinality of ${count(estimate)}`
    : `Showing the first ${size(SHOWN_OF_LARGE)}. Values larger than ${size(EDITABLE_MAX)} cannot be edited here.`;
  return html`
    <${Value} bytes=${bytes} name=${facts.key} whole=${isWhole ? undefined : whole}>
      <button type="button" disabled=${!isWhole} onClick=${edit}><${Icon} name="edit" />Edit</button>
    <//>
    ${note && html`<footer class="muted">${note}</footer>`}`;
}
