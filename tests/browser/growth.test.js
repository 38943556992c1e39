// Tests how the dashboard displays shard splits, shard moves and large clusters.

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";
import { Node, startCluster } from "./nodes.js";
import { card, click, sees } from "./page.js";

/** @param {object} body */
const post = (body) => ({ method: "POST", body: JSON.stringify(body) });

test("the first split shows while it waits and when it has ended, and so does a move", async (t) => {
  const [own, , absent] = await startCluster(t);
  await own.run(["SET", "a", "v"]);
  const page = await open(t, own.url, { failures: /status of 50[34]/ });
  const [changes, shards, events] = ["Splits and moves", "Shards", "Events"].map((it) =>
    card(page, it),
  );
  await sees(card(page, "Keys"), /^1$/);
  assert.equal(await shards.count(), 0);

  // A split needs all its machines, so the growth stays in view while one of them is down.
  await own.ask("v1/cluster/shards/grow", post({ shards: 2 }));
  await absent.kill();
  await sees(
    changes,
    new RegExp(`The split waits: .*${absent.id} (does not answer|is unreachable)`),
  );
  await checkLooks(page, "split");
  absent.start();
  await sees(events, "shard 2 serves the slots");
  await sees(shards, "2 shards: ");
  await changes.waitFor({ state: "detached" });

  const fourth = await new Node(t, "n4", ["--join", own.addr]).start().answers("readyz");
  await until("a shard moves", async () => {
    const { moves } = await own.ask("v1/cluster/shards/balance", { method: "POST" });
    return moves.length > 0;
  });
  await sees(events, /in shard \d, n\d has lost its vote|shard \d has (moved|left)/);
  await until("each shard has three members", async () => {
    return (await shards.locator("td:not(.listed) .badge").count()) === 6;
  });
  await sees(card(page, "Members"), fourth.id);
  await checkLooks(page, "placed");
});

test("the plan proposes a split, and the shards then show their namespaces as text", async (t) => {
  const own = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const page = await open(t, own.url, { failures: /status of 50[34]/ });
  const [plan, shards] = [card(page, "Split plan"), card(page, "Shards")];
  // The shortest watch that the page offers takes ten seconds, and this load justifies no split.
  const postData = '{"watch_ms":1500,"all":true}';
  await page.route("**/shards/plan", (route) => route.continue({ postData }));
  await click(plan, "Watch traffic");
  await until("the plan appears", async () => {
    await own.run(["GET", "<b>:1"]);
    return plan.getByText("can miss rare requests").isVisible();
  });
  await sees(plan, "quorate shard split --prefix '<b>:'");

  await own.ask("v1/cluster/shards/split", post({ prefixes: [{ prefix: "<b>:" }] }));
  await sees(shards, "2 shards: ");
  await shards.getByRole("columnheader", { name: "Namespace" }).waitFor();
  await sees(shards, /^default$/);
  await sees(shards, 'prefix "<b>:"');
  await checkLooks(page, "namespaces");
});

const NAMES = Array.from({ length: 30 }, (_, at) => `n${at + 1}`);
const MOVES = [7, 8].map((shard) => {
  const [from, to] = [NAMES[(3 * shard) % 29], "n30"];
  const text = `shard ${shard} moves from ${from} to ${to}, because ${from} has more`;
  return { shard, from, to, text, begun: true };
});

/**
 * Makes the status of a node with one shard that of a large cluster, in which n12 is down.
 *
 * @param {import("/dashboard/api.js").NodeStatus} node
 */
function enlarged(node) {
  const members = NAMES.map((id, at) => {
    const role = { leader: at === 0, voter: at < 3, spare: at >= 3 };
    return { ...node.members[0], ...role, id, node: at + 1, alive: id !== "n12" };
  });
  const shards = Array.from({ length: 100 }, (_, at) => {
    const placement = [0, 10, 20].map((step) => NAMES[(3 * (at + 1) + step) % 29]);
    const all = placement.map((id) => ({ id, voter: true, alive: id !== "n12", lag: 0 }));
    if (MOVES.some((it) => it.shard === at + 1)) placement[0] = "n30";
    const leader = all.findLast((it) => it.alive)?.id;
    const own = {
      shard: at + 1,
      slots: [[163 * at, 163 * at + 162]],
      role: "none",
      keys: 1e6 + at,
    };
    return { ...node.shards?.[0], ...own, placement, members: all, leader, data_bytes: 3e8 };
  });
  const learners = [0, 9e6, null].map((lacks_bytes, at) => ({ id: NAMES[at], lacks_bytes }));
  const layout = {
    wanted_shards: 110,
    split: { parent: 4, child: 101, slots: "570-651", machines: NAMES.slice(0, 3) },
    progress: { step: "copying", text: "", learners },
    moves: [...MOVES, { ...MOVES[0], begun: false }],
    leaving: [],
    obstacles: [],
    machines: NAMES.map((id) => ({ id, shards: 10, leads: 3, arriving_bytes: 1e8 })),
  };
  return { ...node, members, shards, layout };
}

test("30 machines and 100 shards fit on a page, and trouble can be picked out", async (t) => {
  const own = await new Node(t, "n1", ["--bootstrap", "--shards", "1"]).start().answers("readyz");
  const page = await open(t, `${own.url}#/console`);
  const status = enlarged(await own.ask("v1/node"));
  await page.route(/\/v1\/(node|cluster)$/, (route) => route.fulfill({ json: status }));
  await page.route("**/v1/nodes/*/**", (route) => {
    const url = route.request().url();
    if (url.includes("/shards")) return route.fulfill({ json: { shards: [] } });
    return route.continue({ url: url.replace(/nodes\/\w+/, "nodes/n1") });
  });
  await page.getByRole("link", { name: "Cluster" }).click();
  const [changes, shards] = [card(page, "Splits and moves"), card(page, "Shards")];
  await sees(changes, "100 of 110 shards created. 1 move pending.");
  await sees(changes, "n22 → n30");
  await sees(changes, "n2 is behind by 8.");
  assert.equal(await shards.getByRole("row").count(), 102);
  assert.equal(await shards.getByRole("img", { name: /: leader$/ }).count(), 100);
  assert.equal(await shards.getByRole("img", { name: /: (joining|leaving)$/ }).count(), 3 + 2 * 2);
  await page.getByRole("img", { name: /n29: shard-voter.*n30: spare/ }).waitFor();
  await checkLooks(page, "large");
  const grid = shards.locator(".shards");
  assert.ok(
    await grid.evaluate((it) => it.scrollWidth <= it.clientWidth),
    "all machines are in view",
  );

  await shards.getByRole("checkbox").check();
  const lost = status.shards.filter((it) => it.placement.includes("n12")).map((it) => it.shard);
  const expected = 1 + new Set([...lost, 7, 8, 101]).size;
  await until("the others are left out", async () => {
    return (await shards.getByRole("row").count()) === expected;
  });
});
