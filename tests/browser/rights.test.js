// Tests that ACL permissions apply in the dashboard, and that cross-site requests are rejected.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, click, enter, sees, submit } from "./page.js";

const node = new Node({ after }, "n1", ["--bootstrap", "--backup-every", "1h"]).protect("secret");
node.flags.push("--backup-to", join(node.directory, "backups"));
await node.start().answers("readyz");
await node.run(
  ["MSET", "app:colour", "green", "private", "hidden value"],
  ["ACL", "SETUSER", "nobody", "on", ">nobody"],
  ["ACL", "SETUSER", "reader", "on", ">reader", "%R~app:*", "+@read", "+info"],
);

/**
 * @param {import("node:test").TestContext} t
 * @param {string} username
 */
const openAs = (t, username, password = username) =>
  open(t, node.url, { login: { user: username, password }, failures: /status of 403/ });

test("a user without rights is told so in every view, and sees no data", async (t) => {
  const page = await openAs(t, "nobody");
  for (const view of [
    "Cluster",
    "Plots",
    "Keys",
    "Memory",
    "Indexes",
    "Versioned keys",
    "Leases",
    "Queues",
    "Clients",
    "Slow log",
    "Raft log",
    "Users",
    "Backups",
  ]) {
    await page.getByRole("link", { name: view, exact: true }).click();
    await page.getByRole("heading", { name: view, exact: true }).waitFor();
    await sees(page.getByRole("main"), "Permission denied.");
    assert.doesNotMatch(await page.locator("body").innerText(), /app:|private|not responding/);
  }
  await checkLooks(page, "no-rights");
  await page.getByRole("link", { name: "Console" }).click();
  assert.match(await enter(page, "get private"), /NOPERM/);
});

test("a reader sees its keys and the cluster, and changes nothing", async (t) => {
  const page = await openAs(t, "reader");
  await click(page, "Demote: n1");
  await submit(page, "Demote");
  await sees(page.getByRole("dialog"), "Permission denied.");
  await page.keyboard.press("Escape");

  await page.goto(`${node.url}#/keys/0/private`);
  await sees(card(page, "Selected key"), "Permission denied.");
  await page.goto(`${node.url}#/keys/0/app:colour`);
  await sees(card(page, "Value"), "green");
  await click(page, "Edit");
  await submit(page, "Save", { value: "red" });
  await sees(page.getByRole("dialog"), "Permission denied.");
  assert.equal(await node.run(["GET", "app:colour"]), "green");
});

test("a reader finds its queues and its memory among many that it may not read", async (t) => {
  const foreign = Array.from({ length: 1200 }, (_, at) => ["RPUSH", `alien:${at}`, "job"]);
  await node.run(...foreign, ["RPUSH", "app:jobs", "job"], ["ACL", "LOG", "RESET"]);
  await node.run(["SADD", "queues", "alien"], ["SADD", "rq:queues", "rq:queue:low"]);
  await node.run(["ACL", "SETUSER", "reader", "%R~rq:queue*"]);
  const page = await openAs(t, "reader");
  await page.getByRole("link", { name: "Queues" }).click();
  await card(page, "RQ").getByRole("row", { name: "low 0 not allowed" }).waitFor();
  await page.getByRole("row", { name: "app:jobs list 1" }).waitFor();
  await page.getByRole("link", { name: "Memory" }).click();
  await card(page, "Folders")
    .getByRole("row", { name: /^app: 2 / })
    .waitFor();
  assert.doesNotMatch(await page.locator("body").innerText(), /alien|private/);
  await sees(card(page, "Hottest keys"), "Permission denied.");
  assert.doesNotMatch(JSON.stringify(await node.run(["ACL", "LOG"])), /alien/);
});

test("an administrator sees users without their passwords, refusals and backups", async (t) => {
  await node.run(["ACL", "SETUSER", "<b>", "on", ">b", "~a*", "+get", "(~b* +set)"]);
  await node.ask("v1/commands", {
    method: "POST",
    body: '{"commands":[["GET","private"]]}',
    headers: { authorization: `Basic ${btoa("<b>:b")}` },
  });
  const page = await openAs(t, "default", "secret");
  await page.getByRole("link", { name: "Users" }).click();
  await page.getByRole("row", { name: "<b> 1 password ~a* -@all +get (~b* -@all +set)" }).waitFor();
  await page.getByRole("row", { name: "<b> key private 1" }).waitFor();
  assert.doesNotMatch(await page.locator("body").innerText(), /[\da-f]{64}/);
  await checkLooks(page, "users");

  await page.getByRole("link", { name: "Backups" }).click();
  await sees(card(page, "Schedule"), join(node.directory, "backups"));
  await checkLooks(page, "backups");
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    click(page, "Download a backup"),
  ]);
  assert.match(download.suggestedFilename(), /^quorate-[\d-]{10}\.qbk$/);
  execFileSync(String(process.env.QUORATE_TEST_BINARY), [
    "backup",
    "verify",
    await download.path(),
  ]);
});

/**
 * A browser attaches a cached HTTP Basic password to the requests of any site, unlike a session.
 *
 * @param {import("node:test").TestContext} t
 */
async function openWithCachedPassword(t) {
  const httpCredentials = { username: "default", password: "secret" };
  const page = await open(t, node.url, { httpCredentials, failures: /status of 401/ });
  // Only a request without the header of the page receives the challenge of HTTP Basic.
  await page.evaluate(() => fetch("session"));
  await page.reload();
  await sees(card(page, "State"), "Available");
  return page;
}

test("a logout overrides a password that the browser has cached", async (t) => {
  const page = await openWithCachedPassword(t);
  await click(page, "Log out");
  await page.getByRole("heading", { name: "Log in" }).waitFor();
});

test("another site's page can neither write, read nor frame, though the user is logged in", async (t) => {
  const site = createServer((_, response) =>
    response.setHeader("content-type", "text/html").end("<p>"),
  );
  await once(site.listen(8000, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const dashboard = await openWithCachedPassword(t);
  const page = await dashboard.context().newPage();
  await page.goto("http://127.0.0.1:8000/");

  const wasRead = await page.evaluate(async (url) => {
    const body = JSON.stringify({ commands: [["DEL", "private"]] });
    /** @type {RequestInit} */
    const write = { method: "POST", body, mode: "no-cors", credentials: "include" };
    await fetch(`${url}v1/commands`, write).catch(() => null);
    const frame = document.body.appendChild(
      Object.assign(document.createElement("iframe"), { src: url }),
    );
    await new Promise((loaded) => frame.addEventListener("load", loaded));
    return fetch(`${url}v1/keys`, { credentials: "include" }).then(
      () => true,
      () => false,
    );
  }, node.url);
  assert.equal(wasRead, false);
  assert.equal(await page.frames()[1].locator("#app").count(), 0);
  assert.equal(await node.run(["GET", "private"]), "hidden value");
});

test("another site's page can't tell whether a key exists", async (t) => {
  const site = createServer((_, response) =>
    response.setHeader("content-type", "text/html").end("<p>"),
  );
  await once(site.listen(8001, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const dashboard = await openWithCachedPassword(t);
  const page = await dashboard.context().newPage();
  await page.goto("http://127.0.0.1:8001/");

  /** @param {string} key */
  const embed = (key) =>
    page.evaluate((data) => {
      const object = Object.assign(document.createElement("object"), { data });
      document.body.append(object);
      return new Promise((end) => {
        object.onload = () => end("load");
        object.onerror = () => end("error");
      });
    }, `${node.url}v1/key?key=${key}`);
  assert.equal(await embed("private"), await embed("absent"));
});

test("the doctor shows commands as code", async (t) => {
  const page = await openAs(t, "default", "secret");
  const finding = { what: "load", state: "advice", found: "<b>", advice: "run `quorate <i>`" };
  await page.route("**/doctor", (route) => route.fulfill({ json: { findings: [finding] } }));
  await sees(card(page, "Doctor").locator("li code"), /^quorate <i>$/);
  await page.unroute("**/doctor");
  await sees(card(page, "Doctor"), "n1 leads");
  await checkLooks(page, "doctor");
});

test("an administrator cannot stop their own user", async (t) => {
  await node.run(["ACL", "SETUSER", "admin", "on", ">admin", "~*", "&*", "+@all"]);
  const page = await openAs(t, "admin");
  await page.getByRole("link", { name: "Console" }).click();
  await enter(page, "set load 1");
  await page.getByRole("link", { name: "Clients", exact: true }).click();
  await click(page, "Stop admin");
  await submit(page, "Stop");
  await sees(page.getByRole("dialog"), "Stopping your own user would lock you out.");
  assert.match(JSON.stringify(await node.run(["ACL", "GETUSER", "admin"])), /"on"/);
});
