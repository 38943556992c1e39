// The Settings view shows each setting's value and source, highlights differences between members,
// and lets the user change settings at runtime.

import { call, get, isProblem, pathOn, reasonOf, send } from "./api.js";
import { ask, Field, textIn } from "./dialog.js";
import { askEach, checkAll, Everyone, Silent } from "./everyone.js";
import { count, duration, micros, size } from "./format.js";
import { IconButton } from "./icons.js";
import { Card, Empty, Heading, prose, table, typed } from "./parts.js";
import { Component, html } from "./view.js";

/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string} value
 * @property {string} source
 * @property {string | null} after_restart
 * @property {"node" | "cluster" | "sighup" | "restart"} change
 * @property {boolean} per_node
 * @property {string} description
 *
 * @typedef {{id: string, value: Setting[] | null, error: Error | null}} Answer
 * @typedef {Setting & {ids: string[]}} Group Members that agree in all about a setting.
 * @typedef {{name: string, description: string, groups: Group[], differs: boolean}} Row
 */

const NEEDS = { node: "", cluster: "", sighup: "requires SIGHUP", restart: "requires restart" };

/** @type {Record<string, number>} The unit, in microseconds, of times that are plain numbers. */
const TIME_UNITS = {
  "slowlog-log-slower-than": 1,
  "latency-monitor-threshold": 1e3,
  "tcp-keepalive": 1e6,
  timeout: 1e6,
  "lfu-decay-time": 60e6,
};

/**
 * Formats a value for display. The result may be rounded.
 *
 * @param {string} name
 * @param {string} value
 */
export function readable(name, value) {
  const [, digits, unit = "b"] = /^([1-9]\d*)([kmgt]?b)?$/.exec(value) ?? [];
  if (!digits) return value || "not set";
  const number = Number(digits);
  if (/-(size|memory)$/.test(name)) return size(number * 1024 ** "bkmgt".indexOf(unit[0]));
  const us = number * TIME_UNITS[name];
  if (us) return us < 60e6 ? micros(us) : duration(us / 1000);
  return name.includes("max-") && digits === value ? count(number) : value;
}

/** Shows the first sentence, which expands to the whole description. */
function explanation(/** @type {string} */ description) {
  const [first, ...rest] = description.split(/(?<=\.)\s+/);
  return rest.length > 0
    ? html`<details class="muted"><summary>${prose(first)}</summary>${prose(rest.join(" "))}</details>`
    : html`<p class="muted">${prose(first)}</p>`;
}

/**
 * @param {string} id
 * @returns {Promise<Setting[]>}
 */
const load = async (id) => (await get(pathOn(id, "v1/settings"))).settings;

/**
 * What differs comes first, then what somebody has set.
 *
 * @param {Answer[]} answers
 * @returns {Row[]}
 */
function rowsOf(answers) {
  /** @type {Map<string, Map<string, Group>>} */
  const names = new Map();
  for (const { id, value } of answers) {
    for (const setting of value ?? []) {
      const groups = names.get(setting.name) ?? new Map();
      // Members of different releases may describe the same setting differently.
      const key = JSON.stringify({ ...setting, description: undefined });
      groups.set(key, {
        ...groups.get(key),
        ...setting,
        ids: [...(groups.get(key)?.ids ?? []), id],
      });
      names.set(setting.name, groups);
    }
  }
  const rows = [...names].map(([name, found]) => {
    const groups = [...found.values()];
    const differs = !groups[0].per_node && groups.some((it) => it.value !== groups[0].value);
    const description = groups.find((it) => it.description)?.description ?? "";
    return { name, description, groups, differs };
  });
  const rank = (/** @type {Row} */ { differs, groups }) =>
    differs ? 0 : groups.some((it) => it.source !== "default") ? 1 : 2;
  return rows.sort((a, b) => rank(a) - rank(b));
}

/**
 * Asks all members first, so that a refusal by one changes none.
 *
 * @param {string[]} ids
 * @param {string} name
 * @param {string} value Empty: that of the members' own flags, variables or files.
 * @param {boolean} force
 */
async function change(ids, name, value, force) {
  const path = `v1/settings/${encodeURIComponent(name)}${value ? "" : "/reset"}?force=${force}`;
  const post = (/** @type {(id: string) => string} */ more) =>
    askEach(ids, (id) => send("POST", pathOn(id, path + more(id)), value ? { value } : undefined));
  const checks = await post(() => "&check=true");
  const refusal = checks.find((it) => isProblem(it.error, "refused"));
  if (refusal?.error)
    throw new Error(`Nothing was changed. ${refusal.id}: ${reasonOf(refusal.error)}`);
  // The version makes the change cluster-wide. A node outside a cluster rejects that parameter.
  const versions = new Map(checks.map((it) => [it.id, it.value?.next_version ?? 0]));
  const version = Math.max(...versions.values());
  const changes = await post((id) => (versions.get(id) ? `&version=${version}` : ""));
  checkAll("The setting was changed", changes);
}

/**
 * @param {Row} row
 * @param {string[]} ids
 * @param {() => void} done
 */
function askValue({ name, description, groups: [first] }, ids, done) {
  const isShared = first.change === "cluster";
  let value = "";
  const apply = (/** @type {boolean} */ force) =>
    (isShared
      ? call([["CONFIG", "SET", name.replace("max-memory", "maxmemory"), value]])
      : change(ids, name, value, force)
    ).finally(done);
  const hint = isShared
    ? "This setting is cluster-wide. The value persists across restarts and also applies to new members."
    : "The value persists across restarts and also applies to new members. Leave empty to revert each member to its own flag, environment variable or configuration file.";
  ask({
    title: `Change ${name} on all members`,
    body: html`
      ${description && html`<p>${prose(description)}</p>`}
      <${Field} label="Value" name="value" defaultValue=${first.value} hint=${hint} />`,
    action: "Change",
    submit: (form) => {
      value = textIn(form, "value");
      return apply(false);
    },
    override: {
      after: (error) => error.message.includes("--force"),
      action: "Force",
      submit: () => apply(true),
    },
  });
}

/**
 * @param {Group} group
 * @param {boolean} isAlone
 */
const valueLine = ({ name, ids, value, source, after_restart }, isAlone) => html`
  <div>
    ${!isAlone && html`<b>${ids.join(", ")}</b>${": "}`}
    <code class=${value ? "" : "muted"} title=${value}>${readable(name, value)}</code>${" "}
    <span class="muted">(${!isAlone && value && readable(name, value) !== value && `${value}, `}${source})</span>${" "}
    ${after_restart !== null && html`<span class="badge warn">after a restart: ${readable(name, after_restart)}</span>`}
  </div>`;

/**
 * @param {Row[]} rows
 * @param {(row: Row) => void} edit
 */
const settingsTable = (rows, edit) =>
  table(
    rows,
    [
      {
        title: "Setting",
        kind: "wraps",
        cell: (it) =>
          html`<b>${it.name}</b> ${it.differs && html`<span class="badge warn">differs</span>`}${explanation(it.description)}`,
      },
      {
        title: "Value, and where it comes from",
        kind: "wraps",
        cell: ({ groups }) => groups.map((it) => valueLine(it, groups.length === 1)),
      },
      {
        title: "Change",
        kind: "actions",
        cell: (it) =>
          NEEDS[it.groups[0].change]
            ? html`<span class="muted">${NEEDS[it.groups[0].change]}</span>`
            : html`<${IconButton} name="edit" label="Change: ${it.name}" onClick=${() => edit(it)} />`,
      },
    ],
    (it) => it.name,
  );

/** @typedef {{search: string}} SettingsState */

/** @extends {Component<import("./app.js").ViewProps, SettingsState>} */
export class Settings extends Component {
  state = { search: "" };

  render() {
    const { node } = this.props;
    const tools = html`<input type="search" aria-label="Search" placeholder="Name or description"
      onInput=${(/** @type {Event} */ it) => this.setState({ search: typed(it).trim() })} />`;
    const show = (/** @type {Answer[]} */ answers, /** @type {() => void} */ refresh) => {
      const rows = rowsOf(answers).filter((it) =>
        `${it.name} ${it.description}`.toLowerCase().includes(this.state.search.toLowerCase()),
      );
      const ids = answers.map((it) => it.id);
      const none = answers.some((it) => it.value) && html`<${Empty}>No matching settings.<//>`;
      return html`
        <${Silent} answers=${answers} node=${node} />
        <${Card} title="Settings of all members" tools=${tools}>
          <div class="settings">${rows.length > 0 ? settingsTable(rows, (row) => askValue(row, ids, refresh)) : none}</div>
        <//>`;
    };
    return html`
      <${Heading} title="Settings" about=${html`You can also view and change these settings with <code>quorate config</code>.`} />
      <${Everyone} node=${node} only="" every=${5000} load=${load}>${show}<//>`;
  }
}
