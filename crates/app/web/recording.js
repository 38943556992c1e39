// Buffers the states received from the demo, and selects the state to display. Pausing real nodes
// would affect their behaviour, so only the playback pauses while the cluster keeps running.

/** @import { State } from "./state.js" */

/** The maximum number of buffered states, which covers about five minutes. */
export const STATES_MAX = 5000;
/** Playback skips longer gaps, which occur if the page was hidden or the buffer was full. */
const GAP_US = 2_000_000;

export class Recording {
  /** @type {State[]} The states that have not been shown yet, oldest first. */
  ahead = [];
  /** @type {State | undefined} */
  shown;
  /** @type {State | undefined} */
  present;
  /** @type {"playing" | "paused" | "stepping"} */
  mode = "playing";
  rate = 1;
  /** The playback position, by the demo's clock. */
  reachedUs = 0;

  /**
   * Buffers the newest state, and returns the states played since the last call.
   *
   * @param {State} state
   */
  add(state) {
    const elapsedUs = Math.max(0, state.now_us - (this.present ?? state).now_us);
    const isLive = this.shown === this.present && this.mode === "playing" && this.rate >= 1;
    this.present = state;
    // The states right after the playback position matter more than the most recent ones.
    this.ahead[Math.min(this.ahead.length, STATES_MAX - 1)] = state;
    if (isLive || !this.shown) return this.pass(this.ahead.length);
    if (this.mode === "paused") return [];
    if (this.mode === "stepping") return this.step();
    if (this.ahead[0].now_us - this.reachedUs > GAP_US) return this.pass(1);
    const reachedUs = this.reachedUs + Math.min(elapsedUs, GAP_US) * this.rate;
    const passed = this.pass(this.ahead.findLastIndex((it) => it.now_us <= reachedUs) + 1);
    this.reachedUs = Math.min(reachedUs, state.now_us);
    return passed;
  }

  /** Advances to the next message or event and pauses there, waiting for one if necessary. */
  step() {
    const next = this.ahead.findIndex((it) => it.newest !== this.shown?.newest);
    this.mode = next < 0 ? "stepping" : "paused";
    return this.pass(next < 0 ? this.ahead.length : next + 1);
  }

  /** Skips to the present, and resumes playback. */
  skip() {
    this.mode = "playing";
    this.pass(this.ahead.length);
  }

  /** @param {number} count */
  pass(count) {
    const passed = this.ahead.splice(0, count);
    this.shown = passed.at(-1) ?? this.shown;
    if (count > 0) this.reachedUs = this.shown?.now_us ?? 0;
    return passed;
  }
}
