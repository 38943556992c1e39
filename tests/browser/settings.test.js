// Tests that the Settings view highlights differences and changes a setting on all members.

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { startCluster } from "./nodes.js";
import { card, click, confirm, sees, submit } from "./page.js";

test("a setting that differs is marked, and is changed on all members", async (t) => {
  const [first, second, third] = await startCluster(t);
  await second.run(["CONFIG", "SET", "maxclients", "77"]);
  const page = await open(t, first.url, { failures: /status of 409/ });
  await page.getByRole("link", { name: "Settings" }).click();
  const rows = card(page, "Settings of all members").getByRole("row");
  const row = rows.filter({ hasText: "max-connections" });
  await sees(row, "differs");
  await sees(row, "after a restart: 10000");
  await checkLooks(page, "settings");

  await click(page, "Change: max-connections");
  await submit(page, "Change", { value: "many" });
  await sees(page.getByRole("dialog"), /Nothing was changed.*must be a number/);
  await checkLooks(page, "settings-refused");
  await confirm(page, "Change", { value: "88" });
  await sees(row, "quorate config set");
  for (const node of [first, second, third]) {
    /** @type {{settings: {name: string, value: string}[]}} */
    const { settings } = await node.ask("v1/settings");
    assert.equal(settings.find((it) => it.name === "max-connections")?.value, "88");
  }
});
