// Decodes MessagePack into indented text, using JSON notation for the types that JSON supports.

import { fromArray, quoted } from "../bytes.js";

const DEPTH_MAX = 32;
/** One byte can become an indented line, so the input's size alone is no good limit. */
const ELEMENTS_MAX = 50_000;

class Reader {
  at = 0;
  elements = 0;

  /** @param {Uint8Array} array */
  constructor(array) {
    this.array = array;
  }

  /** @param {number} length */
  take(length) {
    if (length > this.array.length - this.at) throw new Error("it ends too early");
    this.at += length;
    return this.array.subarray(this.at - length, this.at);
  }

  /** @param {number} length */
  length = (length) => Number(unsigned(this.take(length)));

  /** @param {number} length */
  string = (length) => quoted(fromArray(this.take(length)), length);

  /** @param {4 | 8} length */
  float(length) {
    const view = new DataView(this.take(length).slice().buffer);
    return String(length === 4 ? Number(view.getFloat32(0).toPrecision(9)) : view.getFloat64(0));
  }

  /** @param {number} length */
  extension(length) {
    const [type, data] = [signed(this.take(1)), this.take(length)];
    return (type === -1n && timestamp(data)) || `extension(${type}, ${hex(data)})`;
  }

  /**
   * @param {"[]" | "{}"} brackets
   * @param {number} length
   * @param {number} depth
   */
  collection(brackets, length, depth) {
    if (depth >= DEPTH_MAX) throw new Error(`it is nested more than ${DEPTH_MAX} levels deep`);
    const indent = `\n${"  ".repeat(depth)}`;
    const lines = [];
    // The length is not trusted, so nothing is reserved for it.
    while (lines.length < length) {
      const first = this.value(depth + 1);
      lines.push(`${indent}  ${brackets === "{}" ? `${first}: ${this.value(depth + 1)}` : first}`);
    }
    return length === 0 ? brackets : brackets[0] + lines.join(",") + indent + brackets[1];
  }

  /**
   * @param {number} depth
   * @returns {string}
   */
  value(depth) {
    if (++this.elements > ELEMENTS_MAX) throw new Error("it has too many elements");
    const [tag] = this.take(1);
    /** Within a family of tags, each size is twice the one before. */
    const sized = (/** @type {number} */ first, smallest = 1) => smallest << (tag - first);
    if (tag < 0x80) return String(tag);
    if (tag < 0x90) return this.collection("{}", tag - 0x80, depth);
    if (tag < 0xa0) return this.collection("[]", tag - 0x90, depth);
    if (tag < 0xc0) return this.string(tag - 0xa0);
    if (tag === 0xc1) throw new Error("it contains the unused tag 0xc1");
    if (tag < 0xc4) return tag === 0xc0 ? "null" : String(tag === 0xc3);
    if (tag < 0xc7) return `binary(${hex(this.take(this.length(sized(0xc4))))})`;
    if (tag < 0xca) return this.extension(this.length(sized(0xc7)));
    if (tag < 0xcc) return this.float(tag === 0xca ? 4 : 8);
    if (tag < 0xd0) return String(unsigned(this.take(sized(0xcc))));
    if (tag < 0xd4) return String(signed(this.take(sized(0xd0))));
    if (tag < 0xd9) return this.extension(sized(0xd4));
    if (tag < 0xdc) return this.string(this.length(sized(0xd9)));
    if (tag < 0xde) return this.collection("[]", this.length(sized(0xdc, 2)), depth);
    if (tag < 0xe0) return this.collection("{}", this.length(sized(0xde, 2)), depth);
    return String(tag - 0x100);
  }
}

/** @param {Uint8Array} array */
const hex = (array) => Array.from(array, (it) => it.toString(16).padStart(2, "0")).join("");
/** @param {Uint8Array} array */
const unsigned = (array) => BigInt(`0x0${hex(array)}`);
/** @param {Uint8Array} array */
const signed = (array) => BigInt.asIntN(8 * array.length, unsigned(array));

/**
 * `null` if the data has none of the three forms, or is beyond the years of a `Date`.
 *
 * @param {Uint8Array} data
 */
function timestamp(data) {
  if (![4, 8, 12].includes(data.length)) return null;
  const [seconds, nanoseconds] =
    data.length === 12
      ? [signed(data.subarray(4)), unsigned(data.subarray(0, 4))]
      : [BigInt.asUintN(34, unsigned(data)), unsigned(data) >> 34n];
  const text = new Date(Number(seconds) * 1000).toJSON();
  const fraction = `.${String(nanoseconds).padStart(9, "0")}`.replace(/\.?0+$/, "");
  return text && `timestamp(${text.replace(".000", fraction)})`;
}

/**
 * Throws unless the bytes are exactly one value, within the limits.
 *
 * @param {Uint8Array} array
 */
export function unpacked(array) {
  const reader = new Reader(array);
  const text = reader.value(0);
  if (reader.at < array.length) throw new Error("it has trailing bytes");
  return text;
}
