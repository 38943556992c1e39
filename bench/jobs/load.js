// The benchmark's job queue: BullMQ's producers and workers in one process.
//
// Usage: load.js producers|backlog PORT JOBS WORKERS CONCURRENCY [--queue=NAME] [--tls-ca=FILE]
// Prints a line when it is ready, and starts when it reads one. Then it prints the seconds for all
// jobs, and the seconds for each. Any error ends the process, since BullMQ would retry in silence.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { Queue, Worker } from "bullmq";

/** A lost job would otherwise keep the benchmark waiting for ever. */
const SILENCE_MS_MAX = 30_000;
const BULK = 500;

const { positionals, values: flags } = parseArgs({
  allowPositionals: true,
  options: { queue: { type: "string" }, "tls-ca": { type: "string" } },
});
const isBacklog = positionals[0] === "backlog";
const [port, jobs, workers, concurrency] = positionals.slice(1).map(Number);
const tls = flags["tls-ca"] ? { ca: readFileSync(flags["tls-ca"]) } : undefined;
const connection = { host: "127.0.0.1", port, tls };
// A run that failed has left jobs in its queue.
const name = flags.queue ?? `jobs-${process.pid}`;
const watchdog = setTimeout(() => fail(new Error("no job is completed")), SILENCE_MS_MAX);

/** The jobs that are not completed. @type {Map<number, {began: number, done: () => void}>} */
const open = new Map();
/** @type {number[]} */
let seconds = [];
/** Workers wait for this, so that a backlog can grow. */
let gate = Promise.resolve();
let numbers = 0;

/** @param {Error} error */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/** @param {number} number */
function opened(number) {
  return open.get(number) ?? assert.fail(`job ${number} was completed twice, or never added`);
}

/** A job to add, and a promise of its completion. */
function newJob() {
  const number = numbers++;
  /** @type {Promise<void>} */
  const completed = new Promise((done) => open.set(number, { began: performance.now(), done }));
  return { name: "job", data: { number }, opts: { removeOnComplete: true }, completed };
}

/** @param {import("bullmq").Job<{number: number}>} job */
async function work({ data: { number } }) {
  await gate;
  // The time in a backlog would only tell how long the backlog is.
  if (isBacklog) opened(number).began = performance.now();
  return number;
}

/** The server has confirmed the completion. @param {unknown} _job @param {number} number */
function complete(_job, number) {
  const { began, done } = opened(number);
  open.delete(number);
  seconds.push((performance.now() - began) / 1000);
  watchdog.refresh();
  done();
}

/** Each producer waits for its job before it adds the next.
 * @param {number} count @param {() => Promise<void>} start */
async function produce(count, start) {
  await start();
  let left = count;
  const producers = queues.map(async (queue) => {
    while (left-- > 0) {
      const { name, data, opts, completed } = newJob();
      await queue.add(name, data, opts);
      await completed;
    }
  });
  await Promise.all(producers);
}

/** All jobs are added before the start. @param {number} count @param {() => Promise<void>} start */
async function drain(count, start) {
  const backlog = Array.from({ length: count }, newJob);
  gate = (async () => {
    for (let first = 0; first < count; first += BULK) {
      await queues[0].addBulk(backlog.slice(first, first + BULK));
      watchdog.refresh();
    }
    await start();
  })();
  await Promise.all([gate, ...backlog.map((job) => job.completed)]);
}

const queues = Array.from({ length: isBacklog ? 1 : workers }, () =>
  new Queue(name, { connection }).on("error", fail),
);
// An idle worker fetches one job at a time, so a single one would limit many producers.
for (let worker = 0; worker < workers; worker++) {
  new Worker(name, work, { connection, concurrency })
    .on("completed", complete)
    .on("failed", (_job, error) => fail(error))
    .on("error", fail);
}

const run = isBacklog ? drain : produce;
// Each connection sends the text of a script once, and Node.js is slow until it has compiled.
await run(Math.max(workers * concurrency, Math.ceil(jobs / 2)), async () => {});
seconds = [];
let began = 0;
await run(jobs, async () => {
  console.log("ready");
  process.stdin.on("end", () => fail(new Error("the benchmark has gone")));
  await once(process.stdin, "data");
  began = performance.now();
});
const all = (performance.now() - began) / 1000;

const left = Object.entries(await queues[0].getJobCounts()).filter(([, count]) => count > 0);
assert.deepEqual(left, [], "the server still has jobs");
process.stdout.write(`${all} ${seconds.join(" ")}\n`, () => process.exit());
