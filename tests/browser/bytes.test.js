// Tests that arbitrary bytes survive a round trip through escaping, quoting and URL encoding.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as bytes from "../../crates/http/web/bytes.js";
import { parseLine } from "../../crates/http/web/console/line.js";

/** Pieces that some step could treat as special. */
const PIECES = [..."\\\"' x%4a\n\r\t\0é€😀\ufeff\u202e\u0085"]
  .map((it) => [...Buffer.from(it)])
  .concat([[0xff], [0xc3], [0xe2, 0x82], [0xed, 0xa0, 0x80], [0xc0, 0x80]]);

test("all bytes come back from escapes, quotes and URLs", () => {
  for (const a of PIECES) {
    for (const b of PIECES) {
      for (const c of [...PIECES, []]) {
        const value = bytes.fromArray(Uint8Array.from([...a, ...b, ...c]));
        assert.deepEqual([...bytes.toArray(value)], [...a, ...b, ...c]);
        assert.deepEqual(bytes.unescaped(bytes.escaped(value)), value);
        assert.deepEqual(bytes.percentDecoded(bytes.percentEncoded(value)), value);
        assert.deepEqual(parseLine(bytes.commandLine(["SET", value, ""])), ["SET", value, ""]);
      }
    }
  }
});

test("keys that would look alike are shown differently", () => {
  const keys = ["a", "a ", '"a "', "a\u200b", "a\\xff", { base64: "Yf8=" }, "", '""'];
  assert.equal(new Set(keys.map((it) => bytes.shown(it).trim())).size, keys.length);
});

test("a line is split as redis-cli splits it", () => {
  assert.deepEqual(parseLine(` set "a b\\x41\\n" 'it\\'s \\n'  `), ["set", "a bA\n", "it's \\n"]);
  assert.deepEqual(parseLine("rpush l 10\u00a0kg"), ["rpush", "l", "10\u00a0kg"]);
  assert.deepEqual(parseLine(`echo a\\"b c" d'e f'`), ["echo", "a\\b c", "de f"]);
  for (const line of ['set "a', 'set "a"b', "set 'a"])
    assert.throws(() => parseLine(line), /quote/);
});
