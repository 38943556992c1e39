// Converts binary keys and values to text for display, editing and URLs, and parses that text back
// into the original bytes.

/** @typedef {string | {base64: string}} Bytes A string if they are UTF-8, as in the API. */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Characters that are invisible, or change the direction of the text around them. */
const HIDDEN = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/u;
/** @type {Record<string, string>} */
const ESCAPES = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\b": "\\b", "\x07": "\\a" };
/** @type {Record<string, string>} */
const UNESCAPES = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** @param {Bytes} bytes */
export function toArray(bytes) {
  if (typeof bytes === "string") return encoder.encode(bytes);
  const binary = atob(bytes.base64);
  // `Uint8Array.from` would first make a list of all characters, and a value may have 32 MiB.
  return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
}

/** @param {Uint8Array} array */
function decoded(array) {
  try {
    return decoder.decode(array);
  } catch {
    return null;
  }
}

/**
 * @param {Uint8Array} array
 * @returns {Bytes}
 */
export function fromArray(array) {
  const binary = () => Array.from(array, (it) => String.fromCharCode(it)).join("");
  return decoded(array) ?? { base64: btoa(binary()) };
}

/** @param {number} byte */
const hex = (byte) => byte.toString(16).padStart(2, "0");

/**
 * For a URL. Equal bytes give equal text, so this also serves to compare them.
 *
 * @param {Bytes} bytes
 */
export function percentEncoded(bytes) {
  const one = (/** @type {number} */ byte) => {
    const character = String.fromCharCode(byte);
    return /[\w:.-]/.test(character) ? character : `%${hex(byte)}`;
  };
  return Array.from(toArray(bytes), one).join("");
}

/**
 * Replaces each match of `pattern` in `text` by the bytes that `replace` gives for it.
 *
 * @param {string} text
 * @param {RegExp} pattern One group, around everything.
 * @param {(match: string) => Iterable<number>} replace
 */
function expanded(text, pattern, replace) {
  const parts = text.split(pattern);
  const bytes = parts.flatMap((it, index) => [...(index % 2 ? replace(it) : encoder.encode(it))]);
  return fromArray(Uint8Array.from(bytes));
}

/** @param {string} text */
export function percentDecoded(text) {
  return expanded(text, /(%[\da-f]{2})/i, (it) => [Number.parseInt(it.slice(1), 16)]);
}

/**
 * Reads redis-cli's escapes.
 *
 * @param {string} text
 */
export function unescaped(text) {
  return expanded(text, /(\\x[\da-fA-F]{2}|\\.)/su, (it) =>
    /^\\x../.test(it)
      ? [Number.parseInt(it.slice(2), 16)]
      : encoder.encode(UNESCAPES[it.slice(1)] ?? it.slice(1)),
  );
}

/**
 * Writes redis-cli's escapes, but leaves the letters of all languages as they are.
 *
 * @param {Bytes} bytes
 */
export function escaped(bytes) {
  const array = toArray(bytes);
  let text = "";
  for (let at = 0; at < array.length;) {
    const first = array[at];
    const length = first < 0xc2 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    const character =
      first < 0x80 ? String.fromCharCode(first) : decodedCharacter(array.subarray(at, at + length));
    const isShown = character !== null && !HIDDEN.test(character);
    text += ESCAPES[character ?? ""] ?? (isShown ? character : `\\x${hex(first)}`);
    at += isShown ? length : 1;
  }
  return text;
}

/**
 * Looks at the bytes first, because a failure of the decoder is slow, and binary data has many.
 *
 * @param {Uint8Array} array
 */
function decodedCharacter(array) {
  const continues = array.length > 1 && array.subarray(1).every((it) => it >> 6 === 2);
  return continues ? decoded(array) : null;
}

/**
 * Whether a text area shows these bytes and gives them back unchanged.
 *
 * @param {Bytes} bytes
 * @returns {bytes is string}
 */
export function isText(bytes) {
  return typeof bytes === "string" && !HIDDEN.test(bytes.replace(/[\n\t]/g, ""));
}

/**
 * The first `max` characters or bytes, and whether there are more.
 *
 * @param {Bytes} bytes
 * @param {number} max
 * @returns {[Bytes, boolean]}
 */
function beginning(bytes, max) {
  if (typeof bytes === "string") {
    return bytes.length > max
      ? [bytes.slice(0, max).replace(/[\ud800-\udbff]$/, ""), true]
      : [bytes, false];
  }
  const length = Math.ceil(max / 3) * 4;
  return [{ base64: bytes.base64.slice(0, length) }, bytes.base64.length > length];
}

/**
 * In double quotes, as redis-cli shows and reads them.
 *
 * @param {Bytes} bytes
 */
export function quoted(bytes, max = 300) {
  const [part, isCut] = beginning(bytes, max);
  return `"${escaped(part).replaceAll('"', '\\"')}"${isCut ? "…" : ""}`;
}

/**
 * One line for a list or a table. It has quotes only where it could be misread without them.
 *
 * @param {Bytes} bytes
 */
export function shown(bytes, max = 300) {
  const [part, isCut] = beginning(bytes, max);
  const isPlain = typeof part === "string" && !HIDDEN.test(part) && !/^$|^[\s"]|\s$/.test(part);
  return isPlain ? `${part}${isCut ? "…" : ""}` : quoted(bytes, max);
}

/**
 * Interprets the text of a search field. A name finds itself in the form in which `shown` displays
 * it: only `*` is a wildcard, and escapes apply only between double quotes.
 *
 * @param {string} text
 * @returns {{prefix: Bytes, glob: Bytes, hasWildcard: boolean}} `glob` is the pattern for SCAN.
 */
export function parseSearch(text, { hasPatterns = true } = {}) {
  const inner = /^"(.*)"$/s.exec(text)?.[1];
  const parts = inner === undefined ? (hasPatterns ? text.split("*") : [text]) : [unescaped(inner)];
  const [star, backslash, ...others] = encoder.encode("*\\?[");
  const literal = (/** @type {number} */ byte) =>
    [star, backslash, ...others].includes(byte) ? [backslash, byte] : [byte];
  const glob = parts.flatMap((part) => [...[...toArray(part)].flatMap(literal), star]);
  const hasWildcard = parts.length > 1;
  if (hasWildcard) glob.pop();
  return { prefix: parts[0], glob: fromArray(Uint8Array.from(glob)), hasWildcard };
}

/**
 * A command as it would be typed.
 *
 * @param {Bytes[]} args
 */
export function commandLine(args) {
  const word = (/** @type {Bytes} */ it) =>
    typeof it === "string" && !/[\s"']/.test(it) ? shown(it) : quoted(it);
  return args.map(word).join(" ");
}
