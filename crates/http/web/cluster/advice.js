// Lists the findings of `quorate doctor`, sorted by descending severity.

import { get } from "../api.js";
import { Card, loaded } from "../parts.js";
import { Poll } from "../poll.js";
import { html } from "../view.js";

/** @typedef {{what: string, state: keyof typeof TONES, found: string, advice: string | null}} Finding */

/** In the order in which they are shown. */
const TONES = { wrong: "bad", advice: "warn", ok: "good" };

/** @param {Finding} finding */
const item = ({ what, state, found, advice }) => html`
  <li>
    <span class="badge ${TONES[state]}">${state}</span>
    <b>${what}</b>
    <span class="muted">${found}</span>
    ${advice && html`<p>${advice}</p>`}
  </li>`;

/** @param {{findings: Finding[]}} answer */
function list({ findings }) {
  const sorted = Object.keys(TONES).flatMap((state) => findings.filter((it) => it.state === state));
  return html`<ul class="findings" tabindex="0">${sorted.map(item)}</ul>`;
}

export function Advice() {
  const show = (/** @type {import("../poll.js").Polled<{findings: Finding[]}>} */ it) =>
    loaded(it, list);
  return html`
    <${Card} title="Doctor">
      <${Poll} load=${() => get("v1/doctor")} every=${2000}>${show}<//>
    <//>`;
}
