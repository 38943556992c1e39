// Parses the reply to `XINFO GROUPS` and renders a table of stream consumer groups.

import { fields } from "../api.js";
import { shown } from "../bytes.js";
import { count } from "../format.js";
import { Bar, table } from "../parts.js";
import { html } from "../view.js";

/** @import {Bytes} from "../bytes.js" */

/**
 * @typedef {object} Group
 * @property {Bytes} key
 * @property {Bytes} name
 * @property {number} consumers
 * @property {number} pending Delivered, and not yet acknowledged.
 * @property {number | null} lag Not yet delivered. Unknown after entries in between were deleted.
 */

/**
 * @param {Bytes} key
 * @param {import("../api.js").Reply[]} reply To XINFO GROUPS.
 * @returns {Group[]}
 */
export const groupsOf = (key, reply) =>
  reply
    .map(fields)
    .map(({ name, consumers, pending, lag }) => ({ key, name, consumers, pending, lag }));

/**
 * @param {Group[]} groups
 * @param {import("../parts.js").Column<Group>[]} before Further columns.
 */
export function groupTable(groups, before = []) {
  const scale = Math.max(1, ...groups.map((it) => it.lag ?? 0));
  const lag = (/** @type {Group} */ { lag }) =>
    lag === null ? "unknown" : html`<${Bar} share=${lag / scale} tone="warn" />${count(lag)}`;
  return table(
    groups,
    [
      ...before,
      { title: "Group", kind: "data", cell: (it) => shown(it.name) },
      { title: "Consumers", kind: "number optional", cell: (it) => count(it.consumers) },
      { title: "Pending", kind: "number", cell: (it) => count(it.pending) },
      { title: "Lag", cell: lag },
    ],
    (it) => JSON.stringify([it.key, it.name]),
  );
}
