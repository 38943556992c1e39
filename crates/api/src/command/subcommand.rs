//! Declares all subcommands, with their arity, flags and COMMAND DOCS texts.

use super::{CommandId as Id, Flags, Keys, Spec};

/// The description of one subcommand, such as CLIENT ID.
#[derive(Debug)]
pub struct Subcommand {
    /// The parent command, such as CLIENT.
    pub container: Id,
    /// The subcommand's name in upper case.
    pub name: &'static str,
    /// The number of arguments, including the names of the parent command and the subcommand. See
    /// [`Spec::arity`].
    pub arity: i32,
    /// The Redis version that introduced the subcommand, or the Quorate version if Redis has no
    /// such subcommand.
    pub since: &'static str,
    /// A short description for COMMAND DOCS.
    pub summary: &'static str,
    /// The argument syntax, in the notation of the Redis manual.
    pub syntax: &'static str,
    /// The subcommand's properties.
    pub flags: Flags,
    /// Specifies which arguments are keys.
    pub keys: Keys,
    /// How the subcommand accesses its keys. See [`Spec::uses`].
    pub uses: &'static [&'static str],
    /// The hints for clients that `COMMAND` shows.
    pub tips: &'static [&'static str],
}

const fn row(
    container: Id,
    name: &'static str,
    arity: i32,
    since: &'static str,
    syntax: &'static str,
    summary: &'static str,
) -> Subcommand {
    Subcommand {
        container,
        name,
        arity,
        since,
        summary,
        syntax,
        flags: Flags::NONE,
        keys: Keys::NONE,
        uses: &[],
        tips: &[],
    }
}

/// All subcommands. A `static`, because ACLs find a row's index by its address.
#[rustfmt::skip]
pub static SUBCOMMANDS: &[Subcommand] = &[
    row(Id::Acl, "CAT", -2, "6.0.0", "[category]", "Lists the ACL categories, or the commands in a category.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "DELUSER", -3, "6.0.0", "username [username ...]", "Deletes users, and closes their connections.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "DRYRUN", -4, "7.0.0", "username command [arg [arg ...]]", "Checks whether a user may execute a command, without executing it.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "GENPASS", -2, "6.0.0", "[bits]", "Returns a random password.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "GETUSER", 3, "6.0.0", "username", "Returns the rules of a user.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "HELP", 2, "6.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Acl, "LIST", 2, "6.0.0", "", "Returns all users in the form of ACL files.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "LOAD", 2, "6.0.0", "", "Not supported: users are stored in the cluster, not in an ACL file.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "LOG", -2, "6.0.0", "[count | RESET]", "Returns recent ACL denials on this node.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "SAVE", 2, "6.0.0", "", "Not supported: changes to users are persisted automatically.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "SETUSER", -3, "6.0.0", "username [rule [rule ...]]", "Creates a user, or changes its rules.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "USERS", 2, "6.0.0", "", "Returns the names of all users.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Acl, "WHOAMI", 2, "6.0.0", "", "Returns the name of the connection's user.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "CACHING", 3, "6.0.0", "<YES | NO>", "Controls whether the keys of the next command are tracked.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "CONSISTENCY", -2, "0.1.0", "[LINEARIZABLE | LEASE | STALE [max-ms]]", "Returns or sets the read consistency level of the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "GETNAME", 2, "2.6.9", "", "Returns the name of the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "GETREDIR", 2, "6.0.0", "", "Returns the ID of the client to which invalidations are redirected.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Client, "ID", 2, "5.0.0", "", "Returns the ID of the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "INFO", 2, "6.2.0", "", "Returns information about the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output"]),
    row(Id::Client, "KILL", -3, "2.4.0", "<ip:port | [ID client-id] [TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage]>", "Closes connections.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "LIST", -2, "2.4.0", "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]]", "Lists open connections.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output"]),
    row(Id::Client, "NO-EVICT", 3, "7.0.0", "<ON | OFF>", "Accepted for compatibility: clients are never evicted.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "NO-TOUCH", 3, "7.2.0", "<ON | OFF>", "Accepted for compatibility: reads still update the LRU and LFU statistics.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "PAUSE", -3, "3.0.0", "timeout [WRITE | ALL]", "Suspends command processing for the Redis clients of this node.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "REPLY", 3, "3.2.0", "<ON | OFF | SKIP>", "Controls whether the server replies to this connection's commands.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "SETINFO", 4, "7.2.0", "<LIB-NAME libname | LIB-VER libver>", "Sets the name or version of the client library.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "SETNAME", 3, "2.6.9", "connection-name", "Sets the name of the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "TRACKING", -3, "6.0.0", "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]", "Enables or disables invalidation messages for client-side caching.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "TRACKINGINFO", 2, "6.2.0", "", "Returns the client-side caching settings of the connection.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "UNBLOCK", -3, "5.0.0", "client-id [TIMEOUT | ERROR]", "Unblocks a client that is waiting in a blocking command.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Client, "UNPAUSE", 2, "6.2.0", "", "Ends CLIENT PAUSE.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Cluster, "COUNTKEYSINSLOT", 3, "3.0.0", "slot", "Returns the number of keys in a hash slot of the selected database."),
    row(Id::Cluster, "GETKEYSINSLOT", 4, "3.0.0", "slot count", "Returns keys of the selected database that are in a hash slot.").tips(&["nondeterministic_output"]),
    row(Id::Cluster, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Cluster, "INFO", 2, "3.0.0", "", "Returns the state of the cluster, as this node sees it.").flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Cluster, "KEYSLOT", 3, "3.0.0", "key", "Returns the hash slot of a key.").flags(Flags::ANYTIME),
    row(Id::Cluster, "MYID", 2, "3.0.0", "", "Returns the id of this node.").flags(Flags::ANYTIME),
    row(Id::Cluster, "NODES", 2, "3.0.0", "", "Returns the cluster configuration, with one line per member.").flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Cluster, "REPLICAS", 3, "5.0.0", "node-id", "Returns the lines of CLUSTER NODES for the followers of a leader.").flags(Flags::ADMIN).flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Cluster, "SHARDS", 2, "7.0.0", "", "Returns the shards with their slots and nodes.").flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Cluster, "SLAVES", 3, "3.0.0", "node-id", "The same as REPLICAS.").flags(Flags::ADMIN).flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Cluster, "SLOTS", 2, "3.0.0", "", "Returns the mapping of slots to nodes, omitting unreachable followers.").flags(Flags::ANYTIME).tips(&["nondeterministic_output"]),
    row(Id::Command, "COUNT", 2, "2.8.13", "", "Returns the number of commands.").flags(Flags::ANYTIME),
    row(Id::Command, "DOCS", -2, "7.0.0", "[command-name [command-name ...]]", "Returns the documentation of commands.").flags(Flags::ANYTIME).tips(&["nondeterministic_output_order"]),
    row(Id::Command, "GETKEYS", -3, "2.8.13", "command [arg [arg ...]]", "Returns the keys of a full command.").flags(Flags::ANYTIME),
    row(Id::Command, "GETKEYSANDFLAGS", -3, "7.0.0", "command [arg [arg ...]]", "Returns the keys of a full command and how it uses them.").flags(Flags::ANYTIME),
    row(Id::Command, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Command, "INFO", -2, "2.8.13", "[command-name [command-name ...]]", "Returns arity, flags and keys of commands.").flags(Flags::ANYTIME).tips(&["nondeterministic_output_order"]),
    row(Id::Command, "LIST", -2, "7.0.0", "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]", "Returns the names of commands.").flags(Flags::ANYTIME).tips(&["nondeterministic_output_order"]),
    row(Id::Config, "GET", -3, "2.0.0", "parameter [parameter ...]", "Returns the values of settings.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Config, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Config, "RESETSTAT", 2, "2.0.0", "", "Sets the counters of INFO to zero.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Config, "REWRITE", 2, "2.8.0", "", "Not supported: a node never writes its configuration file.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Config, "SET", -4, "2.0.0", "parameter value [parameter value ...]", "Changes settings: most for this node until it restarts, some for all nodes.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    row(Id::Function, "DELETE", 3, "7.0.0", "library-name", "Removes a library and its functions.").flags(Flags::WRITE).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    row(Id::Function, "DUMP", 2, "7.0.0", "", "Returns all libraries as a payload for FUNCTION RESTORE.").flags(Flags::NO_SCRIPT),
    row(Id::Function, "FLUSH", -2, "7.0.0", "[ASYNC | SYNC]", "Removes all libraries.").flags(Flags::WRITE).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    row(Id::Function, "HELP", 2, "7.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Function, "KILL", 2, "7.0.0", "", "Terminates the running function and discards its writes.").flags(Flags::NO_SCRIPT).flags(Flags::ALLOW_BUSY).tips(&["request_policy:all_shards", "response_policy:one_succeeded"]),
    row(Id::Function, "LIST", -2, "7.0.0", "[LIBRARYNAME library-name-pattern] [WITHCODE]", "Returns the libraries and their functions.").flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output_order"]),
    row(Id::Function, "LOAD", -3, "7.0.0", "[REPLACE] function-code", "Adds a library, for FCALL on any node.").flags(Flags::WRITE).flags(Flags::DENYOOM).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    row(Id::Function, "RESTORE", -3, "7.0.0", "serialized-value [FLUSH | APPEND | REPLACE]", "Adds the libraries in a payload of FUNCTION DUMP.").flags(Flags::WRITE).flags(Flags::DENYOOM).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    row(Id::Function, "STATS", 2, "7.0.0", "", "Returns the function running on this node, and the number of libraries and functions.").flags(Flags::NO_SCRIPT).flags(Flags::ALLOW_BUSY).tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    row(Id::Hotkeys, "HELP", 2, "8.6.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Hotkeys, "TOP", -2, "0.3.0", "[count]", "Returns the keys that were used most often in the last 30 to 60 seconds, with estimates of how often.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Import, "CACHES", 2, "0.6.0", "", "Returns the database and the prefix of each entry in the cache list, whose keys could be evicted during an import.").flags(Flags::ADMIN).flags(Flags::NO_SCRIPT),
    row(Id::Import, "END", 2, "0.3.0", "", "Ends the current import and resumes key expiration. Keeps the imported data.").flags(Flags::ADMIN).flags(Flags::WRITE).flags(Flags::NO_SCRIPT),
    row(Id::Import, "HELP", 2, "0.3.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Import, "STATUS", 2, "0.3.0", "", "Returns the last step and position of the current import, and whether key expiration is suspended.").flags(Flags::ADMIN).flags(Flags::NO_SCRIPT),
    row(Id::Import, "STEP", -5, "0.3.0", "previous step position [HOLD]", "Records import progress. A transaction that contains this command runs only if the last recorded step equals `previous`.").flags(Flags::ADMIN).flags(Flags::WRITE).flags(Flags::NO_SCRIPT),
    row(Id::Latency, "DOCTOR", 2, "2.8.13", "", "Returns a human-readable latency analysis.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Latency, "GRAPH", 3, "2.8.13", "event", "Returns a graph of the latency spikes of an event.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Latency, "HELP", 2, "2.8.13", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Latency, "HISTOGRAM", -2, "7.0.0", "[command [command ...]]", "Returns a cumulative latency histogram for each command, with power-of-two buckets in microseconds.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Latency, "HISTORY", 3, "2.8.13", "event", "Returns the timestamps and durations, in milliseconds, of an event's recent latency spikes.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Latency, "LATEST", 2, "2.8.13", "", "Returns the last and the worst spike of each event.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"]),
    row(Id::Latency, "RESET", -2, "2.8.13", "[event [event ...]]", "Clears the recorded latency spikes.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:agg_sum"]),
    row(Id::Memory, "DOCTOR", 2, "4.0.0", "", "Returns a human-readable report of this node's memory problems.").flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    row(Id::Memory, "HELP", 2, "4.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Memory, "STATS", 2, "4.0.0", "", "Returns memory statistics for this node.").flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
    row(Id::Memory, "USAGE", -3, "4.0.0", "key [SAMPLES count]", "Estimates the memory usage of a key and its value, in bytes.").flags(Flags::READ).keyed(2, &["RO"]),
    row(Id::Module, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Module, "LIST", 2, "4.0.0", "", "Reports the built-in JSON and search commands as modules.").flags(Flags::ADMIN).flags(Flags::NO_SCRIPT).tips(&["nondeterministic_output_order"]),
    row(Id::Object, "ENCODING", 3, "2.2.3", "key", "Returns the internal encoding of a value.").flags(Flags::READ).keyed(2, &["RO"]).tips(&["nondeterministic_output"]),
    row(Id::Object, "FREQ", 3, "4.0.0", "key", "Returns the access frequency of a key.").flags(Flags::READ).keyed(2, &["RO"]).tips(&["nondeterministic_output"]),
    row(Id::Object, "HELP", 2, "6.2.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Object, "IDLETIME", 3, "2.2.3", "key", "Returns the seconds since a key was last used; 0 unless an LRU eviction policy is set.").flags(Flags::READ).keyed(2, &["RO"]).tips(&["nondeterministic_output"]),
    row(Id::Object, "REFCOUNT", 3, "2.2.3", "key", "Returns the reference count of a value.").flags(Flags::READ).keyed(2, &["RO"]).tips(&["nondeterministic_output"]),
    row(Id::Pubsub, "CHANNELS", -2, "2.8.0", "[pattern]", "Returns the channels that have subscribers on any node.").flags(Flags::PUBSUB).flags(Flags::ANYTIME),
    row(Id::Pubsub, "HELP", 2, "6.2.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Pubsub, "NUMPAT", 2, "2.8.0", "", "Returns the number of different patterns with subscribers on any node.").flags(Flags::PUBSUB).flags(Flags::ANYTIME),
    row(Id::Pubsub, "NUMSUB", -2, "2.8.0", "[channel [channel ...]]", "Returns how many subscribers channels have on all nodes.").flags(Flags::PUBSUB).flags(Flags::ANYTIME),
    row(Id::Pubsub, "SHARDCHANNELS", -2, "7.0.0", "[pattern]", "Returns the shard channels that have subscribers on any node.").flags(Flags::PUBSUB).flags(Flags::ANYTIME),
    row(Id::Pubsub, "SHARDNUMSUB", -2, "7.0.0", "[shardchannel [shardchannel ...]]", "Returns how many subscribers shard channels have on all nodes.").flags(Flags::PUBSUB).flags(Flags::ANYTIME),
    row(Id::Script, "EXISTS", -3, "2.6.0", "sha1 [sha1 ...]", "Checks whether scripts with these SHA1 digests are cached.").flags(Flags::NO_SCRIPT).tips(&["request_policy:all_shards", "response_policy:agg_logical_and"]),
    row(Id::Script, "FLUSH", -2, "2.6.0", "[ASYNC | SYNC]", "Removes all scripts from the script cache.").flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    row(Id::Script, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Script, "KILL", 2, "2.6.0", "", "Terminates the running script and discards its writes.").flags(Flags::NO_SCRIPT).flags(Flags::ALLOW_BUSY).tips(&["request_policy:all_shards", "response_policy:one_succeeded"]),
    row(Id::Script, "LOAD", 3, "2.6.0", "script", "Caches a script for EVALSHA on any node.").flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    row(Id::Sentinel, "CKQUORUM", 3, "2.8.4", "master-name", "Checks whether this node can reach enough voters to elect a leader.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "GET-MASTER-ADDR-BY-NAME", 3, "2.8.4", "master-name", "Returns the host and the port of the leader.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "HELP", 2, "6.2.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Sentinel, "MASTER", 3, "2.8.4", "master-name", "Returns the state of the leader.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "MASTERS", 2, "2.8.4", "", "Returns a list with the state of the leader.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "MYID", 2, "6.2.0", "", "Returns the id of this node.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "REPLICAS", 3, "5.0.0", "master-name", "Returns all members except the leader.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "SENTINELS", 3, "2.8.4", "master-name", "Returns the members other than this node.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Sentinel, "SLAVES", 3, "2.8.0", "master-name", "The same as REPLICAS.").flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT),
    row(Id::Slowlog, "GET", -2, "2.2.12", "[count]", "Returns the newest slow commands.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "nondeterministic_output"]),
    row(Id::Slowlog, "HELP", 2, "6.2.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Slowlog, "LEN", 2, "2.2.12", "", "Returns the number of entries in the slow log.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"]),
    row(Id::Slowlog, "RESET", 2, "2.2.12", "", "Clears the slow log.").flags(Flags::ADMIN).flags(Flags::ANYTIME).flags(Flags::NO_SCRIPT).tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    row(Id::Xgroup, "CREATE", -5, "5.0.0", "key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]", "Creates a consumer group.").flags(Flags::WRITE).flags(Flags::DENYOOM).keyed(2, &["RW insert"]),
    row(Id::Xgroup, "CREATECONSUMER", 5, "6.2.0", "key group consumer", "Creates a consumer in a group.").flags(Flags::WRITE).flags(Flags::DENYOOM).keyed(2, &["RW insert"]),
    row(Id::Xgroup, "DELCONSUMER", 5, "5.0.0", "key group consumer", "Deletes a consumer from a group, and returns how many entries were pending for it.").flags(Flags::WRITE).keyed(2, &["RW delete"]),
    row(Id::Xgroup, "DESTROY", 4, "5.0.0", "key group", "Deletes a consumer group.").flags(Flags::WRITE).keyed(2, &["RW delete"]),
    row(Id::Xgroup, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Xgroup, "SETID", -5, "5.0.0", "key group <id | $> [ENTRIESREAD entries-read]", "Sets the last ID that was delivered to a group.").flags(Flags::WRITE).keyed(2, &["RW update"]),
    row(Id::Xinfo, "CONSUMERS", 4, "5.0.0", "key group", "Returns the consumers of a group.").flags(Flags::READ).keyed(2, &["RO access"]).tips(&["nondeterministic_output"]),
    row(Id::Xinfo, "GROUPS", 3, "5.0.0", "key", "Returns the groups of a stream.").flags(Flags::READ).keyed(2, &["RO access"]),
    row(Id::Xinfo, "HELP", 2, "5.0.0", "", "Returns helpful text about the subcommands.").flags(Flags::ANYTIME),
    row(Id::Xinfo, "STREAM", -3, "5.0.0", "key [FULL [COUNT count]]", "Returns information about a stream.").flags(Flags::READ).keyed(2, &["RO access"]),
];

impl Subcommand {
    const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// Declares a single key at `position`.
    const fn keyed(mut self, position: i32, uses: &'static [&'static str]) -> Self {
        self.keys = Keys { first: position, last: position, step: 1, ..Keys::NONE };
        self.uses = uses;
        self
    }

    const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    /// The name as ACL rules write it, such as `client|id`.
    pub fn full_name(&self) -> String {
        let container = super::spec(self.container).name;
        format!("{container}|{}", self.name).to_ascii_lowercase()
    }
}

/// The subcommands of `container`.
pub fn of(container: Id) -> impl Iterator<Item = &'static Subcommand> {
    SUBCOMMANDS.iter().filter(move |row| row.container == container)
}

/// Returns true for a container command, which requires a subcommand and is described by the rows
/// of its subcommands.
pub fn is_container(spec: &Spec) -> bool {
    spec.arity == -2 && of(spec.id).next().is_some()
}

/// Looks up the subcommand `name` of `container`, ignoring case.
pub fn find(container: Id, name: &[u8]) -> Option<&'static Subcommand> {
    of(container).find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subcommand_rows_match_the_command_table() {
        for spec in crate::command::all().filter(|spec| spec.id != Id::Debug) {
            let rows: Vec<&str> = of(spec.id).map(|row| row.name).collect();
            assert_eq!(rows, spec.subcommands, "{}", spec.name);
        }
    }
}
