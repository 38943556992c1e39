// The keys of a database: a tree, and beside it the chosen key.

import { percentEncoded } from "./bytes.js";
import { Icon, IconButton } from "./icons.js";
import { askNewKey } from "./keys/changes.js";
import { Key } from "./keys/key.js";
import { Tree } from "./keys/tree.js";
import { DatabaseChoice, Empty, Heading, typed } from "./parts.js";
import { go } from "./place.js";
import { Component, html } from "./view.js";

/** How long the search waits for the next letter. */
const TYPING_MS = 200;

/** @extends {Component<import("./app.js").ViewProps, {search: string, separator: string, reloads: number, creations: number}>} */
export class Keys extends Component {
  state = { search: "", separator: ":", reloads: 0, creations: 0 };
  timer = 0;

  componentWillUnmount() {
    clearTimeout(this.timer);
  }

  reload = () => this.setState(({ reloads }) => ({ reloads: reloads + 1 }));

  /** @param {Event} event */
  search = (event) => {
    const search = typed(event);
    clearTimeout(this.timer);
    this.timer = window.setTimeout(() => this.setState({ search }), TYPING_MS);
  };

  render() {
    const { place, node } = this.props;
    const { search, separator } = this.state;
    const { db, key } = place;
    const created = (/** @type {import("./bytes.js").Bytes} */ key) => {
      go({ ...place, key });
      // The new key may have the name of the chosen one, which was shown as missing.
      this.setState(({ creations }) => ({ creations: creations + 1 }));
      this.reload();
    };
    return html`
      <${Heading} title="Keys">
        <${DatabaseChoice} place=${place} node=${node} />
        <button type="button" class="primary" onClick=${() => askNewKey(db, created)}>
          <${Icon} name="add" />New key
        </button>
      <//>
      <div class="keys ${key === null ? "" : "has-key"}">
        <section class="card browser" aria-label="All keys">
          <header>
            <input type="search" aria-label="Search" placeholder="Prefix, or pattern*"
              spellcheck=${false} onInput=${this.search} />
            <input class="separator mono" aria-label="Separator" title="Separator" value=${separator}
              onInput=${(/** @type {Event} */ it) => this.setState({ separator: typed(it) })} />
            <${IconButton} name="refresh" label="Reload the keys" onClick=${this.reload} />
          </header>
          <${Tree} key=${JSON.stringify([db, search, separator])} reloads=${this.state.reloads}
            place=${place} search=${search} separator=${separator} />
        </section>
        ${
          key === null
            ? html`<section class="card chosen"><${Empty}>Choose a key to see and edit its value.<//></section>`
            : html`<${Key} key="${this.state.creations}/${db}/${percentEncoded(key)}" db=${db} name=${key} onChange=${this.reload} />`
        }
      </div>`;
  }
}
