// The view of versioned keys follows their changes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, click, sees } from "./page.js";

test("changes appear once and as text, also those while the node was away", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const run = (/** @type {object[]} */ ...operations) =>
    node.ask("v1/versioned/txn", {
      method: "POST",
      body: `{"then":${JSON.stringify(operations)}}`,
    });
  const put = (/** @type {string} */ key, value = "on") => ({ put: { key, value } });
  await run(...Array.from({ length: 25 }, (_, at) => put(`flags/${100 + at}`)));
  await run(put("app/db", "postgres://db1"), put("app/replicas", "3"));

  const failures = /ERR_CONNECTION|ERR_INCOMPLETE|ERR_EMPTY|status of 503/;
  const page = await open(t, `${node.url}#/versioned`, { failures });
  const [keys, changes] = [card(page, "Present keys"), card(page, "Changes")];
  await sees(keys, "27 keys at revision 3");
  await click(keys, "Next");
  await sees(keys, "flags/124");
  await page.getByRole("searchbox", { name: "Prefix" }).fill("app/");
  await page.keyboard.press("Enter");
  await sees(keys, "2 keys at revision 3");
  await sees(changes, "Live");

  const markup = "<img src=x onerror=alert(1)>";
  await run(put("app/banner", markup), { delete: { key: "app/replicas" } }, put("other"));
  await sees(changes, markup);
  await sees(keys, markup);

  await node.kill();
  await sees(changes, "Not connected");
  await node.start().answers("readyz");
  await run(put("app/db", "postgres://db2"));
  await sees(changes, "postgres://db2");
  await sees(keys, "postgres://db2");
  const changed = await changes.locator("tbody td:nth-child(4)").allInnerTexts();
  assert.deepEqual(changed, ["app/db", "app/banner", "app/replicas"]);
  await checkLooks(page, "versioned");
});
