// Recognizes the users that `quorate user` has created from a preset.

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
  if (typeof keys !== "string" || selectors.length > 0) return null;
  const allHave = (/** @type {string} */ access) =>
    keys.split(" ").every((it) => it.startsWith(access));
  if (keys === "~*" && channels === "&*" && commands === "+@all") return "admin";
  const own = keys.replace(/(^| )(?:%R)?~/g, "$1&");
  for (const [at, { application, withinPrefix, reader, sharedChannels }] of DEFINITIONS.entries()) {
    if (channels !== (sharedChannels && own !== "&*" ? `${own} ${sharedChannels}` : "&*")) continue;
    const age = at === 0 ? "" : " (outdated)";
    const denied = keys === "~*" ? "" : withinPrefix;
    if (allHave("~") && commands === application + denied) return `application${age}`;
    if (allHave("%R~") && commands === reader) return `reader${age}`;
  }
  return null;
}
