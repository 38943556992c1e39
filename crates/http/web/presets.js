// Recognizes the users that `quorate user` has created from a preset.

import { fields } from "./api.js";

/** @import {Reply} from "./api.js" */

/**
 * The command rules of the current presets, followed by the rules of earlier releases. A test in
 * `crates/app/src/commands/user/preset.rs` compares this list with the command's definitions.
 */
const DEFINITIONS = [
  {
    application:
      "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves +client|list " +
      "+module|list +@versioned -vkv.import",
    withinPrefix:
      " -flushdb -function|load -function|delete -function|flush -function|restore " +
      "-function|kill -script|flush -script|kill",
    reader:
      "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role " +
      "+cluster|replicas +cluster|slaves +module|list +acl|whoami +eval_ro +evalsha_ro +fcall_ro " +
      "+subscribe +psubscribe +ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range " +
      "+vkv.changes",
    sharedChannels:
      "&__key*__:* &__redis__:invalidate &[-+]* &switch-master &[-+]sdown &[-+]odown &+slave " +
      "&+sentinel &+slave-reconf-done",
  },
  {
    application:
      "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves +client|list " +
      "+module|list +@versioned -vkv.import",
    withinPrefix:
      " -flushdb -function|load -function|delete -function|flush -function|restore " +
      "-function|kill -script|flush -script|kill",
    reader:
      "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role " +
      "+cluster|replicas +cluster|slaves +module|list +acl|whoami +eval_ro +evalsha_ro +fcall_ro " +
      "+subscribe +psubscribe +ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range " +
      "+vkv.changes",
    sharedChannels: "",
  },
  {
    application:
      "+@all -@admin -flushall -swapdb +role +cluster|replicas +cluster|slaves +client|list " +
      "+@versioned -vkv.import",
    withinPrefix: " -flushdb -function|load -function|delete -function|flush -function|restore",
    reader:
      "-@all +@read +@connection +@transaction +cluster -@admin +info +time +role " +
      "+cluster|replicas +cluster|slaves +eval_ro +evalsha_ro +fcall_ro +subscribe +psubscribe " +
      "+ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range +vkv.changes",
    sharedChannels: "",
  },
];

/**
 * The cluster stores only rules, so a user has a preset if the rules match it exactly.
 *
 * @param {Record<string, Reply>} user The reply to ACL GETUSER.
 */
export function presetOf({ keys, channels, commands, selectors }) {
  if (typeof keys !== "string") return null;
  const allHave = (/** @type {string} */ access) =>
    keys.split(" ").every((it) => it.startsWith(access));
  const describe = (/** @type {Record<string, Reply>} */ it) =>
    `(${it.keys} ${it.channels} ${it.commands})`;
  const rest = channels + selectors.map((/** @type {Reply} */ it) => describe(fields(it))).join("");
  if (keys === "~*" && rest === "&*" && commands === "+@all") return "admin";
  const own = keys.replace(/(^| )(?:%R)?~/g, "$1&");
  for (const [at, { application, withinPrefix, reader, sharedChannels }] of DEFINITIONS.entries()) {
    const restricted = `${own}( ${own} ${sharedChannels} -@all +subscribe +psubscribe)`;
    if (rest !== (sharedChannels && own !== "&*" ? restricted : "&*")) continue;
    const age = at === 0 ? "" : " (outdated)";
    const denied = keys === "~*" ? "" : withinPrefix;
    if (allHave("~") && commands === application + denied) return `application${age}`;
    if (allHave("%R~") && commands === reader) return `reader${age}`;
  }
  return null;
}
