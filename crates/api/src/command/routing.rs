//! Defines the columns of the command table that describe how a sharded cluster executes a command
//! (`docs/design/shards.md`).
//!
//! The router, the shard planner, the cross-slot counter and point-in-time recovery all read these
//! columns, so none of them keeps its own list of commands.

/// Determines which Raft groups execute a command, and how their replies are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    /// The front-end executes or translates the command, so no group receives it.
    None,
    /// The shard that owns the command's keys, which must have one scope. This is the default for a
    /// command that declares keys.
    Keys,
    /// Like `Keys`, for a write that affects each key independently. If all keys are cache keys in
    /// a namespace that is divided by hash slots, the router splits the command, or a transaction
    /// of such commands, among the shards that own the keys.
    CacheWrite,
    /// Each shard that owns some of the keys receives the command with only those keys. A divided
    /// write also counts as a `CacheWrite` in a transaction.
    Divided(Merge),
    /// Like `Keys`, but the destination can be in another database.
    KeysAndDatabase,
    /// Like `Keys`, but the command also reads keys whose names it builds from patterns.
    KeysAndPatterns,
    /// The shard that stores both of the databases that the command names.
    TwoDatabases,
    /// Every shard that can have matching keys in the selected database.
    Database(Merge),
    /// Every shard that can have keys of the hash slot in the first argument.
    Slot(Merge),
    /// The shard that owns the key prefixes of the search index that the command creates.
    NewIndex,
    /// The shard that has the search index in the first argument.
    Index,
    /// All shards.
    AllShards(Merge),
    /// All shards and the root group, which runs scripts without keys and stores the state of an
    /// import.
    AllGroups(Merge),
    /// The root group.
    Root,
    /// The root group, from which every shard then copies the changed users, functions or settings.
    Shared,
    /// Only a member sends the command, to its own group. The router refuses the command.
    OwnGroup,
}

/// How the router merges the replies of several groups into one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// All groups return the same reply, so the first reply is used.
    First,
    /// The sum of integers.
    Sum,
    /// The union of sets.
    Union,
    /// The element-wise logical AND of arrays of 0 and 1.
    And,
    /// The arrays are joined.
    Concatenate,
    /// The arrays are joined, and truncated to the count in the command's last argument.
    Truncate,
    /// Arrays with one value per key, which are arranged in the order of the client's keys.
    Values,
    /// The key of one shard, which is chosen at random in proportion to its number of keys.
    RandomKey,
    /// Each reply is a page of `SCAN`. The merged page continues at the lowest of the shards'
    /// cursors.
    Scan,
    /// Pages of `KV.LIST`, which are merged in byte order.
    Page,
}

/// Where a blocking command specifies its timeout. The router replaces that argument with the
/// remaining time when it resumes the command on another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The first argument, in seconds.
    FirstArgument,
    /// The last argument, in seconds.
    LastArgument,
    /// The value of the last BLOCK option before STREAMS, in milliseconds.
    BlockOption,
}
