// Applies edits with optimistic locking, so that an edit never overwrites a concurrent change that
// the user has not seen.

import { call, get, isProblem, Problem, query } from "../api.js";
import { ask } from "../dialog.js";
import { Value } from "../value.js";
import { html } from "../view.js";

/** @import {Command, KeyFacts, Reply} from "../api.js" */

/**
 * @typedef {object} Edit
 * @property {Command[]} commands
 * @property {"key" | [Command, Reply][]} [seen] What must still be as the user saw it: the whole key,
 *   or the replies to some reads. With no reads, the key must only still exist.
 * @property {string} [ifZero] Why nothing was changed if the reply is 0 or nil.
 */

/**
 * @typedef {object} Target A value as it was loaded.
 * @property {import("../bytes.js").Bytes} value
 * @property {(form: FormData) => Promise<unknown>} save Fails with a conflict if the value has changed.
 */

/** How often an edit is tried while others change other parts of its key. */
const ATTEMPTS = 5;

/** @param {unknown} error */
export const isConflict = (error) => isProblem(error, "precondition-failed");

export const conflict = () =>
  new Problem(
    "precondition-failed",
    "Not saved: another client has modified this key since you loaded it, or the key has expired.",
  );

/**
 * The present facts of a key; `null` if it does not exist.
 *
 * @param {number} db
 * @param {import("../bytes.js").Bytes} key
 * @returns {Promise<KeyFacts | null>}
 */
export const factsOf = (db, key) =>
  get("v1/key", { db, key }).catch((error) => {
    if (isProblem(error, "key-not-found")) return null;
    throw error;
  });

/**
 * The key's present revision, if the reads still give the same replies.
 *
 * Order matters: the revision is read first. A change between the two requests then makes it
 * outdated, and the write fails.
 *
 * @param {number} db
 * @param {KeyFacts} facts
 * @param {[Command, Reply][]} seen
 */
async function revisionIfSame(db, { key, type }, seen) {
  const now = await factsOf(db, key);
  if (now === null || now.type !== type) throw conflict();
  if (seen.length === 0) return now.revision;
  const replies = await query(
    seen.map(([command]) => command),
    { db },
  );
  if (JSON.stringify(replies) !== JSON.stringify(seen.map(([, reply]) => reply))) throw conflict();
  return now.revision;
}

/**
 * @param {number} db
 * @param {Pick<KeyFacts, "key" | "revision"> & Partial<KeyFacts>} facts Read before what the user saw.
 * @param {Edit} edit
 */
export async function apply(db, facts, { commands, seen, ifZero }) {
  if (commands.length === 0) return;
  let { revision } = facts;
  for (let attempt = 1; ; attempt++) {
    try {
      const watch = seen && [{ key: facts.key, revision }];
      const [first] = await call(commands, { db, watch });
      if (ifZero && (first === 0 || first === null))
        throw new Error(`Nothing was changed. ${ifZero}`);
      return;
    } catch (error) {
      if (!isConflict(error)) throw error;
      if (!Array.isArray(seen) || attempt === ATTEMPTS) throw conflict();
      revision = await revisionIfSame(db, /** @type {KeyFacts} */ (facts), seen);
    }
  }
}

/**
 * Opens the dialog that edits a value. After a conflict, the dialog shows the present value and
 * offers to overwrite exactly that value.
 *
 * @param {object} question
 * @param {string} question.title
 * @param {import("../view.js").View} question.body
 * @param {Target} question.seen
 * @param {() => Promise<Target | undefined>} question.reload Returns nothing if the value is gone.
 * @param {() => void} question.done
 */
export function askSave({ title, body, seen, reload, done }) {
  /** @type {Target | undefined} */
  let present;
  let typed = new FormData();
  const save = async (target = seen) => {
    try {
      await target.save(typed);
    } catch (error) {
      if (isConflict(error)) present = await reload().catch(() => undefined);
      throw error;
    } finally {
      done();
    }
  };
  ask({
    title,
    body,
    action: "Save",
    submit: (form) => {
      typed = form;
      return save();
    },
    override: {
      after: (error) => isConflict(error) && present !== undefined,
      action: "Overwrite",
      warning: "Overwriting replaces this current value with yours:",
      details: () => html`<${Value} bytes=${present?.value} name="value" />`,
      submit: () => save(present),
    },
  });
}
