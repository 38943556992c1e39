// Detects a value's format, decompresses gzip, and formats bytes as text, JSON, hex or MessagePack.

import { escaped, fromArray, isText } from "../bytes.js";
import { size } from "../format.js";
import { unpacked } from "./msgpack.js";

/** @typedef {"Text" | "Hex" | "MessagePack"} Form */
/** @typedef {{text: string, note: string}} Reading */

/** A browser needs too long to lay out more. */
export const SHOWN_BYTES_MAX = 512 * 1024;
const HEX_BYTES_MAX = 64 * 1024;
/** Deflate expands a byte to at most about a thousand, so one piece can't be a bomb. */
const GZIP_PIECE_BYTES = 1024;

/**
 * JSON with line breaks, or `null` for other text. It works on the tokens, because `JSON.parse`
 * rounds large numbers.
 *
 * @param {string} text
 */
export function indented(text) {
  try {
    if (!/^[[{]/.test(text) || text.includes("\n")) return null;
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newLine();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newLine() + token;
    }
    return token === "," ? `,${newLine()}` : token === ":" ? ": " : token.trim();
  });
}

/**
 * As `hexdump -C` prints it.
 *
 * @param {Uint8Array} array
 */
function hexLines(array) {
  const lines = [];
  for (let at = 0; at < array.length; at += 16) {
    const row = [...array.subarray(at, at + 16)];
    const digits = row.map(
      (it, column) => (column === 8 ? " " : "") + it.toString(16).padStart(2, "0"),
    );
    const letters = row.map((it) => (it >= 0x20 && it < 0x7f ? String.fromCharCode(it) : "."));
    lines.push(
      `${at.toString(16).padStart(8, "0")}  ${digits.join(" ").padEnd(48)}  |${letters.join("")}|`,
    );
  }
  return lines.join("\n");
}

/** @type {Record<Form, (array: Uint8Array) => Reading>} */
export const FORMS = {
  Text(array) {
    const bytes = fromArray(array);
    if (!isText(bytes)) return { text: escaped(bytes), note: "Non-printable bytes are escaped." };
    const json = indented(bytes);
    return json ? { text: json, note: "JSON, formatted for display." } : { text: bytes, note: "" };
  },
  Hex: (array) => ({
    text: hexLines(array.subarray(0, HEX_BYTES_MAX)),
    note:
      array.length > HEX_BYTES_MAX
        ? `The hex view shows only the first ${size(HEX_BYTES_MAX)}.`
        : "",
  }),
  MessagePack(array) {
    try {
      return { text: unpacked(array), note: "" };
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      return { text: "", note: `This value cannot be decoded as MessagePack: ${message}.` };
    }
  },
};

/**
 * The form that most likely fits.
 *
 * @param {Uint8Array} array
 * @returns {Form}
 */
export function formOf(array) {
  // Almost any short value is some scalar of MessagePack, so only maps and arrays count.
  const isCollection = array[0] >> 5 === 0b100 || array[0] >> 2 === 0b110111;
  if (isCollection && FORMS.MessagePack(array).text) return "MessagePack";
  // With `stream`, a character that is cut in two at the end is no error.
  const start = new TextDecoder().decode(array.subarray(0, 1024), { stream: true });
  return /[\0\ufffd]/.test(start) ? "Hex" : "Text";
}

/** @param {Uint8Array} array */
export const isGzip = (array) => array[0] === 0x1f && array[1] === 0x8b && array[2] === 8;

/**
 * Decompresses gzip or zlib ("deflate") data, up to the limit or to the first damage.
 *
 * @param {Uint8Array} array
 * @param {"gzip" | "deflate"} format
 * @returns {Promise<{array: Uint8Array, note: string, isComplete?: boolean}>}
 */
export async function decompressed(array, format = "gzip") {
  let read = 0;
  const pieces = new ReadableStream({
    pull(stream) {
      if (read >= array.length) return stream.close();
      stream.enqueue(array.slice(read, read + GZIP_PIECE_BYTES));
      read += GZIP_PIECE_BYTES;
    },
  });
  const reader = pieces.pipeThrough(new DecompressionStream(format)).getReader();
  const output = new Uint8Array(SHOWN_BYTES_MAX);
  let length = 0;
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      output.set(next.value.subarray(0, output.length - length), length);
      length += next.value.length;
      if (length > output.length) {
        // Damage in the part that is not shown does not matter.
        await Promise.allSettled([reader.cancel()]);
        return { array: output, note: `Only the first ${size(output.length)} are decompressed.` };
      }
    }
    return {
      array: output.slice(0, length),
      note: `Decompressed to ${size(length)}.`,
      isComplete: true,
    };
  } catch {
    return { array: output.slice(0, length), note: `The ${format} data is damaged or incomplete.` };
  }
}
