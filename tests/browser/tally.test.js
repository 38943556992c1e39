// Tests the aggregation of key counts and sizes by folder, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folderOf } from "../../crates/http/web/keys/folder.js";
import { Tally } from "../../crates/http/web/memory/tally.js";

test("a folder ends at the first whole separator after the prefix", () => {
  assert.equal(folderOf("é::a:b::c", "é::", "::"), "é::a:b::");
  assert.deepEqual(folderOf({ base64: "/zph" }, "", ":"), { base64: "/zo=" });
  assert.equal(folderOf("a:b", "a:", ":"), null);
  assert.equal(folderOf("a:b", "", ""), null);
});

test("large folders are found before and after more small ones than are kept", () => {
  const tally = new Tally("", ":");
  tally.add("a:1", 500);
  for (let at = 0; at < 10_500; at++) tally.add(`b${at}:1`, 1);
  for (const key of ["c:1", "c:2", "c:2", "d"]) tally.add(key, 100);
  const { folders, rest } = tally.rows();
  assert.ok(tally.folders.size < 1000);
  assert.deepEqual(folders.slice(0, 2), [
    { name: "a:", keys: 1, bytes: 500 },
    { name: "c:", keys: 3, bytes: 300 },
  ]);
  assert.deepEqual(rest, { name: null, keys: 10_453, bytes: 10_552 });
  assert.equal(
    tally.largest
      .slice(0, 5)
      .map((it) => it.key)
      .join(),
    "a:1,c:1,c:2,d,b0:1",
  );
});
