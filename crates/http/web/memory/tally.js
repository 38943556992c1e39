// Aggregates key counts and sizes by folder, and tracks the largest keys. The tally uses a bounded
// amount of memory regardless of the number of keys.

import { folderOf } from "../keys/folder.js";

/** @import {Bytes} from "../bytes.js" */
/** @typedef {{name: Bytes, keys: number, bytes: number}} Sum */

const FOLDERS_SHOWN = 50;
/** More than a sample has keys, because only keys in order allow folders to be dropped. */
const FOLDERS_MAX = 10_000;
const LARGEST = 20;

/**
 * @template {{bytes: number}} T
 * @param {Iterable<T>} all
 */
const bySize = (all) => [...all].sort((a, b) => b.bytes - a.bytes);

export class Tally {
  keys = 0;
  bytes = 0;
  /** Keys whose size the user may not know. */
  refused = 0;
  /** @type {Map<string, Sum>} */
  folders = new Map();
  /** @type {{key: Bytes, bytes: number}[]} */
  largest = [];

  /**
   * @param {Bytes} prefix
   * @param {Bytes} separator
   */
  constructor(prefix, separator) {
    this.prefix = prefix;
    this.separator = separator;
  }

  /**
   * @param {Bytes} key
   * @param {number} bytes
   */
  add(key, bytes) {
    this.keys++;
    this.bytes += bytes;
    const isLarge = bytes > (this.largest[LARGEST - 1]?.bytes ?? 0);
    // A sample may draw a key twice.
    if (isLarge && !this.largest.some((it) => JSON.stringify(it.key) === JSON.stringify(key))) {
      this.largest = bySize([...this.largest, { key, bytes }]).slice(0, LARGEST);
    }
    const name = folderOf(key, this.prefix, this.separator);
    if (name === null) return;
    const id = JSON.stringify(name);
    if (!this.folders.has(id) && this.folders.size >= FOLDERS_MAX) {
      // The earlier folders are complete, so the small ones can't become large any more.
      this.folders = new Map(this.rows().folders.map((it) => [JSON.stringify(it.name), it]));
    }
    const sum = this.folders.get(id) ?? { name, keys: 0, bytes: 0 };
    this.folders.set(id, { name, keys: sum.keys + 1, bytes: sum.bytes + bytes });
  }

  /** The largest folders, and all that is in none of them. */
  rows() {
    const folders = bySize(this.folders.values()).slice(0, FOLDERS_SHOWN);
    const rest = (/** @type {"keys" | "bytes"} */ of) =>
      folders.reduce((left, it) => left - it[of], this[of]);
    return { folders, rest: { name: null, keys: rest("keys"), bytes: rest("bytes") } };
  }
}
