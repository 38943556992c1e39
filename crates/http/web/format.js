// Formats numbers, sizes, durations and times for display, and parses durations.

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
 * In its largest units.
 *
 * @param {number} ms
 */
export function duration(ms, { units = 2 } = {}) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  const parts = /** @type {const} */ ([
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ]);
  const first = parts.findIndex(([number]) => number > 0);
  if (first < 0) return "0 s";
  const largest = parts.slice(first, first + units).filter(([number]) => number > 0);
  return largest.map((part) => part.join(" ")).join(" ");
}

/** The units in milliseconds, the largest first, as in `crates/api/src/duration.rs`. */
const UNITS = /** @type {const} */ ([
  [604_800_000n, "w|wk|weeks?"],
  [86_400_000n, "d|days?"],
  [3_600_000n, "h|hrs?|hours?"],
  [60_000n, "m|mins?|minutes?"],
  [1000n, "s|secs?|seconds?"],
  [1n, "ms|msec|milliseconds?"],
]);
const NUMBER = "(\\d+)(?:\\.(\\d+))?";
/** Each unit at most once, and in that order: `1m30m` is a typo. */
const DURATION = new RegExp(
  `^${UNITS.map(([, names]) => `(?:${NUMBER}\\s*(?:${names})\\s*)?`).join("")}$`,
  "i",
);
/** A hundred years. */
const LONGEST_MS = 100n * 365n * 86_400_000n;

/**
 * Reads a duration as the API's `ttl` does: seconds, or numbers with units.
 *
 * @param {string} text
 * @returns {number} Milliseconds.
 */
export function parseDuration(text) {
  if (/\d\s*M(?![a-zA-Z])/.test(text)) {
    throw new Error("The unit M could mean minutes or months. Use m for minutes or d for days.");
  }
  const found = DURATION.exec(text.trim().replace(/^[\d.]+$/, "$&s"));
  let ms = 0n;
  for (const [at, [unit]] of UNITS.entries()) {
    const [whole = "0", decimals = ""] = found?.slice(2 * at + 1) ?? [];
    const [scaled, scale] = [BigInt(whole + decimals) * unit, 10n ** BigInt(decimals.length)];
    if (scaled % scale !== 0n) throw new Error("The TTL must be a whole number of milliseconds.");
    ms += scaled / scale;
  }
  if (ms > 0n && ms <= LONGEST_MS) return Number(ms);
  throw new Error(
    "The TTL must be a positive duration of at most 100 years, such as 30m, 1.5h or 1h30m.",
  );
}

/**
 * Formats the ID of a lease in hexadecimal, as etcdctl prints and reads it.
 *
 * @param {string} id In decimal, as in the API.
 */
export const leaseId = (id) =>
  BigInt(id)
    .toString(16)
    .replace(/\w+/, (digits) => digits.padStart(16, "0"));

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
