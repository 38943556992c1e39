// Formats a Redis reply as `redis-cli -3` does, except that UTF-8 text is not escaped.

import { quoted } from "../bytes.js";
import { counted } from "../format.js";

/** @import {Reply} from "../api.js" */

/** More would make the page slow. */
const ELEMENTS_MAX = 1000;
const CHARACTERS_MAX = 20_000;

/** The text for an empty container, by the mark that follows the numbers of its elements. */
const EMPTY = { ")": "(empty array)", "~": "(empty set)", "#": "(empty hash)" };

/** @param {string} report Its lines stay lines. */
function shownReport(report) {
  const text = report.replaceAll("\r\n", "\n").trimEnd();
  return text.length > 10 * CHARACTERS_MAX ? `${text.slice(0, 10 * CHARACTERS_MAX)}…` : text;
}

/**
 * @param {Reply[]} elements
 * @param {keyof typeof EMPTY} mark
 * @param {(element: Reply) => string} show
 * @param {{left: number}} budget
 */
function numbered(elements, mark, show, budget) {
  if (elements.length === 0) return EMPTY[mark];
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
 * Whether the value of a map's entry starts on a new line.
 *
 * @param {Reply} reply
 * @returns {boolean}
 */
function isMultiline(reply) {
  const values = Array.isArray(reply)
    ? reply
    : (reply?.set ?? (reply?.map ?? []).map((/** @type {Reply[]} */ it) => it[1]));
  return values.length > 1 || values.some(isMultiline);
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
  if ("set" in reply) return numbered(reply.set, "~", show, budget);
  if ("big_number" in reply) return `(big number) ${reply.big_number}`;
  if ("verbatim" in reply)
    return typeof reply.verbatim === "string" ? shownReport(reply.verbatim) : show(reply.verbatim);
  const entry = (/** @type {Reply[]} */ [name, value]) =>
    `${show(name)} => ${isMultiline(value) ? "\n" : ""}${show(value)}`;
  if ("map" in reply) return numbered(reply.map, "#", entry, budget);
  const [[kind, value]] = Object.entries(reply);
  return kind === "status" ? String(value) : `(${kind}) ${value}`;
}

/** @param {Reply} reply */
export const shownReply = (reply) => shownWithin(reply, { left: ELEMENTS_MAX });
