// What all views are made of.

import { isProblem } from "./api.js";
import { count } from "./format.js";
import { DATABASES, go } from "./place.js";
import { html } from "./view.js";

/** @import {View} from "./view.js" */

/** @param {{title: string, about?: View, children?: View}} props */
export const Heading = ({ title, about, children }) => html`
  <header class="heading">
    <div><h1>${title}</h1>${about && html`<p class="muted">${about}</p>`}</div>
    <div class="tools">${children}</div>
  </header>`;

/** @param {{title: string, tools?: View, children: View}} props */
export const Card = ({ title, tools, children }) => html`
  <section class="card" aria-label=${title}>
    <header><h2>${title}</h2>${tools}</header>
    ${children}
  </section>`;

/** @param {{children: View}} props */
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/** @param {{error: Error | null}} props */
export function Failure({ error }) {
  if (!error) return null;
  if (!isProblem(error, "forbidden")) {
    return html`<p class="notice bad" role="alert">${error.message}</p>`;
  }
  const reason = error.message.replace(/^Nothing was changed: |^NOPERM /, "");
  return html`<p class="notice warn" role="alert"><b>Not allowed.</b> ${reason}</p>`;
}

/**
 * The last value, under the reason why there is no newer one.
 *
 * @template T
 * @param {import("./poll.js").Polled<T>} polled
 * @param {(value: T) => View} show
 */
export function loaded({ value, error }, show) {
  if (value === null)
    return error ? html`<${Failure} error=${error} />` : html`<${Empty}>Loading…<//>`;
  // The banner above all views says that the node is gone.
  return html`<${Failure} error=${isProblem(error, "unreachable") ? null : error} />${show(value)}`;
}

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => View} cell
 * @property {string} [kind] Classes: "number", "data" for users' bytes, "actions", "optional".
 */

/**
 * @template T
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 * @param {(row: T) => string | number} identity Keeps the focus on its row when rows come and go.
 */
export function table(rows, columns, identity) {
  const title = (/** @type {Column<T>} */ it) =>
    it.kind === "actions" ? html`<span class="unseen">${it.title}</span>` : it.title;
  return html`
    <div class="table">
      <table>
        <thead>
          <tr>${columns.map((it) => html`<th scope="col" class=${it.kind}>${title(it)}</th>`)}</tr>
        </thead>
        <tbody>
          ${rows.map(
            (row) => html`
            <tr key=${identity(row)}>
              ${columns.map((it) => html`<td class=${it.kind}>${it.cell(row)}</td>`)}
            </tr>`,
          )}
        </tbody>
      </table>
    </div>`;
}

/** @param {{share: number, tone?: string}} props */
export const Bar = ({ share, tone = "" }) =>
  html`<span class="bar ${tone}"><span style=${{ width: `${Math.min(1, share) * 100}%` }} /></span>`;

/** @param {Event} event */
export const typed = (event) => /** @type {HTMLInputElement} */ (event.currentTarget).value;

/** @param {{place: import("./place.js").Place, node: import("./api.js").NodeStatus | null}} props */
export function DatabaseChoice({ place, node }) {
  const choose = (/** @type {Event} */ event) => go({ view: place.view, db: Number(typed(event)) });
  const option = (/** @type {number} */ db) => {
    const keys = node?.databases.find((it) => it.db === db)?.keys;
    return html`<option value=${db}>Database ${db}${keys ? ` (${count(keys)})` : ""}</option>`;
  };
  return html`
    <select aria-label="Database" value=${place.db} onChange=${choose}>
      ${Array.from({ length: DATABASES }, (_, db) => option(db))}
    </select>`;
}
