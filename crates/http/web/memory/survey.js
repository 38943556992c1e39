// Measures the memory usage of the keys under a prefix, by a full scan or by random sampling.

import { get, query } from "../api.js";
import { percentEncoded } from "../bytes.js";
import { Tally } from "./tally.js";

/** @import {KeyPage} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Finding
 * @property {Tally} tally
 * @property {number | null} weight For how many keys each one of a sample stands.
 * @property {boolean} isDone
 *
 * @typedef {{db: number, prefix: Bytes, separator: Bytes}} Scope
 */

const PAGE = 1000;
/** A folder with a tenth of the keys is then estimated to within about 10 %. */
const SAMPLE = 5000;
const DRAWN_MAX = 500;
/** With fewer keys of the folder, a sample says less than its first keys do. */
const HITS_MIN = 100;

/**
 * @param {Tally} tally
 * @param {number} db
 * @param {Bytes[]} keys
 */
async function measure(tally, db, keys) {
  if (keys.length === 0) return;
  const sizes = await query(
    keys.map((key) => ["MEMORY", "USAGE", key]),
    { db },
  );
  // A key may be gone by now.
  for (const [at, key] of keys.entries()) if (sizes[at] !== null) tally.add(key, sizes[at]);
}

/**
 * @param {Scope} scope
 * @returns {AsyncGenerator<Finding>}
 */
export async function* everyKey({ db, prefix, separator }) {
  const tally = new Tally(prefix, separator);
  /** @type {Bytes | null} */
  let after = null;
  do {
    /** @type {KeyPage} */
    const { keys, next } = await get("v1/keys", { db, prefix, after, limit: PAGE });
    const refused = keys.filter((it) => it.type === null);
    for (const { key } of refused) tally.add(key, 0);
    tally.refused += refused.length;
    await measure(
      tally,
      db,
      keys.filter((it) => it.type !== null).map((it) => it.key),
    );
    after = next;
    yield { tally, weight: null, isDone: after === null };
  } while (after !== null);
}

/**
 * All keys if they are no more than a sample would have, and otherwise a sample. If that meets too few
 * keys of the folder, or the user may not draw random keys, its first keys stay the last finding.
 *
 * @param {Scope} scope
 * @returns {AsyncGenerator<Finding>}
 */
export async function* someKeys(scope) {
  for await (const finding of everyKey(scope)) {
    yield finding;
    if (finding.isDone) return;
    if (finding.tally.keys >= SAMPLE) break;
  }
  const { db, prefix, separator } = scope;
  const [tally, start] = [new Tally(prefix, separator), percentEncoded(prefix)];
  const [total] = await query([["DBSIZE"]], { db });
  for (let drawn = 0; drawn < SAMPLE;) {
    // It begins small, because each denied command is an audit record.
    const wanted = Math.min(drawn + 10, DRAWN_MAX, SAMPLE - drawn);
    const keys = await query(Array(wanted).fill(["RANDOMKEY"]), { db }, /^NOPERM/);
    if (keys.some((it) => it?.error)) return;
    await measure(
      tally,
      db,
      keys.filter((it) => it !== null && percentEncoded(it).startsWith(start)),
    );
    drawn += wanted;
    if (tally.keys >= HITS_MIN) yield { tally, weight: total / drawn, isDone: drawn === SAMPLE };
  }
}
