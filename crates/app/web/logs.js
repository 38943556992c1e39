// Draws one row per member, with the tail of its Raft log and its fault injection buttons.

import { html } from "/dashboard/view.js";
import { Actions } from "./panels.js";
import { status, tint } from "./state.js";

/** @import { Act, Node, Raft, State } from "./state.js" */

const COLUMNS = 16;
/** The number of columns that show the end of a log that is far behind. */
const BEHIND_COLUMNS = 6;
/** The columns scroll by this many at a time, so that they stay still in between. */
const STEP = 4;

/** @type {Record<string, string>} */
const BADGES = {
  leader: "accent",
  candidate: "warn",
  "pre-candidate": "warn",
  paused: "warn",
  learner: "teal",
  down: "bad",
};

/**
 * @param {number} last
 * @param {number} count
 */
const upTo = (last, count) => Array.from({ length: count }, (_, at) => last - count + 1 + at);

/**
 * The index of each column; 0 for a gap.
 *
 * @param {Node[]} nodes
 */
function columns(nodes) {
  const lasts = nodes.flatMap((node) => (node.raft?.last ? [node.raft.last] : []));
  const end = Math.max(COLUMNS, Math.ceil((Math.max(0, ...lasts) + 1) / STEP) * STEP);
  const shortest = Math.max(Math.min(end, ...lasts), BEHIND_COLUMNS);
  if (end === COLUMNS || shortest >= end - COLUMNS + BEHIND_COLUMNS) return upTo(end, COLUMNS);
  return [...upTo(shortest, BEHIND_COLUMNS), 0, ...upTo(end, COLUMNS - BEHIND_COLUMNS - 1)];
}

/**
 * @param {Raft | null} raft
 * @param {number} index
 */
function cell(raft, index) {
  if (index === 0) return html`<span key="gap" class="gap">⋯</span>`;
  if (!raft || index > raft.last) return html`<span key=${index} class="slot" />`;
  // Only the terms of the newest entries are sampled.
  const term = raft.terms[raft.terms.length - 1 - (raft.last - index)];
  const state = index <= raft.commit ? "committed" : "uncommitted";
  return html`<span
    key="${index} ${term}"
    class="entry ${state} ${term ? tint(term) : "unsampled"}"
    title="Entry ${index}${term ? `, term ${term}` : ""}, ${state}"
    >${term}</span
  >`;
}

/** @param {{now: State, act: Act}} props */
export function Logs({ now, act }) {
  const indexes = columns(now.nodes);
  const rows = now.nodes.map((node) => {
    const role = status(node);
    const summary = node.raft
      ? `${node.raft.last} entries, ${node.raft.commit} of them committed`
      : "not known";
    return html`<li key=${node.id} class="row ${node.process}" data-node=${node.id}>
      <div class="who">
        <a
          href="http://${node.addr}/"
          target="_blank"
          rel="noreferrer"
          aria-label="Dashboard of ${node.id}"
          title="Dashboard at ${node.addr}${node.process === "running" ? `, process ${node.pid}` : ""}"
          >${node.id} <span aria-hidden="true">↗</span></a
        >
        <span class="badge ${BADGES[role] ?? ""}">${role}</span>
      </div>
      <div class="cells" role="img" aria-label="Log of ${node.id}: ${summary}">
        ${indexes.map((index) => cell(node.raft, index))}
      </div>
      <${Actions} now=${now} node=${node} act=${act} />
    </li>`;
  });
  // Long index numbers do not fit above every column.
  const every = Math.max(...indexes) < 100 ? 1 : STEP;
  return html`<section class="card logs ${now.is_slow ? "slow" : ""}" aria-label="Logs">
    <header>
      <h2>Logs</h2>
      <ul class="legend">
        <li>Each entry shows its term</li>
        <li><span class="entry committed" /> committed</li>
        <li><span class="entry uncommitted" /> not known to be committed</li>
      </ul>
    </header>
    <ul>
      <li class="row ruler" aria-hidden="true">
        <div class="who">index</div>
        <div class="cells">
          ${indexes.map((index) => html`<span>${index > 0 && index % every === 0 ? index : ""}</span>`)}
        </div>
      </li>
      ${rows}
    </ul>
  </section>`;
}
