// Tests the value viewer's decoders and format detection, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { positionInScore, timeInId } from "../../crates/http/web/keys/numbers.js";
import { decompressed, FORMS, formOf } from "../../crates/http/web/value/forms.js";
import { unpacked } from "../../crates/http/web/value/msgpack.js";

/** @param {string} digits */
const hex = (digits) => Uint8Array.from(Buffer.from(digits.replaceAll(" ", ""), "hex"));

/** Each tag of MessagePack that is not part of a range, and the ends of the ranges. */
const PACKED = `
  7f = 127; e0 = -32; ff = -1; c0 = null; c2 = false; c3 = true; a0 = ""; 90 = []; 80 = {};
  cc ff = 255; cd 0100 = 256; ce 00010000 = 65536; cf ffffffffffffffff = 18446744073709551615;
  d0 80 = -128; d1 ff00 = -256; d2 00000001 = 1; d3 8000000000000000 = -9223372036854775808;
  ca 3fc00000 = 1.5; cb 3fb999999999999a = 0.1;
  a3 22ff0a = "\\"\\xff\\n"; d9 02 c3a9 = "é"; da 0001 61 = "a"; db 00000001 61 = "a";
  c4 01 ff = binary(ff); c5 0001 00 = binary(00); c6 00000000 = binary();
  d4 01 aa = extension(1, aa); d5 ff aabb = extension(-1, aabb); c8 0001 02 aa = extension(2, aa);
  c9 00000001 02 aa = extension(2, aa); d8 03 ${"ab".repeat(16)} = extension(3, ${"ab".repeat(16)});
  d6 ff 6553f100 = timestamp(2023-11-14T22:13:20Z);
  d7 ff 773594006553f100 = timestamp(2023-11-14T22:13:20.5Z);
  c7 0c ff 00000001 ffffffffffffffff = timestamp(1969-12-31T23:59:59.000000001Z);
  dc 0002 01 02 = [ 1, 2 ]; dd 00000001 01 = [ 1 ]; de 0001 01 02 = { 1: 2 };
  df 00000001 a161 91c0 = { "a": [ null ] }`
  .split(";")
  .map((it) => it.trim().split(" = "));

test("each type of MessagePack is read exactly, and refused if a byte is missing or too many", () => {
  for (const [digits, text] of PACKED) {
    assert.equal(unpacked(hex(digits)).replace(/\s+/g, " "), text);
    assert.throws(() => unpacked(hex(digits).slice(0, -1)), /ends too early/);
    assert.throws(() => unpacked(hex(`${digits}00`)), /trailing bytes/);
  }
});

test("MessagePack that is too deep, too long or lies about its length is refused", () => {
  assert.match(unpacked(hex(`${"91".repeat(32)}07`)), /7/);
  assert.throws(() => unpacked(hex(`${"91".repeat(33)}07`)), /32 levels/);
  assert.throws(() => unpacked(hex(`dd ffffffff ${"00".repeat(50_000)}`)), /too many/);
  assert.throws(() => unpacked(hex("db ffffffff 61")), /ends too early/);
  assert.match(FORMS.MessagePack(hex("c1")).note, /unused tag/);
});

test("gzip is decompressed up to a limit, and damage is named", async () => {
  const small = gzipSync("hello");
  assert.equal(String(Buffer.from((await decompressed(small)).array)), "hello");
  assert.match((await decompressed(small.subarray(0, -3))).note, /damaged or incomplete/);
  const bomb = await decompressed(gzipSync(Buffer.alloc(20 * 2 ** 20)));
  assert.equal(bomb.array.length, 512 * 1024);
  assert.match(bomb.note, /Only the first 512 KiB/);
});

test("the form of a value is guessed from its bytes", () => {
  const forms = [
    "",
    "37",
    "610d0a",
    "c3a9".repeat(600),
    `61${"c3a9".repeat(600)}`,
    "9101",
    "9201",
    "6100",
  ];
  assert.equal(
    forms.map((it) => formOf(hex(it))).join(),
    "Text,Text,Text,Text,Text,MessagePack,Hex,Hex",
  );
});

test("hex has offsets and letters, and a limit", () => {
  assert.deepEqual(FORMS.Hex(hex(`${"41".repeat(16)}ff`)).text.split("\n"), [
    "00000000  41 41 41 41 41 41 41 41  41 41 41 41 41 41 41 41  |AAAAAAAAAAAAAAAA|",
    "00000010  ff                                                |.|",
  ]);
  assert.equal(FORMS.Hex(new Uint8Array(100_000)).text.split("\n").length, 4096);
});

test("only numbers that could be a position or a time are shown as one", () => {
  assert.equal(
    positionInScore("3479099956230698")
      ?.map((it) => it.toFixed(6))
      .join(),
    "13.361389,38.115556",
  );
  for (const score of ["7", "1700000000000", "inf", "3479099956230698.5", "7e15"]) {
    assert.equal(positionInScore(score), null);
  }
  assert.deepEqual(["1700000000000-3", "5-1"].map(timeInId), [1_700_000_000_000, null]);
});
