// The value of a string.

import { query } from "../api.js";
import { escaped, isText, toArray } from "../bytes.js";
import { ask, bytesIn } from "../dialog.js";
import { count, size } from "../format.js";
import { Icon } from "../icons.js";
import { html } from "../view.js";
import { apply } from "./edit.js";
import { valueField } from "./types.js";

/** @import {KeyFacts} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Value
 * @property {Bytes} bytes
 * @property {boolean} isWhole
 * @property {number | null} estimate The count of a HyperLogLog.
 */

/** A text area with more is too slow to type in. */
const EDITABLE_MAX = 512 * 1024;
const SHOWN_OF_LARGE = 16 * 1024;

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @returns {Promise<Value>}
 */
export async function readString(db, { key, size }) {
  const isWhole = (size ?? 0) <= EDITABLE_MAX;
  const [found] = await query([isWhole ? ["GET", key] : ["GETRANGE", key, 0, SHOWN_OF_LARGE - 1]], {
    db,
  });
  if (found === null) throw new Error("The key has just been deleted.");
  const isSketch = typeof found !== "string" || found.includes("\0");
  const hasMark = isSketch && String.fromCharCode(...toArray(found).subarray(0, 4)) === "HYLL";
  // A string can begin like this without being one, and a user may lack the right to PFCOUNT.
  const [estimate] = hasMark ? await query([["PFCOUNT", key]], { db }).catch(() => [null]) : [null];
  return { bytes: found, isWhole, estimate };
}

/**
 * JSON with line breaks, or `null` for other text. It works on the tokens, because `JSON.parse`
 * rounds large numbers.
 *
 * @param {string} text
 */
function indented(text) {
  try {
    if (!/^[[{]/.test(text) || text.includes("\n")) return null;
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newLine();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newLine() + token;
    }
    return token === "," ? `,${newLine()}` : token === ":" ? ": " : token.trim();
  });
}

/** @type {WeakMap<Value, {text: string, form: string}>} The page renders often, and a value may be large. */
const rendered = new WeakMap();

/** @param {Bytes} bytes */
function readable(bytes) {
  if (!isText(bytes)) return { text: escaped(bytes), form: "With escapes" };
  const json = indented(bytes);
  return json ? { text: json, form: "JSON, indented for reading" } : { text: bytes, form: "" };
}

/** @param {{db: number, facts: KeyFacts, value: Value, refresh: () => void}} props */
export function StringValue({ db, facts, value, refresh }) {
  const { bytes, isWhole, estimate } = value;
  const { text, form } = rendered.get(value) ?? readable(bytes);
  rendered.set(value, { text, form });
  const submit = (/** @type {FormData} */ typed) => {
    const commands = [["SET", facts.key, bytesIn(typed, "value"), "KEEPTTL"]];
    return apply(db, facts, { commands, seen: [[["GET", facts.key], bytes]] }).finally(refresh);
  };
  const edit = () =>
    ask({ title: "Edit the value", body: valueField(bytes), action: "Save", submit });
  const whole = estimate === null ? form : `A HyperLogLog of about ${count(estimate)} members`;
  return html`
    <pre class="value" tabindex="0" role="region" aria-label="Value">${text}</pre>
    <footer>
      <button type="button" disabled=${!isWhole} onClick=${edit}><${Icon} name="edit" />Edit</button>
      <span class="muted">
        ${isWhole ? whole : `The first ${size(SHOWN_OF_LARGE)}. Values above ${size(EDITABLE_MAX)} can't be edited here.`}
      </span>
    </footer>`;
}
