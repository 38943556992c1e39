// Provides a component that reloads data periodically while it is mounted.

import { isProblem } from "./api.js";
import { Component } from "./view.js";

/** After work that grows with the data, a view rests this many times as long as that took. */
export const REST_FACTOR = 5;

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

  refresh = async () => {
    const [attempt, began] = [this.cancel(), performance.now()];
    const outcome = await this.props.load().then(
      (value) => ({ value, at: Date.now(), error: null }),
      (/** @type {Error} */ error) => ({ error }),
    );
    if (attempt !== this.attempt) return;
    this.setState((state) => ({ ...state, ...outcome }));
    // To ask again would only fill the audit log, or make the browser ask for the password.
    if (!this.props.every || isProblem(outcome.error, "forbidden", "unauthorized")) return;
    const rest = this.props.isHeavy ? REST_FACTOR * (performance.now() - began) : 0;
    // A hidden tab gets no frames, so it asks for nothing.
    const again = () => {
      this.frame = requestAnimationFrame(this.refresh);
    };
    this.timer = window.setTimeout(again, Math.max(this.props.every, rest));
  };

  render() {
    return this.props.children({ ...this.state, refresh: this.refresh });
  }
}
