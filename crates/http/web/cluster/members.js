// Renders the member table, with buttons for the `quorate member` operations. The server validates
// each operation, and the dialog displays the server's error message.

import { isProblem, query, send } from "../api.js";
import { ask, Field, textIn } from "../dialog.js";
import { Everyone, paced, Silent } from "../everyone.js";
import { count, duration, NONE, size } from "../format.js";
import { Icon } from "../icons.js";
import { Card, table } from "../parts.js";
import { onMember } from "../place.js";
import { html } from "../view.js";
import { roleOf } from "./picture.js";

/** @import {Member} from "../api.js" */
/** @import {Question} from "../dialog.js" */

/** @type {Record<string, string>} */
const ROLE_TONES = { leader: "accent", candidate: "warn", learner: "teal", spare: "teal" };

/** @param {Member} member */
const pathOf = (member) => `v1/cluster/members/${encodeURIComponent(member.id)}`;

const newNode = () => html`
  <${Field} label="Address" name="addr" required placeholder="10.0.0.4:7400"
    hint="The address at which other members can reach the new node. Start the node first." />
  <${Field} label="Name" name="id" hint="Optional. The request fails if the node at this address has a different name." />`;

/** @param {FormData} form */
const newNodeIn = (form) => ({ addr: textIn(form, "addr"), id: textIn(form, "id") || undefined });

/**
 * @param {"POST" | "DELETE"} method
 * @param {string} path
 * @returns {Pick<Question, "submit" | "override" | "isDangerous">}
 */
const forcible = (method, path) => ({
  isDangerous: true,
  submit: () => send(method, path),
  override: {
    after: (error) => isProblem(error, "refused") && error.message.includes("force"),
    action: "Force",
    submit: () => send(method, `${path}?force=true`),
  },
});

/** @returns {Question} */
const add = () => ({
  title: "Add a member",
  body: html`
    ${newNode()}
    <label><input type="checkbox" name="learner" /> Keep the node as a non-voting learner</label>`,
  action: "Add",
  submit: (form) =>
    send("POST", "v1/cluster/members", { ...newNodeIn(form), learner: form.has("learner") }),
});

/** @type {Record<string, (member: Member) => Question>} */
const ACTIONS = {
  "Make leader": ({ id }) => ({
    title: `Make ${id} the leader`,
    body: html`<p>Writes pause briefly while leadership is transferred.</p>`,
    action: "Transfer",
    submit: () => send("POST", "v1/cluster/transfer", { to: id }),
  }),
  Promote: (member) => ({
    title: `Promote ${member.id}`,
    body: html`<p>This member will become a voter as soon as it has caught up with the leader.</p>`,
    action: "Promote",
    submit: () => send("POST", `${pathOf(member)}/promote`),
  }),
  Demote: (member) => ({
    title: `Demote ${member.id}`,
    body: html`<p>This member will become a learner. A learner replicates data but does not vote in any Raft group, including shards.</p>`,
    action: "Demote",
    ...forcible("POST", `${pathOf(member)}/demote`),
  }),
  Replace: (member) => ({
    title: `Replace ${member.id}`,
    body: html`<p>The new node will catch up with the leader and then replace this member in a single membership change.</p>${newNode()}`,
    action: "Replace",
    submit: (form) => send("POST", `${pathOf(member)}/replace`, newNodeIn(form)),
  }),
  Remove: (member) => ({
    title: `Remove ${member.id}`,
    body: html`<p>This member will be removed permanently, and its name cannot be reused. Any shard replicas that it stores are moved to other nodes first.</p>`,
    action: "Remove",
    ...forcible("DELETE", pathOf(member)),
  }),
};

/** @param {Member} member */
function actionsFor({ voter, leader, spare }) {
  if (spare) return ["Demote", "Remove"];
  if (!voter) return ["Promote", "Replace", "Remove"];
  return [...(leader ? [] : ["Make leader"]), "Demote", "Replace", "Remove"];
}

/** @type {import("../parts.js").Column<Member>} */
const ZONE = { title: "Zone", kind: "optional", cell: (it) => it.zone ?? NONE };

/**
 * @param {import("../api.js").Layout} layout
 * @returns {import("../parts.js").Column<Member>}
 */
const shardsColumn = ({ machines }) => ({
  title: "Shards / leads",
  kind: "number optional",
  cell: ({ id }) => {
    const it = machines.find((machine) => machine.id === id);
    return it ? `${count(it.shards)} / ${it.leads}` : NONE;
  },
});

/** @param {import("../api.js").Policy} policy */
function describe({ voters, replace_after, forget_after, lead_in, vote_in }) {
  const sentences = [
    `Policy: ${voters} voters${vote_in.length > 0 ? ` in ${vote_in.join(", ")}` : ""}.`,
    `A spare replaces a voter that is unreachable for ${replace_after}.`,
    forget_after && `A spare that is unreachable for ${forget_after} is removed.`,
    lead_in && `The preferred zone for the leader is ${lead_in}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

/** @typedef {import("../cluster.js").Overview & {onChange: () => void}} Props */
/** @typedef {import("../everyone.js").Answer<Record<string, string>>[]} Infos */

/** @param {string} id */
async function loadInfo(id) {
  const [text] = await query([["INFO", "server", "memory"]], { on: id });
  const lines = String(typeof text === "string" ? text : atob(text.base64)).split("\r\n");
  return Object.fromEntries(lines.map((it) => it.split(/:(.*)/, 2)));
}

/** @param {Props} props */
export function Members(props) {
  const show = (/** @type {Infos} */ infos) => html`<${Table} ...${props} infos=${infos} />`;
  return html`<${Everyone} node=${props.node} load=${loadInfo} every=${paced(props.node, 5000)}>${show}<//>`;
}

/** @param {Props & {infos: Infos}} props */
function Table({ onChange, infos, ...overview }) {
  const { node, cluster, hasLeader, latest } = overview;
  const info = (/** @type {Member} */ { id }) => infos.find((it) => it.id === id)?.value;
  // The column State marks the members that are silent.
  const alive = infos.filter(({ id }) => node.members.some((it) => it.id === id && it.alive));
  // A new leader knows nothing about the log of a member that has not answered it.
  const isKnown = (/** @type {Member} */ it) => hasLeader && it.matched > 0;
  const open = (/** @type {Question} */ question) =>
    ask({ ...question, submit: (...args) => question.submit(...args).then(onChange) });
  /** @type {import("../parts.js").Column<Member>[]} */
  const columns = [
    {
      title: "Name",
      cell: (it) =>
        it.id === node.id
          ? html`<b>${it.id}</b> <span class="muted">this node</span>`
          : html`<a href=${onMember(it, node)}><b>${it.id}</b></a>`,
    },
    {
      title: "Role",
      cell: (it) => {
        const role = roleOf(it, overview);
        const isJoining = role === "learner" && it.wish !== "learner";
        return html`<span class="badge ${ROLE_TONES[role] ?? ""}">${role}${isJoining && ", catching up"}</span>`;
      },
    },
    {
      title: "State",
      cell: (it) => html`
        <span class="dot ${it.alive ? "good" : "bad"}" />
        ${it.alive ? "reachable" : `unreachable for ${duration(it.silent_ms)}`}`,
    },
    ...(cluster.members.some((it) => it.zone) ? [ZONE] : []),
    { title: "Address", kind: "mono optional", cell: (it) => it.addr },
    { title: "Engine", kind: "optional", cell: (it) => info(it)?.engine ?? NONE },
    {
      title: "Version",
      kind: "optional",
      cell: (it) => {
        const version = info(it)?.quorate_version;
        return html`<span title=${version}>${version?.split("+")[0] ?? NONE}</span>`;
      },
    },
    ...(node.layout && node.shards ? [shardsColumn(node.layout)] : []),
    {
      title: "Memory",
      kind: "number optional",
      cell: (it) => size(latest.get(it.id)?.memory_bytes),
    },
    {
      title: "Free disk",
      kind: "number optional",
      cell: (it) => size(latest.get(it.id)?.disk_free_bytes),
    },
    {
      title: "Lag",
      kind: "number",
      cell: (it) =>
        isKnown(it)
          ? html`<span title="Replicated up to log index ${count(it.matched)}">${count(it.lag)}</span>`
          : NONE,
    },
    {
      title: "Actions",
      kind: "actions",
      cell: (it) =>
        actionsFor(it).map(
          (name) => html`
        <button type="button" key=${name} class="quiet" aria-label="${name}: ${it.id}"
          onClick=${() => open(ACTIONS[name](it))}>${name}</button>`,
        ),
    },
  ];
  const tools = html`<button type="button" onClick=${() => open(add())}><${Icon} name="add" />Add a member</button>`;
  return html`
    <${Card} title="Members" tools=${tools}>
      <${Silent} answers=${alive} node=${node} />
      <div class="members">${table(cluster.members, columns, (it) => it.node)}</div>
      ${cluster.policy && html`<footer class="muted">${describe(cluster.policy)}</footer>`}
    <//>`;
}
