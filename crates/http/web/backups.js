// The Backups view shows the schedule, the last backup and the point-in-time recovery range, and
// offers a backup for download.

import { get, send } from "./api.js";
import { tell } from "./dialog.js";
import { count, duration, NONE, size, time } from "./format.js";
import { Card, Empty, Failure, Heading, loaded } from "./parts.js";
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
    ${gap && html`<p class="notice bad">Log entries ${count(gap.first)} to ${count(gap.last)}${gap.shard ? ` of shard ${gap.shard}` : ""} are missing from the archive. Point-in-time recovery resumes from the next backup.</p>`}
    ${
      span
        ? facts({
            "Restorable from": `${time(span.from_ms)}, entry ${count(span.from_index)}`,
            "Restorable to": `${time(span.to_ms)}, entry ${count(span.to_index)}`,
            "Oldest unarchived entry": lag_ms ? `${duration(lag_ms)} old` : "none",
            Interval: duration(every_ms),
            "Archived by": by ?? NONE,
          })
        : html`<${Empty}>Point-in-time recovery will be available after the next backup.<//>`
    }
    <footer><p class="muted">To undo an accidental write, find it with <code>quorate backup log</code> and restore to the point just before it.</p></footer>
  <//>`;

const noArchive = () => html`
  <${Card} title="Archive">
    <${Empty}>Log archiving is disabled. To enable point-in-time recovery between backups, set <code>archive-every</code>.<//>
  <//>`;

/** @param {Schedule} schedule */
const scheduled = ({ destination, every_ms, last, failure, overdue, archive }) => html`
  <${Card} title="Schedule" tools=${overdue && html`<span class="badge bad">Overdue</span>`}>
    ${failure && html`<p class="notice bad">A backup failed on ${failure.by} at ${time(failure.at_ms)}: ${failure.reason}</p>`}
    ${facts({ Destination: destination, Interval: duration(every_ms) })}
  <//>
  <${Card} title="Last successful backup">
    ${
      last
        ? facts({
            Time: time(last.at_ms),
            Name: last.name,
            Size: size(last.bytes),
            "Log index": count(last.index),
            "Created by": last.by,
          })
        : html`<${Empty}>No scheduled backup has completed yet.<//>`
    }
    <footer><p class="muted">To see older backups, run <code>quorate backup list</code>.</p></footer>
  <//>
  ${archive ? archived(archive) : noArchive()}`;

/** @param {NodeStatus} node */
const status = ({ id, backup }) =>
  backup
    ? scheduled(backup)
    : html`
      <${Card} title="Schedule">
        <${Empty}>${id} has no backup schedule. To configure one, start the nodes with <code>--backup-to</code> and <code>--backup-every</code>.<//>
      <//>`;

/**
 * Downloads through a link, because a backup may not fit into the browser's memory. The page cannot
 * add a header to a link or see its response, so it first requests a ticket, which may be refused.
 */
async function download() {
  try {
    const { ticket } = await send("POST", "v1/backup/ticket");
    const href = ticket ? `v1/backup?ticket=${ticket}` : "v1/backup";
    const name = `quorate-${new Date().toLocaleDateString("sv")}.qbk`;
    Object.assign(document.createElement("a"), { href, download: name }).click();
  } catch (error) {
    tell("The backup was not downloaded", html`<${Failure} error=${error} />`);
  }
}

export function Backups() {
  const show = (/** @type {import("./poll.js").Polled<NodeStatus>} */ it) => loaded(it, status);
  return html`
    <${Heading} title="Backups" />
    <${Poll} load=${() => get("v1/node")} every=${2000}>${show}<//>
    <${Card} title="On-demand backup" tools=${html`<button type="button" onClick=${download}>Download a backup</button>`}>
      <p class="body">
        A backup contains all keys and users, so it requires the ACL permissions <code>+sync %R~*</code>.${" "}
        Check the integrity of the downloaded file with <code>quorate backup verify</code>.
      </p>
    <//>`;
}
