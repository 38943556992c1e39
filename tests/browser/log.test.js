// Tests that lease ticks do not crowd other entries out of the Raft log view.

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
import { Node } from "./nodes.js";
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
