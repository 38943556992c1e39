// The cluster: its state at a glance, its members, advice and events.

import { get, isProblem } from "./api.js";
import { Advice } from "./cluster/advice.js";
import { Events } from "./cluster/events.js";
import { Members } from "./cluster/members.js";
import { Picture } from "./cluster/picture.js";
import { Summary } from "./cluster/summary.js";
import { counted } from "./format.js";
import { loadHistory } from "./history.js";
import { Card, Heading, loaded } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Polled} from "./poll.js" */

/**
 * @typedef {object} Overview
 * @property {import("./api.js").NodeStatus} node
 * @property {import("./api.js").Cluster} cluster The leader's view, or else this node's.
 * @property {boolean} hasLeader Only the leader knows how far each member's log reaches.
 * @property {import("./history.js").Sample[]} samples
 */

/** A node that has lost its leader waits for the next one. The page shows the election instead. */
const LEADER_PATIENCE_MS = 2000;

/** @returns {Promise<Overview>} */
async function load() {
  const node = await get("v1/node");
  const askLeader = () =>
    get("v1/cluster", {}, LEADER_PATIENCE_MS).catch((error) => {
      if (isProblem(error, "not-applied", "unknown", "stopped", "unreachable")) return null;
      throw error;
    });
  const [cluster, samples] = await Promise.all([node.leader && askLeader(), loadHistory()]);
  return { node, cluster: cluster ?? node, hasLeader: cluster !== null, samples };
}

/** @param {import("./app.js").ViewProps} props */
export function Cluster({ node }) {
  const about = node?.cluster && `${node.cluster} · ${counted(node.members.length, "member")}`;
  const show = (/** @type {Polled<Overview>} */ polled) =>
    loaded(
      polled,
      (overview) => html`
      <${Summary} ...${overview} />
      <div class="overview">
        <${Card} title="Members and links"><${Picture} ...${overview} /><//>
        <${Advice} />
      </div>
      <${Members} ...${overview} onChange=${polled.refresh} />
      <${Events} />`,
    );
  return html`
    <${Heading} title="Cluster" about=${about} />
    <${Poll} load=${load} every=${1000}>${show}<//>`;
}
