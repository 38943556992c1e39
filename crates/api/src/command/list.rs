//! Declares the list commands.

use super::{CommandId as Id, Cost, Family, Format, Spec, Timeout};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Lpush, "LPUSH", -3, Family::List, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements.",
            "Adds elements at the head of a list, which is created if it doesn't exist, and \
             returns its length.",
            "key element [element ...]",
        ),
    Spec::data(Id::Rpush, "RPUSH", -3, Family::List, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements.",
            "Adds elements at the tail of a list, which is created if it doesn't exist, and \
             returns its length.",
            "key element [element ...]",
        ),
    Spec::data(Id::Lpushx, "LPUSHX", -3, Family::List, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.2.0",
            "O(N) where N is the number of elements.",
            "Adds elements at the head of a list only when it exists.",
            "key element [element ...]",
        ),
    Spec::data(Id::Rpushx, "RPUSHX", -3, Family::List, Format(2), Cost::ByArguments)
        .grow()
        .fast()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.2.0",
            "O(N) where N is the number of elements.",
            "Adds elements at the tail of a list only when it exists.",
            "key element [element ...]",
        ),
    Spec::data(Id::Lpop, "LPOP", -2, Family::List, Format(2), Cost::ByElements)
        .write()
        .fast()
        .returns_values()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements returned.",
            "Removes and returns elements at the head of a list. Deletes the list if it becomes \
             empty.",
            "key [count]",
        ),
    Spec::data(Id::Rpop, "RPOP", -2, Family::List, Format(2), Cost::ByElements)
        .write()
        .fast()
        .returns_values()
        .keys(1, 1, 1)
        .uses(&["RW access delete"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements returned.",
            "Removes and returns elements at the tail of a list. Deletes the list if it becomes \
             empty.",
            "key [count]",
        ),
    Spec::data(Id::Llen, "LLEN", 2, Family::List, Format(2), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .doc("1.0.0", "O(1)", "Returns the length of a list.", "key"),
    Spec::data(Id::Lindex, "LINDEX", 3, Family::List, Format(2), Cost::ByValues)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc("1.0.0", "O(1)", "Returns an element of a list by its index.", "key index"),
    Spec::data(Id::Lrange, "LRANGE", 4, Family::List, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements returned.",
            "Returns a range of elements from a list.",
            "key start stop",
        ),
    Spec::data(Id::Lpos, "LPOS", -3, Family::List, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "6.0.6",
            "O(N) where N is the length of the list.",
            "Returns the indexes of matching elements in a list.",
            "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
        ),
    Spec::data(Id::Lset, "LSET", 4, Family::List, Format(2), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc("1.0.0", "O(1)", "Sets the element of a list at an index.", "key index element"),
    Spec::data(Id::Linsert, "LINSERT", 5, Family::List, Format(2), Cost::ByElements)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .doc(
            "2.2.0",
            "O(N) where N is the length of the list.",
            "Inserts an element before or after another one.",
            "key <BEFORE | AFTER> pivot element",
        ),
    Spec::data(Id::Lrem, "LREM", 4, Family::List, Format(2), Cost::ByElements)
        .write()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "1.0.0",
            "O(N) where N is the length of the list.",
            "Removes elements that are equal to a value from a list.",
            "key count element",
        ),
    Spec::data(Id::Ltrim, "LTRIM", 4, Family::List, Format(2), Cost::ByElements)
        .write()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .doc(
            "1.0.0",
            "O(N) where N is the number of elements removed.",
            "Trims a list to the given range.",
            "key start stop",
        ),
    Spec::data(Id::Lmove, "LMOVE", 5, Family::List, Format(2), Cost::ByValues)
        .grow()
        .drains()
        .returns_values()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "RW insert"])
        .doc(
            "6.2.0",
            "O(1)",
            "Moves an element from either end of a list to either end of another, and returns it.",
            "source destination <LEFT | RIGHT> <LEFT | RIGHT>",
        ),
    Spec::data(Id::Rpoplpush, "RPOPLPUSH", 3, Family::List, Format(2), Cost::ByValues)
        .grow()
        .drains()
        .returns_values()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "RW insert"])
        .doc(
            "1.2.0",
            "O(1)",
            "Moves the last element of a list to the head of another, and returns it.",
            "source destination",
        ),
    Spec::data(Id::Lmpop, "LMPOP", -4, Family::List, Format(2), Cost::ByElements)
        .write()
        .returns_values()
        .counted_keys(1)
        .uses(&["RW access delete"])
        .doc(
            "7.0.0",
            "O(N+M) where N is the number of keys and M is the number of elements returned.",
            "Removes and returns elements of the first non-empty list.",
            "numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        ),
    Spec::data(Id::Blpop, "BLPOP", -3, Family::List, Format(2), Cost::ByValues)
        .write()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .keys(1, -2, 1)
        .uses(&["RW access delete"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of keys.",
            "Removes and returns the first element of the first non-empty list. Blocks if all \
             lists are empty.",
            "key [key ...] timeout",
        ),
    Spec::data(Id::Brpop, "BRPOP", -3, Family::List, Format(2), Cost::ByValues)
        .write()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .keys(1, -2, 1)
        .uses(&["RW access delete"])
        .doc(
            "2.0.0",
            "O(N) where N is the number of keys.",
            "Removes and returns the last element of the first non-empty list. Blocks if all lists \
             are empty.",
            "key [key ...] timeout",
        ),
    Spec::data(Id::Blmove, "BLMOVE", 6, Family::List, Format(2), Cost::ByValues)
        .grow()
        .drains()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "RW insert"])
        .doc(
            "6.2.0",
            "O(1)",
            "Moves an element from either end of a list to either end of another, and returns it. \
             Blocks if the source is empty.",
            "source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout",
        ),
    Spec::data(Id::Brpoplpush, "BRPOPLPUSH", 4, Family::List, Format(2), Cost::ByValues)
        .grow()
        .drains()
        .blocks_for(Timeout::LastArgument)
        .returns_values()
        .keys(1, 2, 1)
        .uses(&["RW access delete", "RW insert"])
        .doc(
            "2.2.0",
            "O(1)",
            "Moves the last element of a list to the head of another, and returns it. Blocks if \
             the source is empty.",
            "source destination timeout",
        ),
    Spec::data(Id::Blmpop, "BLMPOP", -5, Family::List, Format(2), Cost::ByElements)
        .write()
        .blocks_for(Timeout::FirstArgument)
        .returns_values()
        .counted_keys(2)
        .uses(&["RW access delete"])
        .doc(
            "7.0.0",
            "O(N+M) where N is the number of keys and M is the number of elements returned.",
            "Removes and returns elements of the first non-empty list. Blocks if all lists are \
             empty.",
            "timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        ),
];
