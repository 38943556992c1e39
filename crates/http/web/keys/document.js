// Loads, displays and edits a JSON document. The document stays text throughout, because parsing
// it in JavaScript would round large integers and reorder numeric member names.

import { query } from "../api.js";
import { bytesIn } from "../dialog.js";
import { size } from "../format.js";
import { Icon } from "../icons.js";
import { indented } from "../value/forms.js";
import { Value } from "../value.js";
import { html } from "../view.js";
import { EDITABLE_MAX, existing } from "./string.js";
import { valueField } from "./types.js";

/** @import {KeyFacts} from "../api.js" */

/**
 * Returns the document's text, or `null` if the document is too large to load automatically.
 *
 * @param {number} db
 * @param {KeyFacts} facts
 */
export const readDocument = async (db, { key, size }) =>
  (size ?? 0) <= EDITABLE_MAX ? await fetchText(db, key) : null;

/**
 * @param {number} db
 * @param {KeyFacts["key"]} key
 */
const fetchText = async (db, key) =>
  /** @type {string} */ (existing((await query([["JSON.GET", key]], { db }))[0]));

/** @param {{db: number, facts: KeyFacts, text: string | null, askEdit: import("./key.js").AskEdit}} props */
export function DocumentValue({ db, facts, text, askEdit }) {
  if (text === null) {
    return html`
      <${Value} bytes="" name=${facts.key} whole=${() => fetchText(db, facts.key)} />
      <footer class="muted">
        Documents larger than ${size(EDITABLE_MAX)} are not shown. Download the document, or read a path with JSON.GET in the console.
      </footer>`;
  }
  const edit = () =>
    askEdit("Edit the document", valueField(indented(text) ?? text), ({ text: value }) =>
      value
        ? {
            value,
            edit: (form) => ({
              commands: [["JSON.SET", facts.key, "$", bytesIn(form, "value")]],
              seen: [[["JSON.GET", facts.key], value]],
            }),
          }
        : undefined,
    );
  return html`
    <${Value} bytes=${text} name=${facts.key}>
      <button type="button" onClick=${edit}><${Icon} name="edit" />Edit</button>
    <//>`;
}
