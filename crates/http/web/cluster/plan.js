// Watches the cluster's traffic on request, and shows the same plan as `quorate shard plan`.

import { send } from "../api.js";
import { count, duration, NONE } from "../format.js";
import { Card, Empty, Failure, table, typed } from "../parts.js";
import { Component, html } from "../view.js";

/**
 * @typedef {object} Group
 * @property {string} text
 * @property {number} requests
 * @property {number} writes
 * @property {{text: string}[]} clients
 * @property {string | null} command
 * @property {string | null} note
 *
 * @typedef {object} Report
 * @property {Group[]} groups
 * @property {{text: string}[]} broken
 * @property {{node: string, reason: string}[]} unwatched
 * @property {string[]} warnings
 *
 * @typedef {{ms: number, watch: AbortController | null, report: Report | null, error: Error | null}} State
 */

const DURATIONS_MS = [10_000, 60_000, 240_000];

/** @type {import("../parts.js").Column<Group>[]} */
const COLUMNS = [
  { title: "Keys", kind: "wraps", cell: (it) => it.text },
  { title: "Requests", kind: "number", cell: (it) => count(it.requests) },
  { title: "Writes", kind: "number", cell: (it) => count(it.writes) },
  {
    title: "Clients",
    kind: "wraps",
    cell: (it) => it.clients.map(({ text }) => html`<div>${text}</div>`),
  },
  {
    title: "Command",
    kind: "wraps",
    cell: (it) => html`<code>${it.command ?? NONE}</code><div class="muted">${it.note}</div>`,
  },
];

/** @param {Report} report */
function show({ groups, broken, unwatched, warnings }) {
  const problems = [
    ...unwatched.map((it) => `${it.node} could not be watched: ${it.reason}`),
    ...broken.map((it) => `Any split would break this request: ${it.text}`),
  ];
  return html`
    ${problems.map((text) => html`<p class="notice bad" role="alert">${text}</p>`)}
    ${groups.length > 0 && html`<div class="stacked">${table(groups, COLUMNS, (it) => it.text)}</div>`}
    ${warnings.map((text) => html`<p class="notice warn" role="status">${text}</p>`)}`;
}

/** @extends {Component<object, State>} */
export class Plan extends Component {
  /** @type {State} */
  state = { ms: 60_000, watch: null, report: null, error: null };

  start = () => {
    const watch = new AbortController();
    this.setState({ watch, report: null, error: null });
    send("POST", "v1/cluster/shards/plan", { watch_ms: this.state.ms }, watch.signal).then(
      (report) => this.setState({ watch: null, report }),
      (error) => this.setState({ watch: null, error: watch.signal.aborted ? null : error }),
    );
  };

  stop = () => this.state.watch?.abort();

  componentWillUnmount() {
    this.stop();
  }

  render() {
    const { ms, watch, report, error } = this.state;
    const choose = (/** @type {Event} */ event) => this.setState({ ms: Number(typed(event)) });
    const tools = html`
      <select aria-label="Watch duration" value=${ms} disabled=${watch !== null} onChange=${choose}>
        ${DURATIONS_MS.map((it) => html`<option value=${it}>${duration(it)}</option>`)}
      </select>
      <button type="button" onClick=${watch ? this.stop : this.start}>${watch ? "Stop watching" : "Watch traffic"}</button>`;
    const hint = watch
      ? `Watching every node for ${duration(ms)}…`
      : "Find out which applications can get their own shard. Watching changes no data.";
    return html`
      <${Card} title="Split plan" tools=${tools}>
        <${Failure} error=${error} />
        ${report ? show(report) : html`<${Empty}>${hint}<//>`}
      <//>`;
  }
}
