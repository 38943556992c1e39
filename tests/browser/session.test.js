// Tests logging in, logging out and switching users: directly, over TLS, and behind a reverse proxy.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer as createPlainServer, request } from "node:http";
import { createServer } from "node:https";
import { join } from "node:path";
import { after, test } from "node:test";
import { checkLooks, open, PATIENCE_MS, until } from "./browser.js";
import { Node, startCluster } from "./nodes.js";
import { card, click, enter, sees } from "./page.js";

/** @import {Page} from "playwright-core" */

const node = new Node({ after }, "n1", ["--bootstrap"]).protect("secret");
await node.start().answers("readyz");
const READER = "<b>é:reader-with-a-very-long-name-that-does-not-fit-on-a-phone";
await node.run(["ACL", "SETUSER", READER, "on", ">réads", "~*", "+@read", "+info"]);

const [key, cert, secret] = ["key", "cert", "secret"].map((it) => join(node.directory, it));
const command = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1`;
execFileSync("openssl", [...command.split(" "), "-keyout", key, "-out", cert], { stdio: "ignore" });
writeFileSync(secret, "a secret that is long enough for a cluster", { mode: 0o600 });

const OPTIONS = { failures: /status of 40[13]/, ignoreHTTPSErrors: true };

/**
 * @param {Page} page
 * @param {string} user
 * @param {string} password
 */
async function logIn(page, user, password) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await click(page, "Log in");
}

/**
 * @param {Page} page
 * @param {string} user
 */
const seesUser = (page, user) => sees(page.locator(".account"), user);

/** @param {Page} page */
const seesLogin = (page) => page.getByRole("heading", { name: "Log in" }).waitFor();

/** @param {Page} page */
async function cookieOf(page) {
  const [{ httpOnly, sameSite, secure, path }] = await page.context().cookies();
  return { httpOnly, sameSite, secure, path };
}

test("a user logs in, switches to another user and logs out in all tabs", async (t) => {
  const page = await open(t, `${node.url}#/console`, OPTIONS);
  /** @type {Promise<string | null>[]} */
  const challenges = [];
  page.on(
    "response",
    (it) => it.status() === 401 && challenges.push(it.headerValue("www-authenticate")),
  );
  await logIn(page, "nobody", "secret");
  await sees(page.getByRole("alert"), "The user name or password is incorrect");
  await checkLooks(page, "login-failed");
  await logIn(page, "", "secret");
  assert.equal(await enter(page, "acl whoami"), '"default"');
  assert.deepEqual(await cookieOf(page), {
    httpOnly: true,
    sameSite: "Strict",
    secure: false,
    path: "/",
  });
  assert.equal(await page.evaluate(() => document.cookie), "");

  await click(page, "Switch user");
  await logIn(page, READER, "wrong");
  await sees(page.getByRole("alert"), "incorrect");
  await click(page, "Cancel");
  await seesUser(page, "default");
  await click(page, "Switch user");
  await logIn(page, READER, "réads");
  await seesUser(page, "<b>é:reader");
  assert.doesNotMatch(await page.getByRole("log").innerText(), /whoami/);
  assert.match(await enter(page, "set a b"), /NOPERM/);
  await checkLooks(page, "logged-in");

  const other = await page.context().newPage();
  await other.goto(node.url);
  await seesUser(other, "<b>é:reader");
  await click(other, "Log out");
  await seesLogin(other);
  await seesLogin(page);
  assert.equal(await page.evaluate(() => localStorage.length), 0);
  await other.goto(`${node.url}v1/keys`);
  await seesLogin(other);
  for (const it of await Promise.all(challenges)) assert.match(String(it), /^Session /);
});

test("another port of the host receives only a cookie, which is worthless alone", async (t) => {
  const site = createPlainServer(({ headers }, response) => response.end(headers.cookie));
  await once(site.listen(8000, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const page = await open(t, node.url, OPTIONS);
  await logIn(page, "default", "secret");
  await seesUser(page, "default");
  const token = { "quorate-session": await page.evaluate(() => localStorage["session /"]) };
  await page.goto("http://127.0.0.1:8000/");
  const cookie = { cookie: await page.locator("body").innerText() };
  assert.equal(await page.evaluate(() => localStorage.length), 0);
  for (const path of ["v1/keys", "v1/backup", "v1/events", "v1/versioned/watch"]) {
    const statuses = [];
    for (const headers of [cookie, token, { ...cookie, ...token }]) {
      const response = await fetch(node.url + path, { headers });
      statuses.push(response.status);
      await response.body?.cancel();
    }
    assert.deepEqual(statuses, [401, 401, 200], path);
  }
});

test("watches, event streams and waits for a lock end with their session", async () => {
  const post = (/** @type {string} */ path, body = "") => node.ask(path, { method: "POST", body });
  const lease = async () => (await post("v1/versioned/leases", '{"ttl":600}')).id;
  await post(`v1/versioned/locks/held?lease=${await lease()}`);
  const endings = {
    expires: null,
    deleted: ["ACL", "DELUSER", "deleted"],
    changed: ["ACL", "SETUSER", "changed", "resetpass", ">new"],
  };
  const check = async (/** @type {[string, string[] | null]} */ [user, ending]) => {
    await node.run(["ACL", "SETUSER", user, "on", ">old", "~*", "&*", "+@all"]);
    const claim = await lease();
    const body = JSON.stringify({ user, password: "old" });
    const login = await fetch(`${node.url}session?ttl=${ending ? 600 : 5}`, {
      method: "POST",
      body,
    });
    const headers = {
      cookie: login.headers.getSetCookie()[0].split(";")[0],
      "quorate-session": (await login.json()).token,
    };
    const ask = (/** @type {string} */ path, method = "GET") =>
      fetch(node.url + path, { method, headers, signal: AbortSignal.timeout(PATIENCE_MS) });
    const lock = ask(`v1/versioned/locks/held?lease=${claim}`, "POST");
    const [watch, events] = await Promise.all([ask("v1/versioned/watch"), ask("v1/events")]);
    assert.deepEqual([watch.status, events.status], [200, 200]);
    await until("the request waits for the lock", async () => {
      return (await node.ask(`v1/versioned/leases/${claim}?keys=true`)).keys.length > 0;
    });
    if (ending) await node.run(ending);
    assert.match(await watch.text(), /event: ended/, user);
    await events.text();
    assert.equal((await lock).ok, false, user);
  };
  await Promise.all(Object.entries(endings).map(check));
});

test("a token from an earlier visit does not hide a node that requires no login", async (t) => {
  const unprotected = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const login = { user: "default", password: "" };
  const page = await open(t, unprotected.url, { ...OPTIONS, login });
  await page.getByRole("button", { name: "Log out" }).waitFor();
  await page.context().clearCookies();
  await page.reload();
  await sees(card(page, "State"), "Available");
  assert.equal(await page.getByRole("button", { name: "Log out" }).count(), 0);
});

test("a refused download is explained in the page", async (t) => {
  const login = { user: READER, password: "réads" };
  const page = await open(t, `${node.url}#/backups`, { ...OPTIONS, login });
  await click(page, "Download a backup");
  await sees(page.getByRole("dialog"), "Permission denied.");
  await checkLooks(page, "download-refused");
});

test("a session ends when its user is disabled or its password is replaced", async (t) => {
  for (const change of [["off"], ["resetpass", ">new"]]) {
    await node.run(["ACL", "SETUSER", "ann", "reset", "on", ">old", "+info"]);
    const page = await open(t, node.url, { ...OPTIONS, login: { user: "ann", password: "old" } });
    await seesUser(page, "ann");
    await node.run(["ACL", "SETUSER", "ann", ...change]);
    await sees(page.locator(".login"), "Your session has ended.");
    await checkLooks(page, "session-ended");
    await logIn(page, "ann", "old");
    await sees(page.getByRole("alert"), "or the user is disabled");
    assert.doesNotMatch(await page.locator("body").innerText(), /curl|[{}]/);
  }
});

test("a session on a node with TLS has a secure cookie", async (t) => {
  const flags = ["--bootstrap", "--tls-cert", cert, "--tls-key", key, "--tls", "allow"];
  const encrypted = await new Node(t, "n1", flags).protect("secret").start().answers("readyz");
  const page = await open(t, `https://${encrypted.addr}/`, OPTIONS);
  await logIn(page, "default", "secret");
  await sees(card(page, "State"), "Available");
  assert.equal((await cookieOf(page)).secure, true);
  await click(page, "Log out");
  await seesLogin(page);
});

test("a session reaches every member from behind a proxy with TLS and a path prefix", async (t) => {
  const nodes = await startCluster(t, ["--cluster-secret-file", secret]);
  await nodes[0].run(
    ["ACL", "SETUSER", "ann", "on", ">ann", "~*", "&*", "+@all"],
    ["ACL", "SETUSER", "default", "off"],
  );
  let turn = 0;
  const proxy = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, (from, to) => {
    const { method, headers } = from;
    const url = nodes[turn++ % nodes.length].url + from.url?.slice("/kv/".length);
    const forwarded = request(url, { method, headers }, (response) =>
      response.pipe(to.writeHead(Number(response.statusCode), response.headers)),
    );
    from.pipe(forwarded.on("error", () => to.destroy()));
    to.on("close", () => forwarded.destroy());
  });
  await once(proxy.listen(8443, "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());
  for (const { url } of nodes)
    await until("a login is required", async () => (await fetch(url)).status === 401);

  const page = await open(t, "https://127.0.0.1:8443/kv/", OPTIONS);
  await logIn(page, "ann", "ann");
  for (const { id } of nodes) await sees(card(page, "Doctor"), `${id} answers`);
  assert.deepEqual(await cookieOf(page), {
    httpOnly: true,
    sameSite: "Strict",
    secure: true,
    path: "/kv",
  });
  await card(page, "Events").getByRole("listitem").first().waitFor();
  await page.getByRole("link", { name: "Versioned keys" }).click();
  await sees(card(page, "Changes"), "Live");
  const [reference] = await Promise.all([
    page.context().waitForEvent("page"),
    page.getByRole("link", { name: "HTTP reference" }).click(),
  ]);
  await sees(reference, "### Sessions");
  await reference.close();
  await page.getByRole("link", { name: "Backups" }).click();
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    click(page, "Download a backup"),
  ]);
  execFileSync(String(process.env.QUORATE_TEST_BINARY), [
    "backup",
    "verify",
    await download.path(),
  ]);
  await page.getByRole("link", { name: "Console" }).click();
  assert.equal(await enter(page, "acl whoami"), '"ann"');
  await click(page, "Log out");
  await seesLogin(page);
  await page.goto("https://127.0.0.1:8443/kv/v1/node");
  await seesLogin(page);
  assert.equal(page.url(), "https://127.0.0.1:8443/kv/");
});
