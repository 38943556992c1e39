// Numbers, sizes and times for people.

/** What stands for a figure that is not known. */
export const NONE = "–";

/** @param {number} number */
const rounded = (number) => String(Number(number.toPrecision(number >= 1000 ? 4 : 3)));

/**
 * @param {number | null | undefined} number
 * @param {[number, string][]} units Each with its size, the smallest first.
 */
function inUnits(number, units) {
  if (number === null || number === undefined) return NONE;
  const [size, name] = units.findLast(([size]) => number >= size) ?? units[0];
  return `${rounded(number / size)}${name}`;
}

/** @param {number | null | undefined} number */
export const count = (number) => number?.toLocaleString("en-US") ?? NONE;

/**
 * @param {number} number
 * @param {string} one
 */
export const counted = (number, one, many = `${one}s`) =>
  `${count(number)} ${number === 1 ? one : many}`;

/** @param {number | null | undefined} number */
export const short = (number) =>
  inUnits(number, [
    [1, ""],
    [1e3, "k"],
    [1e6, "M"],
    [1e9, "G"],
  ]);

/** @param {number | null | undefined} bytes */
export const size = (bytes) =>
  inUnits(bytes, [
    [1, " B"],
    [2 ** 10, " KiB"],
    [2 ** 20, " MiB"],
    [2 ** 30, " GiB"],
    [2 ** 40, " TiB"],
  ]);

/** @param {number | null | undefined} us */
export const micros = (us) =>
  inUnits(us, [
    [1, " µs"],
    [1e3, " ms"],
    [1e6, " s"],
  ]);

/**
 * In its two largest units.
 *
 * @param {number} ms
 */
export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  const parts = /** @type {const} */ ([
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ]);
  const first = parts.findIndex(([number]) => number > 0);
  if (first < 0) return "0 s";
  const largest = parts.slice(first, first + 2).filter(([number]) => number > 0);
  return largest.map((part) => part.join(" ")).join(" ");
}

/**
 * Reads a duration as the API's `ttl` does: seconds, or a number with a unit.
 *
 * @param {string} text
 */
export function parseDuration(text) {
  /** @type {Record<string, number>} */
  const units = { "": 1000, ms: 1, s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
  const [, number, unit] = /^(\d+) *(ms|s|min|m|h|d|)$/.exec(text.trim()) ?? [];
  const ms = Number(number) * units[unit];
  if (ms > 0 && Number.isSafeInteger(ms)) return ms;
  throw new Error("The TTL must be a whole number above zero, with a unit: 30s, 5m, 2h or 1d.");
}

/**
 * The local time, with the date unless it is today.
 *
 * @param {number} ms
 */
export function time(ms) {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  // Swedish has the order of ISO 8601.
  return isToday ? date.toLocaleTimeString("sv") : date.toLocaleString("sv");
}
