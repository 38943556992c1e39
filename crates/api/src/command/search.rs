//! Describes the search commands, which name an index instead of keys.

use super::{CommandId as Id, Cost, Family, Flags, Format, Merge, Routing, Spec};

/// Creates the table row of a search command. Scripts cannot call search commands, because the
/// front-end supplies the user's key permissions, and because a script's stored reply would make
/// query evaluation part of the cluster format.
const fn row(id: Id, name: &'static str, arity: i32, cost: Cost) -> Spec {
    Spec::data(id, name, arity, Family::Search, Format(5), cost).flags(Flags::NO_SCRIPT)
}

pub(super) const COMMANDS: &[Spec] = &[
    row(Id::FtCreate, "FT.CREATE", -3, Cost::ByArguments)
        .grow()
        .flags(Flags::NO_MULTI)
        .routing(Routing::NewIndex)
        .doc(
            "8.0.0",
            "O(1), and O(N) in the background for N existing documents",
            "Creates an index on the hashes or JSON documents that have certain key prefixes.",
            "index [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] \
         [STOPWORDS count [word [word ...]]] SCHEMA definition [definition ...]",
        ),
    row(Id::FtDropindex, "FT.DROPINDEX", -2, Cost::ByElements)
        .write()
        .flags(Flags::DANGEROUS)
        .routing(Routing::Index)
        .doc(
            "8.0.0",
            "O(1), or O(N) with DD for N documents",
            "Deletes an index, and with DD also its documents.",
            "index [DD]",
        ),
    row(Id::FtInfo, "FT.INFO", -2, Cost::ByElements).read().routing(Routing::Index).doc(
        "8.0.0",
        "O(N) for N recently modified documents",
        "Returns the definition of an index and its number of documents.",
        "index",
    ),
    row(Id::FtList, "FT._LIST", -1, Cost::ByElements)
        .read()
        .routing(Routing::AllShards(Merge::Union))
        .doc("8.0.0", "O(N) for N indexes", "Returns the names of the indexes.", ""),
    row(Id::FtSearch, "FT.SEARCH", -3, Cost::ByElements).read().routing(Routing::Index).doc(
        "8.0.0",
        "O(N) for N documents that match the most selective word, tag or range",
        "Returns the documents of an index that match a query.",
        "index query [NOCONTENT] [VERBATIM] [WITHSCORES] [SCORER scorer] [FILTER field min max] \
         [RETURN count field [field ...]] [SORTBY field [ASC | DESC]] \
         [LIMIT offset count] [TIMEOUT milliseconds] [PARAMS count name value [name value ...]] \
         [DIALECT dialect]",
    ),
];
