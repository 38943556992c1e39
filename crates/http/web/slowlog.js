// The Slow log view merges the `SLOWLOG` entries of all members into one table.

import { call, query } from "./api.js";
import { commandLine, shown } from "./bytes.js";
import { ask } from "./dialog.js";
import { askEach } from "./everyone.js";
import { micros, time } from "./format.js";
import { Bar } from "./parts.js";
import { clientOf, ListView } from "./totals.js";
import { html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */

/**
 * @typedef {object} Entry
 * @property {string} node
 * @property {number} id
 * @property {number} at_ms
 * @property {number} executing Microseconds.
 * @property {number} waiting
 * @property {string} command
 * @property {string} line
 * @property {string} client
 * @property {string} addr
 */

/**
 * @param {string} node
 * @returns {Promise<Entry[]>}
 */
async function load(node) {
  /** @type {[number, number, number, Bytes[], string, Bytes, number][][]} */
  const [entries] = await query([["SLOWLOG", "GET", -1, "WITHEXECUTION"]], { on: node });
  return entries.map(([id, seconds, us, args, addr, name, executing]) => ({
    node,
    id,
    at_ms: seconds * 1000,
    executing,
    waiting: us - executing,
    command: shown(args[0]).toUpperCase(),
    line: commandLine(args),
    client: clientOf(name === "" ? "" : shown(name, 40), addr),
    addr,
  }));
}

/**
 * The node does not time what is shorter.
 *
 * @param {number} us
 */
const took = (us) => (us < 1000 ? html`<span class="muted">${"< 1 ms"}</span>` : micros(us));

/** @type {import("./totals.js").List<Entry>["columns"]} */
function columns(entries) {
  const longest = Math.max(1, ...entries.flatMap((it) => [it.executing, it.waiting]));
  /**
   * @param {string} title
   * @param {(entry: Entry) => number} order
   * @param {string} tone
   * @returns {import("./parts.js").Column<Entry>}
   */
  const bar = (title, order, tone) => ({
    title,
    order,
    kind: "timed",
    cell: (it) => html`<${Bar} share=${order(it) / longest} tone=${tone} />${took(order(it))}`,
  });
  return [
    { title: "Time", kind: "optional", cell: (it) => time(it.at_ms), order: (it) => it.at_ms },
    { title: "Node", kind: "optional", cell: (it) => it.node, order: (it) => it.node },
    bar("Executing", (it) => it.executing, "warn"),
    bar("Waiting", (it) => it.waiting, ""),
    { title: "Command", kind: "data wide", cell: (it) => it.line, order: (it) => it.line },
    {
      title: "Client",
      kind: "mono optional",
      cell: (it) => html`<span title=${it.addr}>${it.client}</span>`,
      order: (it) => it.client,
    },
  ];
}

/**
 * @param {string[]} ids
 * @param {() => void} refresh
 */
function tools(ids, refresh) {
  const submit = async () => {
    const answers = await askEach(ids, (on) => call([["SLOWLOG", "RESET"]], { on }));
    refresh();
    const failed = answers.find((it) => it.error);
    if (failed) throw failed.error;
  };
  const body = html`<p>All slow log entries on ${ids.join(", ") || "this node"} will be deleted.</p>`;
  const clear = () => ask({ title: "Clear the slow log", body, action: "Clear", submit });
  return html`<button type="button" disabled=${ids.length === 0} onClick=${clear}>Clear</button>`;
}

/** @type {import("./totals.js").List<Entry>} */
const LIST = {
  title: "Slow log",
  about:
    "Executing is the time spent running a command. Waiting is the time spent waiting for the disk, replication or other commands.",
  noun: "command",
  none: "No slow commands recorded.",
  every: 2000,
  load,
  identity: (it) => `${it.node}/${it.id}`,
  text: (it) => `${it.line} ${it.client} ${it.addr}`,
  columns,
  first: ["Executing", "Executing"],
  groups: { Command: (it) => it.command, Client: (it) => it.client, Node: (it) => it.node },
  sums: [
    ["Executing", (it) => it.executing, took],
    ["Waiting", (it) => it.waiting, took],
  ],
  tools,
};

/** @param {import("./app.js").ViewProps} props */
export const SlowLog = ({ node }) => html`<${ListView} node=${node} list=${LIST} />`;
