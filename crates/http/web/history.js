// The node's samples of the last 15 minutes. Each is fetched once.

import { get } from "./api.js";

/**
 * @typedef {object} Sample
 * @property {number} at_ms
 * @property {number} term
 * @property {string | null} leader
 * @property {number} reads
 * @property {number} writes
 * @property {number} errors
 * @property {number | null} latency_p50_us
 * @property {number | null} latency_p99_us
 * @property {number | null} latency_p999_us
 * @property {number | null} commit_p99_us
 * @property {number | null} fsync_p50_us
 * @property {number | null} fsync_p99_us
 * @property {number} lag
 * @property {number} memory_bytes
 * @property {number | null} resident_bytes
 * @property {number | null} memory_limit_bytes
 * @property {number} disk_bytes
 * @property {number | null} disk_free_bytes
 * @property {number} connections
 * @property {number} keys
 * @property {{id: string, lag: number | null, round_trip_us: number | null}[]} members
 */

export const KEPT_MS = 15 * 60_000;

/** @type {Sample[]} */
let samples = [];

/** All samples, the oldest first. Those from before a restart of the node stay. */
export async function loadHistory() {
  /** @type {{samples: Sample[]}} */
  const answer = await get("v1/history", { after: samples.at(-1)?.at_ms });
  // Another view may have fetched some of them in the meantime.
  const known = samples.at(-1)?.at_ms ?? 0;
  const all = [...samples, ...answer.samples.filter((it) => it.at_ms > known)];
  const oldest = (all.at(-1)?.at_ms ?? 0) - KEPT_MS;
  samples = all.filter((it) => it.at_ms >= oldest);
  return samples;
}
