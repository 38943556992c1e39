// Tests the Console, Clients, Slow log and Raft log views.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { after, test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { click, confirm, enter, sees } from "./page.js";

const node = await new Node({ after }, "n1", ["--bootstrap"]).start().answers("readyz");

test("the console completes, explains and recalls commands", async (t) => {
  const page = await open(t, `${node.url}#/console`);
  const input = page.getByRole("combobox", { name: "Command" });
  assert.equal(await enter(page, 'hset user:1 name "Ada L." plan "\\xff"'), "(integer) 2");
  assert.equal(await enter(page, "hgetall user:1"), '1# "name" => "Ada L."\n2# "plan" => "\\xff"');
  assert.match(await enter(page, "get user:1"), /^\(error\) WRONGTYPE/);
  assert.match(await enter(page, 'get "user'), /quote is not closed/);
  await input.press("ArrowUp");
  await input.press("ArrowUp");
  assert.equal(await input.inputValue(), "get user:1");

  assert.match(await enter(page, "help set"), /^SET key value .*KEEPTTL.*\n {2}Sets/);
  assert.match(await enter(page, "HELP slowlog"), /^SLOWLOG GET.*SLOWLOG RESET/s);
  assert.equal(await enter(page, "help sett"), "Unknown command: sett");

  await input.fill("client li");
  await page.getByRole("option", { name: "LIST" }).waitFor();
  await input.press("Tab");
  assert.equal(await input.inputValue(), "client LIST ");
  await input.fill("zadd");
  await sees(page.locator("#hint"), "score member [score member ...]");
  await input.fill("set k v keep");
  await page.getByRole("option", { name: "KEEPTTL" }).click();
  assert.equal(await input.inputValue(), "set k v KEEPTTL ");
  await input.fill("zrange");
  await checkLooks(page, "console");
});

test("the console keeps a database, a transaction and watched keys", async (t) => {
  const page = await open(t, `${node.url}#/console`, { failures: /status of 412/ });
  for (const line of ["select 3", "set n 1", "select 0", "set n 10", "watch n", "multi"]) {
    assert.equal(await enter(page, line), "OK");
  }
  assert.equal(await enter(page, "incr n"), "QUEUED");
  await node.run(["SET", "n", 20]);
  assert.equal(await enter(page, "exec"), "(nil)");
  for (const line of ["select 3", "multi", "incr n", "incr n"]) await enter(page, line);
  assert.equal(await enter(page, "exec"), "1) (integer) 2\n2) (integer) 3");
  assert.equal(await node.run(["GET", "n"]), "20");
  for (const line of ["multi", "select 0", "incr n", "exec"]) await enter(page, line);
  assert.equal(await enter(page, "get n"), '"21"');
});

test("the console uses the database of the other views, and its prompt says so", async (t) => {
  await node.run(["SET", "kept", "in database 0"]);
  const page = await open(t, `${node.url}#/keys`);
  const prompt = page.locator(".entry label span");
  const choose = async (/** @type {string} */ db) => {
    await page.getByRole("link", { name: "Keys", exact: true }).click();
    await page.getByRole("combobox", { name: "Database" }).selectOption(db);
    await page.locator(`nav a[href="#/console/${db}"]`).click();
  };
  await choose("3");
  await sees(prompt, "[3]>");
  assert.equal(await enter(page, "flushdb"), "OK");
  assert.equal(await node.run(["GET", "kept"]), "in database 0");

  for (const line of ["multi", "set queued 1"]) await enter(page, line);
  await choose("4");
  await sees(prompt, "[3](TX)>");
  await enter(page, "exec");
  await sees(prompt, "[4]>");
  assert.equal(await enter(page, "get queued"), "(nil)");
  await enter(page, "select 3");
  assert.equal(await enter(page, "get queued"), '"1"');
  await page.locator('nav a[href="#/keys/3"]').waitFor();
});

test("a blocking command does not wait, and a subscription is refused", async (t) => {
  const page = await open(t, `${node.url}#/console`, { failures: /status of 400/ });
  assert.equal(await enter(page, "blpop jobs 0"), "(nil)");
  assert.match(await enter(page, "subscribe news"), /SUBSCRIBE/);
  await node.run(["RPUSH", "jobs", "one"]);
  assert.equal(await node.run(["LLEN", "jobs"]), 1);
});

test("a client is listed and disconnected", async (t) => {
  const socket = connect(Number(new URL(node.url).port), "127.0.0.1").resume();
  socket.write("CLIENT SETNAME mail-worker\r\nBLPOP mail 0\r\n");
  const closed = once(socket, "close");
  const page = await open(t, `${node.url}#/clients`);
  await sees(page.getByRole("row", { name: "mail-worker" }), "blocked");
  await checkLooks(page, "clients");
  await page.setViewportSize({ width: 390, height: 800 });
  await sees(page.getByRole("row", { name: "mail-worker" }), "default");
  await click(page, `Disconnect 127.0.0.1:${socket.localPort}`);
  await confirm(page, "Disconnect");
  await closed;
});

test("the load of each user is summed and sorted, and names stay text", async (t) => {
  const info = [
    "# Load",
    "user_load0:user=<i>reader</i>,write_cost=0,write_wait_seconds=0.000000,buffer_bytes=62914560",
    "user_load1:user=(redacted),write_cost=1048576,write_wait_seconds=1.500000,buffer_bytes=0",
    "user_load2:user=(redacted),write_cost=2097152,write_wait_seconds=0.500000,buffer_bytes=0",
  ].join("\r\n");
  const page = await open(t, `${node.url}#/console`);
  await page.route("**/commands*", (route) =>
    route.request().postData()?.includes('["INFO","load"]')
      ? route.fulfill({ json: { replies: [info] } })
      : route.fallback(),
  );
  await page.goto(`${node.url}#/clients`);
  const card = page.getByRole("region", { name: "Load by user" });
  await sees(card, "<i>reader</i>");
  assert.deepEqual(await card.getByRole("cell").allTextContents(), [
    ...["(redacted)", "3 MiB", "2 s", "0 B", ""],
    ...["<i>reader</i>", "0 B", "0 µs", "60 MiB", "Stop"],
  ]);
  await checkLooks(page, "load");
});

test("a slow command is in the slow log, and a write in the Raft log", async (t) => {
  await node.run(
    ["CONFIG", "SET", "slowlog-log-slower-than", 0],
    ["SET", "greeting", "hello world"],
  );
  await node.run(["CONFIG", "SET", "slowlog-log-slower-than", 100_000_000]);
  const page = await open(t, `${node.url}#/slowlog`);
  await sees(page, 'SET greeting "hello world"');
  await checkLooks(page, "slowlog");
  await click(page, "Clear");
  await confirm(page, "Clear");
  await sees(page, "No slow commands recorded");

  await page.getByRole("link", { name: "Raft log" }).click();
  await sees(page, /SET greeting "hello world"/i);
  await page.getByRole("checkbox", { name: "Follow" }).check();
  await node.run(["INCRBY", "visits", 7]);
  await sees(page, /INCRBY visits 7/i);
  await checkLooks(page, "log");
});

test("the console prints each shape of reply as redis-cli does", async (t) => {
  await node.run(
    "FT.CREATE notes ON HASH PREFIX 1 note: SCHEMA text TEXT".split(" "),
    ["HSET", "note:1", "text", 'two\nlines <b>"\\\x07\b\x01'],
    ["SET", "doctor", "two\nlines"],
    ["RPUSH", "eleven", ..."abcdefghijk"],
    ["SADD", "tags", "a", "b"],
    ["ZADD", "scores", "1.5", "a", "inf", "b"],
    ["XADD", "events", "1-1", "a", "b"],
    ["SET", "large", "9007199254740993"],
  );
  const page = await open(t, `${node.url}#/console`);
  for (const line of [
    "ping",
    "get missing",
    "get doctor",
    "get eleven",
    "incrby large 0",
    "lrange missing 0 -1",
    "lrange eleven 0 -1",
    "hgetall missing",
    "hgetall note:1",
    "smembers tags",
    "smembers missing",
    "eval 'redis.setresp(3) return {map={a={set={b=true}},c=redis.call(\"smembers\",KEYS[1])}}' 1 tags",
    `eval 'return {verbatim_string={format="txt",string="two\\nlines <b>"}}' 0`,
    "mget large missing",
    "zrange scores 0 -1 withscores",
    "xread streams events 0",
    "xinfo stream events",
    "eval 'redis.setresp(3) return {true,false,{err=\"ERR no\"},{{}},{map={a={1}}}}' 0",
    "ft.search notes nothing",
    "ft.search notes lines withscores",
    "exec",
    "discard",
    "select x",
    "select -1",
    'echo a"b c"',
  ]) {
    const args = ["-3", "--no-raw", "-u", `redis://${node.addr}`];
    const printed = execFileSync("redis-cli", args, { input: line, encoding: "utf8" });
    // In this mode, redis-cli also prints the duration of a slow command.
    assert.equal(await enter(page, line), printed.replace(/\n(\([\d.]+s\)\n)?$/, ""), line);
  }
  for (const line of ["multi", "incr large", "set large"]) await enter(page, line);
  assert.match(await enter(page, "exec"), /^\(error\) EXECABORT .*\nERR wrong number of arguments/);
  // redis-cli has no format for big numbers.
  assert.equal(await enter(page, `eval 'return {big_number="12"}' 0`), "(big number) 12");
  for (const line of [
    "info server",
    "client info",
    "client list",
    "memory doctor",
    "latency doctor",
  ])
    assert.doesNotMatch(await enter(page, line), /^["(]/, line);
  await enter(page, "smembers tags");
  await checkLooks(page, "console-search");
});
