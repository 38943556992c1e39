//! The server; executed by the front-end from the node's status.

use super::{CommandId as Id, Cost, Family, Flags, Format, Spec};

/// The rows.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::new(Id::Time, "TIME", 1, Family::Server)
        .fast()
        .flags(Flags::ANYTIME)
        .tips(&["nondeterministic_output"])
        .doc("2.6.0", "O(1)", "Returns the server time.", ""),
    Spec::new(Id::Command, "COMMAND", -1, Family::Server)
        .flags(Flags::ANYTIME)
        .tips(&["nondeterministic_output_order"])
        .category("connection")
        .doc(
            "2.8.13",
            "O(N) where N is the number of commands.",
            "Returns detailed information about commands.",
            "[subcommand [argument ...]]",
        )
        .sub(&["COUNT", "DOCS", "GETKEYS", "GETKEYSANDFLAGS", "HELP", "INFO", "LIST"]),
    Spec::new(Id::Config, "CONFIG", -2, Family::Server)
        .flags(Flags::ADMIN)
        .doc(
            "2.0.0",
            "O(N) where N is the number of settings.",
            "Reads and changes settings of this node.",
            "subcommand [argument ...]",
        )
        .sub(&["GET", "HELP", "RESETSTAT", "REWRITE", "SET"]),
    Spec::new(Id::Info, "INFO", -1, Family::Server)
        .flags(Flags::ANYTIME)
        .flags(Flags::DANGEROUS)
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .doc(
            "1.0.0",
            "O(1)",
            "Returns information and statistics about the server.",
            "[section [section ...]]",
        ),
    Spec::data(Id::Memory, "MEMORY", -2, Family::Server, Format(2), Cost::ByElements)
        .read()
        .keys(2, 2, 1)
        .uses(&["RO"])
        .doc(
            "4.0.0",
            "O(1)",
            "Returns how much memory a value or the node takes.",
            "subcommand key",
        )
        .sub(&["DOCTOR", "HELP", "STATS", "USAGE"]),
    Spec::new(Id::Slowlog, "SLOWLOG", -2, Family::Server)
        .doc(
            "2.2.12",
            "O(N) where N is the number of entries returned.",
            "Shows the commands for which clients of this node have waited long.",
            "subcommand [argument ...]",
        )
        .sub(&["GET", "HELP", "LEN", "RESET"]),
    Spec::new(Id::Latency, "LATENCY", -2, Family::Server)
        .doc(
            "2.8.13",
            "Depends on the subcommand.",
            "Shows how long clients of this node have waited.",
            "subcommand [argument ...]",
        )
        .sub(&["DOCTOR", "GRAPH", "HELP", "HISTOGRAM", "HISTORY", "LATEST", "RESET"]),
    Spec::new(Id::Hotkeys, "HOTKEYS", -2, Family::Server)
        .doc(
            "8.6.0",
            "O(1)",
            "Shows the keys that clients of this node name most often.",
            "subcommand [argument ...]",
        )
        .sub(&["HELP", "TOP"]),
    Spec::new(Id::Monitor, "MONITOR", 1, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::ANYTIME)
        .flags(Flags::NO_SCRIPT)
        .doc("1.0.0", "O(1)", "Shows the commands that Redis clients send to this node.", ""),
    Spec::new(Id::Role, "ROLE", 1, Family::Server)
        .fast()
        .flags(Flags::ANYTIME)
        .flags(Flags::NO_SCRIPT)
        .flags(Flags::DANGEROUS)
        .flags(Flags::ADMIN_CATEGORY)
        .doc("2.8.12", "O(1)", "Returns the replication role.", ""),
    Spec::new(Id::Leader, "LEADER", 1, Family::Server).fast().flags(Flags::ANYTIME).doc(
        "0.1.0",
        "O(1)",
        "Returns the address of the leader, as hraftd's Redis front does.",
        "",
    ),
    Spec::new(Id::Sentinel, "SENTINEL", -2, Family::Server)
        .flags(Flags::NO_MULTI)
        .flags(Flags::NO_SCRIPT)
        .doc(
            "2.8.4",
            "O(N) where N is the number of members.",
            "Returns the leader to clients of Redis Sentinel. Every user may ask.",
            "subcommand [argument ...]",
        )
        .sub(&[
            "CKQUORUM",
            "GET-MASTER-ADDR-BY-NAME",
            "HELP",
            "MASTER",
            "MASTERS",
            "MYID",
            "REPLICAS",
            "SENTINELS",
            "SLAVES",
        ]),
    Spec::new(Id::Cluster, "CLUSTER", -2, Family::Server)
        .doc(
            "3.0.0",
            "Depends on the subcommand.",
            "With the setting cluster-mode: shows the nodes to clients of Redis Cluster.",
            "subcommand [argument ...]",
        )
        .sub(&[
            "COUNTKEYSINSLOT",
            "GETKEYSINSLOT",
            "HELP",
            "INFO",
            "KEYSLOT",
            "MYID",
            "NODES",
            "REPLICAS",
            "SHARDS",
            "SLAVES",
            "SLOTS",
        ]),
    Spec::new(Id::Wait, "WAIT", 3, Family::Server)
        .flags(Flags::NO_SCRIPT)
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .category("connection")
        .doc(
            "3.0.0",
            "O(1)",
            "Blocks until the connection's writes are on the given number of replicas.",
            "numreplicas timeout",
        ),
    Spec::new(Id::Waitaof, "WAITAOF", 4, Family::Server)
        .flags(Flags::NO_SCRIPT)
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .category("connection")
        .doc(
            "7.2.0",
            "O(1)",
            "The same as WAIT, because a replica counts when it has synced the writes to its log.",
            "numlocal numreplicas timeout",
        ),
    Spec::new(Id::Replconf, "REPLCONF", -1, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::ANYTIME)
        .flags(Flags::NO_SCRIPT)
        .flags(Flags::ALLOW_BUSY)
        .doc(
            "3.0.0",
            "O(1)",
            "Says which RDB file SYNC is to send.",
            "[CAPA capability] [RDB-ONLY flag] [RDB-FILTER-ONLY FUNCTIONS] [FOR server] [CONSISTENCY level]",
        ),
    Spec::new(Id::Sync, "SYNC", 1, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::NO_MULTI)
        .flags(Flags::NO_SCRIPT)
        .doc(
            "1.0.0",
            "O(N) where N is the size of the data.",
            "Sends all data as an RDB file, and closes the connection.",
            "",
        ),
    Spec::new(Id::Acl, "ACL", -2, Family::Server)
        .flags(Flags::NO_MULTI)
        .doc(
            "6.0.0",
            "Depends on the subcommand.",
            "Says who may do what, on all nodes at once.",
            "subcommand [argument ...]",
        )
        .sub(&[
            "CAT", "DELUSER", "DRYRUN", "GENPASS", "GETUSER", "HELP", "LIST", "LOAD", "LOG", "SAVE",
            "SETUSER", "USERS", "WHOAMI",
        ]),
    Spec::new(Id::Debug, "DEBUG", -2, Family::Server)
        .flags(Flags::ADMIN)
        .flags(Flags::ANYTIME)
        .flags(Flags::NO_SCRIPT)
        .doc(
            "1.0.0",
            "Depends on the subcommand.",
            "For tests of clients: SLEEP delays this connection, ERROR and PROTOCOL send the reply \
             that is asked for.",
            "subcommand [argument ...]",
        )
        .sub(&["ERROR", "HELP", "PROTOCOL", "SLEEP"]),
];
