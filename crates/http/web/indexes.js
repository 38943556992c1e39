// The Indexes view lists a database's search indexes with their definitions and document counts.

import { fields, query } from "./api.js";
import { percentEncoded, shown } from "./bytes.js";
import { count } from "./format.js";
import { Card, DatabaseChoice, Empty, Heading, loaded, table } from "./parts.js";
import { Poll } from "./poll.js";
import { html } from "./view.js";

/** @import {Reply} from "./api.js" */
/** @import {Bytes} from "./bytes.js" */
/** @typedef {Record<string, Reply>} Index The reply to FT.INFO, including its definition. */

/**
 * @param {number} db
 * @returns {Promise<Index[]>}
 */
async function loadIndexes(db) {
  /** @type {Bytes[][]} */
  const [names] = await query([["FT._LIST"]], { db });
  if (names.length === 0) return [];
  // An index may have been dropped by now.
  const replies = await query(
    names.map((it) => ["FT.INFO", it]),
    { db },
    /no such index/,
  );
  return replies
    .filter((it) => !it.error)
    .map(fields)
    .map((it) => ({ ...it, ...fields(it.index_definition) }));
}

/** Options that are not worth showing. JSON tags have no separator by default. */
const DEFAULTS = ["WEIGHT 1", "SEPARATOR ,", 'SEPARATOR ""'];

/** @param {Reply} reply One field of an index, with its options as FT.INFO names them. */
function definition(reply) {
  const { identifier, attribute, type, flags = [], ...options } = fields(reply);
  const [path, name] = [shown(identifier), shown(attribute)];
  const words = Object.entries(options)
    .map(([option, value]) => `${option.toUpperCase()} ${shown(String(value.double ?? value))}`)
    .filter((it) => !DEFAULTS.includes(it));
  const rest = [type, ...words, ...flags.map((/** @type {Reply} */ it) => it.status)].join(" ");
  return `${path === name ? name : `${path} AS ${name}`} ${rest}`;
}

/** @param {Index} index */
const prefixes = ({ prefixes }) =>
  prefixes.includes("")
    ? html`<span class="badge">All keys</span>`
    : prefixes.map((/** @type {Bytes} */ it) => shown(it)).join("\n");

/** @type {import("./parts.js").Column<Index>[]} */
const COLUMNS = [
  { title: "Index", kind: "data", cell: (it) => shown(it.index_name) },
  { title: "Type", cell: (it) => it.key_type },
  { title: "Prefixes", kind: "data", cell: prefixes },
  { title: "Fields", kind: "data", cell: (it) => it.attributes.map(definition).join("\n") },
  {
    title: "Documents",
    kind: "number",
    cell: (it) =>
      html`${it.indexing > 0 && html`<span class="badge warn">indexing</span> `}${count(it.num_docs)}`,
  },
  { title: "Failures", kind: "number", cell: (it) => count(it.hash_indexing_failures) },
];

/** @param {Index[]} indexes */
const indexTable = (indexes) =>
  indexes.length === 0
    ? html`<${Empty}>No search indexes found in this database. To create one, run <code>FT.CREATE</code> in the console.<//>`
    : html`<div class="stacked">${table(indexes, COLUMNS, (it) => percentEncoded(it.index_name))}</div>`;

/** @param {import("./app.js").ViewProps} props */
export function Indexes({ place, node }) {
  const show = (/** @type {import("./poll.js").Polled<Index[]>} */ it) => loaded(it, indexTable);
  const about =
    "Search indexes that you have permission to read. Failures counts the documents that an index omits because a value has the wrong type.";
  return html`
    <${Heading} title="Indexes" about=${about}>
      <${DatabaseChoice} place=${place} node=${node} />
    <//>
    <${Card} title="Search indexes">
      <${Poll} key=${place.db} load=${() => loadIndexes(place.db)} every=${2000} isHeavy>${show}<//>
    <//>`;
}
