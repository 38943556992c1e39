//! Declares the hash commands.

use super::{CommandId as Id, Cost, Family, Format, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Hset, "HSET", -4, Family::Hash, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of fields being set.",
            "Sets fields of a hash, which is created if it doesn't exist, and returns how many \
             of them are new.",
            "key field value [field value ...]",
        ),
    Spec::data(Id::Hmset, "HMSET", -4, Family::Hash, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of fields being set.",
            "Sets fields of a hash, as HSET does, and returns OK.",
            "key field value [field value ...]",
        ),
    Spec::data(Id::Hsetnx, "HSETNX", 4, Family::Hash, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.0.0",
            "O(1)",
            "Sets a field of a hash only when the field doesn't exist.",
            "key field value",
        ),
    Spec::data(Id::Hget, "HGET", 3, Family::Hash, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("2.0.0", "O(1)", "Returns the value of a field in a hash.", "key field"),
    Spec::data(Id::Hmget, "HMGET", -3, Family::Hash, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of fields being requested.",
            "Returns the values of fields in a hash.",
            "key field [field ...]",
        ),
    Spec::data(Id::Hdel, "HDEL", -3, Family::Hash, Format(2), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of fields to be removed.",
            "Deletes fields of a hash. Deletes the hash if no fields remain.",
            "key field [field ...]",
        ),
    Spec::data(Id::Hexists, "HEXISTS", 3, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("2.0.0", "O(1)", "Determines whether a field exists in a hash.", "key field"),
    Spec::data(Id::Hlen, "HLEN", 2, Family::Hash, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("2.0.0", "O(1)", "Returns the number of fields in a hash.", "key"),
    Spec::data(Id::Hstrlen, "HSTRLEN", 3, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("3.2.0", "O(1)", "Returns the length of the value of a field.", "key field"),
    Spec::data(Id::Hgetall, "HGETALL", 2, Family::Hash, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "2.0.0",
            "O(N) where N is the size of the hash.",
            "Returns all fields and values of a hash.",
            "key",
        ),
    Spec::data(Id::Hkeys, "HKEYS", 2, Family::Hash, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "2.0.0",
            "O(N) where N is the size of the hash.",
            "Returns all fields of a hash.",
            "key",
        ),
    Spec::data(Id::Hvals, "HVALS", 2, Family::Hash, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "2.0.0",
            "O(N) where N is the size of the hash.",
            "Returns all values of a hash.",
            "key",
        ),
    Spec::data(Id::Hincrby, "HINCRBY", 4, Family::Hash, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "2.0.0",
            "O(1)",
            "Increments the integer value of a field by a number. Uses 0 as initial value if the \
             field doesn't exist.",
            "key field increment",
        ),
    Spec::data(Id::Hincrbyfloat, "HINCRBYFLOAT", 4, Family::Hash, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "2.6.0",
            "O(1)",
            "Increments the floating point value of a field by a number. Uses 0 as initial value \
             if the field doesn't exist.",
            "key field increment",
        ),
    Spec::data(Id::Hscan, "HSCAN", -3, Family::Hash, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "2.8.0",
            "O(1) for every call. O(N) for a complete iteration, where N is the size of the hash.",
            "Iterates over fields and values of a hash.",
            "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        ),
    Spec::data(Id::Hrandfield, "HRANDFIELD", -2, Family::Hash, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "6.2.0",
            "O(N) where N is the number of fields returned.",
            "Returns one or more random fields of a hash.",
            "key [count [WITHVALUES]]",
        ),
    Spec::data(Id::Hexpire, "HEXPIRE", -6, Family::Hash, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Sets the expiration time of fields in seconds.",
            "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hpexpire, "HPEXPIRE", -6, Family::Hash, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Sets the expiration time of fields in milliseconds.",
            "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hexpireat, "HEXPIREAT", -6, Family::Hash, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Sets the expiration time of fields to a Unix time in seconds.",
            "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hpexpireat, "HPEXPIREAT", -6, Family::Hash, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Sets the expiration time of fields to a Unix time in milliseconds.",
            "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hpersist, "HPERSIST", -5, Family::Hash, Format(2), Cost::ByValues)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Removes the expiration time of fields.",
            "key FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Httl, "HTTL", -5, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Returns the time to live of fields in seconds.",
            "key FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hpttl, "HPTTL", -5, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Returns the time to live of fields in milliseconds.",
            "key FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hexpiretime, "HEXPIRETIME", -5, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Returns the expiration time of fields as a Unix time in seconds.",
            "key FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hpexpiretime, "HPEXPIRETIME", -5, Family::Hash, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "7.4.0",
            "O(N) where N is the number of fields.",
            "Returns the expiration time of fields as a Unix time in milliseconds.",
            "key FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hsetex, "HSETEX", -6, Family::Hash, Format(3), Cost::ByValues)
        .grow()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "8.0.0",
            "O(N) where N is the number of fields.",
            "Sets fields of a hash and their expiration time, optionally only if all or none of \
             the fields exist.",
            "key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value ...]",
        ),
    Spec::data(Id::Hgetex, "HGETEX", -5, Family::Hash, Format(3), Cost::ByValues)
        .write()
        .drains()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "8.0.0",
            "O(N) where N is the number of fields.",
            "Returns the values of fields, and sets or removes their expiration time.",
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
             unix-time-milliseconds | PERSIST] FIELDS numfields field [field ...]",
        ),
    Spec::data(Id::Hgetdel, "HGETDEL", -5, Family::Hash, Format(3), Cost::ByValues)
        .write()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc(
            "8.0.0",
            "O(N) where N is the number of fields.",
            "Returns the values of fields, and deletes the fields.",
            "key FIELDS numfields field [field ...]",
        ),
];
