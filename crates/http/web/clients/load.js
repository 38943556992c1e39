// Shows the write cost, waiting time and buffers of each ACL user, summed over the members, and
// lets an administrator stop a user.

import { call, query } from "../api.js";
import { percentEncoded, quoted, shown, unescaped } from "../bytes.js";
import { ask } from "../dialog.js";
import { askEach, checkAll, Everyone, idsOf } from "../everyone.js";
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

/**
 * Does the same as `quorate user change NAME --enabled=false --disconnect`.
 *
 * @param {import("../bytes.js").Bytes} name
 * @param {string[]} ids
 */
async function stop(name, ids) {
  const [own, user] = await query([
    ["ACL", "WHOAMI"],
    ["ACL", "GETUSER", name],
  ]);
  if (percentEncoded(own) === percentEncoded(name)) {
    throw new Error("Stopping your own user would lock you out. Log in as another administrator.");
  }
  // ACL SETUSER would create a user that has been removed.
  if (user === null) throw new Error("This user no longer exists.");
  await call([["ACL", "SETUSER", name, "off"]]);
  const answers = await askEach(ids, async (on) => {
    // Order matters: a read makes the member apply the change before the clients can reconnect.
    await query([["DBSIZE"]], { on });
    await call([["CLIENT", "KILL", "USER", name]], { on });
    return {};
  });
  checkAll("The user is disabled, and was disconnected", answers);
}

/**
 * @param {string[]} ids
 * @returns {Column}
 */
const stopColumn = (ids) => ({
  title: "Actions",
  kind: "actions",
  cell({ user }) {
    // Administrators may share `default` and `root`. INFO escapes the parentheses of real names.
    if (["default", "root"].includes(user) || user.startsWith("(")) return null;
    const name = unescaped(user);
    const askStop = () =>
      ask({
        title: `Stop the user ${shown(name)}`,
        body: html`
          <p>All members will reject the user's logins and close the user's Redis connections.</p>
          <p class="muted">To enable the user again, run <code>ACL SETUSER ${quoted(name)} on</code> in the console.</p>`,
        action: "Stop",
        isDangerous: true,
        submit: () => stop(name, ids),
      });
    return html`<button type="button" class="quiet" aria-label="Stop ${shown(name)}" onClick=${askStop}>Stop</button>`;
  },
});

/** @type {Column[]} */
const COLUMNS = [
  {
    title: "User",
    kind: "data wide",
    cell: (it) => shown(unescaped(it.user)),
    order: (it) => it.user,
  },
  { title: "Write cost", kind: "number", cell: (it) => size(it.cost), order: (it) => it.cost },
  { title: "Waiting", kind: "number", cell: (it) => micros(it.waitUs), order: (it) => it.waitUs },
  { title: "Buffers", kind: "number", cell: (it) => size(it.buffers), order: (it) => it.buffers },
];

/**
 * @param {string[]} ids All members, even if the card shows only one.
 * @param {import("../everyone.js").Answer<Usage[]>[]} answers
 */
function card(ids, answers) {
  if (answers.every((it) => it.value === null)) return null;
  const rows = totalsByUser(answers.flatMap((it) => it.value ?? []));
  const missing = answers.filter((it) => it.value === null).map((it) => it.id);
  const scope = missing.length > 0 ? `, without ${missing.join(", ")}` : "";
  const table = html`<${SortedTable} rows=${rows} columns=${[...COLUMNS, stopColumn(ids)]} first="Write cost"
    identity=${(/** @type {Usage} */ it) => it.user} max=${SHOWN_MAX} />`;
  return html`
    <${Card} title="Load by user" tools=${html`<span class="muted">Last 5 seconds${scope}</span>`}>
      ${rows.length > 0 ? html`<div class="stacked">${table}</div>` : html`<${Empty}>No recent writes or large buffers.<//>`}
    <//>`;
}

/** @param {{node: import("../api.js").NodeStatus | null, only: string}} props */
export const LoadByUser = ({ node, only }) =>
  node &&
  html`<${Everyone} node=${node} only=${only} load=${load} every=${3000}>${card.bind(null, idsOf(node))}<//>`;
