//! Declares the string commands.

use super::{CommandId as Id, Cost, Family, Format, Merge, Routing, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Get, "GET", 2, Family::String, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("1.0.0", "O(1)", "Returns the string value of a key.", "key"),
    Spec::data(Id::Set, "SET", -3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update variable_flags"])
        .routing(Routing::CacheWrite)
        .doc(
            "1.0.0",
            "O(1)",
            "Sets the string value of a key, ignoring its type. The key is created if it doesn't \
             exist.",
            "key value [NX | XX | IFEQ comparison-value | IFNE other-value | IFDEQ digest | IFDNE \
             other-digest] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
             unix-time-milliseconds | KEEPTTL]",
        ),
    Spec::data(Id::Setnx, "SETNX", 3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["OW insert"])
        .doc(
            "1.0.0",
            "O(1)",
            "Sets the string value of a key only when the key doesn't exist.",
            "key value",
        ),
    Spec::data(Id::Setex, "SETEX", 4, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .routing(Routing::CacheWrite)
        .doc(
            "2.0.0",
            "O(1)",
            "Sets the string value and expiration time of a key. Creates the key if it doesn't \
             exist.",
            "key seconds value",
        ),
    Spec::data(Id::Psetex, "PSETEX", 4, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .routing(Routing::CacheWrite)
        .doc(
            "2.6.0",
            "O(1)",
            "Sets both string value and expiration time in milliseconds of a key. The key is \
             created if it doesn't exist.",
            "key milliseconds value",
        ),
    Spec::data(Id::Getset, "GETSET", 3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .returns_values()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.0.0",
            "O(1)",
            "Returns the previous string value of a key after setting it to a new value.",
            "key value",
        ),
    Spec::data(Id::Getdel, "GETDEL", 2, Family::String, Format(1), Cost::ByArguments)
        .write()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc("6.2.0", "O(1)", "Returns the string value of a key after deleting the key.", "key"),
    Spec::data(Id::Getex, "GETEX", -2, Family::String, Format(1), Cost::ByValues)
        .write()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "6.2.0",
            "O(1)",
            "Returns the string value of a key after setting its expiration time.",
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
             unix-time-milliseconds | PERSIST]",
        ),
    Spec::data(Id::Mget, "MGET", -2, Family::String, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, -1, 1)
        .uses(&["RO access"])
        .tips(&["request_policy:multi_shard"])
        .routing(Routing::Divided(Merge::Values))
        .doc(
            "1.0.0",
            "O(N) where N is the number of keys to retrieve.",
            "Atomically returns the string values of one or more keys.",
            "key [key ...]",
        ),
    Spec::data(Id::Mset, "MSET", -3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, -1, 2)
        .uses(&["OW update"])
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .routing(Routing::CacheWrite)
        .doc(
            "1.0.1",
            "O(N) where N is the number of keys to set.",
            "Atomically creates or modifies the string values of one or more keys.",
            "key value [key value ...]",
        ),
    Spec::data(Id::Msetnx, "MSETNX", -3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, -1, 2)
        .uses(&["OW insert"])
        .tips(&["request_policy:multi_shard", "response_policy:agg_min"])
        .doc(
            "1.0.1",
            "O(N) where N is the number of keys to set.",
            "Atomically modifies the string values of one or more keys only when all keys don't \
             exist.",
            "key value [key value ...]",
        ),
    Spec::data(Id::Append, "APPEND", 3, Family::String, Format(1), Cost::ByValues)
        .grow()
        .rewrites()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.0.0",
            "O(N) where N is the length of what is appended, amortized.",
            "Appends a string to the value of a key. Creates the key if it doesn't exist.",
            "key value",
        ),
    Spec::data(Id::Strlen, "STRLEN", 2, Family::String, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("2.2.0", "O(1)", "Returns the length of a string value.", "key"),
    Spec::data(Id::Getrange, "GETRANGE", 4, Family::String, Format(1), Cost::ByValues)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.4.0",
            "O(N) where N is the length of the returned string.",
            "Returns a substring of the string stored at a key.",
            "key start end",
        ),
    Spec::data(Id::Substr, "SUBSTR", 4, Family::String, Format(1), Cost::ByValues)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "1.0.0",
            "O(N) where N is the length of the returned string.",
            "Returns a substring from a string value.",
            "key start end",
        ),
    Spec::data(Id::Setrange, "SETRANGE", 4, Family::String, Format(1), Cost::ByValues)
        .grow()
        .rewrites()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "2.2.0",
            "O(N) where N is the length of what is written, amortized.",
            "Overwrites a part of a string value with another by an offset. Creates the key if \
             it doesn't exist.",
            "key offset value",
        ),
    Spec::data(Id::Incr, "INCR", 2, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.0.0",
            "O(1)",
            "Increments the integer value of a key by one. Uses 0 as initial value if the key \
             doesn't exist.",
            "key",
        ),
    Spec::data(Id::Decr, "DECR", 2, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.0.0",
            "O(1)",
            "Decrements the integer value of a key by one. Uses 0 as initial value if the key \
             doesn't exist.",
            "key",
        ),
    Spec::data(Id::Incrby, "INCRBY", 3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.0.0",
            "O(1)",
            "Increments the integer value of a key by a number. Uses 0 as initial value if the \
             key doesn't exist.",
            "key increment",
        ),
    Spec::data(Id::Decrby, "DECRBY", 3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.0.0",
            "O(1)",
            "Decrements a number from the integer value of a key. Uses 0 as initial value if the \
             key doesn't exist.",
            "key decrement",
        ),
    Spec::data(Id::Incrbyfloat, "INCRBYFLOAT", 3, Family::String, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "2.6.0",
            "O(1)",
            "Increments the floating point value of a key by a number. Uses 0 as initial value \
             if the key doesn't exist.",
            "key increment",
        ),
    Spec::data(Id::Lcs, "LCS", -3, Family::String, Format(1), Cost::ByElements)
        .read()
        .translated()
        .keys(1, 2, 1)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "O(N*M) where N and M are the lengths of the values.",
            "Finds the longest common subsequence of two values.",
            "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
        ),
    Spec::data(Id::Msetex, "MSETEX", -4, Family::String, Format(3), Cost::ByArguments)
        .grow()
        .counted_pairs(1)
        .uses(&["OW update"])
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .doc(
            "8.4.0",
            "O(N) where N is the number of keys to set.",
            "Atomically sets several strings with one expiration time, optionally only if all or \
             none of the keys exist.",
            "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT \
             unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
        ),
    Spec::data(Id::Delex, "DELEX", -2, Family::String, Format(3), Cost::ByElements)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW delete variable_flags"])
        .doc(
            "8.4.0",
            "O(1), or O(N) with a digest, where N is the length of the value.",
            "Deletes a key if its value or the value's digest matches a condition.",
            "key [IFEQ comparison-value | IFNE other-value | IFDEQ digest | IFDNE other-digest]",
        ),
    Spec::data(Id::Delifeq, "DELIFEQ", 3, Family::String, Format(3), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RM delete"])
        .doc("9.0.0", "O(1)", "Deletes a key if it has the given value.", "key value"),
    Spec::data(Id::Digest, "DIGEST", 2, Family::String, Format(3), Cost::ByElements)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "8.4.0",
            "O(N) where N is the length of the value.",
            "Returns the XXH3 hash of a string value, for IFDEQ and IFDNE.",
            "key",
        ),
];
