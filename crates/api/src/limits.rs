//! Defines all size and count limits. Exceeding a limit produces a clear error reply, never a crash
//! or unbounded memory use.
//!
//! A follower must be able to apply everything that a leader accepts, so the limits are
//! cluster-wide constants of the format instead of settings.
//!
//! A new constant needs a line in `tests/limits/stated.py`, and a test case at the limit.

/// The maximum size of a key. Redis allows 512 MiB, but practical keys are far smaller, and keys
/// are compared and copied often.
pub const KEY_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of a value, and therefore of one command argument. Redis allows 512 MiB, but a
/// log entry is replicated as a whole and must fit into a 64 MiB log segment.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The maximum number of arguments in a command, including its name (1 Mi, as in Redis).
pub const ARGS_MAX: usize = 1024 * 1024;
/// The maximum size of a command with all its arguments. A larger transaction is staged, which
/// means that it is logged in several entries.
pub const COMMAND_BYTES_MAX: usize = 40 * 1024 * 1024;
/// The maximum number of bytes that the node reads and discards from an oversized command, so that
/// the client receives an error and stays connected. This is Redis' limit for one value.
pub const REFUSED_BYTES_MAX: usize = 512 * 1024 * 1024;
/// The maximum line length of an inline command, as in Redis.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of commands in a transaction (MULTI/EXEC).
pub const TRANSACTION_COMMANDS_MAX: usize = 512 * 1024;
/// A transaction that writes is staged (logged in several entries) if it has more commands than
/// this.
pub const UNSTAGED_COMMANDS_MAX: usize = 64 * 1024;
/// The maximum number of arguments in a transaction. The event loop handles them without yielding.
pub const TRANSACTION_ARGS_MAX: usize = 5 * ARGS_MAX;
/// The maximum number of commands in a log entry. A revision must encode both the entry's index and
/// the command's position in the entry.
pub const ENTRY_COMMANDS_MAX: usize = 1 << 20;
/// The size at which a batch of writes is closed and becomes a log entry. A single larger command
/// produces a larger entry.
pub const ENTRY_BYTES_TARGET: usize = 1024 * 1024;
/// The maximum size of a log entry.
pub const ENTRY_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The maximum size of a script's writes, messages and reply. Effects that exceed one log entry are
/// logged in several entries.
pub const SCRIPT_EFFECTS_BYTES_MAX: usize = 512 * 1024 * 1024;
/// The number of logical databases (SELECT 0 to 15).
pub const DATABASES: u8 = 16;
/// The maximum number of decoded commands that can await replies on one connection. At this limit,
/// the node stops reading from the socket.
pub const PIPELINE_COMMANDS_MAX: usize = 16 * 1024;
/// The maximum size of the commands that can await replies on one connection. At this limit, the
/// node stops reading from the socket.
pub const PIPELINE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The minimum size of the pool for the requests and replies of all clients of a node.
pub const BUFFER_POOL_BYTES_MIN: usize = 2 * COMMAND_BYTES_MAX;
/// The maximum size of the buffer pool, which also applies to a node without a memory limit.
pub const BUFFER_POOL_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;
/// The size of unsent replies above which a connection's commands are paused, provided that the
/// buffers of all connections also exceed [`UNREAD_BYTES_EASY`]. The pause ends when the client
/// reads, or is assumed to read only after writing its whole pipeline.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;
/// The maximum size of a reply.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// If a node's buffer pool is smaller than this size, its client buffers may grow up to this size
/// by borrowing the part of the memory limit that the data does not use.
pub const UNREAD_BYTES_MAX: usize = OUTPUT_BYTES_MAX;
/// The total size of all buffers above which connections are paused for reading slowly. The
/// threshold is proportionally lower in a buffer pool that is smaller than the maximum.
pub const UNREAD_BYTES_EASY: usize = UNREAD_BYTES_MAX / 4;
/// How long a connection stays paused while its client reads nothing. After that, the node assumes
/// that the client reads only after writing its whole pipeline, as most clients do.
pub const UNREAD_PAUSE_MS_MAX: u64 = 250;
/// The size of the buffers that each connection is always allowed, regardless of the usage of other
/// connections.
pub const UNREAD_BYTES_FREE: usize = 64 * 1024;
/// How long a client can stop reading while its connection can neither buffer more commands nor
/// close. After that, the node closes the connection.
pub const UNREAD_STALL_MS_MAX: u64 = 30_000;
/// The maximum total size of the writes that other members have forwarded to a leader.
pub const PENDING_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The default limit for connections to a node.
pub const CONNECTIONS_MAX: usize = 10_000;
/// The maximum length of a node name. Names appear in lists, tables and paths.
pub const ID_BYTES_MAX: usize = 64;
/// The maximum number of voters in a Raft group.
pub const VOTERS_MAX: usize = 7;
/// The maximum number of members in a Raft group, including learners.
pub const MEMBERS_MAX: usize = 32;
/// The maximum number of shards in a cluster. Every node keeps a few statistics for each shard.
pub const SHARDS_MAX: usize = 128;
/// The maximum number of prefixes in all namespaces together, and in the list of caches.
pub const PREFIXES_MAX: usize = 256;
/// The maximum length of the prefix of a namespace or a cache.
pub const PREFIX_BYTES_MAX: usize = 128;
/// The maximum number of shard replicas on one node. Each replica uses threads, files and
/// connections.
pub const MACHINE_SHARDS_MAX: usize = 64;
/// The maximum size of an HTTP request's headers.
pub const HTTP_HEADER_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of bytes that the node reads and discards from a refused HTTP request, so
/// that the client still receives the response. This equals the size of the largest accepted
/// request.
pub const HTTP_LINGER_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// The maximum number of concurrent etcd API calls on a node. A watch stream counts as one call.
pub const ETCD_CALLS_MAX: usize = 64 * 1024;
/// The maximum number of concurrent etcd API calls on one connection.
pub const ETCD_CONNECTION_CALLS_MAX: usize = 4096;
/// The maximum number of concurrent etcd API calls on an unauthenticated connection.
pub const ETCD_STRANGER_CALLS_MAX: usize = 16;
/// The maximum size of an etcd API request from an unauthenticated client.
pub const ETCD_STRANGER_BYTES_MAX: usize = 8 * 1024;
/// The maximum size of an etcd API request that carries no value. This is enough for two
/// base64-encoded keys.
pub const ETCD_SMALL_REQUEST_BYTES_MAX: usize = 4 * KEY_BYTES_MAX;
/// The maximum size of an idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// The maximum size of the resume position that an import stores with each of its transactions.
pub const IMPORT_POSITION_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of keys that one connection can WATCH.
pub const WATCHES_MAX: usize = 64 * 1024;
/// The maximum size of a channel name or channel pattern.
pub const CHANNEL_BYTES_MAX: usize = KEY_BYTES_MAX;
/// The maximum number of stored ACL users.
pub const USERS_MAX: usize = 10_000;
/// The maximum length of a user or role name.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// The maximum size of a user's rules, including passwords.
pub const USER_BYTES_MAX: usize = 16 * 1024;
/// The maximum total size of all roles, counted as their names and keys plus 64 bytes per role and
/// per permission.
pub const ROLES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum total size of all function libraries, including their code and function metadata.
/// All libraries must fit into one FUNCTION RESTORE argument.
pub const LIBRARIES_BYTES_MAX: usize = VALUE_BYTES_MAX / 2;
/// The maximum length of a library or function name.
pub const FUNCTION_NAME_BYTES_MAX: usize = 1024;
/// The maximum number of conditions, or of operations per branch, in a transaction on versioned
/// keys, unless the setting `max-txn-ops` raises it (as in etcd).
pub const TXN_OPS_MAX: usize = 128;
/// The maximum total number of conditions and operations in a transaction on versioned keys,
/// including nested transactions. It grows in proportion to `max-txn-ops`.
pub const TXN_OPS_TOTAL_MAX: usize = 2048;
/// The highest value of `max-txn-ops`, and of the total that follows from that setting. Members
/// apply entries with this limit, so changing it requires a new cluster format.
pub const TXN_OPS_RAISED_MAX: usize = 128 * 1024;
/// The maximum nesting depth of transactions on versioned keys, counting the outermost transaction.
pub const TXN_DEPTH_MAX: usize = 12;
/// The minimum lease TTL in seconds, as in etcd. A lease must be able to outlast a leader election.
pub const LEASE_SECONDS_MIN: i64 = 2;
/// The maximum lease TTL in seconds, as in etcd.
pub const LEASE_SECONDS_MAX: i64 = 9_000_000_000;
/// The approximate maximum size of the keys and values that one revision deletes when a lease ends.
/// A larger lease cannot be revoked, and expires over several revisions.
pub const LEASE_END_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of milliseconds by which the clock for lease expiry advances in one step.
pub const LEASE_STEP_MS_MAX: i64 = 500;
/// The maximum total size of the documents that one JSON.MSET writes. The command holds all of them
/// in memory until it knows that no write fails.
pub const JSON_MSET_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// The maximum number of nested arrays and objects that JSON.RESP returns. The list of matches and
/// the innermost values take the remaining levels of [`NESTING_MAX`].
pub const JSON_RESP_DEPTH_MAX: usize = 30;
/// The maximum number of search indexes in one Raft group. A write checks each index.
pub const INDEXES_MAX: usize = 128;
/// The maximum number of search indexes that cover one key. A write copies its key for each index.
pub const INDEXES_PER_KEY_MAX: usize = 8;
/// The maximum total size of the arguments of FT.CREATE.
pub const INDEX_DEFINITION_BYTES_MAX: usize = 32 * 1024;
/// The maximum number of keys that FT.DROPINDEX with DD examines. One log entry deletes the keys.
pub const DROPPED_KEYS_MAX: usize = 1_000_000;
/// The maximum work of one FT.SEARCH, in records.
pub const SEARCH_RECORDS_MAX: u64 = 32 * 1024 * 1024;
/// The maximum nesting depth of RESP aggregates in replies that the client decodes.
pub const NESTING_MAX: usize = 32;

// In a reply, each transaction level nests a map and a list. A range and MULTI add four levels.
const _: () = assert!(2 * TXN_DEPTH_MAX + 4 < NESTING_MAX);
const _: () = assert!(JSON_RESP_DEPTH_MAX + 2 <= NESTING_MAX);
const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX < COMMAND_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX + ENTRY_BYTES_TARGET < ENTRY_BYTES_MAX);
const _: () =
    assert!(UNREAD_BYTES_FREE < OUTPUT_BYTES_PAUSE && OUTPUT_BYTES_PAUSE < OUTPUT_BYTES_MAX);
// A queue of messages may use half of the pool, and must hold the largest message.
const _: () = assert!(VALUE_BYTES_MAX + CHANNEL_BYTES_MAX < BUFFER_POOL_BYTES_MIN / 2);
const _: () =
    assert!(2 * VALUE_BYTES_MAX < UNREAD_BYTES_MAX && OUTPUT_BYTES_MAX <= UNREAD_BYTES_MAX);
