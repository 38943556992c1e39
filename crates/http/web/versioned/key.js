// Shows a versioned key's value and history, with controls to edit, restore and delete the key.

import { shown, toArray } from "../bytes.js";
import { tell } from "../dialog.js";
import { count, leaseId } from "../format.js";
import { Icon, IconButton } from "../icons.js";
import { EDITABLE_MAX } from "../keys/string.js";
import { Card, Empty, loaded, table } from "../parts.js";
import { link } from "../place.js";
import { Poll } from "../poll.js";
import { Value } from "../value.js";
import { Component, html } from "../view.js";
import { askDelete, askEdit } from "./edit.js";
import { earlier, range } from "./read.js";

/** @import {Version} from "./read.js" */
/** @typedef {{now: Version | null, large: Set<Version>} & Awaited<ReturnType<typeof earlier>>} Loaded */

const PAGE = 10;
const ENDS = {
  created: "There are no older versions.",
  compacted: "Older versions have been compacted.",
};

/** @typedef {{name: import("../bytes.js").Bytes, onChange: () => void}} KeyProps */

/** @extends {Component<KeyProps>} */
export class Key extends Component {
  /** @type {Version[]} The version before each later page of the history that the user has opened. */
  trail = [];

  version = () => range(this.props.name, "KEYSONLY");

  /** @returns {Promise<Loaded>} */
  load = async () => {
    const { first: now } = await range(this.props.name);
    if (!now) return { now, versions: [], end: null, large: new Set() };
    // The key may have been deleted and created again.
    this.trail = this.trail.filter((it) => it.created === now.created);
    const history = await earlier(this.trail.at(-1) ?? now, PAGE);
    const large = [now, ...history.versions].filter(
      (it) => toArray(it.value).length > EDITABLE_MAX,
    );
    return { now, ...history, large: new Set(large) };
  };

  /**
   * @param {Version[]} trail
   * @param {() => void} refresh
   */
  turn = (trail, refresh) => () => {
    this.trail = trail;
    refresh();
  };

  /**
   * @param {Version} now
   * @param {Loaded} loaded
   * @param {() => void} refresh
   */
  history(now, { versions, end, large }, refresh) {
    const { trail } = this;
    const actions = (/** @type {Version} */ it) => html`
      <${IconButton} name="view" label="View revision ${it.revision}"
        onClick=${() => tell(`Revision ${it.revision}`, html`<${Value} bytes=${it.value} name=${it.key} />`)} />
      <button type="button" class="quiet" aria-label="Restore revision ${it.revision}" disabled=${large.has(it)}
        onClick=${() => askEdit(now, it, this.turn([], refresh))}>Restore</button>`;
    /** @type {import("../parts.js").Column<Version>[]} */
    const columns = [
      { title: "Revision", kind: "number", cell: (it) => it.revision },
      { title: "Version", kind: "number optional", cell: (it) => count(it.version) },
      { title: "Value", kind: "data wide", cell: (it) => shown(it.value, 120) },
      { title: "Actions", kind: "actions", cell: actions },
    ];
    const older = versions.slice(-1).map((it) => ({ ...it, value: "" }));
    return html`
      <${Card} title="History">
        ${versions.length > 0 && table(versions, columns, (it) => it.revision)}
        <footer>
          <span class="muted">${end && ENDS[end]}</span>
          <button type="button" disabled=${trail.length === 0} onClick=${this.turn(trail.slice(0, -1), refresh)}>Newer</button>
          <button type="button" disabled=${end !== null} onClick=${this.turn([...trail, ...older], refresh)}>Older</button>
        </footer>
      <//>`;
  }

  /** @param {import("../poll.js").Polled<Loaded>} polled */
  show = (polled) => {
    const { name, onChange } = this.props;
    const reload = this.turn([], polled.refresh);
    const deleted = () => {
      reload();
      onChange();
    };
    const content = (/** @type {Loaded} */ { now, large }) =>
      !now
        ? html`<${Empty}>This key does not exist.<//>`
        : html`
          <div class="facts">
            <dl>
              <div><dt>Revision</dt><dd>${now.revision}</dd></div>
              <div><dt>Created</dt><dd>${now.created}</dd></div>
              <div><dt>Version</dt><dd>${count(now.version)}</dd></div>
              <div><dt>Lease</dt><dd>${now.lease ? leaseId(now.lease) : "none"}</dd></div>
            </dl>
            <button type="button" class="danger" onClick=${() => askDelete(now, deleted)}>Delete</button>
          </div>
          <${Value} bytes=${now.value} name=${name}>
            <button type="button" disabled=${large.has(now)} onClick=${() => askEdit(now, now, reload)}>
              <${Icon} name="edit" />Edit
            </button>
          <//>`;
    const { value } = polled;
    return html`
      <section class="card chosen" aria-label="Selected key">
        <header>
          <a class="back" href=${link({ view: "versioned" })}>‹ All keys</a>
          <h2 class="mono data">${shown(name, 1000)}</h2>
          <${IconButton} name="refresh" label="Reload the key" onClick=${reload} />
        </header>
        ${loaded(polled, content)}
      </section>
      ${value?.now && value.now.version > 1 && this.history(value.now, value, polled.refresh)}`;
  };

  render() {
    return html`<${Poll} load=${this.load} version=${this.version} every=${1000} isHeavy>${this.show}<//>`;
  }
}
