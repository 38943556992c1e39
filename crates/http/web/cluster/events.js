// Streams and lists the cluster events that this node has observed, such as leader changes.

import { listen } from "../api.js";
import { time } from "../format.js";
import { Card, Empty } from "../parts.js";
import { Component, html } from "../view.js";

/** @typedef {{id: string, kind: keyof typeof TONES, at_ms: number, text: string, shards?: number[]}} ClusterEvent */

const TONES = {
  "leader-changed": "accent",
  "member-added": "good",
  "member-promoted": "good",
  "member-back": "good",
  "member-demoted": "",
  "member-removed": "",
  "member-moved": "",
  "format-raised": "",
  "policy-changed": "",
  "policy-step": "accent",
  "split-planned": "accent",
  "split-made": "accent",
  "split-ended": "good",
  "split-cancelled": "warn",
  "shard-moving": "accent",
  "shard-moved": "good",
  "member-silent": "bad",
  "disk-slow": "warn",
  flushed: "warn",
  swapped: "warn",
};
const KEPT = 100;
const FLUSHES_KEPT = 32;
const OF_SHARDS_KEPT = 32;
/** An id from no run of the node, which asks for all events that it has. */
const BEGINNING = "0-0";
const RETRY_MS = 2000;

/**
 * The newest events. Flushes have a limit of their own, or an application's tests would push all others out.
 * So have the events of shards, whose leads move more often.
 * @param {ClusterEvent[]} events
 */
function kept(events) {
  const flushes = events.filter(({ kind }) => kind === "flushed" || kind === "swapped");
  const ofShards = events.filter((event) => event.shards && !flushes.includes(event));
  const old = [...flushes.slice(FLUSHES_KEPT), ...ofShards.slice(OF_SHARDS_KEPT)];
  return events.filter((event) => !old.includes(event)).slice(0, KEPT);
}

/** @typedef {{events: ClusterEvent[]}} EventsState */

/** @extends {Component<{}, EventsState>} */
export class Events extends Component {
  /** @type {EventsState} */
  state = { events: [] };
  /** @type {(() => void) | null} */
  close = null;
  timer = 0;

  componentDidMount() {
    document.addEventListener("visibilitychange", this.connect);
    this.connect();
  }

  componentWillUnmount() {
    document.removeEventListener("visibilitychange", this.connect);
    this.disconnect();
  }

  disconnect() {
    clearTimeout(this.timer);
    this.close?.();
  }

  /** A browser has only six connections to a host, so a hidden tab must not keep one. */
  connect = () => {
    this.disconnect();
    if (document.hidden) return;
    this.close = listen(
      `v1/events?after=${this.state.events[0]?.id ?? BEGINNING}`,
      ({ type, id, data }) => {
        if (!Object.hasOwn(TONES, type)) return;
        const event = { ...JSON.parse(data), id, kind: type };
        this.setState(({ events }) => ({ events: kept([event, ...events]) }));
      },
      () => {
        this.timer = window.setTimeout(this.connect, RETRY_MS);
      },
    );
  };

  render() {
    const { events } = this.state;
    const item = (/** @type {ClusterEvent} */ it) => html`
      <li key=${it.id}>
        <time class="muted">${time(it.at_ms)}</time><span class="dot ${TONES[it.kind]}" />
        <span>${it.text}</span>
      </li>`;
    return html`
      <${Card} title="Events">
        ${
          events.length === 0
            ? html`<${Empty}>No cluster events have occurred since this node started.<//>`
            : html`<ol class="events" tabindex="0">${events.map(item)}</ol>`
        }
      <//>`;
  }
}
