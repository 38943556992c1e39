//! Declares the sorted set commands.

use super::{CommandId as Id, Cost, Family, Format, Spec, Timeout};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Zadd, "ZADD", -4, Family::SortedSet, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "1.2.0",
            "O(log(N)) for each member added, where N is the size of the sorted set.",
            "Adds members to a sorted set, which is created if it doesn't exist, or updates their \
             scores.",
            "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
        ),
    Spec::data(Id::Zincrby, "ZINCRBY", 4, Family::SortedSet, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "1.2.0",
            "O(log(N)) where N is the size of the sorted set.",
            "Adds a number to the score of a member. Uses 0 as initial score if the member \
             doesn't exist.",
            "key increment member",
        ),
    Spec::data(Id::Zrem, "ZREM", -3, Family::SortedSet, Format(2), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "1.2.0",
            "O(M*log(N)) with N being the size of the sorted set and M the number of members to \
             be removed.",
            "Removes members from a sorted set. Deletes the sorted set if it becomes empty.",
            "key member [member ...]",
        ),
    Spec::data(Id::Zcard, "ZCARD", 2, Family::SortedSet, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("1.2.0", "O(1)", "Returns the number of members in a sorted set.", "key"),
    Spec::data(Id::Zscore, "ZSCORE", 3, Family::SortedSet, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("1.2.0", "O(1)", "Returns the score of a member in a sorted set.", "key member"),
    Spec::data(Id::Zmscore, "ZMSCORE", -3, Family::SortedSet, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            "O(N) where N is the number of members being requested.",
            "Returns the scores of members in a sorted set.",
            "key member [member ...]",
        ),
    Spec::data(Id::Zrank, "ZRANK", -3, Family::SortedSet, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.0.0",
            "O(log(N))",
            "Returns the rank of a member in a sorted set, counted from the lowest score.",
            "key member [WITHSCORE]",
        ),
    Spec::data(Id::Zrevrank, "ZREVRANK", -3, Family::SortedSet, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.0.0",
            "O(log(N))",
            "Returns the rank of a member in a sorted set, counted from the highest score.",
            "key member [WITHSCORE]",
        ),
    Spec::data(Id::Zcount, "ZCOUNT", 4, Family::SortedSet, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.0.0",
            "O(log(N)) with N being the size of the sorted set.",
            "Returns the number of members whose scores are in a range.",
            "key min max",
        ),
    Spec::data(Id::Zlexcount, "ZLEXCOUNT", 4, Family::SortedSet, Format(2), Cost::ByValues)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.8.9",
            "O(log(N)) with N being the size of the sorted set.",
            "Returns the number of members in a lexicographical range. Assumes equal scores.",
            "key min max",
        ),
    Spec::data(Id::Zrange, "ZRANGE", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "1.2.0",
            "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
            "Returns members of a sorted set by rank, score or lexicographical range.",
            "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
        ),
    Spec::data(Id::Zrangestore, "ZRANGESTORE", -5, Family::SortedSet, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 2, 1)
        .uses(&["OW update", "RO access"])
        .doc(
            "6.2.0",
            "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             stored.",
            "Stores what ZRANGE would return as a sorted set.",
            "dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
        ),
    Spec::data(Id::Zrevrange, "ZREVRANGE", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "1.2.0",
            "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
            "Returns members of a sorted set in a range of ranks, from the highest score down.",
            "key start stop [WITHSCORES]",
        ),
    Spec::data(
        Id::Zrangebyscore,
        "ZRANGEBYSCORE",
        -4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .read()
    .pairs()
    .keys(1, 1, 1)
    .uses(&["RO access"])
    .doc(
        "1.0.5",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
        "Returns the members whose scores are in a range.",
        "key min max [WITHSCORES] [LIMIT offset count]",
    ),
    Spec::data(
        Id::Zrevrangebyscore,
        "ZREVRANGEBYSCORE",
        -4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .read()
    .pairs()
    .keys(1, 1, 1)
    .uses(&["RO access"])
    .doc(
        "2.2.0",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
        "Returns the members whose scores are in a range, from the highest score down.",
        "key max min [WITHSCORES] [LIMIT offset count]",
    ),
    Spec::data(Id::Zrangebylex, "ZRANGEBYLEX", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.8.9",
            "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
            "Returns the members in a lexicographical range. Assumes equal scores.",
            "key min max [LIMIT offset count]",
        ),
    Spec::data(
        Id::Zrevrangebylex,
        "ZREVRANGEBYLEX",
        -4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .read()
    .keys(1, 1, 1)
    .uses(&["RO access"])
    .doc(
        "2.8.9",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             returned.",
        "Returns the members in a lexicographical range, in reverse order. Assumes equal scores.",
        "key max min [LIMIT offset count]",
    ),
    Spec::data(
        Id::Zremrangebyrank,
        "ZREMRANGEBYRANK",
        4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .write()
    .keys(1, 1, 1)
    .uses(&["RW delete"])
    .doc(
        "2.0.0",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             removed.",
        "Removes the members in a range of ranks from a sorted set.",
        "key start stop",
    ),
    Spec::data(
        Id::Zremrangebyscore,
        "ZREMRANGEBYSCORE",
        4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .write()
    .keys(1, 1, 1)
    .uses(&["RW delete"])
    .doc(
        "1.2.0",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             removed.",
        "Removes the members whose scores are in a range.",
        "key min max",
    ),
    Spec::data(
        Id::Zremrangebylex,
        "ZREMRANGEBYLEX",
        4,
        Family::SortedSet,
        Format(2),
        Cost::ByElements,
    )
    .write()
    .keys(1, 1, 1)
    .uses(&["RW delete"])
    .doc(
        "2.8.9",
        "O(log(N)+M) with N being the size of the sorted set and M the number of members \
             removed.",
        "Removes the members in a lexicographical range. Assumes equal scores.",
        "key min max",
    ),
    Spec::data(Id::Zpopmin, "ZPOPMIN", -2, Family::SortedSet, Format(2), Cost::ByElements)
        .write()
        .pairs()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc(
            "5.0.0",
            "O(log(N)*M) with N being the size of the sorted set and M the number of members \
             removed.",
            "Removes the members with the lowest scores and returns them.",
            "key [count]",
        ),
    Spec::data(Id::Zpopmax, "ZPOPMAX", -2, Family::SortedSet, Format(2), Cost::ByElements)
        .write()
        .pairs()
        .returns_values()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc(
            "5.0.0",
            "O(log(N)*M) with N being the size of the sorted set and M the number of members \
             removed.",
            "Removes the members with the highest scores and returns them.",
            "key [count]",
        ),
    Spec::data(Id::Zmpop, "ZMPOP", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .write()
        .returns_values()
        .counted_keys(1)
        .uses(&["RW access delete"])
        .doc(
            "7.0.0",
            "O(K) + O(M*log(N)) where K is the number of keys, N the size of the sorted set and \
             M the number of members removed.",
            "Removes members with the lowest or the highest scores from the first sorted set \
             that exists, and returns them.",
            "numkeys key [key ...] <MIN | MAX> [COUNT count]",
        ),
    Spec::data(Id::Bzpopmin, "BZPOPMIN", -3, Family::SortedSet, Format(2), Cost::ByValues)
        .write()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .fast()
        .keys(1, -2, 1)
        .uses(&["RW access delete"])
        .doc(
            "5.0.0",
            "O(log(N)) with N being the size of the sorted set.",
            "Removes and returns the member with the lowest score of the first non-empty sorted \
             set. Blocks if all are empty.",
            "key [key ...] timeout",
        ),
    Spec::data(Id::Bzpopmax, "BZPOPMAX", -3, Family::SortedSet, Format(2), Cost::ByValues)
        .write()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .fast()
        .keys(1, -2, 1)
        .uses(&["RW access delete"])
        .doc(
            "5.0.0",
            "O(log(N)) with N being the size of the sorted set.",
            "Removes and returns the member with the highest score of the first non-empty sorted \
             set. Blocks if all are empty.",
            "key [key ...] timeout",
        ),
    Spec::data(Id::Bzmpop, "BZMPOP", -5, Family::SortedSet, Format(2), Cost::ByElements)
        .write()
        .blocks_for(Timeout::FirstArgument)
        .returns_values()
        .counted_keys(2)
        .uses(&["RW access delete"])
        .doc(
            "7.0.0",
            "O(K) + O(M*log(N)) where K is the number of keys, N the size of the sorted set and \
             M the number of members returned.",
            "Removes and returns members of the first non-empty sorted set. Blocks if all are \
             empty.",
            "timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
        ),
    Spec::data(Id::Zrandmember, "ZRANDMEMBER", -2, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "6.2.0",
            "O(N) where N is the number of members returned.",
            "Returns one or more random members of a sorted set.",
            "key [count [WITHSCORES]]",
        ),
    Spec::data(Id::Zscan, "ZSCAN", -3, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "2.8.0",
            "O(1) for every call. O(N) for a complete iteration, where N is the size of the \
             sorted set.",
            "Iterates over members and scores of a sorted set.",
            "key cursor [MATCH pattern] [COUNT count] [NOSCORES]",
        ),
    Spec::data(Id::Zunion, "ZUNION", -3, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .counted_keys(1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            "O(N)+O(M*log(M)) with N being the sum of the sizes of the sorted sets, and M the \
             size of the result.",
            "Returns the union of sorted sets.",
            "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | \
             COUNT>] [WITHSCORES]",
        ),
    Spec::data(Id::Zinter, "ZINTER", -3, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .counted_keys(1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            "O(N*K)+O(M*log(M)) with N being the size of the smallest sorted set, K their \
             number, and M the size of the result.",
            "Returns the intersection of sorted sets.",
            "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX | \
             COUNT>] [WITHSCORES]",
        ),
    Spec::data(Id::Zdiff, "ZDIFF", -3, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .pairs()
        .counted_keys(1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            "O(N*K)+O(M*log(M)) with N being the size of the first sorted set, K their number, \
             and M the size of the result.",
            "Returns the members of the first sorted set that are in none of the others.",
            "numkeys key [key ...] [WITHSCORES]",
        ),
    Spec::data(Id::Zunionstore, "ZUNIONSTORE", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 1, 1)
        .counted_keys(2)
        .uses(&["OW update", "RO access"])
        .doc(
            "2.0.0",
            "O(N)+O(M*log(M)) with N being the sum of the sizes of the sorted sets, and M the \
             size of the result.",
            "Stores the union of sorted sets.",
            "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | \
             MIN | MAX | COUNT>]",
        ),
    Spec::data(Id::Zinterstore, "ZINTERSTORE", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 1, 1)
        .counted_keys(2)
        .uses(&["OW update", "RO access"])
        .doc(
            "2.0.0",
            "O(N*K)+O(M*log(M)) with N being the size of the smallest sorted set, K their \
             number, and M the size of the result.",
            "Stores the intersection of sorted sets.",
            "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | \
             MIN | MAX | COUNT>]",
        ),
    Spec::data(Id::Zdiffstore, "ZDIFFSTORE", -4, Family::SortedSet, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 1, 1)
        .counted_keys(2)
        .uses(&["OW update", "RO access"])
        .doc(
            "6.2.0",
            "O(N*K)+O(M*log(M)) with N being the size of the first sorted set, K their number, \
             and M the size of the result.",
            "Stores the members of the first sorted set that are in none of the others.",
            "destination numkeys key [key ...]",
        ),
    Spec::data(Id::Zintercard, "ZINTERCARD", -3, Family::SortedSet, Format(2), Cost::ByElements)
        .read()
        .counted_keys(1)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "O(N*K) with N being the size of the smallest sorted set and K their number.",
            "Returns the number of members in the intersection of sorted sets.",
            "numkeys key [key ...] [LIMIT limit]",
        ),
];
