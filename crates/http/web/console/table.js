// Provides the console's autocompletion, hints and help, based on the reply to `COMMAND DOCS`.

import { fields, query } from "../api.js";

/** @import {Reply} from "../api.js" */

/**
 * @typedef {object} Documented
 * @property {string} name In capitals, with its subcommand.
 * @property {string} summary
 * @property {string} syntax Of the arguments.
 * @property {string[]} tokens The keywords among them.
 */

/** @typedef {{word: string, about: string}} Completion */

const COMPLETIONS_MAX = 8;

/** @param {Reply} reply A status or a string. */
const text = (reply) => String(reply?.status ?? reply ?? "");

/**
 * @param {Reply} reply
 * @returns {string}
 */
function syntaxOf(reply) {
  const { name, type, token, flags = [], arguments: parts = [] } = fields(reply);
  const has = (/** @type {string} */ flag) => flags.map(text).includes(flag);
  const inner = parts.map(syntaxOf).join(type === "oneof" ? " | " : " ");
  const value = type === "pure-token" ? "" : parts.length > 0 ? inner : name;
  const grouped = type === "oneof" && (!has("optional") || token) ? `<${value}>` : value;
  const one = [token, grouped].filter(Boolean).join(" ");
  const all = has("multiple") ? `${one} [${has("multiple_token") ? one : grouped} ...]` : one;
  return has("optional") ? `[${all}]` : all;
}

/**
 * @param {Reply} reply
 * @returns {string[]}
 */
function tokensOf(reply) {
  const { token, arguments: parts = [] } = fields(reply);
  return [...(token ? [token] : []), ...parts.flatMap(tokensOf)];
}

/**
 * @param {Reply} docs
 * @returns {Documented[]}
 */
const documented = (docs) =>
  Object.entries(fields(docs)).flatMap(([name, reply]) => {
    const { summary, subcommands, arguments: args = [] } = fields(reply);
    const own = {
      name: name.replace("|", " ").toUpperCase(),
      summary: text(summary),
      syntax: subcommands ? "subcommand" : args.map(syntaxOf).join(" "),
      tokens: [...new Set(args.flatMap(tokensOf))],
    };
    return [own, ...(subcommands ? documented(subcommands) : [])];
  });

export async function loadTable() {
  const [docs] = await query([["COMMAND", "DOCS"]]);
  return documented(docs).sort((a, b) => (a.name < b.name ? -1 : 1));
}

/**
 * The command that a line begins with.
 *
 * @param {Documented[]} table
 * @param {string} line
 */
export function commandOf(table, line) {
  const [first, second] = line.trim().toUpperCase().split(/\s+/, 2);
  return (
    table.find((it) => it.name === `${first} ${second}`) ?? table.find((it) => it.name === first)
  );
}

/**
 * The answer to `help`, which is not a command of the node.
 *
 * @param {Documented[]} table
 * @param {string} topic
 */
export function help(table, topic) {
  if (!topic)
    return "Type a Redis command. Press Tab to autocomplete, or type `help COMMAND` for its syntax.";
  const command = commandOf(table, topic);
  if (!command) throw new Error(`Unknown command: ${topic}`);
  const subcommands = table.filter((it) => it.name.startsWith(`${command.name} `));
  return (subcommands.length > 0 ? subcommands : [command])
    .map(({ name, syntax, summary }) => `${`${name} ${syntax}`.trim()}\n  ${summary}`)
    .join("\n");
}

/**
 * What the last word of a line could become.
 *
 * @param {Documented[]} table
 * @param {string} line
 * @returns {Completion[]}
 */
export function completions(table, line) {
  const words = line
    .toUpperCase()
    .replace(/^\s*(HELP\s+)?/, "")
    .split(/\s+/);
  const last = words.pop() ?? "";
  const before = words.map((it) => `${it} `).join("");
  const commands = table
    .filter(({ name }) => name.startsWith(before + last) && !name.includes(" ", before.length))
    .map(({ name, summary }) => ({ word: name.slice(before.length), about: summary }));
  if (commands.length > 0) return line.trim() ? commands.slice(0, COMPLETIONS_MAX) : [];
  const tokens = last && words.length > 0 ? (commandOf(table, before)?.tokens ?? []) : [];
  return tokens
    .filter((it) => it.startsWith(last) && it !== last)
    .map((word) => ({ word, about: "" }));
}
