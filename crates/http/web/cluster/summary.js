// The figures that answer "is all well?".

import { count, duration, micros, NONE, size } from "../format.js";
import { html } from "../view.js";

/** @import {View} from "../view.js" */

/** @param {{title: string, value: View, tone?: string, children?: View}} props */
const Tile = ({ title, value, tone, children }) => html`
  <section class="card tile" aria-label=${title}>
    <h2>${title}</h2>
    <p class="value">${tone && html`<span class="dot ${tone}" />`}${value}</p>
    <p class="muted">${children}</p>
  </section>`;

/** @param {import("../cluster.js").Overview} overview */
function State({ cluster, hasLeader }) {
  const voters = cluster.members.filter((it) => it.voter);
  const alive = voters.filter((it) => it.alive).length;
  const isWhole = cluster.members.every((it) => it.alive);
  const [value, tone] = !hasLeader
    ? ["No leader", "bad"]
    : isWhole
      ? ["Available", "good"]
      : ["Degraded", "warn"];
  return html`<${Tile} title="State" value=${value} tone=${tone}>${alive} of ${voters.length} voters answer<//>`;
}

/** @param {{backup: import("../api.js").Backups | null, now: number}} props */
function Backup({ backup, now }) {
  if (!backup) return html`<${Tile} title="Backup" value=${NONE}>no schedule<//>`;
  const { last, failure, overdue, every_ms } = backup;
  const age = last && `${duration(now - last.at_ms)} ago`;
  if (failure || overdue) {
    return html`
      <${Tile} title="Backup" value=${failure ? "Failed" : "Overdue"} tone="bad">
        ${age ? `last good one ${age}` : "no good one yet"}
      <//>`;
  }
  return html`
    <${Tile} title="Backup" value=${age ?? "None yet"}>
      ${last && `${size(last.bytes)}, `}every ${duration(every_ms)}
    <//>`;
}

/** @param {import("../cluster.js").Overview} overview */
export function Summary(overview) {
  const { node, cluster, hasLeader, samples } = overview;
  const last = samples.at(-1);
  const p99 = last?.latency_p99_us;
  const limit = last?.memory_limit_bytes;
  return html`
    <div class="tiles">
      <${State} ...${overview} />
      <${Tile} title="Leader" value=${hasLeader ? cluster.id : NONE}>term ${count(cluster.term)}<//>
      <${Tile} title="Requests / s" value=${count(last && Math.round(last.reads + last.writes))}>
        on ${node.id}${p99 ? `, p99 ${micros(p99)}` : ""}
      <//>
      <${Tile} title="Keys" value=${count(last?.keys)}>${node.engine.kind} engine<//>
      <${Tile} title="Memory" value=${size(last?.memory_bytes)}>
        ${limit ? `of ${size(limit)}` : "no limit"}
      <//>
      <${Backup} backup=${node.backup} now=${last?.at_ms ?? Date.now()} />
    </div>`;
}
