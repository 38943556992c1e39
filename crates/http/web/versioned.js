// The versioned keys with a prefix, and their changes as they happen.

import { get, isProblem, Problem } from "./api.js";
import { escaped, percentEncoded, shown, unescaped } from "./bytes.js";
import { count, counted, time } from "./format.js";
import { Card, Empty, Failure, Heading, table } from "./parts.js";
import { go } from "./place.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */
/** @import {Column} from "./parts.js" */

/**
 * @typedef {object} Key
 * @property {Bytes} key
 * @property {Bytes} value
 * @property {string} create_revision
 * @property {string} mod_revision
 * @property {number} version
 * @property {string | null} lease
 *
 * @typedef {{revision: string, count: number, keys: Key[], next: Bytes | null}} Page
 * @typedef {{type: "put" | "delete", key: Bytes, value?: Bytes}} KeyEvent
 *
 * @typedef {object} Change It keeps only what is shown, because values can be large.
 * @property {string} id
 * @property {string} revision
 * @property {number} at_ms
 * @property {KeyEvent["type"]} type
 * @property {string} key
 * @property {string} value
 *
 * @typedef {object} State
 * @property {Page | null} page
 * @property {Bytes[]} trail The key before each later page that the user has opened.
 * @property {Change[]} changes
 * @property {Error | null} error
 * @property {boolean} isLive
 */

const PAGE_KEYS = 20;
const CHANGES_KEPT = 100;
/** While keys change, the page is read again at most this often. */
const RELOAD_MS = 500;
const RETRY_MS = 2000;

/** @type {Column<Key>[]} */
const KEY_COLUMNS = [
  { title: "Key", kind: "data", cell: (it) => shown(it.key) },
  { title: "Value", kind: "data", cell: (it) => shown(it.value, 120) },
  { title: "Changed", kind: "number", cell: (it) => it.mod_revision },
  { title: "Created", kind: "number optional", cell: (it) => it.create_revision },
  { title: "Version", kind: "number optional", cell: (it) => count(it.version) },
  { title: "Lease", kind: "number optional", cell: (it) => it.lease },
];

/** @type {Column<Change>[]} */
const CHANGE_COLUMNS = [
  { title: "Revision", kind: "number", cell: (it) => it.revision },
  { title: "Seen", kind: "optional", cell: (it) => time(it.at_ms) },
  {
    title: "Event",
    cell: ({ type }) => html`<span class="badge ${type === "put" ? "" : "warn"}">${type}</span>`,
  },
  { title: "Key", kind: "data", cell: (it) => it.key },
  { title: "Value", kind: "data", cell: (it) => it.value },
];

/** @extends {Component<{prefix: Bytes}, State>} */
class Live extends Component {
  /** @type {State} */
  state = { page: null, trail: [], changes: [], error: null, isLive: false };
  /** @type {EventSource | null} */
  source = null;
  /** @type {string | null} All changes up to this revision are shown. */
  seen = null;
  /** Counts the reads, so that a late answer does not replace a newer one. */
  attempt = 0;
  timer = 0;
  /** A change has come since the last read began. */
  isOld = false;
  isReading = false;

  componentDidMount() {
    document.addEventListener("visibilitychange", this.start);
    this.start();
  }

  componentWillUnmount() {
    document.removeEventListener("visibilitychange", this.start);
    this.stop();
  }

  stop() {
    this.attempt++;
    this.isReading = false;
    clearTimeout(this.timer);
    this.source?.close();
    this.source = null;
    this.setState({ isLive: false });
  }

  /** A browser has only six connections to a host, so a hidden tab must not keep one. */
  start = () => {
    this.stop();
    if (!document.hidden) this.read();
  };

  /** @param {Error} error */
  retry(error) {
    this.stop();
    this.setState({ error });
    // To ask again would only fill the audit log, or make the browser ask for the password.
    if (isProblem(error, "forbidden", "unauthorized")) return;
    this.timer = window.setTimeout(this.start, RETRY_MS);
  }

  read = async () => {
    clearTimeout(this.timer);
    const attempt = ++this.attempt;
    [this.isOld, this.isReading] = [false, true];
    try {
      const { prefix } = this.props;
      const after = this.state.trail.at(-1);
      /** @type {Page} */
      const page = await get("v1/versioned/keys", { prefix, after, limit: PAGE_KEYS });
      if (attempt !== this.attempt) return;
      this.setState({ page, error: null });
      if (!this.source) this.watch(this.seen ?? page.revision);
      this.timer = window.setTimeout(() => {
        this.isReading = false;
        if (this.isOld) this.read();
      }, RELOAD_MS);
    } catch (error) {
      if (attempt === this.attempt) this.retry(/** @type {Error} */ (error));
    }
  };

  /** @param {string} after */
  watch(after) {
    const query = `prefix=${percentEncoded(this.props.prefix)}&from=${BigInt(after) + 1n}`;
    const source = new EventSource(`v1/versioned/watch?${query}`);
    this.source = source;
    source.addEventListener("progress", ({ lastEventId }) => {
      this.seen = lastEventId;
      this.setState({ isLive: true });
    });
    source.addEventListener("change", ({ data }) => this.note(JSON.parse(data)));
    source.onerror = () => {
      // The node has refused it, perhaps as compacted. The next one begins at the present.
      const isRefused = source.readyState === EventSource.CLOSED;
      if (isRefused) this.seen = null;
      this.retry(new Problem(isRefused ? "refused" : "unreachable", "Changes can't be watched."));
    };
  }

  /** @param {{revision: string, events: KeyEvent[]}} data */
  note({ revision, events }) {
    this.seen = revision;
    const added = events.slice(0, CHANGES_KEPT).map(({ type, key, value }, at) => ({
      id: `${revision}-${at}`,
      revision,
      at_ms: Date.now(),
      type,
      key: shown(key),
      value: value === undefined ? "" : shown(value, 120),
    }));
    this.setState(({ changes }) => ({ changes: [...added, ...changes].slice(0, CHANGES_KEPT) }));
    this.isOld = true;
    if (!this.isReading) this.read();
  }

  /** @param {Page} page */
  keys({ revision, count: rest, keys, next }) {
    const { trail } = this.state;
    const turn = (/** @type {Bytes[]} */ to) => () => this.setState({ trail: to }, this.read);
    const tools = html`
      <div class="tools">
        <span class="muted">${counted(rest, "key")}${trail.length > 0 && " from here on"} at revision ${revision}</span>
        <button type="button" disabled=${trail.length === 0} onClick=${turn(trail.slice(0, -1))}>Previous</button>
        <button type="button" disabled=${next === null} onClick=${turn([...trail, next ?? ""])}>Next</button>
      </div>`;
    return html`
      <${Card} title="Present keys" tools=${tools}>
        ${
          keys.length > 0
            ? table(keys, KEY_COLUMNS, (it) => JSON.stringify(it.key))
            : html`<${Empty}>There are no such keys. etcd's clients and /v1/versioned write them.<//>`
        }
      <//>`;
  }

  render() {
    const { page, changes, error, isLive } = this.state;
    // The banner above all views says that the node is gone.
    const failure = html`<${Failure} error=${isProblem(error, "unreachable") ? null : error} />`;
    if (!page) return error ? failure : html`<${Empty}>Loading…<//>`;
    const state = html`<span class="badge ${isLive ? "good" : "warn"}">${isLive ? "Live" : "Not connected"}</span>`;
    return html`
      ${failure}
      ${this.keys(page)}
      <${Card} title="Changes" tools=${state}>
        ${
          changes.length > 0
            ? table(changes, CHANGE_COLUMNS, (it) => it.id)
            : html`<${Empty}>Nothing has changed since you opened this view.<//>`
        }
      <//>`;
  }
}

/** @param {import("./app.js").ViewProps} props */
export function Versioned({ place }) {
  const prefix = place.key ?? "";
  const search = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget));
    go({ view: place.view, key: unescaped(String(form.get("prefix"))) || null });
  };
  const id = percentEncoded(prefix);
  return html`
    <${Heading} title="Versioned keys" about="The keys of etcd's clients, locks and leases. They are in no database.">
      <form key=${id} class="tools" onSubmit=${search}>
        <input type="search" name="prefix" aria-label="Prefix" placeholder="Prefix" defaultValue=${escaped(prefix)} />
        <button>Show</button>
      </form>
    <//>
    <${Live} key=${id} prefix=${prefix} />`;
}
