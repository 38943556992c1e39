// Locates and operates dashboard elements by their ARIA roles and accessible names.

import { until } from "./browser.js";

/** @import {Locator, Page} from "playwright-core" */

/**
 * @param {Page} page
 * @param {string} name
 */
export const card = (page, name) => page.getByRole("region", { name, exact: true });

/**
 * @param {Page | Locator} within
 * @param {string} name
 */
export const click = (within, name) => within.getByRole("button", { name, exact: true }).click();

/**
 * @param {Page | Locator} within
 * @param {string | RegExp} text
 */
export const sees = (within, text) => within.getByText(text).first().waitFor();

/**
 * Fills the open dialog in, and presses its button.
 *
 * @param {Page} page
 * @param {string} action
 * @param {Record<string, string>} fields
 */
export async function submit(page, action, fields = {}) {
  const dialog = page.getByRole("dialog");
  for (const [name, value] of Object.entries(fields))
    await dialog.locator(`[name="${name}"]`).fill(value);
  await click(dialog, action);
}

/**
 * The same, for an action that must succeed. Like a user, it tries again if the dialog says so.
 *
 * @param {Parameters<typeof submit>} args
 */
export async function confirm(...args) {
  const [page, action] = args;
  const dialog = page.locator("dialog");
  await submit(...args);
  await until(`${action} is done`, async () => {
    if (await dialog.getByText("It is safe to send the request again").isVisible())
      await click(dialog, action);
    return (await dialog.count()) === 0;
  });
}

/**
 * Types a command into the console, and returns the answer.
 *
 * @param {Page} page
 * @param {string} line
 */
export async function enter(page, line) {
  const exchanges = page.getByRole("log").locator("> div");
  const before = await exchanges.count();
  await page.getByRole("combobox", { name: "Command" }).fill(line);
  await page.keyboard.press("Enter");
  return exchanges.nth(before).locator("pre").last().filter({ hasNotText: "Waiting…" }).innerText();
}
