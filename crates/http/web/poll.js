// Provides a component that reloads data periodically while it is mounted.

import { isDenied } from "./api.js";
import { Component } from "./view.js";

/** After work that grows with the data, a view rests this many times as long as that took. */
export const REST_FACTOR = 5;
/** The pause before a view that does not poll repeats a failed read. */
export const RETRY_MS = 2000;

/**
 * @template T
 * @typedef {object} Polled
 * @property {T | null} value The last one that was loaded. It stays when a later attempt fails.
 * @property {number} at When that was.
 * @property {Error | null} error Of the last attempt.
 * @property {() => void} refresh
 */

/**
 * @template T
 * @typedef {object} PollProps
 * @property {() => Promise<T>} load
 * @property {number} [every]
 * @property {() => Promise<unknown>} [version] A cheap read. While its result stays the same, only
 *   `refresh` loads the value again.
 * @property {boolean} [isHeavy]
 * @property {(it: Polled<T>) => import("./view.js").View} children
 */

/**
 * Without `every` it loads once, and then on `refresh`. Give it a `key` that changes with what it
 * loads.
 *
 * @template T
 * @extends {Component<PollProps<T>, Omit<Polled<T>, "refresh">>}
 */
export class Poll extends Component {
  /** @type {Omit<Polled<T>, "refresh">} */
  state = { value: null, at: 0, error: null };
  /** Counts the attempts, so that a late answer does not replace a newer one. */
  attempt = 0;
  timer = 0;
  frame = 0;
  /** @type {string | undefined} The version of the present value. */
  version;

  componentDidMount() {
    this.refresh();
  }

  /** @param {{every?: number}} before */
  componentDidUpdate(before) {
    if (before.every !== this.props.every) this.refresh();
  }

  componentWillUnmount() {
    this.cancel();
  }

  cancel() {
    cancelAnimationFrame(this.frame);
    clearTimeout(this.timer);
    return ++this.attempt;
  }

  refresh = () => {
    this.version = undefined;
    this.poll();
  };

  /** Order matters: the version is read first, so that it is never newer than the value. */
  async read() {
    const version = this.props.version && JSON.stringify(await this.props.version());
    const isSame = version !== undefined && version === this.version;
    const value = isSame ? this.state.value : await this.props.load();
    return { version, outcome: { value, at: Date.now(), error: null } };
  }

  poll = async () => {
    const [attempt, began] = [this.cancel(), performance.now()];
    const { version, outcome } = await this.read().catch((/** @type {Error} */ error) => ({
      version: undefined,
      outcome: { error },
    }));
    if (attempt !== this.attempt) return;
    this.version = version;
    this.setState((state) => ({ ...state, ...outcome }));
    if (!this.props.every || isDenied(outcome.error)) return;
    const rest = this.props.isHeavy ? REST_FACTOR * (performance.now() - began) : 0;
    // A hidden tab gets no frames, so it asks for nothing.
    const again = () => {
      this.frame = requestAnimationFrame(this.poll);
    };
    this.timer = window.setTimeout(again, Math.max(this.props.every, rest));
  };

  render() {
    return this.props.children({ ...this.state, refresh: this.refresh });
  }
}
