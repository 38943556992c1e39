// Lists the findings of `quorate doctor`, sorted by descending severity.

import { get } from "../api.js";
import { Card, loaded, prose } from "../parts.js";
import { link } from "../place.js";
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
    <span class="muted">${prose(found)}</span>
    ${advice && html`<p>${prose(advice)}</p>`}
  </li>`;

/** @param {{findings: Finding[]}} answer */
function list({ findings }) {
  const sorted = Object.keys(TONES).flatMap((state) => findings.filter((it) => it.state === state));
  return html`<ul class="findings" tabindex="0">${sorted.map(item)}</ul>`;
}

/** @param {{id: string}} props The node that serves the page. */
export function Advice({ id }) {
  const show = (/** @type {import("../poll.js").Polled<{findings: Finding[]}>} */ it) =>
    loaded(it, list);
  return html`
    <${Card} title="Doctor">
      <${Poll} load=${() => get("v1/doctor")} every=${2000}>${show}<//>
      <footer>
        <p class="muted">These checks run on ${id}. To check every member, run <code>quorate doctor</code>. <a href=${link({ view: "clients" })}>Clients</a> shows the load of each user on all members.</p>
      </footer>
    <//>`;
}
