//! Every limit in one place. Crossing one is a clear reply, never a crash and never unbounded
//! memory.
//!
//! These are cluster-wide: a follower must be able to apply what a leader admits, so they are
//! constants of the format, not settings.
//!
//! A new constant needs a line in `tests/limits/stated.py`, and a case that tests it at its size.

/// A key. Redis allows 512 MiB; nothing sane needs it, and keys are compared and copied often.
pub const KEY_BYTES_MAX: usize = 64 * 1024;
/// A value, and so one argument of a command. Redis: 512 MiB. An entry is replicated whole and must
/// fit into a log segment of 64 MiB.
pub const VALUE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Arguments of one command, its name included (Redis: 1 Mi).
pub const ARGS_MAX: usize = 1024 * 1024;
/// Bytes of one command with all its arguments, and of a transaction with its watched keys.
pub const COMMAND_BYTES_MAX: usize = 40 * 1024 * 1024;
/// Bytes of an oversized command that are read and discarded, so that the client gets an error and
/// keeps its connection. Redis accepts this many for one value.
pub const REFUSED_BYTES_MAX: usize = 512 * 1024 * 1024;
/// An inline command's line (as Redis).
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Commands of one transaction (MULTI/EXEC).
pub const TRANSACTION_COMMANDS_MAX: usize = 64 * 1024;
/// Commands of one log entry. A revision must hold both the entry's index and a command's position.
pub const ENTRY_COMMANDS_MAX: usize = 1 << 20;
/// Bytes of one log entry at which a batch is closed; a single larger command makes a larger entry.
pub const ENTRY_BYTES_TARGET: usize = 1024 * 1024;
/// Bytes of one log entry at the very most.
pub const ENTRY_BYTES_MAX: usize = 48 * 1024 * 1024;
/// Logical databases (SELECT 0..16).
pub const DATABASES: u8 = 16;
/// Commands of one connection that are decoded but not answered; beyond it the socket is not read.
pub const PIPELINE_COMMANDS_MAX: usize = 16 * 1024;
/// Bytes of unsent replies of one connection. Beyond this, if all connections together also have
/// more than [`UNREAD_BYTES_EASY`], its commands wait until the client reads, or turns out to read
/// only after it has written everything.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;
/// Bytes of one reply, with what is unsent before it; a larger one is refused.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Bytes of unread replies of all clients of a node; beyond it: Overloaded. It is no more than the
/// largest reply, because the machine's memory must hold it besides the data.
pub const UNREAD_BYTES_MAX: usize = OUTPUT_BYTES_MAX;
/// While all clients together leave no more than this unread, no command waits for a client to
/// read.
pub const UNREAD_BYTES_EASY: usize = UNREAD_BYTES_MAX / 4;
/// Milliseconds for which a paused client may read nothing. After that it is assumed to read only
/// when it has written its whole pipeline, as most clients do.
pub const UNREAD_PAUSE_MS_MAX: u64 = 250;
/// Bytes of unread replies that a connection may always have, however many the others hold.
pub const UNREAD_BYTES_FREE: usize = 64 * 1024;
/// Milliseconds for which a client may read nothing of a large reply while others are refused
/// because of it. Then its connection is closed.
pub const UNREAD_STALL_MS_MAX: u64 = 30_000;
/// Bytes of commands which a node holds unfinished, of all connections; beyond it: Overloaded.
pub const PENDING_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Connections of a node unless configured.
pub const CONNECTIONS_MAX: usize = 10_000;
/// The longest name of a node: names appear in lists, tables and paths.
pub const ID_BYTES_MAX: usize = 64;
/// Voters of a group.
pub const VOTERS_MAX: usize = 7;
/// Members of a group, learners included.
pub const MEMBERS_MAX: usize = 32;
/// Shards of a cluster. Every machine keeps a few figures of each.
pub const SHARDS_MAX: usize = 128;
/// Shards of which one machine has a member. Each has threads, files and connections there.
pub const MACHINE_SHARDS_MAX: usize = 64;
/// Bytes of an HTTP request's headers.
pub const HTTP_HEADER_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a refused HTTP request that are read and discarded, so that its answer is not lost.
/// This equals the largest request that is accepted.
pub const HTTP_LINGER_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// Calls of etcd's clients that a node serves at a time; a stream of watchers is one.
pub const ETCD_CALLS_MAX: usize = 64 * 1024;
/// Calls of etcd's API that one connection may have under way.
pub const ETCD_CONNECTION_CALLS_MAX: usize = 4096;
/// Calls of etcd's API that a connection may have under way before it has logged in.
pub const ETCD_STRANGER_CALLS_MAX: usize = 16;
/// Bytes of a request to etcd's API from a client that has not logged in.
pub const ETCD_STRANGER_BYTES_MAX: usize = 8 * 1024;
/// Bytes of a request to etcd's API that has no value: enough for two keys in base64.
pub const ETCD_SMALL_REQUEST_BYTES_MAX: usize = 4 * KEY_BYTES_MAX;
/// Bytes of an idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// Bytes of the position that an import stores with each of its blocks.
pub const IMPORT_POSITION_BYTES_MAX: usize = 64 * 1024;
/// Keys watched by one connection.
pub const WATCHES_MAX: usize = 64 * 1024;
/// Watchers of versioned keys on one node, and also their streams.
pub const WATCHERS_MAX: usize = 64 * 1024;
/// Bytes of the ranges of all those watchers.
pub const WATCHER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A channel's name, and a pattern of channels.
pub const CHANNEL_BYTES_MAX: usize = KEY_BYTES_MAX;
/// Channels and patterns of one subscriber.
pub const SUBSCRIPTIONS_MAX: usize = 256 * 1024;
/// Bytes of memory for the subscriptions of all clients of a node.
pub const SUBSCRIPTION_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of messages that may wait for one subscriber. Beyond it the subscriber is cut off, as in
/// Redis by default, unless only a single message waits.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of messages that may wait on a node for all its subscribers, each message counted once.
/// Beyond it, the subscriber with the most waiting is cut off.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Users with records (ACL SETUSER).
pub const USERS_MAX: usize = 10_000;
/// The name of a user or of a role.
pub const USER_NAME_BYTES_MAX: usize = 255;
/// A user's rules, passwords included.
pub const USER_BYTES_MAX: usize = 16 * 1024;
/// All roles together: their names and keys, and 64 bytes for each role and each permission.
pub const ROLES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// All libraries of functions together: their code, and what they register. FUNCTION RESTORE must
/// be able to take them as one value.
pub const LIBRARIES_BYTES_MAX: usize = VALUE_BYTES_MAX / 2;
/// The name of a library or of a function.
pub const FUNCTION_NAME_BYTES_MAX: usize = 1024;
/// Conditions, or operations of one branch, in a transaction on versioned keys (as etcd).
pub const TXN_OPS_MAX: usize = 128;
/// Conditions and operations of such a transaction with all that are nested in it.
pub const TXN_OPS_TOTAL_MAX: usize = 2048;
/// Levels of such transactions, the outermost included.
pub const TXN_DEPTH_MAX: usize = 12;
/// The shortest TTL of a lease, in seconds (as etcd): a holder must outlast an election.
pub const LEASE_SECONDS_MIN: i64 = 2;
/// The longest TTL of a lease, in seconds (as etcd).
pub const LEASE_SECONDS_MAX: i64 = 9_000_000_000;
/// About the most bytes of a lease's keys and values that one revision deletes. A larger lease
/// can't be revoked, and expires in several revisions.
pub const LEASE_END_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The longest step of the lease clock, in milliseconds.
pub const LEASE_STEP_MS_MAX: i64 = 500;
/// Nesting of RESP aggregates in replies that the client decodes.
pub const NESTING_MAX: usize = 32;

// Each level of a transaction is a map and a list in the reply; a range and MULTI add four.
const _: () = assert!(2 * TXN_DEPTH_MAX + 4 < NESTING_MAX);
const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX < COMMAND_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX + ENTRY_BYTES_TARGET < ENTRY_BYTES_MAX);
const _: () =
    assert!(UNREAD_BYTES_FREE < OUTPUT_BYTES_PAUSE && OUTPUT_BYTES_PAUSE < OUTPUT_BYTES_MAX);
const _: () =
    assert!(VALUE_BYTES_MAX < MESSAGE_BYTES_MAX && SUBSCRIBER_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () =
    assert!(2 * VALUE_BYTES_MAX < UNREAD_BYTES_MAX && OUTPUT_BYTES_MAX <= UNREAD_BYTES_MAX);
