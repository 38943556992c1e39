// Implements modal forms. A dialog stays open if its action fails, so that the user can read the
// error and retry without losing any input.

import { escaped, fromArray, isText, toArray, unescaped } from "./bytes.js";
import { Failure, typed } from "./parts.js";
import { Component, html, render } from "./view.js";

/** @import {Bytes} from "./bytes.js" */
/** @import {View} from "./view.js" */

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {View} body Text, and fields with names.
 * @property {string} [action] The label of the button. Without it, the dialog only shows its body.
 * @property {boolean} [isDangerous]
 * @property {(form: FormData, closed: AbortSignal) => Promise<unknown>} submit
 * @property {Override} [override]
 *
 * @typedef {object} Override A second button, which appears after certain refusals. It repeats the
 *   refused request, so it disappears when the user edits a field.
 * @property {(error: Error) => boolean} after
 * @property {string} action
 * @property {string} [warning]
 * @property {() => View} [details] Shown below the warning.
 * @property {() => Promise<unknown>} submit
 */

/** @param {Question} question */
export function ask(question) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  const closed = new AbortController();
  dialog.ariaLabel = question.title;
  dialog.addEventListener("close", () => {
    closed.abort();
    render(null, dialog);
    dialog.remove();
  });
  render(html`<${Form} question=${question} dialog=${dialog} closed=${closed.signal} />`, dialog);
  dialog.showModal();
}

/** @typedef {{question: Question, dialog: HTMLDialogElement, closed: AbortSignal}} FormProps */
/** @typedef {{isBusy: boolean, isEdited: boolean, error: Error | null}} FormState */

/** @extends {Component<FormProps, FormState>} */
class Form extends Component {
  /** @type {FormState} */
  state = { isBusy: false, isEdited: false, error: null };

  /** @param {() => Promise<unknown>} action */
  async attempt(action) {
    if (this.state.isBusy) return;
    this.setState({ isBusy: true, isEdited: false, error: null });
    try {
      await action();
      this.props.dialog.close();
    } catch (caught) {
      const error = /** @type {Error} */ (caught);
      const { closed, question } = this.props;
      // The user has closed the dialog, but must still learn that the change has failed.
      if (closed.aborted) tell(question.title, html`<${Failure} error=${error} />`);
      else this.setState({ isBusy: false, error });
    }
  }

  render() {
    const { question, dialog, closed } = this.props;
    const { isBusy, isEdited, error } = this.state;
    const override =
      error && !isEdited && question.override?.after(error) ? question.override : null;
    const submit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      const form = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget));
      this.attempt(() => question.submit(form, closed));
    };
    return html`
      <form onSubmit=${submit} onInput=${() => this.setState({ isEdited: true })} aria-busy=${isBusy}>
        <h2>${question.title}</h2>
        ${question.body}
        <${Failure} error=${error} />
        ${override?.warning && html`<p class="muted">${override.warning}</p>`}
        ${override?.details?.()}
        <footer>
          <button type="button" onClick=${() => dialog.close()}>${isBusy || !question.action ? "Close" : "Cancel"}</button>
          ${
            override &&
            html`
            <button type="button" class="danger" onClick=${() => this.attempt(override.submit)}>
              ${override.action}
            </button>`
          }
          ${
            question.action &&
            html`
            <button class=${question.isDangerous ? "danger" : "primary"} aria-disabled=${isBusy}>
              ${isBusy ? "Working…" : question.action}
            </button>`
          }
        </footer>
      </form>`;
  }
}

/**
 * @param {string} title
 * @param {View} body
 */
export function tell(title, body) {
  ask({ title, body, submit: async () => {} });
}

/** @param {{label: string, name: string, hint?: string} & Record<string, unknown>} props */
export const Field = ({ label, hint, ...input }) => html`
  <label class="field">
    <span>${label}</span>
    <input autocomplete="off" spellcheck=${false} ...${input} />
    ${hint && html`<small class="muted">${hint}</small>`}
  </label>`;

/**
 * @param {FormData} form
 * @param {string} name
 */
export const textIn = (form, name) => String(form.get(name) ?? "").trim();

/**
 * What was typed into a `BytesField`.
 *
 * @param {FormData} form
 * @param {string} name
 */
export function bytesIn(form, name) {
  return parsed(String(form.get(name)), form.has(`${name}-escaped`));
}

/**
 * @param {string} text
 * @param {boolean} isEscaped
 */
function parsed(text, isEscaped) {
  return isEscaped ? unescaped(text) : fromArray(toArray(text));
}

/** @typedef {{label: string, name: string, initial?: Bytes, rows?: number, required?: boolean}} BytesFieldProps */
/** @typedef {{text: string, isEscaped: boolean}} BytesFieldState */

/**
 * A field for any bytes. It shows escapes where a text area would change the value, as it does with
 * a carriage return.
 *
 * @extends {Component<BytesFieldProps, BytesFieldState>}
 */
export class BytesField extends Component {
  state = BytesField.showing(this.props.initial ?? "", false);

  /**
   * @param {Bytes} bytes
   * @param {boolean} wantsEscapes
   */
  static showing(bytes, wantsEscapes) {
    return isText(bytes) && !wantsEscapes
      ? { text: bytes, isEscaped: false }
      : { text: escaped(bytes), isEscaped: true };
  }

  render() {
    const { label, name, rows = 1, required } = this.props;
    const { text, isEscaped } = this.state;
    const toggle = () => this.setState(BytesField.showing(parsed(text, isEscaped), !isEscaped));
    const type = (/** @type {Event} */ event) => this.setState({ text: typed(event) });
    const submitOnEnter = (/** @type {KeyboardEvent} */ event) => {
      const isMeant = rows === 1 ? !event.shiftKey : event.ctrlKey || event.metaKey;
      if (event.key !== "Enter" || !isMeant || event.isComposing) return;
      event.preventDefault();
      /** @type {HTMLTextAreaElement} */ (event.currentTarget).form?.requestSubmit();
    };
    return html`
      <div class="field bytes">
        <label>
          <span>${label}</span>
          <textarea class="mono" name=${name} aria-label=${label} rows=${rows} required=${required} spellcheck=${false}
            value=${text} onInput=${type} onKeyDown=${submitOnEnter} />
        </label>
        <label class="escapes" title="Interpret escape sequences, so that you can enter any byte as \\x00 to \\xff">
          <input type="checkbox" name="${name}-escaped" checked=${isEscaped} onChange=${toggle} />
          Escapes
        </label>
      </div>`;
  }
}
