// Tests the list of search indexes.

import { test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, sees } from "./page.js";

test("an index is listed with its definition, documents and failures", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const page = await open(t, `${node.url}#/indexes`);
  await sees(page, "No search indexes found in this database.");
  await node.run(
    "FT.CREATE <b>orders ON JSON PREFIX 2 <i>: order: SCHEMA $.n AS n NUMERIC $.s AS s TAG".split(
      " ",
    ),
    "FT.CREATE notes SCHEMA text TEXT WEIGHT 2.5 NOSTEM v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2".split(
      " ",
    ),
    ["JSON.SET", "order:1", "$", '{"n":1}'],
    ["JSON.SET", "order:2", "$", '{"n":2}'],
    ["JSON.SET", "order:3", "$", '{"n":"three"}'],
  );
  for (const name of [
    "<b>orders JSON <i>: order: $.n AS n NUMERIC $.s AS s TAG 2 1",
    "notes HASH All keys text TEXT WEIGHT 2.5 NOSTEM v VECTOR ALGORITHM FLAT DATA_TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 0 0",
  ]) {
    await card(page, "Search indexes").getByRole("row", { name }).waitFor();
  }
  await checkLooks(page, "indexes");
});

test("each database lists only its own indexes", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  await node.run("FT.CREATE first SCHEMA text TEXT".split(" "));
  await node.ask("v1/commands", {
    method: "POST",
    body: JSON.stringify({ db: 3, commands: ["FT.CREATE second SCHEMA tag TAG".split(" ")] }),
  });
  const page = await open(t, `${node.url}#/indexes`);
  const row = (/** @type {string} */ name) =>
    card(page, "Search indexes").getByRole("row", { name });
  await row("first HASH").waitFor();
  await page.getByRole("combobox", { name: "Database" }).selectOption("3");
  await row("second HASH").waitFor();
  await row("first HASH").waitFor({ state: "detached" });
});
