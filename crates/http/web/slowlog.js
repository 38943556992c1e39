// The commands for which clients of this node have waited longest.

import { call, query } from "./api.js";
import { commandLine, shown } from "./bytes.js";
import { ask } from "./dialog.js";
import { counted, micros, time } from "./format.js";
import { Bar, Card, Empty, Heading, loaded, table } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */
/** @typedef {[id: number, seconds: number, us: number, args: Bytes[], addr: string, name: Bytes]} Entry */

/** @returns {Promise<Entry[]>} */
const load = async () => (await query([["SLOWLOG", "GET", 128]]))[0];

/**
 * @param {Entry[]} entries
 * @param {() => void} refresh
 */
function list(entries, refresh) {
  const longest = Math.max(...entries.map(([, , us]) => us));
  /** @type {import("./parts.js").Column<Entry>[]} */
  const columns = [
    { title: "Time", kind: "optional", cell: ([, seconds]) => time(seconds * 1000) },
    {
      title: "Duration",
      cell: ([, , us]) => html`<${Bar} share=${us / longest} tone="warn" />${micros(us)}`,
    },
    { title: "Command", kind: "data wide", cell: ([, , , args]) => commandLine(args) },
    {
      title: "Client",
      kind: "mono optional",
      cell: ([, , , , addr, name]) => (name ? shown(name, 40) : addr),
    },
  ];
  const clear = () =>
    ask({
      title: "Clear the slow log",
      body: html`<p>This node forgets its entries.</p>`,
      action: "Clear",
      submit: () => call([["SLOWLOG", "RESET"]]).then(refresh),
    });
  const tools = html`<button type="button" disabled=${entries.length === 0} onClick=${clear}>Clear</button>`;
  return html`
    <${Card} title=${counted(entries.length, "command")} tools=${tools}>
      ${entries.length > 0 ? table(entries, columns, ([id]) => id) : html`<${Empty}>No command was slow.<//>`}
    <//>`;
}

/** @param {import("./app.js").ViewProps} props */
export function SlowLog({ node }) {
  const about = html`What took longer than <code>slowlog-log-slower-than</code> on ${node?.id ?? "this node"}, the newest first.`;
  const show = (/** @type {import("./poll.js").Polled<Entry[]>} */ it) =>
    loaded(it, (entries) => list(entries, it.refresh));
  return html`
    <${Heading} title="Slow log" about=${about} />
    <${Poll} load=${load} every=${2000}>${show}<//>`;
}
