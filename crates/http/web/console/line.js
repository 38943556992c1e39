// Splits a typed line into arguments, by the rules of redis-cli.

import { fromArray, toArray, unescaped } from "../bytes.js";

/** @param {string} line */
export function parseLine(line) {
  const word = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:\\'|[^'])*)'|([^\s"']+))(?=\s|$)/sy;
  /** @type {import("../bytes.js").Bytes[]} */
  const args = [];
  const end = line.trimEnd().length;
  while (word.lastIndex < end) {
    const match = word.exec(line);
    if (!match)
      throw new Error(
        "A quote is not closed, or stands inside an argument. Put the whole argument in quotes.",
      );
    const [, double, single, bare] = match;
    args.push(
      double === undefined
        ? fromArray(toArray(bare ?? single.replaceAll("\\'", "'")))
        : unescaped(double),
    );
  }
  return args;
}
