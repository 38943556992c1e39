// Renders the tiles that summarize the cluster's health at the top of the Cluster view.

import { count, counted, duration, micros, NONE, size } from "../format.js";
import { ratesOf } from "../history.js";
import { html } from "../view.js";
import { isLed } from "./shards.js";

/** @import {View} from "../view.js" */

/** @param {{title: string, value: View, tone?: string, children?: View}} props */
const Tile = ({ title, value, tone, children }) => html`
  <section class="card tile" aria-label=${title}>
    <h2>${title}</h2>
    <p class="value">${tone && html`<span class="dot ${tone}" />`}${value}</p>
    <p class="muted">${children}</p>
  </section>`;

/** @param {import("../cluster.js").Overview} overview */
function State({ node, cluster, hasLeader }) {
  const voters = cluster.members.filter((it) => it.voter);
  const alive = voters.filter((it) => it.alive).length;
  const alarms = node.alarms.filter((it) => it.affects !== "backups");
  const refuses = alarms.some((it) => it.affects === "writes" && it.scope === "cluster");
  const isWhole = cluster.members.every((it) => it.alive) && alarms.length === 0;
  let [value, tone] = isWhole ? ["Available", "good"] : ["Degraded", "warn"];
  if (refuses) [value, tone] = ["No writes", "bad"];
  if (!hasLeader) [value, tone] = ["No leader", "bad"];
  const unled = node.shards?.filter((it) => !isLed(it)) ?? [];
  if (hasLeader && unled.length > 0) {
    return html`
      <${Tile} title="State" value="No leader" tone="bad">
        in ${unled.length} of ${counted(node.shards?.length ?? 0, "shard")}
      <//>`;
  }
  return html`<${Tile} title="State" value=${value} tone=${tone}>${alive} of ${voters.length} voters reachable<//>`;
}

/** @type {Record<string, string>} */
const BACKUP_ALARMS = { "backup-failed": "Failed", "backup-overdue": "Overdue" };

/** @param {{node: import("../api.js").NodeStatus, now: number}} props */
function Backup({ node: { backup, alarms }, now }) {
  const last = backup?.last;
  const age = last && `${duration(now - last.at_ms, { units: 1 })} ago`;
  const alarm = alarms.find((it) => it.affects === "backups");
  if (alarm) {
    return html`
      <${Tile} title="Backup" value=${BACKUP_ALARMS[alarm.kind] ?? "At risk"} tone="bad">
        ${age ? `last success ${age}` : backup ? "no successful backup yet" : "no schedule on this node"}
      <//>`;
  }
  if (!backup) return html`<${Tile} title="Backup" value=${NONE}>no schedule<//>`;
  return html`
    <${Tile} title="Backup" value=${age ?? "None yet"}>
      ${last && `${size(last.bytes)}, `}every ${duration(backup.every_ms)}
    <//>`;
}

/** @param {import("../cluster.js").Overview} overview */
export function Summary(overview) {
  const { node, cluster, hasLeader, samples, latest } = overview;
  const last = samples.at(-1);
  const { reads, writes } = ratesOf([...latest.values()]);
  const p99 = Math.max(0, ...[...latest.values()].map((it) => it.latency_p99_us ?? 0));
  const limit = last?.memory_limit_bytes;
  const isFull = node.alarms.some((it) => it.kind === "memory-full");
  return html`
    <div class="tiles">
      <${State} ...${overview} />
      <${Tile} title="Leader" value=${hasLeader ? cluster.id : NONE}>
        ${node.shards && "root group, "}term ${count(cluster.term)}
      <//>
      <${Tile} title="Requests / s" value=${count(latest.size > 0 ? reads + writes : null)}>
        ${p99 ? `p99 ${micros(p99)}` : `on ${counted(latest.size, "node")}`}
      <//>
      <${Tile} title="Keys" value=${count(last?.keys)}>${node.engine.kind} engine<//>
      <${Tile} title="Memory" value=${size(last?.memory_bytes)} tone=${isFull ? "bad" : undefined}>
        ${limit ? `of ${size(limit)}` : "no limit"}${node.shards?.some((it) => it.role === "none") && `, on ${node.id}`}
      <//>
      <${Backup} node=${node} now=${last?.at_ms ?? Date.now()} />
    </div>`;
}
