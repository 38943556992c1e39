// The Memory view shows memory usage by key prefix, the largest and hottest keys, and the cache list.

import { fields, get, isProblem, query } from "./api.js";
import { escaped, percentEncoded, shown, unescaped } from "./bytes.js";
import { count, counted, NONE, size } from "./format.js";
import { folderOf } from "./keys/folder.js";
import { everyKey, someKeys } from "./memory/survey.js";
import {
  Bar,
  Card,
  DatabaseChoice,
  Empty,
  Failure,
  Heading,
  loaded,
  table,
  typed,
} from "./parts.js";
import { link } from "./place.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */
/** @import {Finding, Scope} from "./memory/survey.js" */
/** @import {View} from "./view.js" */
/** @typedef {{db: number, key: Bytes, commands: number}} Hot */
/** @typedef {{prefixes: {database: number, prefix: Bytes}[], policy: string}} CacheList */

const HOTTEST = 20;
const TRAIL_MAX = 8;

/**
 * @param {number} db
 * @param {Bytes} key
 */
const keyLink = (db, key) => html`<a href=${link({ view: "keys", db, key })}>${shown(key)}</a>`;

/**
 * Links to the folders around the prefix.
 *
 * @param {Scope} scope
 */
function trail({ db, prefix, separator }) {
  const links = [html`<a href=${link({ view: "memory", db })}>All keys</a>`];
  let key = folderOf(prefix, "", separator);
  for (; key !== null && links.length <= TRAIL_MAX; key = folderOf(prefix, key, separator)) {
    links.push(
      html` › <a class="mono data" href=${link({ view: "memory", db, key })}>${shown(key, 60)}</a>`,
    );
  }
  return links;
}

/** @param {Finding} finding */
function basis({ tally, weight, isDone }) {
  const keys = counted(tally.keys, "key");
  if (weight !== null) return `Estimated from a random sample of ${keys}.`;
  const refused =
    tally.refused > 0
      ? ` Memory usage excludes ${counted(tally.refused, "key")} that you do not have permission to inspect.`
      : "";
  return `${isDone ? `${keys} using ${size(tally.bytes)}` : `Measured only the first ${keys}`}.${refused}`;
}

/** @typedef {Scope & {children: View}} SurveyProps */
/** @typedef {{finding: Finding | null, isRunning: boolean, error: Error | null}} SurveyState */

/** @extends {Component<SurveyProps, SurveyState>} */
class Survey extends Component {
  /** @type {SurveyState} */
  state = { finding: null, isRunning: false, error: null };
  /** Counts the runs, so that each ends when another begins. */
  attempt = 0;

  componentDidMount() {
    this.run(someKeys);
  }

  componentWillUnmount() {
    this.attempt++;
  }

  stop = () => {
    this.attempt++;
    this.setState({ isRunning: false });
  };

  /** @param {typeof everyKey} survey */
  async run(survey) {
    const attempt = ++this.attempt;
    this.setState({ isRunning: true, error: null });
    try {
      for await (const finding of survey(this.props)) {
        if (attempt !== this.attempt) return;
        this.setState({ finding, isRunning: !finding.isDone });
      }
      if (attempt === this.attempt) this.setState({ isRunning: false });
    } catch (error) {
      if (attempt === this.attempt)
        this.setState({ isRunning: false, error: /** @type {Error} */ (error) });
    }
  }

  /** @param {Finding} finding */
  folders({ tally, weight }) {
    const { folders, rest } = tally.rows();
    const rows = rest.keys > 0 ? [...folders, rest] : folders;
    if (rows.length === 0) return html`<${Empty}>No keys found.<//>`;
    /**
     * @param {number} number
     * @param {(number: number) => string} format
     */
    const figure = (number, format) =>
      weight === null
        ? format(number)
        : `≈ ${format(Math.round(Number((number * weight).toPrecision(2))))}`;
    const named = (/** @type {{name: Bytes | null}} */ { name: key }) =>
      key === null
        ? html`<span class="badge">Other keys</span>`
        : html`<a href=${link({ view: "memory", db: this.props.db, key })}>${shown(key)}</a>`;
    return table(
      rows,
      [
        { title: "Folder", kind: "data wide", cell: named },
        { title: "Keys", kind: "number", cell: (it) => figure(it.keys, count) },
        {
          title: "Memory",
          cell: (it) =>
            html`<${Bar} share=${it.bytes / (tally.bytes || 1)} />${it.bytes > 0 ? figure(it.bytes, size) : NONE}`,
        },
      ],
      (it) => JSON.stringify(it.name),
    );
  }

  render() {
    const { finding, isRunning, error } = this.state;
    const button = html`
      <button type="button" onClick=${isRunning ? this.stop : () => this.run(everyKey)}>
        ${isRunning ? "Stop" : "Measure every key"}
      </button>`;
    const isPartial = finding && (finding.weight !== null || !finding.isDone);
    const largest = finding?.tally.largest ?? [];
    return html`
      <${Card} title="Folders" tools=${html`<span class="muted">${finding && basis(finding)}</span>${button}`}>
        <${Failure} error=${error} />
        ${finding && isProblem(error, "forbidden") && html`<p class="notice">Sampling requires permission to read all keys. Use "Measure every key" to measure the keys that you can read.</p>`}
        ${finding && this.folders(finding)}
      <//>
      <div class="halves">
        <${Card} title="Largest keys" tools=${isPartial && html`<span class="muted">Among the measured keys only</span>`}>
          ${
            largest.length > 0
              ? table(
                  largest,
                  [
                    { title: "Key", kind: "data", cell: (it) => keyLink(this.props.db, it.key) },
                    { title: "Memory", kind: "number", cell: (it) => size(it.bytes) },
                  ],
                  (it) => percentEncoded(it.key),
                )
              : html`<${Empty}>No keys have been measured.<//>`
          }
        <//>
        ${this.props.children}
      </div>`;
  }
}

/** @returns {Promise<Hot[]>} */
const loadHottest = async () => (await query([["HOTKEYS", "TOP", HOTTEST]]))[0].map(fields);

/** @param {Hot[]} keys */
const hottest = (keys) =>
  keys.length === 0
    ? html`<${Empty}>No hot keys detected.<//>`
    : table(
        keys,
        [
          { title: "Key", kind: "data", cell: (it) => keyLink(it.db, it.key) },
          { title: "Database", kind: "number", cell: (it) => it.db },
          { title: "Commands", kind: "number", cell: (it) => `≈ ${count(it.commands)}` },
        ],
        (it) => JSON.stringify([it.db, it.key]),
      );

/** @param {CacheList} list */
function cacheList({ prefixes, policy }) {
  const scope =
    prefixes.length > 0
      ? "only to the keys on this list"
      : "to any Redis key, including queues and locks, because the list is empty";
  const isEvicting = policy !== "noeviction";
  const named = (/** @type {CacheList["prefixes"][number]} */ { database: db, prefix: key }) =>
    key === ""
      ? html`<span class="badge">All keys</span>`
      : html`<a href=${link({ view: "memory", db, key })}>${shown(key)}</a>`;
  return html`
    <p class="notice ${isEvicting && prefixes.length === 0 ? "warn" : ""}">
      ${isEvicting ? `The policy ${policy} applies ${scope}.` : "Eviction is disabled (noeviction)."}
    </p>
    ${
      prefixes.length > 0 &&
      table(
        prefixes,
        [
          { title: "Prefix", kind: "data wide", cell: named },
          { title: "Database", kind: "number", cell: (it) => it.database },
        ],
        (it) => JSON.stringify(it),
      )
    }
    <footer><p class="muted">To change the list, run <code>quorate cache add</code> or <code>quorate cache remove</code>.</p></footer>`;
}

/** @typedef {{separator: Bytes}} MemoryState */

/** @extends {Component<import("./app.js").ViewProps, MemoryState>} */
export class Memory extends Component {
  /** @type {MemoryState} */
  state = { separator: ":" };

  render() {
    const { place, node } = this.props;
    const scope = { db: place.db, prefix: place.key ?? "", separator: this.state.separator };
    const separate = (/** @type {Event} */ it) =>
      this.setState({ separator: unescaped(typed(it)) });
    const show = (/** @type {import("./poll.js").Polled<Hot[]>} */ it) => loaded(it, hottest);
    const caches = (/** @type {import("./poll.js").Polled<CacheList>} */ it) =>
      loaded(it, cacheList);
    const about = "Key counts and memory usage by folder (key prefix), measured with MEMORY USAGE.";
    const span = html`<span class="muted">On ${node?.id ?? "this node"}, in the last 30 to 60 seconds</span>`;
    return html`
      <${Heading} title="Memory" about=${scope.prefix === "" ? about : trail(scope)}>
        <input class="separator mono" aria-label="Separator" title="Separator that groups keys into folders"
          defaultValue=${escaped(scope.separator)} onChange=${separate} />
        <${DatabaseChoice} place=${place} node=${node} />
      <//>
      <${Survey} key=${JSON.stringify(scope)} ...${scope}>
        <${Card} title="Hottest keys" tools=${span}>
          <p class="notice">Counts are estimated from a sample of commands, including the dashboard's own. An estimate below 300 may come from a single command.</p>
          <${Poll} load=${loadHottest} every=${2000}>${show}<//>
        <//>
      <//>
      <${Card} title="Cache list">
        <${Poll} load=${() => get("v1/cluster/caches")} every=${5000}>${caches}<//>
      <//>`;
  }
}
