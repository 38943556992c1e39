// Lists and streams with their lengths, and consumer groups with their lag.

import { query, run } from "./api.js";
import { percentEncoded, shown } from "./bytes.js";
import { count } from "./format.js";
import { groupsOf, groupTable } from "./keys/groups.js";
import { TypeBadge } from "./keys/types.js";
import { Bar, Card, DatabaseChoice, Empty, Heading, loaded, table } from "./parts.js";
import { link } from "./place.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */

/**
 * @typedef {{key: Bytes, type: string}} Found
 * @typedef {Found & {length: number, groups: import("./keys/groups.js").Group[]}} Queue
 */

/** For each type. */
const SHOWN_MAX = 200;
/** How many keys one step of the search looks at. */
const STEP = 20_000;
/** How long the search goes on before the page shows what it has. */
const SEARCH_MS = 1000;

/** No index has the keys by type, so all keys are scanned once, while the page shows what is found. */
class Search {
  /** @type {Map<string, Found>} */
  found = new Map();
  /** @type {Map<string, string>} The cursors of the types that are not done. */
  cursors = new Map([
    ["list", "0"],
    ["stream", "0"],
  ]);
  isCut = false;

  /** @param {number} db */
  async step(db) {
    for (const [type, cursor] of [...this.cursors]) {
      const [[next, keys]] = await query([["SCAN", cursor, "TYPE", type, "COUNT", STEP]], { db });
      const left = SHOWN_MAX - [...this.found.values()].filter((it) => it.type === type).length;
      for (const key of keys.slice(0, left)) this.found.set(percentEncoded(key), { key, type });
      this.isCut ||= keys.length > left;
      if (next === "0" || keys.length > left) this.cursors.delete(type);
      else this.cursors.set(type, next);
    }
  }

  /**
   * @param {number} db
   * @returns {Promise<Queue[]>}
   */
  async measure(db) {
    const found = [...this.found].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, it]) => it);
    if (found.length === 0) return [];
    const streams = found.filter((it) => it.type === "stream");
    const lengths = found.map(({ key, type }) => [type === "list" ? "LLEN" : "XLEN", key]);
    const replies = await run([...lengths, ...streams.map(({ key }) => ["XINFO", "GROUPS", key])], {
      db,
    });
    // A key that the user may not read, or that has another type by now, is not asked for again.
    return found.flatMap((it, at) => {
      const groups = it.type === "stream" && replies[found.length + streams.indexOf(it)];
      if (typeof replies[at] === "number") {
        return [
          {
            ...it,
            length: replies[at],
            groups: Array.isArray(groups) ? groupsOf(it.key, groups) : [],
          },
        ];
      }
      this.found.delete(percentEncoded(it.key));
      return [];
    });
  }
}

/** @extends {Component<{db: number}>} */
class Tables extends Component {
  search = new Search();

  load = async () => {
    const { search, props } = this;
    const end = Date.now() + SEARCH_MS;
    while (search.cursors.size > 0 && Date.now() < end) await search.step(props.db);
    return search.measure(props.db);
  };

  /** @param {Queue[]} queues */
  show = (queues) => {
    const { cursors, isCut } = this.search;
    const groups = queues.flatMap((it) => it.groups);
    const longest = Math.max(1, ...queues.map((it) => it.length));
    const named = (/** @type {{key: Bytes}} */ { key }) =>
      html`<a href=${link({ view: "keys", db: this.props.db, key })}>${shown(key)}</a>`;
    /** @type {import("./parts.js").Column<Queue>[]} */
    const columns = [
      { title: "Key", kind: "data", cell: named },
      { title: "Type", cell: (it) => html`<${TypeBadge} type=${it.type} />` },
      {
        title: "Length",
        cell: (it) => html`<${Bar} share=${it.length / longest} />${count(it.length)}`,
      },
    ];
    const note = cursors.size > 0 ? "Still searching…" : isCut && `Only ${SHOWN_MAX} of each type`;
    return html`
      <${Card} title="Consumer groups">
        ${
          groups.length > 0
            ? groupTable(groups, [{ title: "Stream", kind: "data", cell: named }])
            : html`<${Empty}>No consumer group was found.<//>`
        }
      <//>
      <${Card} title="Lists and streams" tools=${html`<span class="muted">${note}</span>`}>
        ${
          queues.length > 0
            ? table(queues, columns, (it) => percentEncoded(it.key))
            : html`<${Empty}>No list or stream was found.<//>`
        }
      <//>`;
  };

  render() {
    const show = (/** @type {import("./poll.js").Polled<Queue[]>} */ it) => loaded(it, this.show);
    return html`<${Poll} load=${this.load} every=${1000}>${show}<//>`;
  }
}

/** @extends {Component<import("./app.js").ViewProps, {searches: number}>} */
export class Queues extends Component {
  state = { searches: 0 };

  render() {
    const { place, node } = this.props;
    const { searches } = this.state;
    const about =
      "A group's lag is what it has not been given yet. Pending entries are not yet acknowledged.";
    return html`
      <${Heading} title="Queues" about=${about}>
        <${DatabaseChoice} place=${place} node=${node} />
        <button type="button" onClick=${() => this.setState({ searches: searches + 1 })}>Search again</button>
      <//>
      <${Tables} key="${place.db}/${searches}" db=${place.db} />`;
  }
}
