// Tests the dashboard against a sharded cluster, including a shard that has lost its quorum.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
import { startCluster } from "./nodes.js";
import { card, click, enter, sees, submit } from "./page.js";

test("shards show by machines, their keys can be browsed, and a lost one stands out", async (t) => {
  const [own, ...others] = await startCluster(t, ["--shards", "4"]);
  const page = await open(t, own.url, { failures: /status of (400|503)/ });
  const shards = card(page, "Shards");
  const second = shards.getByRole("row").filter({ hasText: "4096-8191" });
  // A change of leaders may refuse a write. They are in the shards 1, 2, 2, 3 and 4.
  for (const key of ["b", "c", "{c}2", "d", "a"])
    await until(`${key} is set`, () => own.run(["SET", key, "v"]).catch(() => null));
  await sees(card(page, "Keys"), /^5$/);
  await sees(shards, /4 shards: n1 leads \d, n2 leads \d, n3 leads \d\./);
  await sees(second, /^2$/);
  await sees(card(page, "Events"), / leads (all )?shard/);
  await checkLooks(page, "shards");

  await page.getByRole("link", { name: "Raft log" }).click();
  await page.getByRole("combobox", { name: "Shard" }).selectOption("2");
  await sees(page, "SET {c}2 v");
  await page.getByRole("link", { name: "Console" }).click();
  await until("all shards are counted", async () => (await enter(page, "DBSIZE")).endsWith("5"));
  assert.match(await enter(page, "MSET a 1 b 2"), /CROSSSLOT/);
  await page.goto(`${own.url}#/keys/0/d`);
  await sees(page, "{c}2");
  await click(page, "Rename");
  await submit(page, "Rename", { key: "a2" });
  await sees(page.getByRole("dialog"), "the old and new names must hash to the same slot");
  await page.keyboard.press("Escape");

  await page.getByRole("link", { name: "Cluster" }).click();
  for (const node of others) await node.kill();
  await sees(second, "down");
  for (const node of others) {
    rmSync(join(node.directory, "data/shards/2"), { recursive: true });
    node.start();
  }
  await sees(card(page, "State"), "in 1 of 4 shards");
  await sees(page.getByRole("alert"), "In shard 2, writes are refused");
  await sees(second, "waiting");
  await checkLooks(page, "shard-lost");
  await shards.getByRole("checkbox").check();
  await until("one shard is left", async () => (await shards.getByRole("row").count()) === 2);
  await sees(second, "no-leader");
});
