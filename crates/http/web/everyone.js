// Sends the same request to every member. Each member is polled independently, so that an
// unreachable member does not delay the responses of the other members.

import { isProblem, Problem, reasonOf } from "./api.js";
import { duration } from "./format.js";
import { Failure, typed } from "./parts.js";
import { onMember } from "./place.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/** @import {NodeStatus} from "./api.js" */
/** @import {View} from "./view.js" */

/**
 * @template T
 * @typedef {object} Answer Without a value and an error, it is still to come.
 * @property {string} id The member; empty for the node that serves the page.
 * @property {T | null} value
 * @property {Error | null} error
 * @property {boolean} [isLate] Whether the latest request is overdue. The value is then an earlier one.
 */

/** After this time without a response, the page names the member whose data it lacks. */
const LATE_MS = 2000;

/**
 * The names of all members, or of the chosen one.
 *
 * @param {NodeStatus | null} node Null for a user who may not see the members.
 * @param {string} [only]
 */
export function idsOf(node, only) {
  const ids = node?.members.map((it) => it.id).sort() ?? [];
  if (only && ids.includes(only)) return [only];
  return ids.length > 0 ? ids : [node?.id ?? ""];
}

/**
 * The pause between two rounds of questions to all members. A browser has only six connections, so
 * it is longer in a large cluster.
 *
 * @param {NodeStatus} node
 * @param {number} ms For up to ten members.
 */
export const paced = (node, ms) => ms * Math.max(1, Math.ceil(node.members.length / 10));

/**
 * Asks these members once, all at the same time.
 *
 * @template T
 * @param {string[]} ids
 * @param {(id: string) => Promise<T>} load
 * @returns {Promise<Answer<T>[]>}
 */
export const askEach = (ids, load) =>
  Promise.all(
    ids.map((id) =>
      load(id).then(
        (value) => ({ id, value, error: null }),
        (error) => ({ id, value: null, error }),
      ),
    ),
  );

/**
 * Throws if a change has not reached all members, and says which members it has reached.
 *
 * @param {string} done Describes the change, and is followed by "on" and the members' names.
 * @param {Answer<{warning?: string}>[]} answers
 */
export function checkAll(done, answers) {
  const troubles = answers.flatMap(({ id, value, error }) => {
    const why = error ? reasonOf(error) : value?.warning;
    return why ? [`${id}: ${why}`] : [];
  });
  if (troubles.length === 0) return;
  const reached = answers.filter((it) => !it.error).map((it) => it.id);
  const part = reached.length > 0 ? `${done} on ${reached.join(", ")}. ` : "";
  throw new Error(`${part}The change is not yet complete on all members. ${troubles.join(" ")}`);
}

/**
 * @template T
 * @typedef {object} EveryoneProps
 * @property {NodeStatus | null} node
 * @property {string} [only]
 * @property {(id: string) => Promise<T>} load
 * @property {number} [every]
 * @property {boolean} [isHeavy]
 * @property {(answers: Answer<T>[], refresh: () => void) => View} children
 */
/** @typedef {{round: number}} EveryoneState */

/**
 * @template T
 * @extends {Component<EveryoneProps<T>, EveryoneState>}
 */
export class Everyone extends Component {
  state = { round: 0 };
  /** @type {Map<string, Answer<T>>} */
  answers = new Map();

  refresh = () => this.setState(({ round }) => ({ round: round + 1 }));

  /** @param {string} id */
  async load(id) {
    const { round } = this.state;
    const markLate = () => {
      if (round !== this.state.round) return;
      this.answers.set(id, { id, value: null, error: null, ...this.answers.get(id), isLate: true });
      this.forceUpdate();
    };
    const timer = setTimeout(markLate, LATE_MS);
    const [answer] = await askEach([id], this.props.load);
    clearTimeout(timer);
    // If the page's own node is gone, the banner says so, and the last answers stay.
    if (round === this.state.round && !isProblem(answer.error, "unreachable")) {
      this.answers.set(id, answer);
      this.forceUpdate();
    }
    if (answer.error) throw answer.error;
  }

  render() {
    const { node, only, every, isHeavy, children } = this.props;
    const ids = idsOf(node, only);
    // To ask a member that this node does not hear would keep one of the browser's few connections.
    const silent = (/** @type {string} */ id) =>
      node?.members.find((it) => it.id === id && !it.alive && id !== node.id);
    const answers = ids.map((id) => {
      const ms = silent(id)?.silent_ms;
      if (ms === undefined) return this.answers.get(id) ?? { id, value: null, error: null };
      this.answers.delete(id);
      const error = new Problem(
        "not-applied",
        `The node has been unreachable for ${duration(ms)}.`,
      );
      return { id, value: null, error };
    });
    const poll = (/** @type {string} */ id) =>
      html`<${Poll} key="${this.state.round}/${id}" load=${() => this.load(id)} every=${every} isHeavy=${isHeavy}>${() => null}<//>`;
    return html`${ids.filter((id) => !silent(id)).map(poll)}${children(answers, this.refresh)}`;
  }
}

/**
 * Marks the members without an answer.
 *
 * @param {{answers: Answer<unknown>[], node: NodeStatus | null}} props
 */
export function Silent({ answers, node }) {
  // All members know the same users, so one refusal stands for all.
  const refused = answers.find((it) => it.error && (isProblem(it.error, "forbidden") || !it.id));
  if (refused) return html`<${Failure} error=${refused.error} />`;
  return answers.map(({ id, value, error, isLate }) => {
    if (isLate && id && !error) {
      return html`
        <p key=${id} class="notice warn" role="status">
          <b>Waiting for ${id}.</b> That member's data is ${value === null ? "missing" : "out of date"}.
        </p>`;
    }
    const member = node?.members.find((it) => it.id === id);
    const link = node && member?.alive && id !== node.id && onMember(member, node);
    return (
      error &&
      html`
      <p key=${id} class="notice warn" role="status">
        <b>No data from ${id}.</b> ${reasonOf(error)}
        ${link && html` <a href=${link}>Open that node's dashboard</a>`}
      </p>`
    );
  });
}

/**
 * Whether a view has something to show.
 *
 * @param {Answer<unknown>[]} answers
 */
export const hasAny = (answers) => answers.some((it) => it.value !== null);

/** The member that the user has chosen last, in any view; empty for all. */
export let chosen = "";

/** @param {{node: NodeStatus | null, only: string, onChoose: (only: string) => void}} props */
export function NodeChoice({ node, only, onChoose }) {
  const ids = idsOf(node);
  const choose = (/** @type {Event} */ event) => {
    chosen = typed(event);
    onChoose(chosen);
  };
  return (
    ids.length > 1 &&
    html`
    <select aria-label="Members" value=${ids.includes(only) ? only : ""} onChange=${choose}>
      <option value="">All members</option>
      ${ids.map((id) => html`<option value=${id}>${id}</option>`)}
    </select>`
  );
}
