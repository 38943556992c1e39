// Emulates the state of a Redis connection. The node treats each HTTP request as a new connection,
// so the console tracks the selected database, the open transaction and the watched keys.
//
// WATCH cannot detect that another client has created and then deleted a watched key that did not
// exist.

import { isProblem, run } from "../api.js";
import { factsOf } from "../keys/edit.js";
import { DATABASES, go, here } from "../place.js";

/** @import {Reply, Watch} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

const OK = { status: "OK" };

export class Session {
  /** The database in which the open transaction or the first WATCH began. */
  pinnedDb = 0;
  /** @type {Bytes[][] | null} The commands since MULTI. */
  queued = null;
  /** @type {Watch[]} */
  watch = [];

  /** The database that the user has chosen in any view, unless a transaction is being prepared. */
  get db() {
    return this.queued || this.watch.length > 0 ? this.pinnedDb : here().db;
  }

  set db(db) {
    // A slow transaction must not change the database of a view that the user has opened since.
    if (here().view === "console") go({ view: "console", db });
  }

  /**
   * @param {Bytes[]} args
   * @param {AbortSignal} cancel
   * @returns {Promise<Reply>}
   */
  async execute(args, cancel) {
    const name = String(args[0]).toUpperCase();
    if (this.queued) return this.inTransaction(name, args, this.queued, cancel);
    if (name === "EXEC" || name === "DISCARD") return { error: `ERR ${name} without MULTI` };
    if (name === "SELECT" && args.length === 2) return this.select(args[1]);
    this.pinnedDb = this.db;
    if (name === "MULTI" && args.length === 1) {
      this.queued = [];
    } else if (name === "WATCH" && args.length > 1) {
      for (const key of args.slice(1)) {
        this.watch.push({ key, revision: (await factsOf(this.pinnedDb, key))?.revision ?? null });
      }
    } else if (name === "UNWATCH" && args.length === 1) {
      this.watch = [];
    } else {
      return (await run([args], { db: this.db, types: "exact" }, cancel))[0];
    }
    return OK;
  }

  /** @param {Bytes} number */
  select(number) {
    if (!/^(0|-?[1-9]\d*)$/.test(String(number))) {
      return { error: "ERR value is not an integer or out of range" };
    }
    if (Number(number) < 0 || Number(number) >= DATABASES) {
      return { error: "ERR DB index is out of range" };
    }
    if (this.watch.length > 0)
      return {
        error: "ERR the console cannot switch databases while watching keys: send UNWATCH first",
      };
    this.db = Number(number);
    return OK;
  }

  /**
   * @param {string} name
   * @param {Bytes[]} args
   * @param {Bytes[][]} queued
   * @param {AbortSignal} cancel
   */
  async inTransaction(name, args, queued, cancel) {
    if (["MULTI", "WATCH"].includes(name))
      return { error: `ERR ${name} inside MULTI is not allowed` };
    if (name !== "EXEC" && name !== "DISCARD") {
      queued.push(args);
      return { status: "QUEUED" };
    }
    const { db, watch } = this;
    [this.queued, this.watch] = [null, []];
    if (name === "DISCARD") return OK;
    if (queued.length === 0) return [];
    const replies = await run(
      queued,
      { db, transaction: true, watch, types: "exact" },
      cancel,
    ).catch((error) => {
      if (isProblem(error, "precondition-failed")) return null;
      throw error;
    });
    // The node sees the commands only now, so an invalid command could not be rejected earlier.
    const errors = replies?.map((it) => it?.error) ?? [];
    const aborted = errors.find((it) => it?.startsWith("EXECABORT "));
    if (aborted && errors.every(Boolean)) {
      return { error: [aborted, ...errors.filter((it) => it !== aborted)].join("\n") };
    }
    const selected = queued.findLast(
      ([name], at) => /^select$/i.test(String(name)) && replies?.[at].status,
    );
    if (selected) this.db = Number(selected[1]);
    return replies;
  }
}
