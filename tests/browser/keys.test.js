// Tests searching, viewing and editing keys in a follower's dashboard.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, beforeEach, test } from "node:test";
import { gzipSync } from "node:zlib";
import { checkLooks, open, until } from "./browser.js";
import { startCluster } from "./nodes.js";
import { card, click, confirm, sees, submit } from "./page.js";

/** @import {Page} from "playwright-core" */
/** @import {TestContext} from "node:test" */

const [leader, follower] = await startCluster({ after });
beforeEach(() => leader.run(["FLUSHALL"]));

/**
 * @param {TestContext} t
 * @param {string} key
 */
const openKey = (t, key) =>
  open(t, `${follower.url}#/keys/0/${key}`, { failures: /status of (404|412)/ });
/** @param {Page} page */
const chosen = (page) => card(page, "Selected key");
/**
 * @param {Page} page
 * @param {string | RegExp} name
 */
const item = (page, name) => page.getByRole("treeitem", { name });

/** @type {{type: string, first: Record<string, string>, noun: string, second: Record<string, string>, edit: [string, Record<string, string>], remove: string, read: unknown[], left: unknown}[]} */
const COLLECTIONS = [
  {
    type: "hash",
    noun: "field",
    first: { field: "a", value: "1" },
    second: { field: "b", value: "2" },
    edit: ["b", { value: "two" }],
    remove: "a",
    read: ["HGETALL", "k"],
    left: { map: [["b", "two"]] },
  },
  {
    type: "list",
    noun: "element",
    first: { value: "a" },
    second: { value: "b" },
    edit: ["1", { value: "two" }],
    remove: "0",
    read: ["LRANGE", "k", 0, -1],
    left: ["two"],
  },
  {
    type: "set",
    noun: "member",
    first: { member: "a" },
    second: { member: "b" },
    edit: ["b", { member: "two" }],
    remove: "a",
    read: ["SMEMBERS", "k"],
    left: ["two"],
  },
  {
    type: "zset",
    noun: "member",
    first: { member: "a", score: "1" },
    second: { member: "b", score: "2" },
    edit: ["b", { score: "2.5" }],
    remove: "a",
    read: ["ZRANGE", "k", 0, -1, "WITHSCORES"],
    left: [["b", { double: "2.5" }]],
  },
];

/**
 * @param {Page} page
 * @param {string} type
 * @param {Record<string, string>} fields
 */
async function create(page, type, fields) {
  await click(page, "New key");
  await page.getByRole("combobox", { name: "Type" }).selectOption(type);
  await confirm(page, "Create", { key: "k", ttl: "1h", ...fields });
}

for (const { type, noun, first, second, edit, remove, read, left } of COLLECTIONS) {
  test(`a ${type} is created and edited, and keeps its TTL`, async (t) => {
    const page = await open(t, `${follower.url}#/keys`);
    await create(page, type, first);
    await click(page, `New ${noun}`);
    await confirm(page, "Add", second);
    await click(page, `Edit ${noun} ${edit[0]}`);
    await confirm(page, "Save", edit[1]);
    await sees(chosen(page).getByRole("table"), Object.values(edit[1])[0]);
    await click(page, `Remove ${noun} ${remove}`);
    await confirm(page, "Remove");
    assert.deepEqual(await leader.run(read), left);
    assert.ok((await leader.run(["TTL", "k"])) > 0);
  });
}

test("a stream gets and loses entries, and shows its groups", async (t) => {
  const page = await open(t, `${follower.url}#/keys`);
  await create(page, "stream", { pairs: 'user "Ada L."' });
  await leader.run(["XGROUP", "CREATE", "k", "mailers", "0"]);
  const [[first]] = await leader.run(["XRANGE", "k", "-", "+"]);
  await click(page, "New entry");
  await confirm(page, "Add", { pairs: "a 1 b 2" });
  await sees(chosen(page).getByRole("row", { name: "mailers" }), /^2$/);
  await click(page, `Remove entry ${first}`);
  await confirm(page, "Remove");
  const entries = await leader.run(["XRANGE", "k", "-", "+"]);
  assert.deepEqual(
    entries.map((/** @type {unknown[]} */ it) => it[1]),
    [["a", "1", "b", "2"]],
  );
});

test("a document is created and edited, and keeps its TTL and its large integers", async (t) => {
  const page = await open(t, `${follower.url}#/keys`, { failures: /status of 412/ });
  await create(page, "ReJSON-RL", { value: '{"id":12345678901234567890}' });
  await sees(card(page, "Value"), '"id": 12345678901234567890');
  await click(page, "Edit");
  const shown = await page.getByRole("dialog").locator('[name="value"]').inputValue();
  await submit(page, "Save", { value: "{" });
  await sees(page.getByRole("dialog"), "invalid JSON");
  await confirm(page, "Save", { value: shown.replace("id", "user") });
  await sees(card(page, "Value"), '"user"');
  assert.equal(await leader.run(["JSON.GET", "k"]), '{"user":12345678901234567890}');
  assert.ok((await leader.run(["TTL", "k"])) > 0);

  await click(page, "Edit");
  await leader.run(["JSON.SET", "k", "$.user", "1"]);
  await submit(page, "Save", { value: "{}" });
  await sees(page.getByRole("dialog"), "another client has modified this key");
});

test("a string is edited, renamed, given a TTL and deleted", async (t) => {
  await leader.run(["SET", "taken", "theirs"]);
  const page = await open(t, `${follower.url}#/keys`, { failures: /status of (404|412)/ });
  await create(page, "string", { value: "one\ntwo" });
  await click(page, "Edit");
  await confirm(page, "Save", { value: '{"id":12345678901234567890}' });
  await sees(card(page, "Value"), '"id": 12345678901234567890');
  assert.ok((await leader.run(["TTL", "k"])) > 0);

  await click(page, "Set TTL");
  await submit(page, "Save", { ttl: "" });
  await sees(page.getByRole("dialog"), "must be a positive duration");
  await confirm(page, "Save", { ttl: "99d" });
  assert.ok((await leader.run(["TTL", "k"])) > 98 * 86_400);
  await page.getByText(/^9[89] ?d/).waitFor();
  await click(page, "Remove TTL");
  await confirm(page, "Remove");
  assert.equal(await leader.run(["TTL", "k"]), -1);

  await click(page, "Rename");
  await submit(page, "Rename", { key: "taken" });
  await sees(page.getByRole("dialog"), "A key with this name already exists");
  await confirm(page, "Rename", { key: "free" });
  await item(page, "free").waitFor();

  await click(page, "New key");
  await submit(page, "Create", { key: "taken", value: "mine" });
  await sees(page.getByRole("dialog"), "This key already exists");
  await page.keyboard.press("Escape");

  await click(page, "Delete");
  await confirm(page, "Delete");
  assert.deepEqual(await leader.run(["MGET", "free", "taken"]), [null, "theirs"]);
});

test("an edit overwrites another's change only on request", async (t) => {
  for (const [before, edit, field, theirs, read, expected] of /** @type {const} */ ([
    [["SET", "k", "1"], "Edit", "value", ["SET", "k", "2"], ["GET", "k"], "2"],
    [
      ["HSET", "k", "f", "1"],
      "Edit field f",
      "value",
      ["HSET", "k", "f", "2"],
      ["HGET", "k", "f"],
      "2",
    ],
    [["RPUSH", "k", "a", "b"], "Edit element 0", "value", ["LPOP", "k"], ["LINDEX", "k", 0], "b"],
    [
      ["SADD", "k", "a", "b"],
      "Edit member a",
      "member",
      ["SREM", "k", "a"],
      ["SMEMBERS", "k"],
      ["b"],
    ],
    [
      ["ZADD", "k", 1, "a"],
      "Edit member a",
      "score",
      ["ZADD", "k", 2, "a"],
      ["ZSCORE", "k", "a"],
      { double: "2" },
    ],
    [["SET", "k", "1"], "Edit", "value", ["DEL", "k"], ["GET", "k"], null],
  ])) {
    await leader.run(["DEL", "k"], [...before]);
    const page = await openKey(t, "k");
    await click(page, edit);
    await leader.run([...theirs]);
    // The second try must not succeed just because the page behind has been reloaded.
    for (const value of ["8", "9"]) {
      await submit(page, "Save", { [field]: value });
      await sees(page.getByRole("dialog"), "another client has modified this key");
    }
    assert.deepEqual(await leader.run([...read]), expected);
    const isGone = theirs[0] === "DEL" || theirs[0] === "SREM";
    const overwrite = page.getByRole("button", { name: "Overwrite" });
    assert.equal(await overwrite.count(), isGone ? 0 : 1);
    if (!isGone) {
      await confirm(page, "Overwrite");
      assert.match(JSON.stringify(await leader.run([...read])), /"9"/);
    }
    await page.close();
  }
});

test("an element is not added to a key that is gone, which would lose its TTL", async (t) => {
  const page = await open(t, `${follower.url}#/keys`, { failures: /status of (404|412)/ });
  const stream = {
    type: "stream",
    noun: "entry",
    first: { pairs: "a 1" },
    second: { pairs: "b 2" },
  };
  for (const { type, noun, first, second } of [...COLLECTIONS, stream]) {
    await create(page, type, first);
    await click(page, `New ${noun}`);
    await leader.run(["DEL", "k"]);
    await submit(page, "Add", second);
    await sees(page.getByRole("dialog"), /has expired|no longer exists/);
    assert.equal(await leader.run(["EXISTS", "k"]), 0);
    await page.keyboard.press("Escape");
    await sees(chosen(page), "This key does not exist");
  }
});

test("of equal elements, the chosen one is removed", async (t) => {
  await leader.run(["RPUSH", "k", "x", "a", "x", "b", "x", "c", "x"]);
  const page = await openKey(t, "k");
  for (const [index, left] of [
    [2, "xabxcx"],
    [5, "xabxc"],
    [0, "abxc"],
  ]) {
    await click(page, `Remove element ${index}`);
    await confirm(page, "Remove");
    await sees(chosen(page), `${String(left).length} elements`);
    assert.equal((await leader.run(["LRANGE", "k", 0, -1])).join(""), left);
  }
});

test("a field is saved while others change other fields, and keeps its own TTL", async (t) => {
  await leader.run(["HSET", "k", "f", "1"], ["HEXPIRE", "k", 3600, "FIELDS", 1, "f"]);
  const page = await openKey(t, "k");
  await click(page, "Edit field f");
  await leader.run(["HSET", "k", "g", "theirs"]);
  await confirm(page, "Save", { value: "mine" });
  assert.deepEqual(await leader.run(["HMGET", "k", "f", "g"]), ["mine", "theirs"]);
  assert.ok((await leader.run(["HTTL", "k", "FIELDS", 1, "f"]))[0] > 0);
});

test("keys and values that look like HTML stay text", async (t) => {
  const name = "<img src=x onerror=alert(1)>";
  await leader.run(["CONFIG", "SET", "slowlog-log-slower-than", 0]);
  await leader.run(
    ["SET", name, name],
    ["HSET", `${name}:${name}`, name, name],
    ["XGROUP", "CREATE", `<b>${name}`, name, "$", "MKSTREAM"],
  );
  await leader.run(["CONFIG", "SET", "slowlog-log-slower-than", 10_000]);
  const page = await open(t, `${leader.url}#/keys`);
  await item(page, `${name} string`).click();
  await sees(card(page, "Value"), name);
  await item(page, `${name}:`).click();
  await item(page, `${name} hash`).click();
  await click(page, `Edit field ${name}`);
  await sees(page.getByRole("dialog"), name);
  assert.equal(await page.locator("img").count(), 1);
  await page.keyboard.press("Escape");
  for (const view of ["Queues", "Slow log", "Raft log"]) {
    await page.getByRole("link", { name: view }).click();
    await page.getByRole("heading", { name: view, exact: true }).waitFor();
    await sees(page.getByRole("table"), name);
    assert.equal(await page.locator("img").count(), 1);
  }
});

test("bytes that are no text are shown with escapes and saved unchanged", async (t) => {
  const key = { base64: Buffer.from("..\xff/", "latin1").toString("base64") };
  await leader.run(["SET", key, "a\r\nb\\"], ["SET", "", "empty"]);
  const page = await open(t, `${follower.url}#/keys`);
  await item(page, '"" string').click();
  await sees(card(page, "Value"), "empty");
  await item(page, '"..\\xff/"').click();
  await sees(card(page, "Value"), "a\\r\\nb\\\\");
  await page.reload();
  await click(page, "Edit");
  await page.getByRole("textbox", { name: "Value" }).press("End");
  await page.keyboard.type("\\x00");
  await confirm(page, "Save");
  assert.equal(await leader.run(["GET", key]), "a\r\nb\\\0");
});

test("fields, scores and ids are decoded, and stay text", async (t) => {
  const packed = gzipSync(Buffer.from("\x81\xa3<b>\x92\x01\xc3", "latin1")).toString("base64");
  await leader.run(
    ["HSET", "k", "packed", { base64: packed }, "json", '{"a":[1]}'],
    ["GEOADD", "places", "13.36139", "38.11556", "Palermo"],
    ["XADD", "log", "1700000000000-0", "a", "b"],
  );
  const page = await openKey(t, "k");
  await sees(chosen(page), '"a": [ 1 ]');
  await click(page, "View field packed");
  await sees(card(page, "Value"), '"<b>": [ 1, true ]');
  await checkLooks(page, "value");
  await page.getByRole("checkbox", { name: "Decompress gzip" }).click();
  await sees(card(page, "Value"), "00000000 1f 8b 08");
  await page.keyboard.press("Escape");
  await item(page, "places zset").click();
  await sees(chosen(page), "13.36139, 38.11556");
  await item(page, "log stream").click();
  await sees(chosen(page), /2023-11-1[45] /);
});

test("the tree is paged, searched and walked by keyboard, and its folders are measured", async (t) => {
  const names = Array.from({ length: 20_000 }, (_, at) => `user:${String(at).padStart(5, "0")}`);
  await leader.run(
    ["MSET", ...names.flatMap((it) => [it, "v"])],
    ["MSET", "a", "1", "zone:eu:1", "2"],
  );
  const page = await open(t, `${follower.url}#/keys`, { failures: /status of 404/ });
  await item(page, "a string").focus();
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("ArrowRight");
  await item(page, "00099").waitFor();
  assert.equal(await item(page, "00100").count(), 0);
  await item(page, "Show more").press("Enter");
  await item(page, "00199").press("Enter");
  await sees(chosen(page), "user:00199");
  await page.keyboard.press("ArrowLeft");
  await page.keyboard.press("ArrowLeft");
  await until("the folder is closed", async () => (await page.getByRole("treeitem").count()) === 3);

  const search = page.getByRole("searchbox", { name: "Search", exact: true });
  for (const [text, found] of [
    ["user:1999", 10],
    ["*:1*9998", 1],
    ["nothing*", 0],
    ["u", 1],
  ]) {
    await search.fill(String(text));
    const isDone = async () => (await item(page, /Searching|Loading/).count()) === 0;
    await until(
      `${text} finds ${found}`,
      async () => (await page.getByRole("treeitem").count()) === found && isDone(),
    );
  }

  await page.getByRole("link", { name: "Memory" }).click();
  const folders = card(page, "Folders");
  await sees(folders, "Estimated from a random sample of 5,000 keys");
  await folders.getByRole("row", { name: "user: ≈ 20,000" }).waitFor();
  await click(folders, "Measure every key");
  await sees(folders, "20,002 keys using");
  await page.goto(`${follower.url}#/memory/0/zone:`);
  await folders.getByRole("row", { name: "zone:eu: 1 " }).waitFor();
  await checkLooks(page, "memory");
  await card(page, "Largest keys").getByRole("link", { name: "zone:eu:1" }).click();

  await item(page, /^user:$/).press("Delete");
  await sees(page.getByRole("dialog"), /^20,000 keys$/);
  await confirm(page, "Delete");
  assert.equal(await leader.run(["DBSIZE"]), 2);
});

test("large values and collections are read in parts", async (t) => {
  const numbers = Array.from({ length: 120 }, (_, at) => `element ${at}`);
  await leader.run(["SETRANGE", "large", 5_000_000, "end"], ["RPUSH", "list", ...numbers]);
  const page = await openKey(t, "large");
  await sees(chosen(page), "Showing the first 16 KiB");
  assert.ok(await page.getByRole("button", { name: "Edit" }).isDisabled());
  const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download")]);
  const file = await readFile(await download.path());
  assert.deepEqual([file.length, String(file.subarray(-3))], [5_000_003, "end"]);
  await item(page, "list list").click();
  await click(page, "Next");
  await sees(chosen(page), "element 99");
  await click(page, "Next");
  await click(page, "Remove element 119");
  await confirm(page, "Remove");
  assert.equal(await leader.run(["LINDEX", "list", -1]), "element 118");
});

/** @param {number} number */
const members = (number) => Array.from({ length: number }, (_, at) => ["+inf", `job ${at}`]).flat();

/** Keys as BullMQ 6, Sidekiq 6, Celery 5 and RQ 3 write them, and one that only looks like it. */
const JOBS = [
  ...["bull:video", "{shop}:mail", "order:1"].map((it) => ["XADD", `${it}:events`, "*", "a", "b"]),
  ["HSET", "bull:video:meta", "opts.maxLenEvents", 10_000],
  ["HSET", "{shop}:mail:meta", "opts.maxLenEvents", 10_000, "paused", 1],
  ["RPUSH", "bull:video:wait", 1, 2],
  ["RPUSH", "bull:video:active", 3],
  ...["prioritized", "delayed", "waiting-children", "completed", "failed"].map((it, at) => [
    "ZADD",
    `bull:video:${it}`,
    ...members(at + 3),
  ]),
  ["SADD", "queues", "mail"],
  ...["schedule", "retry", "dead"].map((it, at) => ["ZADD", it, ...members(at + 3)]),
  ["SADD", "_kombu.binding.celery", "celery\x06\x16\x06\x16celery"],
  ["SADD", "_kombu.binding.celery.pidbox", "\x06\x16\x06\x16celery@a.celery.pidbox"],
  ["RPUSH", "celery", "a"],
  ["RPUSH", "celery\x06\x163", "b", "c"],
  ["ZADD", "unacked_index", 1, "tag"],
  ["SADD", "rq:queues", "rq:queue:low"],
  ["RPUSH", "rq:queue:low", "a"],
  ...["wip", "deferred", "scheduled", "finished", "failed", "canceled"].map((it, at) => [
    "ZADD",
    `rq:${it}:low`,
    ...members(at + 2),
  ]),
];
const JOB_ROWS = {
  BullMQ: ["video 2 1 3 4 5 6 7", "{shop}:mail paused 0 0 0 0 0 0 0"],
  Sidekiq: ["mail 2", "All queues 3 4 5"],
  Celery: ["celery 3", "All queues 1"],
  RQ: ["low 1 2 3 4 5 6 7"],
};

test("queues show their states, their lengths and their groups' lag as they change", async (t) => {
  const order = (/** @type {number} */ at) => [
    "XADD",
    "orders",
    "*",
    "order",
    4100 + at,
    "total",
    `${at * 7}.90`,
  ];
  await leader.run(
    ...Array.from({ length: 12 }, (_, at) => order(at)),
    ["XGROUP", "CREATE", "orders", "billing", "0"],
    ["XGROUP", "CREATE", "orders", "shipping", "0"],
    ["XREADGROUP", "GROUP", "billing", "worker", "COUNT", 9, "STREAMS", "orders", ">"],
    ["RPUSH", "queue:mail", "a", "b", "c"],
    ["HSET", "user:1", "name", "Ada", "plan", "team"],
    ...JOBS,
  );
  const page = await open(t, `${follower.url}#/queues`);
  await page.getByRole("row", { name: "orders billing 1 9 3" }).waitFor();
  await leader.run(order(12), ["LPOP", "queue:mail"]);
  await page.getByRole("row", { name: "orders billing 1 9 4" }).waitFor();
  await page.getByRole("row", { name: "queue:mail list 2" }).waitFor();
  for (const [library, rows] of Object.entries(JOB_ROWS)) {
    for (const name of rows) {
      await card(page, library).getByRole("row", { name, exact: true }).waitFor();
    }
    assert.equal(await card(page, library).locator("tbody tr").count(), rows.length);
  }
  await checkLooks(page, "queues");
  await page.getByRole("link", { name: "orders" }).first().click();
  await sees(chosen(page), "13 entries");
  await checkLooks(page, "keys");
});

test("a conflict shows the current value, and Overwrite replaces only that value", async (t) => {
  await leader.run(["SET", "k", "first", "EX", 3600]);
  const page = await openKey(t, "k");
  const dialog = page.getByRole("dialog");
  await click(page, "Edit");
  await leader.run(["SET", "k", "<b>second", "KEEPTTL"]);
  await submit(page, "Save", { value: "mine" });
  await sees(dialog, "<b>second");
  await checkLooks(page, "conflict");
  await leader.run(["SET", "k", "third", "KEEPTTL"]);
  await click(dialog, "Overwrite");
  await sees(dialog, "third");
  assert.equal(await leader.run(["GET", "k"]), "third");
  await confirm(page, "Overwrite");
  assert.equal(await leader.run(["GET", "k"]), "mine");
  assert.ok((await leader.run(["TTL", "k"])) > 0);
});

test("a search finds a key by the name that the tree shows", async (t) => {
  const names = ["App\\Models\\User:1", "cache:[id]", "page:/search?q", "C:\\new\\x41", "star*"];
  const others = ["cache:i", "page:/searchXq", "two\nlines"];
  await leader.run(["MSET", ...[...names, ...others].flatMap((it) => [it, "v"])]);
  const page = await open(t, `${follower.url}#/keys`);
  for (const [text, name] of [
    ...[...names, '"two\\nlines"'].map((it) => [it, it]),
    ["App\\*\\User:1", names[0]],
    ["*[id]", names[1]],
    ["*?q", names[2]],
  ]) {
    await page.getByRole("searchbox").fill(text);
    await until(
      `${text} finds only ${name}`,
      async () => (await page.locator('[role="treeitem"] .name').allInnerTexts()).join() === name,
    );
  }
});

test("the open key follows changes, keeps its format, and disappears when it expires", async (t) => {
  await leader.run(["SET", "k", "a"]);
  const page = await openKey(t, "k");
  await click(page, "Hex");
  await leader.run(["SET", "k", "bc"]);
  await sees(card(page, "Value"), "62 63");
  await leader.run(["PEXPIRE", "k", 1]);
  await sees(chosen(page), "This key does not exist");
  await item(page, "k string").waitFor({ state: "detached" });
  await leader.run(["RPUSH", "k", "again"]);
  await sees(chosen(page), "again");
  await item(page, "k list").waitFor();
});

test("the fields of a large hash are searched", async (t) => {
  const fields = Array.from({ length: 5000 }, (_, at) => [`field[${at}]`, `value ${at}`]);
  await leader.run(["HSET", "k", ...fields.flat()]);
  const page = await openKey(t, "k");
  const search = page.getByRole("searchbox", { name: "Search fields" });
  await search.fill("field[4321");
  await search.press("Enter");
  await until(
    "one field is left",
    async () => (await chosen(page).locator("tbody tr").count()) === 1,
  );
  await sees(chosen(page), "value 4321");
  await checkLooks(page, "field-search");
  await search.fill("*nothing");
  await search.press("Enter");
  await sees(chosen(page), "No matching fields.");
});

test("the tree loads by itself once the node serves reads again", async (t) => {
  await leader.run(["SET", "k", "v"]);
  const page = await open(t, `${follower.url}#/backups`, { failures: /status of 503/ });
  const json = { type: "#not-applied", detail: "There is no leader." };
  await page.route("**/v1/keys?*", (route) =>
    route.fulfill({ status: 503, contentType: "application/problem+json", json }),
  );
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await sees(page, json.detail);
  await page.unroute("**/v1/keys?*");
  await item(page, "k string").waitFor();
});

test("the empty form creates no key", async (t) => {
  const page = await open(t, `${follower.url}#/keys`);
  await click(page, "New key");
  await submit(page, "Create");
  await page.locator('dialog [name="key"]:invalid:focus').waitFor();
  assert.equal(await leader.run(["DBSIZE"]), 0);
});

test("a touch screen always shows the icon that deletes a folder", async (t) => {
  await leader.run(["SET", "user:1", "v"]);
  const phone = { hasTouch: true, isMobile: true, viewport: { width: 390, height: 800 } };
  const page = await open(t, `${follower.url}#/keys`, phone);
  await item(page, "user:").locator(".remove").waitFor();
  await checkLooks(page, "keys-touch");
});
