// Renders the playback controls, which pause the animation, step through it and change its speed.

import { html } from "/dashboard/view.js";

/**
 * @typedef {object} Player
 * @property {boolean} isPaused
 * @property {number} rate
 * @property {number} behindUs How far the playback is behind the cluster.
 * @property {() => void} pause
 * @property {() => void} play
 * @property {() => void} step
 * @property {() => void} skip
 * @property {(rate: number) => void} setRate
 */

const RATES = [0.25, 0.5, 1, 2, 4];

/** @param {{player: Player}} props */
export function Playback({ player }) {
  const { isPaused, rate, behindUs } = player;
  const choose = (/** @type {Event} */ event) =>
    player.setRate(Number(/** @type {HTMLSelectElement} */ (event.currentTarget).value));
  const isLive = !isPaused && behindUs === 0;
  return html`<div class="playback" role="group" aria-label="Playback">
    <button class="toggle" onClick=${isPaused ? player.play : player.pause}>
      ${isPaused ? "Play" : "Pause playback"}
    </button>
    <button title="Advance to the next message or event" onClick=${player.step}>Step</button>
    <select aria-label="Playback speed" value=${rate} onChange=${choose}>
      ${RATES.map((it) => html`<option value=${it}>${it}×</option>`)}
    </select>
    <button onClick=${player.skip}>Skip to now</button>
    <span class="badge ${isLive ? "good" : "warn"}">
      ${isLive ? "Live" : `${Math.round(behindUs / 1e6)} s behind the live cluster`}
    </span>
  </div>`;
}
