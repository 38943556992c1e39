// Tests logging in, logging out and switching users: directly, over TLS, and behind a reverse proxy.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { createServer } from "node:https";
import { join } from "node:path";
import { after, test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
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
  assert.deepEqual(
    await page.evaluate(() => [document.cookie, localStorage.length, sessionStorage.length]),
    ["", 0, 0],
  );

  const status = await page.request.get(`${node.url}v1/node`);
  assert.deepEqual([status.status(), status.headers()["cache-control"]], [200, "no-store"]);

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
  await click(other, "Log out");
  await seesLogin(other);
  await seesLogin(page);
  await other.goto(`${node.url}v1/keys`);
  await seesLogin(other);
  for (const it of await Promise.all(challenges)) assert.match(String(it), /^Session /);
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

test("a session works on every node behind a proxy with TLS and a path prefix", async (t) => {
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
  for (const _ of nodes) assert.equal(await enter(page, "acl whoami"), '"ann"');
  await click(page, "Log out");
  await seesLogin(page);
  await page.goto("https://127.0.0.1:8443/kv/docs/HTTP.md");
  await seesLogin(page);
  assert.equal(page.url(), "https://127.0.0.1:8443/kv/");
});
