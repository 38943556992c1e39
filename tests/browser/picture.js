// Generates the README's screenshot and the quick start's animation. Run it with
// `tests/browser/run picture.js`. The screenshot requires pngquant.
//
// For the animation, the script kills the leader of a running demo and records the drill page as an
// animated SVG, which is much smaller than a video.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { closePages, open, until } from "./browser.js";
import { card, sees } from "./page.js";

const PICTURE = join(import.meta.dirname, "../../docs/pictures/drill.svg");
const SCREENSHOT = join(import.meta.dirname, "../../docs/pictures/dashboard.png");
const CARDS = ".card.cluster, .card.writes, .card.events";

/**
 * @typedef {object} Shape
 * @property {string} svg One element.
 * @property {number[]} path Its place in the document, which says what covers what.
 * @property {string} [offset] How far the ring of an election timer has run.
 * @property {{at: number, ms: number, from: string, to: string}} [flight] The way of a message.
 */
/** @typedef {{at: number, shapes: Shape[]}} Frame */

/**
 * Runs in the page: adds a frame to `frames` ten times a second.
 *
 * @param {string} cards
 */
function record(cards) {
  /** @type {Frame[]} */
  const frames = [];
  /** @type {WeakMap<Element, number>} */
  const departures = new WeakMap();
  const round = Math.round;
  /** @param {string} colour */
  const paint = (colour) => (colour === "rgba(0, 0, 0, 0)" ? "none" : colour.replaceAll(", ", ","));

  /** @type {(element: Element, box: DOMRect, style: CSSStyleDeclaration) => string} */
  const outline = (element, { x, y, width, height }, style) => {
    const stroke = `fill="none" stroke="${paint(style.stroke)}"`;
    if (element instanceof SVGLineElement) {
      const ends = ["x1", "y1", "x2", "y2"].map((name) => {
        const origin = element.ownerSVGElement?.getBoundingClientRect();
        return `${name}="${round(Number(element.getAttribute(name)) + ((name[0] === "x" ? origin?.x : origin?.y) ?? 0))}"`;
      });
      return `<line ${ends.join(" ")} ${stroke} stroke-dasharray="${style.strokeDasharray}"/>`;
    }
    if (element instanceof SVGCircleElement) {
      const place = `translate(${round(x + width / 2)} ${round(y + height / 2)}) rotate(-90)`;
      return `<circle r="${round(width / 2)}" transform="${place}" ${stroke} stroke-width="4" pathLength="1" stroke-dasharray="1"/>`;
    }
    const [fill, border] = [paint(style.backgroundColor), Number.parseFloat(style.borderLeftWidth)];
    if (fill === "none" && !border) return "";
    const corner = style.borderTopLeftRadius;
    const radius = Math.min(corner.endsWith("%") ? height : Number.parseFloat(corner), height / 2);
    const edge = border ? ` stroke="${paint(style.borderLeftColor)}" stroke-width="${border}"` : "";
    return `<rect x="${round(x)}" y="${round(y)}" width="${round(width)}" height="${round(height)}" rx="${round(radius)}" fill="${fill}"${edge}/>`;
  };

  /** @type {(text: Text, style: CSSStyleDeclaration, origin: DOMPoint) => string[]} */
  const lines = (text, style, origin) => {
    /** @type {{words: string[], box: DOMRect, right: number}[]} */
    const found = [];
    for (const word of text.data.matchAll(/\S+/g)) {
      const range = new Range();
      range.setStart(text, word.index);
      range.setEnd(text, word.index + word[0].length);
      const box = range.getBoundingClientRect();
      if (found.at(-1)?.box.y !== box.y) found.push({ words: [], box, right: 0 });
      const line = found.at(-1);
      line?.words.push(word[0].replaceAll("&", "&amp;").replaceAll("<", "&lt;"));
      if (line) line.right = box.right;
    }
    // The reader has other fonts, so each line gets its length.
    return found.map(
      ({ words, box, right }) =>
        `<text x="${round(box.x - origin.x)}" y="${round(box.y + box.height * 0.8 - origin.y)}" textLength="${round(right - box.x)}" font-size="${round(Number.parseFloat(style.fontSize))}" font-weight="${style.fontWeight}" fill="${paint(style.color)}">${words.join(" ")}</text>`,
    );
  };

  /** @type {(element: Element, path: number[], origin: DOMPoint) => Shape[]} */
  const trace = (element, path, origin) => {
    const style = getComputedStyle(element);
    if (!element.checkVisibility()) return [];
    if (element.matches(".flight") && element.firstElementChild) {
      const stage = element.closest(".stage")?.getBoundingClientRect() ?? new DOMRect();
      /** @param {string} name */
      const point = (name) => {
        const [x = 0, y = 0] = style.getPropertyValue(name).split(" ").map(Number.parseFloat);
        return `${round(stage.x + x)} ${round(stage.y + y)}`;
      };
      const parts = trace(element.firstElementChild, path, new DOMPoint(stage.x, stage.y));
      const ms = Number.parseFloat(style.getPropertyValue("--time"));
      const at = departures.get(element) ?? performance.now();
      departures.set(element, at);
      const flight = { at, ms, from: point("--from"), to: point("--to") };
      return [{ svg: parts.map((it) => it.svg).join(""), path, flight }];
    }
    const box = element.getBoundingClientRect();
    // An event that does not fit into its list.
    const list = element.parentElement?.matches(".events ol") ? element.parentElement : null;
    if (list && box.bottom > list.getBoundingClientRect().bottom) return [];
    box.x -= origin.x;
    box.y -= origin.y;
    const offset = element.hasAttribute("pathLength")
      ? Number.parseFloat(style.strokeDashoffset).toFixed(2)
      : undefined;
    const inner = [...element.childNodes].flatMap((child, at) => {
      if (child instanceof Element) return trace(child, [...path, at], origin);
      if (!(child instanceof Text)) return [];
      return lines(child, style, origin).map((svg) => ({ svg, path: [...path, at] }));
    });
    return [{ svg: outline(element, box, style), path, offset }, ...inner].filter((it) => it.svg);
  };

  setInterval(() => {
    const all = [...document.querySelectorAll(cards)];
    const shapes = all.flatMap((card, at) => trace(card, [at], new DOMPoint()));
    frames.push({ at: performance.now(), shapes });
  }, 100);
  return frames;
}

/**
 * Each shape is in the picture once, with the times at which it shows.
 *
 * @param {Frame[]} frames
 */
function animate(frames) {
  const start = frames[0]?.at ?? 0;
  const length = (frames.at(-1)?.at ?? 0) - start;
  /** @param {number} at */
  const part = (at) => Number(Math.min(Math.max((at - start) / length, 0), 1).toFixed(4));
  const loop = `dur="${(length / 1000).toFixed(1)}s" repeatCount="indefinite"`;
  /** @type {(name: string, changes: [number, string][]) => string} */
  const steps = (name, changes) => {
    const kept = changes.filter(([, value], at) => value !== changes[at - 1]?.[1]);
    if (kept.length === 1 && name === "opacity" && kept[0]?.[1] === "1") return "";
    const [times, values] = [kept.map(([at]) => part(at)), kept.map(([, value]) => value)];
    return `<animate attributeName="${name}" calcMode="discrete" keyTimes="${times.join(";")}" values="${values.join(";")}" ${loop}/>`;
  };
  /** @param {Shape} shape */
  const key = ({ svg, flight }) => (flight ? `${flight.from} ${flight.to} ${svg}` : svg);
  const shapes = new Map(frames.flatMap((it) => it.shapes).map((shape) => [key(shape), shape]));
  /** @param {Shape} shape */
  const order = ({ path }) => path.map((at) => String(at).padStart(3, "0")).join("");
  const sorted = [...shapes.values()].sort((a, b) => order(a).localeCompare(order(b)));
  return sorted.map((shape) => {
    const seen = frames.map((frame) => frame.shapes.filter((it) => key(it) === key(shape)));
    if (shape.flight) {
      const { from, to, ms } = shape.flight;
      const starts = [...new Set(seen.flat().map((it) => it.flight?.at ?? 0))];
      const begin = starts.map((at) => `loop.begin+${((at - start) / 1000).toFixed(2)}s`);
      const when = `begin="${begin.join(";").replaceAll("+-", "-")}" dur="${ms}ms"`;
      return `<g opacity="0"><set attributeName="opacity" to="1" ${when}/><animateTransform attributeName="transform" type="translate" from="${from}" to="${to}" ${when}/>${shape.svg}</g>`;
    }
    /** @param {(shape: Shape | undefined) => string} value */
    const over = (value) =>
      frames.map(
        ({ at }, index) => /** @type {[number, string]} */ ([at, value(seen[index]?.[0])]),
      );
    const shows = steps(
      "opacity",
      over((it) => (it ? "1" : "0")),
    );
    const offsets = over((it) => it?.offset ?? "0");
    const runs = shape.offset ? steps("stroke-dashoffset", offsets) : "";
    if (!shows && !runs) return shape.svg;
    return `<g${seen[0]?.length ? "" : ' opacity="0"'}>${shows}${runs}${shape.svg}</g>`;
  });
}

/**
 * Runs the demo for the rest of `t`, and returns the drill's URL.
 *
 * @param {import("node:test").TestContext} t
 */
async function startDemo(t) {
  const dir = await mkdtemp(join(tmpdir(), "quorate-picture-"));
  const demo = spawn(process.env.QUORATE_TEST_BINARY ?? "quorate", ["demo", "--dir", dir]);
  const ended = once(demo, "exit");
  t.after(async () => {
    await closePages();
    demo.kill("SIGINT");
    await ended;
    await rm(dir, { recursive: true });
  });
  let said = "";
  for (const stream of [demo.stdout, demo.stderr]) stream.on("data", (text) => (said += text));
  return String(await until("the demo runs", async () => said.match(/http:\S+:7399\//)?.[0]));
}

test("the README's picture", async (t) => {
  await startDemo(t);
  const page = await open(t, "http://127.0.0.1:7401/", { viewport: { width: 1400, height: 836 } });
  await sees(page, "3 of 3 voters reachable");
  // The request rate needs a few samples.
  for (let round = 0; round < 12; round++) {
    const commands = Array.from({ length: 100 }, (_, at) => ["SET", `user:${round}:${at}`, "ann"]);
    await page.request.post(`${page.url()}v1/commands`, { data: { commands } });
    await pause(500);
  }
  await sees(card(page, "Doctor"), "n3 answers");
  // A palette keeps the file below the repository's size limit.
  const input = await page.screenshot();
  await writeFile(SCREENSHOT, execFileSync("pngquant", ["--nofs", "--strip", "-"], { input }));
});

test("the quick start's picture", async (t) => {
  const url = await startDemo(t);
  const viewport = { width: 1110, height: 540 };
  const page = await open(t, url, { viewport, bypassCSP: true, failures: /ERR_/ });
  // Each step of a transition would be a shape of its own, and the picture moves messages itself.
  await page.addStyleTag({
    content: "* { transition: none !important; animation: none !important }",
  });
  // Painting takes time from the recording.
  await page.addStyleTag({ content: "body { opacity: 0 }" });
  // The picture must fit on one screen.
  await page.addStyleTag({ content: ".logs, .scenes, .legend li:last-child { display: none }" });

  const checked = async () => Number(await page.locator("[data-count=checked]").innerText());
  /** @param {number} count */
  const readBack = (count) => until("writes are read back", async () => (await checked()) > count);
  await readBack(3);
  const recording = await page.evaluateHandle(record, CARDS);
  await pause(2500);
  const leading = page.locator("[data-node]").filter({ hasText: "leader" });
  const killed = await leading.first().getAttribute("data-node");
  await page
    .getByRole("button", { name: `Kill ${killed}`, exact: true, includeHidden: true })
    .dispatchEvent("click");
  await until("another node leads", async () => {
    const rows = await leading.evaluateAll((all) => all.map((it) => it.dataset.node));
    return rows.some((id) => id !== killed);
  });
  await readBack((await checked()) + 2);
  await pause(2000);
  assert.equal(await page.locator("[data-count=lost]").innerText(), "0 lost");

  const frames = await recording.jsonValue();
  t.diagnostic(`${frames.length} frames; a busy machine gives fewer than ten a second`);
  const boxes = await page
    .locator(CARDS)
    .evaluateAll((all) => all.map((it) => it.getBoundingClientRect().toJSON()));
  const [x, y] = ["x", "y"].map((side) => Math.round(Math.min(...boxes.map((it) => it[side])) - 8));
  const width = Math.round(Math.max(...boxes.map((it) => it.right)) + 8 - (x ?? 0));
  const height = Math.round(Math.max(...boxes.map((it) => it.bottom)) + 8 - (y ?? 0));
  const ground = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const seconds = (((frames.at(-1)?.at ?? 0) - (frames[0]?.at ?? 0)) / 1000).toFixed(1);
  const svg = [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="${x} ${y} ${width} ${height}" font-family="Inter, system-ui, sans-serif">`,
    "<!-- Traced from the drill by tests/browser/picture.js -->",
    `<rect x="${x}" y="${y}" width="${width}" height="${height}" rx="12" fill="${ground}"><set id="loop" attributeName="opacity" to="1" begin="0s;loop.end" dur="${seconds}s"/></rect>`,
    ...animate(frames),
    "</svg>\n",
  ];
  await writeFile(PICTURE, svg.join("\n"));
});
