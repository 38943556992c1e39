// The Versioned keys view shows the etcd keyspace as a tree, next to the selected key and a live
// list of changes.

import { parseSearch, percentEncoded } from "./bytes.js";
import { Icon } from "./icons.js";
import { Browser } from "./keys/browser.js";
import { Heading } from "./parts.js";
import { go } from "./place.js";
import { REST_FACTOR } from "./poll.js";
import { Changes } from "./versioned/changes.js";
import { askDeletePrefix, askNewKey } from "./versioned/edit.js";
import { Key } from "./versioned/key.js";
import { list } from "./versioned/read.js";
import { Component, html } from "./view.js";

/** Each page of a list makes the node count the rest of its range. Changes wait until then. */
let restsUntil = 0;

/** @type {import("./keys/tree.js").Source} */
const SOURCE = {
  separator: "/",
  hasPatterns: false,
  empty: "There are no versioned keys.",
  list(wanted) {
    const began = performance.now();
    return list(wanted).finally(() => {
      const now = performance.now();
      restsUntil = Math.max(restsUntil, now) + REST_FACTOR * (now - began);
    });
  },
  askDelete: askDeletePrefix,
};

/** @typedef {{reloads: number, creations: number}} VersionedState */

/** @extends {Component<import("./app.js").ViewProps, VersionedState>} */
export class Versioned extends Component {
  state = { reloads: 0, creations: 0 };

  reload = () => this.setState(({ reloads }) => ({ reloads: reloads + 1 }));

  timer = 0;

  reloadAfterRest = () => {
    clearTimeout(this.timer);
    this.timer = window.setTimeout(this.reload, restsUntil - performance.now());
  };

  componentWillUnmount() {
    clearTimeout(this.timer);
  }

  render() {
    const { place } = this.props;
    const { reloads, creations } = this.state;
    const created = (/** @type {import("./bytes.js").Bytes} */ key) => {
      go({ ...place, key });
      this.setState({ creations: creations + 1 });
      this.reload();
    };
    const beside = (/** @type {string} */ search) => html`
      <div class="beside">
        ${place.key !== null && html`<${Key} key="${creations}/${percentEncoded(place.key)}" name=${place.key} onChange=${this.reload} />`}
        <${Changes} key="changes ${search}" prefix=${parseSearch(search, SOURCE).prefix} onKeysChange=${this.reloadAfterRest} />
      </div>`;
    return html`
      <${Heading} title="Versioned keys" about="The keyspace that etcd clients use. If your permissions cover only a prefix, search for that prefix.">
        <button type="button" class="primary" onClick=${() => askNewKey(created)}>
          <${Icon} name="add" />New key
        </button>
      <//>
      <${Browser} place=${place} source=${SOURCE} reloads=${reloads} reload=${this.reload}>${beside}<//>`;
  }
}
