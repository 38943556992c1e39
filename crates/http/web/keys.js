// The Keys view shows a database's keys as a tree, next to the details of the selected key.

import { get } from "./api.js";
import { percentEncoded } from "./bytes.js";
import { Icon } from "./icons.js";
import { Browser } from "./keys/browser.js";
import { askDeletePrefix, askNewKey } from "./keys/changes.js";
import { Key } from "./keys/key.js";
import { DatabaseChoice, Empty, Heading } from "./parts.js";
import { go } from "./place.js";
import { Component, html } from "./view.js";

/**
 * @param {number} db
 * @returns {import("./keys/tree.js").Source}
 */
const database = (db) => ({
  separator: ":",
  hasPatterns: true,
  empty: "This database has no keys.",
  list: (range) => get("v1/keys", { db, ...range }),
  askDelete: (prefix, done) => askDeletePrefix(db, prefix, done),
});

/** @typedef {{reloads: number, creations: number}} KeysState */

/** @extends {Component<import("./app.js").ViewProps, KeysState>} */
export class Keys extends Component {
  state = { reloads: 0, creations: 0 };

  reload = () => this.setState(({ reloads }) => ({ reloads: reloads + 1 }));

  render() {
    const { place, node } = this.props;
    const { db, key } = place;
    const created = (/** @type {import("./bytes.js").Bytes} */ key) => {
      go({ ...place, key });
      // The new key may have the name of the chosen one, which was shown as missing.
      this.setState(({ creations }) => ({ creations: creations + 1 }));
      this.reload();
    };
    const chosen = () =>
      key === null
        ? html`<section class="card chosen"><${Empty}>Select a key to view and edit its value.<//></section>`
        : html`<${Key} key="${this.state.creations}/${db}/${percentEncoded(key)}" db=${db} name=${key} onChange=${this.reload} />`;
    return html`
      <${Heading} title="Keys">
        <${DatabaseChoice} place=${place} node=${node} />
        <button type="button" class="primary" onClick=${() => askNewKey(db, created)}>
          <${Icon} name="add" />New key
        </button>
      <//>
      <${Browser} place=${place} source=${database(db)} reloads=${this.state.reloads} reload=${this.reload}>${chosen}<//>`;
  }
}
