// Lays out the search field, the key tree and a detail pane that the calling view supplies.

import { IconButton } from "../icons.js";
import { typed } from "../parts.js";
import { Component, html } from "../view.js";
import { Tree } from "./tree.js";

/**
 * @typedef {object} Props
 * @property {import("../place.js").Place} place
 * @property {import("./tree.js").Source} source
 * @property {number} reloads
 * @property {() => void} reload
 * @property {(search: string) => import("../view.js").View} children
 */

/** How long the search waits for the next letter. */
const TYPING_MS = 200;

/** @typedef {{search: string, separator: string}} BrowserState */

/** @extends {Component<Props, BrowserState>} */
export class Browser extends Component {
  state = { search: "", separator: this.props.source.separator };
  timer = 0;

  componentWillUnmount() {
    clearTimeout(this.timer);
  }

  /** @param {Event} event */
  search = (event) => {
    const search = typed(event);
    clearTimeout(this.timer);
    this.timer = window.setTimeout(() => this.setState({ search }), TYPING_MS);
  };

  render() {
    const { place, source, reloads, reload, children } = this.props;
    const { search, separator } = this.state;
    return html`
      <div class="keys ${place.key === null ? "" : "has-key"}">
        <section class="card browser" aria-label="All keys">
          <header>
            <input type="search" aria-label="Search" placeholder=${source.hasPatterns ? "Prefix or pattern*" : "Prefix"}
              title='To search for any bytes, use double quotes, as in "\\xff"' spellcheck=${false} onInput=${this.search} />
            <input class="separator mono" aria-label="Separator" title="Separator that groups keys into folders" value=${separator}
              onInput=${(/** @type {Event} */ it) => this.setState({ separator: typed(it) })} />
            <${IconButton} name="refresh" label="Reload the keys" onClick=${reload} />
          </header>
          <${Tree} key=${JSON.stringify([place.db, search, separator])} reloads=${reloads}
            place=${place} source=${source} search=${search} separator=${separator} />
        </section>
        ${children(search)}
      </div>`;
  }
}
