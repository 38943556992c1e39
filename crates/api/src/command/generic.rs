//! Declares the commands that operate on keys of any type or on whole databases.

use super::{CommandId as Id, Cost, Family, Flags, Format, Merge, Routing, Spec};

/// The first cluster format with collections, and therefore with SORT.
const SORTING: u64 = 2;
const SORT_COMPLEXITY: &str = "O(N+M*log(M)) where N is the number of elements, and M the number of elements returned; BY \
     and GET look up a key for each element.";

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Del, "DEL", -2, Family::Generic, Format(1), Cost::ByArguments)
        .write()
        .keys(1, -1, 1)
        .uses(&["RM delete"])
        .tips(&["request_policy:multi_shard", "response_policy:agg_sum"])
        .routing(Routing::Divided(Merge::Sum))
        .doc(
            "1.0.0",
            "O(N) where N is the number of keys.",
            "Deletes one or more keys.",
            "key [key ...]",
        ),
    Spec::data(Id::Unlink, "UNLINK", -2, Family::Generic, Format(1), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, -1, 1)
        .uses(&["RM delete"])
        .tips(&["request_policy:multi_shard", "response_policy:agg_sum"])
        .routing(Routing::Divided(Merge::Sum))
        .doc(
            "4.0.0",
            "O(1) for each key removed.",
            "Deletes one or more keys; large values are reclaimed later.",
            "key [key ...]",
        ),
    Spec::data(Id::Exists, "EXISTS", -2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, -1, 1)
        .uses(&["RO"])
        .tips(&["request_policy:multi_shard", "response_policy:agg_sum"])
        .routing(Routing::Divided(Merge::Sum))
        .doc(
            "1.0.0",
            "O(N) where N is the number of keys to check.",
            "Determines whether one or more keys exist.",
            "key [key ...]",
        ),
    Spec::data(Id::Type, "TYPE", 2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("1.0.0", "O(1)", "Determines the type of value stored at a key.", "key"),
    Spec::data(Id::Touch, "TOUCH", -2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, -1, 1)
        .uses(&["RO"])
        .tips(&["request_policy:multi_shard", "response_policy:agg_sum"])
        .routing(Routing::Divided(Merge::Sum))
        .doc(
            "3.2.1",
            "O(N) where N is the number of keys.",
            "Returns the number of existing keys out of those specified.",
            "key [key ...]",
        ),
    Spec::data(Id::Expire, "EXPIRE", -3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .routing(Routing::CacheWrite)
        .doc(
            "1.0.0",
            "O(1)",
            "Sets the expiration time of a key in seconds.",
            "key seconds [NX | XX | GT | LT]",
        ),
    Spec::data(Id::Pexpire, "PEXPIRE", -3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .routing(Routing::CacheWrite)
        .doc(
            "2.6.0",
            "O(1)",
            "Sets the expiration time of a key in milliseconds.",
            "key milliseconds [NX | XX | GT | LT]",
        ),
    Spec::data(Id::Expireat, "EXPIREAT", -3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "1.2.0",
            "O(1)",
            "Sets the expiration time of a key to a Unix timestamp.",
            "key unix-time-seconds [NX | XX | GT | LT]",
        ),
    Spec::data(Id::Pexpireat, "PEXPIREAT", -3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "2.6.0",
            "O(1)",
            "Sets the expiration time of a key to a Unix milliseconds timestamp.",
            "key unix-time-milliseconds [NX | XX | GT | LT]",
        ),
    Spec::data(Id::Ttl, "TTL", 2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc("1.0.0", "O(1)", "Returns the expiration time in seconds of a key.", "key"),
    Spec::data(Id::Pttl, "PTTL", 2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc("2.6.0", "O(1)", "Returns the expiration time in milliseconds of a key.", "key"),
    Spec::data(Id::Expiretime, "EXPIRETIME", 2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("7.0.0", "O(1)", "Returns the expiration time of a key as a Unix timestamp.", "key"),
    Spec::data(Id::Pexpiretime, "PEXPIRETIME", 2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "O(1)",
            "Returns the expiration time of a key as a Unix milliseconds timestamp.",
            "key",
        ),
    Spec::data(Id::Persist, "PERSIST", 2, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc("2.2.0", "O(1)", "Removes the expiration time of a key.", "key"),
    Spec::data(Id::Rename, "RENAME", 3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .renames()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "OW update"])
        .doc("1.0.0", "O(1)", "Renames a key and overwrites the destination.", "key newkey"),
    Spec::data(Id::Renamenx, "RENAMENX", 3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .renames()
        .fast()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "OW insert"])
        .doc(
            "1.0.0",
            "O(1)",
            "Renames a key only when the target key name doesn't exist.",
            "key newkey",
        ),
    Spec::data(Id::Copy, "COPY", -3, Family::Generic, Format(1), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 2, 1)
        .uses(&["RO access", "OW update"])
        .routing(Routing::KeysAndDatabase)
        .doc(
            "6.2.0",
            "O(N) where N is the size of the value.",
            "Copies the value of a key to a new key.",
            "source destination [DB destination-db] [REPLACE]",
        ),
    Spec::data(Id::Move, "MOVE", 3, Family::Generic, Format(1), Cost::ByValues)
        .write()
        .renames()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .routing(Routing::KeysAndDatabase)
        .doc("1.0.0", "O(1)", "Moves a key to another database.", "key db"),
    Spec::data(Id::Keys, "KEYS", 2, Family::Generic, Format(1), Cost::ByElements)
        .read()
        .flags(Flags::DANGEROUS)
        .tips(&["request_policy:all_shards", "nondeterministic_output_order"])
        .routing(Routing::Database(Merge::Concatenate))
        .doc(
            "1.0.0",
            "O(N) where N is the number of keys in the database.",
            "Returns all key names that match a pattern.",
            "pattern",
        ),
    Spec::data(Id::Scan, "SCAN", -2, Family::Generic, Format(1), Cost::ByElements)
        .read()
        .tips(&["nondeterministic_output", "request_policy:special"])
        .routing(Routing::Database(Merge::Scan))
        .doc(
            "2.8.0",
            "O(1) for every call; O(N) for a complete iteration.",
            "Iterates over the key names in the database.",
            "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        ),
    Spec::data(Id::Randomkey, "RANDOMKEY", 1, Family::Generic, Format(1), Cost::ByElements)
        .read()
        .flags(Flags::RANDOM)
        .tips(&["request_policy:all_shards", "nondeterministic_output"])
        .routing(Routing::Database(Merge::RandomKey))
        .doc("1.0.0", "O(1)", "Returns a random key name from the database.", ""),
    Spec::data(Id::Dbsize, "DBSIZE", 1, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"])
        .routing(Routing::Database(Merge::Sum))
        .doc("1.0.0", "O(1)", "Returns the number of keys in the database.", ""),
    Spec::data(Id::Flushdb, "FLUSHDB", -1, Family::Generic, Format(1), Cost::ByArguments)
        .write()
        .flags(Flags::DANGEROUS)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .routing(Routing::Database(Merge::First))
        .doc(
            "1.0.0",
            "O(1); the space is reclaimed later.",
            "Removes all keys from the current database.",
            "[ASYNC | SYNC]",
        ),
    Spec::data(Id::Flushall, "FLUSHALL", -1, Family::Generic, Format(1), Cost::ByArguments)
        .write()
        .flags(Flags::DANGEROUS)
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .routing(Routing::AllShards(Merge::First))
        .doc(
            "1.0.0",
            "O(1); the space is reclaimed later.",
            "Removes all keys from all databases.",
            "[ASYNC | SYNC]",
        ),
    Spec::data(Id::Swapdb, "SWAPDB", 3, Family::Generic, Format(1), Cost::ByArguments)
        .write()
        .renames()
        .fast()
        .flags(Flags::DANGEROUS)
        .routing(Routing::TwoDatabases)
        .doc("4.0.0", "O(1)", "Swaps two databases.", "index1 index2"),
    Spec::data(Id::Import, "IMPORT", -2, Family::Generic, Format(3), Cost::ByValues)
        .write()
        .translated()
        .flags(Flags::ADMIN)
        .flags(Flags::NO_SCRIPT)
        .doc(
            "0.3.0",
            "O(1)",
            "Stores the progress of an import and suspends key expiration during it.",
            "subcommand [argument ...]",
        )
        .sub(&["CACHES", "END", "HELP", "STATUS", "STEP"]),
    Spec::data(Id::Object, "OBJECT", -2, Family::Generic, Format(1), Cost::ByArguments)
        .read()
        .keys(2, 2, 1)
        .doc("2.2.3", "O(1)", "Inspects the stored value of a key.", "subcommand key")
        .sub(&["ENCODING", "FREQ", "HELP", "IDLETIME", "REFCOUNT"]),
    Spec::data(Id::Dump, "DUMP", 2, Family::Generic, Format(1), Cost::ByElements)
        .read()
        .translated()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "2.6.0",
            "O(N) where N is the length of the value.",
            "Serializes a value for RESTORE in Quorate or Redis.",
            "key",
        ),
    Spec::data(Id::Restore, "RESTORE", -4, Family::Generic, Format(1), Cost::ByArguments)
        .grow()
        .translated()
        .flags(Flags::DANGEROUS)
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .doc(
            "2.6.0",
            "O(N) where N is the length of the value.",
            "Creates a key from a DUMP payload of Quorate or Redis.",
            "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        ),
    Spec::data(
        Id::RestorePiece,
        "RESTORE-PIECE",
        -6,
        Family::Generic,
        Format(3),
        Cost::ByArguments,
    )
    .grow()
    .flags(Flags::DANGEROUS)
    .keys(1, 1, 1)
    .uses(&["RW update"])
    .doc(
        "0.3.0",
        "O(N) where N is the number of elements.",
        "Writes one chunk of a collection. Used by `quorate import`.",
        "key unix-time-milliseconds <REPLACE | APPEND> type element [element ...]",
    ),
    Spec::data(Id::Sort, "SORT", -2, Family::Generic, Format(SORTING), Cost::ByElements)
        .grow()
        .copies()
        .seeks()
        .keys(1, 1, 1)
        .stored_key(2)
        .uses(&["RO access", "OW update"])
        .category("set sortedset list")
        .flags(Flags::DANGEROUS)
        .routing(Routing::KeysAndPatterns)
        .doc(
            "1.0.0",
            SORT_COMPLEXITY,
            "Sorts the elements of a list, set or sorted set. Returns the elements or the values \
             that GET patterns select, or stores the result as a list.",
            "key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]] \
             [ASC | DESC] [ALPHA] [STORE destination]",
        ),
    Spec::data(Id::SortRo, "SORT_RO", -2, Family::Generic, Format(SORTING), Cost::ByElements)
        .read()
        .seeks()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .category("set sortedset list")
        .flags(Flags::DANGEROUS)
        .routing(Routing::KeysAndPatterns)
        .doc(
            "7.0.0",
            SORT_COMPLEXITY,
            "Sorts the elements of a list, set or sorted set. Returns the elements or the values \
             that GET patterns select.",
            "key [BY by-pattern] [LIMIT offset count] [GET get-pattern [GET get-pattern ...]] \
             [ASC | DESC] [ALPHA]",
        ),
];
