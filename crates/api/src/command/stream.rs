//! Declares the stream commands.

use super::{CommandId as Id, Cost, Family, Format, Spec, Timeout};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Xadd, "XADD", -5, Family::Stream, Format(2), Cost::ByElements)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .tips(&["nondeterministic_output"])
        .doc(
            "5.0.0",
            "O(1) when adding a new entry, O(N) when trimming where N being the number of \
             entries evicted.",
            "Appends an entry to a stream, which is created if it doesn't exist, and returns its \
             ID.",
            "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [<MAXLEN | MINID> [= | ~] threshold \
             [LIMIT count]] <* | id> field value [field value ...]",
        ),
    Spec::data(Id::Xlen, "XLEN", 2, Family::Stream, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("5.0.0", "O(1)", "Returns the number of entries in a stream.", "key"),
    Spec::data(Id::Xrange, "XRANGE", -4, Family::Stream, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of entries returned.",
            "Returns the entries of a stream whose IDs are in a range.",
            "key start end [COUNT count]",
        ),
    Spec::data(Id::Xrevrange, "XREVRANGE", -4, Family::Stream, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of entries returned.",
            "Returns the entries of a stream whose IDs are in a range, in reverse order.",
            "key end start [COUNT count]",
        ),
    Spec::data(Id::Xdel, "XDEL", -3, Family::Stream, Format(2), Cost::ByValues)
        .write()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of IDs.",
            "Removes entries from a stream, and returns the number removed.",
            "key id [id ...]",
        ),
    Spec::data(Id::Xdelex, "XDELEX", -5, Family::Stream, Format(3), Cost::ByElements)
        .write()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "8.2.0",
            "O(N) with N being the number of IDs; with DELREF or ACKED, for each group.",
            "Removes entries from a stream, with options for the references held by consumer \
             groups.",
            "key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
        ),
    Spec::data(Id::Xtrim, "XTRIM", -4, Family::Stream, Format(2), Cost::ByElements)
        .write()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .tips(&["nondeterministic_output"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of entries removed.",
            "Removes entries from the beginning of a stream.",
            "key <MAXLEN | MINID> [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]",
        ),
    Spec::data(Id::Xread, "XREAD", -4, Family::Stream, Format(2), Cost::ByElements)
        .read()
        .blocks_for(Timeout::BlockOption)
        .named()
        .keys_behind("STREAMS", 1)
        .uses(&["RO access"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of entries returned.",
            "Returns the entries of streams after given IDs.",
            "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
        ),
    Spec::data(Id::Xsetid, "XSETID", -3, Family::Stream, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "5.0.0",
            "O(1)",
            "Sets the last ID of a stream.",
            "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
        ),
    Spec::data(Id::Xreadgroup, "XREADGROUP", -7, Family::Stream, Format(2), Cost::ByElements)
        .write()
        .drains()
        .blocks_for(Timeout::BlockOption)
        .named()
        .returns_values()
        .keeps_keys()
        .keys_behind("STREAMS", 4)
        .uses(&["RO access"])
        .doc(
            "5.0.0",
            "O(M) with M being the number of entries returned, plus the pending entries with \
             CLAIM.",
            "Returns entries that are new to a group, or pending for one of its consumers.",
            "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] \
             [NOACK] STREAMS key [key ...] id [id ...]",
        ),
    Spec::data(Id::Xack, "XACK", -4, Family::Stream, Format(2), Cost::ByArguments)
        .write()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "5.0.0",
            "O(1) for each ID.",
            "Acknowledges entries: they are no longer pending for the group.",
            "key group id [id ...]",
        ),
    Spec::data(Id::Xackdel, "XACKDEL", -6, Family::Stream, Format(3), Cost::ByElements)
        .write()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update delete"])
        .doc(
            "8.2.0",
            "O(N) with N being the number of IDs; with DELREF or ACKED, for each group.",
            "Acknowledges entries for a group, and removes them from the stream.",
            "key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]",
        ),
    Spec::data(Id::Xnack, "XNACK", -7, Family::Stream, Format(3), Cost::ByValues)
        .write()
        .drains()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "8.8.0",
            "O(1) for each ID.",
            "Releases pending entries so that any consumer in the group can claim them.",
            "key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]",
        ),
    Spec::data(Id::Xpending, "XPENDING", -3, Family::Stream, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .tips(&["nondeterministic_output"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of entries returned, or of consumers.",
            "Returns which entries are pending for a group.",
            "key group [[IDLE min-idle-time] start end count [consumer]]",
        ),
    Spec::data(Id::Xclaim, "XCLAIM", -6, Family::Stream, Format(2), Cost::ByValues)
        .write()
        .drains()
        .fast()
        .returns_values()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .tips(&["nondeterministic_output"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of IDs.",
            "Transfers ownership of pending entries to a consumer.",
            "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME \
             unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]",
        ),
    Spec::data(Id::Xautoclaim, "XAUTOCLAIM", -6, Family::Stream, Format(2), Cost::ByElements)
        .write()
        .drains()
        .fast()
        .returns_values()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .tips(&["nondeterministic_output"])
        .doc(
            "6.2.0",
            "O(1) if COUNT is small.",
            "Transfers ownership of idle pending entries to a consumer.",
            "key group consumer min-idle-time start [COUNT count] [JUSTID]",
        ),
    Spec::data(Id::Xgroup, "XGROUP", -2, Family::Stream, Format(2), Cost::ByElements)
        .write()
        .drains()
        .keeps_keys()
        .keys(2, 2, 1)
        .uses(&["RW"])
        .doc(
            "5.0.0",
            "O(1), or O(N) with N being the number of pending entries of a consumer that is \
             deleted.",
            "Creates, changes and removes groups and their consumers.",
            "subcommand key group",
        )
        .sub(&["CREATE", "CREATECONSUMER", "DELCONSUMER", "DESTROY", "HELP", "SETID"]),
    Spec::data(Id::Xinfo, "XINFO", -2, Family::Stream, Format(2), Cost::ByElements)
        .read()
        .keys(2, 2, 1)
        .uses(&["RO"])
        .doc(
            "5.0.0",
            "O(N) with N being the number of groups or consumers.",
            "Describes a stream, its groups or their consumers.",
            "subcommand key",
        )
        .sub(&["CONSUMERS", "GROUPS", "HELP", "STREAM"]),
];
