// Determines the folder that contains a key. A folder is a key prefix that ends in the separator.

import { fromArray, toArray } from "../bytes.js";

/** @import {Bytes} from "../bytes.js" */

/**
 * The key up to and with the first separator after its prefix; `null` if it has none there.
 *
 * @param {Bytes} key
 * @param {Bytes} prefix
 * @param {Bytes} separator
 */
export function folderOf(key, prefix, separator) {
  const [array, mark] = [toArray(key), toArray(separator)];
  for (let at = toArray(prefix).length; mark.length > 0 && at < array.length; at++) {
    if (mark.every((byte, offset) => array[at + offset] === byte)) {
      return fromArray(array.subarray(0, at + mark.length));
    }
  }
  return null;
}
