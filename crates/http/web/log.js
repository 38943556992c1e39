// The Raft log view pages through this node's log entries, newest first.

import { get } from "./api.js";
import { commandLine } from "./bytes.js";
import { count, counted, size, time } from "./format.js";
import { Card, Empty, Heading, loaded, table, typed } from "./parts.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/**
 * @typedef {object} Entry
 * @property {number} index
 * @property {number} term
 * @property {"command" | "configuration" | "empty"} kind
 * @property {number | null} at_ms
 * @property {number} bytes
 * @property {{db: number, args: import("./bytes.js").Bytes[]}[]} commands
 * @property {number} more
 * @property {string | null} text
 *
 * @typedef {{first: number, last: number, commit: number, entries: Entry[]}} Excerpt
 */

const ENTRIES_SHOWN = 50;
/** Limits the search for entries between lease ticks, because each request is an audit record. */
const REQUESTS_MAX = 10;

/** @param {Entry} entry */
const isTick = ({ commands, more }) =>
  more === 0 && commands.length > 0 && commands.every((it) => it.args[0] === "VKV.TICK");

/**
 * A leader appends an empty entry at the start of its term, and after it has removed or demoted a voter.
 *
 * @param {Entry} entry
 * @param {Entry | undefined} previous
 */
function describeEmpty({ term }, previous) {
  if (!previous) return "No-op entry";
  return previous.term < term
    ? "No-op entry that starts a new leader's term"
    : "No-op entry that confirms a voter's removal or demotion";
}

/**
 * @typedef {{shard: number, before: number | null, isFollowing: boolean, showsTicks: boolean}} State
 * @typedef {Excerpt & {oldest: number, hidden: number}} Page
 *
 * @param {State} state
 * @returns {Promise<Page>}
 */
async function loadPage({ shard, before, isFollowing, showsTicks }) {
  const entries = [];
  let [oldest, hidden] = [before, 0];
  for (let requests = 1; ; requests++) {
    /** @type {Excerpt} */
    const excerpt = await get("v1/log", { shard: shard || null, before: oldest, limit: 100 });
    oldest = excerpt.first;
    for (const [at, entry] of excerpt.entries.entries()) {
      if (entries.length === ENTRIES_SHOWN) break;
      if (entry.kind === "empty") entry.text ??= describeEmpty(entry, excerpt.entries[at + 1]);
      if (showsTicks || !isTick(entry)) entries.push(entry);
      else hidden++;
      oldest = entry.index;
    }
    const isComplete = hidden === 0 || entries.length === ENTRIES_SHOWN || oldest <= excerpt.first;
    if (isComplete || isFollowing || requests === REQUESTS_MAX) {
      return { ...excerpt, entries, oldest, hidden };
    }
  }
}

/**
 * One line for each entry, which opens to all its commands.
 *
 * @param {Entry} entry
 */
function content({ commands, more, text }) {
  if (commands.length === 0) return html`<div class="sentence">${text}</div>`;
  const [first, ...rest] = commands.map(
    ({ db, args }) => (db > 0 ? `[${db}] ` : "") + commandLine(args),
  );
  const others = rest.length + more;
  return html`
    <details class="commands">
      <summary><span>${first}</span>${others > 0 && html`<span class="badge">+${count(others)}</span>`}</summary>
      ${rest.map((line) => html`<div>${line}</div>`)}
      ${more > 0 && html`<div class="muted">and ${counted(more, "more command")}</div>`}
    </details>`;
}

/** @extends {Component<import("./app.js").ViewProps, State>} */
export class Log extends Component {
  /** @type {State} Each look is an audit record, so following is a choice. */
  state = { shard: 0, before: null, isFollowing: false, showsTicks: false };

  /**
   * @param {Page} page
   * @param {() => void} refresh
   */
  list({ first, last, commit, entries, oldest, hidden }, refresh) {
    /** @type {import("./parts.js").Column<Entry>[]} */
    const columns = [
      {
        title: "Index",
        kind: "number",
        cell: ({ index }) =>
          html`${index > commit && html`<span class="badge warn">not committed</span> `}${count(index)}`,
      },
      { title: "Term", kind: "number", cell: (it) => count(it.term) },
      { title: "Time", kind: "optional", cell: (it) => (it.at_ms ? time(it.at_ms) : "") },
      { title: "Content", kind: "data wide", cell: content },
      { title: "Size", kind: "number optional", cell: (it) => size(it.bytes) },
    ];
    const from = (/** @type {number | null} */ before) => () =>
      this.setState({ before, isFollowing: false }, refresh);
    const tools = html`
      ${hidden > 0 && html`<span class="muted">${counted(hidden, "lease tick")} hidden</span>`}
      <button type="button" onClick=${from(null)}>Newest</button>
      <button type="button" disabled=${oldest <= first} onClick=${from(oldest)}>Older</button>`;
    return html`
      <${Card} title="Entries ${count(first)} to ${count(last)}" tools=${tools}>
        ${
          entries.length > 0
            ? table(entries, columns, (it) => it.index)
            : html`<${Empty}>${hidden > 0 ? "This part of the log contains only lease ticks." : "These entries have been compacted into a snapshot."}<//>`
        }
      <//>`;
  }

  render() {
    const { shard, isFollowing, showsTicks } = this.state;
    const shards = this.props.node?.shards?.filter((it) => it.role !== "none");
    const about = `The Raft log of ${this.props.node?.id ?? "this node"}. Writes that arrive together are batched into one entry.`;
    const load = () => loadPage(this.state);
    const show = (/** @type {import("./poll.js").Polled<Page>} */ it) =>
      loaded(it, (excerpt) => this.list(excerpt, it.refresh));
    const toggle = () => this.setState({ before: null, isFollowing: !isFollowing });
    const choose = (/** @type {Event} */ event) =>
      this.setState({ shard: Number(typed(event)), before: null });
    return html`
      <${Heading} title="Raft log" about=${about}>
        ${
          shards &&
          html`
          <select aria-label="Shard" value=${shard} onChange=${choose}>
            <option value="0">Root group</option>
            ${shards.map((it) => html`<option value=${it.shard}>Shard ${it.shard}</option>`)}
          </select>`
        }
        <label title="While a lease exists, the leader regularly appends VKV.TICK to advance the lease clock.">
          <input type="checkbox" checked=${showsTicks} onChange=${() => this.setState({ showsTicks: !showsTicks })} /> Show lease ticks
        </label>
        <label><input type="checkbox" checked=${isFollowing} onChange=${toggle} /> Follow</label>
      <//>
      <${Poll} key="${shard}/${showsTicks}" load=${load} every=${isFollowing ? 1000 : undefined}>${show}<//>`;
  }
}
