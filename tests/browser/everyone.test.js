// Tests that one node's dashboard shows the status, slow logs, clients and plots of all members.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { test } from "node:test";
import { parseDuration } from "../../crates/http/web/format.js";
import { ratesOf } from "../../crates/http/web/history.js";
import { checkLooks, open, until } from "./browser.js";
import { startCluster } from "./nodes.js";
import { card, click, confirm, sees } from "./page.js";

/** @import {Sample} from "../../crates/http/web/history.js" */

const BUSY = "local sum = 0 for i = 1, 2000000 do sum = sum + i end";

test("a TTL is read in the forms that the node takes", () => {
  const forms = { 90: 9e4, 1.5: 1500, "1h30m": 54e5, " 2 Days 1ms": 172_800_001, "1.5w": 9072e5 };
  for (const [text, ms] of Object.entries(forms)) assert.equal(parseDuration(text), ms, text);
  for (const text of ["", "0", "-1s", "1m30m", "1s1h", "1M", "1h30", "0.5ms", "1.", "9999w", "1y"])
    assert.throws(() => parseDuration(text), /TTL|months/, text);
});

test("one page shows all members, and marks the one that does not answer", async (t) => {
  const [leader, near, far] = await startCluster(t);
  for (const node of [leader, far]) {
    await node.run(["CONFIG", "SET", "slowlog-log-slower-than", 0], ["SLOWLOG", "RESET"]);
    await node.run(["SET", "greeting", "hello"]);
    await node.run(["EVAL", BUSY, 0]);
    await node.run(["CONFIG", "SET", "slowlog-log-slower-than", 100_000_000]);
  }
  await near.run(["CONFIG", "SET", "slowlog-log-slower-than", 100_000_000], ["SLOWLOG", "RESET"]);
  const sockets = [leader, far].map((node) => {
    const socket = connect(Number(new URL(node.url).port), "127.0.0.1").resume();
    socket.on("error", () => socket.destroy());
    socket.write("CLIENT SETNAME mail-worker\r\nBLPOP mail 0\r\n");
    return socket;
  });
  const page = await open(t, near.url, { failures: /status of 503/ });
  const choose = (/** @type {string} */ name, /** @type {string} */ label) =>
    page.getByRole("combobox", { name }).selectOption({ label });
  const row = (/** @type {RegExp} */ name) => page.getByRole("row", { name });
  await row(new RegExp(`^${far.id} .* memory \\d+\\.\\d+\\S* [\\d.]+ \\w+ [\\d.]+ .iB`)).waitFor();

  await page.getByRole("link", { name: "Slow log" }).click();
  await row(new RegExp(`${far.id} .* EVAL`)).waitFor();
  await row(new RegExp(`${leader.id} < 1 ms .* SET greeting`)).waitFor();
  await choose("Totals", "Totals by command");
  await row(/^EVAL 2 [\d.]+ m?s/).waitFor();
  await click(page, "Command");
  await click(page, "Command");
  await until("the order is turned", async () =>
    (await page.getByRole("row").nth(1).innerText()).startsWith("S"),
  );
  await choose("Members", far.id);
  await row(/^EVAL 1 /).waitFor();
  await choose("Members", "All members");

  await page.getByRole("link", { name: "Clients" }).click();
  await choose("Totals", "Totals by client");
  await row(/^mail-worker 2 2 /).waitFor();
  await choose("Totals", "Individual clients");
  const closed = once(sockets[0], "close");
  await click(page, `Disconnect 127.0.0.1:${sockets[0].localPort}`);
  await confirm(page, "Disconnect");
  await closed;

  await page.getByRole("link", { name: "Plots" }).click();
  await sees(card(page, "Free disk"), new RegExp(`${far.id} [\\d.]+ .iB`));
  await choose("Members", far.id);
  await card(page, "Round-trip time to members").waitFor();
  await choose("Members", "All members");

  far.process?.kill("SIGSTOP");
  await sees(page.getByRole("status"), `No data from ${far.id}.`);
  await page.getByRole("link", { name: "Slow log" }).click();
  // The text of the page tells a missing member from a wrong view or filter.
  await row(new RegExp(`${leader.id} .* EVAL`))
    .waitFor()
    .catch(async (error) => assert.fail(`${error}\n${await page.locator("main").innerText()}`));
  await sees(page.getByRole("status"), `No data from ${far.id}.`);
  await checkLooks(page, "slowlog-silent");
});

test("a member that answers slowly is named until its answer arrives", async (t) => {
  const [slow, near] = await startCluster(t);
  for (const node of [slow, near]) {
    await node.run(["CONFIG", "SET", "slowlog-log-slower-than", 0]);
    await node.run(["SET", "greeting", "hello"]);
    await node.run(["CONFIG", "SET", "slowlog-log-slower-than", 100_000_000]);
  }
  const page = await open(t, `${near.url}#/console`, { failures: /status of 503/ });
  const gate = new EventTarget();
  const opened = once(gate, "open");
  await page.route(`**/v1/nodes/${slow.id}/commands`, async (route) => {
    await opened;
    await route.continue();
  });
  const row = (/** @type {string} */ id) =>
    page.getByRole("row", { name: new RegExp(`${id} .* SET greeting`) });
  const notice = page.getByRole("status").getByText(`Waiting for ${slow.id}.`);

  await page.getByRole("link", { name: "Slow log" }).click();
  await row(near.id).waitFor();
  await notice.waitFor();
  gate.dispatchEvent(new Event("open"));
  await row(slow.id).waitFor();
  await notice.waitFor({ state: "detached" });
});

test("the user who loads another member is stopped on all members", async (t) => {
  const [leader, near, far] = await startCluster(t);
  const name = "<b>(é),loader";
  await leader.run(["ACL", "SETUSER", name, "on", ">loads", "~*", "+@all"]);
  const sockets = [];
  for (const node of [leader, far]) {
    await node.run(["DBSIZE"]);
    const socket = connect(Number(new URL(node.url).port), "127.0.0.1").resume();
    socket.on("error", () => socket.destroy());
    socket.write(`AUTH ${name} loads\r\n`);
    sockets.push(socket);
  }
  const writer = sockets[1];
  const timer = setInterval(() => writer.write("INCR load\r\n"), 100);
  t.after(() => clearInterval(timer));
  const page = await open(t, `${near.url}#/clients`);
  const stop = card(page, "Load by user").getByRole("button", { name: /^Stop .*loader/ });
  await stop.waitFor();
  await checkLooks(page, "load-stop");
  await stop.click();
  await checkLooks(page, "load-stop-dialog");
  await confirm(page, "Stop");
  for (const socket of sockets)
    await until("the client is disconnected", async () => socket.closed);
  assert.match(JSON.stringify(await far.run(["ACL", "GETUSER", name])), /"off"/);
});

test("the doctor names the same heavy user of another member as the command line", async (t) => {
  const [leader, near, far] = await startCluster(t, ["--max-memory", "256mb"]);
  await leader.run(["ACL", "SETUSER", "hung", "on", ">hung", "~*", "+@all"]);
  await leader.run(["SETRANGE", "large", 1 << 20, "x"]);
  await far.run(["DBSIZE"]);
  const page = await open(t, near.url, { failures: /status of 503/ });
  const doctor = card(page, "Doctor");
  await sees(doctor, `${far.id} answers`);
  assert.equal(await doctor.getByText("voters", { exact: true }).count(), 1);

  // These clients never read their replies.
  for (let count = 0; count < 8; count++) {
    const socket = connect(Number(new URL(far.url).port), "127.0.0.1").pause();
    socket.on("error", () => socket.destroy());
    socket.write(`AUTH hung hung\r\n${"GET large\r\n".repeat(40)}`);
    t.after(() => socket.destroy());
  }
  const finding = doctor.getByRole("listitem").filter({ hasText: `${far.id} buffers` });
  await sees(finding, "user hung ");
  await until("the command names the user", async () => {
    const args = ["doctor", "--addr", near.addr];
    const { stdout } = spawnSync(String(process.env.QUORATE_TEST_BINARY), args);
    return RegExp(`${far.id} buffers +advice +user hung `).test(String(stdout));
  });
  await checkLooks(page, "doctor-heavy-user");

  await far.kill();
  await sees(doctor, `No data from ${far.id}.`);
  await checkLooks(page, "doctor-silent");
});

test("the writes that a follower catches up on are not plotted as load", async (t) => {
  const [leader, , far] = await startCluster(t);
  const page = await open(t, `${leader.url}#/backups`);
  // A real member may have caught up before its first sample.
  await page.route("**/history*", async (route) => {
    /** @type {{samples: Sample[]}} */
    const { samples } = await (await route.fetch()).json();
    const isFar = route.request().url().includes(`/${far.id}/`);
    const changed = { leader: leader.id, writes: isFar ? 47_000 : 12 };
    await route.fulfill({ json: { samples: samples.map((it) => ({ ...it, ...changed })) } });
  });
  await page.getByRole("link", { name: "Plots" }).click();
  await sees(card(page, "Connections"), RegExp(`${far.id} \\d`));
  await sees(card(page, "Operations per second"), /writes 12$/);
  await page.getByRole("combobox", { name: "Members" }).selectOption(far.id);
  await sees(card(page, "Operations per second"), "applied writes 47k");
  await checkLooks(page, "plots-catching-up");
  await page.unrouteAll({ behavior: "wait" });
});

test("the followers' writes are plotted for a leader that has lost its samples", () => {
  /** @param {[string, string | null, number][]} rows */
  const writes = (...rows) =>
    ratesOf(rows.map(([id, leader, writes]) => /** @type {Sample} */ ({ id, leader, writes })))
      .writes;
  assert.equal(writes(["n1", "n2", 7_923], ["n3", "n2", 47_000]), 7_923);
  assert.equal(writes(["n1", "n2", 7_923], ["n2", "n2", 12]), 12);
  assert.equal(writes(["n3", null, 47_000]), 0);
});
