//! Declares the HyperLogLog commands, which estimate the number of distinct elements.

use super::{CommandId as Id, Cost, Family, Format, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Pfadd, "PFADD", -2, Family::Hyperloglog, Format(2), Cost::ByValues)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.8.9",
            "O(1) for each element.",
            "Adds elements to a HyperLogLog, which is created if it doesn't exist, and returns \
             whether it has changed.",
            "key [element [element ...]]",
        ),
    Spec::data(Id::Pfcount, "PFCOUNT", -2, Family::Hyperloglog, Format(2), Cost::ByElements)
        .read()
        .keys(1, -1, 1)
        .uses(&["RO access"])
        .doc(
            "2.8.9",
            "O(N) where N is the number of keys.",
            "Estimates how many distinct elements were added to HyperLogLogs.",
            "key [key ...]",
        ),
    Spec::data(Id::Pfmerge, "PFMERGE", -2, Family::Hyperloglog, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keeps_keys()
        .keys(1, -1, 1)
        .uses(&["RW access insert", "RO access"])
        .doc(
            "2.8.9",
            "O(N) where N is the number of keys.",
            "Merges HyperLogLogs into the destination key.",
            "destkey [sourcekey [sourcekey ...]]",
        ),
];
