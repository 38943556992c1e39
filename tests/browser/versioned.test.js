// Tests the Versioned keys and Leases views, including live changes, key history and locks.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, click, confirm, sees, submit } from "./page.js";

const node = await new Node({ after }, "n1", ["--bootstrap"]).start().answers("readyz");
const run = (/** @type {object[]} */ ...operations) =>
  node.ask("v1/versioned/txn", { method: "POST", body: `{"then":${JSON.stringify(operations)}}` });
const put = (/** @type {unknown} */ key, value = "on") => ({ put: { key, value } });

test("changes appear once and as text, also those while the node was away", async (t) => {
  // More than a page of keys, with some beyond the point to which the tree skips.
  const beyond = (/** @type {number} */ at) => ({
    base64: Buffer.from(`flags/${"\xff".repeat(9)}${at}`, "latin1").toString("base64"),
  });
  await run(...Array.from({ length: 120 }, (_, at) => put(`flags/${at}`)));
  await run(...Array.from({ length: 120 }, (_, at) => put(beyond(at))));
  await run(put("app/db", "postgres://db1"), put("app/replicas", "3"), put("flags0"));

  const failures = /ERR_CONNECTION|ERR_INCOMPLETE|ERR_EMPTY|status of 503/;
  const page = await open(t, `${node.url}#/versioned`, { failures });
  const [keys, changes] = [card(page, "All keys"), card(page, "Changes")];
  await sees(changes, "243 keys at revision 4");
  await sees(keys, "flags0");
  assert.deepEqual(await keys.getByRole("treeitem").allInnerTexts(), ["app/", "flags/", "flags0"]);
  await page.getByRole("searchbox").fill("app/");
  await sees(changes, "2 keys at revision 4");
  await sees(changes, "Live");

  const markup = "<img src=x onerror=alert(1)>";
  await run(put(`app/${markup}`, markup), { delete: { key: "app/replicas" } }, put("other"));
  await sees(changes, markup);
  await sees(keys, markup);

  await node.kill();
  await sees(changes, "Not connected");
  await node.start().answers("readyz");
  await run(put("app/db", "postgres://db2"));
  await sees(changes, "postgres://db2");
  const changed = await changes.locator("tbody td:nth-child(4)").allInnerTexts();
  assert.deepEqual(changed, ["app/db", `app/${markup}`, "app/replicas"]);
  await changes.getByRole("link", { name: "app/db" }).click();
  await sees(card(page, "History"), "postgres://db1");
  await checkLooks(page, "versioned");
});

test("a key is restored from its history, keeps its lease, and goes with it", async (t) => {
  // Above 2^53, as etcd's clients get them.
  const lease = "7587869753155676421";
  await node.run(
    ["VKV.LEASE", "GRANT", 3600, "ID", lease],
    ...[255, 1, 2].map((id) => ["VKV.LEASE", "GRANT", 3600, "ID", id]),
  );
  await node.ask(`v1/versioned/locks/report?lease=${lease}`, { method: "POST" });
  // The holder is not among the first by name.
  for (const id of [255, 1, 2])
    await node.run(["VKV.PUT", `report/${id.toString(16)}`, "", "LEASE", id]);
  const page = await open(t, `${node.url}#/versioned`, { failures: /status of 404/ });
  await click(page, "New key");
  await submit(page, "Create", { key: "report/ff", value: "v1" });
  await sees(page.getByRole("dialog"), "already exists");
  await confirm(page, "Create", { key: "job/k" });
  await click(page, "Edit");
  const revisions = [];
  for (let version = 2; version <= 14; version++) {
    revisions[version] = (
      await node.run(["VKV.PUT", "job/k", `v${version}`, "LEASE", lease])
    ).map[0][1];
  }
  await node.run(["VKV.COMPACT", revisions[2]]);
  await submit(page, "Save", { value: "mine" });
  await sees(page.getByRole("dialog"), "another client has modified this key");
  await page.keyboard.press("Escape");

  await click(page, "Older");
  await sees(card(page, "History"), "Older versions have been compacted.");
  await click(page, `Restore revision ${revisions[2]}`);
  await confirm(page, "Save");
  const [key] = (await node.ask("v1/versioned/keys?prefix=job/")).keys;
  assert.deepEqual([key.value, key.version, key.lease], ["v2", 15, lease]);

  await page.getByRole("link", { name: "Leases" }).click();
  const lock = (/** @type {string} */ name) =>
    card(page, "Locks")
      .getByRole("row", { name: RegExp(name) })
      .waitFor();
  await lock(`^report report/694d875696c66905 694d875696c66905 \\d+ 3$`);
  await checkLooks(page, "leases");
  await click(page, "Revoke 694d875696c66905");
  await confirm(page, "Revoke");
  await lock("^report report/ff 00000000000000ff \\d+ 2$");

  await run(put("old/a"), put("old/b"), put("old0"));
  await page.goto(`${node.url}#/versioned/0/old%2fa`);
  await click(page, "Delete");
  await confirm(page, "Delete");
  await page.getByRole("treeitem", { name: "old/" }).press("Delete");
  await sees(page.getByRole("dialog"), /^1 key$/);
  await confirm(page, "Delete");
  assert.equal((await node.ask("v1/versioned/keys?prefix=old")).count, 1);
});

test("the open key follows changes, and a conflicting edit can overwrite them", async (t) => {
  await run(put("App\\live", "first"));
  const page = await open(t, `${node.url}#/versioned`);
  const chosen = card(page, "Selected key");
  await page.getByRole("searchbox").fill("App\\live");
  await sees(card(page, "Changes"), /^1 key at/);
  await page.getByRole("treeitem", { name: "App\\live" }).click();
  await click(page, "Edit");
  await run(put("App\\live", "second"));
  await sees(chosen, "second");
  await submit(page, "Save", { value: "mine" });
  await sees(page.getByRole("dialog"), "second");
  await confirm(page, "Overwrite");
  await sees(chosen, "mine");
  await run({ delete: { key: "App\\live" } });
  await sees(chosen, "This key does not exist");
});

test("etcdctl accepts the ID of a key's lease as the page shows it", async (t) => {
  await node.run(["VKV.LEASE", "GRANT", 3600, "ID", 4096], ["VKV.PUT", "held", "", "LEASE", 4096]);
  const page = await open(t, `${node.url}#/versioned/0/held`);
  const id = await page.locator('dt:text-is("Lease") + dd').innerText();
  const args = ["--endpoints", node.addr, "lease", "timetolive", id];
  assert.match(
    String(execFileSync("etcdctl", args)),
    RegExp(`^lease ${id} granted with TTL\\(3600s`),
  );
  await checkLooks(page, "versioned-lease");
});
