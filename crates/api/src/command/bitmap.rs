//! Declares the bitmap commands, which treat a string as an array of bits.

use super::{CommandId as Id, Cost, Family, Format, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Setbit, "SETBIT", 4, Family::Bitmap, Format(2), Cost::ByValues)
        .grow()
        .rewrites()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .doc(
            "2.2.0",
            "O(1)",
            "Sets or clears a bit of a string, which is created if it doesn't exist, and returns \
             the previous bit.",
            "key offset value",
        ),
    Spec::data(Id::Getbit, "GETBIT", 3, Family::Bitmap, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("2.2.0", "O(1)", "Returns a bit of a string.", "key offset"),
    Spec::data(Id::Bitcount, "BITCOUNT", -2, Family::Bitmap, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.6.0",
            "O(N) where N is the length of the range.",
            "Counts the bits of a string that are set.",
            "key [start end [BYTE | BIT]]",
        ),
    Spec::data(Id::Bitpos, "BITPOS", -3, Family::Bitmap, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "2.8.7",
            "O(N) where N is the length of the range.",
            "Finds the first bit of a string that is set, or clear.",
            "key bit [start [end [BYTE | BIT]]]",
        ),
    Spec::data(Id::Bitop, "BITOP", -4, Family::Bitmap, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(2, -1, 1)
        .uses(&["OW update", "RO access"])
        .doc(
            "2.6.0",
            "O(N) where N is the length of all strings.",
            "Combines strings bit by bit, stores the result, and returns its length.",
            "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
        ),
    Spec::data(Id::Bitfield, "BITFIELD", -2, Family::Bitmap, Format(2), Cost::ByValues)
        .grow()
        .rewrites()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW access update variable_flags"])
        .doc(
            "3.2.0",
            "O(1) for each operation.",
            "Reads and modifies integer bit fields in a string.",
            "key [GET encoding offset | [OVERFLOW <WRAP | SAT | FAIL>] <SET encoding offset \
             value | INCRBY encoding offset increment> ...]",
        ),
    Spec::data(Id::BitfieldRo, "BITFIELD_RO", -2, Family::Bitmap, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "6.0.0",
            "O(1) for each operation.",
            "Reads integer bit fields in a string.",
            "key [GET encoding offset [GET encoding offset ...]]",
        ),
];
