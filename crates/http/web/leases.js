// The Leases view lists the leases of versioned (etcd) keys, and the locks that use those leases.

import { get, isProblem, query, send } from "./api.js";
import { fromArray, percentEncoded, shown, toArray } from "./bytes.js";
import { ask } from "./dialog.js";
import { count, counted, duration, leaseId } from "./format.js";
import { Bar, Card, Empty, Heading, loaded, table } from "./parts.js";
import { link } from "./place.js";
import { Poll } from "./poll.js";
import { rangeOf } from "./versioned/read.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */

/**
 * @typedef {{id: string, ttl: number, remaining: number, keys?: Bytes[]}} Lease
 * @typedef {{prefix: Bytes} & ReturnType<typeof rangeOf>} Lock
 * @typedef {{total: number, leases: Lease[], locks: Lock[]}} Loaded
 */

const PAGE = 50;
const KEYS_SHOWN = 3;
const LOCKS_MAX = 100;

/** @param {Bytes} key */
const keyLink = (key) => html`<a href=${link({ view: "versioned", key })}>${shown(key, 120)}</a>`;

/**
 * No list of locks exists. A contender's key is the lock's name, a slash, and its lease in hex.
 *
 * @param {Lease} lease
 */
function lockPrefixes({ id, keys = [] }) {
  const hex = BigInt(id).toString(16);
  return keys
    .filter((key) => percentEncoded(key).endsWith(`%2f${hex}`))
    .map((key) => fromArray(toArray(key).subarray(0, -hex.length)));
}

/** @extends {Component<{}>} */
export class Leases extends Component {
  start = 0;
  /** @type {Set<string>} Leases and locks of this page. Each refusal is an audit record, so one is enough. */
  refused = new Set();

  /**
   * @param {string} id
   * @returns {Promise<Lease[]>} Empty if it has ended.
   */
  lease = (id) =>
    get(`v1/versioned/leases/${id}`, { keys: this.refused.has(id) ? null : "true" }).then(
      (lease) => [this.refused.has(id) ? { ...lease, keys: undefined } : lease],
      (error) => {
        if (isProblem(error, "lease-not-found")) return [];
        if (!isProblem(error, "forbidden") || this.refused.has(id)) throw error;
        this.refused.add(id);
        return this.lease(id);
      },
    );

  /** @returns {Promise<Loaded>} */
  load = async () => {
    /** @type {{leases: string[]}} */
    const { leases: all } = await get("v1/versioned/leases");
    if (this.start >= all.length) this.start = 0;
    const ids = all.slice(this.start, this.start + PAGE);
    const leases = (await Promise.all(ids.map(this.lease))).flat();
    const named = new Map(leases.flatMap(lockPrefixes).map((it) => [percentEncoded(it), it]));
    // A lock's prefix ends with a slash, so it is never the id of a lease.
    this.refused = new Set([...this.refused].filter((it) => ids.includes(it) || named.has(it)));
    const prefixes = [...named]
      .filter(([id]) => !this.refused.has(id))
      .map(([, it]) => it)
      .slice(0, LOCKS_MAX);
    const commands = prefixes.map((it) => [
      "VKV.RANGE",
      it,
      "PREFIX",
      "SORTBY",
      "CREATE",
      "ASC",
      "LIMIT",
      1,
      "KEYSONLY",
    ]);
    const replies = commands.length > 0 ? await query(commands, {}, /^NOPERM/) : [];
    const locks = prefixes.flatMap((prefix, at) => {
      if (!replies[at].error) return [{ prefix, ...rangeOf(replies[at]) }];
      this.refused.add(percentEncoded(prefix));
      return [];
    });
    return { total: all.length, leases, locks: locks.filter((it) => it.first) };
  };

  /**
   * @param {Loaded} loaded
   * @param {() => void} refresh
   */
  leases({ total, leases }, refresh) {
    const revoke = (/** @type {Lease} */ { id }) =>
      ask({
        title: `Revoke lease ${leaseId(id)}`,
        body: html`<p>Revoking the lease deletes its keys and releases its locks. A client that holds one of these locks may still be using the protected resource.</p>`,
        action: "Revoke",
        isDangerous: true,
        submit: () => send("DELETE", `v1/versioned/leases/${id}`).finally(refresh),
      });
    const keys = (/** @type {Lease} */ { keys }) =>
      !keys
        ? html`<span class="badge warn">not allowed</span>`
        : html`${keys.slice(0, KEYS_SHOWN).map((key) => html`<div>${keyLink(key)}</div>`)}${keys.length > KEYS_SHOWN && `and ${count(keys.length - KEYS_SHOWN)} more`}`;
    /** @type {import("./parts.js").Column<Lease>[]} */
    const columns = [
      {
        title: "Lease",
        kind: "mono",
        cell: (it) => html`<span title="In decimal: ${it.id}">${leaseId(it.id)}</span>`,
      },
      { title: "TTL", kind: "number optional", cell: (it) => duration(it.ttl * 1000) },
      {
        title: "Remaining",
        cell: (it) =>
          html`<${Bar} share=${it.remaining / it.ttl} />${duration(it.remaining * 1000)}`,
      },
      { title: "Keys", kind: "data wide", cell: keys },
      {
        title: "Actions",
        kind: "actions",
        cell: (it) =>
          html`<button type="button" class="danger" aria-label="Revoke ${leaseId(it.id)}" onClick=${() => revoke(it)}>Revoke</button>`,
      },
    ];
    const turn = (/** @type {number} */ by) => () => {
      this.start = Math.max(0, this.start + by);
      refresh();
    };
    const tools = html`
      <span class="muted">Starting at row ${count(this.start + 1)}</span>
      <button type="button" disabled=${this.start === 0} onClick=${turn(-PAGE)}>Previous</button>
      <button type="button" disabled=${this.start + PAGE >= total} onClick=${turn(PAGE)}>Next</button>`;
    return html`
      <${Card} title=${counted(total, "lease")} tools=${total > PAGE && tools}>
        ${leases.length > 0 ? html`<div class="stacked">${table(leases, columns, (it) => it.id)}</div>` : html`<${Empty}>There are no active leases.<//>`}
      <//>`;
  }

  /** @param {Loaded} loaded */
  locks({ total, locks }) {
    /** @type {import("./parts.js").Column<Lock>[]} */
    const columns = [
      {
        title: "Lock",
        kind: "data",
        cell: (it) => shown(fromArray(toArray(it.prefix).subarray(0, -1))),
      },
      { title: "Holder", kind: "data", cell: ({ first }) => first && keyLink(first.key) },
      {
        title: "Lease",
        kind: "mono optional",
        cell: ({ first }) => first?.lease && leaseId(first.lease),
      },
      { title: "Token", kind: "number", cell: (it) => it.first?.created },
      { title: "Waiting", kind: "number", cell: (it) => count(it.count - 1) },
    ];
    const notes = [
      total > PAGE && "Showing only the locks of the leases listed below.",
      locks.length === LOCKS_MAX && `At most ${LOCKS_MAX} locks are shown.`,
      this.refused.size > 0 && "Locks that you do not have permission to read are hidden.",
    ];
    return html`
      <${Card} title="Locks" tools=${html`<span class="muted">${notes.filter(Boolean).join(" ")}</span>`}>
        ${locks.length > 0 ? table(locks, columns, (it) => percentEncoded(it.prefix)) : html`<${Empty}>No locks found.<//>`}
      <//>`;
  }

  render() {
    const show = (/** @type {import("./poll.js").Polled<Loaded>} */ polled) =>
      loaded(polled, (it) => html`${this.locks(it)}${this.leases(it, polled.refresh)}`);
    return html`
      <${Heading} title="Leases" about="When a lease expires or is revoked, its keys are deleted. Locks and elections are built on leased keys. IDs are hexadecimal, as in etcdctl." />
      <${Poll} load=${this.load} every=${3000} isHeavy>${show}<//>`;
  }
}
