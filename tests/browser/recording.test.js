// Tests pausing, stepping and replaying the drill's recorded cluster states, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Recording, STATES_MAX } from "../../crates/app/web/recording.js";

/** A recording that gets a state every 100 ms, of which each tenth has news. */
function start() {
  const recording = new Recording();
  let number = 0;
  const shown = () => Number(recording.shown?.now_us) / 100_000;
  /** Returns the number of the state that is shown after `count` more. */
  const run = (/** @type {number} */ count) => {
    for (const end = number + count; number < end;) {
      const state = { now_us: ++number * 100_000, newest: Math.floor(number / 10) };
      recording.add(/** @type {import("../../crates/app/web/state.js").State} */ (state));
    }
    return shown();
  };
  return { recording, run };
}

test("a paused picture plays on from where it was, at the chosen speed, up to the present", () => {
  const { recording, run } = start();
  assert.equal(run(5), 5);
  recording.mode = "paused";
  assert.equal(run(20), 5);
  recording.mode = "playing";
  assert.equal(run(3), 8);
  recording.rate = 0.25;
  assert.equal(run(8), 10);
  recording.rate = 4;
  assert.equal(run(2), 18);
  assert.equal(run(12), 50);
  recording.rate = 0.5;
  assert.equal(run(10), 55);
  recording.skip();
  assert.equal(run(0), 60);
});

test("a step ends at the next news, and waits for it if there is none yet", () => {
  const { recording, run } = start();
  run(3);
  recording.step();
  assert.equal(run(30), 10);
  assert.equal(recording.step().length, 10);
  assert.equal(run(5), 20);
});

test("a full recording keeps its start, and skips what it has not kept", () => {
  const { recording, run } = start();
  run(1);
  recording.mode = "paused";
  run(2 * STATES_MAX);
  assert.equal(recording.ahead.length, STATES_MAX);
  recording.mode = "playing";
  assert.equal(run(1), 2);
  assert.ok(run(STATES_MAX) > 2 * STATES_MAX);
});
