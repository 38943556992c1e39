// Tests the interactive failure drill page against a running `quorate demo`.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { checkLooks, open, until } from "./browser.js";

/** @import { Page } from "playwright-core" */

/**
 * Runs a demo for the rest of `t`.
 *
 * @param {import("node:test").TestContext} t
 */
async function demo(t) {
  const dir = await mkdtemp(join(tmpdir(), "quorate-drill-"));
  const binary = process.env.QUORATE_TEST_BINARY ?? "quorate";
  const child = spawn(binary, ["demo", "--dir", dir, "--port", "23400"]);
  const ended = once(child, "exit");
  let said = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (said += text));
  const stop = async () => {
    child.kill("SIGINT");
    await ended;
  };
  t.after(async () => {
    await stop();
    await rm(dir, { recursive: true });
  });
  const url = await until("the demo prints its page", async () => {
    assert.equal(child.exitCode, null, said);
    return said.match(/http:\/\/127\.0\.0\.1:\d+\//)?.[0];
  });
  /** @param {Parameters<typeof open>[2]} [options] */
  const visit = (options) =>
    open(t, String(url), { failures: /ERR_CONNECTION|ERR_EMPTY/, ...options });
  return { visit, stop, said: () => said };
}

/**
 * Runs a command of `quorate` against the demo.
 *
 * @param {string[]} args
 * @param {string} [input]
 */
async function run(args, input) {
  const binary = process.env.QUORATE_TEST_BINARY ?? "quorate";
  const child = spawn(binary, [...args, "--addr", "127.0.0.1:23400"]);
  child.stdin.end(input);
  assert.deepEqual(await once(child, "exit"), [0, null]);
}

/**
 * @param {Page} page
 * @param {string} name
 */
const click = (page, name) =>
  page.getByRole("button", { name, exact: true }).and(page.locator(".top *, .logs *")).click();

/**
 * @param {Page} page
 * @param {string} id
 * @param {string} role
 */
const has = (page, id, role) =>
  page.locator(`[data-node=${id}] .badge`).getByText(role, { exact: true }).waitFor();

/**
 * @param {Page} page
 * @param {string | RegExp} text
 */
const tells = (page, text) => page.getByRole("log").getByText(text).first().waitFor();

/** @param {Page} page */
async function leader(page) {
  const rows = page.locator("[data-node]").filter({ hasText: "leader" });
  return String(await rows.first().getAttribute("data-node"));
}

/**
 * Waits until a write that begins from now on has been read back, and returns the verdict.
 *
 * @param {Page} page
 */
async function verdict(page) {
  /** @param {string} name */
  const count = async (name) => Number(await page.locator(`[data-count=${name}]`).innerText());
  const before = await count("acknowledged");
  await until("a new write is read back", async () => (await count("checked")) > before);
  return page.locator("[data-count=lost]").innerText();
}

test("each button does what it says, and nothing is lost", async (t) => {
  const { visit, stop, said } = await demo(t);
  const page = await visit();
  await page.locator(".flight[data-kind=heartbeat]").first().waitFor({ state: "attached" });
  await click(page, "Real time");
  assert.equal(await verdict(page), "0 lost");
  const first = await leader(page);
  const link = page.getByRole("link", { name: "Dashboard of n2" });
  assert.equal(await link.getAttribute("href"), "http://127.0.0.1:23401/");

  await click(page, `Kill ${first}`);
  await has(page, first, "down");
  await tells(page, /n\d votes for n\d in term/);
  assert.notEqual(await leader(page), first);
  assert.equal(await verdict(page), "0 lost");
  await click(page, `Restart ${first}`);
  await has(page, first, "follower");

  // The picture still shows a leader that another tab has paused, so a click must not kill it.
  const second = await leader(page);
  await page.getByRole("button", { name: "Pause playback" }).click();
  await page.evaluate((id) => fetch(`/drill/nodes/${id}/pause`, { method: "POST" }), second);
  const behind = async () =>
    Number.parseInt(await page.locator(".playback .badge").innerText(), 10);
  const before = await behind();
  await until("the page knows of it", async () => (await behind()) > before + 1);
  await has(page, second, "leader");
  await checkLooks(page, "drill-paused");
  await click(page, `Kill ${second}`);
  await page.getByText(`Not done: the view was outdated, and ${second} is now paused`).waitFor();
  await click(page, `Resume ${second}`);
  await has(page, second, "follower");

  await page.getByRole("button", { name: "Pause playback" }).click();
  await page.getByRole("combobox", { name: "Playback speed" }).selectOption("4×");
  const acknowledged = () => page.locator("[data-count=acknowledged]").innerText();
  const atPause = await acknowledged();
  await until("steps reach the next write", async () => {
    await page.getByRole("button", { name: "Step" }).click();
    return (await acknowledged()) !== atPause;
  });
  await page.getByRole("button", { name: "Play", exact: true }).click();
  await page.getByText("Live", { exact: true }).waitFor();

  const third = await leader(page);
  await click(page, `Pause ${third}`);
  await has(page, third, "paused");
  assert.notEqual(await leader(page), third);
  await click(page, `Resume ${third}`);
  await has(page, third, "follower");

  // By keyboard, through the menu of the node in the picture.
  await page.getByRole("button", { name: `${third}, follower` }).focus();
  for (const key of ["Enter", "Tab", "Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await has(page, third, "pre-candidate");
  await click(page, `Heal ${third}`);
  await has(page, third, "follower");

  await click(page, "Add a node");
  await has(page, "n4", "follower");
  assert.equal(await verdict(page), "0 lost");

  // A second tab sees the same, and what happens in a terminal.
  const other = await visit({ reducedMotion: "reduce" });
  await tells(other, `${first} was killed by signal 9`);
  const sign = other.locator(".flight[data-kind=heartbeat]").first();
  assert.equal(await sign.evaluate((it) => it.getAnimations().length), 0);
  const title = await other.getByRole("link", { name: "Dashboard of n4" }).getAttribute("title");
  process.kill(Number(title?.match(/process (\d+)/)?.[1]), "SIGKILL");
  await has(other, "n4", "down");
  await has(page, "n4", "down");
  assert.match(said(), /is cut off from the other members/);

  await stop();
  await page.getByText("The demo has stopped").waitFor();
});

test("removed writes count as lost until the user has the count begin again", async (t) => {
  const page = await (await demo(t)).visit();
  await click(page, "Real time");
  assert.equal(await verdict(page), "0 lost");
  await run(["shell"], "SELECT 15\nZPOPMIN quorate:drill\n");
  await page.locator(".verdict.bad").getByText("1 lost").waitFor();

  await verdict(page);
  await run(["shell"], "FLUSHALL\n");
  // The read that checks the second of these writes has begun after FLUSHALL.
  await verdict(page);
  const lost = await verdict(page);
  assert.ok(Number.parseInt(lost, 10) > 1, lost);
  assert.match(await page.locator(".verdict.bad").innerText(), /If a client.*FLUSHALL.*If not/s);
  await checkLooks(page, "drill-lost");
  await page.getByRole("button", { name: "Count again from zero" }).click();
  await page.locator(".verdict.good").getByText(`${lost} before this count began`).waitFor();
  assert.equal(await verdict(page), "0 lost");
});

test("a scene that the user contradicts says so, and can begin again", async (t) => {
  const page = await (await demo(t)).visit();
  const scenes = page.getByRole("region", { name: "Scenes" });
  /** @param {RegExp} name */
  const next = (name) => scenes.getByRole("button", { name }).click();
  /** Presses the button of the scene's first step, and returns its node. */
  const first = async () => {
    const button = scenes.getByRole("button", { name: /^(Kill|Cut off) n\d$/ });
    const id = (await button.innerText()).slice(-2);
    await button.click();
    await scenes.getByText(/^2 of/).waitFor();
    return id;
  };
  /** @param {string} why */
  const stops = (why) => scenes.getByText(`The scene can't continue: ${why}.`).waitFor();
  /** Waits out the election that a fault may still cause, which would tell another story. */
  const settle = async () => {
    await click(page, "Real time");
    await verdict(page);
    await until("one node leads and two follow", async () => {
      const roles = await page.locator("[data-node] .badge").allInnerTexts();
      return roles.sort().join() === "follower,follower,leader";
    });
    await verdict(page);
  };

  await next(/A partition/);
  const cut = await first();
  await click(page, `Heal ${cut}`);
  await stops(`${cut} was healed too early`);
  await next(/Leave/);
  await settle();

  await next(/An election/);
  const killed = await first();
  await click(page, `Restart ${killed}`);
  await stops(`${killed} was restarted too early`);
  await next(/Leave/);
  await settle();

  await next(/A node catches up/);
  const behind = await first();
  await click(page, `Pause ${await leader(page)}`);
  await stops("too few of the other nodes are left for a majority");
  await next(/Begin again/);
  await has(page, behind, "follower");
  await settle();
  await scenes.getByText(/^1 of/).waitFor();
  await run(["member", "remove", behind]);
  await scenes.getByText(/can't continue: (the number of voters|n\d was removed)/).waitFor();
  await scenes.getByRole("button", { name: "Begin again" }).waitFor();
});

test("the captions of seven nodes fit into a narrow window", async (t) => {
  const page = await (await demo(t)).visit({ viewport: { width: 400, height: 800 } });
  await click(page, "Real time");
  const ids = ["n1", "n2", "n3", "n4", "n5", "n6", "n7"];
  for (const id of ids.slice(3)) {
    await click(page, "Add a node");
    await has(page, id, "follower");
  }
  const clipped = () =>
    page.locator(".stage").evaluate((stage) => {
      const { left, right, top, bottom } = stage.getBoundingClientRect();
      const outside = [...stage.querySelectorAll(".caption")].filter((caption) => {
        const box = caption.getBoundingClientRect();
        return box.left < left || box.right > right || box.top < top || box.bottom > bottom;
      });
      return outside.map((caption) => caption.textContent);
    });
  for (const id of ids) await click(page, `Cut off ${id}`);
  for (const id of ids) await has(page, id, "pre-candidate");
  assert.deepEqual(await clipped(), []);
  await checkLooks(page, "drill-seven");
});

test("each scene plays to its end", async (t) => {
  const page = await (await demo(t)).visit();
  const scenes = page.getByRole("region", { name: "Scenes" });
  /** @param {RegExp} name */
  const next = (name) => scenes.getByRole("button", { name }).click();
  /** Presses "Next" until the button has this text. */
  const readUpTo = (/** @type {RegExp} */ name) =>
    until(`the scene offers ${name}`, async () => {
      const text = await scenes.locator(".next").innerText();
      assert.notEqual(text, "Begin again", await scenes.innerText());
      if (text === "Next") await next(/Next/);
      return name.test(text);
    }).catch(async (cause) => {
      throw new Error(`the scene stopped at: ${await scenes.innerText()}`, { cause });
    });
  const finish = async () => {
    await readUpTo(/Finish/);
    await scenes.getByText(/The end: [1-9]\d* writes verified, 0 lost/).waitFor();
    assert.doesNotMatch(await scenes.innerText(), /undefined|NaN/);
    await next(/Finish/);
  };

  // In slow motion, as users see it.
  await next(/A partition/);
  const old = await leader(page);
  await next(/Cut off n\d/);
  await next(/Next/);
  await page.locator(".flight.lost").first().waitFor({ state: "attached" });
  await readUpTo(/Heal/);
  const uncommitted = page.locator(`[data-node=${old}] .entry.uncommitted`);
  assert.ok((await uncommitted.count()) > 0);
  await checkLooks(page, "drill-partition");
  await next(/Heal/);
  await finish();
  await tells(page, `${old} replaces its uncommitted`);

  for (const scene of [/An election/, /A node catches up/]) {
    await next(scene);
    await page.getByRole("button", { name: "Slow motion", pressed: true }).waitFor();
    await click(page, "Real time");
    await next(/Kill n\d/);
    await page.getByText(/^[1-9]\d* s behind/).waitFor();
    await scenes.getByText(/^2 of/).waitFor();
    await readUpTo(/Restart n\d/);
    await next(/Restart n\d/);
    await finish();
  }
});

test("on a phone, a scene plays with the picture and its text in view", async (t) => {
  const page = await (await demo(t)).visit({ viewport: { width: 390, height: 800 } });
  await page.getByRole("button", { name: /An election/ }).click();
  await page
    .getByRole("button", { name: /^Kill n\d$/ })
    .and(page.locator(".next"))
    .waitFor();
  await until("the picture ends above the scene's text", async () => {
    const [stage, text] = await Promise.all(
      [".stage", ".scenes"].map((it) => page.locator(it).boundingBox()),
    );
    return (
      stage &&
      text &&
      stage.y >= 0 &&
      stage.y + stage.height <= text.y &&
      text.y + text.height <= 800
    );
  });
});
