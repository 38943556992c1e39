// Watches the versioned keys under a prefix and lists their changes as they happen.

import { get, isDenied, isProblem, listen, Problem } from "../api.js";
import { percentEncoded, shown } from "../bytes.js";
import { counted, time } from "../format.js";
import { Card, Empty, Failure, table } from "../parts.js";
import { link } from "../place.js";
import { RETRY_MS } from "../poll.js";
import { Component, html } from "../view.js";

/** @import {Bytes} from "../bytes.js" */
/** @import {Column} from "../parts.js" */

/**
 * @typedef {{revision: string, count: number}} Page
 * @typedef {{type: "put" | "delete", key: Bytes, value?: Bytes, version?: number}} KeyEvent
 *
 * @typedef {object} Change It keeps only the start of a value, because values can be large.
 * @property {string} id
 * @property {string} revision
 * @property {number} at_ms
 * @property {KeyEvent["type"]} type
 * @property {string} key
 * @property {string} href
 * @property {string} value
 *
 * @typedef {object} State
 * @property {Page | null} page
 * @property {Change[]} changes
 * @property {Error | null} error
 * @property {boolean} isLive
 */

const CHANGES_KEPT = 100;
/** While keys change, they are counted and listed again at most this often. */
const RELOAD_MS = 1000;

/** @type {Column<Change>[]} */
const CHANGE_COLUMNS = [
  { title: "Revision", kind: "number", cell: (it) => it.revision },
  { title: "Seen", kind: "optional", cell: (it) => time(it.at_ms) },
  {
    title: "Event",
    cell: ({ type }) => html`<span class="badge ${type === "put" ? "" : "warn"}">${type}</span>`,
  },
  { title: "Key", kind: "data", cell: (it) => html`<a href=${it.href}>${it.key}</a>` },
  { title: "Value", kind: "data", cell: (it) => it.value },
];

/** @typedef {{prefix: Bytes, onKeysChange: () => void}} ChangesProps */

/** @extends {Component<ChangesProps, State>} */
export class Changes extends Component {
  /** @type {State} */
  state = { page: null, changes: [], error: null, isLive: false };
  /** @type {(() => void) | null} Ends the watch. */
  close = null;
  /** @type {string | null} All changes up to this revision are shown. */
  seen = null;
  /** Counts the reads, so that a late answer does not replace a newer one. */
  attempt = 0;
  timer = 0;
  /** A change has come since the last read began. */
  isOld = false;
  /** One of them has created or deleted a key. */
  hasOtherKeys = false;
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
    this.close?.();
    this.close = null;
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
    if (isDenied(error)) return;
    this.timer = window.setTimeout(this.start, RETRY_MS);
  }

  read = async () => {
    clearTimeout(this.timer);
    const attempt = ++this.attempt;
    [this.isOld, this.isReading] = [false, true];
    try {
      const { prefix } = this.props;
      if (this.hasOtherKeys) this.props.onKeysChange();
      this.hasOtherKeys = false;
      /** @type {Page} */
      const page = await get("v1/versioned/keys", { prefix, limit: 1, keys_only: "true" });
      if (attempt !== this.attempt) return;
      this.setState({ page, error: null });
      if (!this.close) this.watch(this.seen ?? page.revision);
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
    const onEvent = (/** @type {import("../api.js").ServerEvent} */ { type, id, data }) => {
      if (type === "change") this.note(JSON.parse(data));
      if (type !== "progress") return;
      this.seen = id;
      this.setState({ isLive: true });
    };
    this.close = listen(`v1/versioned/watch?${query}`, onEvent, (isRefused) => {
      // The node has refused it, perhaps as compacted. The next one begins at the present.
      if (isRefused) [this.seen, this.hasOtherKeys] = [null, true];
      this.retry(
        new Problem(
          isRefused ? "refused" : "unreachable",
          "Watching for changes failed. Retrying…",
        ),
      );
    });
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
      href: link({ view: "versioned", key }),
      value: value === undefined ? "" : shown(value, 120),
    }));
    this.setState(({ changes }) => ({ changes: [...added, ...changes].slice(0, CHANGES_KEPT) }));
    this.isOld = true;
    this.hasOtherKeys ||= events.some((it) => it.type === "delete" || it.version === 1);
    if (!this.isReading) this.read();
  }

  render() {
    const { page, changes, error, isLive } = this.state;
    const tools = html`
      <span class="muted">${page && `${counted(page.count, "key")} at revision ${page.revision}`}</span>
      <span class="badge ${isLive ? "good" : "warn"}">${isLive ? "Live" : "Not connected"}</span>`;
    // The banner above all views says that the node is gone.
    return html`
      <${Card} title="Changes" tools=${tools}>
        <${Failure} error=${isProblem(error, "unreachable") ? null : error} />
        ${
          changes.length > 0
            ? table(changes, CHANGE_COLUMNS, (it) => it.id)
            : page && html`<${Empty}>Nothing has changed since you opened this view.<//>`
        }
      <//>`;
  }
}
