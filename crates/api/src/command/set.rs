//! Declares the set commands.

use super::{CommandId as Id, Cost, Family, Flags, Format, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Sadd, "SADD", -3, Family::Set, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members.",
            "Adds members to a set, which is created if it doesn't exist, and returns how many \
             are new.",
            "key member [member ...]",
        ),
    Spec::data(Id::Srem, "SREM", -3, Family::Set, Format(2), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members.",
            "Removes members from a set. Deletes the set if it becomes empty.",
            "key member [member ...]",
        ),
    Spec::data(Id::Smove, "SMOVE", 4, Family::Set, Format(2), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "RW insert"])
        .doc(
            "1.0.0",
            "O(1)",
            "Moves a member from one set to another.",
            "source destination member",
        ),
    Spec::data(Id::Spop, "SPOP", -2, Family::Set, Format(2), Cost::ByElements)
        .write()
        .fast()
        .flags(Flags::RANDOM)
        .returns_values()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .tips(&["nondeterministic_output"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members returned.",
            "Removes and returns one or more random members of a set.",
            "key [count]",
        ),
    Spec::data(Id::Sismember, "SISMEMBER", 3, Family::Set, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("1.0.0", "O(1)", "Determines whether a member belongs to a set.", "key member"),
    Spec::data(Id::Smismember, "SMISMEMBER", -3, Family::Set, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            "O(N) where N is the number of members.",
            "Determines for each member whether it belongs to a set.",
            "key member [member ...]",
        ),
    Spec::data(Id::Scard, "SCARD", 2, Family::Set, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("1.0.0", "O(1)", "Returns the number of members in a set.", "key"),
    Spec::data(Id::Smembers, "SMEMBERS", 2, Family::Set, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "1.0.0",
            "O(N) where N is the size of the set.",
            "Returns all members of a set.",
            "key",
        ),
    Spec::data(Id::Srandmember, "SRANDMEMBER", -2, Family::Set, Format(2), Cost::ByElements)
        .read()
        .flags(Flags::RANDOM)
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members returned.",
            "Returns one or more random members of a set.",
            "key [count]",
        ),
    Spec::data(Id::Sscan, "SSCAN", -3, Family::Set, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "2.8.0",
            "O(1) for every call. O(N) for a complete iteration, where N is the size of the set.",
            "Iterates over members of a set.",
            "key cursor [MATCH pattern] [COUNT count]",
        ),
    Spec::data(Id::Sinter, "SINTER", -2, Family::Set, Format(2), Cost::ByElements)
        .read()
        .keys(1, -1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "1.0.0",
            "O(N*M) worst case where N is the size of the smallest set and M is the number of \
             sets.",
            "Returns the intersection of sets.",
            "key [key ...]",
        ),
    Spec::data(Id::Sintercard, "SINTERCARD", -3, Family::Set, Format(2), Cost::ByElements)
        .read()
        .counted_keys(1)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "O(N*M) worst case where N is the size of the smallest set and M is the number of \
             sets.",
            "Returns the size of the intersection of sets.",
            "numkeys key [key ...] [LIMIT limit]",
        ),
    Spec::data(Id::Sinterstore, "SINTERSTORE", -3, Family::Set, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, -1, 1)
        .uses(&["RW update", "RO access"])
        .doc(
            "1.0.0",
            "O(N*M) worst case where N is the size of the smallest set and M is the number of \
             sets.",
            "Stores the intersection of sets in a key, and returns its size.",
            "destination key [key ...]",
        ),
    Spec::data(Id::Sunion, "SUNION", -2, Family::Set, Format(2), Cost::ByElements)
        .read()
        .keys(1, -1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members in all sets.",
            "Returns the union of sets.",
            "key [key ...]",
        ),
    Spec::data(Id::Sunionstore, "SUNIONSTORE", -3, Family::Set, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, -1, 1)
        .uses(&["OW update", "RO access"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members in all sets.",
            "Stores the union of sets in a key, and returns its size.",
            "destination key [key ...]",
        ),
    Spec::data(Id::Sdiff, "SDIFF", -2, Family::Set, Format(2), Cost::ByElements)
        .read()
        .keys(1, -1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members in all sets.",
            "Returns the difference between the first set and the other sets.",
            "key [key ...]",
        ),
    Spec::data(Id::Sdiffstore, "SDIFFSTORE", -3, Family::Set, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, -1, 1)
        .uses(&["OW update", "RO access"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of members in all sets.",
            "Stores the difference between the first set and the other sets in a key, and returns \
             its size.",
            "destination key [key ...]",
        ),
];
