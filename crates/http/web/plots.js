// This node's last 15 minutes.

import { micros, short, size } from "./format.js";
import { KEPT_MS, loadHistory } from "./history.js";
import { Empty, Heading, loaded } from "./parts.js";
import { Plot } from "./plots/plot.js";
import { Poll } from "./poll.js";
import { Component, html } from "./view.js";

/** @import {Sample} from "./history.js" */
/** @import {Chart, Line} from "./plots/plot.js" */

const SPANS_MS = [60_000, 5 * 60_000, KEPT_MS];
/** A longer time between samples is drawn as a gap: the node was down. */
const GAP_MS = 5000;

/**
 * @param {string} label
 * @param {Exclude<keyof Sample, "leader" | "members">} field
 * @returns {Line}
 */
const line = (label, field) => ({ label, read: (sample) => sample[field] });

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
    read: (sample) => sample.members.find((it) => it.id === id)?.[field] ?? null,
  }));
}

/**
 * @param {Sample[]} samples
 * @param {string | undefined} own This node's name.
 * @returns {Chart[]}
 */
function charts(samples, own) {
  const followers = byMember(samples, "lag").filter((it) => it.label !== own);
  const free = samples.at(-1)?.disk_free_bytes;
  return [
    {
      title: "Operations per second",
      format: short,
      lines: [
        line("reads", "reads"),
        line("writes", "writes"),
        { ...line("errors", "errors"), colour: "bad" },
      ],
    },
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
      note: followers.length > 0 ? "" : "The leader also shows the others",
      format: short,
      lines: [line(own ?? "this node", "lag"), ...followers],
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
    { title: "Round trips to members", format: micros, lines: byMember(samples, "round_trip_us") },
    { title: "Connections", format: short, lines: [line("clients", "connections")] },
  ];
}

/**
 * The times at which a leader of a new term was first seen.
 *
 * @param {Sample[]} samples
 */
function elections(samples) {
  const led = samples.filter((it) => it.leader !== null);
  const won = led.filter((it, index) => index > 0 && it.term !== led[index - 1].term);
  return won.map((it) => ({ at_ms: it.at_ms, label: `${it.leader} elected` }));
}

/**
 * @param {Sample[]} samples
 * @returns {import("./plots/plot.js").Point[]}
 */
const withGaps = (samples) =>
  samples.flatMap((sample, index) => {
    const point = { at_ms: sample.at_ms, sample };
    const isAfterGap = index > 0 && sample.at_ms - samples[index - 1].at_ms > GAP_MS;
    return isAfterGap ? [{ at_ms: sample.at_ms - 1, sample: null }, point] : [point];
  });

/** @extends {Component<import("./app.js").ViewProps, {spanMs: number}>} */
export class Plots extends Component {
  state = { spanMs: KEPT_MS };

  /** @param {Sample[]} all */
  grid(all) {
    const end = all.at(-1)?.at_ms;
    if (end === undefined) return html`<${Empty}>The first sample comes in a second.<//>`;
    // A node that has just started fills the width sooner.
    const start = Math.min(end - SPANS_MS[0], Math.max(all[0].at_ms, end - this.state.spanMs));
    const samples = all.filter((it) => it.at_ms >= start);
    const shared = { start, end, points: withGaps(samples), marks: elections(samples) };
    const plot = (/** @type {Chart} */ chart) => {
      const key = [chart.title, ...chart.lines.map((it) => it.label)].join();
      return html`<${Plot} key=${key} chart=${chart} ...${shared} />`;
    };
    return html`<div class="plots">${charts(samples, this.props.node?.id).map(plot)}</div>`;
  }

  render() {
    const about = `As ${this.props.node?.id ?? "this node"} saw each second. A dashed line marks an election.`;
    const show = (/** @type {import("./poll.js").Polled<Sample[]>} */ it) =>
      loaded(it, (all) => this.grid(all));
    return html`
      <${Heading} title="Plots" about=${about}>
        <div class="choices" role="group" aria-label="Time span">
          ${SPANS_MS.map(
            (spanMs) => html`
            <button type="button" aria-pressed=${spanMs === this.state.spanMs}
              onClick=${() => this.setState({ spanMs })}>${spanMs / 60_000} min</button>`,
          )}
        </div>
      <//>
      <${Poll} load=${loadHistory} every=${1000}>${show}<//>`;
  }
}
