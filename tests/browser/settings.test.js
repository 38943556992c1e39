// Tests that the Settings view highlights differences and changes a setting on all members.

import assert from "node:assert/strict";
import { test } from "node:test";
import { readable } from "../../crates/http/web/settings.js";
import { checkLooks, open } from "./browser.js";
import { Node, startCluster } from "./nodes.js";
import { card, click, confirm, sees, submit } from "./page.js";

test("a setting that differs is marked, and is changed on all members", async (t) => {
  const [first, second, third] = await startCluster(t);
  await second.run(["CONFIG", "SET", "maxclients", "77"]);
  const page = await open(t, first.url, { failures: /status of 409/ });
  await page.getByRole("link", { name: "Settings" }).click();
  const rows = card(page, "Settings of all members").getByRole("row");
  const row = rows.filter({ hasText: "max-connections" });
  await sees(row, "differs");
  await sees(row, "after a restart: 10,000");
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

test("sizes and times have readable units, and other values are unchanged", () => {
  for (const [name, value, expected] of [
    ["max-memory", "6170297kb", "5.88 GiB"],
    ["history-size", "70000", "68.4 KiB"],
    ["slowlog-log-slower-than", "10000", "10 ms"],
    ["slowlog-log-slower-than", "-1", "-1"],
    ["tcp-keepalive", "300", "5 min"],
    ["id", "1024kb", "1024kb"],
    ["zone", "", "not set"],
  ]) {
    assert.equal(readable(name, value), expected);
  }
});

test("every setting has an explanation, which the search includes", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  for (const { name, description } of (await node.ask("v1/settings")).settings) {
    assert.ok(description, `${name} has no description`);
  }
  const page = await open(t, `${node.url}#/settings`);
  await page.getByRole("searchbox").fill("Client-side caching");
  await sees(page.locator("tbody tr").first(), "tracking-table-max-keys");
});

test("Force never applies a refused value that is no longer in the field", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  await node.run(["SETRANGE", "large", 3_000_000, "x"]);
  const page = await open(t, `${node.url}#/settings`, { failures: /status of 409/ });
  const dialog = page.getByRole("dialog");
  const force = dialog.getByRole("button", { name: "Force" });
  await click(page, "Change: max-memory");
  await submit(page, "Change", { value: "2mb" });
  await force.waitFor();
  await dialog.locator('[name="value"]').fill("200mb");
  await force.waitFor({ state: "detached" });
  await confirm(page, "Change");
  assert.match(JSON.stringify(await node.run(["CONFIG", "GET", "maxmemory"])), /"209715200"/);

  await click(page, "Change: max-memory");
  await submit(page, "Change", { value: "1mb" });
  await confirm(page, "Force");
  assert.match(JSON.stringify(await node.run(["CONFIG", "GET", "maxmemory"])), /"1048576"/);
});

test("a setting that reaches two of three members names the changed members", async (t) => {
  const [first, second, third] = await startCluster(t);
  const page = await open(t, `${first.url}#/settings`, { failures: /status of 503/ });
  await click(page, "Change: max-connections");
  await third.kill();
  await submit(page, "Change", { value: "88" });
  const dialog = page.getByRole("dialog");
  await sees(dialog, `The setting was changed on ${[first.id, second.id].sort().join(", ")}.`);
  assert.doesNotMatch(await dialog.innerText(), /Nothing was changed/);
  await checkLooks(page, "settings-partial");
});
