// The Plots view charts the last 15 minutes of metrics for all members, or for one member in more
// detail.

import { chosen, Everyone, NodeChoice, Silent } from "./everyone.js";
import { micros, short, size } from "./format.js";
import { KEPT_MS, loadHistory, ratesOf, samplesOf } from "./history.js";
import { Empty, Heading } from "./parts.js";
import { Plot } from "./plots/plot.js";
import { Component, html } from "./view.js";

/** @import {Sample} from "./history.js" */
/** @import {Chart, Line, Moment, Point} from "./plots/plot.js" */

const SPANS_MS = [60_000, 5 * 60_000, KEPT_MS];
/** A sample counts for so long. Then there is a gap: the node was down. */
const GAP_MS = 3000;

/** @typedef {Exclude<keyof Sample, "id" | "leader" | "members">} Field */

/** @param {Moment} moment */
const single = (moment) => moment.values().next().value;

/**
 * Of the one member that is shown.
 *
 * @param {string} label
 * @param {Field} field
 * @returns {Line}
 */
const line = (label, field) => ({ label, read: (moment) => single(moment)?.[field] ?? null });

/** @type {Chart} */
const OPERATIONS = {
  title: "Operations per second",
  format: short,
  lines: /** @type {const} */ (["reads", "writes", "errors"]).map((label) => ({
    label,
    read: (/** @type {Moment} */ moment) => ratesOf([...moment.values()])[label],
    colour: label === "errors" ? "bad" : undefined,
  })),
};

/**
 * Each figure with a line for each member.
 *
 * @param {string[]} ids
 * @returns {Chart[]}
 */
function chartsOfAll(ids) {
  /** @param {Field} field */
  const each = (field) =>
    ids.map((id) => ({
      label: id,
      read: (/** @type {Moment} */ moment) => moment.get(id)?.[field] ?? null,
    }));
  // The leader knows which entries a member lacks, and the member which it has not applied.
  const lag = (/** @type {string} */ id) => ({
    label: id,
    read: (/** @type {Moment} */ moment) => {
      const seen = [...moment.values()].flatMap((it) => it.members).filter((it) => it.id === id);
      const known = [moment.get(id), ...seen].flatMap((it) => it?.lag ?? []);
      return known.length > 0 ? Math.max(...known) : null;
    },
  });
  return [
    OPERATIONS,
    { title: "Latency", note: "p99", format: micros, lines: each("latency_p99_us") },
    { title: "Reads per second", format: short, lines: each("reads") },
    { title: "Fsync", note: "p99", format: micros, lines: each("fsync_p99_us") },
    { title: "Lag in entries", format: short, lines: ids.map(lag) },
    { title: "Memory", note: "data only", format: size, lines: each("memory_bytes") },
    { title: "Free disk", format: size, lines: each("disk_free_bytes") },
    { title: "Connections", format: short, lines: each("connections") },
  ];
}

/**
 * A line for each member for which `field` is known at some time.
 *
 * @param {Sample[]} samples
 * @param {"lag" | "round_trip_us"} field
 * @returns {Line[]}
 */
function byMember(samples, field) {
  const known = samples.flatMap((it) => it.members).filter((it) => it[field] !== null);
  return [...new Set(known.map((it) => it.id))].sort().map((id) => ({
    label: id,
    read: (moment) => single(moment)?.members.find((it) => it.id === id)?.[field] ?? null,
  }));
}

/**
 * @param {Sample[]} samples
 * @param {string} own The member whose samples these are.
 * @returns {Chart[]}
 */
function chartsOfOne(samples, own) {
  const followers = byMember(samples, "lag").filter((it) => it.label !== own);
  const free = samples.at(-1)?.disk_free_bytes;
  const [reads, , errors] = OPERATIONS.lines;
  return [
    { ...OPERATIONS, lines: [reads, line("applied writes", "writes"), errors] },
    {
      title: "Latency",
      format: micros,
      lines: [
        line("p50", "latency_p50_us"),
        line("p99", "latency_p99_us"),
        line("p99.9", "latency_p999_us"),
      ],
    },
    {
      title: "Fsync and commit",
      format: micros,
      lines: [
        line("fsync p50", "fsync_p50_us"),
        line("fsync p99", "fsync_p99_us"),
        line("commit p99", "commit_p99_us"),
      ],
    },
    {
      title: "Lag in entries",
      note: followers.length > 0 ? "" : "Select the leader to see follower lag",
      format: short,
      lines: [line(own || "this node", "lag"), ...followers],
    },
    {
      title: "Memory",
      format: size,
      lines: [line("data", "memory_bytes"), line("process", "resident_bytes")],
    },
    {
      title: "Disk",
      note: free ? `${size(free)} free` : "",
      format: size,
      lines: [line("used", "disk_bytes")],
    },
    {
      title: "Round-trip time to members",
      format: micros,
      lines: byMember(samples, "round_trip_us"),
    },
    { title: "Connections", format: short, lines: [line("clients", "connections")] },
  ];
}

/**
 * The times at which a leader of a new term was first seen.
 *
 * @param {Sample[]} samples Of all members.
 */
function elections(samples) {
  const led = samples.filter((it) => it.leader !== null).sort((a, b) => a.at_ms - b.at_ms);
  const marks = [];
  let term = led.at(0)?.term ?? 0;
  for (const sample of led) {
    if (sample.term > term) marks.push({ at_ms: sample.at_ms, label: `${sample.leader} elected` });
    term = Math.max(term, sample.term);
  }
  return marks;
}

/**
 * One for each second. The members take their samples at different moments within it.
 *
 * @param {string[]} ids
 * @param {number} start
 * @param {number} end
 * @returns {Point[]}
 */
function points(ids, start, end) {
  const cursors = ids.map((id) => ({ id, samples: samplesOf(id), next: 0 }));
  const length = Math.floor((end - start) / 1000) + 1;
  return Array.from({ length }, (_, nth) => {
    const at_ms = end - (length - 1 - nth) * 1000;
    /** @type {Moment} */
    const moment = new Map();
    for (const it of cursors) {
      while (it.next < it.samples.length && it.samples[it.next].at_ms <= at_ms) it.next++;
      const latest = it.samples[it.next - 1];
      if (latest && at_ms - latest.at_ms < GAP_MS) moment.set(it.id, latest);
    }
    return { at_ms, sample: moment.size > 0 ? moment : null };
  });
}

/** @typedef {{spanMs: number, only: string}} PlotsState */

/** @extends {Component<import("./app.js").ViewProps, PlotsState>} */
export class Plots extends Component {
  state = { spanMs: KEPT_MS, only: chosen };

  /** @param {import("./everyone.js").Answer<unknown>[]} answers */
  grid(answers) {
    const ids = answers.map((it) => it.id);
    const histories = ids.map(samplesOf).filter((it) => it.length > 0);
    if (histories.length === 0) {
      return answers.some((it) => !it.error) && html`<${Empty}>Waiting for the first sample…<//>`;
    }
    const ends = histories.map((it) => it[it.length - 1].at_ms);
    // Whole seconds, so that the charts are drawn once a second, and not for each answer.
    const end = Math.ceil(Math.max(...ends) / 1000) * 1000;
    // A cluster that has just started fills the width sooner.
    const first = Math.min(...histories.map((it) => it[0].at_ms));
    const start = Math.min(end - SPANS_MS[0], Math.max(first, end - this.state.spanMs));
    const samples = histories.flat().filter((it) => it.at_ms >= start);
    const shared = { start, end, points: points(ids, start, end), marks: elections(samples) };
    const plot = (/** @type {Chart} */ chart) => {
      const key = [...ids, chart.title, ...chart.lines.map((it) => it.label)].join();
      return html`<${Plot} key=${key} chart=${chart} ...${shared} />`;
    };
    const charts = ids.length > 1 ? chartsOfAll(ids) : chartsOfOne(samples, ids[0]);
    return html`<div class="plots">${charts.map(plot)}</div>`;
  }

  render() {
    const { node } = this.props;
    const { only } = this.state;
    const show = (/** @type {import("./everyone.js").Answer<unknown>[]} */ answers) =>
      html`<${Silent} answers=${answers} node=${node} />${this.grid(answers)}`;
    return html`
      <${Heading} title="Plots" about="Metrics are sampled once per second. A dashed line marks an election.">
        <${NodeChoice} node=${node} only=${only}
          onChoose=${(/** @type {string} */ only) => this.setState({ only })} />
        <div class="choices" role="group" aria-label="Time range">
          ${SPANS_MS.map(
            (spanMs) => html`
            <button type="button" aria-pressed=${spanMs === this.state.spanMs}
              onClick=${() => this.setState({ spanMs })}>${spanMs / 60_000} min</button>`,
          )}
        </div>
      <//>
      <${Everyone} node=${node} only=${only} load=${loadHistory} every=${1000}>${show}<//>`;
  }
}
