// Runs the drill, the demo's web page. Polls the demo for the cluster's state and renders it.

import { Component, html, render } from "/dashboard/view.js";
import { Cluster } from "./cluster.js";
import { Logs } from "./logs.js";
import { stillShown } from "./messages.js";
import { Events, Writes } from "./panels.js";
import { Recording } from "./recording.js";
import { Scenes } from "./scenes.js";
import { leader, post, status, tint } from "./state.js";

/** @import { Flight } from "./messages.js" */
/** @import { Act, State } from "./state.js" */

const POLL_MS = 60;
const RETRY_MS = 1000;
const EVENTS_MAX = 100;

/** @typedef {{now?: State, flights: Flight[], isGone: boolean, refusal: string}} Shown */

/** @extends {Component<object, Shown>} */
class Drill extends Component {
  /** @type {Shown} */
  state = { flights: [], isGone: false, refusal: "" };
  recording = new Recording();

  async componentDidMount() {
    for (;;) {
      // A hidden page stops polling, so the cluster returns to normal speed.
      const isAnswered = document.hidden || (await this.poll());
      await new Promise((done) => setTimeout(done, isAnswered ? POLL_MS : RETRY_MS));
    }
  }

  async poll() {
    const before = this.recording.present;
    /** @type {State | undefined} */
    const now = await post(`watch/${before?.newest ?? 0}`).catch(() => undefined);
    if (!now) {
      this.setState({ isGone: true, flights: [] });
    } else if (before && before.started_us !== now.started_us) {
      // A different demo is serving this port, and its sequence numbers start again.
      this.recording = new Recording();
      this.setState({ now: undefined, flights: [] });
    } else {
      now.events = [...(before?.events ?? []), ...now.events]
        .sort((a, b) => a.at_us - b.at_us)
        .slice(-EVENTS_MAX);
      this.show(this.recording.add(now));
      this.setState({ isGone: false });
    }
    return now !== undefined;
  }

  /** @param {State[]} passed */
  show(passed) {
    const { shown, rate } = this.recording;
    this.setState(({ flights }) => ({
      now: shown,
      flights: passed.reduce((before, now) => stillShown(before, now, rate), flights),
    }));
  }

  skip = () => {
    if (this.recording.ahead.length > 0) this.setState({ flights: [] });
    this.recording.skip();
    this.show([]);
  };

  /** @returns {import("./player.js").Player} */
  player() {
    const { recording } = this;
    const change = (/** @type {Partial<Recording>} */ to) => {
      Object.assign(recording, to);
      this.show([]);
    };
    return {
      isPaused: recording.mode !== "playing",
      rate: recording.rate,
      behindUs: (recording.present?.now_us ?? 0) - (recording.shown?.now_us ?? 0),
      pause: () => change({ mode: "paused" }),
      play: () => change({ mode: "playing" }),
      step: () => this.show(recording.step()),
      skip: this.skip,
      setRate: (rate) => change({ rate }),
    };
  }

  /** @type {Act} */
  act = async (path) => {
    // A fault must not hit a node whose role differs from the one that the user saw.
    const id = /^nodes\/(.+)\/(kill|pause|cut-off)$/.exec(path)?.[1];
    const [seen, present] = [this.recording.shown, this.recording.present].map((state) =>
      state?.nodes
        .filter((node) => node.id === id)
        .map(status)
        .join(),
    );
    this.skip();
    try {
      if (seen !== present) throw new Error(`the view was outdated, and ${id} is now ${present}`);
      await post(path);
      this.setState({ refusal: "" });
    } catch (error) {
      this.setState({ refusal: error instanceof Error ? error.message : String(error) });
    }
  };

  render() {
    const { now, flights, isGone, refusal } = this.state;
    const [act, player] = [this.act, this.player()];
    return html`
      <header class="top">
        <img src="/dashboard/icon.svg" alt="" width="28" height="28" />
        <h1>Quorate drill</h1>
        <p class="muted">Real processes, real Raft. Break them.</p>
        ${now && !isGone && html`<${Controls} now=${now} act=${act} />`}
      </header>
      ${
        isGone &&
        html`<p class="notice bad" role="alert">
          The demo has stopped. Run <code>quorate demo</code> again, and open the address that it prints.
        </p>`
      }
      ${
        refusal &&
        html`<p class="notice warn" role="alert">
          Not done: ${refusal}.
          <button class="quiet" onClick=${() => this.setState({ refusal: "" })}>Close</button>
        </p>`
      }
      ${
        now &&
        html`<main class=${tint(leader(now)?.raft?.term ?? 2)} inert=${isGone}>
          <div class="column">
            <${Cluster} now=${now} flights=${flights} act=${act} player=${player} />
            <${Logs} now=${now} act=${act} />
          </div>
          <div class="column side">
            <${Writes} now=${now} act=${act} />
            <${Scenes} now=${now} act=${act} player=${player} />
            <${Events} now=${now} />
          </div>
        </main>`
      }`;
  }
}

/** @param {{now: State, act: Act}} props */
function Controls({ now, act }) {
  const hasForeign = now.nodes.some((node) => node.process === "foreign");
  return html`<div class="controls">
    <div class="switch" role="group" aria-label="Speed">
      <button aria-pressed=${now.is_slow} disabled=${hasForeign} onClick=${() => act("speed/slow")}>
        Slow motion
      </button>
      <button aria-pressed=${!now.is_slow} onClick=${() => act("speed/real")}>Real time</button>
    </div>
    <button disabled=${!now.has_space} onClick=${() => act("nodes")}>Add a node</button>
  </div>`;
}

render(html`<${Drill} />`, document.body);
