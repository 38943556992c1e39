// Shows the write cost, waiting time and buffers of each ACL user, summed over the members.

import { query } from "../api.js";
import { Everyone } from "../everyone.js";
import { micros, size } from "../format.js";
import { Card, Empty, SortedTable } from "../parts.js";
import { html } from "../view.js";

/** @typedef {{user: string, cost: number, waitUs: number, buffers: number}} Usage */
/** @typedef {import("../parts.js").Column<Usage>} Column */

const SHOWN_MAX = 10;

/**
 * @param {string} node
 * @returns {Promise<Usage[]>}
 */
async function load(node) {
  const [info] = await query([["INFO", "load"]], { on: node });
  if (!info) throw new Error("Nodes before version 0.6.0 do not report their load.");
  return [...String(info).matchAll(/^user_load\d+:(.*)/gm)].map(([, line]) => {
    const fields = Object.fromEntries(line.split(",").map((it) => it.split("=")));
    return {
      user: fields.user,
      cost: Number(fields.write_cost),
      waitUs: Number(fields.write_wait_seconds) * 1e6,
      buffers: Number(fields.buffer_bytes),
    };
  });
}

/** @param {Usage[]} rows */
function totalsByUser(rows) {
  /** @type {Map<string, Usage>} */
  const totals = new Map();
  for (const { user, cost, waitUs, buffers } of rows) {
    const total = totals.get(user) ?? { user, cost: 0, waitUs: 0, buffers: 0 };
    total.cost += cost;
    total.waitUs += waitUs;
    total.buffers += buffers;
    totals.set(user, total);
  }
  return [...totals.values()];
}

/** @type {Column[]} */
const COLUMNS = [
  { title: "User", kind: "data wide", cell: (it) => it.user, order: (it) => it.user },
  { title: "Write cost", kind: "number", cell: (it) => size(it.cost), order: (it) => it.cost },
  { title: "Waiting", kind: "number", cell: (it) => micros(it.waitUs), order: (it) => it.waitUs },
  { title: "Buffers", kind: "number", cell: (it) => size(it.buffers), order: (it) => it.buffers },
];

/** @param {import("../everyone.js").Answer<Usage[]>[]} answers */
function card(answers) {
  if (answers.every((it) => it.value === null)) return null;
  const rows = totalsByUser(answers.flatMap((it) => it.value ?? []));
  const missing = answers.filter((it) => it.value === null).map((it) => it.id);
  const scope = missing.length > 0 ? `, without ${missing.join(", ")}` : "";
  const table = html`<${SortedTable} rows=${rows} columns=${COLUMNS} first="Write cost"
    identity=${(/** @type {Usage} */ it) => it.user} max=${SHOWN_MAX} />`;
  return html`
    <${Card} title="Load by user" tools=${html`<span class="muted">Last 5 seconds${scope}</span>`}>
      ${rows.length > 0 ? table : html`<${Empty}>No recent writes or large buffers.<//>`}
    <//>`;
}

/** @param {{node: import("../api.js").NodeStatus | null, only: string}} props */
export const LoadByUser = ({ node, only }) =>
  node && html`<${Everyone} node=${node} only=${only} load=${load} every=${3000}>${card}<//>`;
