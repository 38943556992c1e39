//! Generates `docs/reference/commands.md` from the command table and the notes in this file.

use quorate_api::Spec;
use quorate_api::command::{self, Family, missing};

use crate::commands::subcommands;
use crate::family;

/// The introduction of the generated page.
const HEAD: &str = "\
# Commands

<!-- Generated from the command table: QUORATE_BLESS=1 cargo test -p quorate-resp commands_md -->

This page lists the commands of the Redis protocol, and describes how Quorate differs from Redis. You can send any command to any node. For a command's syntax and
time complexity, ask a node:

```sh
redis-cli -p 7400 COMMAND DOCS SET
```
";

/// The sections on differences from Redis, including scripts and functions.
const DIFFERENCES: &str = "
## Differences from Redis

**Transactions**

- When another client runs `FLUSHDB`, `FLUSHALL` or `SWAPDB`, `EXEC` aborts even if the watched key did *not* exist, unless the database was empty. Quorate
  keeps no record of flushed keys, so it cannot tell whether the key was created between `WATCH` and the flush.
- `SUBSCRIBE`, `UNSUBSCRIBE` and their variants, `CLIENT REPLY`, `DEBUG ERROR`, `DEBUG PROTOCOL` and a `HELLO` that would change the protocol version are
  refused inside `MULTI`.
- At the memory limit, a write inside `MULTI` returns `QUEUED`, and `EXEC` then fails. Redis refuses the write when it is queued. Neither server writes
  anything.

**Connections**

- On a port that serves several protocols, the node closes a new connection that sends nothing for 60 seconds, regardless of `CONFIG GET timeout`. This limit
  does not apply once the client has sent data, or on a Redis-only port (`--resp-listen`).
- `CLIENT PAUSE` suspends the commands that this node receives from Redis clients and through the HTTP endpoint `/v1/commands`. Other HTTP requests and the
  clients of other nodes are not affected. `CLIENT UNPAUSE` is never suspended. Keys continue to expire during a pause. If a client disconnects, the node drops its
  suspended commands, unless they exceed 32 MiB or half of the [buffer pool](limits.md#the-buffer-pool) is in use.
- Blocking commands have [their own guarantees](../start/guarantees.md#blocking-commands).

**Sentinel and Cluster** ([connecting an application](../use/connect.md))

- Every node publishes Sentinel's events, such as `+switch-master` and `+sdown`, to its own subscribers, including pattern subscriptions. Clients cannot publish to
  those channels. A member that is more than five seconds behind is reported as down.
- Configure the same `--cluster-mode` and `--master-name` on all members. `SELECT` works in cluster mode.
- In cluster mode, a follower's `PUBSUB` reports zero subscribers after `READONLY`, because Cluster clients add up the replies of all nodes. For stale reads with
  complete counts, send `CLIENT CONSISTENCY STALE` instead.
- `redis-benchmark --cluster` refuses to run against a single master. `redis-cli --cluster backup` fails; use `redis-cli --rdb` instead.

**Pub/sub**

- `PUBLISH` and `PUBSUB` count the subscribers on all nodes. The `INFO` fields `pubsub_channels` and `pubsub_patterns` only cover this node.
- Messages on shard channels (`SPUBLISH`) are delivered on all nodes. Shard channels are a separate namespace, which pattern subscriptions do not match.
- `notify-keyspace-events` is a cluster-wide setting, and persists across restarts. Set it in a `CONFIG SET` of its own, outside of `MULTI`. Quorate emits the
  same events as Redis 8.8, except for `keymiss` (class `m`) and the channels for hash fields (`S`, `T`, `I`, `V`).

**Client-side caching**

- Reads from a client-side cache have [separate guarantees](../start/guarantees.md#cached-reads). The target of `REDIRECT` must be a connection to the same node.
- Quorate sends some invalidations that Redis does not send: after `SWAPDB`, after changes to consumer groups, for a change that the cached reply already
  includes, and for the declared keys of a script that did not read them. Keys read by `XREAD` with `BLOCK`, or by `SORT` with patterns, are invalidated
  immediately after the reply.
- With `NOLOOP`, a key remains tracked after the connection itself writes it. If a command blocks and is served later, its write is treated as a write by
  another client.
- `BCAST` only reports keys that the user may read.

**CONFIG and INFO**

- `CONFIG SET` changes most settings only on this node, until it restarts. Use [`quorate config set`](../operate/configuration.md) instead. A change to an
  eviction setting is stored for the whole cluster, and is not allowed inside `MULTI`. For a setting that cannot change, `CONFIG SET` accepts only the current value.
- `SAVE`, `BGSAVE`, `BGREWRITEAOF`, `LASTSAVE` and `SHUTDOWN` exist only on a node that [runs as `redis-server`](../use/redis-server.md#back-up-and-restore).
- `CONFIG REWRITE`, `ACL LOAD` and `ACL SAVE` return an error. `CLIENT NO-EVICT` and `CLIENT NO-TOUCH` have no effect.
- `INFO memory` shows the cluster's effective [memory limit](../operate/memory.md), whereas `CONFIG GET maxmemory` shows this node's setting.
- `used_memory` is the size of the data as calculated by the storage engine. `used_memory_peak` is the peak resident memory of the process.
  Except as `redis-server`, `rdb_last_save_time` is the time of the last scheduled backup, or the node's start time if there is none.
- The durations in `INFO`, `SLOWLOG` and `LATENCY` measure how long clients waited, including fsync and replication. Redis only measures execution time.
- `MONITOR` does not show the commands that scripts call.
- `LATENCY` only records the events `command` and `fast-command`. `MEMORY STATS` omits the fields that describe Redis' allocator and hash tables.

**Other commands**

- `OBJECT IDLETIME` returns 0 unless `maxmemory-policy` is an LRU policy. `OBJECT IDLETIME` and `OBJECT FREQ` only reflect the accesses that this node has seen
  since it started. In a transaction that contains writes, `OBJECT IDLETIME` returns 0 and `OBJECT FREQ` returns an error.
- If `SETBIT` or `BITFIELD` changes no bit, Quorate does not rewrite the value, so the `OBJECT ENCODING` of a short string remains `int` or `embstr`. Redis
  converts the string to `raw`.
- A write that changes nothing emits no keyspace event if it runs in a script, or in a transaction that contains a script, `SORT` or `SORT_RO`. For example,
  Redis emits `ltrim` even if `LTRIM` removes no element.
- Listings and keyspace notifications [omit the keys that a user may not read](../operate/users.md#custom-permissions).
- `RANDOMKEY` is almost uniformly distributed. If a very large number of keys share a hash tag, each of these keys is returned less often.
- `SORT` with `ALPHA` compares bytes, regardless of the locale. The returned values and the strings that `SORT` compares are limited to 256 MiB in total. A list
  written with `STORE` has the same size limit as the writes of a [script](#scripts).
- `SORT` treats an empty string as 0 and allows spaces before a number, as Redis 7.0 does. `LSET` uses all 64 bits of its index.
- `XTRIM ~` always trims in units of 100 entries.
- `DEBUG SLEEP` only delays the connection that sent it. `DEBUG` subcommands that control or expose Redis internals, such as `DEBUG RELOAD`, are not supported.
  Neither are `LOLWUT`, `PFDEBUG`, `PFSELFTEST` and `MEMORY MALLOC-STATS`.
- Where a reply has changed since Redis 7.0, such as the formatting of scores, Quorate generally follows Redis 8.8. The testing page lists the
  [Redis tests that fail](../internals/testing.md#redis-tests-that-fail).

**Commands of Redis 8 and Valkey 9**

- `XNACK` assigns entries to a consumer whose name is the empty string, and this consumer is visible in `XINFO` and `XPENDING`. The entries are claimed in ID
  order.
- Idempotent producers (`XADD` with `IDMP`, `XCFGSET`), `INCREX`, arrays and vector sets are not supported.
- The first number in the reply of `WAITAOF` is always 1, because a majority of the voters stores each write on disk before it is acknowledged.

**Time complexity**

Commands have the time complexity that Redis documents, including inside scripts, with these exceptions:

- `HLEN` and `HRANDFIELD` scan the hash fields that have expired but have not been removed yet. `XINFO STREAM` scans the consumer groups.
- `XREADGROUP` with `CLAIM` scans all pending entries of the group. With `BLOCK`, it detects an idle entry within 0.2 seconds, or within a second if more than a
  thousand entries are pending.
- The disk engine reads a whole string even if a command only accesses part of it. After a partial update, the engine rewrites the whole string when it next
  flushes to disk.

## Scripts

`EVAL` and its variants run Lua 5.1, as in Redis, and you can send them to any node. The leader executes a writing script and replicates the resulting writes, not the
script itself. A script can therefore read the clock, use random numbers, and access undeclared keys, subject to the
[rules with shards](../operate/shard-rules.md). Scripts differ from Redis as follows:

- A running script blocks other writes, but not reads. When the script exceeds the leader's `busy-reply-threshold` (5 seconds by default), writes and `EXEC`
  fail with `BUSY`, except for writes that reached the leader together with the script. `PING`, reads and queueing commands in `MULTI` continue to work.
  The threshold applies to each script separately. A pipeline of scripts is committed in portions of about 50 ms.
- `SCRIPT KILL` can be sent to any node. It always terminates the script and discards all of the script's writes, so there is no `UNKILLABLE` error.
- If a script raises an error, its earlier writes are kept, as in Redis. If a script runs out of Lua memory, all of its writes are discarded.
- The script cache is replicated to all nodes and persists across restarts. It holds up to 500 scripts sent with `EVAL`, and up to 64 MiB of scripts loaded with
  `SCRIPT LOAD`. Each of these two sets is also limited to a sixteenth of `maxmemory`. Scripts that have not been used recently are evicted first. `EVAL_RO`
  does not cache its script, and `EVALSHA_RO` does not mark a script as recently used.
- At the memory limit, a script that has already started writing can continue to write, but only [up to a limit](../operate/memory.md).
- The writes and the reply of one script are limited to 512 MiB in total, [memory permitting](../operate/memory.md#working-memory-of-commands). A larger script fails
  and changes nothing.
- Messages that a script publishes are delivered after the script's writes have been applied. In a transaction that contains scripts, `PUBLISH` is also executed
  as a script, so that all messages stay in order.
- Scripts cannot call `LCS`, `DUMP` or `RESTORE`. Inside a script, `INFO` only returns the main fields of the sections `server`, `memory`, `replication` and
  `cluster`.
- If a script returns tables nested more than 31 levels deep, such as a table that contains itself, the whole reply is a single error. Redis sends a deeply
  nested reply with the error at the innermost level.
- `redis.call` accepts about 7,950 arguments, compared with 7,999 in Redis. Error messages and `redis.log` lines are truncated to 64 KiB.
- A script that keeps running at Lua's maximum call depth is terminated with a `stack overflow` error, which `pcall` cannot catch.

## Functions

`FUNCTION LOAD` stores a library on all nodes. Libraries are included in snapshots and backups, count towards `maxmemory`, and are not deleted by `FLUSHALL`.
`FCALL` is executed like `EVALSHA`, and `FCALL_RO` like `EVALSHA_RO`, so the section on scripts also applies to functions. `FUNCTION DUMP` payloads are
compatible between Quorate, Redis and Valkey.

- **A library keeps no state between calls.** Each call sees the library's local variables as they were right after loading. Store state in keys.
- A function call is as fast as a script if the library's top-level code only defines constants, functions, and flat tables that the functions only index
  (`STATES.done`, `M.helper()`). Otherwise, Quorate runs the top-level code again for each call.
- If the top-level code runs for more than about half a second, loading fails with `FUNCTION LOAD timeout`. Loading blocks writes, but not reads.
- All libraries together are limited to 16 MiB, and a name to 1,024 bytes. Each library and each function adds 256 bytes of overhead to the total.
- `FUNCTION KILL` and `SCRIPT KILL` are equivalent: both terminate a running script or function. `FUNCTION STATS` only shows a running function on the node that
  executes it. For `FCALL`, that node is the leader.
- The flags `allow-stale`, `no-cluster` and `allow-cross-slot-keys` are accepted and listed, but have no effect.
- As in Valkey, scripts and libraries can use `server` as an alias for `redis`.
";

/// The section on the JSON commands.
const JSON: &str = "
## JSON

The `JSON.*` commands operate on [JSON documents](../use/documents.md), and follow RedisJSON 2.8. They differ from RedisJSON in these cases:

- A write that fails at one match changes nothing. A value that matches repeatedly is written once, and inner matches are written before outer matches.
- Each write of a `JSON.MSET` sees the earlier writes, and each modified key gets one keyspace event.
- A filter considers all matches of each operand, and a recursive filter selects each value once.
- Objects keep the order of their members when a member is deleted.
- Integer arithmetic is exact from -2^63 to 2^64 - 1, and fails beyond that range.
- Regular expressions in filters (`=~`), the `FORMAT` option and surplus arguments are refused.
- A key of another type causes the standard `WRONGTYPE` error. Some other error messages are worded differently.
- With a legacy path, the `JSON.NUM*` commands return only the last result and fail if no number matches, even in RESP3.
- `JSON.DEBUG MEMORY` reports the size of Quorate's binary form.
";

/// The section on the search commands.
const SEARCH: &str = "
## Search

The `FT.*` commands [search hashes and JSON documents](../use/documents.md#search-documents), and follow RediSearch 2.10. They differ from RediSearch in these cases:

- The default scorer is `BM25STD`, as in Redis 8. [Scores](../use/documents.md#ranking) are comparable to those of Redis, but not equal. `BM25` is a synonym of `BM25STD`,
  and `TFIDF` of `TFIDF.DOCNORM`. `BM25STD.NORM` and `BM25STD.TANH` are also supported.
- Vector searches are exact, even on an `HNSW` field.
- Matching ignores case in every script, and line breaks and typographic punctuation separate words. A phrase ignores its stop words.
- Other scorers, highlighting, optional clauses, fuzzy and wildcard matching, geo fields, and vector types other than `FLOAT32` and `FLOAT64` are refused by name.
- Most queries whose meaning depends on the dialect require `DIALECT 2`. A query on an unknown field is an error. Escapes in a phrase are removed.
- There is no default `TIMEOUT`. A timeout includes the wait for other searches, and causes an error, never a partial result.
- Numbers are returned with all their digits, and hash fields are returned as stored.
- Each database has its own indexes. `SWAPDB` is refused for a database that has an index.
- Scripts cannot call these commands. A transaction cannot contain `FT.CREATE`, and cannot read an index if it also writes or watches keys.
- `FT.INFO` reports the definition, `num_docs`, `hash_indexing_failures`, `indexing` and a lower bound for `percent_indexed`.
  Other statistics are 0, empty or omitted. `upgrading` is present while an index of 0.5.0 [gains its new postings](../use/documents.md#indexes-from-050).
";

/// The text before the commands on versioned keys.
const VERSIONED: &str = "
## Versioned

The `VKV.*` commands exist only in Quorate, and operate on [versioned keys](../start/data-model.md#versioned-keys), the keys that etcd clients use. The
commands work inside `MULTI`, but not in scripts. This example creates `/lock` with lease 7 if the key does not exist, and otherwise reads the key:

```text
VKV.TXN IF /lock CREATE = 0 THEN PUT /lock me LEASE 7 ELSE RANGE /lock
```

In replies, a key is an array of its name, value, create revision, mod revision, version and lease. An event is an array of `put` or `delete`, the key, and the
previous state of the key. The syntax below uses these arguments:

| Argument | Meaning |
|---|---|
| `TO end` | The exclusive end of the range. A zero byte means that the range has no end. |
| `condition` | `key [TO end \\| PREFIX]`, then `MOD`, `CREATE`, `VERSION`, `LEASE` or `VALUE`, then `=`, `!=`, `<` or `>`, then a number or value |
| `operation` | `RANGE`, `PUT` or `DEL` with the arguments of that command, or a nested `TXN ... END` |
| `item` | `LEASE id seconds`, or `KEY key value create mod version lease` |

With `WITHIN`, the lease operations `REVOKE` and `TTL ... KEYS` fail if a key attached to the lease matches none of the given patterns. A user without the `~*`
permission must specify `WITHIN` with that user's own key patterns.

Each `VKV.CHANGES` call scans a limited part of the history. To continue, call it again with `FROM` set to the `next_revision` of the reply, even if `BLOCK`
timed out without events.

";

/// Appends the table of unsupported Redis commands, with the explanation that clients receive.
fn put_missing(page: &mut String) {
    page.push_str("\n## Missing commands\n\n| Redis command | In Quorate |\n|---|---|\n");
    for (why, names) in missing::MISSING.iter().chain(missing::MISSING_SUBCOMMANDS) {
        let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
        page.push_str(&format!("| {} | {why} |\n", names.join(", ")));
    }
}

/// Appends the table of command names, with one row for each family.
fn put_supported(page: &mut String) {
    page.push_str("\n## Supported commands\n\n| Group | Commands |\n|---|---|\n");
    let mut families: Vec<Family> = command::all().map(|spec| spec.family).collect();
    families.dedup();
    for family in families {
        let specs = command::all().filter(|spec| spec.family == family);
        let names: Vec<String> = specs.map(name_with_subcommands).collect();
        page.push_str(&format!("| {} | {} |\n", family::name(family), names.join(", ")));
    }
}

/// Formats a command's name, followed by its subcommands other than HELP in parentheses.
fn name_with_subcommands(spec: &Spec) -> String {
    let rows = subcommands::of(spec.id).filter(|row| row.name != "HELP");
    let names: Vec<String> = rows.map(|row| format!("`{}`", row.name)).collect();
    if names.is_empty() {
        return format!("`{}`", spec.name);
    }
    format!("`{}` ({})", spec.name, names.join(", "))
}

/// Appends the syntax of the commands on versioned keys, which the Redis manual does not cover.
fn put_versioned(page: &mut String) {
    page.push_str(VERSIONED);
    page.push_str("| Command | What it does |\n|---|---|\n");
    for spec in command::all().filter(|spec| spec.family == Family::Versioned) {
        let syntax = spec.syntax.replace('|', "\\|");
        page.push_str(&format!("| `{} {syntax}` | {} |\n", spec.name, spec.summary));
    }
}

/// Returns the complete command reference as Markdown.
pub fn commands_markdown() -> String {
    let mut page = HEAD.to_owned();
    put_supported(&mut page);
    put_missing(&mut page);
    page.push_str(DIFFERENCES);
    page.push_str(JSON);
    page.push_str(SEARCH);
    put_versioned(&mut page);
    page
}
