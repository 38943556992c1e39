// Lists the jobs in one state of a queue, and shows the details of a job in a dialog.

import { escaped, isText, shown } from "../bytes.js";
import { tell } from "../dialog.js";
import { counted, NONE, time } from "../format.js";
import { Card, Empty, Heading, loaded, table } from "../parts.js";
import { link } from "../place.js";
import { Poll } from "../poll.js";
import { indented } from "../value/forms.js";
import { Component, html } from "../view.js";
import { LIBRARIES, stateTitle } from "./libraries.js";
import { readIndex, readJobs, readResults } from "./readers.js";

/** @import {Job} from "./decode.js" */
/** @import {Cursor, Page} from "./readers.js" */

/** @typedef {{library: string, state: string, queue: string | null}} Selection */

const CELL_CHARACTERS_MAX = 160;

/**
 * @param {number} db
 * @param {Selection} selection
 */
export const jobsLink = (db, { library, state, queue }) =>
  link({ view: "queues", db, key: `${library}:${state}${queue === null ? "" : `:${queue}`}` });

/**
 * @param {string} path The last part of a `jobsLink`.
 * @returns {Selection}
 */
function selectionOf(path) {
  const [library, state = "", ...queue] = path.split(":");
  return { library, state, queue: queue.length > 0 ? queue.join(":") : null };
}

/**
 * @param {number} db
 * @param {Selection} selection
 * @param {Cursor} cursor
 */
async function load(db, { library: name, state, queue }, cursor) {
  const library = LIBRARIES.find((it) => it.name === name);
  if (library?.resultPrefix && ["failed", "results"].includes(state)) {
    return readResults(
      { db, prefix: library.resultPrefix, onlyFailed: state === "failed" },
      cursor,
    );
  }
  if (queue === null && library?.indexed?.state === state) {
    const { counters, isCut } = await readIndex(db, library.indexed);
    const page = await readJobs({ db, reader: library.reader, state, counters }, Number(cursor));
    // Each request samples a large set anew, so there is no total and no stable next page.
    return isCut ? { jobs: page.jobs, next: null, isSample: true } : page;
  }
  const counters = (queue === null ? library?.shared : library?.layout(queue).states)?.[state];
  if (!library || !Array.isArray(counters)) {
    throw new Error("This link does not name a job state. Select a state under All queues.");
  }
  return readJobs({ db, reader: library.reader, state, counters }, Number(cursor));
}

/** Keeps line breaks, but escapes invisible characters. */
const block = (/** @type {string} */ text) =>
  (indented(text) ?? text).replace(/[^\n]+/g, (line) => (isText(line) ? line : escaped(line)));

/** @param {Job} job */
function showDetails(job) {
  const present = (/** @type {Record<string, string | undefined>} */ all) =>
    Object.entries(all).flatMap(([title, text]) => (text ? [{ title, text }] : []));
  const facts = present({
    ID: job.id,
    Queue: job.queue,
    Status: job.status,
    Attempts: job.attempts,
    Created: job.createdMs ? time(job.createdMs) : "",
    Due: job.dueMs ? time(job.dueMs) : "",
    "Last attempt": job.endedMs ? time(job.endedMs) : "",
  });
  const sections = present({
    Data: job.data,
    Result: job.result,
    Error: job.error,
    "Stack trace": job.trace,
    "Serialized data": job.payload,
  });
  const body = html`
    <div class="job fields">
      ${job.note && html`<p class="notice warn">${job.note}</p>`}
      <dl class="terms">
        ${facts.map((it) => html`<dt class="muted">${it.title}</dt><dd class="data">${shown(it.text)}</dd>`)}
      </dl>
      ${sections.map(
        ({ title, text }) => html`
        <h3>${title}</h3>
        <pre class="value" tabindex="0" role="region" aria-label=${title}>${block(text)}</pre>`,
      )}
    </div>`;
  tell(shown(job.name || "Job"), body);
}

/** @param {string | undefined} text */
const brief = (text) => (text ? shown(text, CELL_CHARACTERS_MAX) : NONE);

/**
 * @param {number} db
 * @param {Job[]} jobs
 */
function jobTable(db, jobs) {
  const named = (/** @type {Job} */ { name, id, key }) => html`
    <div>
      ${name && html`<b>${brief(name)}</b><br />`}
      <a href=${link({ view: "keys", db, key })} title="Open the key">${brief(id || key)}</a>
    </div>`;
  const data = (/** @type {Job} */ { data, note }) =>
    html`<div>${(data || !note) && brief(data)}${note && html`<p class="sentence">${note}</p>`}</div>`;
  /** @type {(import("../parts.js").Column<Job> & {needs?: keyof Job})[]} */
  const columns = [
    { title: "Job", kind: "data", cell: named },
    { title: "Data", kind: "data", cell: data },
    { title: "Status", needs: "status", cell: (it) => brief(it.status) },
    { title: "Attempts", needs: "attempts", cell: (it) => brief(it.attempts) },
    {
      title: "Error",
      needs: "error",
      kind: "data",
      cell: (it) => brief(it.error?.replace(/\s+/g, " ").trim()),
    },
    {
      title: "Last attempt",
      needs: "endedMs",
      cell: (it) => (it.endedMs ? time(it.endedMs) : NONE),
    },
    { title: "Due", needs: "dueMs", cell: (it) => (it.dueMs ? time(it.dueMs) : NONE) },
    {
      title: "Details",
      kind: "actions",
      cell: (it) => html`<button type="button" onClick=${() => showDetails(it)}>Details</button>`,
    },
  ];
  const filled = columns.filter(({ needs }) => !needs || jobs.some((it) => it[needs]));
  return html`<div class="stacked">${table(jobs, filled, (it) => jobs.indexOf(it))}</div>`;
}

/** @typedef {{db: number, path: string}} JobListProps */
/** @typedef {{cursors: Cursor[]}} JobListState */

/** @extends {Component<JobListProps, JobListState>} */
export class JobList extends Component {
  /** @type {{cursors: Cursor[]}} The start of each page up to the current one. */
  state = { cursors: [null] };

  /** @param {import("../poll.js").Polled<Page>} polled */
  show = (polled) => {
    const { cursors } = this.state;
    const { next = null, total, isSample } = polled.value ?? {};
    const turn = (/** @type {Cursor[]} */ cursors) => () => this.setState({ cursors });
    const tools = html`<button type="button" onClick=${polled.refresh}>Refresh</button>`;
    const none =
      next === null ? "No jobs found." : "No jobs found yet. Click Next to search further.";
    return html`
      <${Card} title="Jobs" tools=${tools}>
        ${loaded(polled, ({ jobs }) => (jobs.length > 0 ? jobTable(this.props.db, jobs) : html`<${Empty}>${none}<//>`))}
        <footer>
          <span class="muted">${isSample ? "A random sample" : `Page ${cursors.length}`}${total !== undefined && `, ${counted(total, "job")} in total`}</span>
          <button type="button" disabled=${cursors.length === 1} onClick=${turn(cursors.slice(0, -1))}>Previous</button>
          <button type="button" disabled=${next === null} onClick=${turn([...cursors, next])}>Next</button>
        </footer>
      <//>`;
  };

  render() {
    const { db, path } = this.props;
    const { cursors } = this.state;
    const selection = selectionOf(path);
    const { library, state, queue } = selection;
    const about = html`<span class="data">${shown(library)}, ${queue === null ? "all queues" : `queue ${shown(queue)}`}</span>`;
    return html`
      <${Heading} title=${stateTitle(state)} about=${about}>
        <a href=${link({ view: "queues", db })}>All queues</a>
      <//>
      <${Poll} key=${cursors.length} load=${() => load(db, selection, cursors.at(-1) ?? null)}>${this.show}<//>`;
  }
}
