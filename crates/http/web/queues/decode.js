// Converts the records of BullMQ, Sidekiq, Celery and RQ into one job format. Only JSON and zlib
// are decoded: a Python pickle is displayed as bytes, and never interpreted.
//
// Celery results must use the JSON serializer, and messages must use protocol version 2. A result
// has a name and arguments only with `result_extended`, and a Sidekiq error has a stack trace only
// with the `backtrace` option.

import { escaped, toArray } from "../bytes.js";
import { counted } from "../format.js";
import { decompressed, FORMS } from "../value/forms.js";

/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Job A property is missing or empty if the library does not store it.
 * @property {string} [id]
 * @property {string} [key] The key that stores the job.
 * @property {string} [name]
 * @property {string} [queue]
 * @property {string} [status]
 * @property {string} [data]
 * @property {string} [payload] The serialized arguments, if `data` is only the library's summary.
 * @property {string} [attempts]
 * @property {string} [error]
 * @property {string} [trace]
 * @property {string} [result]
 * @property {number} [createdMs]
 * @property {number} [dueMs] When a delayed job becomes ready to run.
 * @property {number} [endedMs] The end of the last attempt.
 * @property {string} [note] Why the job is incomplete.
 *
 * @typedef {Record<string, Bytes | undefined>} Fields
 */

/** @param {Bytes | undefined} bytes */
export const textOf = (bytes = "") => (typeof bytes === "string" ? bytes : escaped(bytes));

/**
 * Applications can store any JSON value where a string is expected.
 *
 * @param {unknown} value
 */
function printed(value) {
  if (value === undefined || value === null) return "";
  return typeof value === "string" ? value : JSON.stringify(value);
}

/**
 * @param {unknown[]} parts
 * @param {string} separator
 */
const joined = (parts, separator) => parts.map(printed).filter(Boolean).join(separator);

/**
 * Returns the source text of a property of a valid JSON object, because `JSON.parse` would round
 * 64-bit IDs in a job's arguments.
 *
 * @param {string} json
 * @param {string} name
 */
export function sourceOf(json, name) {
  let [depth, start, previous] = [0, 0, ""];
  for (const { 0: token, index } of json.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]/g)) {
    if (depth === 1 && start > 0 && ",}".includes(token)) return json.slice(start, index).trim();
    if (depth === 1 && token === ":" && previous === `"${name}"`) start = index + 1;
    if ("{[".includes(token)) depth++;
    if ("}]".includes(token)) depth--;
    previous = token;
  }
  return "";
}

/** @param {Bytes | undefined} bytes zlib data. */
async function inflated(bytes) {
  if (!bytes) return "";
  const { array, note, isComplete } = await decompressed(toArray(bytes), "deflate");
  return FORMS.Text(array).text + (isComplete ? "" : `\n${note}`);
}

/**
 * @param {Fields} fields
 * @returns {Job}
 */
export function bullmqJob(fields) {
  // BullMQ 5 renamed `attemptsMade` to `atm`.
  const made = textOf(fields.atm ?? fields.attemptsMade ?? "0");
  const allowed = fields.opts && (JSON.parse(textOf(fields.opts)).attempts || 1);
  return {
    name: textOf(fields.name),
    data: textOf(fields.data),
    attempts: joined([made, allowed], " of "),
    error: textOf(fields.failedReason),
    trace: printed(JSON.parse(textOf(fields.stacktrace) || "[]").at(-1)),
    result: fields.returnvalue === "null" ? "" : textOf(fields.returnvalue),
    createdMs: Number(fields.timestamp),
    endedMs: Number(fields.finishedOn),
  };
}

/** Sidekiq 8 stores milliseconds, and earlier versions store seconds. */
const sidekiqMs = (/** @type {number} */ time) => Number(time > 1e11 ? time : time * 1000);

/** @param {string | unknown[]} stored A list of lines, which Sidekiq 6 and later compress. */
async function sidekiqTrace(stored) {
  if (Array.isArray(stored)) return joined(stored, "\n");
  const text = await inflated({ base64: stored });
  return text.endsWith("]") ? joined(JSON.parse(text), "\n") : text;
}

/**
 * @param {string} json
 * @returns {Promise<Job>}
 */
export async function sidekiqJob(json) {
  const job = JSON.parse(json);
  const args = sourceOf(json, "args");
  // `retry_count` is 0 after the first failure. With `retry: true`, the worker sets the limit.
  const made = Number(job.retry_count ?? -1) + 1;
  return {
    id: printed(job.jid),
    // Active Job wraps the application's class and arguments.
    name: printed(job.wrapped ?? job.class),
    data: (job.wrapped && sourceOf(args.slice(1), "arguments")) || args,
    queue: printed(job.queue),
    attempts: typeof job.retry === "number" ? `${made} of ${job.retry + 1}` : `${made}`,
    error: joined([job.error_class, job.error_message], ": "),
    trace: await sidekiqTrace(job.error_backtrace ?? []),
    createdMs: sidekiqMs(job.created_at),
    endedMs: sidekiqMs(job.retried_at ?? job.failed_at),
  };
}

/** Older versions omit the time zone, which is UTC. */
const celeryMs = (/** @type {unknown} */ time) =>
  Date.parse(printed(time).replace(/T[\d:.]+$/, "$&Z"));

/**
 * @param {unknown} positional
 * @param {unknown} named
 */
const celeryArguments = (positional, named) =>
  joined([positional, named === "{}" ? "" : named], " ");

/**
 * @param {string} json A message, or an unacknowledged `[message, exchange, routing key]`.
 * @returns {Promise<Job>}
 */
export async function celeryJob(json) {
  const [{ headers, body, properties }] = [JSON.parse(json)].flat();
  const bytes = properties.body_encoding === "base64" ? { base64: body } : printed(body);
  // Despite this name, the format is zlib.
  const isCompressed = headers.compression === "application/x-gzip";
  return {
    id: printed(headers.id ?? properties.correlation_id),
    name: printed(headers.shadow ?? headers.task),
    queue: printed(properties.delivery_info?.routing_key),
    data: celeryArguments(headers.argsrepr, headers.kwargsrepr),
    payload: isCompressed ? await inflated(bytes) : FORMS.Text(toArray(bytes)).text,
    attempts: printed(headers.retries),
    dueMs: celeryMs(headers.eta),
  };
}

/**
 * @param {string} json Includes the name, arguments and retries only with `result_extended`.
 * @returns {Job}
 */
export function celeryResult(json) {
  const { task_id, name, queue, status, result, retries, traceback, date_done } = JSON.parse(json);
  const hasFailed = status !== "SUCCESS" && result?.exc_type;
  const message = joined([result?.exc_message].flat(), ", ");
  return {
    id: printed(task_id),
    name: printed(name),
    queue: printed(queue),
    status: printed(status),
    data: celeryArguments(sourceOf(json, "args"), sourceOf(json, "kwargs")),
    attempts: typeof retries === "number" ? String(retries + 1) : "",
    error: hasFailed ? joined([result.exc_type, message], ": ") : "",
    result: hasFailed ? "" : sourceOf(json, "result"),
    trace: printed(traceback),
    endedMs: celeryMs(date_done),
  };
}

/**
 * Returns the exception that follows the last stack frame. It may have several lines.
 *
 * @param {string} trace
 */
function pythonError(trace) {
  // An exception group has a margin of `|`, and is followed by its sub-exceptions in boxes.
  const isGroup = /\n +\+-{36}$/.test(trace);
  const own = isGroup
    ? trace.replace(/\n(?: {2}\+| {4,}[|+]).*/g, "").replace(/^ {2}\| /gm, "")
    : trace;
  return own.split(/^ {2}File .*\n(?: .*\n)*/m).at(-1);
}

/**
 * @param {Fields} fields
 * @returns {Promise<Job>}
 */
export async function rqJob(fields) {
  const description = textOf(fields.description);
  const [, name = description, data] = /^([\w.]+)(\(.*\))$/s.exec(description) ?? [];
  const trace = (await inflated(fields.exc_info)).trim();
  const left = fields.retries_left;
  return {
    name,
    data,
    queue: textOf(fields.origin),
    payload: await inflated(fields.data),
    attempts: left && `${counted(Number(left), "retry", "retries")} left`,
    error: pythonError(trace),
    trace,
    createdMs: Date.parse(textOf(fields.created_at)),
    endedMs: Date.parse(textOf(fields.ended_at)),
  };
}
