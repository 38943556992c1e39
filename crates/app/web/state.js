// Defines the state that the demo sends to the page (see src/demo/page.rs), and sends API requests.

/**
 * @typedef {object} Raft
 * @property {string} role
 * @property {number} term
 * @property {string | null} vote
 * @property {[number, number]} timer ticks counted, and ticks at which the election timer runs out
 * @property {number} commit
 * @property {number} last
 * @property {number[]} terms of the newest entries, up to `last`
 *
 * @typedef {object} Node
 * @property {string} id
 * @property {string} addr
 * @property {number | null} pid null if the demo has never run it
 * @property {"running" | "paused" | "down" | "foreign"} process
 * @property {boolean} is_cut_off
 * @property {Raft | null} raft as last seen, if the node does not run
 *
 * @typedef {object} Message
 * @property {number} number
 * @property {number} at_us
 * @property {string} from
 * @property {string} to
 * @property {"heartbeat" | "append" | "pre-vote" | "vote" | "timeout-now"} kind
 * @property {number} term
 * @property {number} entries
 * @property {boolean} is_response
 * @property {boolean} is_rejection
 * @property {boolean} is_lost
 *
 * @typedef {{number: number, at_us: number, kind: string, node: string, text: string}} Event
 * @typedef {"pending" | "acknowledged" | "unknown" | "refused" | "verified" | "lost"} Count
 *
 * @typedef {object} State
 * @property {number} started_us
 * @property {number} now_us
 * @property {number} newest the number of the last event or message
 * @property {boolean} is_slow
 * @property {number} slowdown
 * @property {number} link_delay_ms
 * @property {boolean} has_space
 * @property {number} voters
 * @property {Node[]} nodes
 * @property {Record<Count | "lost_before", number>} writes
 * @property {[string, number] | null} last_read the node that served the last read, and when
 * @property {Event[]} events
 * @property {Message[]} messages
 *
 * @typedef {(path: string) => Promise<void>} Act sends a request, and shows why if it is refused
 */

/**
 * Sends a request to the demo.
 *
 * @param {string} path
 */
export async function post(path) {
  const response = await fetch(`/drill/${path}`, { method: "POST" });
  const body = await response.json();
  if (!response.ok) throw new Error(String(body.detail));
  return body;
}

/** @param {Node} node */
export const runs = (node) => node.process === "running" || node.process === "foreign";

/** @param {State} state */
export const majority = (state) => Math.floor(state.voters / 2) + 1;

/**
 * The running node that leads the highest term.
 *
 * @param {State} state
 */
export function leader(state) {
  const leaders = state.nodes.filter((node) => runs(node) && node.raft?.role === "leader");
  return leaders.sort((a, b) => (a.raft?.term ?? 0) - (b.raft?.term ?? 0)).pop();
}

/**
 * The role of a node that runs, or else the state of its process.
 *
 * @param {Node} node
 */
export const status = (node) => (runs(node) ? (node.raft?.role ?? "starting") : node.process);

/**
 * The voters that run and can reach each other.
 *
 * @param {State} state
 */
export const able = (state) =>
  state.nodes.filter(
    (node) => runs(node) && !node.is_cut_off && !["learner", "waiting"].includes(status(node)),
  );

/**
 * The class that gives a term its colour.
 *
 * @param {number} term
 */
export const tint = (term) => `term-${term % 4}`;
