// Launches headless Chromium and opens pages. A test fails if its page logs an unexpected error or
// sends a request to another origin.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { chromium } from "playwright-core";

/** Generous, because tests share a machine with builds. */
export const PATIENCE_MS = 60_000;

const browser = await chromium.launch({ executablePath: process.env.QUORATE_TEST_CHROMIUM });
after(() => browser.close());

/** A page would log errors if its node ended first. */
export const closePages = () => Promise.all(browser.contexts().map((it) => it.close()));

/** @param {import("playwright-core").Route} route */
function fromSource(route) {
  const path = new URL(route.request().url()).pathname;
  // A proxy may add a prefix.
  const [, page, ...file] = path.slice(path.search(/\/(dashboard|drill)\//)).split("/");
  const crate = page === "drill" ? "app" : "http";
  return route.fulfill({ path: join(import.meta.dirname, "../../crates", crate, "web", ...file) });
}

/**
 * Opens `url` for the rest of `test`.
 *
 * Chromium logs each request that fails, however the page handles it. `failures` matches those that
 * the test causes on purpose. With `login`, the page starts with that user's session.
 *
 * @param {import("node:test").TestContext} test
 * @param {string} url
 * @param {import("playwright-core").BrowserContextOptions & {failures?: RegExp, login?: {user: string, password: string}}} [options]
 */
export async function open(test, url, { failures, login, ...options } = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  if (process.env.QUORATE_TEST_UNBUILT)
    await context.route(/\/(dashboard\/|drill\/\w+\.(js|css)$)/, fromSource);
  const page = await context.newPage();
  /** @type {string[]} */
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
  page.on("console", (message) => {
    const text = `${message.text()} (${message.location().url})`;
    const isExpected = text.startsWith("Failed to load resource") && failures?.test(text);
    if (message.type() === "error" && !isExpected) faults.push(text);
  });
  page.on("request", (request) => {
    const isElsewhere = new URL(request.url()).origin !== new URL(page.url()).origin;
    if (isElsewhere && !request.isNavigationRequest()) faults.push(`asked for ${request.url()}`);
  });
  test.after(async () => {
    await context.close();
    assert.deepEqual(faults, []);
  });
  if (login) {
    const response = await context.request.post(new URL("session", url).href, { data: login });
    const { origin, pathname } = new URL(url);
    const localStorage = [{ name: `session ${pathname}`, value: (await response.json()).token }];
    const cookies = await context.cookies();
    await context.setStorageState({ cookies, origins: [{ origin, localStorage }] });
  }
  await page.goto(url);
  return page;
}

/**
 * Polls until `condition` returns something true, and returns that.
 *
 * @template T
 * @param {string} what
 * @param {() => Promise<T>} condition
 */
export async function until(what, condition) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    const result = await condition();
    if (result) return result;
    assert.ok(Date.now() < deadline, `timed out waiting until ${what}`);
    await pause(50);
  }
}

/**
 * Checks that the page fits a light, a dark and a narrow window without scrolling sideways, and
 * saves the three screenshots if they are asked for.
 *
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
export async function checkLooks(page, name) {
  const directory = process.env.QUORATE_TEST_SCREENSHOTS;
  for (const [look, colorScheme, width] of /** @type {const} */ ([
    ["narrow", "light", 390],
    ["dark", "dark", 1280],
    ["light", "light", 1280],
  ])) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    await until(`${name} fits into ${width} px`, () =>
      page.evaluate(async () => {
        await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
        return document.documentElement.scrollWidth <= innerWidth;
      }),
    );
    const clipped = await page
      .locator(":is(.stacked, .settings) .table, .tile .value")
      .evaluateAll((all) =>
        all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.textContent),
      );
    assert.deepEqual(clipped, [], `${name} has values out of view at ${width} px`);
    if (directory) {
      await page.screenshot({ path: join(directory, `${name}-${look}.png`), fullPage: true });
    }
  }
}
