// Tests the cache list in the Memory view.

import { test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, sees } from "./page.js";

test("the cache list says which keys may be evicted", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const page = await open(t, `${node.url}#/memory`);
  const list = card(page, "Cache list");
  await sees(list, "Eviction is disabled");
  await node.run(["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
  await sees(list, "allkeys-lru applies to any Redis key");
  const prefixes = [{ prefix: "<b>:" }, { prefix: { base64: "/w==" } }, { database: 2 }];
  await node.ask("v1/cluster/caches/add", { method: "POST", body: JSON.stringify({ prefixes }) });
  await sees(list, "only to the keys on this list");
  for (const name of ["<b>: 0", '"\\xff" 0', "All keys 2"]) {
    await list.getByRole("row", { name }).waitFor();
  }
  await checkLooks(page, "caches");
});
