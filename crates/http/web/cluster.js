// The Cluster view combines the health summary, shards, members, doctor's findings and events.

import { get, isProblem } from "./api.js";
import { Advice } from "./cluster/advice.js";
import { Events } from "./cluster/events.js";
import { Growth } from "./cluster/growth.js";
import { Members } from "./cluster/members.js";
import { Picture } from "./cluster/picture.js";
import { Plan } from "./cluster/plan.js";
import { Summary } from "./cluster/summary.js";
import { Everyone, paced } from "./everyone.js";
import { counted } from "./format.js";
import { loadHistory, samplesOf } from "./history.js";
import { Card, Heading, loaded } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Sample} from "./history.js" */
/** @import {Polled} from "./poll.js" */

/**
 * @typedef {object} Overview
 * @property {import("./api.js").NodeStatus} node
 * @property {import("./api.js").Cluster} cluster The leader's view, or else this node's.
 * @property {boolean} hasLeader Only the leader knows how far each member's log reaches.
 * @property {Sample[]} samples This node's.
 * @property {Map<string, Sample>} latest Of each member that answers.
 */

/** A node that has lost its leader waits for the next one. The page shows the election instead. */
const LEADER_PATIENCE_MS = 2000;

/** @typedef {Omit<Overview, "samples" | "latest">} Membership */

/** @returns {Promise<Membership>} */
async function load() {
  const node = await get("v1/node");
  const askLeader = () =>
    get("v1/cluster", {}, LEADER_PATIENCE_MS).catch((error) => {
      if (isProblem(error, "not-applied", "unknown", "stopped", "unreachable")) return null;
      throw error;
    });
  const cluster = node.leader && (await askLeader());
  return { node, cluster: cluster ?? node, hasLeader: cluster !== null };
}

/** @param {Membership & {onChange: () => void}} props */
function Cards({ onChange, ...membership }) {
  const { node } = membership;
  const show = (/** @type {import("./everyone.js").Answer<Sample[]>[]} */ answers) => {
    const latest = new Map(
      answers.flatMap(({ id, value }) => (value ?? []).slice(-1).map((it) => [id, it])),
    );
    const overview = { ...membership, samples: samplesOf(node.id), latest };
    return html`
      <${Summary} ...${overview} />
      ${node.layout && html`<${Growth} node=${node} layout=${node.layout} />`}
      <div class="overview">
        <${Card} title="Topology"><${Picture} ...${overview} /><//>
        <${Advice} node=${node} />
      </div>
      <${Members} ...${overview} onChange=${onChange} />
      <${Plan} />
      <${Events} />`;
  };
  return html`<${Everyone} node=${node} load=${loadHistory} every=${paced(node, 1000)}>${show}<//>`;
}

/** @param {import("./app.js").ViewProps} props */
export function Cluster({ node }) {
  const shards = node?.shards ? ` · ${counted(node.shards.length, "shard")}` : "";
  const about =
    node?.cluster && `${node.cluster} · ${counted(node.members.length, "member")}${shards}`;
  const show = (/** @type {Polled<Membership>} */ polled) =>
    loaded(polled, (it) => html`<${Cards} ...${it} onChange=${polled.refresh} />`);
  return html`
    <${Heading} title="Cluster" about=${about} />
    <${Poll} load=${load} every=${1000}>${show}<//>`;
}
