// Tests the dashboard during node failures, membership changes, backup failures and alarms.

import assert from "node:assert/strict";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
import { Node, startCluster } from "./nodes.js";
import { card, click, confirm, sees, submit } from "./page.js";

/** @import {Page} from "playwright-core" */

/**
 * @param {Page} page
 * @param {string} id
 */
const row = (page, id) => card(page, "Members").getByRole("row").filter({ hasText: id });

test("the page shows the next leader when the leader is killed", async (t) => {
  const [leader, follower, other] = await startCluster(t);
  const page = await open(t, follower.url, { failures: /status of (409|503)/ });
  await sees(card(page, "Leader"), leader.id);
  await sees(card(page, "State"), "Available");
  await checkLooks(page, "cluster");

  await leader.kill();
  await sees(card(page, "Leader"), new RegExp(`^(${follower.id}|${other.id})$`));
  const next = (await follower.ask("v1/cluster")).id;
  await sees(row(page, next), /^leader$/);
  await sees(row(page, leader.id), "unreachable");
  await sees(card(page, "State"), "2 of 3 voters");
  await sees(card(page, "Events"), `${next} leads`);
  await sees(card(page, "Doctor"), `quorate member replace ${leader.id}`);
  await checkLooks(page, "cluster-degraded");

  // Without the other live voter, no majority would be left.
  await click(page, `Remove: ${other.id}`);
  await submit(page, "Remove");
  await sees(page.getByRole("dialog"), /Nothing was changed: .*majority/);
  await page.getByRole("button", { name: "Force" }).waitFor();
  await checkLooks(page, "refusal");
  await page.keyboard.press("Escape");

  await page.getByRole("link", { name: "Plots" }).click();
  await card(page, "Latency")
    .getByRole("img", { name: `${next} elected` })
    .waitFor();
  await checkLooks(page, "plots");

  await page.getByRole("link", { name: "Cluster" }).click();
  await other.kill();
  await sees(card(page, "State"), "No leader");
});

test("queues stay on the page while the cluster has no majority", async (t) => {
  const [leader, follower, other] = await startCluster(t);
  await leader.run(["RPUSH", "jobs", "one"]);
  const page = await open(t, `${follower.url}#/queues`, { failures: /status of 503/ });
  await page.getByRole("row", { name: "jobs list 1" }).waitFor();
  await Promise.all([leader.kill(), other.kill()]);
  await sees(page.getByRole("alert"), `no leader can be reached from ${follower.id}`);
  await page.getByRole("row", { name: "jobs list 1" }).waitFor();
  other.start();
  await until("no alert is left", async () => (await page.getByRole("alert").count()) === 0);
  await follower.run(["RPUSH", "jobs", "two"]);
  await page.getByRole("row", { name: "jobs list 2" }).waitFor();
});

test("a page whose node dies says so, links to the others, and recovers", async (t) => {
  const [leader, follower] = await startCluster(t);
  const page = await open(t, `${follower.url}#/plots`, { failures: /net::ERR_|status of 503/ });
  await card(page, "Memory").waitFor();
  await sees(page.getByRole("complementary"), follower.id);
  await follower.kill();
  const banner = page.getByRole("alert").filter({ hasText: `${follower.id} is not responding` });
  const link = banner.getByRole("link", { name: leader.id });
  assert.equal(await link.getAttribute("href"), `${leader.url}#/plots`);
  // Nothing more has to be loaded to go on looking.
  await page.getByRole("link", { name: "Console" }).click();
  await card(page, "Console").waitFor();
  await checkLooks(page, "node-gone");
  follower.start();
  await banner.waitFor({ state: "detached" });
});

test("the buttons do what quorate member does", async (t) => {
  const [leader, follower, other] = await startCluster(t);
  const waiting = (/** @type {string} */ id) =>
    new Node(t, id, ["--bootstrap=false"]).start().answers("livez");
  const [fourth, fifth] = [await waiting("n4"), await waiting("n5")];
  const page = await open(t, follower.url, { failures: /status of (400|404|503)/ });

  await click(page, `Make leader: ${follower.id}`);
  await confirm(page, "Transfer");
  await sees(card(page, "Leader"), follower.id);

  await click(page, "Add a member");
  await submit(page, "Add", { addr: "nowhere" });
  await sees(page.getByRole("dialog"), "is not a valid address");
  await page.getByRole("checkbox").check();
  await confirm(page, "Add", { addr: fourth.addr });
  await sees(row(page, "n4"), /^learner$/);

  await click(page, "Promote: n4");
  await confirm(page, "Promote");
  await sees(row(page, "n4"), /^follower$/);

  await click(page, `Demote: ${leader.id}`);
  await confirm(page, "Demote");
  await click(page, `Replace: ${other.id}`);
  await confirm(page, "Replace", { addr: fifth.addr });
  await sees(row(page, "n5"), /^follower$/);
  await row(page, other.id).waitFor({ state: "detached" });
  await checkLooks(page, "cluster-of-four");

  await click(page, `Remove: ${leader.id}`);
  await confirm(page, "Remove");
  await until("three members are left", async () => {
    const { members } = await follower.ask("v1/cluster");
    return members.map((/** @type {{id: string}} */ it) => it.id).join() === `${follower.id},n4,n5`;
  });
});

test("zones, the policy and a spare that takes a vote are shown", async (t) => {
  const [leader, follower, other] = await startCluster(t, ["--zone", "eu-1a"]);
  const policy = (/** @type {string} */ replace_after) =>
    follower.ask("v1/cluster/policy", {
      method: "PUT",
      body: JSON.stringify({ voters: 3, replace_after, forget_after: "1d", lead_in: "eu-1a" }),
    });
  await policy("5m");
  await new Node(t, "n4", ["--join", leader.addr, "--zone", "eu-1b"]).start().answers("readyz");
  const page = await open(t, follower.url, { failures: /status of 503/ });
  await sees(row(page, "n4"), /^spare$/);
  await sees(row(page, "n4"), "eu-1b");
  await page.getByRole("img", { name: "n4: spare" }).waitFor();
  await sees(card(page, "Members"), "A spare replaces a voter that is unreachable for 5m.");
  await sees(card(page, "Doctor"), "3 of 3 voters are in eu-1a");
  await checkLooks(page, "cluster-with-spare");

  // Order matters: with so short a time, a voter that only waits for a core could lose its vote.
  await other.kill();
  await sees(card(page, "State"), "2 of 3 voters");
  await policy("1s");
  await sees(card(page, "Events"), `n4 takes the vote of ${other.id}`);
  await sees(card(page, "Events"), `${other.id} has lost its vote and stays as a spare`);
  await sees(row(page, "n4"), /^follower$/);
  await sees(row(page, other.id), /^spare$/);
  await checkLooks(page, "cluster-healed");
});

test("a backup that fails shows until one succeeds", async (t) => {
  const node = new Node(t, "n1", ["--bootstrap", "--backup-every", "2s"]);
  const otherVolume = mkdtempSync("/dev/shm/quorate-browser-");
  t.after(() => rmSync(otherVolume, { recursive: true }));
  const backups = join(otherVolume, "backups");
  node.flags.push("--backup-to", backups);
  const page = await open(t, (await node.start().answers("readyz")).url);
  await sees(card(page, "Backup"), / ago$/);

  renameSync(backups, `${backups}-moved`);
  writeFileSync(backups, "not a directory");
  await sees(card(page, "Backup"), "Failed");
  await sees(
    card(page, "Doctor")
      .getByRole("listitem")
      .filter({ hasText: /^wrong/ }),
    backups,
  );
  await checkLooks(page, "backup-failed");

  rmSync(backups);
  renameSync(`${backups}-moved`, backups);
  await sees(card(page, "Backup"), "every 2 s");
});

test("the span that the archive can restore follows the writes, and its failure shows", async (t) => {
  const node = new Node(t, "n1", ["--bootstrap", "--archive-every", "1s"]);
  const otherVolume = mkdtempSync("/dev/shm/quorate-browser-");
  t.after(() => rmSync(otherVolume, { recursive: true }));
  const backups = join(otherVolume, "backups");
  node.flags.push("--backup-to", backups);
  const page = await open(t, (await node.start().answers("readyz")).url);
  await page.getByRole("link", { name: "Backups" }).click();
  const archive = card(page, "Archive");
  await sees(archive, /Restorable from.*, entry \d+/s);

  const write = async () => {
    await node.run(["INCR", "counter"]);
    return (await (await fetch(new URL("v1/node", node.url))).json()).applied;
  };
  // The node writes entries of its own, so the archive may skip the index.
  const reaches = (/** @type {number} */ index) =>
    until(`the archive reaches ${index}`, async () => {
      const last = (await archive.textContent())?.match(/Restorable to[\s\d:-]*, entry (\d+)/);
      return Number(last?.[1]) >= index;
    });
  await reaches(await write());
  await checkLooks(page, "archive");

  renameSync(backups, `${backups}-moved`);
  const waiting = await write();
  await sees(archive, `n1 reports: ${backups}`);
  renameSync(`${backups}-moved`, backups);
  await reaches(waiting);
});

test("a full store and backups beside the data show on every view", async (t) => {
  const backups = mkdtempSync(join(tmpdir(), "quorate-browser-"));
  const [leader, follower, other] = await startCluster(t, ["--backup-to", backups]);
  t.after(() => rmSync(backups, { recursive: true }));
  const page = await open(t, follower.url, { failures: /status of 503/ });
  await sees(card(page, "State"), "Available");
  await sees(card(page, "Backup"), "At risk");

  await leader.run(["SETRANGE", "large", 5_000_000, "v"]);
  await other.run(["CONFIG", "SET", "maxmemory", "4mb"]);
  await sees(card(page, "State"), "No writes");
  const banner = page.getByRole("alert");
  await sees(banner, `lowest max-memory, 4 MiB on ${other.id}`);
  await sees(banner, "quorate config set max-memory");
  await sees(banner, "on the data volume");
  await sees(card(page, "Doctor"), `4 MiB on ${other.id}`);
  await checkLooks(page, "store-full");
  await page.getByRole("link", { name: "Console" }).click();
  await card(page, "Console").waitFor();
  await sees(banner, "Writes are refused");

  await leader.run(["DEL", "large"]);
  await banner.getByText("Writes are refused").waitFor({ state: "detached" });
  await page.getByRole("link", { name: "Cluster" }).click();
  await sees(card(page, "State"), "Available");
});
