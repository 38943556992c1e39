// Implements the guided scenes. A step ends when the cluster reaches the state that the step
// describes, never on a timer. Playback pauses at the start of a step until the user presses
// "Next". All other buttons remain active, so a scene stops if the user's actions contradict it.

import { Component, createRef, html } from "/dashboard/view.js";
import { able, leader, majority, status } from "./state.js";

/** @import { Act, Node, State } from "./state.js" */

/**
 * @typedef {object} Play what a step knows
 * @property {State} now
 * @property {Node | undefined} node the node that the scene is about
 * @property {string} id its name
 * @property {State} atStep the state when this step began
 * @property {(kind: string) => string | undefined} who the node of the scene's last such event
 *
 * @typedef {object} Step
 * @property {(play: Play) => string} text
 * @property {[string, string]} [action] the button's label, and its action on the node
 * @property {string} [fault] the node's `condition` during the step; missing if it does not matter
 * @property {(play: Play) => unknown} [until] missing in the last step
 * @property {(play: Play) => string | false} [unless] why the step must stop, apart from faults
 *
 * @typedef {{title: string, about: string, role: string, steps: Step[]}} Scene
 */

/** @param {State} state */
const committed = (state) => leader(state)?.raft?.commit ?? Number.NaN;

/** @param {Play} play */
const leading = ({ now }) => `${leader(now)?.id} leads term ${leader(now)?.raft?.term}`;

/** @param {Play} play */
const hasSuccessor = ({ now, id }) => (leader(now)?.id ?? id) !== id;

/** @param {Play} play */
function leaderChanged({ now, atStep }) {
  const [old, present] = [leader(atStep), leader(now)];
  const isSame = old?.id === present?.id && old?.raft?.term === present?.raft?.term;
  return !isSame && `${old?.id} no longer leads term ${old?.raft?.term}`;
}

/**
 * A leader that receives SIGTERM transfers leadership, so no election timer expires.
 *
 * @param {Play} play
 */
const handedOver = (play) => hasSuccessor(play) && `${leading(play)} without a pre-vote`;

/** @param {Node} node */
const condition = ({ process, is_cut_off }) => (is_cut_off ? `${process} and cut off` : process);

const [RUNNING, DOWN, CUT_OFF] = ["running", "down", "running and cut off"];

/** @param {Play} play */
function hasCaughtUp({ now, node, atStep }) {
  const goal = Math.max(...atStep.nodes.map((it) => it.raft?.commit ?? 0));
  const raft = node?.raft;
  return raft && raft.term === leader(now)?.raft?.term && raft.commit >= goal;
}

/** @type {Step[]} */
const ENDING = [
  {
    text: () => "The demo's client now reads back every acknowledged write.",
    until: ({ now, atStep }) =>
      (now.last_read?.[1] ?? 0) > atStep.now_us &&
      // Resetting the counters discards those writes.
      now.writes.verified + now.writes.lost >=
        (now.writes.lost_before === atStep.writes.lost_before ? atStep.writes.acknowledged : 1),
  },
  {
    text: ({ now }) => `The end: ${now.writes.verified} writes verified, ${now.writes.lost} lost.`,
  },
];

/** @type {Scene[]} */
const SCENES = [
  {
    title: "An election",
    about: "Kill the leader, and see the vote",
    role: "leader",
    steps: [
      {
        text: (play) =>
          `${leading(play)}. The ring around each follower shows its election timer, which every heartbeat resets.`,
        fault: RUNNING,
        action: ["Kill", "kill"],
        until: ({ node }) => node?.process === "down",
      },
      {
        text: () =>
          "Without heartbeats, the election timers run down. The timeouts are randomized, so one usually expires first.",
        fault: DOWN,
        unless: handedOver,
        until: ({ who }) => who("pre-vote"),
      },
      {
        text: ({ who }) =>
          `${who("pre-vote")} asks if it could win an election. This pre-vote prevents a disconnected node from disrupting a healthy cluster.`,
        fault: DOWN,
        until: ({ who }) => who("candidate"),
      },
      {
        text: ({ who, now }) =>
          `${who("candidate")} begins a new term and needs ${majority(now)} votes. Each node votes once per term. After a split vote, the timers restart.`,
        fault: DOWN,
        until: hasSuccessor,
      },
      {
        text: (play) =>
          `${leading(play)}. Nodes vote only for a candidate whose log is at least as recent as their own, so the new leader has every committed entry.`,
        fault: DOWN,
        unless: leaderChanged,
        action: ["Restart", "restart"],
        until: ({ node }) => node?.process === "running",
      },
      {
        text: ({ id }) => `${id} hears of the higher term, and follows the new leader.`,
        fault: RUNNING,
        until: hasCaughtUp,
      },
      ...ENDING,
    ],
  },
  {
    title: "A partition",
    about: "Cut the leader off from the majority",
    role: "leader",
    steps: [
      {
        text: (play) =>
          `${leading(play)}. It acknowledges a write when ${majority(play.now)} of ${play.now.voters} nodes have it on disk.`,
        fault: RUNNING,
        action: ["Cut off", "cut-off"],
        until: ({ node }) => node?.is_cut_off,
      },
      {
        text: ({ id }) =>
          `${id} accepts writes until it detects the partition, but can't commit them (the dashed entries). Meanwhile the other nodes elect a leader.`,
        fault: CUT_OFF,
        until: (play) => hasSuccessor(play) && play.node?.raft?.role !== "leader",
      },
      {
        text: (play) =>
          `${play.id} has stepped down because it can't reach a majority. On the majority side, ${leading(play)}, and writes continue.`,
        fault: CUT_OFF,
        unless: leaderChanged,
        until: ({ now, node }) => committed(now) >= (node?.raft?.last ?? 0),
      },
      {
        text: ({ id }) =>
          `Compare the logs: the last entry of ${id} is from the old term, while the other nodes have entries from the new term.`,
        fault: CUT_OFF,
        action: ["Heal", "heal"],
        until: ({ node }) => !node?.is_cut_off,
      },
      {
        text: ({ id }) =>
          `The leader finds the last entry on which both logs agree, and overwrites all later entries on ${id}.`,
        fault: RUNNING,
        until: hasCaughtUp,
      },
      ...ENDING,
    ],
  },
  {
    title: "A node catches up",
    about: "Let a follower miss some writes",
    role: "follower",
    steps: [
      {
        text: ({ id }) => `${id} is a follower. The others are a majority without it.`,
        fault: RUNNING,
        action: ["Kill", "kill"],
        until: ({ node }) => node?.process === "down",
      },
      {
        text: ({ id }) => `Writes continue without an election, and the log of ${id} falls behind.`,
        fault: DOWN,
        unless: leaderChanged,
        until: ({ now, node }) => committed(now) - (node?.raft?.last ?? 0) >= 4,
      },
      {
        text: ({ id }) =>
          `${id} is missing the newest entries, but the older ones are safe on its disk.`,
        fault: DOWN,
        action: ["Restart", "restart"],
        until: ({ node }) => node?.process === "running",
      },
      {
        text: ({ id }) =>
          `${id} loads its log from disk and reconnects. The leader finds the end of that log, and sends the missing entries.`,
        fault: RUNNING,
        until: hasCaughtUp,
      },
      ...ENDING,
    ],
  },
];

/**
 * True if there is a leader, and a majority remains when any one node fails.
 *
 * @param {State} now
 */
function isReady(now) {
  const term = leader(now)?.raft?.term;
  const isFit = (/** @type {Node} */ node) =>
    /^(leader|follower)$/.test(status(node)) && !node.is_cut_off && node.raft?.term === term;
  const hasForeign = now.nodes.some((node) => node.process === "foreign");
  return !hasForeign && now.nodes.filter(isFit).length > majority(now);
}

/**
 * The requests that undo all faults, and make a cluster of at least three.
 *
 * @param {State} now
 */
function repairs(now) {
  const own = now.nodes.filter((node) => node.pid !== null);
  return [
    ...own.filter((it) => it.is_cut_off).map((it) => `nodes/${it.id}/heal`),
    ...own.filter((it) => it.process === "paused").map((it) => `nodes/${it.id}/resume`),
    ...own.filter((it) => it.process === "down").map((it) => `nodes/${it.id}/restart`),
    ...Array(Math.max(0, 3 - now.nodes.length)).fill("nodes"),
  ];
}

/**
 * What has happened to the nodes that `step` does not expect, if anything.
 *
 * @param {Step} step
 * @param {Play} play
 * @param {State} atStart
 */
function surprise(step, { now, node, id, atStep }, atStart) {
  const foreign = now.nodes.find((it) => it.process === "foreign");
  if (foreign) return `${foreign.id} was started by hand`;
  if (!node) return `${id} was removed from the cluster`;
  if (now.voters !== atStart.voters) {
    return `the number of voters has changed from ${atStart.voters} to ${now.voters}`;
  }
  if (step.fault && condition(node) !== step.fault) {
    const isHealed = step.fault === CUT_OFF && !node.is_cut_off;
    if (isHealed) return `${id} was healed too early`;
    const isRestarted = step.fault === DOWN && node.process !== DOWN;
    return isRestarted ? `${id} was restarted too early` : `${id} is ${condition(node)}`;
  }
  // The first step is about to take its node down.
  const left = able(now).filter((it) => it !== node || atStep !== atStart);
  return left.length < majority(now) && "too few of the other nodes are left for a majority";
}

/**
 * @typedef {object} Progress
 * @property {string} id
 * @property {State} atStart
 * @property {State} atStep
 * @property {State} [seen] the last state that was looked at
 * @property {string[]} texts
 * @property {string | false} [stopped] why the scene can't continue
 *
 * @typedef {{now: State, act: Act, player: import("./player.js").Player}} Props
 * @typedef {{scene?: Scene, progress?: Progress}} Own
 */

/**
 * Begins the next step if the present one has ended by `now`. A state ends at most one step, so that
 * no text is passed unread.
 *
 * @param {Scene} scene
 * @param {Progress | undefined} before
 * @param {State} now
 * @returns {Progress | undefined}
 */
function advance(scene, before, now) {
  if (before?.stopped || before?.seen === now) return before;
  const term = leader(now)?.raft?.term;
  const chosen = able(now).find((it) => status(it) === scene.role && it.raft?.term === term);
  if (!before && !(chosen && isReady(now))) return undefined;
  /** @type {Progress} */
  const progress = {
    id: chosen?.id ?? "",
    atStart: now,
    atStep: now,
    texts: [],
    ...before,
    seen: now,
  };
  const { id, atStart } = progress;
  const node = now.nodes.find((it) => it.id === id);
  /** @param {string} kind */
  const who = (kind) =>
    now.events.findLast((it) => it.kind === kind && it.number > atStart.newest)?.node;
  const [step, next] = [-1, 0].map((it) => scene.steps[progress.texts.length + it]);
  if (!next) return progress;
  if (step) {
    const play = { now, node, id, who, atStep: progress.atStep };
    const hasEnded = step.until?.(play);
    // A step's own action changes its node, which is no surprise.
    const why = !(hasEnded && step.action) && surprise(step, play, atStart);
    // Timers that an earlier fault has run down can still cause an election. Until the user has
    // done anything, the scene then begins anew with the next leader.
    const isFirst = step === scene.steps[0];
    if (isFirst && !why && !hasEnded && leaderChanged(play)) return advance(scene, undefined, now);
    if (why || !hasEnded) return { ...progress, stopped: why || step.unless?.(play) || false };
  }
  const texts = [...progress.texts, next.text({ now, node, id, who, atStep: now })];
  return { ...progress, atStep: now, texts };
}

/** @extends {Component<Props, Own>} */
export class Scenes extends Component {
  /** @type {Own} */
  state = {};
  card = createRef();

  /**
   * @param {Props} props
   * @param {Own} state
   */
  static getDerivedStateFromProps({ now }, { scene, progress }) {
    return { progress: scene && advance(scene, progress, now) };
  }

  /**
   * @param {Props} _
   * @param {Own} before
   */
  componentDidUpdate(_, before) {
    const { scene, progress } = this.state;
    if (before.scene !== scene) {
      // The button that had the focus is gone.
      this.card.current.querySelector(".next, .scene").focus();
      // In a narrow window, the list of scenes is far below the picture.
      if (scene) document.querySelector(".card.cluster")?.scrollIntoView({ block: "nearest" });
    }
    if (!scene || !progress) return;
    const step = scene.steps[progress.texts.length - 1];
    const hasBegun = progress.texts !== before.progress?.texts;
    const hasStopped = progress.stopped && !before.progress?.stopped;
    if (hasBegun && step.until && !step.action) this.props.player.pause();
    // The next button acts on the present cluster, so the picture must show that.
    else if (hasBegun || hasStopped) this.props.player.skip();
  }

  /** @param {Scene} scene */
  async begin(scene) {
    const { now, act } = this.props;
    this.setState({ scene, progress: undefined });
    for (const path of ["speed/slow", ...repairs(now)]) await act(path);
  }

  leave = () => {
    this.setState({ scene: undefined, progress: undefined });
    this.props.player.skip();
  };

  render() {
    const { scene } = this.state;
    return html`<section class="card scenes" aria-label="Scenes" ref=${this.card}>
      ${scene ? this.playing(scene) : this.choice()}
    </section>`;
  }

  choice() {
    return html`<header><h2>Guided scenes</h2></header>
      <div class="choice">
        ${SCENES.map(
          (scene) => html`<button class="scene" onClick=${() => this.begin(scene)}>
            <b>${scene.title}</b><span class="muted">${scene.about}</span>
          </button>`,
        )}
      </div>`;
  }

  /** @param {Scene} scene */
  playing(scene) {
    const { id = "", texts = [], stopped } = this.state.progress ?? {};
    const [label, action] = scene.steps[texts.length - 1]?.action ?? [];
    const isOver = texts.length === scene.steps.length;
    const { act, player } = this.props;
    /** @type {[unknown, string, (() => void)?][]} The first that applies is the button. */
    const buttons = [
      [stopped, "Begin again", () => this.begin(scene)],
      [isOver, "Finish", this.leave],
      [action, `${label} ${id}`, () => act(`nodes/${id}/${action}`)],
      [player.isPaused, "Next", player.play],
    ];
    const [, caption = "Waiting for the cluster…", next] =
      buttons.find(([applies]) => applies) ?? [];
    const waiting = "The scene needs three running voters, and no node that was started by hand.";
    return html`<header>
        <h2>${scene.title}</h2>
        <span class="muted">${texts.length} of ${scene.steps.length}</span>
        <button class="quiet" onClick=${this.leave}>Leave</button>
      </header>
      <div class="steps" tabindex="0"><ol aria-live="polite">
        ${(texts.length > 0 ? texts : [waiting]).map((text) => html`<li key=${text}>${text}</li>`)}
        ${stopped && html`<li class="stopped">The scene can't continue: ${stopped}.</li>`}
      </ol></div>
      <button class="next ${next ? "primary" : ""}" aria-disabled=${!next} onClick=${next}>
        ${caption}
      </button>`;
  }
}
