// Describes the key layouts and job states of BullMQ, Sidekiq, Celery and RQ.

/** @import {Command} from "../api.js" */

/**
 * @typedef {[command: "LLEN" | "ZCARD" | "HLEN", key: string]} Counter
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
 * @property {(key: string, reply: any) => Layout[]} queues
 * @property {Layout["states"]} [shared] The states that the library keeps for all queues together.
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
  search: { type: "stream", match: "*:*:events" },
  ask: (key) => ["HEXISTS", key.replace(/events$/, "meta"), "opts.maxLenEvents"],
  queues(key, isQueue) {
    if (!isQueue) return [];
    const queue = key.replace(/:events$/, "");
    const others = ["prioritized", "delayed", "waiting-children", "completed", "failed"];
    /** @type {Layout["states"]} */
    const states = {
      // Before version 6, the jobs of a paused queue wait in another list.
      waiting: ["wait", "paused"].map((list) => ["LLEN", `${queue}:${list}`]),
      active: [["LLEN", `${queue}:active`]],
      ...sortedSets(others, (state) => `${queue}:${state}`),
    };
    const name = queue.replace(/^bull:(?=[^:]*$)/, "");
    return [{ name, states, isPaused: ["HEXISTS", `${queue}:meta`, "paused"] }];
  },
};

/** @type {Library} */
const sidekiq = {
  name: "Sidekiq",
  search: { type: "set", prefix: "queues", match: "queues" },
  ask: someMembers,
  queues: (_, names) =>
    texts(names).map((name) => ({ name, states: { enqueued: [["LLEN", `queue:${name}`]] } })),
  shared: {
    scheduled: [["ZCARD", "schedule"]],
    retries: [["ZCARD", "retry"]],
    dead: [["ZCARD", "dead"]],
  },
};

/** Between the parts of a binding, and between a queue's name and a priority. */
const KOMBU_SEPARATOR = "\x06\x16";

/** @type {Library} */
const celery = {
  name: "Celery",
  search: { type: "set", prefix: "_kombu.binding." },
  ask: someMembers,
  queues(key, bindings) {
    // These exchanges carry the workers' remote control and events, not tasks.
    if (/\.(pidbox|celeryev)$/.test(key)) return [];
    return texts(bindings).map((binding) => {
      const name = binding.split(KOMBU_SEPARATOR).at(-1) ?? "";
      // An application may choose any of the priorities 0 to 9 as its steps.
      const lists = [name, ...[..."123456789"].map((step) => name + KOMBU_SEPARATOR + step)];
      return { name, states: { waiting: lists.map((list) => ["LLEN", list]) } };
    });
  },
  shared: { unacknowledged: [["HLEN", "unacked"]] },
};

/** @type {Library} */
const rq = {
  name: "RQ",
  search: { type: "set", prefix: "rq:queues", match: "rq:queues" },
  ask: someMembers,
  queues: (_, keys) =>
    texts(keys).map((key) => {
      const name = key.replace(/^rq:queue:/, "");
      const others = ["deferred", "scheduled", "finished", "failed", "canceled"];
      /** @type {Layout["states"]} */
      const states = {
        queued: [["LLEN", key]],
        started: [["ZCARD", `rq:wip:${name}`]],
        ...sortedSets(others, (state) => `rq:${state}:${name}`),
      };
      return { name, states };
    }),
};

export const LIBRARIES = [bullmq, sidekiq, celery, rq];
