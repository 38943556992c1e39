// Provides the components that all views share, such as headings, cards, tables and error notices.

import { isProblem, reasonOf } from "./api.js";
import { count } from "./format.js";
import { DATABASES, go } from "./place.js";
import { Component, html } from "./view.js";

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

/** Renders the text between backticks as code. Use it only for texts that the node has written. */
export const prose = (/** @type {string} */ text) =>
  text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {{error: Error | null}} props */
export function Failure({ error }) {
  if (!error) return null;
  if (!isProblem(error, "forbidden")) {
    return html`<p class="notice bad" role="alert">${error.message}</p>`;
  }
  return html`<p class="notice warn" role="alert"><b>Permission denied.</b> ${reasonOf(error)}</p>`;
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
 * @property {(row: T) => string | number} [order] What a `SortedTable` sorts by.
 */

/** @param {{title: string, kind?: string}} column */
const plainHead = ({ title, kind }) =>
  html`<th scope="col" class=${kind}>${kind === "actions" ? html`<span class="unseen">${title}</span>` : title}</th>`;

/**
 * @template T
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 * @param {(row: T) => string | number} identity Keeps the focus on its row when rows come and go.
 * @param {(column: Column<T>) => View} head
 */
export function table(rows, columns, identity, head = plainHead) {
  return html`
    <div class="table">
      <table>
        <thead>
          <tr>${columns.map(head)}</tr>
        </thead>
        <tbody>
          ${rows.map(
            (row) => html`
            <tr key=${identity(row)}>
              ${columns.map((it) => html`<td class=${it.kind} data-title=${it.title}>${it.cell(row)}</td>`)}
            </tr>`,
          )}
        </tbody>
      </table>
    </div>`;
}

/**
 * @template T
 * @typedef {object} SortedTableProps
 * @property {T[]} rows
 * @property {Column<T>[]} columns
 * @property {(row: T) => string | number} identity
 * @property {string} first
 * @property {number} [max]
 */
/** @typedef {{title: string, isTurned: boolean}} SortedTableState */

/**
 * A table that is sorted by the column `first`, until the user chooses another one. Large numbers
 * come first, and texts in their order; a second click turns that round. It shows `max` rows.
 *
 * @template T
 * @extends {Component<SortedTableProps<T>, SortedTableState>}
 */
export class SortedTable extends Component {
  state = { title: this.props.first, isTurned: false };

  render() {
    const { rows, columns, identity, max = Infinity } = this.props;
    const { title, isTurned } = this.state;
    const order = columns.find((it) => it.title === title)?.order ?? (() => 0);
    const isNumber = rows.length > 0 && typeof order(rows[0]) === "number";
    const sign = isNumber === isTurned ? 1 : -1;
    const sorted = rows.toSorted((one, other) => {
      const [a, b] = [order(one), order(other)];
      return sign * (Number(a > b) - Number(a < b));
    });
    const head = (/** @type {Column<T>} */ it) => {
      const isChosen = it.title === title;
      const choose = () => this.setState({ title: it.title, isTurned: isChosen && !isTurned });
      const way = sign > 0 ? "ascending" : "descending";
      return it.order
        ? html`
          <th scope="col" class=${it.kind} aria-sort=${isChosen ? way : undefined}>
            <button type="button" onClick=${choose}>${it.title}</button>
          </th>`
        : plainHead(it);
    };
    return html`
      ${table(sorted.slice(0, max), columns, identity, head)}
      ${rows.length > max && html`<footer class="muted">Showing the first ${count(max)} of ${count(rows.length)} rows</footer>`}`;
  }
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
