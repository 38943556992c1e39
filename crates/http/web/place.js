// Stores the current view, database and key in the URL fragment, so that links and the browser's
// back button work.

import { percentDecoded, percentEncoded } from "./bytes.js";

/** @typedef {{view: string, db: number, key: import("./bytes.js").Bytes | null}} Place */

export const DATABASES = 16;

/** @returns {Place} */
export function here() {
  const [, view, db, key] = /^#\/(\w*)(?:\/(\d+)(?:\/(.*))?)?$/.exec(location.hash) ?? [];
  return {
    view: view || "cluster",
    db: Number(db) < DATABASES ? Number(db) : 0,
    key: key === undefined ? null : percentDecoded(key),
  };
}

/** @param {{view: string} & Partial<Place>} place */
export function link({ view, db = 0, key = null }) {
  if (key !== null) return `#/${view}/${db}/${percentEncoded(key)}`;
  return db === 0 ? `#/${view}` : `#/${view}/${db}`;
}

/** @param {Parameters<typeof link>[0]} place */
export function go(place) {
  location.hash = link(place);
}

/**
 * The same place on another member.
 *
 * Members advertise only the address for Redis clients. If this page is from another port, the others
 * are taken to use that port, too; or, on the same host, one that is as far from their own. A page
 * at the default port is from a proxy.
 *
 * @param {{addr: string}} member
 * @param {{addr: string}} node The one that serves this page.
 */
export function onMember(member, node) {
  const [own, other] = [node, member].map((it) => URL.parse(`${location.protocol}//${it.addr}`));
  if (!own || !other) return undefined;
  if (location.port && location.port !== own.port) {
    const distance = own.hostname === other.hostname ? Number(other.port) - Number(own.port) : 0;
    other.port = String(Number(location.port) + distance);
  }
  return `${other.origin}/${location.hash}`;
}
