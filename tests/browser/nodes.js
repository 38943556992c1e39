// Starts and controls real Quorate processes for the browser tests.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { closePages, until } from "./browser.js";

/** @typedef {{after: (cleanUp: () => unknown) => void}} Owner A test, or a whole file. */

/** Tests run in a network namespace of their own, so every port is free. */
let nextPort = 7400;

export class Node {
  /** @type {import("node:child_process").ChildProcess | undefined} */
  process;
  addr = `127.0.0.1:${nextPort++}`;
  url = `http://${this.addr}/`;
  directory = mkdtempSync(join(tmpdir(), "quorate-browser-"));
  /** @type {Record<string, string>} */
  headers = {};

  /**
   * @param {Owner} owner
   * @param {string} id
   * @param {string[]} flags
   */
  constructor(owner, id, flags = []) {
    this.id = id;
    this.flags = flags;
    owner.after(async () => {
      await closePages();
      await this.kill();
      rmSync(this.directory, { recursive: true });
    });
  }

  /** @param {string} password */
  protect(password) {
    const file = join(this.directory, "password");
    writeFileSync(file, password, { mode: 0o600 });
    this.flags.push("--password-file", file);
    this.headers = { authorization: `Bearer ${password}` };
    return this;
  }

  start() {
    const own = [
      "--id",
      this.id,
      "--listen",
      this.addr,
      "--data-dir",
      join(this.directory, "data"),
    ];
    const args = ["serve", ...own, "--log-level", "error", ...this.flags];
    this.process = spawn(String(process.env.QUORATE_TEST_BINARY), args, {
      stdio: ["ignore", "ignore", "inherit"],
    });
    return this;
  }

  /** @param {string} path */
  async answers(path) {
    const ask = () =>
      fetch(this.url + path, { headers: this.headers }).then(
        (it) => it.ok,
        () => false,
      );
    await until(`${this.id} answers ${path}`, ask);
    return this;
  }

  async kill() {
    if (this.process?.kill("SIGKILL")) await once(this.process, "exit");
  }

  /**
   * Repeats a request that was not applied, as clients do: an election, or a change of members that
   * the leader makes by itself, can come at any time.
   *
   * @param {string} path
   * @param {RequestInit} [options]
   * @returns {Promise<any>}
   */
  async ask(path, options) {
    let body = "";
    await until(`${this.id} takes ${path}`, async () => {
      const response = await fetch(this.url + path, { headers: this.headers, ...options });
      body = await response.text();
      assert.ok(response.ok || body.includes('"outcome":"not-applied"'), body);
      return response.ok;
    });
    return body && JSON.parse(body);
  }

  /**
   * The reply to the last command. None may fail.
   *
   * @param {unknown[][]} commands
   */
  async run(...commands) {
    const { replies } = await this.ask("v1/commands", {
      method: "POST",
      body: JSON.stringify({ commands }),
    });
    for (const reply of replies) assert.equal(reply?.error, undefined);
    return replies.at(-1);
  }
}

/**
 * Three voters, the leader first.
 *
 * @param {Owner} owner
 * @param {string[]} flags
 */
export async function startCluster(owner, flags = []) {
  const nodes = ["n1", "n2", "n3"].map((id) => new Node(owner, id, [...flags]));
  const peers = nodes.map((it) => it.addr).join();
  for (const node of nodes) {
    node.flags.push("--bootstrap-expect", "3", "--peers", peers);
    node.start();
  }
  for (const node of nodes) await node.answers("readyz");
  const leader = await until("all have a vote", async () => {
    const { id, members } = await nodes[0].ask("v1/cluster");
    return members.filter((/** @type {{voter: boolean}} */ it) => it.voter).length === 3 && id;
  });
  return nodes.sort((a, b) => Number(b.id === leader) - Number(a.id === leader));
}
