// Where the user is. It is kept in the URL's fragment, so that links and the back button work.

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
 * Members advertise the address for Redis clients. If this node serves HTTP at another port of that
 * host, the others are taken to do the same.
 *
 * @param {{addr: string}} member
 * @param {{addr: string}} node The one that serves this page.
 */
export function onMember(member, node) {
  const [own, other] = [node, member].map((it) => URL.parse(`${location.protocol}//${it.addr}`));
  if (!own || !other) return undefined;
  if (own.hostname === location.hostname && own.port !== location.port) other.port = location.port;
  return `${other.origin}/${location.hash}`;
}
