// Draws the members on a ring. The diagram shows only the connections of this node and of the
// leader, because the dashboard does not know the state of the other connections.

import { counted, duration, micros } from "../format.js";
import { html } from "../view.js";

/** @import {Member} from "../api.js" */
/** @import {Overview} from "../cluster.js" */
/** @typedef {Member & {x: number, y: number}} Placed */

const [WIDTH, HEIGHT] = [480, 300];
const NAME_MAX = 9;
/** More members than this are drawn small, without captions. */
const LARGE_MAX = 10;

/**
 * @param {Member} member
 * @param {Pick<Overview, "node" | "hasLeader">} overview
 */
export function roleOf(member, { node, hasLeader }) {
  if (member.leader && hasLeader) return "leader";
  if (member.id === node.id && node.role === "candidate") return "candidate";
  if (member.voter) return "follower";
  const votes = node.shards?.flatMap((shard) => shard.members.filter((it) => it.voter));
  if (votes?.some((it) => it.id === member.id)) return "shard-voter";
  return member.spare ? "spare" : "learner";
}

/**
 * @param {Member[]} members
 * @returns {Placed[]}
 */
function placed(members) {
  // The first is at the top, except that two stand side by side.
  const start = members.length === 2 ? Math.PI : -Math.PI / 2;
  const points = members.map((_, index) => {
    const angle = start + (2 * Math.PI * index) / members.length;
    if (members.length > LARGE_MAX) return [Math.cos(angle) * 200, Math.sin(angle) * 130];
    return [Math.cos(angle) * 165, Math.sin(angle) * (members.length === 3 ? 104 : 82)];
  });
  const ys = points.map(([, y]) => y);
  const middle = (Math.min(...ys) + Math.max(...ys)) / 2;
  return members.map((member, index) => {
    const [x, y] = points[index];
    return { ...member, x: WIDTH / 2 + x, y: HEIGHT / 2 + y - middle };
  });
}

/**
 * @param {Placed[]} members
 * @param {Overview} overview
 */
function links(members, { node, cluster, hasLeader, samples }) {
  const roundTrip = (/** @type {Member} */ to) =>
    samples
      .slice(-15)
      .flatMap((it) => it.members)
      .findLast((it) => it.id === to.id && it.round_trip_us)?.round_trip_us;
  return members.flatMap((a, index) =>
    members.slice(index + 1).flatMap((b) => {
      const farEnd = (/** @type {string} */ id) => (a.id === id ? b : b.id === id ? a : null);
      const [ofLeader, ofNode] = [hasLeader ? farEnd(cluster.id) : null, farEnd(node.id)];
      if (!ofLeader && !ofNode) return [];
      const isUp = (ofLeader ?? node.members.find((it) => it.id === ofNode?.id))?.alive;
      const us = isUp && ofNode && members.length <= 7 ? roundTrip(ofNode) : null;
      const kind = !isUp ? "down" : ofLeader ? "replicates" : "up";
      return [{ a, b, kind, label: us && micros(us) }];
    }),
  );
}

/**
 * @param {Placed} member
 * @param {Overview} overview
 */
function drawn(member, overview) {
  const { id, x, y, alive, lag } = member;
  const { members } = overview.cluster;
  const role = roleOf(member, overview);
  const isSmall = members.length > LARGE_MAX;
  const radius = isSmall ? 12 : members.length > 7 ? 18 : members.length > 4 ? 26 : 32;
  const behind =
    overview.hasLeader && lag > 0 ? `, ${counted(lag, "entry", "entries")} behind` : "";
  const caption = alive ? role + behind : `unreachable for ${duration(member.silent_ms)}`;
  // The ends of names differ, as in kv-0 and kv-1.
  const long = id.length > NAME_MAX ? `…${id.slice(1 - NAME_MAX)}` : id;
  const name = isSmall ? id.slice(-3) : long;
  return html`
    <g key=${id} class="member ${alive ? role : "silent"}" transform="translate(${x} ${y})">
      <title>${id} at ${member.addr}: ${caption}</title>
      ${role === "leader" && html`<circle class="halo" r=${radius + 7} />`}
      <circle r=${radius} />
      <text class="name" font-size=${Math.min(isSmall ? 11 : 15, (3.1 * radius) / name.length)}>${name}</text>
      ${!isSmall && html`<text class="caption" y=${y < HEIGHT / 2 - 1 ? -radius - 17 : radius + 19}>${caption}</text>`}
    </g>`;
}

/** @param {Overview} overview */
export function Picture(overview) {
  const members = placed(overview.cluster.members);
  const lines = links(members, overview);
  const label = members.map((it) => `${it.id}: ${it.alive ? roleOf(it, overview) : "unreachable"}`);
  return html`
    <svg class="picture" viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label=${label.join(", ")}>
      ${lines.map(({ a, b, kind }) => html`<line class=${kind} x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} />`)}
      ${lines.map(
        ({ a, b, label }) =>
          label &&
          html`
        <g class="round-trip" transform="translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2})">
          <title>Round-trip time from ${overview.node.id}</title>
          <rect x="-28" y="-10" width="56" height="20" rx="10" /><text>${label}</text>
        </g>`,
      )}
      ${members.map((member) => drawn(member, overview))}
    </svg>`;
}
