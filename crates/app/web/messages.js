// Animates the Raft messages in flight. Every message shown was actually sent by a node.

import { html } from "/dashboard/view.js";
import { tint } from "./state.js";

/** @import { Message, State } from "./state.js" */
/** @typedef {{x: number, y: number}} Point */
/** @typedef {Message & {key: string, ms: number, until: number}} Flight */

/** In real time a message arrives too soon to be seen, so it is drawn for this long. */
const REAL_TIME_MS = 220;
/** With reduced motion, one symbol represents all equal messages within this time. */
const STILL_MS = 1200;
/** Messages older than this, which a page receives after being hidden, are not drawn. */
const OLD_US = 600_000;
const FLIGHTS_MAX = 80;
/** Keeps the two directions of a link apart. */
const LANE_PX = 7;

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/**
 * Returns the unfinished message animations, plus one for each new message.
 *
 * @param {Flight[]} flights
 * @param {State} now
 * @param {number} rate The playback speed.
 */
export function stillShown(flights, now, rate) {
  const time = now.now_us / 1000;
  const isStill = reducedMotion.matches;
  const ms = isStill ? STILL_MS : now.is_slow ? now.link_delay_ms : REAL_TIME_MS;
  const shown = new Map(flights.filter((it) => it.until > time).map((it) => [it.key, it]));
  for (const message of now.messages.filter((it) => now.now_us - it.at_us < OLD_US)) {
    const key = isStill ? `${message.from} ${message.to} ${message.kind}` : `${message.number}`;
    const isRoutine = message.kind === "heartbeat" || message.kind === "append";
    if (shown.size < FLIGHTS_MAX || !isRoutine) {
      shown.set(key, { ...message, key, ms: ms / rate, until: time + ms });
    }
  }
  // A delayed message is buffered in its sender, so it is lost if the sender exits.
  const down = now.nodes.filter((node) => node.process === "down").map((node) => node.id);
  return [...shown.values()].filter((flight) => !down.includes(flight.from));
}

/**
 * Returns the point at the fraction `part` of the line, offset `aside` pixels to the right.
 *
 * @param {Point} from
 * @param {Point} to
 * @param {number} part
 * @param {number} aside
 */
export function along(from, to, part, aside = 0) {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const scale = aside / Math.hypot(dx, dy);
  return { x: from.x + dx * part - dy * scale, y: from.y + dy * part + dx * scale };
}

/**
 * Returns the CSS class and the text of a message's symbol.
 *
 * @param {Message} message
 */
function sign({ kind, is_response, is_rejection, entries }) {
  if (is_rejection) return ["word no", "no"];
  if (kind === "heartbeat" || kind === "append") {
    if (is_response) return [`answer ${kind}`, ""];
    return entries > 0 ? ["entries", `+${entries}`] : ["beat", ""];
  }
  if (kind === "timeout-now") return ["word ask", "take over"];
  return is_response ? ["word yes", "yes"] : ["word ask", `${kind}?`];
}

/** @param {{flight: Flight, from: Point, to: Point}} props */
export function Sign({ flight, from, to }) {
  const [kind, text] = sign(flight);
  /** @param {number} part */
  const at = (part) => {
    const { x, y } = along(from, to, part, LANE_PX);
    return `${x}px ${y}px`;
  };
  const resting = flight.is_lost ? 0.35 : flight.kind === "heartbeat" ? 0.42 : 0.62;
  const style = {
    "--from": at(0.08),
    "--to": at(flight.is_lost ? 0.5 : 0.92),
    "--resting": at(resting),
    "--time": `${flight.ms}ms`,
  };
  return html`<span class="flight ${flight.is_lost ? "lost" : ""}" data-kind=${flight.kind} style=${style}>
    <span class="sign ${kind} ${tint(flight.term)}">${text}</span>
  </span>`;
}

export const Legend = () => html`<ul class="legend">
  <li><span class="sign beat" /> heartbeat</li>
  <li><span class="sign entries">+1</span> entries</li>
  <li><span class="sign answer" /> response</li>
  <li><span class="sign word ask">vote?</span> vote request</li>
  <li><span class="sign timer" /> election timer</li>
</ul>`;
