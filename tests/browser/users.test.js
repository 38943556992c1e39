// Tests that the Users view recognizes the presets that `quorate user` creates.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { checkLooks, open } from "./browser.js";
import { Node } from "./nodes.js";
import { card, sees } from "./page.js";

test("a preset is shown by name, unless its rules were changed", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).protect("secret").start().answers("readyz");
  const connection = ["--addr", node.addr, "--password-file", `${node.directory}/password`];
  for (const line of [
    "all --preset application",
    "shop --preset application --prefix <b>: --prefix cart:",
    "reports --preset reader --prefix shop:",
    "extra --preset reader",
    "selector --preset reader",
    "writable --preset reader",
  ]) {
    const args = ["user", "add", ...line.split(" "), ...connection];
    execFileSync(String(process.env.QUORATE_TEST_BINARY), args, { stdio: "pipe" });
  }
  await node.run(
    ["ACL", "SETUSER", "extra", "+set"],
    ["ACL", "SETUSER", "selector", "(~* +set)"],
    ["ACL", "SETUSER", "writable", "~a*"],
  );
  const login = { user: "default", password: "secret" };
  const page = await open(t, `${node.url}#/users`, { login });
  await sees(page, "quorate user add");
  const users = card(page, "Users and ACL rules");
  await users.getByText("reader, keys shop:*").click();
  await sees(users, "%R~shop:* &shop:* -@all +@read");
  assert.deepEqual(await users.locator("summary").allInnerTexts(), [
    "application, keys *",
    "admin, keys *",
    "reader, keys shop:*",
    "application, keys <b>:* cart:*",
  ]);
  await checkLooks(page, "presets");
});

test("a preset of an earlier release is shown as outdated", async (t) => {
  const node = await new Node(t, "n1", ["--bootstrap"]).start().answers("readyz");
  const rules =
    "on nopass ~* &* +@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves " +
    "+client|list +@versioned -vkv.import";
  await node.run(["ACL", "SETUSER", "shop", ...rules.split(" ")]);
  const page = await open(t, `${node.url}#/users`);
  await sees(card(page, "Users and ACL rules"), "application (outdated), keys *");
});
