// Fetches each member's metric samples incrementally and caches the last 15 minutes.

import { get, pathOn } from "./api.js";

/**
 * @typedef {object} Sample
 * @property {string} id The member that took the sample. The dashboard adds this field.
 * @property {number} at_ms
 * @property {number} term
 * @property {string | null} leader
 * @property {number} reads
 * @property {number} writes
 * @property {number} [led_writes] Only with shards: those in the groups that the node leads.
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

/** @type {Map<string, Sample[]>} */
const kept = new Map();

/**
 * What was fetched of a member, the oldest first. Samples from before its restart stay.
 *
 * @param {string} id
 */
export const samplesOf = (id) => kept.get(id) ?? [];

/** @param {string} id */
export async function loadHistory(id) {
  /** @type {{samples: Sample[]}} */
  const answer = await get(pathOn(id, "v1/history"), { after: samplesOf(id).at(-1)?.at_ms });
  // Another view may have fetched some of them in the meantime.
  const known = samplesOf(id).at(-1)?.at_ms ?? 0;
  const added = answer.samples.filter((it) => it.at_ms > known).map((it) => ({ ...it, id }));
  const all = [...samplesOf(id), ...added];
  const oldest = (all.at(-1)?.at_ms ?? 0) - KEPT_MS;
  const samples = all.filter((it) => it.at_ms >= oldest);
  kept.set(id, samples);
  return samples;
}

/**
 * The writes that clients have sent. A member counts the writes that it applies, including old ones
 * while it catches up, so the leaders' counts are used. A leader that has restarted has lost its
 * samples, and the lowest count of its followers replaces them.
 *
 * @param {Sample[]} samples
 */
function writesOf(samples) {
  const ofShards = samples.reduce((sum, it) => sum + (it.led_writes ?? 0), 0);
  const led = samples.filter((it) => it.leader === it.id).map((it) => it.writes);
  const followed = samples.filter((it) => it.leader !== null).map((it) => it.writes);
  const isLeaderMissing = led.length === 0 && followed.length > 0;
  return Math.max(ofShards, ...(isLeaderMissing ? [Math.min(...followed)] : led));
}

/**
 * The rates of the whole cluster, from one sample of each member.
 *
 * @param {Sample[]} samples
 */
export const ratesOf = (samples) => ({
  reads: samples.reduce((sum, it) => sum + it.reads, 0),
  writes: writesOf(samples),
  errors: samples.reduce((sum, it) => sum + it.errors, 0),
});
