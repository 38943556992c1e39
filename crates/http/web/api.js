// Sends requests to the documented HTTP API, which is the dashboard's only data source. Paths are
// relative, so that a reverse proxy can serve the node under a path prefix.

import { percentEncoded } from "./bytes.js";

/** @import {Bytes} from "./bytes.js" */

/**
 * @typedef {object} Member
 * @property {number} node
 * @property {string} id
 * @property {string} addr
 * @property {boolean} voter
 * @property {boolean} leader
 * @property {number} matched
 * @property {number} lag
 * @property {boolean} alive
 * @property {number} silent_ms
 * @property {"vote" | "learner" | "replace"} wish
 * @property {string | null} zone
 * @property {boolean} spare
 *
 * @typedef {object} Policy
 * @property {number} voters
 * @property {string} replace_after
 * @property {string | null} forget_after
 * @property {string | null} lead_in
 * @property {string[]} vote_in
 *
 * @typedef {object} Cluster
 * @property {string} id Of the node whose view this is.
 * @property {string} addr
 * @property {string} cluster
 * @property {string} role
 * @property {number} term
 * @property {{id: string} | null} leader
 * @property {number} commit
 * @property {Member[]} members
 * @property {Policy | null} policy
 *
 * @typedef {object} Backups
 * @property {string} destination
 * @property {number} every_ms
 * @property {{at_ms: number, index: number, bytes: number, name: string, by: string} | null} last
 * @property {{at_ms: number, by: string, reason: string} | null} failure
 * @property {boolean} overdue
 * @property {Archive | null} [archive] Older versions have none.
 *
 * @typedef {object} Archive
 * @property {number} every_ms
 * @property {string | null} by
 * @property {number} lag_ms
 * @property {boolean} overdue
 * @property {string | null} failure
 * @property {{shard?: number, first: number, last: number} | null} gap
 * @property {{from_index: number, from_ms: number, to_index: number, to_ms: number} | null} restorable
 *
 * @typedef {object} Alarm
 * @property {string} kind
 * @property {"writes" | "backups" | "members"} affects
 * @property {"cluster" | "this-node" | "other-nodes"} scope
 * @property {string} text
 * @property {string} advice
 * @property {number[]} [shards] Those that have it; 0 is the root.
 *
 * @typedef {object} Shard As one node sees it.
 * @property {number} shard
 * @property {number[][]} slots
 * @property {string} [namespace_label] Present if the cluster has namespaces.
 * @property {string | null} leader
 * @property {{id: string, voter: boolean, alive: boolean, lag: number | null}[]} members
 * @property {string[] | null} placement The machines that should vote, unless those of the root do.
 * @property {string} role Of the node's own member; "none" if it has none.
 * @property {boolean} moving That member is being fetched, or leaves.
 * @property {number | null} arriving_bytes
 * @property {string | null} waits_for
 * @property {string | null} trouble
 * @property {string | null} read_only
 * @property {number} term
 * @property {number} commit
 * @property {number} applied
 * @property {number} keys
 * @property {number} data_bytes
 *
 * @typedef {{parent: number, child: number, slots: string, namespace_label?: string, machines: string[]}} Split
 * @typedef {{step: string, text: string, learners: {id: string, lacks_bytes: number | null}[]}} Progress
 * @typedef {{shard: number, from: string | null, to: string | null, text: string, begun: boolean}} Move
 *
 * @typedef {object} Layout
 * @property {number} wanted_shards
 * @property {Split | null} split
 * @property {Progress | null} progress It outlasts the split, until the keys that are left over are gone.
 * @property {Move[]} moves
 * @property {string[]} leaving
 * @property {string[]} obstacles
 * @property {{id: string, shards: number | null, leads: number, arriving_bytes: number | null}[]} machines
 *
 * @typedef {object} NodeOnly
 * @property {Layout} [layout] Only with shards, and from the plan of the first split on.
 * @property {Shard[]} [shards] Only if the cluster has any.
 * @property {Alarm[]} alarms
 * @property {string | null} waits_for
 * @property {string | null} stopped
 * @property {string | null} read_only
 * @property {string | null} trouble
 * @property {{kind: string}} engine
 * @property {{db: number, keys: number}[]} databases
 * @property {Backups | null} backup
 *
 * @typedef {Cluster & NodeOnly} NodeStatus
 *
 * @typedef {object} KeyFacts The details are null for a key that the user may not inspect.
 * @property {Bytes} key
 * @property {string | null} type
 * @property {string | null} revision
 * @property {number | null} expires_at_ms
 * @property {number | null} size
 *
 * @typedef {{keys: KeyFacts[], prefixes: Bytes[], next: Bytes | null}} KeyPage
 * @typedef {(Bytes | number)[]} Command
 * @typedef {{key: Bytes, revision: string | null}} Watch
 * @typedef {any} Reply Its shape depends on the command.
 */

/** How long a read may take. The node's own limits are shorter, so it is paused or cut off then. */
const PATIENCE_MS = 15_000;
const SILENCE = "The node is not responding.";

/** A proxy may serve several clusters under one origin. */
const TOKEN_KEY = `session ${globalThis.location?.pathname}`;
/**
 * The part of the session that only this origin can read. The other part is a cookie, which every
 * port of the host receives. It is read once, so that a page never acts as a user whom it does not
 * show. Tests also import this module outside a browser.
 */
const initialToken = globalThis.location ? localStorage.getItem(TOKEN_KEY) : null;
let token = initialToken;

/** @param {string | null} value The token for this tab, and for tabs that load later. */
export function storeToken(value) {
  token = value;
  if (value === null) localStorage.removeItem(TOKEN_KEY);
  else localStorage.setItem(TOKEN_KEY, value);
}

/** Discards a rejected token, unless a login has replaced it. Returns whether there was one. */
export function discardToken() {
  if (token === null || token !== initialToken) return false;
  if (localStorage.getItem(TOKEN_KEY) === token) localStorage.removeItem(TOKEN_KEY);
  token = null;
  return true;
}

/** An error of the API, or the lack of an answer. */
export class Problem extends Error {
  /**
   * @param {string} kind The end of the problem's `type`, or "unreachable".
   * @param {string} message
   */
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

/**
 * @param {unknown} error
 * @param {string[]} kinds
 */
export const isProblem = (error, ...kinds) =>
  error instanceof Problem && kinds.includes(error.kind);

/**
 * The message without the claim that nothing was changed, which is true of only one request.
 *
 * @param {Error} error
 */
export const reasonOf = (error) => error.message.replace(/^Nothing was changed[:.] |^NOPERM /, "");

/**
 * Whether a retry would only fill the audit log.
 *
 * @param {unknown} error
 */
export const isDenied = (error) => isProblem(error, "forbidden", "unauthorized");

/**
 * @param {string} path
 * @param {RequestInit} options
 */
function fetchInSession(path, options) {
  // A URL with a password in it is the base of relative ones, and `fetch` refuses those.
  const url = new URL(path, location.origin + location.pathname);
  // Even without a token, the header stops the browser from prompting for a password.
  const headers = { "quorate-session": token ?? "none" };
  return fetch(url, { cache: "no-store", headers, ...options });
}

/** @typedef {{type: string, id: string, data: string}} ServerEvent */

/**
 * Reads server-sent events until the stream ends. `EventSource` cannot send the session's header.
 *
 * @param {string} path
 * @param {(event: ServerEvent) => void} onEvent
 * @param {(isRefused: boolean) => void} onEnd It is not called after the stream was closed.
 * @returns {() => void} Closes the stream.
 */
export function listen(path, onEvent, onEnd) {
  const controller = new AbortController();
  const { signal } = controller;
  const read = async () => {
    const response = await fetchInSession(path, { signal }).catch(() => null);
    if (!response?.ok || !response.body) return response !== null;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const chunk = await reader.read().catch(() => null);
      if (!chunk || chunk.done) return false;
      rest += chunk.value;
      // A large event arrives in many chunks, and must not be searched again for each.
      if (!chunk.value.includes("\n")) continue;
      const blocks = rest.split("\n\n");
      rest = blocks.pop() ?? "";
      for (const block of blocks) {
        const lines = block.split("\n");
        const [type, id, data] = ["event: ", "id: ", "data: "].map(
          (name) => lines.find((it) => it.startsWith(name))?.slice(name.length) ?? "",
        );
        if (type && !signal.aborted) onEvent({ type, id, data });
      }
    }
  };
  read().then((isRefused) => signal.aborted || onEnd(isRefused));
  return () => controller.abort();
}

/**
 * @param {string} path
 * @param {RequestInit} options
 * @param {string} silence What it means if no answer comes.
 */
async function request(path, options, silence) {
  let response;
  let body;
  try {
    response = await fetchInSession(path, options);
    body = await response.text();
  } catch {
    throw new Problem("unreachable", silence);
  }
  const type = response.headers.get("content-type") ?? "";
  if (response.ok) return type.includes("json") ? JSON.parse(body) : null;
  if (type.startsWith("application/problem+json")) {
    const problem = JSON.parse(body);
    // Except after a failed login, the node's advice is meant for scripts.
    const isLoggedOut = response.status === 401 && path !== "session";
    const detail = isLoggedOut
      ? "Your session has ended, or your permissions have changed."
      : problem.detail;
    throw new Problem(problem.type.split("#")[1], detail);
  }
  if (response.status === 414 || response.status === 431) {
    throw new Problem("key-too-long", "This key is too long for a URL. Use the console instead.");
  }
  // Such a status comes from a proxy that does not reach the node.
  if (response.status > 500) throw new Problem("unreachable", silence);
  throw new Problem("unexpected", `The request failed with HTTP status ${response.status}.`);
}

/**
 * The path at which a member answers what this node answers at `path`.
 *
 * @param {string | undefined} id Empty for the node that serves the page.
 * @param {string} path
 */
export const pathOn = (id, path) =>
  id ? `v1/nodes/${encodeURIComponent(id)}/${path.replace(/^v1\//, "")}` : path;

/**
 * @param {string} path
 * @param {Record<string, Bytes | number | null | undefined>} [parameters]
 */
export function get(path, parameters = {}, patienceMs = PATIENCE_MS) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === null || value === undefined
      ? []
      : [`${name}=${typeof value === "number" ? value : percentEncoded(value)}`],
  );
  const url = pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
  return request(url, { signal: AbortSignal.timeout(patienceMs) }, SILENCE);
}

/**
 * Sends a change, once.
 *
 * @param {"POST" | "DELETE"} method
 * @param {string} path
 * @param {object} [body]
 * @param {AbortSignal} [signal]
 */
export function send(method, path, body, signal = AbortSignal.timeout(4 * PATIENCE_MS)) {
  const silence =
    "The node did not respond. If the request was a write, it may or may not have taken effect.";
  return request(path, { method, body: body && JSON.stringify(body), signal }, silence);
}

/**
 * The replies to commands, with errors among them.
 *
 * @param {Command[]} commands
 * @param {{db?: number, transaction?: boolean, watch?: Watch[], types?: "exact", on?: string}} [options] `on` names a member.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Reply[]>}
 */
export async function run(commands, { on, ...options } = {}, signal) {
  const path = pathOn(on, "v1/commands");
  return (await send("POST", path, { ...options, commands }, signal)).replies;
}

/**
 * The same, but the first error is thrown.
 *
 * @param {Command[]} commands
 * @param {Parameters<typeof run>[1]} [options]
 */
export const call = async (commands, options) => checked(await run(commands, options));

/**
 * The same for commands that change nothing, so that a lack of an answer leaves no doubt.
 *
 * @param {Command[]} commands
 * @param {{db?: number, on?: string}} [options]
 * @param {RegExp} [expected] Errors that are returned instead.
 */
export async function query(commands, options, expected) {
  const replies = await run(commands, options, AbortSignal.timeout(PATIENCE_MS)).catch((error) => {
    throw isProblem(error, "unreachable") ? new Problem("unreachable", SILENCE) : error;
  });
  checked(replies.filter((it) => !expected?.test(it?.error ?? "")));
  return replies;
}

/** @param {Reply[]} replies */
function checked(replies) {
  const errors = replies.flatMap((reply) => reply?.error ?? []);
  // In a transaction, EXECABORT only points to the error of another command.
  const error = errors.find((it) => !it.startsWith("EXECABORT")) ?? errors[0];
  if (error === undefined) return replies;
  throw new Problem(String(error).startsWith("NOPERM") ? "forbidden" : "command", String(error));
}

/**
 * A map whose names are text, as an object.
 *
 * @param {Reply} reply
 * @returns {Record<string, Reply>}
 */
export const fields = (reply) =>
  Object.fromEntries(
    reply.map.map((/** @type {Reply[]} */ [name, value]) => [name?.status ?? name, value]),
  );
