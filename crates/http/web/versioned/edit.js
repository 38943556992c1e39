// Implements the dialogs that create, edit and delete versioned keys. A write to a single key fails
// if another client has modified the key since the dashboard loaded it.

import { send } from "../api.js";
import { shown } from "../bytes.js";
import { ask, BytesField, bytesIn } from "../dialog.js";
import { counted } from "../format.js";
import { askSave, conflict } from "../keys/edit.js";
import { valueField } from "../keys/types.js";
import { loaded } from "../parts.js";
import { Poll } from "../poll.js";
import { html } from "../view.js";
import { range } from "./read.js";

/** @import {Bytes} from "../bytes.js" */
/** @import {Version} from "./read.js" */

/**
 * Returns whether the conditions have held.
 *
 * @param {object[]} conditions
 * @param {object} operation
 * @returns {Promise<boolean>}
 */
async function transact(conditions, operation) {
  // biome-ignore lint/suspicious/noThenProperty: the API has this name.
  return (await send("POST", "v1/versioned/txn", { if: conditions, then: [operation] })).succeeded;
}

/**
 * @param {Version} seen
 * @param {object} operation
 */
async function change({ key, revision }, operation) {
  if (!(await transact([{ key, mod_revision: revision }], operation))) throw conflict();
}

/** @param {(key: Bytes) => void} done */
export function askNewKey(done) {
  const submit = async (/** @type {FormData} */ form) => {
    const [key, value] = [bytesIn(form, "key"), bytesIn(form, "value")];
    if (!(await transact([{ key, version: 0 }], { put: { key, value } }))) {
      throw new Error("Nothing was changed. This key already exists.");
    }
    done(key);
  };
  const body = html`<${BytesField} label="Name" name="key" required />${valueField()}`;
  ask({ title: "New versioned key", body, action: "Create", submit });
}

/**
 * @param {Version} seen
 * @param {Version} from Its value is offered.
 * @param {() => void} done
 */
export function askEdit(seen, from, done) {
  /** @param {Version} version */
  const target = (version) => ({
    value: version.value,
    save: (/** @type {FormData} */ form) => {
      // A put without the lease would detach the key from it.
      const put = {
        key: seen.key,
        value: bytesIn(form, "value"),
        lease: version.lease ?? undefined,
      };
      return change(version, { put });
    },
  });
  const reload = () => range(seen.key).then(({ first }) => (first ? target(first) : undefined));
  const title = from === seen ? "Edit the value" : `Restore the value of revision ${from.revision}`;
  askSave({ title, body: valueField(from.value), seen: target(seen), reload, done });
}

/**
 * @param {Version} seen
 * @param {() => void} done
 */
export function askDelete(seen, done) {
  ask({
    title: "Delete the key",
    body: html`<p class="mono data">${shown(seen.key)}</p>`,
    action: "Delete",
    isDangerous: true,
    submit: () => change(seen, { delete: { key: seen.key } }).finally(done),
  });
}

/**
 * @param {Bytes} prefix
 * @param {() => void} done
 */
export function askDeletePrefix(prefix, done) {
  const show = (/** @type {import("../poll.js").Polled<{count: number}>} */ it) =>
    loaded(it, ({ count }) => html`<p role="status"><b>${counted(count, "key")}</b></p>`);
  ask({
    title: "Delete all keys with this prefix",
    body: html`
      <p class="mono data">${shown(prefix)}</p>
      <${Poll} load=${() => range(prefix, "PREFIX", "COUNTONLY")}>${show}<//>
      <p class="muted">The keys are deleted atomically, in a single revision.</p>`,
    action: "Delete",
    isDangerous: true,
    submit: () => transact([], { delete: { prefix } }).finally(done),
  });
}
