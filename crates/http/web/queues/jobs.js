// Discovers the queues of one job library and shows each queue's job counts by state.

import { get, query } from "../api.js";
import { shown } from "../bytes.js";
import { count } from "../format.js";
import { Card, table } from "../parts.js";
import { html } from "../view.js";
import { QUEUES_MAX, stateTitle } from "./libraries.js";
import { jobsLink } from "./list.js";
import { atPresent, readIndex } from "./readers.js";

/** @import {Command, KeyPage, Reply} from "../api.js" */
/** @import {Counter, Layout, Library} from "./libraries.js" */

/** Another application may use the same names for other types, or the user may lack a right. */
const EXPECTED = /^(WRONGTYPE|NOPERM)/;

/** @param {Command} command */
const idOf = (command) => JSON.stringify(command);

export class Jobs {
  /** @type {Map<string, Layout>} */
  queues = new Map();
  /** @type {Map<string, Reply>} The last reply to each command. */
  replies = new Map();
  /** @type {import("../bytes.js").Bytes | null} */
  after = null;
  /** @type {Awaited<ReturnType<typeof readIndex>>} The keys of the library's `indexed` state. */
  index = { counters: [], isCut: false };
  isDone = false;
  isCut = false;
  hasResults = false;
  /** Why queues may be missing. */
  refusal = "";

  /**
   * @param {Library} library
   * @param {number} db
   */
  constructor(library, db) {
    this.library = library;
    this.db = db;
  }

  /** Searches again, for new queues. Each refusal is an audit record, so it is not repeated. */
  restart() {
    this.isDone = this.isCut || this.refusal !== "";
  }

  /** Searches one page of keys. */
  async step() {
    const { library, db, after, queues } = this;
    if (this.isDone) return;
    if (library.resultPrefix && after === null) {
      const search = { db, prefix: library.resultPrefix, type: "string", limit: 1 };
      this.hasResults = (await get("v1/keys", search)).keys.length > 0;
    }
    /** @type {KeyPage} */
    const page = await get("v1/keys", { db, after, limit: QUEUES_MAX, ...library.search });
    const keys = page.keys.map((it) => it.key).filter((it) => typeof it === "string");
    const replies = keys.length > 0 ? await query(keys.map(library.ask), { db }, EXPECTED) : [];
    const found = keys.flatMap((key, at) =>
      replies[at].error ? [] : library.queues(key, replies[at]).map(library.layout),
    );
    for (const queue of found) {
      if (queues.size < QUEUES_MAX) queues.set(queue.name, queue);
      else this.isCut ||= !queues.has(queue.name);
    }
    this.refusal ||= replies.find((it) => it.error?.startsWith("NOPERM"))?.error ?? "";
    this.after = page.next;
    this.isDone = page.next === null || this.isCut;
  }

  /** @returns {(Omit<Layout, "name"> & {name: string | null})[]} The last has the shared states. */
  rows() {
    const { indexed } = this.library;
    const { counters } = this.index;
    const shared =
      indexed && counters.length > 0
        ? { [indexed.state]: counters, ...this.library.shared }
        : this.library.shared;
    const queues = [...this.queues.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
    return shared && queues.length > 0 ? [...queues, { name: null, states: shared }] : queues;
  }

  /** @param {Command} command */
  isRefused = (command) => this.replies.get(idOf(command))?.error?.startsWith("NOPERM");

  async measure() {
    const { indexed } = this.library;
    if (indexed && this.queues.size > 0 && !this.index.counters.some(this.isRefused)) {
      this.index = await readIndex(this.db, indexed);
    }
    const all = this.rows().flatMap((it) => [
      ...Object.values(it.states).flat(),
      ...(it.isPaused ? [it.isPaused] : []),
    ]);
    // Each refusal is an audit record, so one is enough.
    const commands = all.filter((it) => !this.isRefused(it));
    if (commands.length === 0) return;
    const replies = await query(commands.map(atPresent), { db: this.db }, EXPECTED);
    // Workers and rate limits come and go, so only the replies to current commands are kept.
    this.replies = new Map(all.map(idOf).map((id) => [id, this.replies.get(id)]));
    for (const [at, command] of commands.entries()) this.replies.set(idOf(command), replies[at]);
  }

  /**
   * @param {string} state
   * @param {string | null} queue
   */
  link = (state, queue) => jobsLink(this.db, { library: this.library.name, state, queue });

  /**
   * @param {Counter[] | undefined} counters
   * @param {string} href
   */
  cell(counters, href) {
    if (!counters) return null;
    if (counters.some(this.isRefused)) return html`<span class="muted">not allowed</span>`;
    const numbers = counters.map((it) => this.replies.get(idOf(it)));
    if (numbers.includes(undefined)) return "…";
    if (numbers.some((it) => it.error)) return html`<span class="muted">wrong type</span>`;
    const sum = numbers.reduce((a, b) => a + b);
    const text = `${counters === this.index.counters && this.index.isCut ? "≥ " : ""}${count(sum)}`;
    return sum > 0 ? html`<a href=${href}>${text}</a>` : html`<span class="muted">${text}</span>`;
  }

  card() {
    const rows = this.rows();
    if (rows.length === 0 && !this.refusal && !this.hasResults) return null;
    /** @typedef {(typeof rows)[number]} Row */
    const named = (/** @type {Row} */ { name, isPaused }) =>
      name === null
        ? html`<span class="badge">All queues</span>`
        : html`${shown(name)}${isPaused && this.replies.get(idOf(isPaused)) === 1 && html` <span class="badge warn">paused</span>`}`;
    const states = [...new Set(rows.flatMap((it) => Object.keys(it.states)))].map((state) => ({
      title: stateTitle(state),
      kind: "number",
      cell: (/** @type {Row} */ it) => this.cell(it.states[state], this.link(state, it.name)),
    }));
    const columns = [{ title: "Queue", kind: "data", cell: named }, ...states];
    const note = this.isCut && html`<span class="muted">Showing only ${QUEUES_MAX} queues</span>`;
    const results =
      this.hasResults &&
      html`<a href=${this.link("failed", null)}>Failed tasks</a><a href=${this.link("results", null)}>All results</a>`;
    return html`
      <${Card} key=${this.library.name} title=${this.library.name} tools=${[note, results]}>
        ${this.refusal && html`<p class="notice warn">This list may be incomplete: ${this.refusal}</p>`}
        ${rows.length > 0 && html`<div class="stacked">${table(rows, columns, (it) => JSON.stringify(it.name))}</div>`}
      <//>`;
  }
}
