// The Queues view shows job queues, the lengths of lists and streams, and consumer group lag.

import { get, query } from "./api.js";
import { percentEncoded, shown } from "./bytes.js";
import { count } from "./format.js";
import { groupsOf, groupTable } from "./keys/groups.js";
import { TypeBadge } from "./keys/types.js";
import { Bar, Card, DatabaseChoice, Empty, Heading, loaded, table } from "./parts.js";
import { link } from "./place.js";
import { Poll, REST_FACTOR } from "./poll.js";
import { Jobs } from "./queues/jobs.js";
import { LIBRARIES } from "./queues/libraries.js";
import { JobList } from "./queues/list.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */

/**
 * @typedef {{key: Bytes, type: string}} Found
 * @typedef {Found & {length: number, groups: import("./keys/groups.js").Group[]}} Queue
 */

/** For each type. */
const SHOWN_MAX = 200;
/** How long the search goes on before the page shows what it has. */
const SEARCH_MS = 1000;
/** The shortest pause before the search for new queues is repeated. */
const PAUSE_MS = 3000;
const TYPES = ["list", "stream"];

/** No index has the keys by type, so a search reads all keys, while the page shows what is found. */
class Search {
  /** @type {Found[]} */
  found = [];
  /** @type {Map<string, Bytes | null>} Where it goes on, for the types that are not done. */
  cursors = new Map(TYPES.map((type) => [type, null]));
  /** Each refusal is an audit record, so one is enough. */
  maySeeGroups = true;
  maySeeLengths = true;

  /** @param {Queue[]} queues The latest lengths. A list without elements no longer exists. */
  restart(queues) {
    if (!this.maySeeLengths) return;
    this.found = queues.filter((it) => it.length > 0 || it.type === "stream");
    this.cursors = new Map(TYPES.map((type) => [type, null]));
  }

  /** @param {number} db */
  async step(db) {
    for (const [type, after] of [...this.cursors]) {
      /** @type {import("./api.js").KeyPage} */
      const { keys: all, next } = await get("v1/keys", { db, type, after, limit: 1000 });
      const known = new Set(
        this.found.filter((it) => it.type === type).map((it) => percentEncoded(it.key)),
      );
      const keys = all.filter((it) => !known.has(percentEncoded(it.key)));
      const left = SHOWN_MAX - known.size;
      this.found.push(...keys.slice(0, left).map(({ key }) => ({ key, type })));
      if (next === null || keys.length > left) this.cursors.delete(type);
      else this.cursors.set(type, next);
    }
  }

  /**
   * @param {number} db
   * @returns {Promise<Queue[]>}
   */
  async measure(db) {
    const { found } = this;
    if (found.length === 0) return [];
    const streams = found.filter((it) => it.type === "stream" && this.maySeeGroups);
    const lengths = found.map(({ key, type }) => [type === "list" ? "LLEN" : "XLEN", key]);
    const commands = [...lengths, ...streams.map(({ key }) => ["XINFO", "GROUPS", key])];
    // A key may be gone or have another type by now, or the user's rights may have changed.
    const replies = await query(commands, { db }, /^(WRONGTYPE|NOPERM|ERR no such key)/);
    const groups = new Map(streams.map((it, at) => [it, replies[found.length + at]]));
    this.maySeeGroups &&= ![...groups.values()].some((it) => it.error?.startsWith("NOPERM"));
    this.maySeeLengths &&= !found.some((_, at) => replies[at].error?.startsWith("NOPERM"));
    const queues = found.map((it, at) => ({
      ...it,
      length: replies[at],
      groups: Array.isArray(groups.get(it)) ? groupsOf(it.key, groups.get(it)) : [],
    }));
    this.found = found.filter((_, at) => typeof replies[at] === "number");
    return queues.filter((it) => typeof it.length === "number");
  }
}

/** @typedef {{db: number}} TablesProps */

/** @extends {Component<TablesProps>} */
class Tables extends Component {
  search = new Search();
  jobs = LIBRARIES.map((library) => new Jobs(library, this.props.db));
  began = Date.now();
  /** When the next search is due; `null` during a search. */
  due = /** @type {number | null} */ (null);
  isFirst = true;

  isSearching = () => this.search.cursors.size > 0 || this.jobs.some((it) => !it.isDone);

  load = async () => {
    const { search, jobs, props } = this;
    const end = Date.now() + SEARCH_MS;
    while (this.isSearching() && Date.now() < end) {
      await search.step(props.db);
      for (const library of jobs) await library.step();
    }
    for (const library of jobs) await library.measure();
    const queues = await search.measure(props.db);
    if (!this.isSearching()) this.repeat(queues);
    return queues;
  };

  /**
   * Restarts the search after a pause that grows with the size of the database.
   *
   * @param {Queue[]} queues
   */
  repeat(queues) {
    const now = Date.now();
    this.isFirst = false;
    this.due ??= now + Math.max(PAUSE_MS, REST_FACTOR * (now - this.began));
    if (now < this.due) return;
    [this.began, this.due] = [now, null];
    this.search.restart(queues);
    for (const library of this.jobs) library.restart();
  }

  /** @param {Queue[]} queues */
  show = (queues) => {
    const { maySeeGroups } = this.search;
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
    const isFull = TYPES.some(
      (type) => queues.filter((it) => it.type === type).length === SHOWN_MAX,
    );
    const note = this.isFirst
      ? "Still searching…"
      : isFull && `Showing at most ${SHOWN_MAX} keys of each type`;
    return html`
      ${this.jobs.map((it) => it.card())}
      <${Card} title="Consumer groups">
        ${
          groups.length > 0
            ? html`<div class="stacked">${groupTable(groups, [{ title: "Stream", kind: "data", cell: named }])}</div>`
            : html`<${Empty}>${maySeeGroups ? "No consumer groups found." : "Listing consumer groups requires permission to run XINFO."}<//>`
        }
      <//>
      <${Card} title="Lists and streams" tools=${html`<span class="muted">${note}</span>`}>
        ${
          queues.length > 0
            ? table(queues, columns, (it) => percentEncoded(it.key))
            : html`<${Empty}>No lists or streams found.<//>`
        }
      <//>`;
  };

  render() {
    const show = (/** @type {import("./poll.js").Polled<Queue[]>} */ it) => loaded(it, this.show);
    return html`<${Poll} load=${this.load} every=${1000}>${show}<//>`;
  }
}

/** @typedef {{searches: number}} QueuesState */

/** @extends {Component<import("./app.js").ViewProps, QueuesState>} */
export class Queues extends Component {
  state = { searches: 0 };

  render() {
    const { place, node } = this.props;
    const { searches } = this.state;
    if (typeof place.key === "string") {
      return html`<${JobList} key=${link(place)} db=${place.db} path=${place.key} />`;
    }
    const about =
      "Queues that you have permission to read. Click a count to see its jobs. Lag counts undelivered stream entries; Pending counts delivered but unacknowledged entries.";
    return html`
      <${Heading} title="Queues" about=${about}>
        <${DatabaseChoice} place=${place} node=${node} />
        <button type="button" onClick=${() => this.setState({ searches: searches + 1 })}>Search again</button>
      <//>
      <${Tables} key="${place.db}/${searches}" db=${place.db} />`;
  }
}
