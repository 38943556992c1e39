// Renders keys as a sorted tree, grouped into folders by a separator. The tree loads only expanded
// folders, one page at a time, so that it works with any number of keys.

import { isDenied } from "../api.js";
import { fromArray, parseSearch, percentEncoded, shown, toArray, unescaped } from "../bytes.js";
import { Icon } from "../icons.js";
import { Empty, Failure } from "../parts.js";
import { go } from "../place.js";
import { RETRY_MS } from "../poll.js";
import { Component, html } from "../view.js";
import { TypeBadge } from "./types.js";

/** @import {Bytes} from "../bytes.js" */
/** @import {View} from "../view.js" */

/**
 * @typedef {{key: Bytes, type: string | null}} KeyFacts
 * @typedef {{keys: KeyFacts[], prefixes: Bytes[], next: Bytes | null}} KeyPage
 * @typedef {{prefix: Bytes, after: Bytes | null, limit: number, separator?: Bytes | null, match?: Bytes}} Range
 *
 * @typedef {object} Source A database, or the versioned keys.
 * @property {string} separator The usual one.
 * @property {boolean} hasPatterns
 * @property {string} empty What to say if it has no keys.
 * @property {(range: Range) => Promise<KeyPage>} list
 * @property {(prefix: Bytes, done: () => void) => void} askDelete
 *
 * @typedef {object} Folder What has been read of the keys with a prefix.
 * @property {Bytes} prefix
 * @property {{name: Bytes, facts: KeyFacts | null}[]} entries Keys, and prefixes without facts.
 * @property {Bytes | null} next
 * @property {boolean} isLoading
 * @property {Error | null} error
 *
 * @typedef {object} Props
 * @property {import("../place.js").Place} place
 * @property {Source} source
 * @property {string} search
 * @property {string} separator
 * @property {number} reloads Each new number reads the open folders again.
 */

const PAGE = 100;

/** @param {KeyPage} page */
function entriesOf({ keys, prefixes }) {
  const entries = [
    ...prefixes.map((name) => ({ name, facts: null })),
    ...keys.map((facts) => ({ name: facts.key, facts })),
  ];
  return entries.sort((a, b) => indexedDB.cmp(toArray(a.name), toArray(b.name)));
}

/** @typedef {{focused: string | null}} TreeState */

/** @extends {Component<Props, TreeState>} */
export class Tree extends Component {
  /** @type {TreeState} */
  state = { focused: null };
  /** @type {Map<string, Folder>} The root under "", and the open folders by their prefix. */
  folders = new Map();
  /** Only what stands before the first wildcard narrows the range that the node reads. */
  search = parseSearch(this.props.search, this.props.source);
  timer = 0;
  /** A reload waits for the reads under way. With frequent changes, none would ever end otherwise. */
  isOld = false;

  componentDidMount() {
    this.open("", this.search.prefix);
    this.reveal(this.props.place.key);
  }

  /** @param {Props} before */
  componentDidUpdate(before) {
    if (before.reloads !== this.props.reloads) this.reload();
  }

  componentWillUnmount() {
    this.folders.clear();
    clearTimeout(this.timer);
  }

  /** The frame renders every second, for the node's status, and a tree may have many rows. */
  shouldComponentUpdate(/** @type {Props} */ props, /** @type {{focused: string | null}} */ state) {
    return JSON.stringify([props, state]) !== JSON.stringify([this.props, this.state]);
  }

  /**
   * Opens the folders around a key that a link has led to.
   *
   * @param {Bytes | null} key
   */
  reveal(key) {
    const { search, separator } = this.props;
    if (typeof key !== "string" || search || !separator) return;
    let prefix = "";
    for (const part of key.split(separator).slice(0, -1).slice(0, 8)) {
      prefix += part + separator;
      this.open(percentEncoded(prefix), prefix);
    }
  }

  /** Reads all open folders again, as far as they were read. */
  reload() {
    this.isOld = [...this.folders.values()].some((it) => it.isLoading);
    if (this.isOld) return;
    for (const [id, { prefix, entries }] of [...this.folders]) this.open(id, prefix, entries);
  }

  /**
   * @param {string} id
   * @param {Bytes} prefix
   * @param {Folder["entries"]} entries They stay visible until the new ones have come.
   */
  open(id, prefix, entries = []) {
    /** @type {Folder} */
    const folder = { prefix, entries, next: null, isLoading: false, error: null };
    this.folders.set(id, folder);
    this.read(id, folder, [], Math.max(PAGE, entries.length));
  }

  /**
   * A request does bounded work, so a search may get many empty pages before it has enough.
   *
   * @param {string} id
   * @param {Folder} folder
   * @param {Folder["entries"]} entries Those before `folder.next`.
   * @param {number} wanted
   */
  async read(id, folder, entries, wanted) {
    if (folder.isLoading) return;
    const { source, separator } = this.props;
    const filter = this.search.hasWildcard
      ? { match: this.search.glob }
      : { separator: separator ? unescaped(separator) : null };
    Object.assign(folder, { isLoading: true, error: null });
    this.forceUpdate();
    try {
      do {
        const { prefix, next: after } = folder;
        const limit = Math.min(wanted - entries.length, 10 * PAGE);
        const page = await source.list({ prefix, after, limit, ...filter });
        if (this.folders.get(id) !== folder) break;
        entries.push(...entriesOf(page));
        folder.next = page.next;
        // During a reload, rows must not vanish and take the focus with them.
        if (page.next === null || entries.length >= folder.entries.length) folder.entries = entries;
        this.forceUpdate();
      } while (folder.next !== null && entries.length < wanted);
    } catch (error) {
      folder.error = /** @type {Error} */ (error);
      if (folder.next !== null) folder.entries = entries;
      clearTimeout(this.timer);
      if (!isDenied(error)) this.timer = window.setTimeout(() => this.reload(), RETRY_MS);
    }
    folder.isLoading = false;
    if (this.isOld) this.reload();
    this.forceUpdate();
  }

  /**
   * @param {string} id
   * @param {Bytes} prefix
   */
  toggle(id, prefix) {
    if (this.folders.delete(id)) this.forceUpdate();
    else this.open(id, prefix);
  }

  /**
   * @param {string} id
   * @param {number} level
   * @returns {{id: string, level: number, props: object, content: View}[]}
   */
  rows(id, level) {
    const folder = this.folders.get(id);
    if (!folder) return [];
    const { place, source } = this.props;
    const skipped = level === 1 ? 0 : toArray(folder.prefix).length;
    const chosen = place.key === null ? null : percentEncoded(place.key);
    const rows = folder.entries.flatMap(({ name, facts }) => {
      const own = percentEncoded(name);
      const label = html`<span class="name">${shown(fromArray(toArray(name).subarray(skipped)))}</span>`;
      if (facts) {
        const props = {
          "aria-selected": own === chosen,
          onClick: () => go({ ...place, key: name }),
        };
        return [
          {
            id: `key ${own}`,
            level,
            props,
            content: html`${label}<${TypeBadge} type=${facts.type} />`,
          },
        ];
      }
      const isOpen = this.folders.has(own);
      const remove = () => source.askDelete(name, () => this.reload());
      const props = {
        "aria-expanded": isOpen,
        onClick: () => this.toggle(own, name),
        onKeyDown: (/** @type {KeyboardEvent} */ event) => event.key === "Delete" && remove(),
      };
      const removeByPointer = (/** @type {Event} */ event) => {
        event.stopPropagation();
        remove();
      };
      const content = html`
        <${Icon} name=${isOpen ? "open" : "closed"} />${label}
        <span class="remove" aria-hidden="true" title="Delete all keys in this folder (Del)" onClick=${removeByPointer}>
          <${Icon} name="remove" />
        </span>`;
      return [{ id: `folder ${own}`, level, props, content }, ...this.rows(own, level + 1)];
    });
    const { entries, next, isLoading, error } = folder;
    if (next === null && !error && (!isLoading || entries.length > 0)) return rows;
    const more = () => this.read(id, folder, next === null ? [] : entries, entries.length + PAGE);
    const waiting =
      this.search.hasWildcard && next !== null
        ? `Searching… reached ${shown(next, 40)}`
        : "Loading…";
    const text = isLoading ? waiting : error ? "Try again" : "Show more";
    const content = html`<span class="name more">${text}</span>`;
    return [...rows, { id: `more ${id}`, level, props: { onClick: more }, content }];
  }

  render() {
    const rows = this.rows("", 1);
    const error = [...this.folders.values()].find((it) => it.error)?.error ?? null;
    if (rows.length === 0 && this.folders.size > 0) {
      return html`<${Empty}>${this.props.search ? "No matching keys." : this.props.source.empty}<//>`;
    }
    const focused = rows.find((it) => it.id === this.state.focused) ?? rows[0];
    return html`
      <${Failure} error=${error} />
      <div role="tree" aria-label="Keys" onKeyDown=${navigate}>
        ${rows.map(
          (row) => html`
          <button type="button" role="treeitem" key=${row.id} aria-level=${row.level}
            style=${{ "--level": row.level - 1 }} tabindex=${row === focused ? 0 : -1}
            onFocus=${() => this.setState({ focused: row.id })} ...${row.props}>${row.content}</button>`,
        )}
      </div>`;
  }
}

/**
 * The arrow keys, as ARIA's pattern for trees has them.
 *
 * @param {KeyboardEvent} event
 */
function navigate(event) {
  const row = /** @type {HTMLElement} */ (event.target);
  const rows = /** @type {HTMLElement[]} */ ([...(row.parentElement?.children ?? [])]);
  const at = rows.indexOf(row);
  const parent = () =>
    rows.slice(0, at).findLast((it) => Number(it.ariaLevel) < Number(row.ariaLevel));
  /** @type {Record<string, () => void>} */
  const moves = {
    ArrowDown: () => rows[at + 1]?.focus(),
    ArrowUp: () => rows[at - 1]?.focus(),
    Home: () => rows[0].focus(),
    End: () => rows.at(-1)?.focus(),
    ArrowRight: () =>
      row.ariaExpanded === "false" ? row.click() : row.ariaExpanded && rows[at + 1]?.focus(),
    ArrowLeft: () => (row.ariaExpanded === "true" ? row.click() : parent()?.focus()),
  };
  if (!(event.key in moves) || event.altKey) return;
  event.preventDefault();
  moves[event.key]();
}
