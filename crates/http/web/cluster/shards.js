// Renders a table with one row per shard and one column per node. Each row uses the status reported
// by the shard's leader, if the leader is reachable.

import { count, counted, NONE, size } from "../format.js";
import { Card, Empty, table } from "../parts.js";
import { Component, html } from "../view.js";

/** @import {Layout, Member, NodeStatus, Shard} from "../api.js" */

/** @typedef {Map<string, Shard[]>} Views Each machine's own members, if it answers. */
/** @typedef {{text: string, mark: string, tone: string, about?: string | null}} Cell */
/** @typedef {{view: Shard, cells: (Cell | null)[], alarms: string[], origin?: string}} Row */

/** Under load, every follower lacks a few entries. */
const LAG_NOTABLE = 1000;
/** With more machines, a cell has a mark instead of a word. */
const WORDS_MAX = 6;

const CELLS = {
  leads: { text: "leader", mark: "L", tone: "accent" },
  votes: { text: "voter", mark: "●", tone: "" },
  learns: { text: "learner", mark: "○", tone: "teal" },
  arrives: { text: "joining", mark: "+", tone: "violet" },
  leaves: { text: "leaving", mark: "−", tone: "violet" },
  waits: { text: "waiting", mark: "!", tone: "warn" },
  down: { text: "down", mark: "×", tone: "bad" },
};

/**
 * Whether the node that has this view reaches the leader. A learner never forgets one that has gone.
 *
 * @param {Shard} view
 */
export const isLed = ({ leader, members }) => members.some((it) => it.id === leader && it.alive);

/** @param {number[][]} slots */
const ranges = (slots) => slots.map((it) => it.join("-")).join(", ");

/** @param {number} shard */
export const groupName = (shard) => (shard === 0 ? "the root group" : `shard ${shard}`);

/** @param {Member[]} members */
const byName = (members) =>
  members.toSorted((a, b) => a.id.localeCompare(b.id, "en", { numeric: true }));

/**
 * @param {Member} machine
 * @param {Shard} view The best one.
 * @param {Shard | undefined} own That of the machine itself.
 * @param {Layout["moves"]} moves Those of this shard that have begun.
 * @returns {Cell | null}
 */
function cellOf(machine, view, own, moves) {
  const member = view.members.find((it) => it.id === machine.id);
  if (!member && !own && view.placement?.includes(machine.id) === false) return null;
  if (!machine.alive && !member?.alive) return CELLS.down;
  if (own?.read_only) return { ...CELLS.down, text: "read-only", about: own.read_only };
  if (view.leader === machine.id && member?.alive) return CELLS.leads;
  if (moves.some((it) => it.to === machine.id)) return { ...CELLS.arrives, about: own?.waits_for };
  if (own?.moving || moves.some((it) => it.from === machine.id)) return CELLS.leaves;
  if (own?.waits_for) return { ...CELLS.waits, about: own.waits_for };
  if (own?.trouble) return { ...CELLS.down, text: "not serving", about: own.trouble };
  if (!member) return CELLS.waits;
  if (!member.alive) return CELLS.down;
  const lag = Math.max(member.lag ?? 0, own ? own.commit - own.applied : 0);
  if (lag >= LAG_NOTABLE) return { ...CELLS.waits, text: `${count(lag)} behind` };
  return member.voter ? CELLS.votes : CELLS.learns;
}

/**
 * @param {NodeStatus} node
 * @param {Member[]} machines
 * @param {Views} views
 * @returns {Row[]}
 */
function rowsOf({ shards = [], layout, alarms: raised }, machines, views) {
  /** @type {Row[]} */
  const rows = shards.map((here) => {
    const owns = machines.map(({ id }) => views.get(id)?.find((it) => it.shard === here.shard));
    const all = owns.flatMap((it) => it ?? []);
    const leading = all.filter((it) => it.role === "leader").sort((a, b) => b.term - a.term);
    const best = [...leading, here, ...all].find((it) => it.members.length > 0) ?? here;
    // The others were asked longer ago, perhaps before a split or a move.
    const { slots, placement, namespace_label } = here;
    const view = { ...best, slots, placement, namespace_label };
    const alarms = raised.filter((it) => it.shards?.includes(here.shard)).map((it) => it.kind);
    if (!isLed(view) && !alarms.includes("no-leader")) alarms.unshift("no-leader");
    const moves = layout?.moves.filter((it) => it.begun && it.shard === here.shard) ?? [];
    return { view, cells: machines.map((it, at) => cellOf(it, view, owns[at], moves)), alarms };
  });
  const split = layout?.split;
  if (!split) return rows;
  const cell = (/** @type {Member} */ { id, alive }) =>
    split.machines.includes(id) ? (alive ? CELLS.arrives : CELLS.down) : null;
  const slots = split.slots.split(",").map((it) => it.split("-").map(Number));
  const parent = shards.find((it) => it.shard === split.parent);
  const namespace_label = split.namespace_label ?? parent?.namespace_label;
  const view = /** @type {Shard} */ ({ shard: split.child, slots, namespace_label });
  const origin = `from ${groupName(split.parent)}`;
  return [...rows, { view, cells: machines.map(cell), alarms: [], origin }];
}

/** @param {Row} row */
const hasTrouble = ({ cells, alarms }) =>
  alarms.length > 0 || cells.some((it) => it?.tone === "bad" || it?.tone === "warn");

/** @param {Row} row */
const changes = ({ cells }) => cells.some((it) => it?.tone === "violet");

/**
 * @param {Cell} cell
 * @param {string} id
 */
function marked({ text, mark, tone, about }, id) {
  const label = `${id}: ${text}${about ? `: ${about}` : ""}`;
  return html`<span class="mark ${tone}" role="img" aria-label=${label} title=${label}>${mark}</span>`;
}

/**
 * A narrow window has no room for a column of each machine, so there a row lists its own.
 *
 * @param {Member[]} machines
 * @param {Row[]} rows
 * @returns {import("../parts.js").Column<Row>[]}
 */
function columnsOf(machines, rows) {
  const namespace = {
    title: "Namespace",
    kind: "wraps",
    cell: (/** @type {Row} */ { view }) =>
      html`<div title=${view.namespace_label}>${view.namespace_label ?? "default"}</div>`,
  };
  const hasWords = machines.length <= WORDS_MAX;
  const inWords = (/** @type {Cell} */ { tone, about, text }) =>
    html`<span class="badge ${tone}" title=${about}>${text}</span>`;
  const listed = (/** @type {Cell | null} */ cell, /** @type {number} */ at) =>
    cell && html`<span class="badge ${cell.tone}">${cell.mark} ${machines[at].id}</span> `;
  return [
    {
      title: "Shard",
      cell: ({ view, alarms, origin }) => html`
        <b>${view.shard}</b>${alarms.map((it) => html` <span class="badge bad">${it}</span>`)}
        ${origin && html` <span class="muted">${origin}</span>`}`,
    },
    ...(rows.some((it) => it.view.namespace_label) ? [namespace] : []),
    {
      title: "Slots",
      kind: "slots optional",
      cell: ({ view }) =>
        html`<div title=${ranges(view.slots)}>${ranges(view.slots) || NONE}</div>`,
    },
    ...machines.map(({ id }, at) => ({
      title: id,
      kind: hasWords ? "optional" : "machine optional",
      cell: (/** @type {Row} */ { cells: { [at]: cell } }) =>
        cell && (hasWords ? inWords(cell) : marked(cell, id)),
    })),
    { title: "Machines", kind: "listed", cell: ({ cells }) => cells.map(listed) },
    { title: "Keys", kind: "number", cell: ({ view }) => count(view.keys) },
    { title: "Data", kind: "number optional", cell: ({ view }) => size(view.data_bytes) },
  ];
}

/**
 * @param {Row[]} rows
 * @param {Member[]} machines
 */
function whoLeads(rows, machines) {
  const leads = machines.map((_, at) => rows.filter((it) => it.cells[at] === CELLS.leads).length);
  if (machines.length <= WORDS_MAX)
    return machines.map(({ id }, at) => `${id} leads ${leads[at]}`).join(", ");
  return `each node leads ${[...new Set([Math.min(...leads), Math.max(...leads)])].join(" to ")}`;
}

/** @typedef {{node: NodeStatus, views: Views}} ShardsProps */
/** @typedef {{isFiltered: boolean}} ShardsState */

/** @extends {Component<ShardsProps, ShardsState>} */
export class Shards extends Component {
  state = { isFiltered: false };

  /**
   * The page is drawn again after each answer of each member, and this has thousands of cells. The
   * node's own status comes every second.
   *
   * @param {{node: NodeStatus}} props
   * @param {{isFiltered: boolean}} state
   */
  shouldComponentUpdate(props, state) {
    return props.node !== this.props.node || state.isFiltered !== this.state.isFiltered;
  }

  render() {
    const { node, views } = this.props;
    const { isFiltered } = this.state;
    const machines = byName(node.members);
    const rows = rowsOf(node, machines, views);
    const notable = rows.filter((it) => hasTrouble(it) || changes(it));
    const shown = isFiltered ? notable : rows;
    const toggle = () => this.setState({ isFiltered: !isFiltered });
    const tools = html`
      <label>
        <input type="checkbox" checked=${isFiltered} onChange=${toggle} />
        Only unhealthy or changing shards (${notable.length})
      </label>`;
    const hasWords = machines.length <= WORDS_MAX;
    const legend = Object.values(CELLS).map(
      ({ text, mark, tone }) =>
        html`<span><span class="mark ${tone}">${mark}</span> ${text}</span>`,
    );
    const head = (/** @type {{title: string, kind?: string}} */ { title, kind }) =>
      html`<th scope="col" class=${kind}><span>${title}</span></th>`;
    const grid = table(shown, columnsOf(machines, rows), (it) => it.view.shard, head);
    const all = node.shards?.length ?? 0;
    return html`
      <${Card} title="Shards" tools=${tools}>
        ${
          shown.length === 0
            ? html`<${Empty}>All shards are healthy.<//>`
            : html`<div class="shards ${hasWords ? "" : "dense"}" tabindex="0">${grid}</div>`
        }
        <footer class="muted marks">
          <p>${all > 0 ? `${counted(all, "shard")}: ${whoLeads(rows, machines)}.` : "All keys are still stored in the root group."}</p>
          <p class=${hasWords ? "listed" : undefined}>${legend}</p>
        </footer>
      <//>`;
  }
}
