// Renders a node's action buttons, the counters of test writes, and the event list.

import { html } from "/dashboard/view.js";
import { leader } from "./state.js";

/** @import { Act, Node, State } from "./state.js" */

/**
 * Each button turns into its opposite, so that the focus stays on it.
 *
 * @param {{now: State, node: Node, act: Act}} props
 */
export function Actions({ now, node, act }) {
  const isOwn = node.pid !== null && node.process !== "foreign";
  const isDown = node.process === "down";
  const mayCut = now.nodes.every((it) => it.process !== "foreign");
  /**
   * @param {string} label
   * @param {boolean} isPossible
   */
  const button = (label, isPossible) => html`<button
    class=${label === "Kill" ? "danger" : /Restart|Resume|Heal/.test(label) ? "repair" : ""}
    aria-label="${label} ${node.id}"
    disabled=${!isOwn || !isPossible}
    onClick=${() => act(`nodes/${node.id}/${label.toLowerCase().replace(" ", "-")}`)}
  >
    ${label}
  </button>`;
  return html`<div class="actions">
    ${button(isDown ? "Restart" : "Kill", true)}
    ${button(node.process === "paused" ? "Resume" : "Pause", !isDown)}
    ${button(node.is_cut_off ? "Heal" : "Cut off", mayCut)}
  </div>`;
}

/** @param {number} count */
const figure = (count) => count.toLocaleString("en");

/**
 * A read detects a missing write but not the cause, so the user decides what the loss means.
 *
 * @param {{act: Act}} props
 */
function Loss({ act }) {
  return html`<p class="loss">
      The test writes are stored in the key <code>quorate:drill</code> of database 15. If a client has
      modified that key (e.g. with FLUSHALL, FLUSHDB, SWAPDB or DEL), it caused the loss. If not, the
      cluster has lost the writes.
    </p>
    <button onClick=${() => act("count-again")}>Count again from zero</button>`;
}

/** @param {{now: State, act: Act}} props */
export function Writes({ now, act }) {
  const { acknowledged, verified, lost, lost_before, unknown, refused, pending } = now.writes;
  const checked = verified + lost;
  const [reader, readAt] = now.last_read ?? ["", now.now_us];
  const age = Math.floor((now.now_us - readAt) / 1e6);
  const when = age < 5 ? "just now" : `${age} s ago`;
  const proof = reader ? `Last read from ${reader}, ${when}.` : "Nothing is read back yet.";
  const tone = lost > 0 ? "bad" : checked > 0 && age < 5 ? "good" : "";
  const counts = [
    ["acknowledged", acknowledged, "Writes that the cluster has confirmed."],
    ["waiting", pending, "Writes that were sent and are waiting for a reply."],
    ["unknown", unknown, "Writes without a definite reply. They may have been applied."],
    ["refused", refused, "Writes that were definitely not applied."],
  ];
  return html`<section class="card writes" aria-label="Writes">
    <div class="verdict ${tone}">
      <strong data-count="lost">${checked > 0 ? figure(lost) : "–"} lost</strong>
      <p>
        of <b data-count="checked">${figure(checked)}</b> acknowledged writes that were read back.
        <span class="muted">${leader(now) ? proof : "No leader: the writer waits."}</span>
        ${lost_before > 0 && html`<span class="muted">${figure(lost_before)} lost before this count began.</span>`}
      </p>
      ${lost > 0 && html`<${Loss} act=${act} />`}
    </div>
    <dl>
      ${counts.map(
        ([name, count, meaning]) => html`<div title=${meaning}>
          <dt>${name}</dt>
          <dd data-count=${name}>${figure(Number(count))}</dd>
        </div>`,
      )}
    </dl>
  </section>`;
}

/** @type {Record<string, string>} */
const TONES = {
  down: "bad",
  "cut-off": "bad",
  paused: "warn",
  "pre-vote": "warn",
  candidate: "warn",
  replaced: "warn",
  elected: "accent",
  vote: "good",
  healed: "good",
  resumed: "good",
  restarted: "good",
  promoted: "good",
};

/** @param {{now: State}} props */
export function Events({ now }) {
  const events = now.events.toReversed().map((event) => {
    const seconds = Math.max(0, event.at_us - now.started_us) / 1e6;
    return html`<li key=${event.number} class=${TONES[event.kind] ?? ""}>
      <span>${event.text}</span><time>${seconds.toFixed(1)} s</time>
    </li>`;
  });
  return html`<section class="card events" aria-label="Events">
    <header><h2>Events</h2></header>
    <ol role="log" tabindex="0" aria-label="Events, the newest first">
      ${events.length > 0 ? events : html`<li class="muted">Nothing has happened yet.</li>`}
    </ol>
  </section>`;
}
