// Merges rows from all members into one table that the user can filter, sort and aggregate. The
// Clients and Slow log views are built on this table.

import { chosen, Everyone, hasAny, NodeChoice, Silent } from "./everyone.js";
import { count, counted } from "./format.js";
import { Card, Empty, Heading, SortedTable, typed } from "./parts.js";
import { Component, html } from "./view.js";

/** @import {View} from "./view.js" */
/** @import {Column} from "./parts.js" */

/**
 * @template T
 * @typedef {object} List
 * @property {string} title
 * @property {View} about
 * @property {string} noun What a row is.
 * @property {string} none Stands for an empty list.
 * @property {number} every
 * @property {boolean} [isStacked] Whether a phone shows each row as a block.
 * @property {(id: string) => Promise<T[]>} load
 * @property {(row: T) => string} identity
 * @property {(row: T) => string} text What the filter searches.
 * @property {(rows: T[], refresh: () => void) => Column<T>[]} columns
 * @property {[single: string, totals: string]} first The columns by which it is sorted at first.
 * @property {Record<string, (row: T) => string>} groups What rows can be added up by.
 * @property {[title: string, figure: (row: T) => number, show: (sum: number) => View][]} sums
 * @property {(ids: string[], refresh: () => void) => View} [tools]
 * @property {(node: import("./api.js").NodeStatus | null, only: string) => View} [summary] Shown above the table.
 */

const SHOWN_MAX = 200;

/**
 * A client is known by its name. Without one, by its host: each connection has another port.
 *
 * @param {string} name
 * @param {string} addr
 */
export const clientOf = (name, addr) => name || addr.replace(/:\d+$/, "");

/**
 * @template T
 * @typedef {{node: import("./api.js").NodeStatus | null, list: List<T>}} ListViewProps
 */
/** @typedef {{only: string, by: string, filter: string}} ListViewState */

/**
 * @template T
 * @extends {Component<ListViewProps<T>, ListViewState>}
 */
export class ListView extends Component {
  state = { only: chosen, by: "", filter: "" };

  /** @param {T[]} rows */
  totals(rows) {
    const { groups, sums, first } = this.props.list;
    const { by } = this.state;
    /** @typedef {{name: string, rows: number, sums: number[]}} Total */
    /** @type {Map<string, Total>} */
    const totals = new Map();
    for (const row of rows) {
      const name = groups[by](row);
      const before = totals.get(name);
      const added = sums.map(([, figure], at) => figure(row) + (before?.sums[at] ?? 0));
      totals.set(name, { name, rows: (before?.rows ?? 0) + 1, sums: added });
    }
    /** @type {Column<Total>[]} */
    const columns = [
      { title: by, kind: "data wide", cell: (it) => it.name, order: (it) => it.name },
      { title: "Count", kind: "number", cell: (it) => count(it.rows), order: (it) => it.rows },
      ...sums.map(([title, , show], at) => ({
        title,
        kind: "number",
        cell: (/** @type {Total} */ it) => show(it.sums[at]),
        order: (/** @type {Total} */ it) => it.sums[at],
      })),
    ];
    return html`<${SortedTable} key=${by} rows=${[...totals.values()]} columns=${columns}
      identity=${(/** @type {Total} */ it) => it.name} first=${first[1]} max=${SHOWN_MAX} />`;
  }

  /**
   * @param {import("./everyone.js").Answer<T[]>[]} answers
   * @param {() => void} refresh
   */
  card(answers, refresh) {
    if (!hasAny(answers)) return answers.some((it) => !it.error) && html`<${Empty}>Loading…<//>`;
    const { noun, none, text, columns, identity, first, tools, isStacked } = this.props.list;
    const filter = this.state.filter.toLowerCase();
    const all = answers.flatMap((it) => it.value ?? []);
    const rows = all.filter((it) => text(it).toLowerCase().includes(filter));
    const ids = answers.filter((it) => it.value?.length).map((it) => it.id);
    const table = () =>
      this.state.by
        ? this.totals(rows)
        : html`<${SortedTable} key="" rows=${rows} columns=${columns(rows, refresh)}
            identity=${identity} first=${first[0]} max=${SHOWN_MAX} />`;
    return html`
      <${Card} title=${counted(rows.length, noun)} tools=${tools?.(ids, refresh)}>
        ${rows.length > 0 ? html`<div class=${isStacked && !this.state.by ? "stacked" : ""}>${table()}</div>` : html`<${Empty}>${all.length > 0 ? `No matching ${noun}s.` : none}<//>`}
      <//>`;
  }

  render() {
    const { node, list } = this.props;
    const { only, by } = this.state;
    /** @type {ListView<T>["card"]} */
    const show = (answers, refresh) =>
      html`<${Silent} answers=${answers} node=${node} />${this.card(answers, refresh)}`;
    return html`
      <${Heading} title=${list.title} about=${list.about}>
        <input type="search" aria-label="Filter" placeholder="Filter"
          onInput=${(/** @type {Event} */ it) => this.setState({ filter: typed(it) })} />
        <select aria-label="Totals" value=${by}
          onChange=${(/** @type {Event} */ it) => this.setState({ by: typed(it) })}>
          <option value="">Individual ${list.noun}s</option>
          ${Object.keys(list.groups).map((it) => html`<option value=${it}>Totals by ${it.toLowerCase()}</option>`)}
        </select>
        <${NodeChoice} node=${node} only=${only}
          onChoose=${(/** @type {string} */ only) => this.setState({ only })} />
      <//>
      ${list.summary?.(node, only)}
      <${Everyone} node=${node} only=${only} load=${list.load} every=${list.every}>${show}<//>`;
  }
}
