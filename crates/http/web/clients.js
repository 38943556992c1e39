// The Clients view lists the Redis connections of all members and lets the user close them.

import { call, query } from "./api.js";
import { LoadByUser } from "./clients/load.js";
import { ask } from "./dialog.js";
import { count, duration, NONE, size } from "./format.js";
import { clientOf, ListView } from "./totals.js";
import { html } from "./view.js";

/** @typedef {Record<string, string>} Client The fields of a line of CLIENT LIST, and `node`. */
/** @typedef {import("./parts.js").Column<Client>} Column */

/**
 * @param {string} node
 * @returns {Promise<Client[]>}
 */
async function load(node) {
  const commands = [
    ["CLIENT", "ID"],
    ["CLIENT", "LIST"],
  ];
  const [own, list] = await query(commands, { on: node });
  const text = typeof list === "string" ? list : atob(list.base64);
  const fields = (/** @type {string} */ line) =>
    Object.fromEntries(line.split(" ").map((it) => it.split(/=(.*)/s, 2)));
  return text
    .split("\n")
    .filter(Boolean)
    .map((line) => ({ ...fields(line), node }))
    .filter((it) => it.id !== String(own));
}

/** @param {Client} client */
function State({ flags, sub, psub, ssub }) {
  if (flags.includes("b")) return html`<span class="badge warn">blocked</span>`;
  if (flags.includes("x")) return html`<span class="badge accent">transaction</span>`;
  return (
    Number(sub) + Number(psub) + Number(ssub) > 0 &&
    html`<span class="badge teal">subscriber</span>`
  );
}

/**
 * @param {Client} client
 * @param {() => void} done
 */
const askKill = ({ id, addr, node, user }, done) =>
  ask({
    title: "Disconnect the client",
    body: html`<p>The node will close the connection of the user <b>${user}</b> from ${addr}. Most clients reconnect automatically.</p>`,
    action: "Disconnect",
    isDangerous: true,
    submit: () => call([["CLIENT", "KILL", "ID", id]], { on: node }).then(done),
  });

/**
 * @param {string} title
 * @param {string} kind
 * @param {(client: Client) => string} read
 * @returns {Column}
 */
const text = (title, kind, read) => ({ title, kind, cell: read, order: read });

/**
 * @param {string} title
 * @param {string} field
 * @param {(figure: number) => string} show
 * @returns {Column}
 */
const figure = (title, field, show) => ({
  title,
  kind: "number optional",
  cell: (it) => show(Number(it[field])),
  order: (it) => Number(it[field]),
});

/** @type {import("./totals.js").List<Client>} */
const LIST = {
  title: "Clients",
  about: "The load of each user, and the connections that use the Redis protocol.",
  noun: "client",
  none: "No clients are connected.",
  every: 3000,
  isStacked: true,
  load,
  summary: (node, only) => html`<${LoadByUser} node=${node} only=${only} />`,
  identity: (it) => `${it.node}/${it.id}`,
  text: (it) => Object.values(it).join(" "),
  columns: (_, refresh) => [
    text("Node", "optional", (it) => it.node),
    text("Address", "mono", (it) => it.addr),
    {
      ...text("Name", "data", (it) => it.name),
      cell: (it) => html`${it.name || NONE} <${State} ...${it} />`,
    },
    text("User", "data", (it) => it.user),
    text("Library", "data optional", (it) => `${it["lib-name"]} ${it["lib-ver"]}`),
    text("Last command", "mono optional", (it) => it.cmd),
    figure("Age", "age", (seconds) => duration(seconds * 1000)),
    figure("Idle", "idle", (seconds) => duration(seconds * 1000)),
    figure("Memory", "tot-mem", size),
    {
      title: "Actions",
      kind: "actions",
      cell: (it) => html`
        <button type="button" class="quiet" aria-label="Disconnect ${it.addr}"
          onClick=${() => askKill(it, refresh)}>Disconnect</button>`,
    },
  ],
  // An order that does not change, so that no button moves away under the pointer.
  first: ["Address", "Count"],
  groups: {
    Command: (it) => it.cmd,
    Client: (it) => clientOf(it.name, it.addr),
    User: (it) => it.user,
    Node: (it) => it.node,
  },
  sums: [
    ["Blocked", (it) => Number(it.flags.includes("b")), count],
    ["Memory", (it) => Number(it["tot-mem"]), size],
  ],
};

/** @param {import("./app.js").ViewProps} props */
export const Clients = ({ node }) => html`<${ListView} node=${node} list=${LIST} />`;
