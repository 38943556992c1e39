// Compares the counts of the Queues view with those of the running libraries. The CI step
// `applications` installs the packages, and the test of a missing library is skipped.
//
// Each script in counts/ can start a worker that prints "busy" and hangs in a job, or print the
// library's own counts.

import assert from "node:assert/strict";
import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { open, until } from "./browser.js";
import { Node } from "./nodes.js";
import { card } from "./page.js";

const packages = join(import.meta.dirname, "../../target/packages");
const python = join(packages, "python/bin/python");
const options = {
  cwd: join(import.meta.dirname, "counts"),
  env: {
    ...process.env,
    NODE_PATH: join(packages, "node/node_modules"),
    C_FORCE_ROOT: "1",
    PYTHONWARNINGS: "ignore",
  },
};
const LIBRARIES = {
  BullMQ: { check: ["node", "-e", "require.resolve('bullmq')"], script: ["node", "bullmq.cjs"] },
  Sidekiq: { check: ["sidekiq", "-V"], script: ["ruby", "sidekiq.rb"] },
  Celery: { check: [python, "-c", "import celery"], script: [python, "with_celery.py"] },
  RQ: { check: [python, "-c", "import rq"], script: [python, "with_rq.py"] },
};
const SIDEKIQ_WORKER = ["sidekiq", "--concurrency", "1", "--require", "./sidekiq.rb"];

/** Simulates that 300 seconds pass: keys expire, and so do the entries of RQ's registries. */
const PASS_TIME = `
for _, key in ipairs(redis.call('KEYS', '*')) do
  local ttl, registry = redis.call('TTL', key), key:match('^rq:(%a+):')
  if ttl >= 0 and ttl <= 300 then
    redis.call('DEL', key)
  elseif registry == 'wip' or registry == 'finished' or registry == 'failed' then
    for _, id in ipairs(redis.call('ZRANGEBYSCORE', key, 0, '(inf')) do
      redis.call('ZINCRBY', key, -300, id)
    end
  end
end`;

/**
 * Returns the counts by queue and state, as a newly loaded page shows them.
 *
 * @param {import("playwright-core").Page} page
 * @param {string} library
 */
async function shownCounts(page, library) {
  await page.reload();
  const table = card(page, library).locator("table");
  await until("all counts are loaded", async () => !(await table.innerText()).includes("…"));
  const [titles, ...rows] = await table
    .locator("tr")
    .evaluateAll((all) => all.map((row) => [...row.children].map((it) => it.textContent)));
  const states = titles.slice(1).map((it) => it.toLowerCase().replace(" ", "-"));
  const counts = (/** @type {string[]} */ cells) =>
    Object.fromEntries(cells.flatMap((it, at) => (it ? [[states[at], Number(it)]] : [])));
  return Object.fromEntries(rows.map(([queue, ...cells]) => [queue, counts(cells)]));
}

for (const [library, { check, script }] of Object.entries(LIBRARIES)) {
  const skip = spawnSync(check[0], check.slice(1), options).status !== 0 && "not installed";
  test(`${library} has the same counts, also after its worker died`, { skip }, async (t) => {
    const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
    const connected = { ...options, env: { ...options.env, REDIS_URL: `redis://${node.addr}` } };
    const [program, ...args] = library === "Sidekiq" ? SIDEKIQ_WORKER : [...script, "work"];
    const worker = spawn(program, args, { ...connected, stdio: ["ignore", "pipe", "inherit"] });
    t.after(() => worker.kill("SIGKILL"));
    let output = "";
    worker.stdout.on("data", (text) => {
      output += text;
    });
    await until("the worker is busy", async () => /^busy$/m.test(output));
    const page = await open(t, `${node.url}#/queues`);

    const compare = async (/** @type {string} */ when) => {
      // The page comes first, because a library may clean up while it counts.
      const shown = await shownCounts(page, library);
      const { stdout } = await promisify(execFile)(script[0], [script[1], "count"], connected);
      assert.deepEqual(shown, JSON.parse(stdout), when);
      t.diagnostic(`${when}: ${stdout.trim()}`);
    };
    await compare("during a job");
    worker.kill("SIGKILL");
    await once(worker, "exit");
    await node.run(["EVAL", PASS_TIME, 0]);
    await compare("after the worker's death");
  });
}
