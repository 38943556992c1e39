// The schedule of backups, how the last one went, and a backup to download.

import { get } from "./api.js";
import { count, duration, size, time } from "./format.js";
import { Card, Empty, Heading, loaded } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Backups as Schedule, NodeStatus} from "./api.js" */

/** @param {Record<string, string>} all */
const facts = (all) => html`
  <dl class="body terms">
    ${Object.entries(all).map(([name, value]) => html`<dt class="muted">${name}</dt><dd class="data">${value}</dd>`)}
  </dl>`;

/** @param {Schedule} schedule */
const scheduled = ({ destination, every_ms, last, failure, overdue }) => html`
  <${Card} title="Schedule" tools=${overdue && html`<span class="badge bad">Overdue</span>`}>
    ${failure && html`<p class="notice bad">The backup of ${time(failure.at_ms)} on ${failure.by} has failed: ${failure.reason}</p>`}
    ${facts({ Destination: destination, Every: duration(every_ms) })}
  <//>
  <${Card} title="Last good backup">
    ${
      last
        ? facts({
            Time: time(last.at_ms),
            Name: last.name,
            Size: size(last.bytes),
            "Log index": count(last.index),
            "Made by": last.by,
          })
        : html`<${Empty}>There is none yet.<//>`
    }
    <footer><p class="muted">The older ones are in <code>quorate backup list</code>.</p></footer>
  <//>`;

/** @param {NodeStatus} node */
const status = ({ id, backup }) =>
  backup
    ? scheduled(backup)
    : html`
      <${Card} title="Schedule">
        <${Empty}>${id} has no schedule. Start the nodes with <code>--backup-to</code> and <code>--backup-every</code>.<//>
      <//>`;

export function Backups() {
  const show = (/** @type {import("./poll.js").Polled<NodeStatus>} */ it) => loaded(it, status);
  // A link, because the browser then writes to the disk, and a backup may not fit into its memory.
  return html`
    <${Heading} title="Backups" />
    <${Poll} load=${() => get("v1/node")} every=${2000}>${show}<//>
    <${Card} title="A backup now">
      <p class="body">
        <a href="v1/backup">Download a backup</a> of all keys and users. Your user needs <code>+sync %R~*</code>.
        Check that the file is whole with <code>quorate backup verify</code>.
      </p>
    <//>`;
}
