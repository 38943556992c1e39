// Lists versioned keys by folder and reads the earlier versions of a key.

import { fields, get, query } from "../api.js";
import { fromArray, toArray } from "../bytes.js";
import { folderOf } from "../keys/folder.js";

/** @import {Command, Reply} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Version A key as one revision has left it.
 * @property {Bytes} key
 * @property {Bytes} value
 * @property {string} created
 * @property {string} revision
 * @property {number} version
 * @property {string | null} lease
 */

/** A page of a key's history ends early once its values have this size. */
const HISTORY_BYTES_MAX = 2 << 20;

/** Sorts after nearly every key of a folder. The few others cost a further request. */
const FOLDER_END = Array(8).fill(0xff);

/**
 * The node can't fold versioned keys, so this does, and skips the rest of the page's last folder.
 *
 * @type {import("../keys/tree.js").Source["list"]}
 */
export async function list({ prefix, after, limit, separator }) {
  /** @type {{keys: {key: Bytes, lease: string | null}[], next: Bytes | null}} */
  const page = await get("v1/versioned/keys", { prefix, after, limit, keys_only: "true" });
  const keys = [];
  const prefixes = [];
  let last = after === null ? null : folderOf(after, prefix, separator ?? "");
  for (const { key, lease } of page.keys) {
    const folder = folderOf(key, prefix, separator ?? "");
    if (folder === null) keys.push({ key, type: lease && "lease" });
    else if (JSON.stringify(folder) !== JSON.stringify(last)) prefixes.push(folder);
    last = folder;
  }
  if (page.next === null || last === null) return { keys, prefixes, next: page.next };
  const end = Uint8Array.from([...toArray(last), ...FOLDER_END]);
  return {
    keys,
    prefixes,
    next: indexedDB.cmp(end, toArray(page.next)) > 0 ? fromArray(end) : page.next,
  };
}

/** @param {Reply} reply */
const digits = (reply) => String(reply.integer ?? reply);

/**
 * The first key of a range, and how many it has.
 *
 * @param {Reply} reply To VKV.RANGE.
 * @returns {{count: number, first: Version | null}}
 */
export function rangeOf(reply) {
  const { count, kvs } = fields(reply);
  if (kvs.length === 0) return { count, first: null };
  const [key, value, created, revision, version, lease] = kvs[0];
  const numbers = { created: digits(created), revision: digits(revision), version };
  return { count, first: { key, value, ...numbers, lease: lease === 0 ? null : digits(lease) } };
}

/** @param {Command} args Of VKV.RANGE. */
export const range = async (...args) => rangeOf((await query([["VKV.RANGE", ...args]]))[0]);

/**
 * The versions before one, the newest first. Each is read at the revision before the next.
 *
 * @param {Version} newer
 * @param {number} wanted
 * @returns {Promise<{versions: Version[], end: "created" | "compacted" | null}>}
 */
export async function earlier(newer, wanted) {
  const versions = [];
  let bytes = 0;
  for (let last = newer; last.version > 1;) {
    if (versions.length === wanted || bytes >= HISTORY_BYTES_MAX) return { versions, end: null };
    const command = ["VKV.RANGE", last.key, "REV", String(BigInt(last.revision) - 1n)];
    const [reply] = await query([command], {}, /has been compacted/);
    const found = reply.error ? null : rangeOf(reply).first;
    if (!found) return { versions, end: "compacted" };
    versions.push(found);
    bytes += toArray(found.value).length;
    last = found;
  }
  return { versions, end: "created" };
}
