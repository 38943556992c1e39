//! `docs/reference/commands.md`, from the command table.

use quorate_api::command::{self, Family, Flags, missing};
use quorate_api::{CommandId, Spec};

use crate::commands::subcommands;
use crate::family;

/// How the page begins.
const HEAD: &str = "\
# Commands

<!-- Generated from the command table: QUORATE_BLESS=1 cargo test -p quorate-resp commands_md -->

Every command that Quorate understands over the Redis protocol, on any node.

- **Kind**: a *read* returns the current value, unless the connection asks for less (`CLIENT CONSISTENCY`, `READONLY`). A *write* is
  on the disks of a majority before it is answered. One that *may grow* the data is refused at the memory limit. A *local* command is
  about the connection or the node.
- **Since** is the version of Redis that brought it, or that of Quorate (0.x) for our own.
- Other pages say what [success](../concepts/promises.md) and [each error](errors.md) promise, and have the [limits](limits.md).
";

/// The text between the missing commands and the tables.
const DIFFERENCES: &str = "
## Differences from Redis

**Transactions**

- FLUSHDB, FLUSHALL and SWAPDB by another client also break a WATCH of a key that does *not* exist, unless the database was empty. What a
  flush removed is not kept, so nobody could tell whether the key had existed in between.
- SUBSCRIBE, UNSUBSCRIBE and the like, `CLIENT REPLY`, `DEBUG ERROR`, `DEBUG PROTOCOL` and a `HELLO` that would change the protocol are
  refused inside MULTI.
- At the memory limit a write in MULTI is `QUEUED`, and EXEC fails. Redis refuses the write at once. Nothing is written in either.

**Connections**

- On a port that takes more than Redis clients, a connection that sends nothing within 60 seconds is closed, whatever `CONFIG GET timeout`
  says. A port for Redis clients only (`--resp-listen`) has no such limit, and a connection that has sent something stays.
- `CLIENT PAUSE` holds the commands that Redis clients and `/v1/commands` send to this node. Other HTTP requests, and clients of other nodes, go on.
  `CLIENT UNPAUSE` is never held. Keys go on expiring during a pause.

**Sentinel and Cluster** ([connecting an application](../use/connect.md))

- Every node answers `SENTINEL`, and sends its own subscribers `+switch-master`, `+sdown`, `-sdown`, `+slave` and `+sentinel`. A pattern such as `*`
  gets these, too. `PUBLISH` to them is refused, and so it is to `+odown`, `-odown`, `+replica-reconf-done` and `+slave-reconf-done`.
- With `--cluster-mode` there is no `MOVED`, and `SELECT` works. A script's `INFO` says `cluster_enabled:0`. Only [shards](shards.md) bring `CROSSSLOT`.
- All members need the same `--cluster-mode` and `--master-name`. `redis-benchmark --cluster` refuses a single shard, and `redis-cli --cluster backup`
  fails: use `redis-cli --rdb`.
- A node that can't tell who leads closes the connection instead of answering, so that the client asks the next one.

**Blocking commands**

- A command stops waiting, as if its time were over, when its client has sent 32 MiB of further commands.

**Pub/sub**

- `PUBLISH` and `PUBSUB` count the subscribers of all nodes; `pubsub_channels` and `pubsub_patterns` of INFO count those of this node.
- Shard channels reach all nodes. They are names of their own, which patterns don't reach.
- `notify-keyspace-events` is one setting of the whole cluster and outlives restarts. Set it by itself, outside of MULTI. The events are
  those of Redis 8.8, without `keymiss` (class `m`) and the channels for fields of hashes (`S`, `T`, `I`, `V`).

**Client-side caching**

- A cached read has [promises of its own](guarantees.md#cached-reads). `REDIRECT` names a connection of the same node.
- Some invalidations come that Redis does not send: after `SWAPDB` and changes of consumer groups, for a change that the read has already seen, and for the
  keys of a script that has read nothing. The keys of `XREAD` with `BLOCK`, and of `SORT` with patterns, are invalidated right after the reply.
- With `NOLOOP`, a key stays tracked after the connection's own write. A blocked command that is served later counts as another client's write.
- `BCAST` reports only the keys that a pattern of the user covers.

**CONFIG and INFO**

- `CONFIG SET` changes `acllog-max-len`, `busy-reply-threshold` (also called `lua-time-limit`),
  `latency-monitor-threshold`, `maxclients`, `maxmemory`, `slowlog-log-slower-than`, `slowlog-max-len`, `tcp-keepalive`, `timeout` and
  `tracking-table-max-keys`, on this node until it restarts. It accepts any other setting only with its present value. `CONFIG GET` shows the settings that have a meaning here.
- `notify-keyspace-events` and the [settings of eviction](../operate/cache.md) are changed for all nodes, and permanently. That is not possible within `MULTI`.
- `maxmemory` limits writes that grow the data. The lowest one of the members that keep their data in memory counts for all. `INFO memory`
  shows that one, and `CONFIG GET` the node's own.
- `used_memory` is what the data takes by the engine's own count, `used_memory_peak` the most that the process ever had resident.
- `lazyfree_pending_objects` counts the keys of flushed databases and the pieces of memory that wait to be freed. They are part of
  `used_memory`, and refuse no write. `lazyfreed_objects` counts such keys, and deleted large collections, once they are freed.
- `INFO commandstats` counts the calls of a script on the node that runs it, which is the leader unless the script came with `EVAL_RO`. They add no time.
- The times of `INFO commandstats` and `latencystats` are how long clients waited for the node, with the log's fsync and the other members.
  (In Redis: the execution alone.) Commands that are answered together share their time in `commandstats`; in percentiles each has all of it.
- `SLOWLOG` and `LATENCY` have such times, too, and `MONITOR` does not show what scripts call: see [Find slow commands and hot keys](../operate/slow-commands.md).
  The only events of `LATENCY` are `command` and `fast-command`. `MEMORY STATS` has none of the fields about Redis' allocator and tables.

**Other commands**

- `OBJECT IDLETIME` is 0 unless `maxmemory-policy` is one of LRU. It and `OBJECT FREQ` return what this node has seen since its start. In a transaction with writes
  the first is 0, and the second an error.
- `SETBIT` and `BITFIELD` write nothing where they change no bit, so `OBJECT ENCODING` of a short string stays `int` or `embstr`. Redis
  turns it into `raw`.
- In a script, or in a transaction with a script, `SORT` or `SORT_RO`, a write that changes nothing emits no keyspace event. Redis emits `ltrim`, for example.
- `RANDOMKEY` is nearly uniform. If very many keys share a hash tag, each of them comes up less often.
- `SORT` with `ALPHA` compares bytes, whatever the locale. What it returns, and what it compares for that, may have 256 MiB together. A list
  that it stores may be as large as the writes of a script, see below.
- `SORT` takes an empty text as 0 and allows blanks before a number, as Redis 7.0 does. `LSET` uses all 64 bits of its index.

**Commands of Redis 8 and Valkey 9**

- `XNACK` gives entries to a consumer with the empty name, which `XINFO` and `XPENDING` show. They are claimed in the order of their IDs.
- There are no idempotent producers (`XADD` with `IDMP`, `XCFGSET`), no `INCREX`, no arrays and no vector sets.
- The first number of `WAITAOF` is always 1: a write is on the disks of a majority before it is answered.

**Costs**

A command costs what Redis documents, also in a script, with these exceptions:

- `HLEN` and `HRANDFIELD` read the fields that have expired and are not yet removed. `XINFO STREAM` reads the groups.
- `XREADGROUP` with `CLAIM` reads all pending entries of the group. With `BLOCK`, it notices an idle entry within 0.2 seconds, or within a second if more
  than a thousand are pending.
- The disk engine reads a string as a whole, and writes it as a whole with the next flush, however little of it a command uses.

## Scripts

`EVAL` and the like run Lua 5.1 as Redis does, through any node. The leader tries a script out and logs what it has written, so a script may
use any key, ask for the time and use random numbers. Differences from Redis:

- A script keeps other writes waiting, but no reads. After the leader's `busy-reply-threshold` (5 seconds), writes and `EXEC` are answered with
  `BUSY`, except those that reached the leader together with the script; `PING`, reads and queueing in `MULTI` go on. `SCRIPT KILL`, sent to any node, always ends a script,
  and nothing of it has taken effect: there is no `UNKILLABLE`.
- A script that ends with an error of its own keeps what it had written before, as in Redis. One that ends for lack of [memory in Lua](memory.md#what-takes-memory)
  changes nothing.
- Scripts are kept on all nodes and survive restarts: 500 that came with `EVAL`, and 64 MiB of `SCRIPT LOAD`, each in a sixteenth of
  `maxmemory` at most. Those that were not used for a while leave first. `EVAL_RO` keeps none, and `EVALSHA_RO` does not count as a use.
- In a full store a script that has begun to write goes on, but [not without end](memory.md#the-memory-limit).
- The writes and the reply of one script, and of those that are sent at the same time, have 48 MiB at most. What does not fit is refused, and
  changes nothing.
- What a script publishes is sent when the script has taken effect. In a transaction with scripts, `PUBLISH` runs as a script, too, so that all messages keep their order.
- `LCS`, `DUMP` and `RESTORE` can't be called from a script. `INFO` in a script has only the main fields of the sections `server`, `memory`,
  `replication` and `cluster`.
- A result that is nested more than 31 tables deep, such as a table that contains itself, gives one error. Redis sends a deep reply that ends in it.
- One `redis.call` takes about 7,950 arguments, and Redis' takes 7,999. Errors and lines of `redis.log` are cut at 64 KiB.
- A script that stays at Lua's limit of nested calls ends with `stack overflow`, which `pcall` does not catch.

## Functions

`FUNCTION LOAD` stores a library on all nodes. It is in snapshots and backups, counts towards `maxmemory`, and stays after `FLUSHALL`. `FCALL` runs
like `EVALSHA`, and `FCALL_RO` like `EVALSHA_RO`, so all that is said of scripts holds. Payloads of `FUNCTION DUMP` pass between Quorate, Redis and Valkey.

- **A library keeps no state.** Each call finds its local variables as they were after loading. Keep state in keys.
- A call costs what a script does if the top level of its library only defines constants, functions and flat tables that the functions only index
  (`STATES.done`, `M.helper()`). Any other top level runs again for each call.
- A top level that takes more than about half a second ends with `FUNCTION LOAD timeout`. Writes wait for it, reads don't.
- All libraries together have 16 MiB at most, and each library and function counts as 256 bytes more. A name has 1,024 bytes at most.
- `FUNCTION KILL` and `SCRIPT KILL` are the same: each ends a script or a function. `FUNCTION STATS` shows a function on the node that runs it,
  which for `FCALL` is the leader.
- The flags `allow-stale`, `no-cluster` and `allow-cross-slot-keys` are listed, and change nothing.
- Scripts and libraries find `redis` under Valkey's name `server`, too.

## Tests of Redis that fail

Most tests of Redis 7.0's own suite and of the clients redis-py and redis-rs pass. Those that fail are of these kinds:

| the test | why it fails |
|---|---|
| sends `DEBUG RELOAD`, `LOADAOF`, `OBJECT`, `SET-ACTIVE-EXPIRE` or the like, or lets a script call `DEBUG` | they steer or show the insides of Redis |
| reads the replication stream, or sends `SAVE`, `MIGRATE`, `SHUTDOWN` or another [missing command](#missing-commands) | see there. `LOLWUT`, `PFDEBUG`, `PFSELFTEST` and `MEMORY MALLOC-STATS` are missing, too |
| sets or reads a setting of Redis' files, replicas, buffers or encodings, or `requirepass` | Quorate has no such setting. So `XTRIM ~` always goes by 100 entries |
| looks at bytes or counters of the implementation: the cache in a HyperLogLog, `qbuf`, `rdb_changes_since_last_save`, `mem_not_counted_for_evict` | they have other values here |
| expects `DEBUG SLEEP` to stop the whole server | it delays one connection |
| expects an expired key to stay until it is read, or during `CLIENT PAUSE` | the leader removes it within a moment |
| expects `BUSY` for `PING` or a queued command, or `OOM` when a command is queued | a [script](#scripts) holds up only writes, and `EXEC` fails as a whole |
| expects no invalidation after a script that has read nothing | the keys of every script are tracked |
| expects `OBJECT IDLETIME` without a policy of LRU | uses are noted only for eviction |
| expects the calls of a script in `MONITOR`, or those of a transaction one by one in `SLOWLOG` | [both show what clients send](../operate/slow-commands.md) |
| expects no `INFO sentinel`, or an error for `READONLY` | every node is a sentinel, and serves stale reads |
| expects an answer of Redis 7.0 that later versions have changed: 17 digits of a score, the errors of a blocked `XREADGROUP`, `XREAD BLOCK` in a script, a group's `lag` | Quorate answers as Redis 8.8 does |
| sends a million commands one after the other, or from one script, and runs out of time | each write waits for the disk, and a script is tried before it is applied |

## Locks

Lock classes of client libraries (redis-py's `Lock`, Redlock and others) work. `SET` with `IFEQ` does the same without a script, and costs
less. Each owner needs a token of its own, for example a random one:

| Step | Command | Reply |
|---|---|---|
| take | `SET lock TOKEN NX PX 30000` | `OK`, or nil while somebody else has it |
| prolong | `SET lock TOKEN IFEQ TOKEN PX 30000` | `OK`, or nil if it was lost |
| release | `DELEX lock IFEQ TOKEN`, or `DELIFEQ lock TOKEN` | 1, or 0 if it was lost |

An owner that was stopped for longer than the 30 seconds does not notice that somebody else has the lock. So what a lock protects should
check, too, for example with a number from `INCR` that only grows.
";

/// The text before the commands on versioned keys.
const VERSIONED: &str = "\
These commands work on the [versioned keys](guarantees.md#versioned-keys), which are in no database. They work in MULTI, but not in scripts.

```text
VKV.TXN IF /lock CREATE = 0 THEN PUT /lock me LEASE 7 ELSE RANGE /lock
```

| in | is |
|---|---|
| a reply, a key | a list: key, value, create revision, mod revision, version, lease |
| a reply, an event | a list: `put` or `delete`, the key, the key before |
| `TO end` | the first key after the range; a zero byte for no end |
| `condition` | `key [TO end \\| PREFIX]`, then `MOD`, `CREATE`, `VERSION`, `LEASE` or `VALUE`, then `=`, `!=`, `<` or `>`, then a number or value |
| `operation` | `RANGE`, `PUT` or `DEL` with the arguments of that command, or `TXN ... END` |
| `item` | `LEASE id seconds`, or `KEY key value create mod version lease` |
| `WITHIN` | refuses `REVOKE` and `TTL ... KEYS` if the lease has a key that matches no pattern. A user without `~*` must give its own patterns |

`VKV.CHANGES` looks at a bounded part of the history. Ask again `FROM` its `next_revision`, also when `BLOCK` has ended without events.

";

/// The commands of Redis that are missing, and what their callers are told.
fn put_missing(page: &mut String) {
    page.push_str("\n## Missing commands\n\n| Redis has | here |\n|---|---|\n");
    for (why, names) in missing::MISSING.iter().chain(missing::MISSING_SUBCOMMANDS) {
        let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
        page.push_str(&format!("| {} | {why} |\n", names.join(", ")));
    }
}

/// The page, in full.
pub fn commands_markdown() -> String {
    let mut page = HEAD.to_owned();
    put_missing(&mut page);
    page.push_str(DIFFERENCES);
    let mut family: Option<Family> = None;
    for spec in command::all() {
        if family != Some(spec.family) {
            family = Some(spec.family);
            let mut title = family::name(spec.family).replace('-', " ");
            if let Some(first) = title.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            page.push_str(&format!("\n## {title}\n\n"));
            if spec.family == Family::Versioned {
                page.push_str(VERSIONED);
            }
            page.push_str(
                "| Command | What it does | Kind | Cost | Since |\n|---|---|---|---|---|\n",
            );
        }
        let rows: Vec<_> = subcommands::of(spec.id).collect();
        if rows.is_empty() || spec.id == CommandId::Command {
            let syntax = if rows.is_empty() { spec.syntax } else { "" };
            line(&mut page, spec, spec.name, syntax, spec.summary, spec.since);
        }
        for row in rows {
            let name = format!("{} {}", spec.name, row.name);
            line(&mut page, spec, &name, row.syntax, row.summary, row.since);
        }
    }
    page
}

fn line(page: &mut String, spec: &Spec, name: &str, syntax: &str, summary: &str, since: &str) {
    let usage = format!("{name} {syntax}").trim_end().replace('|', "\\|");
    let kind = match (spec.flags.has(Flags::READ), spec.flags.has(Flags::WRITE)) {
        (true, _) => "read",
        (_, true) if spec.flags.has(Flags::DENYOOM) => "write, may grow",
        (_, true) => "write",
        _ => "local",
    };
    let cost = spec.complexity.trim_end_matches('.').replace('|', "\\|");
    let summary = summary.replace('|', "\\|");
    page.push_str(&format!("| `{usage}` | {summary} | {kind} | {cost} | {since} |\n"));
}
