// Draws one chart with uPlot. The legend shows the latest values, or the values under the pointer.

import { size, time } from "../format.js";
import { Component, createRef, html } from "../view.js";

/** @import uPlot from "uplot" */
/** @import {Sample} from "../history.js" */

/**
 * @typedef {Map<string, Sample>} Moment The sample of each member that has one at that time.
 * @typedef {{label: string, read: (sample: Moment) => number | null, colour?: string}} Line
 * @typedef {{title: string, note?: string, format: (value?: number | null) => string, lines: Line[]}} Chart
 * @typedef {{at_ms: number, sample: Moment | null}} Point
 * @typedef {{chart: Chart, points: Point[], marks: {at_ms: number, label: string}[], start: number, end: number}} Props
 */

/** The library is a classic script, which defines a global. */
const UPlot = /** @type {typeof uPlot} */ (Reflect.get(window, "uPlot"));

const COLOURS = ["accent", "teal", "violet", "warn", "good", "muted", "bad"];
const HEIGHT = 170;
const FONT = "Inter, system-ui, sans-serif";
/** Steps of an axis, which are round numbers in their units. */
const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);
const DECIMAL_STEPS = Array.from(
  { length: 36 },
  (_, n) => [1, 2, 5][n % 3] * 10 ** Math.floor(n / 3),
);

/**
 * @param {Line} line
 * @param {number} index
 */
const colourOf = (line, index) => line.colour ?? COLOURS[index % COLOURS.length];

/**
 * The indexes of values between two gaps, which a line would not show.
 *
 * @param {ArrayLike<number | null | undefined>} values
 */
const lonely = (values) =>
  Array.from(values).flatMap((it, at) =>
    it !== null && (values[at - 1] ?? values[at + 1] ?? null) === null ? [at] : [],
  );

/** @typedef {{pointed: number | null}} PlotState */

/** @extends {Component<Props, PlotState>} */
export class Plot extends Component {
  /** @type {PlotState} */
  state = { pointed: null };
  box = createRef();
  probe = createRef();
  /** @type {uPlot | undefined} */
  plot;
  resizes = new ResizeObserver(() =>
    this.plot?.setSize({ width: this.box.current.clientWidth, height: HEIGHT }),
  );
  scheme = matchMedia("(prefers-color-scheme: dark)");
  themes = new MutationObserver(() => this.redraw());
  redraw = () => this.plot?.redraw();

  componentDidMount() {
    this.plot = new UPlot(this.options(), this.data(), this.box.current);
    this.resizes.observe(this.box.current);
    this.scheme.addEventListener("change", this.redraw);
    this.themes.observe(document.documentElement, { attributes: true });
  }

  /** @param {Props} before */
  componentDidUpdate({ start, end }) {
    if (start !== this.props.start || end !== this.props.end) this.plot?.setData(this.data());
  }

  componentWillUnmount() {
    this.resizes.disconnect();
    this.themes.disconnect();
    this.scheme.removeEventListener("change", this.redraw);
    this.plot?.destroy();
  }

  /**
   * A canvas knows no CSS variables, so an element is asked for the colour in the present theme.
   *
   * @param {string} name
   */
  colour(name) {
    const probe = this.probe.current;
    // uPlot may still draw once after the view has changed.
    if (!probe) return "transparent";
    probe.style.color = `var(--${name})`;
    return getComputedStyle(probe).color;
  }

  /** @returns {uPlot.AlignedData} */
  data() {
    const { chart, points } = this.props;
    const values = chart.lines.map((line) =>
      points.map(({ sample }) => sample && line.read(sample)),
    );
    return [points.map((it) => it.at_ms), ...values];
  }

  /** @returns {uPlot.Options} */
  options() {
    const { format, lines } = this.props.chart;
    const axis = {
      font: `11px ${FONT}`,
      stroke: () => this.colour("muted"),
      ticks: { show: false },
    };
    const series = lines.map((line, index) => {
      const colour = () => this.colour(colourOf(line, index));
      return /** @type {uPlot.Series} */ ({
        stroke: colour,
        fill:
          index === 0 ? () => colour().replace("rgb(", "rgba(").replace(")", ", 0.08)") : undefined,
        width: 1.5,
        points: { show: false, size: 3, fill: colour, filter: (plot, at) => lonely(plot.data[at]) },
      });
    });
    return {
      width: this.box.current.clientWidth,
      height: HEIGHT,
      ms: 1,
      padding: [10, 16, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false }, sync: { key: "plots" } },
      scales: {
        x: { range: () => [this.props.start, this.props.end] },
        y: { range: (_plot, _min, max) => [0, Math.max(4, (max ?? 0) * 1.15)] },
      },
      axes: [
        {
          ...axis,
          size: 26,
          space: 80,
          grid: { show: false },
          values: (_, ticks) => ticks.map((it) => time(it).slice(-8)),
        },
        {
          ...axis,
          size: 64,
          incrs: format === size ? BINARY_STEPS : DECIMAL_STEPS,
          grid: { width: 1, stroke: () => this.colour("line") },
          values: (_, ticks) => ticks.map((it) => (it === 0 ? "0" : format(it))),
        },
      ],
      series: [{}, ...series],
      hooks: {
        draw: [(plot) => this.drawMarks(plot)],
        setCursor: [(plot) => this.setState({ pointed: plot.cursor.idx ?? null })],
      },
    };
  }

  /** @param {uPlot} plot */
  drawMarks(plot) {
    const { ctx, bbox } = plot;
    const pixel = UPlot.pxRatio;
    ctx.save();
    ctx.strokeStyle = ctx.fillStyle = this.colour("warn");
    ctx.lineWidth = pixel;
    ctx.setLineDash([4 * pixel, 3 * pixel]);
    ctx.font = `${10.5 * pixel}px ${FONT}`;
    ctx.textAlign = "right";
    ctx.textBaseline = "top";
    let free = bbox.left;
    for (const { at_ms, label } of this.props.marks) {
      const x = Math.round(plot.valToPos(at_ms, "x", true)) + 0.5;
      ctx.beginPath();
      ctx.moveTo(x, 0);
      ctx.lineTo(x, bbox.top + bbox.height);
      ctx.stroke();
      if (x - ctx.measureText(label).width - 8 * pixel > free)
        ctx.fillText(label, x - 4 * pixel, 0);
      free = x;
    }
    ctx.restore();
  }

  render() {
    const { chart, points, marks } = this.props;
    const pointed = this.state.pointed === null ? undefined : points[this.state.pointed];
    const sample = (pointed ?? points.at(-1))?.sample;
    const description = marks.map((it) => `${it.label} at ${time(it.at_ms)}`).join(", ");
    return html`
      <section class="card plot" aria-label=${chart.title}>
        <div class="title">
          <h2>${chart.title}</h2>
          <span class="muted">${pointed ? time(pointed.at_ms) : chart.note}</span>
          <span ref=${this.probe} />
        </div>
        <ul class="legend">
          ${chart.lines.map(
            (line, index) => html`
            <li>
              <span class="dot" style=${{ background: `var(--${colourOf(line, index)})` }} />
              <span class="muted">${line.label}</span> <b>${chart.format(sample && line.read(sample))}</b>
            </li>`,
          )}
        </ul>
        <div class="canvas" ref=${this.box} role="img" aria-label=${description || "No elections in this time range"} />
      </section>`;
  }
}
