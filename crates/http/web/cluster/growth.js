// Shows the progress of shard splits and moves, followed by the shard table.

import { get, pathOn } from "../api.js";
import { Everyone, paced } from "../everyone.js";
import { counted, size } from "../format.js";
import { Card } from "../parts.js";
import { html } from "../view.js";
import { groupName, Shards } from "./shards.js";

/** @import {Layout, Move, NodeStatus, Progress, Shard} from "../api.js" */
/** @import {Views} from "./shards.js" */

/** @param {string} text */
const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}`;

const STEPS = ["planned", "copying", "forking", "cleaning"];

/**
 * @param {Progress["learners"][number]} learner
 * @param {Layout} layout
 */
function learnerBadge({ id, lacks_bytes }, { machines }) {
  if (lacks_bytes === 0) return html`<span class="badge good">${id} has caught up</span>`;
  const arrived = machines.find((it) => it.id === id)?.arriving_bytes;
  const copying = arrived ? `has received ${size(arrived)}` : "has no replica yet";
  return html`<span class="badge">${id} ${lacks_bytes ? `is behind by ${size(lacks_bytes)}` : copying}</span>`;
}

/** @param {{layout: Layout}} props */
function SplitItem({ layout }) {
  const { split, progress } = layout;
  const now = progress?.step ?? STEPS[0];
  const step = (/** @type {string} */ it) =>
    it === now
      ? html`<span class="badge violet" aria-current="step">${it}</span>`
      : html`<span class="step muted">${it}</span>`;
  const what = split
    ? `${sentence(groupName(split.parent))} → shard ${split.child}`
    : "Latest split";
  return html`
    <li>
      <b>${what}</b>
      <span>${STEPS.map(step)}</span>
      <span>${progress?.learners.map((it) => learnerBadge(it, layout))}</span>
      <span class="muted">${split ? sentence(split.namespace_label ?? `slots ${split.slots}`) : sentence(progress?.text ?? now)}.</span>
    </li>`;
}

/**
 * @param {Move} move
 * @param {Views} views
 */
function moveItem({ shard, from, to, text }, views) {
  const bytes = views.get(to ?? "")?.find((it) => it.shard === shard)?.arriving_bytes;
  const way =
    from && to
      ? `${from} → ${to}`
      : to
        ? `adding a replica on ${to}`
        : `removing the replica on ${from}`;
  return html`
    <li key="${shard}/${from}/${to}">
      <b>Shard ${shard}</b>
      <span><span class="badge violet">${way}${bytes ? `, ${size(bytes)} copied` : ""}</span></span>
      <span class="muted">${sentence(text.slice(text.indexOf("because")))}.</span>
    </li>`;
}

/** @param {{layout: Layout, count: number, views: Views}} props */
function Changes({ layout, count, views }) {
  const { moves, leaving, obstacles, wanted_shards } = layout;
  const split = layout.split ?? layout.progress;
  const begun = moves.filter((it) => it.begun);
  const waiting = moves.length - begun.length;
  const notes = [
    wanted_shards > count && `${count} of ${counted(wanted_shards, "shard")} created.`,
    waiting > 0 && `${counted(waiting, "move")} pending.`,
    leaving.length > 0 && `Nodes being drained and removed: ${leaving.join(", ")}.`,
  ].filter(Boolean);
  if (!split && begun.length + notes.length + obstacles.length === 0) return null;
  return html`
    <${Card} title="Splits and moves" tools=${html`<span class="muted">${notes.join(" ")}</span>`}>
      ${obstacles.map((it) => html`<p class="notice warn" role="status">${sentence(it)}.</p>`)}
      ${
        (split || begun.length > 0) &&
        html`
        <ul class="changes" tabindex="0">
          ${split && html`<${SplitItem} layout=${layout} />`}${begun.map((it) => moveItem(it, views))}
        </ul>`
      }
    <//>`;
}

/** @param {string} id */
const load = async (id) => (await get(pathOn(id, "v1/cluster/shards"), { own: "true" })).shards;

/** @param {{node: NodeStatus, layout: Layout}} props */
export function Growth({ node, layout }) {
  const show = (/** @type {import("../everyone.js").Answer<Shard[]>[]} */ answers) => {
    const views = new Map(answers.map(({ id, value }) => [id, value ?? []]));
    views.set(node.id, node.shards?.filter((it) => it.role !== "none") ?? []);
    return html`
      <${Changes} layout=${layout} count=${node.shards?.length ?? 0} views=${views} />
      ${(node.shards || layout.split) && html`<${Shards} node=${node} views=${views} />`}`;
  };
  return html`<${Everyone} node=${node} load=${load} every=${paced(node, 2000)}>${show}<//>`;
}
