// Describes the key layouts and job states of BullMQ, Sidekiq, Celery and RQ.

import * as readers from "./readers.js";

/** @import {Command} from "../api.js" */

/**
 * @typedef {[command: "LLEN" | "ZCARD" | "ZCOUNT" | "HLEN" | "SCARD", key: string, ...scores: string[]]} Counter
 *   In the scores of ZCOUNT, `now` stands for the time of the request.
 *
 * @typedef {object} Indexed A state of all queues whose keys are named by the members of a set.
 * @property {string} state
 * @property {string} key The set.
 * @property {(member: string) => Counter[]} counters
 *
 * @typedef {object} Layout Of one queue.
 * @property {string} name
 * @property {Record<string, Counter[]>} states The jobs in a state are the sum of its counters.
 * @property {Command} [isPaused] Returns 1 for a paused queue.
 *
 * @typedef {object} Library
 * @property {string} name
 * @property {{type: string, prefix?: string, match?: string}} search Finds the keys that tell of
 *   queues. A search by type leaves out what the user may not read, so it causes no audit records.
 * @property {(key: string) => Command} ask What to read of such a key.
 * @property {(key: string, reply: any) => string[]} queues The names of the queues.
 * @property {(name: string) => Layout} layout
 * @property {readers.Reader} reader
 * @property {string} [resultPrefix] The prefix of results that are stored apart from any queue.
 * @property {Layout["states"]} [shared] The states that the library keeps for all queues together.
 * @property {Indexed} [indexed]
 */

/** For each library. */
export const QUEUES_MAX = 100;

/** One more than is shown, so that the page can say that there are more. */
const someMembers = (/** @type {string} */ key) => ["SRANDMEMBER", key, QUEUES_MAX + 1];

/** @param {unknown[]} members */
const texts = (members) => members.filter((it) => typeof it === "string");

/**
 * @param {string[]} states
 * @param {(state: string) => string} keyOf
 * @returns {Layout["states"]}
 */
const sortedSets = (states, keyOf) =>
  Object.fromEntries(states.map((state) => [state, [["ZCARD", keyOf(state)]]]));

/** @type {Library} Its prefix can be chosen freely, and no key lists its queues. */
const bullmq = {
  name: "BullMQ",
  reader: readers.bullmq,
  search: { type: "stream", match: "*:*:events" },
  ask: (key) => ["HEXISTS", key.replace(/events$/, "meta"), "opts.maxLenEvents"],
  queues: (key, isQueue) =>
    isQueue ? [key.replace(/:events$/, "").replace(/^bull:(?=[^:]*$)/, "")] : [],
  layout(name) {
    const queue = name.includes(":") ? name : `bull:${name}`;
    const others = ["prioritized", "delayed", "waiting-children", "completed", "failed"];
    /** @type {Layout["states"]} */
    const states = {
      // Before version 6, the jobs of a paused queue wait in another list.
      waiting: ["wait", "paused"].map((list) => ["LLEN", `${queue}:${list}`]),
      active: [["LLEN", `${queue}:active`]],
      ...sortedSets(others, (state) => `${queue}:${state}`),
    };
    return { name, states, isPaused: ["HEXISTS", `${queue}:meta`, "paused"] };
  },
};

/** @type {Library} */
const sidekiq = {
  name: "Sidekiq",
  reader: readers.sidekiq,
  search: { type: "set", prefix: "queues", match: "queues" },
  ask: someMembers,
  queues: (_, names) => texts(names),
  layout: (name) => ({ name, states: { enqueued: [["LLEN", `queue:${name}`]] } }),
  shared: {
    scheduled: [["ZCARD", "schedule"]],
    retries: [["ZCARD", "retry"]],
    dead: [["ZCARD", "dead"]],
  },
  indexed: {
    state: "busy",
    key: "processes",
    // Later versions renamed `workers` to `work`.
    counters: (process) => ["work", "workers"].map((hash) => ["HLEN", `${process}:${hash}`]),
  },
};

/** Between the parts of a binding, and between a queue's name and a priority. */
const KOMBU_SEPARATOR = "\x06\x16";

/** @type {Library} */
const celery = {
  name: "Celery",
  reader: readers.celery,
  search: { type: "set", prefix: "_kombu.binding." },
  ask: someMembers,
  queues(key, bindings) {
    // These exchanges carry the workers' remote control and events, not tasks.
    if (/\.(pidbox|celeryev)$/.test(key)) return [];
    return texts(bindings).map((binding) => binding.split(KOMBU_SEPARATOR).at(-1) ?? "");
  },
  layout(name) {
    // An application may choose any of the priorities 0 to 9 as its steps.
    const lists = [name, ...[..."123456789"].map((step) => name + KOMBU_SEPARATOR + step)];
    return { name, states: { waiting: lists.map((list) => ["LLEN", list]) } };
  },
  shared: { unacknowledged: [["ZCARD", "unacked_index"]] },
  resultPrefix: "celery-task-meta-",
};

/**
 * The scores of these registries are expiry times, and negative for jobs that never expire. RQ
 * removes the expired entries before it counts, but this view only reads.
 *
 * @param {string} key
 * @returns {Counter[]}
 */
const unexpired = (key) => [
  ["ZCOUNT", key, "(now", "+inf"],
  ["ZCOUNT", key, "-inf", "(0"],
];

/** @type {Library} */
const rq = {
  name: "RQ",
  reader: readers.rq,
  search: { type: "set", prefix: "rq:queues", match: "rq:queues" },
  ask: someMembers,
  queues: (_, keys) => texts(keys).map((key) => key.replace(/^rq:queue:/, "")),
  layout(name) {
    /** @type {Layout["states"]} */
    const states = {
      queued: [["LLEN", `rq:queue:${name}`]],
      started: unexpired(`rq:wip:${name}`),
      ...sortedSets(["deferred", "scheduled"], (state) => `rq:${state}:${name}`),
      finished: unexpired(`rq:finished:${name}`),
      // The entry of a started job expires when its worker dies.
      failed: [["ZCOUNT", `rq:wip:${name}`, "0", "now"], ...unexpired(`rq:failed:${name}`)],
      canceled: [["ZCARD", `rq:canceled:${name}`]],
    };
    return { name, states };
  },
  indexed: {
    state: "rate-limited",
    key: "rq:rl-keys",
    counters: (limit) => [["ZCARD", `rq:rl:${limit}:rate_limited`]],
  },
};

export const LIBRARIES = [bullmq, sidekiq, celery, rq];

/** @param {string} state */
export const stateTitle = (state) =>
  state.charAt(0).toUpperCase() + state.slice(1).replace("-", " ");
