// Tests how the Raft log view shows lease ticks and empty entries.

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
import { Node, startCluster } from "./nodes.js";
import { sees } from "./page.js";

test("lease ticks are hidden until the user asks for them", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  await node.run(["SET", "greeting", "hello"], ["VKV.LEASE", "GRANT", 600]);
  await until("the lease clock ticks", async () =>
    JSON.stringify(await node.ask("v1/log?limit=1")).includes("VKV.TICK"),
  );
  const page = await open(t, `${node.url}#/backups`);
  // The first reply contains only a tick, so the view must request older entries.
  const { last } = await node.ask("v1/log");
  await page.route("**/v1/log?*", (route) => {
    const before = new URL(route.request().url()).searchParams.get("before") ?? last + 1;
    const limit = Number(before) > last ? 1 : 100;
    return route.continue({ url: `${node.url}v1/log?before=${before}&limit=${limit}` });
  });
  await page.getByRole("link", { name: "Raft log" }).click();
  await sees(page, "SET greeting hello");
  await sees(page, /lease ticks? hidden/);
  assert.equal(await page.getByText("VKV.TICK").count(), 0);
  await checkLooks(page, "log-without-ticks");
  await page.getByLabel("Show lease ticks").check();
  await sees(page, "VKV.TICK");
});

test("only the first empty entry of a term is said to start it", async (t) => {
  const [leader, follower, other] = await startCluster(t);
  await leader.ask(`v1/cluster/members/${follower.id}`, { method: "DELETE" });
  const page = await open(t, `${leader.url}#/log`);
  await page.getByLabel("Follow").check();
  await sees(page, "confirms a voter's removal or demotion");
  await leader.ask("v1/cluster/transfer", {
    method: "POST",
    body: JSON.stringify({ to: other.id }),
  });
  await sees(page, "starts a new leader's term");
  const starts = page.getByRole("row", { name: "starts a new leader's term" });
  const terms = await starts.locator('[data-title="Term"]').allInnerTexts();
  assert.deepEqual(terms, [...new Set(terms)]);
  await checkLooks(page, "log-empty");
});
