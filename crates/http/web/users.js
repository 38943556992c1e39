// The Users view lists the cluster's users, their ACL rules and the commands that this node denied.

import { fields, query } from "./api.js";
import { shown } from "./bytes.js";
import { count, counted, time } from "./format.js";
import { Card, Empty, Heading, loaded, table, typed } from "./parts.js";
import { Poll } from "./poll.js";
import { presetOf } from "./presets.js";
import { Component, html } from "./view.js";

/** @import {Reply} from "./api.js" */
/** @import {Bytes} from "./bytes.js" */
/** @import {Polled} from "./poll.js" */
/** @typedef {Record<string, Reply>} Row */

const SHOWN_MAX = 100;
const RULES_CHARACTERS_MAX = 1000;

/** @param {string} search */
async function loadUsers(search) {
  /** @type {Bytes[][]} */
  const [all] = await query([["ACL", "USERS"]]);
  const found = all.filter((name) => shown(name).includes(search));
  const names = found.slice(0, SHOWN_MAX);
  const replies = names.length > 0 ? await query(names.map((it) => ["ACL", "GETUSER", it])) : [];
  // A user may be gone by now.
  const users = names.flatMap((name, at) =>
    replies[at] ? [{ name, ...fields(replies[at]) }] : [],
  );
  return { users, total: found.length };
}

/** @param {Row} user */
function login({ flags, passwords }) {
  if (!flags.includes("on")) return html`<span class="badge">off</span>`;
  if (flags.includes("nopass")) return html`<span class="badge warn">any password</span>`;
  return counted(passwords.length, "password");
}

/**
 * As ACL SETUSER takes them, with each selector on a line of its own.
 *
 * @param {Row} user
 */
function rules(user) {
  const line = (/** @type {Row} */ { keys, channels, commands }) =>
    [keys, channels, commands]
      .filter(Boolean)
      .map((it) => shown(it, RULES_CHARACTERS_MAX))
      .join(" ");
  return [
    line(user),
    ...user.selectors.map((/** @type {Reply} */ it) => `(${line(fields(it))})`),
  ].join("\n");
}

/** @param {Row} user */
function permissions(user) {
  const preset = presetOf(user);
  if (!preset) return rules(user);
  const patterns = shown(user.keys.replace(/(^| )(?:%R)?~/g, "$1"), RULES_CHARACTERS_MAX);
  return html`<details><summary><b>${preset}</b>, keys ${patterns}</summary>${rules(user)}</details>`;
}

/** @param {{users: Row[], total: number}} found */
const userTable = ({ users, total }) =>
  total === 0
    ? html`<${Empty}>No matching users.<//>`
    : html`
      ${table(
        users,
        [
          { title: "User", kind: "data", cell: (it) => shown(it.name) },
          { title: "Login", cell: login },
          { title: "Permissions", kind: "data wide", cell: permissions },
        ],
        (it) => JSON.stringify(it.name),
      )}
      ${total > SHOWN_MAX && html`<footer class="muted">Showing the first ${SHOWN_MAX} of ${count(total)} users. Search by name to find other users.</footer>`}`;

/** @returns {Promise<Row[]>} */
const loadDenied = async () => (await query([["ACL", "LOG", SHOWN_MAX]]))[0].map(fields);

/** @param {Row[]} entries */
const deniedTable = (entries) =>
  entries.length === 0
    ? html`<${Empty}>No denied commands recorded.<//>`
    : table(
        entries,
        [
          { title: "Last", kind: "optional", cell: (it) => time(it["timestamp-last-updated"]) },
          { title: "User", kind: "data", cell: (it) => shown(it.username) },
          { title: "Reason", cell: (it) => it.reason },
          { title: "Object", kind: "data wide", cell: (it) => shown(it.object) },
          { title: "Times", kind: "number", cell: (it) => count(it.count) },
        ],
        (it) => it["entry-id"],
      );

/** @typedef {{search: string}} UsersState */

/** @extends {Component<import("./app.js").ViewProps, UsersState>} */
export class Users extends Component {
  state = { search: "" };

  render() {
    const { search } = this.state;
    const users = (/** @type {Polled<{users: Row[], total: number}>} */ it) =>
      loaded(it, userTable);
    const denied = (/** @type {Polled<Row[]>} */ it) => loaded(it, deniedTable);
    const tools = html`<input type="search" aria-label="Search" placeholder="Name"
      onChange=${(/** @type {Event} */ it) => this.setState({ search: typed(it) })} />`;
    return html`
      <${Heading} title="Users" about=${html`Users are replicated to all members. To create or change a user, run <code>quorate user add</code> or <code>quorate user change</code>.`} />
      <${Card} title="Users and ACL rules" tools=${tools}>
        <${Poll} key=${search} load=${() => loadUsers(search)} every=${5000}>${users}<//>
      <//>
      <${Card} title="Commands denied on ${this.props.node?.id ?? "this node"}">
        <${Poll} load=${loadDenied} every=${2000}>${denied}<//>
      <//>`;
  }
}
