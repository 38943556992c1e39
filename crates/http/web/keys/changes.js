// Implements the dialogs that create, rename and delete keys, and that set a key's TTL.

import { call, get, reasonOf } from "../api.js";
import { shown } from "../bytes.js";
import { ask, BytesField, bytesIn, Field, textIn } from "../dialog.js";
import { counted, parseDuration } from "../format.js";
import { Failure, typed } from "../parts.js";
import { Component, html } from "../view.js";
import { apply, isConflict } from "./edit.js";
import { COLLECTIONS, DOCUMENT, typeLabel, valueField } from "./types.js";

/** @import {KeyFacts, KeyPage} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

const ttlField = (hint = "") =>
  html`<${Field} label="TTL" name="ttl" placeholder="30s, 5m, 2h, 1d" hint=${hint} />`;

/** @typedef {{type: string}} NewKeyState */

/** @extends {Component<{}, NewKeyState>} */
class NewKey extends Component {
  state = { type: "string" };

  render() {
    const { type } = this.state;
    return html`
      <${BytesField} label="Name" name="key" required />
      <label class="field">
        <span>Type</span>
        <select name="type" aria-label="Type" onChange=${(/** @type {Event} */ it) => this.setState({ type: typed(it) })}>
          ${["string", ...Object.keys(COLLECTIONS), DOCUMENT].map((it) => html`<option value=${it}>${typeLabel(it)}</option>`)}
        </select>
      </label>
      <div class="fields" key=${type}>${COLLECTIONS[type]?.fields() ?? valueField()}</div>
      ${ttlField("Leave empty for a key that never expires.")}`;
  }
}

/**
 * @param {number} db
 * @param {(key: Bytes) => void} done
 */
export function askNewKey(db, done) {
  const submit = async (/** @type {FormData} */ form) => {
    const [key, ttl] = [bytesIn(form, "key"), textIn(form, "ttl")];
    const type = textIn(form, "type");
    const set = type === DOCUMENT ? ["JSON.SET", key, "$"] : ["SET", key];
    const commands = COLLECTIONS[type]?.add(key, form, true).commands ?? [
      [...set, bytesIn(form, "value")],
    ];
    if (ttl) commands.push(["PEXPIRE", key, parseDuration(ttl)]);
    await apply(db, { key, revision: null }, { commands, seen: "key" }).catch((error) => {
      throw isConflict(error) ? new Error("Nothing was changed. This key already exists.") : error;
    });
    done(key);
  };
  ask({ title: "New key", body: html`<${NewKey} />`, action: "Create", submit });
}

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {(key: Bytes) => void} done
 */
export function askRename(db, facts, done) {
  const submit = async (/** @type {FormData} */ form) => {
    const key = bytesIn(form, "key");
    await apply(db, facts, {
      commands: [["RENAMENX", facts.key, key]],
      ifZero: "A key with this name already exists.",
    }).catch((error) => {
      const why =
        "In a sharded cluster, the old and new names must hash to the same slot, unless their namespace is whole. Keep the namespace's prefix, and use the same {tag} in both.";
      throw error.message.includes("CROSSSLOT") ? new Error(`Nothing was changed. ${why}`) : error;
    });
    done(key);
  };
  const body = html`<${BytesField} label="Name" name="key" required initial=${facts.key} />`;
  ask({ title: "Rename the key", body, action: "Rename", submit });
}

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {() => void} done
 */
export function askTtl(db, facts, done) {
  const submit = (/** @type {FormData} */ form) =>
    changeTtl(db, facts, ["PEXPIRE", facts.key, parseDuration(textIn(form, "ttl"))]).finally(done);
  ask({ title: "Set the TTL", body: ttlField(), action: "Save", submit });
}

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {() => void} done
 */
export function askPersist(db, facts, done) {
  const submit = () => changeTtl(db, facts, ["PERSIST", facts.key]).finally(done);
  const body = html`<p>The key will never expire.</p>`;
  ask({ title: "Remove the TTL", body, action: "Remove", submit });
}

/**
 * Runs `command` unless another client has changed the TTL.
 *
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {(Bytes | number)[]} command
 */
function changeTtl(db, facts, command) {
  return apply(db, facts, {
    commands: [command],
    seen: [[["PEXPIRETIME", facts.key], facts.expires_at_ms ?? -1]],
  });
}

/**
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {() => void} done
 */
export function askDelete(db, facts, done) {
  const commands = [["DEL", facts.key]];
  ask({
    title: "Delete the key",
    body: html`<p class="mono data">${shown(facts.key)}</p>`,
    action: "Delete",
    isDangerous: true,
    submit: () => apply(db, facts, { commands, seen: "key" }).then(done),
    override: {
      after: isConflict,
      action: "Delete anyway",
      warning: "Deleting the key also discards the changes made since you loaded it.",
      submit: () => apply(db, facts, { commands }).then(done),
    },
  });
}

/**
 * All keys with a prefix, a page at a time.
 *
 * @param {number} db
 * @param {Bytes} prefix
 * @param {AbortSignal} stop
 */
async function* pagesOf(db, prefix, stop) {
  /** @type {Bytes | null} */
  let after = null;
  do {
    /** @type {KeyPage} */
    const page = await get("v1/keys", { db, prefix, after, limit: 1000 });
    if (stop.aborted) return;
    yield page.keys.map((it) => it.key);
    after = page.next;
  } while (after !== null);
}

/** @typedef {{db: number, prefix: Bytes}} KeyCountProps */
/** @typedef {{found: number, isDone: boolean, error: Error | null}} KeyCountState */

/** @extends {Component<KeyCountProps, KeyCountState>} */
class KeyCount extends Component {
  state = { found: 0, isDone: false, error: null };
  gone = new AbortController();

  async componentDidMount() {
    try {
      for await (const keys of pagesOf(this.props.db, this.props.prefix, this.gone.signal)) {
        this.setState(({ found }) => ({ found: found + keys.length }));
      }
      this.setState({ isDone: true });
    } catch (error) {
      this.setState({ error: /** @type {Error} */ (error) });
    }
  }

  componentWillUnmount() {
    this.gone.abort();
  }

  render() {
    const { found, isDone, error } = this.state;
    return html`
      <p role="status"><b>${isDone ? "" : "At least "}${counted(found, "key")}</b></p>
      <${Failure} error=${error} />`;
  }
}

/**
 * @param {number} db
 * @param {Bytes} prefix
 * @param {() => void} done
 */
export function askDeletePrefix(db, prefix, done) {
  const submit = async (/** @type {FormData} */ _, /** @type {AbortSignal} */ closed) => {
    let deleted = 0;
    try {
      for await (const keys of pagesOf(db, prefix, closed)) {
        if (keys.length > 0) deleted += (await call([["DEL", ...keys]], { db }))[0];
      }
    } catch (error) {
      const reason = reasonOf(/** @type {Error} */ (error));
      throw new Error(`Stopped after deleting ${counted(deleted, "key")}. ${reason}`);
    } finally {
      done();
    }
  };
  const body = html`
    <p class="mono data">${shown(prefix)}</p>
    <${KeyCount} db=${db} prefix=${prefix} />
    <p class="muted">Keys are deleted in batches of 1,000. Closing this dialog stops the deletion, but does not restore deleted keys.</p>`;
  ask({
    title: "Delete all keys with this prefix",
    body,
    action: "Delete",
    isDangerous: true,
    submit,
  });
}
