// The Redis clients of this node.

import { call, query } from "./api.js";
import { ask } from "./dialog.js";
import { count, counted, duration, size } from "./format.js";
import { Card, Empty, Heading, loaded, table, typed } from "./parts.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/** @typedef {Record<string, string>} Client The fields of a line of CLIENT LIST. */

const SHOWN_MAX = 200;

/** @returns {Promise<Client[]>} */
async function load() {
  const [own, list] = await query([
    ["CLIENT", "ID"],
    ["CLIENT", "LIST"],
  ]);
  const text = typeof list === "string" ? list : atob(list.base64);
  const fields = (/** @type {string} */ line) =>
    Object.fromEntries(line.split(" ").map((it) => it.split(/=(.*)/s, 2)));
  return text
    .split("\n")
    .filter(Boolean)
    .map(fields)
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
const askKill = ({ id, addr }, done) =>
  ask({
    title: "Disconnect the client",
    body: html`<p>Its connection from ${addr} is closed. Most clients connect again.</p>`,
    action: "Disconnect",
    isDangerous: true,
    submit: () => call([["CLIENT", "KILL", "ID", id]]).then(done),
  });

/** @extends {Component<import("./app.js").ViewProps, {filter: string}>} */
export class Clients extends Component {
  state = { filter: "" };

  /**
   * @param {Client[]} all
   * @param {() => void} refresh
   */
  list(all, refresh) {
    const filter = this.state.filter.toLowerCase();
    const clients = all.filter((it) => Object.values(it).join(" ").toLowerCase().includes(filter));
    /** @type {import("./parts.js").Column<Client>[]} */
    const columns = [
      { title: "Address", kind: "mono", cell: (it) => it.addr },
      { title: "Name", kind: "data", cell: (it) => html`${it.name} <${State} ...${it} />` },
      { title: "User", kind: "data optional", cell: (it) => it.user },
      {
        title: "Library",
        kind: "data optional",
        cell: (it) => `${it["lib-name"]} ${it["lib-ver"]}`,
      },
      { title: "Last command", kind: "mono optional", cell: (it) => it.cmd },
      { title: "Age", kind: "number optional", cell: (it) => duration(Number(it.age) * 1000) },
      { title: "Idle", kind: "number optional", cell: (it) => duration(Number(it.idle) * 1000) },
      { title: "Memory", kind: "number optional", cell: (it) => size(Number(it["tot-mem"])) },
      {
        title: "Actions",
        kind: "actions",
        cell: (it) => html`
          <button type="button" class="quiet" aria-label="Disconnect ${it.addr}"
            onClick=${() => askKill(it, refresh)}>Disconnect</button>`,
      },
    ];
    const cut =
      clients.length > SHOWN_MAX && html`<span class="muted">The first ${count(SHOWN_MAX)}</span>`;
    return html`
      <${Card} title=${counted(clients.length, "client")} tools=${cut}>
        ${
          clients.length > 0
            ? table(clients.slice(0, SHOWN_MAX), columns, (it) => it.id)
            : html`<${Empty}>${all.length > 0 ? "No client matches." : "No client is connected."}<//>`
        }
      <//>`;
  }

  render() {
    const show = (/** @type {import("./poll.js").Polled<Client[]>} */ it) =>
      loaded(it, (all) => this.list(all, it.refresh));
    return html`
      <${Heading} title="Clients" about="Redis connections to ${this.props.node?.id ?? "this node"}.">
        <input type="search" aria-label="Filter" placeholder="Filter"
          onInput=${(/** @type {Event} */ it) => this.setState({ filter: typed(it) })} />
      <//>
      <${Poll} load=${load} every=${3000}>${show}<//>`;
  }
}
