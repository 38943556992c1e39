// Tests the job lists with keys that the real libraries wrote (see jobs/record.py).

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, beforeEach, test } from "node:test";
import { deflateSync } from "node:zlib";
import { rqJob, sidekiqJob, sourceOf } from "../../crates/http/web/queues/decode.js";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, click, sees } from "./page.js";

/** @import {Page} from "playwright-core" */

const { commands } = JSON.parse(readFileSync(`${import.meta.dirname}/jobs/recorded.json`, "utf8"));
const node = await new Node({ after }, "n1", ["--bootstrap"])
  .protect("secret")
  .start()
  .answers("readyz");
await node.run(["ACL", "SETUSER", "reader", "on", ">reads", "%R~*", "+@read", "+info"]);
const RUNNING = commands.find((/** @type {string[]} */ it) => it[1] === "rq:wip:reports")[3];
/** The recorded expiry times have passed. */
const UNEXPIRED = [
  ["ZADD", "rq:wip:reports", "+inf", RUNNING],
  ["ZADD", "rq:failed:reports", "+inf", "ratio"],
];
beforeEach(() => node.run(["FLUSHALL"], ...commands, ...UNEXPIRED));

/** The user cannot write, which proves that the lists only read. */
const openQueues = (/** @type {import("node:test").TestContext} */ t) =>
  open(t, `${node.url}#/queues`, { login: { user: "reader", password: "reads" } });

/** @param {Page} page */
async function rows(page) {
  const all = card(page, "Jobs").locator("tbody tr");
  await all.first().waitFor();
  return (await all.allInnerTexts()).map((it) => it.replace(/\s+/g, " ").trim());
}

/**
 * @param {Page} page
 * @param {string} path
 */
async function list(page, path) {
  await page.getByRole("link", { name: "Queues", exact: true }).click();
  await page.locator(`a[href="#/queues/0/${path}"]`).click();
  return rows(page);
}

test("a failed job of each library shows its name, data, attempts, error and trace", async (t) => {
  const page = await openQueues(t);
  for (const [path, row, trace] of /** @type {const} */ ([
    ["BullMQ:failed:video", /^transcode 1 .*<b>intro.* 3 of 3 unsupported codec/, "at Worker"],
    [
      "Sidekiq:retries",
      /^WelcomeMail .*9007199254740993\] 1 of 6 IOError: mailbox/,
      "job_retry.rb",
    ],
    ["Celery:failed", /^shop.charge declined \[41\] FAILURE 2 ValueError: card/, "in charge"],
    ["RQ:failed:reports", /^operator.truediv ratio \(1, 0\) 0 retries left ZeroDiv/, "Traceback"],
  ])) {
    assert.match((await list(page, path))[0], row);
    await checkLooks(page, `jobs-${path.split(":")[0]}`);
    await click(page, "Details");
    await sees(card(page, "Stack trace"), trace);
    await click(page, "Close");
  }
});

test("the other states list their jobs in the order in which workers take them", async (t) => {
  const page = await openQueues(t);
  for (const [path, expected] of Object.entries({
    "BullMQ:waiting:video": /^first 3 .*\nsecond 4 /,
    "Sidekiq:enqueued:mail": /eve@example.com"\] 0/,
    "Celery:waiting:shop": /^shop.ship .*True.*\nshop.pickled .*\[43\].*\nshop.compressed /,
    "Celery:unacknowledged": /^shop.reserved /,
    "RQ:queued:reports": /^reports.build monthly \('2026-12', pages=3\)/,
    "RQ:started:reports": /^reports.build running /,
  })) {
    assert.match((await list(page, path)).join("\n"), expected);
  }
});

test("large, malformed and deleted jobs do not hide the other jobs", async (t) => {
  const large = JSON.stringify({ args: ["x".repeat(2 * 2 ** 20)] });
  await node.run(
    ["HSET", "bull:video:3", "data", large],
    ["DEL", "bull:video:4"],
    ["RPUSH", "queue:mail", large, "null", "{"],
  );
  const page = await openQueues(t);
  const [first, second] = await list(page, "BullMQ:waiting:video");
  assert.match(first, /^first 3 .*256 KiB: data/);
  assert.match(second, /no longer exists/);
  const mail = await list(page, "Sidekiq:enqueued:mail");
  assert.match(mail.join("\n"), /unknown format.*\n.*unknown format.*\n.*256 KiB.*$/);
  await click(page, "Next");
  await sees(page, "eve@example.com");
});

test("a user who may read only some keys sees the rest, and causes few denials", async (t) => {
  const keys = ["rq:failed:*", "rq:wip:*", "rq:job:*", "bull:video:wait", "bull:video:paused"];
  const rules = ["on", ">reads", "+@read", "+info", ...keys.map((it) => `%R~${it}`)];
  await node.run(["ACL", "SETUSER", "partial", ...rules], ["ACL", "LOG", "RESET"]);
  const login = { user: "partial", password: "reads" };
  const page = await open(t, `${node.url}#/queues/0/RQ:failed:reports`, { login });
  assert.match((await rows(page))[0], /^operator.truediv .*Cannot read the job's error: NOPERM/);
  await page.goto(`${node.url}#/queues/0/BullMQ:waiting:video`);
  await sees(page, "Permission denied.");
  assert.doesNotMatch(JSON.stringify(await node.run(["ACL", "LOG"])), /bull:video:4/);
});

test("pages continue across priority lists and across results", async (t) => {
  const numbers = Array.from({ length: 44 }, (_, at) => at + 10);
  const message = (/** @type {number} */ id) => JSON.stringify({ headers: { id }, properties: {} });
  const result = (/** @type {number} */ task_id) =>
    JSON.stringify({ status: task_id % 2 ? "SUCCESS" : "FAILURE", task_id });
  await node.run(
    ["LPUSH", "shop", ...numbers.slice(0, 18).map(message)],
    ...numbers.map((id) => ["SET", `celery-task-meta-${id}`, result(id)]),
  );
  const page = await openQueues(t);
  for (const [path, rest] of [
    ["Celery:waiting:shop", "shop.compressed"],
    ["Celery:failed", "50,52,shop.charge"],
  ]) {
    assert.equal((await list(page, path)).length, 20);
    await click(page, "Next");
    await sees(page, "Page 2");
    assert.equal((await rows(page)).map((it) => it.split(" ")[0]).join(), rest);
  }
});

test("arguments are extracted exactly, and decompression is limited", async () => {
  assert.equal(sourceOf('{"a":{"b":1},"c":"b","b": ["\\"},", 2]}', "b"), '["\\"},", 2]');
  const wrapped = await sidekiqJob('{"wrapped":"Mail","args":[{"arguments":[7]}]}');
  assert.deepEqual([wrapped.name, wrapped.data], ["Mail", "[7]"]);
  const base64 = deflateSync("x".repeat(2 ** 23)).toString("base64");
  assert.match((await rqJob({ data: { base64 } })).payload ?? "", /Only the first 512 KiB/);
});

test("delayed jobs of each library show when they are due", async (t) => {
  const eta = "2027-01-01T16:00:00+01:00";
  await node.run(
    ["ZADD", "rq:scheduled:reports", 1798815600, "monthly"],
    ["RPUSH", "shop", JSON.stringify({ headers: { id: "later", eta }, properties: {} })],
  );
  const login = { user: "reader", password: "reads" };
  const page = await open(t, `${node.url}#/queues`, { login, timezoneId: "UTC" });
  for (const [path, due] of Object.entries({
    "Celery:waiting:shop": "15:00:00",
    "RQ:scheduled:reports": "15:00:00",
    "BullMQ:delayed:video": "15:05:09",
    "Sidekiq:scheduled": "15:05:10",
    "Sidekiq:retries": "14:05:34",
  })) {
    await list(page, path);
    assert.match(await page.locator('[data-title="Due"]').first().innerText(), RegExp(`${due}$`));
  }
  await checkLooks(page, "jobs-due");
  await list(page, "RQ:failed:reports");
  assert.equal(await page.locator('[data-title="Due"]').count(), 0);
});

test("running Sidekiq jobs and rate-limited RQ jobs are counted and listed", async (t) => {
  const job = (/** @type {string} */ jid) => ({ class: "<b>Mail", jid, args: [7] });
  await node.run(
    ["SADD", "processes", "new:1:a", "old:2:b", "dead:3:c"],
    ["HSET", "new:1:a:work", "t1", JSON.stringify({ payload: JSON.stringify(job("one")) })],
    ["HSET", "old:2:b:workers", "t1", JSON.stringify({ payload: job("two") }), "t2", "{"],
    ["SADD", "rq:rl-keys", "a", "b:c"],
    ["ZADD", "rq:rl:a:rate_limited", 1, "monthly"],
    ["ZADD", "rq:rl:b:c:rate_limited", 1, "export"],
  );
  const page = await openQueues(t);
  await sees(card(page, "Sidekiq").locator('[data-title="Busy"]'), /^3$/);
  const limited = card(page, "RQ").locator('[data-title="Rate limited"]');
  await sees(limited, /^2$/);
  await checkLooks(page, "jobs-indexed");
  assert.match(
    (await list(page, "Sidekiq:busy")).join("\n"),
    /^<b>Mail one \[7\].*\n<b>Mail two .*\n.*unknown format/,
  );
  assert.match(
    (await list(page, "RQ:rate-limited")).join("\n"),
    /^reports.build monthly .*\nexports.run export /,
  );

  const limits = Array.from({ length: 600 }, (_, at) => `user${at}`);
  await node.run(
    ["SADD", "rq:rl-keys", ...limits],
    ...limits.map((it) => ["ZADD", `rq:rl:${it}:rate_limited`, 1, "monthly"]),
    ["SET", "processes", "another application's"],
  );
  await page.getByRole("link", { name: "All queues" }).click();
  await sees(card(page, "Sidekiq"), "wrong type");
  await limited.getByText("≥ 500").click();
  await sees(page, "A random sample");
});

test("the error of a Python exception group is the group's message", async (t) => {
  const trace = `Traceback (most recent call last):
  File "app.py", line 3, in run
KeyError: 'cause'

During handling of the above exception, another exception occurred:

  + Exception Group Traceback (most recent call last):
  |   File "app.py", line 4, in run
  |     raise ExceptionGroup("uploads failed", errors)
  | ExceptionGroup: uploads failed (1 sub-exception)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "app.py", line 9, in upload
    | OSError: disk full
    +------------------------------------
`;
  const page = await openQueues(t);
  for (const text of [trace, trace.slice(trace.indexOf("  + "))]) {
    await node.run([
      "HSET",
      "rq:job:ratio",
      "exc_info",
      { base64: deflateSync(text).toString("base64") },
    ]);
    await list(page, "RQ:failed:reports");
    const error = await page.locator('[data-title="Error"]').innerText();
    assert.equal(error, "ExceptionGroup: uploads failed (1 sub-exception)");
  }
});

test("RQ's expired entries are not counted, and the job of a dead worker has failed", async (t) => {
  const page = await openQueues(t);
  const counts = (/** @type {string} */ name) =>
    card(page, "RQ").getByRole("row", { name, exact: true }).waitFor();
  await node.run(["ZADD", "rq:finished:reports", "+inf", "sum"]);
  await counts("reports 1 1 0 0 1 1 0");
  const past = Math.floor(Date.now() / 1000) - 1;
  await node.run(
    ["ZADD", "rq:finished:reports", past, "sum"],
    ["ZADD", "rq:failed:reports", past, "expired", -1, "monthly"],
    ["ZADD", "rq:wip:reports", past, RUNNING],
  );
  await counts("reports 1 0 0 0 0 3 0");
  assert.match(
    (await list(page, "RQ:failed:reports")).join("\n"),
    /^reports.build running .*worker has died.*\noperator.truediv ratio .*\nreports.build monthly .*$/,
  );
  await checkLooks(page, "jobs-abandoned");
});

test("new queues appear without a manual search, with the permissions that the manual names", async (t) => {
  await node.run(["ACL", "SETUSER", "least", "on", ">reads", "%R~*", "+@read", "+select"]);
  const login = { user: "least", password: "reads" };
  const page = await open(t, `${node.url}#/queues/2`, {
    login,
    failures: /status of 403/,
  });
  await sees(page, "No lists or streams found.");
  const inDatabase = (/** @type {unknown[][]} */ ...commands) =>
    node.ask("v1/commands", { method: "POST", body: JSON.stringify({ db: 2, commands }) });
  await inDatabase(["SADD", "rq:queues", "rq:queue:new"], ["RPUSH", "rq:queue:new", "a"]);
  await card(page, "RQ").getByRole("row", { name: "new 1 0" }).waitFor();
  await inDatabase(["RPUSH", "later", "a"]);
  await page.getByRole("row", { name: "later list 1" }).waitFor();
  assert.equal(await card(page, "Lists and streams").locator("tbody tr").count(), 2);
  await inDatabase(["DEL", "later"]);
  await page.getByRole("row", { name: "later list" }).waitFor({ state: "detached" });
});
