// Defines how the dashboard reads, displays and edits hashes, lists, sets, sorted sets and streams.

import { query } from "../api.js";
import { shown } from "../bytes.js";
import { parseLine } from "../console/line.js";
import { BytesField, bytesIn, Field, textIn } from "../dialog.js";
import { time } from "../format.js";
import { preview, Value } from "../value.js";
import { html } from "../view.js";
import { positionInScore, timeInId } from "./numbers.js";

/** @import {Command, Reply} from "../api.js" */
/** @import {Bytes} from "../bytes.js" */
/** @import {View} from "../view.js" */
/** @import {Edit} from "./edit.js" */

/**
 * @typedef {object} Element
 * @property {Bytes} name The field, the member, the index or the id.
 * @property {Bytes} value The value, or the score.
 * @property {number} [expiresAtMs]
 * @property {Bytes[]} [pairs] Of a stream's entry.
 *
 * @typedef {{elements: Element[], next: string | null}} Page
 *
 * @typedef {object} Collection
 * @property {[string, string]} noun Of one element, and of several.
 * @property {(db: number, key: Bytes, cursor: string | null, glob: Bytes | null) => Promise<Page>} read
 * @property {boolean} [hasSearch] Whether `read` applies `glob`.
 * @property {import("../parts.js").Column<Element>[]} columns
 * @property {(elements: Element[]) => import("../parts.js").Column<Element> | false} [decoded] A
 *   further column, if the elements' numbers can have a meaning.
 * @property {(element: Element) => View} viewer
 * @property {() => View} fields The form for a new element.
 * @property {(key: Bytes, form: FormData, isNew?: boolean) => Edit} add Only with `isNew` may
 *   it create the key: one that has expired must not come back without its TTL.
 * @property {(key: Bytes, element: Element, db: number) => Edit | Promise<Edit>} remove
 * @property {(element: Element) => View} [editor]
 * @property {(key: Bytes, element: Element, form: FormData) => Edit} [change]
 */

const PAGE = 50;
/** One page of a search examines at most `SCANS_MAX` times `SEARCHED` elements. */
const SEARCHED = 1000;
const SCANS_MAX = 100;
/** Of one entry of a stream. */
const FIELDS_MAX = 20;
const GONE = "The key no longer exists.";

/** The type of a JSON document, as TYPE reports it. */
export const DOCUMENT = "ReJSON-RL";

/** @param {string} type */
export const typeLabel = (type) => (type === DOCUMENT ? "json" : type);

/** @type {Record<string, string>} */
const TONES = { hash: "accent", list: "good", set: "warn", zset: "violet", stream: "teal" };

/** @param {{type: string | null}} props */
export const TypeBadge = ({ type }) =>
  type && html`<span class="badge ${TONES[type] ?? ""}">${typeLabel(type)}</span>`;

/**
 * @template T
 * @param {T[]} flat
 */
const pairs = (flat) => flat.flatMap((it, index) => (index % 2 ? [] : [[it, flat[index + 1]]]));

/**
 * A scan may return nothing although it has not ended.
 *
 * @param {number} db
 * @param {Command} command Without its cursor.
 * @param {string | null} cursor
 * @param {Bytes | null} glob
 * @returns {Promise<{found: Reply[], next: string | null}>}
 */
async function scan(db, command, cursor, glob) {
  const options = glob === null ? ["COUNT", PAGE] : ["MATCH", glob, "COUNT", SEARCHED];
  let [next, found] = [cursor ?? "0", []];
  for (let scans = 0; scans < SCANS_MAX; scans++) {
    [[next, found]] = await query([[...command, next, ...options]], { db });
    if (next === "0" || found.length > 0) break;
  }
  return { found, next: next === "0" ? null : next };
}

/**
 * Reads one element more than a page has, to know whether another page follows.
 *
 * @param {string | null} cursor
 * @param {(start: number, stop: number) => Promise<Element[]>} read
 */
async function range(cursor, read) {
  const start = Number(cursor);
  const elements = await read(start, start + PAGE);
  return {
    elements: elements.slice(0, PAGE),
    next: elements.length > PAGE ? String(start + PAGE) : null,
  };
}

/**
 * @param {string} title
 * @param {"name" | "value"} field
 */
const column = (title, field, kind = "data") => ({
  title,
  kind,
  cell: (/** @type {Element} */ it) => preview(it[field]),
});

/** @param {"name" | "value"} field */
const viewer = (field) => (/** @type {Element} */ it) =>
  html`<${Value} bytes=${it[field]} name=${it.name} />`;

/** @param {Bytes} [initial] */
export const valueField = (initial) =>
  html`<${BytesField} label="Value" name="value" rows=${8} initial=${initial} />`;
const memberField = () => html`<${BytesField} label="Member" name="member" />`;
/** @param {Bytes} [score] */
const scoreField = (score) =>
  html`<${Field} label="Score" name="score" required defaultValue=${score} />`;

/**
 * @param {Bytes} key
 * @param {Element} element
 * @returns {[Command, Reply][]}
 */
const sameField = (key, { name, value, expiresAtMs = -1 }) => [
  [["HGET", key, name], value],
  [["HPEXPIRETIME", key, "FIELDS", 1, name], [expiresAtMs]],
];

/** @type {Collection} */
const hash = {
  noun: ["field", "fields"],
  hasSearch: true,
  async read(db, key, cursor, glob) {
    const { found, next } = await scan(db, ["HSCAN", key], cursor, glob);
    const all = pairs(found);
    if (all.length === 0) return { elements: [], next };
    const names = all.map(([name]) => name);
    const [times] = await query([["HPEXPIRETIME", key, "FIELDS", names.length, ...names]], { db });
    const expiry = (/** @type {number} */ at) => (times[at] > 0 ? { expiresAtMs: times[at] } : {});
    return { elements: all.map(([name, value], at) => ({ name, value, ...expiry(at) })), next };
  },
  columns: [
    column("Field", "name"),
    {
      title: "Value",
      kind: "data wide",
      cell: ({ value, expiresAtMs }) =>
        html`${preview(value)}${expiresAtMs && html` <span class="badge">expires ${time(expiresAtMs)}</span>`}`,
    },
  ],
  viewer: viewer("value"),
  fields: () => html`<${BytesField} label="Field" name="field" />${valueField()}`,
  add: (key, form) => ({
    commands: [["HSETNX", key, bytesIn(form, "field"), bytesIn(form, "value")]],
    seen: [],
    ifZero: "The hash already contains this field.",
  }),
  remove: (key, it) => ({ commands: [["HDEL", key, it.name]], seen: sameField(key, it) }),
  editor: (it) => valueField(it.value),
  change: (key, it, form) => ({
    commands: [
      ["HSET", key, it.name, bytesIn(form, "value")],
      // HSET removes the field's TTL.
      ...(it.expiresAtMs ? [["HPEXPIREAT", key, it.expiresAtMs, "FIELDS", 1, it.name]] : []),
    ],
    seen: sameField(key, it),
  }),
};

/** @type {Collection} */
const list = {
  noun: ["element", "elements"],
  read: (db, key, cursor) =>
    range(cursor, async (start, stop) => {
      const [values] = await query([["LRANGE", key, start, stop]], { db });
      return values.map((/** @type {Bytes} */ value, /** @type {number} */ at) => ({
        name: String(start + at),
        value,
      }));
    }),
  columns: [column("Index", "name", "number"), column("Element", "value", "data wide")],
  viewer: viewer("value"),
  fields: () =>
    html`${valueField()}<label><input type="checkbox" name="left" /> Insert at the head instead of the tail</label>`,
  add: (key, form, isNew) => ({
    commands: [
      [`${form.has("left") ? "L" : "R"}PUSH${isNew ? "" : "X"}`, key, bytesIn(form, "value")],
    ],
    ifZero: GONE,
  }),
  async remove(key, { name, value }, db) {
    const ends = await query(
      [1, -1].map((rank) => ["LPOS", key, value, "RANK", rank]),
      { db },
    );
    const from = [1, -1][ends.indexOf(Number(name))];
    if (from) return { commands: [["LREM", key, from, value]], seen: "key" };
    // No command removes by index, so an element between equal ones first gets a value of its own.
    // That is refused at the memory limit.
    const mark = `removed ${crypto.getRandomValues(new Uint32Array(4)).join("")}`;
    return {
      commands: [
        ["LSET", key, name, mark],
        ["LREM", key, 1, mark],
      ],
      seen: "key",
    };
  },
  editor: (it) => valueField(it.value),
  change: (key, it, form) => ({
    commands: [["LSET", key, it.name, bytesIn(form, "value")]],
    seen: "key",
  }),
};

/** @type {Collection} */
const set = {
  noun: ["member", "members"],
  hasSearch: true,
  async read(db, key, cursor, glob) {
    const { found, next } = await scan(db, ["SSCAN", key], cursor, glob);
    return { elements: found.map((name) => ({ name, value: "" })), next };
  },
  columns: [column("Member", "name", "data wide")],
  viewer: viewer("name"),
  fields: memberField,
  add: (key, form) => ({
    commands: [["SADD", key, bytesIn(form, "member")]],
    seen: [],
    ifZero: "The set already contains this member.",
  }),
  remove: (key, it) => ({ commands: [["SREM", key, it.name]] }),
  editor: (it) => html`<${BytesField} label="Member" name="member" rows=${4} initial=${it.name} />`,
  change: (key, it, form) => ({
    // In the other order, a set with one member would disappear in between and lose its TTL.
    commands:
      JSON.stringify(bytesIn(form, "member")) === JSON.stringify(it.name)
        ? []
        : [
            ["SADD", key, bytesIn(form, "member")],
            ["SREM", key, it.name],
          ],
    seen: [[["SISMEMBER", key, it.name], 1]],
  }),
};

/**
 * @param {Bytes} key
 * @param {Element} element
 * @returns {[Command, Reply][]}
 */
const sameScore = (key, { name, value }) => [[["ZSCORE", key, name], { double: value }]];

/** @type {Collection} */
const zset = {
  noun: ["member", "members"],
  read: (db, key, cursor) =>
    range(cursor, async (start, stop) => {
      const [found] = await query([["ZRANGE", key, start, stop, "WITHSCORES"]], { db });
      return found.map((/** @type {Reply} */ [name, score]) => ({ name, value: score.double }));
    }),
  columns: [column("Member", "name", "data wide"), column("Score", "value", "number")],
  // Nothing marks a key as written by GEOADD.
  decoded: (elements) =>
    elements.every((it) => positionInScore(String(it.value))) && {
      title: "As longitude, latitude",
      kind: "number",
      cell: (it) =>
        positionInScore(String(it.value))
          ?.map((it) => it.toFixed(5))
          .join(", "),
    },
  viewer: viewer("name"),
  fields: () => html`${memberField()}${scoreField()}`,
  add: (key, form) => ({
    commands: [["ZADD", key, "NX", textIn(form, "score"), bytesIn(form, "member")]],
    seen: [],
    ifZero: "The sorted set already contains this member.",
  }),
  remove: (key, it) => ({ commands: [["ZREM", key, it.name]], seen: sameScore(key, it) }),
  editor: (it) => scoreField(it.value),
  change: (key, it, form) => ({
    commands: [["ZADD", key, textIn(form, "score"), it.name]],
    seen: sameScore(key, it),
  }),
};

/** @type {Collection} */
const stream = {
  noun: ["entry", "entries"],
  async read(db, key, cursor) {
    const [found] = await query([["XREVRANGE", key, cursor ?? "+", "-", "COUNT", PAGE + 1]], {
      db,
    });
    const elements = found.map((/** @type {Reply} */ [name, pairs]) => ({
      name,
      value: "",
      pairs,
    }));
    return { elements: elements.slice(0, PAGE), next: elements[PAGE]?.name ?? null };
  },
  columns: [
    column("Id, newest first", "name", "mono"),
    {
      title: "Fields",
      kind: "data wide",
      cell: (it) =>
        pairs(it.pairs ?? [])
          .slice(0, FIELDS_MAX)
          .map(
            ([name, value]) =>
              html`<span class="pair"><span class="muted">${shown(name)}</span> ${preview(value)}</span>`,
          ),
    },
  ],
  decoded: (elements) =>
    elements.every((it) => timeInId(String(it.name))) && {
      title: "Time",
      kind: "optional",
      cell: (it) => time(timeInId(String(it.name)) ?? 0),
    },
  viewer: (it) => html`
    ${pairs(it.pairs ?? [])
      .slice(0, FIELDS_MAX)
      .map(
        ([name, value]) =>
          html`<h3 class="mono data">${shown(name)}</h3><${Value} bytes=${value} name=${name} />`,
      )}
    ${(it.pairs?.length ?? 0) > 2 * FIELDS_MAX && html`<p class="muted">Showing the first ${FIELDS_MAX} fields.</p>`}`,
  fields: () => html`
    <${Field} label="Fields and values" name="pairs" required placeholder='event login user "Ada L."'
      hint="Separate fields and values with spaces, and quote them as in redis-cli." />`,
  add: (key, form, isNew) => ({
    commands: [
      ["XADD", key, ...(isNew ? [] : ["NOMKSTREAM"]), "*", ...parseLine(textIn(form, "pairs"))],
    ],
    ifZero: GONE,
  }),
  remove: (key, it) => ({ commands: [["XDEL", key, it.name]] }),
};

/** @type {Record<string, Collection>} */
export const COLLECTIONS = { hash, list, set, zset, stream };
