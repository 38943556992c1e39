// Shows the selected key's metadata and value, with controls to edit, rename and delete the key.

import { query } from "../api.js";
import { parseSearch, shown } from "../bytes.js";
import { ask, tell } from "../dialog.js";
import { count, counted, duration, size, time } from "../format.js";
import { Icon, IconButton } from "../icons.js";
import { Empty, loaded, table, typed } from "../parts.js";
import { go, link } from "../place.js";
import { Poll } from "../poll.js";
import { Component, html } from "../view.js";
import { askDelete, askPersist, askRename, askTtl } from "./changes.js";
import { DocumentValue, readDocument } from "./document.js";
import { apply, askSave, factsOf } from "./edit.js";
import { groupsOf, groupTable } from "./groups.js";
import { readString, StringValue } from "./string.js";
import { COLLECTIONS, DOCUMENT, TypeBadge } from "./types.js";

/** @import {KeyFacts} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */
/** @import {Element, Page} from "./types.js" */

/**
 * @typedef {object} Loaded
 * @property {KeyFacts | null} facts
 * @property {import("./string.js").Found} [value]
 * @property {string | null} [text] The text of a JSON document.
 * @property {Page} [page]
 * @property {import("./groups.js").Group[]} [groups]
 */

/**
 * @callback AskEdit
 * @param {string} title
 * @param {import("../view.js").View} body
 * @param {(loaded: Loaded) => {value: Bytes, edit: (form: FormData) => import("./edit.js").Edit} | undefined} find
 *   Finds the edited value, which may be gone after a conflict.
 * @returns {void}
 */

/** @typedef {{db: number, name: Bytes, onChange: () => void}} KeyProps */
/** @typedef {{cursors: (string | null)[], search: string}} KeyState `cursors` has the start of each page up to the present one. */

/** @param {Element} element */
const idOf = (element) => JSON.stringify(element.name);

/** @extends {Component<KeyProps, KeyState>} */
export class Key extends Component {
  /** @type {KeyState} */
  state = { cursors: [null], search: "" };
  /** @type {string | null | undefined} The latest type; `null` if the key does not exist. */
  type;

  /** Also updates the tree when another client has created or deleted the key. */
  version = async () => {
    const facts = await factsOf(this.props.db, this.props.name);
    const type = facts?.type ?? null;
    if (this.type !== undefined && this.type !== type) {
      // A cursor is valid only for the key that it came from.
      await new Promise((done) => this.setState({ cursors: [null] }, () => done(null)));
      this.props.onChange();
    }
    this.type = type;
    return facts;
  };

  /**
   * Order matters: the revision is read before the value. It is then never newer than what the user
   * sees, and an edit under it overwrites nothing else.
   *
   * @returns {Promise<Loaded>}
   */
  load = async () => {
    const { db, name } = this.props;
    const facts = await factsOf(db, name);
    if (!facts) return { facts };
    if (facts.type === DOCUMENT) return { facts, text: await readDocument(db, facts) };
    const collection = COLLECTIONS[facts.type ?? ""];
    if (!collection) return { facts, value: await readString(db, facts) };
    const { cursors, search } = this.state;
    const glob = search ? parseSearch(search).glob : null;
    const page = await collection.read(db, name, cursors.at(-1) ?? null, glob);
    if (facts.type !== "stream") return { facts, page };
    return {
      facts,
      page,
      groups: groupsOf(name, (await query([["XINFO", "GROUPS", name]], { db }))[0]),
    };
  };

  /**
   * @param {Loaded} first What the user sees.
   * @param {() => void} done
   * @returns {AskEdit}
   */
  editing = (first, done) => (title, body, find) => {
    const targetIn = (/** @type {Loaded} */ loaded) => {
      const [{ facts }, found] = [loaded, find(loaded)];
      if (!facts || !found || facts.type !== first.facts?.type) return undefined;
      const save = (/** @type {FormData} */ form) => apply(this.props.db, facts, found.edit(form));
      return { value: found.value, save };
    };
    const seen = targetIn(first);
    if (seen) askSave({ title, body, seen, reload: () => this.load().then(targetIn), done });
  };

  /**
   * @param {KeyFacts} facts
   * @param {() => void} refresh
   */
  tools(facts, refresh) {
    const { db, onChange } = this.props;
    const moveTo = (/** @type {Bytes | null} */ key) => {
      go({ view: "keys", db, key });
      onChange();
    };
    const collection = COLLECTIONS[facts.type ?? ""];
    const expiry = facts.expires_at_ms;
    return html`
      <div class="facts">
        <dl>
          <div><dt>Size</dt><dd>${collection ? counted(facts.size ?? 0, ...collection.noun) : size(facts.size)}</dd></div>
          <div>
            <dt>TTL</dt>
            <dd title=${expiry && `Expires at ${time(expiry)}`}>${expiry ? duration(expiry - Date.now()) : "none"}</dd>
          </div>
          <div><dt>Revision</dt><dd>${facts.revision}</dd></div>
        </dl>
        <div class="tools">
          <button type="button" onClick=${() => askTtl(db, facts, refresh)}>Set TTL</button>
          ${expiry ? html`<button type="button" onClick=${() => askPersist(db, facts, refresh)}>Remove TTL</button>` : null}
          <button type="button" onClick=${() => askRename(db, facts, moveTo)}>Rename</button>
          <button type="button" class="danger" onClick=${() => askDelete(db, facts, () => moveTo(null))}>Delete</button>
        </div>
      </div>`;
  }

  /**
   * @param {KeyFacts} facts
   * @param {Page} page
   * @param {() => void} refresh
   * @param {AskEdit} askEdit
   */
  elements(facts, { elements, next }, refresh, askEdit) {
    const { db, name: key } = this.props;
    const { cursors, search } = this.state;
    const { noun, hasSearch, columns, decoded, viewer, fields, add, remove, editor, change } =
      COLLECTIONS[facts.type ?? ""];
    // After a refusal, too, the table behind the dialog shows what is there now.
    const save = (/** @type {import("./edit.js").Edit} */ edit) =>
      apply(db, facts, edit).finally(refresh);
    const askAdd = () =>
      ask({
        title: `New ${noun[0]}`,
        body: fields(),
        action: "Add",
        submit: (form) => save(add(key, form)),
      });
    const actions = (/** @type {Element} */ it) => {
      const name = `${noun[0]} ${shown(it.name, 40)}`;
      const edit = () =>
        askEdit(`Edit ${name}`, editor?.(it), ({ page }) => {
          const now = page?.elements.find((other) => idOf(other) === idOf(it));
          return now && change && { value: now.value, edit: (form) => change(key, now, form) };
        });
      const askRemove = () =>
        ask({
          title: `Remove ${name}`,
          // The rows follow the key, so the dialog shows which element the click has hit.
          body: it.value && html`<p class="mono data">${shown(it.value)}</p>`,
          action: "Remove",
          isDangerous: true,
          submit: async () => save(await remove(key, it, db)),
        });
      return html`
        <${IconButton} name="view" label="View ${name}" onClick=${() => tell(`View ${name}`, viewer(it))} />
        ${change && html`<${IconButton} name="edit" label="Edit ${name}" onClick=${edit} />`}
        <${IconButton} name="remove" label="Remove ${name}" onClick=${askRemove} />`;
    };
    const further = elements.length > 0 && decoded?.(elements);
    const turn = (/** @type {(string | null)[]} */ cursors) => () =>
      this.setState({ cursors }, refresh);
    const find = (/** @type {Event} */ event) =>
      this.setState({ cursors: [null], search: typed(event) }, refresh);
    return html`
      ${
        hasSearch &&
        html`<div class="element-search">
          <input type="search" aria-label="Search ${noun[1]}" placeholder="Search ${noun[1]}: prefix or pattern*"
            spellcheck=${false} defaultValue=${search} onChange=${find} />
        </div>`
      }
      ${table(elements, [...columns, ...(further ? [further] : []), { title: "Actions", kind: "actions", cell: actions }], idOf)}
      ${search && elements.length === 0 && html`<${Empty}>No matching ${noun[1]}${next === null ? "." : " yet. Click Next to search further."}<//>`}
      <footer>
        <button type="button" onClick=${askAdd}><${Icon} name="add" />New ${noun[0]}</button>
        ${
          (next !== null || cursors.length > 1) &&
          html`
          <span class="muted">Page ${count(cursors.length)}</span>
          <button type="button" disabled=${cursors.length === 1} onClick=${turn(cursors.slice(0, -1))}>Previous</button>
          <button type="button" disabled=${next === null} onClick=${turn([...cursors, next])}>Next</button>`
        }
      </footer>`;
  }

  /** @param {import("../poll.js").Polled<Loaded>} polled */
  show = (polled) => {
    const { db, name } = this.props;
    const { refresh } = polled;
    const content = (/** @type {Loaded} */ loaded) => {
      const { facts, value, text, page, groups } = loaded;
      if (!facts) return html`<${Empty}>This key does not exist.<//>`;
      const askEdit = this.editing(loaded, refresh);
      return html`
        ${this.tools(facts, refresh)}
        ${value && html`<${StringValue} db=${db} facts=${facts} value=${value} askEdit=${askEdit} />`}
        ${text !== undefined && html`<${DocumentValue} db=${db} facts=${facts} text=${text} askEdit=${askEdit} />`}
        ${groups && groups.length > 0 && html`<div class="groups">${groupTable(groups)}</div>`}
        ${page && this.elements(facts, page, refresh, askEdit)}`;
    };
    return html`
      <section class="card chosen" aria-label="Selected key">
        <header>
          <a class="back" href=${link({ view: "keys", db })}>‹ All keys</a>
          <${TypeBadge} type=${polled.value?.facts?.type} />
          <h2 class="mono data">${shown(name, 1000)}</h2>
          <${IconButton} name="refresh" label="Reload the key" onClick=${refresh} />
        </header>
        ${loaded(polled, content)}
      </section>`;
  };

  render() {
    return html`<${Poll} load=${this.load} version=${this.version} every=${1000} isHeavy>${this.show}<//>`;
  }
}
