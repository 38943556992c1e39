// Displays a value in the selected format and lets the user download the raw bytes.

import { shown, toArray } from "./bytes.js";
import { size } from "./format.js";
import { Failure } from "./parts.js";
import { decompressed, FORMS, formOf, indented, isGzip, SHOWN_BYTES_MAX } from "./value/forms.js";
import { Component, html } from "./view.js";

/** @import {Bytes} from "./bytes.js" */
/** @import {Form} from "./value/forms.js" */

/**
 * @typedef {object} Props
 * @property {Bytes} bytes
 * @property {Bytes} name For the file.
 * @property {() => Promise<Bytes>} [whole] Reads all of the value, if `bytes` is only its start.
 * @property {import("./view.js").View} [children] Further tools.
 *
 * @typedef {object} State
 * @property {Form} form
 * @property {boolean} hasGzip
 * @property {boolean} isDecompressed
 * @property {string} text
 * @property {string} note
 * @property {Error | null} error Of the download.
 */

/** A browser reads a download after the click, and does not say when it has finished. */
const DOWNLOAD_MS = 60_000;
const CELL_CHARACTERS_MAX = 4096;
const CELL_LINES_MAX = 12;

/**
 * A value for a table, where JSON may take a few lines.
 *
 * @param {Bytes} bytes
 */
export function preview(bytes) {
  const isPlain = typeof bytes === "string" && shown(bytes, CELL_CHARACTERS_MAX) === bytes;
  const lines = isPlain && indented(bytes)?.split("\n");
  if (!lines) return shown(bytes);
  const first = lines
    .slice(0, CELL_LINES_MAX)
    .map((it) => (it.length > 300 ? `${it.slice(0, 300)}…` : it));
  return first.join("\n") + (lines.length > CELL_LINES_MAX ? " …" : "");
}

/** @extends {Component<Props, State>} */
export class Value extends Component {
  /** @type {State} */
  state = { form: "Text", hasGzip: false, isDecompressed: false, text: "", note: "", error: null };
  /** Counts the choices, so that a late decompression does not replace a newer one. */
  attempt = 0;
  /** @type {[boolean, Form?]} The user's latest choice, which stays when the value changes. */
  choice = [true];

  componentDidMount() {
    this.choose(true);
  }

  /** @param {Props} before */
  componentDidUpdate(before) {
    if (before.bytes !== this.props.bytes) this.choose(...this.choice);
  }

  /**
   * @param {boolean} wantsDecompressed
   * @param {Form} [chosen]
   */
  async choose(wantsDecompressed, chosen) {
    const attempt = ++this.attempt;
    this.choice = [wantsDecompressed, chosen];
    const all = toArray(this.props.bytes);
    const hasGzip = isGzip(all);
    const isDecompressed = hasGzip && wantsDecompressed;
    const cut = all.length > SHOWN_BYTES_MAX ? `Showing the first ${size(SHOWN_BYTES_MAX)}.` : "";
    const source = isDecompressed
      ? await decompressed(all)
      : { array: all.subarray(0, SHOWN_BYTES_MAX), note: cut };
    if (attempt !== this.attempt) return;
    const form = chosen ?? formOf(source.array);
    const { text, note } = FORMS[form](source.array);
    this.setState({ form, hasGzip, isDecompressed, text, note: `${source.note} ${note}`.trim() });
  }

  download = async () => {
    const { bytes, name, whole } = this.props;
    try {
      const file = new Blob([toArray(whole ? await whole() : bytes)], {
        type: "application/octet-stream",
      });
      const href = URL.createObjectURL(file);
      const download = `${shown(name, 100).replace(/[^\p{L}\d_-]+/gu, "_")}.bin`;
      Object.assign(document.createElement("a"), { href, download }).click();
      setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_MS);
      this.setState({ error: null });
    } catch (error) {
      this.setState({ error: /** @type {Error} */ (error) });
    }
  };

  render() {
    const { form, hasGzip, isDecompressed, text, note, error } = this.state;
    return html`
      <div class="tools forms">
        <div class="choices" role="group" aria-label="Format">
          ${
            /** @type {Form[]} */ (Object.keys(FORMS)).map(
              (it) => html`
            <button type="button" aria-pressed=${it === form} onClick=${() => this.choose(this.choice[0], it)}>${it}</button>`,
            )
          }
        </div>
        ${
          hasGzip &&
          html`<label><input type="checkbox" checked=${isDecompressed} onChange=${() => this.choose(!isDecompressed)} />Decompress gzip</label>`
        }
        <button type="button" class="download" onClick=${this.download}>Download</button>
        ${this.props.children}
        <span class="muted" role="status">${note}</span>
      </div>
      <${Failure} error=${error} />
      <pre class="value ${form === "Hex" ? "hex" : ""}" tabindex="0" role="region" aria-label="Value">${text}</pre>`;
  }
}
