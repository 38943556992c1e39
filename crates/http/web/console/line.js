// Splits a command line into arguments, using the quoting rules of redis-cli.

import { fromArray, toArray, unescaped } from "../bytes.js";

/** @param {string} line */
export function parseLine(line) {
  // Only ASCII's blanks separate arguments: a no-break space belongs to its word.
  const word =
    /[ \t]*(?=[^ \t])([^ \t"']*)(?:"((?:[^"\\]|\\.)*)"|'((?:\\'|[^'])*)')?(?:[ \t]+|$)/sy;
  /** @type {import("../bytes.js").Bytes[]} */
  const args = [];
  while (word.lastIndex < line.length) {
    const match = word.exec(line);
    if (!match)
      throw new Error(
        "A quote is not closed, or text follows the closing quote. Quote the whole argument.",
      );
    const [, bare, double, single = ""] = match;
    args.push(
      double === undefined
        ? fromArray(toArray(bare + single.replaceAll("\\'", "'")))
        : unescaped(bare.replaceAll("\\", "\\\\") + double),
    );
  }
  return args;
}
