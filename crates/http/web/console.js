// The Console view runs Redis commands that the user types in redis-cli syntax.

import { parseLine } from "./console/line.js";
import { Omitted } from "./console/omitted.js";
import { shownReply } from "./console/reply.js";
import { Session } from "./console/session.js";
import { commandOf, completions, help, loadTable } from "./console/table.js";
import { Heading, typed } from "./parts.js";
import { Component, createRef, html } from "./view.js";

/** @import {Documented} from "./console/table.js" */

/**
 * @typedef {{id: number, prompt: string, line: string, answer: string | null, isError: boolean}} Exchange
 * @typedef {object} State
 * @property {string} line
 * @property {number} chosen Among the completions; -1 until the user picks one with the arrow keys.
 * @property {boolean} isOffering
 * @property {number} recalled How far back in the history the line is from.
 */

const KEPT = 100;

// These outlive a change of view, but not the page: commands may contain passwords.
const session = new Session();
/** @type {Exchange[]} */
let exchanges = [];
/** @type {Documented[]} */
let table = [];
/** @type {AbortController | null} Of the command under way. */
let running = null;

const prompt = () => `${session.db > 0 ? `[${session.db}]` : ""}${session.queued ? "(TX)" : ""}>`;

/** @extends {Component<{}, State>} */
export class Console extends Component {
  /** @type {State} */
  state = { line: "", chosen: -1, isOffering: false, recalled: 0 };
  input = createRef();
  transcript = createRef();
  /** @type {string | null} Why there are no hints. */
  refusal = null;

  async componentDidMount() {
    this.input.current.focus();
    this.scrollToEnd();
    if (table.length > 0) return;
    try {
      table = await loadTable();
    } catch (error) {
      this.refusal = /** @type {Error} */ (error).message;
    }
    this.forceUpdate();
  }

  scrollToEnd = () => this.transcript.current?.scrollTo(0, this.transcript.current.scrollHeight);

  /** @param {string} line */
  async execute(line) {
    if (running || !line.trim()) return;
    const id = (exchanges.at(-1)?.id ?? 0) + 1;
    /** @type {Exchange} */
    const exchange = { id, prompt: prompt(), line, answer: null, isError: false };
    exchanges = [...exchanges, exchange].slice(-KEPT);
    running = new AbortController();
    this.setState({ line: "", isOffering: false, recalled: 0 }, this.scrollToEnd);
    try {
      const topic = /^help(?:\s+|$)(.*)/i.exec(line.trim())?.[1];
      if (topic === undefined) {
        const reply = await session.execute(parseLine(line), running.signal);
        exchange.answer = shownReply(reply);
        exchange.isError = reply?.error !== undefined;
      } else {
        exchange.answer = help(table.length > 0 || !topic ? table : await loadTable(), topic);
      }
    } catch (error) {
      exchange.answer = /** @type {Error} */ (error).message;
      exchange.isError = true;
    }
    running = null;
    this.forceUpdate(this.scrollToEnd);
  }

  /** @param {string} word */
  complete(word) {
    this.setState({ line: this.state.line.replace(/\S*$/, `${word} `), chosen: -1 });
    this.input.current.focus();
  }

  /** @param {number} step */
  recall(step) {
    const recalled = Math.max(0, Math.min(exchanges.length, this.state.recalled + step));
    this.setState({ recalled, line: recalled > 0 ? (exchanges.at(-recalled)?.line ?? "") : "" });
  }

  offered() {
    return this.state.isOffering ? completions(table, this.state.line) : [];
  }

  /** @param {KeyboardEvent} event */
  press = (event) => {
    const { line, chosen } = this.state;
    const offered = this.offered();
    const move = (/** @type {number} */ step) =>
      offered.length > 0
        ? this.setState({
            chosen: (Math.max(chosen, step < 0 ? 0 : -1) + step + offered.length) % offered.length,
          })
        : this.recall(-step);
    /** @type {Record<string, (() => unknown) | false>} */
    const actions = {
      Enter: () => (offered[chosen] ? this.complete(offered[chosen].word) : this.execute(line)),
      // Without a completion, Tab leaves the field as usual.
      Tab:
        offered.length > 0 &&
        !event.shiftKey &&
        (() => this.complete(offered[Math.max(chosen, 0)].word)),
      ArrowDown: () => move(1),
      ArrowUp: () => move(-1),
      Escape: () => (offered.length > 0 ? this.setState({ isOffering: false }) : running?.abort()),
    };
    const action = !event.isComposing && actions[event.key];
    if (!action) return;
    event.preventDefault();
    action();
  };

  hint() {
    const command = commandOf(table, this.state.line);
    if (command)
      return html`<code><b>${command.name}</b> ${command.syntax}</code><span class="muted">${command.summary}</span>`;
    const keys = "Press Tab to autocomplete, and Up or Down to browse the command history.";
    return html`<span class="muted">${this.refusal ? `Command hints are unavailable: ${this.refusal}` : keys}</span>`;
  }

  render() {
    const { line, chosen } = this.state;
    const offered = this.offered();
    const type = (/** @type {Event} */ event) =>
      this.setState({ line: typed(event), chosen: -1, isOffering: true });
    const exchange = (/** @type {Exchange} */ it) => html`
      <div key=${it.id}>
        <pre class="typed"><span>${it.prompt}</span> ${it.line}</pre>
        <pre class=${it.isError ? "error" : ""}>${it.answer ?? "Waiting… Press Escape to stop waiting."}</pre>
      </div>`;
    return html`
      <${Heading} title="Console" about="Run Redis commands with your user's permissions. Blocking commands return immediately." />
      <section class="card console" aria-label="Console">
        <div class="transcript" role="log" tabindex="0" ref=${this.transcript}>
          ${exchanges.length > 0 ? exchanges.map(exchange) : html`<p class="muted">Try <code>SET greeting hello</code>, <code>INFO server</code> or <code>help set</code>.</p><${Omitted} />`}
        </div>
        <div class="entry">
          <ul id="completions" role="listbox" aria-label="Completions" hidden=${offered.length === 0}>
            ${offered.map(
              ({ word, about }, at) => html`
              <li id="completion-${at}" role="option" aria-selected=${at === chosen} onClick=${() => this.complete(word)}>
                <code>${word}</code><span class="muted">${about}</span>
              </li>`,
            )}
          </ul>
          <label class="mono">
            <span>${prompt()}</span>
            <input ref=${this.input} role="combobox" aria-label="Command" aria-controls="completions"
              aria-expanded=${offered.length > 0} aria-describedby="hint"
              aria-activedescendant=${offered[chosen] && `completion-${chosen}`}
              autocomplete="off" autocapitalize="off" spellcheck=${false}
              value=${line} onInput=${type} onKeyDown=${this.press} />
          </label>
          <p id="hint">${this.hint()}</p>
        </div>
      </section>`;
  }
}
