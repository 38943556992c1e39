// Lists the findings of `quorate doctor` from all members, sorted by descending severity.

import { get, pathOn } from "../api.js";
import { Everyone, hasAny, paced, Silent } from "../everyone.js";
import { Card, Empty, prose } from "../parts.js";
import { link } from "../place.js";
import { html } from "../view.js";

/** @typedef {{what: string, state: keyof typeof TONES, found: string, advice: string | null}} Finding */
/** @typedef {import("../everyone.js").Answer<{findings: Finding[]}>} Answer */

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

/** @param {Finding[]} findings */
const severity = (findings) =>
  Math.max(...findings.map((it) => Object.keys(TONES).reverse().indexOf(it.state)));

/**
 * Combines the members' findings. Several members run the same check, so the most severe result is
 * shown. Among equally severe results, the checked member's is preferred, and then this node's.
 *
 * @param {Answer[]} answers
 * @param {string} own The node that serves the page.
 */
function merged(answers, own) {
  /** @type {Map<string, Finding[]>} */
  const checks = new Map();
  const ownFirst = answers.toSorted((a, b) => Number(b.id === own) - Number(a.id === own));
  for (const { id, value } of ownFirst) {
    for (const [what, findings] of Map.groupBy(value?.findings ?? [], (it) => it.what)) {
      const excess = severity(findings) - severity(checks.get(what) ?? []);
      if (excess > 0 || (excess === 0 && what.startsWith(`${id} `))) checks.set(what, findings);
    }
  }
  return [...checks.values()].flat();
}

/** @param {Finding[]} findings */
function list(findings) {
  const sorted = Object.keys(TONES).flatMap((state) => findings.filter((it) => it.state === state));
  return html`<ul class="findings" tabindex="0">${sorted.map(item)}</ul>`;
}

const load = (/** @type {string} */ id) => get(pathOn(id, "v1/doctor"));

/** @param {{node: import("../api.js").NodeStatus}} props */
export function Advice({ node }) {
  const show = (/** @type {Answer[]} */ answers) => html`
    <${Silent} answers=${answers} node=${node} />
    ${hasAny(answers) && list(merged(answers, node.id))}
    ${answers.every((it) => !it.value && !it.error) && html`<${Empty}>Loading…<//>`}`;
  return html`
    <${Card} title="Doctor">
      <${Everyone} node=${node} load=${load} every=${paced(node, 2000)}>${show}<//>
      <footer>
        <p class="muted">These checks run on every member. To stop a user who causes too much load, open <a href=${link({ view: "clients" })}>Clients</a>.</p>
      </footer>
    <//>`;
}
