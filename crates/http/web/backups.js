// The schedule of backups, how the last one went, what the archive can restore, and a backup to download.

import { get } from "./api.js";
import { count, duration, NONE, size, time } from "./format.js";
import { Card, Empty, Heading, loaded } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Archive, Backups as Schedule, NodeStatus} from "./api.js" */

/** @param {Record<string, string>} all */
const facts = (all) => html`
  <dl class="body terms">
    ${Object.entries(all).map(([name, value]) => html`<dt class="muted">${name}</dt><dd class="data">${value}</dd>`)}
  </dl>`;

/** @param {Archive} archive */
const archived = ({ every_ms, by, lag_ms, overdue, failure, gap, restorable: span }) => html`
  <${Card} title="Archive" tools=${overdue && html`<span class="badge bad">Overdue</span>`}>
    ${failure && html`<p class="notice bad">${failure}</p>`}
    ${gap && html`<p class="notice bad">The entries ${count(gap.first)} to ${count(gap.last)}${gap.shard ? ` of shard ${gap.shard}` : ""} are missing. Later ones can be restored after the next backup.</p>`}
    ${
      span
        ? facts({
            "Restorable from": `${time(span.from_ms)}, entry ${count(span.from_index)}`,
            "Restorable to": `${time(span.to_ms)}, entry ${count(span.to_index)}`,
            "Oldest entry that waits": lag_ms ? `for ${duration(lag_ms)}` : "none",
            Every: duration(every_ms),
            "Stored by": by ?? NONE,
          })
        : html`<${Empty}>Nothing can be restored before the next backup.<//>`
    }
    <footer><p class="muted">Find a mistake with <code>quorate backup log</code>, and restore the state before it.</p></footer>
  <//>`;

const noArchive = () => html`
  <${Card} title="Archive">
    <${Empty}>Only the moments of the backups can be restored. For those between them, set <code>archive-every</code>.<//>
  <//>`;

/** @param {Schedule} schedule */
const scheduled = ({ destination, every_ms, last, failure, overdue, archive }) => html`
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
  <//>
  ${archive ? archived(archive) : noArchive()}`;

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
