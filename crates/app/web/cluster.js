// Draws the cluster: the nodes in a circle, their links, and the messages between them.

import { Component, createRef, html } from "/dashboard/view.js";
import { along, Legend, Sign } from "./messages.js";
import { Actions } from "./panels.js";
import { Playback } from "./player.js";
import { able, leader, majority, status, tint } from "./state.js";

/** @import { Flight, Point } from "./messages.js" */
/** @import { Act, Node, State } from "./state.js" */

/** @typedef {{now: State, flights: Flight[], act: Act, player: import("./player.js").Player}} Props */
/** @typedef {{width: number, height: number, chosen: string}} Own */

/** @extends {Component<Props, Own>} */
export class Cluster extends Component {
  state = { width: 0, height: 0, chosen: "" };
  stage = createRef();
  sizes = new ResizeObserver(([entry]) => {
    if (entry) this.setState({ width: entry.contentRect.width, height: entry.contentRect.height });
  });

  componentDidMount() {
    this.sizes.observe(this.stage.current);
  }

  componentWillUnmount() {
    this.sizes.disconnect();
  }

  /** @param {string} id */
  choose(id) {
    this.setState({ chosen: id === this.state.chosen ? "" : id });
  }

  /** Closes a node's menu, and returns the focus to that node. */
  close = () => {
    this.stage.current.querySelector("[aria-expanded=true]")?.focus();
    this.setState({ chosen: "" });
  };

  render() {
    const { now, flights, player } = this.props;
    const { width, height, chosen } = this.state;
    const places = layout(now.nodes, width, height);
    /** @type {Act} */
    const act = (path) => {
      this.close();
      return this.props.act(path);
    };
    const signs = flights.map((flight) => {
      const [from, to] = [places.get(flight.from), places.get(flight.to)];
      return (
        from && to && html`<${Sign} key=${flight.key} flight=${flight} from=${from} to=${to} />`
      );
    });
    const nodes = now.nodes.map((node) => {
      const at = places.get(node.id);
      if (!at) return null;
      // The menu is three buttons wide, and must stay on the stage.
      const shift = Math.min(Math.max(at.x, 125), width - 125) - at.x;
      const side = at.y < height / 2 ? "upper" : "lower";
      return html`<div key=${node.id} class="place ${side}" style=${{ left: `${at.x}px`, top: `${at.y}px` }}>
        <${Disc} now=${now} node=${node} isOpen=${chosen === node.id} onClick=${() => this.choose(node.id)} />
        ${
          chosen === node.id &&
          html`<div class="menu" style=${{ left: `${shift}px` }}>
            <${Actions} now=${now} node=${node} act=${act} />
          </div>`
        }
      </div>`;
    });
    return html`<section class="card cluster" aria-label="Cluster">
      <header><h2>${headline(now)}</h2><p class="muted">${speed(now)}</p></header>
      <div
        class="stage ${now.nodes.length > 5 ? "crowded" : ""} ${now.is_slow ? "slow" : ""} ${player.isPaused ? "still" : ""}"
        ref=${this.stage}
        onKeyDown=${(/** @type {KeyboardEvent} */ event) => event.key === "Escape" && this.close()}
      >
        <${Links} nodes=${now.nodes} places=${places} />
        <div aria-hidden="true">${signs}</div>
        ${nodes}
      </div>
      <${Legend} />
      <${Playback} player=${player} />
    </section>`;
  }
}

/**
 * The corners of a regular polygon, stretched to fill the stage.
 *
 * @param {Node[]} nodes
 * @param {number} width
 * @param {number} height
 * @returns {Map<string, Point>}
 */
function layout(nodes, width, height) {
  if (width === 0) return new Map();
  const first = nodes.length % 2 === 0 ? -0.5 : 0;
  const angles = nodes.map((_, at) => (2 * Math.PI * (at + first)) / nodes.length);
  // The remaining space is for the captions, which have two short lines.
  const [across, down] = [Math.min(width - 130, height * 1.3), height - 176];
  const xs = spread(angles.map(Math.sin), width / 2, across);
  const ys = spread(
    angles.map((angle) => -Math.cos(angle)),
    height / 2,
    down,
  );
  return new Map(nodes.map((node, at) => [node.id, { x: xs[at] ?? 0, y: ys[at] ?? 0 }]));
}

/**
 * Scales `values` so that they span `size` around `middle`.
 *
 * @param {number[]} values
 * @param {number} middle
 * @param {number} size
 */
function spread(values, middle, size) {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  if (high - low < 0.01) return values.map(() => middle);
  return values.map((value) => middle + ((value - low) / (high - low) - 0.5) * size);
}

/** @param {State} now */
function headline(now) {
  const leading = leader(now);
  if (now.voters > 1 && able(now).length < majority(now)) {
    return `No majority: ${majority(now)} of ${now.voters} voters must reach each other`;
  }
  const candidate = able(now).find((node) => status(node) === "candidate");
  if (candidate) return `An election for term ${candidate.raft?.term}`;
  if (!leading) return "No leader";
  const but = leading.is_cut_off ? ", but is cut off" : "";
  return `${leading.id} leads term ${leading.raft?.term}${but}`;
}

/** @param {State} now */
function speed(now) {
  const foreign = now.nodes.find((node) => node.process === "foreign");
  if (foreign) return `${foreign.id} was started by hand: slow motion and partitions are disabled`;
  return now.is_slow
    ? `Timers run ${now.slowdown} times slower, and a message takes ${now.link_delay_ms} ms`
    : "Real time: messages arrive sooner than they are drawn";
}

/** @param {{nodes: Node[], places: Map<string, Point>}} props */
function Links({ nodes, places }) {
  const links = nodes.flatMap((a, at) =>
    nodes.slice(at + 1).map((b) => {
      const [from, to] = [places.get(a.id), places.get(b.id)];
      if (!from || !to) return null;
      const isCut = a.is_cut_off || b.is_cut_off;
      const isDown = a.process === "down" || b.process === "down";
      const { x, y } = along(from, to, 0.5);
      return html`<g key="${a.id} ${b.id}" class="link ${isCut ? "cut" : isDown ? "down" : ""}">
        <line x1=${from.x} y1=${from.y} x2=${to.x} y2=${to.y} />
        ${isCut && html`<circle cx=${x} cy=${y} r="10" /><path d="M${x - 4} ${y - 4}l8 8m0 -8l-8 8" />`}
      </g>`;
    }),
  );
  return html`<svg class="links" aria-hidden="true">${links}</svg>`;
}

/** @param {{now: State, node: Node, isOpen: boolean, onClick: () => void}} props */
function Disc({ now, node, isOpen, onClick }) {
  const role = status(node);
  const [counted, limit] = node.raft?.timer ?? [0, 0];
  const hasTimer = limit > 0 && /follower|candidate|paused/.test(role);
  const left = hasTimer ? Math.max(0, 1 - counted / limit) : 0;
  const term = node.raft ? `term ${node.raft.term}` : "";
  return html`
    <button
      class="disc ${role} ${tint(node.raft?.term ?? 0)} ${node.is_cut_off ? "cut" : ""}"
      aria-label="${node.id}, ${role}, ${term}"
      aria-expanded=${isOpen}
      onClick=${onClick}
    >
      ${
        hasTimer &&
        html`<svg viewBox="0 0 100 100" aria-hidden="true">
          <circle class="track" cx="50" cy="50" r="47" />
          <circle cx="50" cy="50" r="47" pathLength="1" style=${{ strokeDashoffset: `${1 - left}px` }} />
        </svg>`
      }
      <b>${node.id}</b><small>${term}</small>
    </button>
    <p class="caption">
      <b>${role}</b>
      ${node.is_cut_off ? html`<b class="cut">cut off</b>` : html`<span class="muted">${detail(now, node)}</span>`}
    </p>`;
}

/**
 * @param {State} now
 * @param {Node} node
 */
function detail(now, { id, raft, process }) {
  if (process === "foreign") return "started by hand";
  if (raft?.role === "pre-candidate" && process === "running") return "asks if it could win";
  if (process === "down" || !raft?.vote) return "";
  if (raft.role !== "candidate") return `voted for ${raft.vote === id ? "itself" : raft.vote}`;
  const votes = now.nodes.filter((it) => it.raft?.term === raft.term && it.raft.vote === id);
  return `votes: ${votes.length}, needed: ${majority(now)}`;
}
