// Names the stored content that no view shows. A test in `crates/http/src/tests/dashboard.rs`
// compares this list with everything that a cluster stores.

import { html } from "../view.js";

/** Each kind of content, and the command that shows it. */
const OMITTED = [
  ["function libraries", "FUNCTION LIST"],
  ["cached scripts", "SCRIPT EXISTS sha1"],
  ["etcd roles", "etcdctl role list"],
  ["quotas", "quorate quota list"],
  ["replicated settings", "CONFIG GET *"],
];

export function Omitted() {
  const items = OMITTED.map(
    ([name, command], at) => html`${at > 0 && ", "}${name} (<code>${command}</code>)`,
  );
  return html`<p class="muted">The dashboard has no view of: ${items}.</p>`;
}
