// Reads one page of jobs, using only read commands. Sizes are checked before values are fetched,
// wherever a command for that exists.

import { get, Problem, query } from "../api.js";
import { toArray } from "../bytes.js";
import { size } from "../format.js";
import {
  bullmqJob,
  celeryJob,
  celeryResult,
  rqJob,
  sidekiqJob,
  sourceOf,
  textOf,
} from "./decode.js";

/** @import {Bytes} from "../bytes.js" */
/** @import {Fields, Job} from "./decode.js" */
/** @import {Counter, Indexed} from "./libraries.js" */

/**
 * @typedef {object} Reader
 * @property {boolean} isInline True if a queue contains whole jobs instead of their IDs.
 * @property {boolean} popsRight True if workers take jobs from the end of a list.
 * @property {Record<string, number>} [scorePerMs] For each state whose scores are due times.
 * @property {(db: number, key: string, element: Bytes, state: string) => Promise<Job>} read
 *
 * @typedef {Bytes | number | null} Cursor An offset or a key; `null` for the first page.
 * @typedef {{jobs: Job[], next: Cursor, total?: number, isSample?: boolean}} Page
 */

const PAGE_JOBS_MAX = 20;
/** A page ends early after this much data from a list or sorted set. */
const PAGE_BYTES_MAX = 2 * 2 ** 20;
const VALUE_BYTES_MAX = 256 * 1024;
/** How many Celery results one page searches for failures. */
const RESULTS_SEARCHED_MAX = 1000;
/** How many worker processes or rate limits are searched for jobs. */
const INDEXED_MAX = 500;
const NEWEST_FIRST = ["completed", "finished", "failed", "dead", "canceled"];
const GONE = "This job no longer exists.";
const ABANDONED =
  "The job's worker has died. RQ's next cleanup retries the job or records its failure.";

/**
 * Replaces `now` in the scores of a counter. As in RQ, the client's clock determines what has expired.
 *
 * @template {import("../api.js").Command} T
 * @param {T} command
 */
export function atPresent(command) {
  const now = String(Math.floor(Date.now() / 1000));
  const resolved = command.map((it, at) => (at > 1 ? String(it).replace(/now$/, now) : it));
  return /** @type {T} */ (resolved);
}

const tooLarge = (/** @type {string} */ what) =>
  `Not shown, because larger than ${size(VALUE_BYTES_MAX)}: ${what}.`;

/**
 * Reports a malformed record in its own row, so that the other jobs remain visible.
 *
 * @param {Job} known
 * @param {() => Job | Promise<Job>} decode
 * @returns {Promise<Job>}
 */
async function tolerantly(known, decode) {
  try {
    return { ...known, ...(await decode()) };
  } catch (error) {
    if (error instanceof Problem && !error.message.startsWith("WRONGTYPE")) throw error;
    return { ...known, note: "This job has an unknown format. Open its key to see the raw data." };
  }
}

/**
 * @param {string} key
 * @param {Bytes} json
 * @param {(json: string) => Job | Promise<Job>} decode
 */
async function fromJson(key, json, decode) {
  if (toArray(json).length > VALUE_BYTES_MAX) return { key, note: tooLarge("the job") };
  return tolerantly({ key }, () => decode(textOf(json)));
}

/**
 * @param {{db: number, key: string, id: string}} place
 * @param {string[]} names
 * @param {(fields: Fields) => Job | Promise<Job>} decode
 */
const fromHash = ({ db, key, id }, names, decode) =>
  tolerantly({ id, key }, async () => {
    const measure = names.map((name) => ["HSTRLEN", key, name]);
    const sizes = await query(measure, { db });
    const large = names.filter((_, at) => sizes[at] > VALUE_BYTES_MAX);
    const small = names.filter((name, at) => sizes[at] > 0 && !large.includes(name));
    const note = large.length > 0 ? tooLarge(large.join(", ")) : "";
    const [values] = small.length > 0 ? await query([["HMGET", key, ...small]], { db }) : [[]];
    const found = small.flatMap((name, at) => (values[at] === null ? [] : [[name, values[at]]]));
    if (found.length === 0) return { note: note || GONE };
    return { note, ...(await decode(Object.fromEntries(found))) };
  });

const BULLMQ_FIELDS = [
  "name",
  "data",
  "opts",
  "atm",
  "attemptsMade",
  "failedReason",
  "stacktrace",
  "returnvalue",
  "timestamp",
  "finishedOn",
];

/** @type {Reader} */
export const bullmq = {
  isInline: false,
  popsRight: true,
  // The lowest 12 bits order the jobs that are due in the same millisecond.
  scorePerMs: { delayed: 4096 },
  read(db, key, element) {
    const id = textOf(element);
    const prefix = key.slice(0, key.lastIndexOf(":") + 1);
    return fromHash({ db, key: prefix + id, id }, BULLMQ_FIELDS, bullmqJob);
  },
};

/** @type {Reader} */
export const sidekiq = {
  isInline: true,
  popsRight: true,
  scorePerMs: { scheduled: 0.001, retries: 0.001 },
  read(db, key, element, state) {
    if (state !== "busy") return fromJson(key, element, sidekiqJob);
    // A process has one field for each busy thread. Old versions store the payload as an object.
    const id = textOf(element);
    return fromHash({ db, key, id }, [id], (it) => {
      const payload = sourceOf(textOf(it[id]), "payload");
      return sidekiqJob(payload.startsWith('"') ? JSON.parse(payload) : payload);
    });
  },
};

/** @type {Reader} */
export const celery = {
  isInline: true,
  popsRight: true,
  read(db, key, element) {
    if (key !== "unacked_index") return fromJson(key, element, celeryJob);
    const id = textOf(element);
    return fromHash({ db, key: "unacked", id }, [id], (it) => celeryJob(textOf(it[id])));
  },
};

const RQ_FIELDS = [
  "description",
  "data",
  "origin",
  "status",
  "retries_left",
  "exc_info",
  "created_at",
  "ended_at",
];

/** @type {Reader} */
export const rq = {
  isInline: false,
  popsRight: false,
  scorePerMs: { scheduled: 0.001 },
  read(db, key, element, state) {
    // The entry of a started job ends with the ID of its execution.
    const entry = textOf(element);
    const isStarted = key.startsWith("rq:wip:");
    const id = isStarted ? entry.replace(/:[\da-f]{32}$/, "") : entry;
    return fromHash({ db, key: `rq:job:${id}`, id }, RQ_FIELDS, async (fields) => {
      if (isStarted && state === "failed") return { ...(await rqJob(fields)), note: ABANDONED };
      const hasRun = fields.ended_at || ["failed", "stopped"].includes(textOf(fields.status));
      if (!hasRun || fields.exc_info || fields.status === "finished") return rqJob(fields);
      // Current versions store the exception in a stream of results instead of `exc_info`.
      const results = `rq:results:${id}`;
      const [bytes] = await query([["MEMORY", "USAGE", results]], { db }, /^NOPERM/);
      if (bytes === null) return rqJob(fields);
      if (bytes.error) {
        return { ...(await rqJob(fields)), note: `Cannot read the job's error: ${bytes.error}` };
      }
      if (bytes > VALUE_BYTES_MAX) return { ...(await rqJob(fields)), note: tooLarge(results) };
      const [[last]] = await query([["XREVRANGE", results, "+", "-", "COUNT", 1]], { db });
      const at = last?.[1].indexOf("exc_string") ?? -1;
      return rqJob(at < 0 ? fields : { ...fields, exc_info: { base64: last[1][at + 1] } });
    });
  },
};

/**
 * Returns the counters of a state whose keys are named by the members of a set.
 *
 * @param {number} db
 * @param {Indexed} indexed
 * @returns {Promise<{counters: Counter[], isCut: boolean}>}
 */
export async function readIndex(db, { key, counters }) {
  const [members] = await query(
    [["SRANDMEMBER", key, INDEXED_MAX + 1]],
    { db },
    /^(WRONGTYPE|NOPERM)/,
  );
  // This counter fails in the same way, so the error is reported like that of any other state.
  if (members.error) return { counters: [["SCARD", key]], isCut: false };
  const names = members.filter((/** @type {Bytes} */ it) => typeof it === "string").sort();
  return {
    counters: names.slice(0, INDEXED_MAX).flatMap(counters),
    isCut: members.length > INDEXED_MAX,
  };
}

/**
 * @typedef {{db: number, reader: Reader, state: string, counters: Counter[]}} Source
 *
 * @param {Source} source
 * @param {Counter} counter
 * @param {{first: number, last: number}} range
 * @returns {Promise<{element: Bytes, dueMs?: number}[]>}
 */
async function readRange(
  { db, reader, state },
  [command, key, min = "-inf", max = "+inf"],
  { first, last },
) {
  /** @type {(...command: import("../api.js").Command) => Promise<any[]>} */
  const ask = async (...command) => (await query([command], { db }))[0];
  if (command === "ZCARD" || command === "ZCOUNT") {
    const scores = NEWEST_FIRST.includes(state) ? [max, min, "REV"] : [min, max];
    const perMs = reader.scorePerMs?.[state];
    const limit = ["LIMIT", first, last - first + 1];
    const pairs = await ask("ZRANGE", key, ...scores, "BYSCORE", ...limit, "WITHSCORES");
    return pairs.map(([element, score]) => ({ element, dueMs: perMs && score.double / perMs }));
  }
  let elements;
  if (command === "HLEN") elements = (await ask("HKEYS", key)).sort().slice(first, last + 1);
  else if (reader.popsRight) elements = (await ask("LRANGE", key, -1 - last, -1 - first)).reverse();
  else elements = await ask("LRANGE", key, first, last);
  return elements.map((element) => ({ element }));
}

/**
 * Pages through the keys of one state as if they were a single list.
 *
 * @param {Source} source
 * @param {number} offset
 * @returns {Promise<Page>}
 */
export async function readJobs(source, offset) {
  const { db, reader, state } = source;
  const counters = source.counters.map(atPresent);
  const lengths = counters.length > 0 ? await query(counters, { db }) : [];
  /** @type {(() => Promise<Job>)[]} */
  const found = [];
  let [position, total, bytes] = [offset, 0, 0];
  for (const [at, counter] of counters.entries()) {
    const start = total;
    total += lengths[at];
    const end = Math.min(total, offset + PAGE_JOBS_MAX);
    while (position < end && bytes < PAGE_BYTES_MAX) {
      // No command reports the size of an element, so whole jobs are fetched one at a time.
      const step = reader.isInline ? 1 : end - position;
      const first = position - start;
      const range = await readRange(source, counter, { first, last: first + step - 1 });
      for (const { element, dueMs } of range) {
        found.push(async () => ({
          dueMs,
          ...(await reader.read(db, counter[1], element, state)),
        }));
        bytes += toArray(element).length;
      }
      position += step;
    }
  }
  const jobs = [];
  // Each denied command is an audit record, so the first job alone tests the user's permissions.
  for (const batch of [found.slice(0, 1), found.slice(1)]) {
    jobs.push(...(await Promise.all(batch.map((read) => read()))));
  }
  return { jobs, total, next: position < total ? position : null };
}

/**
 * Celery has no index of results, so this function searches their keys in order.
 *
 * @param {{db: number, prefix: string, onlyFailed: boolean}} source
 * @param {Cursor} after
 * @returns {Promise<Page>}
 */
export async function readResults({ db, prefix, onlyFailed }, after) {
  const limit = onlyFailed ? RESULTS_SEARCHED_MAX : PAGE_JOBS_MAX;
  /** @type {import("../api.js").KeyPage} */
  const page = await get("v1/keys", { db, prefix, after, limit, type: "string" });
  const starts = async (/** @type {Bytes[]} */ keys, /** @type {number} */ last) => {
    const commands = keys.map((key) => ["GETRANGE", key, 0, last]);
    return keys.length > 0 ? query(commands, { db }) : [];
  };
  let keys = page.keys.map((it) => it.key);
  if (onlyFailed) {
    // The status is the first property of a result.
    const statuses = await starts(keys, 35);
    keys = keys.filter((_, at) => textOf(statuses[at]).includes("FAILURE"));
  }
  const values = await starts(keys.slice(0, PAGE_JOBS_MAX), VALUE_BYTES_MAX);
  const jobs = values.map(async (value, at) => {
    const key = textOf(keys[at]);
    const job = value === "" ? { note: GONE } : await fromJson(key, value, celeryResult);
    return { id: key.slice(prefix.length), ...job };
  });
  const next = keys.length > PAGE_JOBS_MAX ? keys[PAGE_JOBS_MAX - 1] : page.next;
  return { jobs: await Promise.all(jobs), next };
}
