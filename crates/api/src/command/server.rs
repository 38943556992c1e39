//! Declares the server commands, most of which the front-end answers from the node's status.

use super::{CommandId as Id, Cost, Family, Flags, Format, Spec};

/// This family's rows of the command table.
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
            "Reports the memory usage of a key or of the node.",
            "subcommand key",
        )
        .sub(&["DOCTOR", "HELP", "STATS", "USAGE"]),
    Spec::new(Id::Slowlog, "SLOWLOG", -2, Family::Server)
        .doc(
            "2.2.12",
            "O(N) where N is the number of entries returned.",
            "Shows this node's log of slow commands.",
            "subcommand [argument ...]",
        )
        .sub(&["GET", "HELP", "LEN", "RESET"]),
    Spec::new(Id::Latency, "LATENCY", -2, Family::Server)
        .doc(
            "2.8.13",
            "Depends on the subcommand.",
            "Shows the latency that clients of this node have experienced.",
            "subcommand [argument ...]",
        )
        .sub(&["DOCTOR", "GRAPH", "HELP", "HISTOGRAM", "HISTORY", "LATEST", "RESET"]),
    Spec::new(Id::Hotkeys, "HOTKEYS", -2, Family::Server)
        .doc(
            "8.6.0",
            "O(1)",
            "Shows the keys that clients of this node access most often.",
            "subcommand [argument ...]",
        )
        .sub(&["HELP", "TOP"]),
    Spec::new(Id::Module, "MODULE", -2, Family::Server)
        .doc("4.0.0", "O(1)", "Reports that no modules are loaded.", "subcommand [argument ...]")
        .sub(&["HELP", "LIST"]),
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
        "Returns the address of the leader, as hraftd's Redis front-end does.",
        "",
    ),
    Spec::new(Id::Sentinel, "SENTINEL", -2, Family::Server)
        .flags(Flags::NO_MULTI)
        .flags(Flags::NO_SCRIPT)
        .doc(
            "2.8.4",
            "O(N) where N is the number of members.",
            "Returns the leader to clients of Redis Sentinel. Requires no ACL permission.",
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
            "Reports the topology to Redis Cluster clients. Requires cluster-mode.",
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
            "Equivalent to WAIT, which already counts only replicas that have fsynced the writes.",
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
            "Configures the RDB file that SYNC sends.",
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
            "Manages users and permissions for the whole cluster.",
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
            "Helps to test clients: SLEEP delays this connection, and ERROR and PROTOCOL return \
             the requested reply.",
            "subcommand [argument ...]",
        )
        .sub(&["ERROR", "HELP", "PROTOCOL", "SLEEP"]),
];
