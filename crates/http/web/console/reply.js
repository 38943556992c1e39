// Formats a Redis reply in the style of redis-cli.

import { fields } from "../api.js";
import { quoted, shown } from "../bytes.js";
import { counted } from "../format.js";

/** @import {Reply} from "../api.js" */

/** More would make the page slow. */
const ELEMENTS_MAX = 1000;
const CHARACTERS_MAX = 20_000;

/**
 * @param {Reply[]} elements
 * @param {string} mark
 * @param {(element: Reply) => string} show
 * @param {{left: number}} budget
 */
function numbered(elements, mark, show, budget) {
  if (elements.length === 0) return "(empty)";
  const width = String(elements.length).length;
  /** @type {string[]} */
  const lines = [];
  for (const element of elements) {
    if (budget.left-- <= 0) break;
    const label = `${String(lines.length + 1).padStart(width)}${mark} `;
    lines.push(label + show(element).replaceAll("\n", `\n${" ".repeat(label.length)}`));
  }
  const left = elements.length - lines.length;
  return [...lines, ...(left > 0 ? [`… and ${counted(left, "more", "more")}`] : [])].join("\n");
}

/**
 * Shows the reply to FT.SEARCH as a list of keys with their fields. JSON is not escaped.
 *
 * @param {Record<string, Reply>} reply
 * @param {{left: number}} budget
 */
function searchResults({ total_results: total, results }, budget) {
  const field = (/** @type {Reply[]} */ [name, value]) =>
    `${shown(name)}: ${value === null ? "(nil)" : shown(value, 1000)}`;
  const result = (/** @type {Reply} */ it) => {
    const { id, extra_attributes: found } = fields(it);
    const pairs = found?.map ?? [];
    const lines = pairs.slice(0, Math.max(0, budget.left)).map(field);
    budget.left -= lines.length;
    return [quoted(id), ...lines, ...(lines.length < pairs.length ? ["…"] : [])].join("\n");
  };
  const heading = counted(total, "result");
  if (results.length === 0) return heading;
  const part = results.length < total ? `, ${results.length} returned` : "";
  return `${heading}${part}\n${numbered(results, ")", result, budget)}`;
}

/**
 * @param {Reply} reply
 * @param {{left: number}} budget
 * @returns {string}
 */
function shownWithin(reply, budget) {
  const show = (/** @type {Reply} */ it) => shownWithin(it, budget);
  if (reply === null) return "(nil)";
  if (typeof reply === "number") return `(integer) ${reply}`;
  if (typeof reply === "boolean") return `(${reply})`;
  if (Array.isArray(reply)) return numbered(reply, ")", show, budget);
  if (typeof reply === "string" || "base64" in reply)
    return quoted(reply, budget.left === ELEMENTS_MAX ? CHARACTERS_MAX : 1000);
  if (reply.map?.some((/** @type {Reply[]} */ [name]) => name?.status === "total_results"))
    return searchResults(fields(reply), budget);
  if ("map" in reply)
    return numbered(reply.map, "#", (pair) => pair.map(show).join(" => "), budget);
  const [[kind, value]] = Object.entries(reply);
  return kind === "status" ? String(value) : `(${kind}) ${value}`;
}

/**
 * @param {Reply} reply
 * @param {string} command The replies of some are reports, whose lines stay lines.
 */
export function shownReply(reply, command) {
  const isReport =
    /^(INFO|LOLWUT|CLIENT (LIST|INFO)|CLUSTER (INFO|NODES)|\w+ DOCTOR|LATENCY GRAPH)\b/i.test(
      command,
    );
  if (!isReport || typeof reply !== "string") return shownWithin(reply, { left: ELEMENTS_MAX });
  const text = reply.replaceAll("\r\n", "\n").trimEnd();
  return text.length > 10 * CHARACTERS_MAX ? `${text.slice(0, 10 * CHARACTERS_MAX)}…` : text;
}
