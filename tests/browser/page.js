// The parts of the dashboard, found as a user finds them: by their roles and names.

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
 * The same, for an action that must succeed.
 *
 * @param {Parameters<typeof submit>} args
 */
export async function confirm(...args) {
  await submit(...args);
  await args[0].locator("dialog").waitFor({ state: "detached" });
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
