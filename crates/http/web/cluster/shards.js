// The table of shards by machines. Each row is the view of the shard's leader, if that answers.

import { get, pathOn } from "../api.js";
import { Everyone } from "../everyone.js";
import { count, counted, NONE, size } from "../format.js";
import { Card, Empty, table } from "../parts.js";
import { Component, html } from "../view.js";

/** @import {Member, NodeStatus, Shard} from "../api.js" */

/** @typedef {{text: string, tone: string, about?: string | null}} Cell */
/** @typedef {{view: Shard, cells: Cell[], alarms: string[]}} Row */

/** Under load, every follower lacks a few entries. */
const LAG_NOTABLE = 1000;

/**
 * Whether the node that has this view reaches the leader. A learner never forgets one that has gone.
 *
 * @param {Shard} view
 */
export const isLed = ({ leader, members }) => members.some((it) => it.id === leader && it.alive);

/**
 * @param {Member} machine
 * @param {Shard} view The best one.
 * @param {Shard | undefined} own That of the machine itself.
 * @returns {Cell}
 */
function cellOf(machine, view, own) {
  const member = view.members.find((it) => it.id === machine.id);
  if (own?.waits_for) return { text: "waits", tone: "warn", about: own.waits_for };
  if (own?.trouble) return { text: "not serving", tone: "bad", about: own.trouble };
  if (!(member ?? machine).alive) return { text: "down", tone: "bad" };
  if (!member) return { text: "waits", tone: "warn" };
  if (own?.read_only) return { text: "no writes", tone: "bad", about: own.read_only };
  if (view.leader === machine.id) return { text: "leads", tone: "accent" };
  const lag = Math.max(member.lag ?? 0, own ? own.commit - own.applied : 0);
  if (lag >= LAG_NOTABLE) return { text: `${count(lag)} behind`, tone: "warn" };
  return member.voter ? { text: "votes", tone: "" } : { text: "learns", tone: "teal" };
}

/**
 * @param {NodeStatus} node
 * @param {Member[]} machines
 * @param {Map<string, Shard[]>} views Of the machines that answer.
 * @returns {Row[]}
 */
function rowsOf(node, machines, views) {
  return (node.shards ?? []).map((here) => {
    const owns = machines.map(({ id }) => views.get(id)?.find((it) => it.shard === here.shard));
    const all = owns.flatMap((it) => it ?? []);
    const leading = all.filter((it) => it.role === "leader").sort((a, b) => b.term - a.term);
    const view = [...leading, here, ...all].find((it) => it.members.length > 0) ?? here;
    const alarms = node.alarms.filter((it) => it.shards?.includes(here.shard)).map((it) => it.kind);
    if (!isLed(view) && !alarms.includes("no-leader")) alarms.unshift("no-leader");
    return { view, cells: machines.map((it, at) => cellOf(it, view, owns[at])), alarms };
  });
}

/** @param {Row} row */
const hasTrouble = ({ cells, alarms }) =>
  alarms.length > 0 || cells.some((it) => it.tone === "bad" || it.tone === "warn");

/**
 * @param {Member[]} machines
 * @returns {import("../parts.js").Column<Row>[]}
 */
const columnsOf = (machines) => [
  {
    title: "Shard",
    cell: ({ view, alarms }) =>
      html`<b>${view.shard}</b>${alarms.map((it) => html` <span class="badge bad">${it}</span>`)}`,
  },
  {
    title: "Slots",
    kind: "optional",
    cell: ({ view }) => view.slots.map((it) => it.join("-")).join(", ") || NONE,
  },
  ...machines.map(({ id }, at) => ({
    title: id,
    cell: (/** @type {Row} */ { cells }) =>
      html`<span class="badge ${cells[at].tone}" title=${cells[at].about}>${cells[at].text}</span>`,
  })),
  { title: "Keys", kind: "number", cell: ({ view }) => count(view.keys) },
  { title: "Data", kind: "number optional", cell: ({ view }) => size(view.data_bytes) },
];

/** @param {string} id */
const load = async (id) => (await get(pathOn(id, "v1/cluster/shards"))).shards;

/** @extends {Component<{node: NodeStatus}, {isFiltered: boolean}>} */
export class Shards extends Component {
  state = { isFiltered: false };

  /** @param {import("../everyone.js").Answer<Shard[]>[]} answers */
  card(answers) {
    const { node } = this.props;
    const { isFiltered } = this.state;
    const machines = node.members.toSorted((a, b) => a.id.localeCompare(b.id));
    const views = new Map(answers.map(({ id, value }) => [id, value ?? []]));
    const rows = rowsOf(node, machines, views.set(node.id, node.shards ?? []));
    const troubled = rows.filter(hasTrouble);
    const shown = isFiltered ? troubled : rows;
    const toggle = () => this.setState({ isFiltered: !isFiltered });
    const tools = html`
      <label>
        <input type="checkbox" checked=${isFiltered} onChange=${toggle} />
        Only those with trouble (${troubled.length})
      </label>`;
    const leads = machines.map(
      ({ id }, at) => `${id} leads ${rows.filter((it) => it.cells[at].text === "leads").length}`,
    );
    return html`
      <${Card} title="Shards" tools=${tools}>
        ${
          shown.length === 0
            ? html`<${Empty}>All shards are well.<//>`
            : html`<div class="shards" tabindex="0">${table(shown, columnsOf(machines), (it) => it.view.shard)}</div>`
        }
        <footer class="muted">${counted(rows.length, "shard")}: ${leads.join(", ")}.</footer>
      <//>`;
  }

  render() {
    const show = (/** @type {import("../everyone.js").Answer<Shard[]>[]} */ it) => this.card(it);
    return html`<${Everyone} node=${this.props.node} load=${load} every=${2000}>${show}<//>`;
  }
}
