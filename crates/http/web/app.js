// Starts the dashboard, polls the node's status, and renders the navigation and the alarm banner
// around the current view.

import { get, isProblem } from "./api.js";
import { Backups } from "./backups.js";
import { Clients } from "./clients.js";
import { Cluster } from "./cluster.js";
import { Console } from "./console.js";
import { time } from "./format.js";
import { Icon, IconButton } from "./icons.js";
import { Indexes } from "./indexes.js";
import { Keys } from "./keys.js";
import { Leases } from "./leases.js";
import { Log } from "./log.js";
import { Memory } from "./memory.js";
import { prose } from "./parts.js";
import { here, link, onMember } from "./place.js";
import { Plots } from "./plots.js";
import { Poll } from "./poll.js";
import { Queues } from "./queues.js";
import { Gate } from "./session.js";
import { Settings } from "./settings.js";
import { SlowLog } from "./slowlog.js";
import { Users } from "./users.js";
import { Versioned } from "./versioned.js";
import { html, render } from "./view.js";

/** @import {NodeStatus} from "./api.js" */
/** @import {Polled} from "./poll.js" */
/** @import {View} from "./view.js" */

/** @typedef {{place: import("./place.js").Place, node: NodeStatus | null}} ViewProps */

const VIEWS = /** @type {const} */ ([
  ["cluster", "Cluster", Cluster],
  ["plots", "Plots", Plots],
  ["keys", "Keys", Keys],
  ["memory", "Memory", Memory],
  ["indexes", "Indexes", Indexes],
  ["versioned", "Versioned keys", Versioned],
  ["leases", "Leases", Leases],
  ["queues", "Queues", Queues],
  ["console", "Console", Console],
  ["clients", "Clients", Clients],
  ["slowlog", "Slow log", SlowLog],
  ["log", "Raft log", Log],
  ["users", "Users", Users],
  ["settings", "Settings", Settings],
  ["backups", "Backups", Backups],
]);

/** A node answers this from memory, so a longer silence means that it is paused or cut off. */
const STATUS_PATIENCE_MS = 5000;

let maySeeStatus = true;

/**
 * The status; `null` for a user who may only learn whether the node is alive.
 *
 * @returns {Promise<NodeStatus | null>}
 */
async function loadStatus() {
  try {
    return await get(maySeeStatus ? "v1/node" : "livez", {}, STATUS_PATIENCE_MS);
  } catch (error) {
    if (!isProblem(error, "forbidden")) throw error;
    maySeeStatus = false;
    return null;
  }
}

function toggleTheme() {
  const { dataset } = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (dataset.theme ?? system) === "dark" ? "light" : "dark";
  dataset.theme = theme;
  if (theme === system) localStorage.removeItem("theme");
  else localStorage.setItem("theme", theme);
}

/** @param {{status: Polled<NodeStatus | null>}} props */
function Banner({ status: { value: node, error, at } }) {
  if (isProblem(error, "unreachable")) {
    const others = node?.members.filter((member) => member.id !== node.id) ?? [];
    return html`
      <div class="banner notice bad" role="alert">
        <p>
          <b>${node?.id ?? "This node"} is not responding.</b>
          ${at > 0 && ` The data shown is from ${time(at)}.`} The dashboard will reconnect automatically.
        </p>
        ${
          node &&
          others.length > 0 &&
          html`
          <p class="others">
            Open the dashboard on${others.map((it) => html`<a href=${onMember(it, node)}>${it.id}</a>`)}
          </p>`
        }
      </div>`;
  }
  const trouble = error?.message ?? (node && troubleOf(node));
  const alarms = (!error && node?.alarms) || [];
  if (!trouble && alarms.length === 0) return null;
  const tone = alarms.some((it) => it.affects === "writes") ? "bad" : "warn";
  return html`
    <div class="banner alarms notice ${tone}" role="alert">
      ${trouble && html`<p>${trouble}</p>`}
      ${alarms.map(
        ({ kind, text, advice }) => html`
        <p key=${kind}><b>${text[0].toUpperCase()}${text.slice(1)}.</b> To clear this alarm, ${prose(advice)}.</p>`,
      )}
    </div>`;
}

/** @param {NodeStatus} node */
function troubleOf({ id, stopped, trouble, read_only, alarms, waits_for, shards }) {
  if (stopped) return `${id} has stopped: ${stopped}`;
  if (trouble) return `${id} is not serving requests: ${trouble}`;
  const isTold = alarms.some((it) => it.kind.startsWith("disk-"));
  if (read_only && !isTold) return `${id} is rejecting writes: ${read_only}`;
  if (waits_for) return `${id} is waiting: ${waits_for}`;
  const closed = shards?.find((it) => !it.moving && (it.trouble ?? it.waits_for));
  return (
    closed && `${id} is not serving shard ${closed.shard}: ${closed.trouble ?? closed.waits_for}`
  );
}

/** @param {{status: Polled<NodeStatus | null>, account: View, version: string}} props */
function Frame({ status, account, version }) {
  const place = here();
  const node = status.value;
  const isGone = isProblem(status.error, "unreachable");
  const [current, title, CurrentView] = VIEWS.find(([name]) => name === place.view) ?? VIEWS[0];
  document.title = [title, node?.id, "Quorate"].filter(Boolean).join(" · ");
  const skip = () => document.querySelector("main")?.focus();
  return html`
    <button type="button" class="skip" onClick=${skip}>Skip to content</button>
    <aside class="sidebar">
      <a class="brand" href="#/"><img src="dashboard/icon.svg" alt="" />Quorate</a>
      <nav aria-label="Views">
        ${VIEWS.map(
          ([view, name]) => html`
          <a href=${link({ view, db: place.db })} aria-current=${view === current && "page"}>
            <${Icon} name=${view} />${name}
          </a>`,
        )}
      </nav>
      ${account}
      <footer>
        <div>
          <p class="this-node">
            <span class="dot ${isGone ? "bad" : "good"}" />
            <b>${node?.id ?? location.host}</b>
            <span class="muted">${isGone ? "unreachable" : node?.role}</span>
          </p>
          <p class="muted" title=${version}>Version ${version.split("+")[0]}</p>
          <p><a href="docs/HTTP.md" target="_blank">HTTP reference</a></p>
          ${
            !isSecureContext &&
            html`
            <span class="badge warn" title="Passwords and data are sent in plain text. Enable TLS to encrypt them.">
              Not encrypted
            </span>`
          }
        </div>
        <${IconButton} name="theme" label="Switch between the light and dark themes" onClick=${toggleTheme} />
      </footer>
    </aside>
    <main tabindex="-1">
      <${Banner} status=${status} />
      <div class="view ${isGone ? "stale" : ""}"><${CurrentView} place=${place} node=${node} /></div>
    </main>`;
}

/**
 * @param {View} account
 * @param {import("./session.js").Session} session
 */
function dashboard(account, { version }) {
  const frame = (/** @type {Polled<NodeStatus | null>} */ status) =>
    html`<${Frame} status=${status} account=${account} version=${version} />`;
  return html`<${Poll} load=${loadStatus} every=${1000}>${frame}<//>`;
}

function show() {
  const root = /** @type {HTMLElement} */ (document.getElementById("app"));
  render(html`<${Gate}>${dashboard}<//>`, root);
}

addEventListener("hashchange", show);
show();
const theme = localStorage.getItem("theme");
if (theme) document.documentElement.dataset.theme = theme;
