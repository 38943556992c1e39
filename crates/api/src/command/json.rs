//! Declares the commands on JSON documents, and converts their replies to RESP3.

use super::{CommandId as Id, Cost, Family, Format, Merge, Routing, Spec};
use crate::{Kind, Reply};

const FORMAT: Format = Format(Kind::Json.format());
const BY_SIZE: &str = "O(N) where N is the size of the document.";
const BY_SIZES: &str = "O(N) where N is the total size of the documents.";

const fn read(spec: Spec) -> Spec {
    spec.read().keys(1, 1, 1).uses(&["RO access"])
}

/// Every write also needs read permission, because a filter in its path can test stored values.
const fn write(spec: Spec) -> Spec {
    spec.write().rewrites().keys(1, 1, 1).uses(&["RW access update"])
}

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    write(Spec::data(Id::JsonSet, "JSON.SET", -4, Family::Json, FORMAT, Cost::ByElements))
        .grow()
        .keeps_keys()
        .doc(
            "8.0.0",
            BY_SIZE,
            "Sets the values at a path, or creates a document.",
            "key path value [NX | XX]",
        ),
    write(Spec::data(Id::JsonMset, "JSON.MSET", -4, Family::Json, FORMAT, Cost::ByElements))
        .grow()
        .keeps_keys()
        .keys(1, -1, 3)
        .doc(
            "8.0.0",
            BY_SIZES,
            "Atomically sets values in one or more documents.",
            "key path value [key path value ...]",
        ),
    write(Spec::data(Id::JsonMerge, "JSON.MERGE", 4, Family::Json, FORMAT, Cost::ByElements))
        .grow()
        .keeps_keys()
        .doc(
            "8.0.0",
            BY_SIZE,
            "Applies a merge patch (RFC 7396) to the values at a path.",
            "key path value",
        ),
    read(Spec::data(Id::JsonGet, "JSON.GET", -2, Family::Json, FORMAT, Cost::ByElements)).doc(
        "8.0.0",
        BY_SIZE,
        "Returns the values at one or more paths as JSON text.",
        "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]",
    ),
    read(Spec::data(Id::JsonMget, "JSON.MGET", -3, Family::Json, FORMAT, Cost::ByElements))
        .keys(1, -2, 1)
        .routing(Routing::Divided(Merge::Values))
        .doc(
            "8.0.0",
            BY_SIZES,
            "Returns the values at a path in one or more documents.",
            "key [key ...] path",
        ),
    write(Spec::data(Id::JsonDel, "JSON.DEL", -2, Family::Json, FORMAT, Cost::ByElements))
        .uses(&["RW access delete"])
        .doc(
            "8.0.0",
            BY_SIZE,
            "Deletes the values at a path. Deleting the root deletes the key.",
            "key [path]",
        ),
    write(Spec::data(Id::JsonForget, "JSON.FORGET", -2, Family::Json, FORMAT, Cost::ByElements))
        .uses(&["RW access delete"])
        .doc("8.0.0", BY_SIZE, "An alias of JSON.DEL.", "key [path]"),
    write(Spec::data(Id::JsonClear, "JSON.CLEAR", -2, Family::Json, FORMAT, Cost::ByElements))
        .keeps_keys()
        .doc(
            "8.0.0",
            BY_SIZE,
            "Empties the arrays and objects at a path, and sets the numbers to zero.",
            "key [path]",
        ),
    write(Spec::data(Id::JsonToggle, "JSON.TOGGLE", 3, Family::Json, FORMAT, Cost::ByElements))
        .keeps_keys()
        .doc("8.0.0", BY_SIZE, "Negates the booleans at a path.", "key path"),
    read(Spec::data(Id::JsonType, "JSON.TYPE", -2, Family::Json, FORMAT, Cost::ByElements)).doc(
        "8.0.0",
        BY_SIZE,
        "Returns the types of the values at a path.",
        "key [path]",
    ),
    write(Spec::data(
        Id::JsonNumincrby,
        "JSON.NUMINCRBY",
        4,
        Family::Json,
        FORMAT,
        Cost::ByElements,
    ))
    .grow()
    .keeps_keys()
    .doc("8.0.0", BY_SIZE, "Increments the numbers at a path.", "key path value"),
    write(Spec::data(
        Id::JsonNummultby,
        "JSON.NUMMULTBY",
        4,
        Family::Json,
        FORMAT,
        Cost::ByElements,
    ))
    .grow()
    .keeps_keys()
    .doc("8.0.0", BY_SIZE, "Multiplies the numbers at a path.", "key path value"),
    write(Spec::data(Id::JsonNumpowby, "JSON.NUMPOWBY", 4, Family::Json, FORMAT, Cost::ByElements))
        .grow()
        .keeps_keys()
        .doc("8.0.0", BY_SIZE, "Raises the numbers at a path to a power.", "key path value"),
    write(Spec::data(
        Id::JsonStrappend,
        "JSON.STRAPPEND",
        -3,
        Family::Json,
        FORMAT,
        Cost::ByElements,
    ))
    .grow()
    .keeps_keys()
    .doc(
        "8.0.0",
        BY_SIZE,
        "Appends a JSON string to the strings at a path.",
        "key [path] value",
    ),
    read(Spec::data(Id::JsonStrlen, "JSON.STRLEN", -2, Family::Json, FORMAT, Cost::ByElements))
        .doc(
            "8.0.0",
            BY_SIZE,
            "Returns the lengths of the strings at a path, in bytes.",
            "key [path]",
        ),
    write(Spec::data(
        Id::JsonArrappend,
        "JSON.ARRAPPEND",
        -4,
        Family::Json,
        FORMAT,
        Cost::ByElements,
    ))
    .grow()
    .keeps_keys()
    .doc(
        "8.0.0",
        BY_SIZE,
        "Appends values to the arrays at a path.",
        "key path value [value ...]",
    ),
    write(Spec::data(
        Id::JsonArrinsert,
        "JSON.ARRINSERT",
        -5,
        Family::Json,
        FORMAT,
        Cost::ByElements,
    ))
    .grow()
    .keeps_keys()
    .doc(
        "8.0.0",
        BY_SIZE,
        "Inserts values before an index in the arrays at a path.",
        "key path index value [value ...]",
    ),
    read(Spec::data(Id::JsonArrindex, "JSON.ARRINDEX", -4, Family::Json, FORMAT, Cost::ByElements))
        .doc(
            "8.0.0",
            BY_SIZE,
            "Returns the first index of a value in the arrays at a path.",
            "key path value [start [stop]]",
        ),
    read(Spec::data(Id::JsonArrlen, "JSON.ARRLEN", -2, Family::Json, FORMAT, Cost::ByElements))
        .doc("8.0.0", BY_SIZE, "Returns the lengths of the arrays at a path.", "key [path]"),
    write(Spec::data(Id::JsonArrpop, "JSON.ARRPOP", -2, Family::Json, FORMAT, Cost::ByElements))
        .keeps_keys()
        .returns_values()
        .doc(
            "8.0.0",
            BY_SIZE,
            "Removes and returns an element of each array at a path, by default the last.",
            "key [path [index]]",
        ),
    write(Spec::data(Id::JsonArrtrim, "JSON.ARRTRIM", 5, Family::Json, FORMAT, Cost::ByElements))
        .keeps_keys()
        .doc(
            "8.0.0",
            BY_SIZE,
            "Trims the arrays at a path to an inclusive range of indexes.",
            "key path start stop",
        ),
    read(Spec::data(Id::JsonObjkeys, "JSON.OBJKEYS", -2, Family::Json, FORMAT, Cost::ByElements))
        .doc("8.0.0", BY_SIZE, "Returns the member names of the objects at a path.", "key [path]"),
    read(Spec::data(Id::JsonObjlen, "JSON.OBJLEN", -2, Family::Json, FORMAT, Cost::ByElements))
        .doc(
            "8.0.0",
            BY_SIZE,
            "Returns the number of members in each object at a path.",
            "key [path]",
        ),
    read(Spec::data(Id::JsonResp, "JSON.RESP", -2, Family::Json, FORMAT, Cost::ByElements)).doc(
        "8.0.0",
        BY_SIZE,
        "Returns the values at a path as nested arrays.",
        "key [path]",
    ),
    read(Spec::data(Id::JsonDebug, "JSON.DEBUG", -2, Family::Json, FORMAT, Cost::ByElements))
        .keys(2, 2, 1)
        .doc(
            "8.0.0",
            BY_SIZE,
            "Returns the stored sizes of the values at a path, in bytes.",
            "<MEMORY key [path] | HELP>",
        ),
];

/// Converts a reply from its RESP2 shape, in which the node produces and stores it.
pub(super) fn resp3(id: Id, reply: Reply) -> Reply {
    match (id, reply) {
        (Id::JsonType, reply) if !reply.is_error() => Reply::Array(vec![reply]),
        (Id::JsonNumincrby | Id::JsonNummultby | Id::JsonNumpowby, Reply::Bulk(text)) => {
            let text = String::from_utf8_lossy(&text);
            Reply::Array(text.trim_matches(['[', ']']).split_terminator(',').map(number).collect())
        }
        (_, reply) => reply,
    }
}

/// Converts a JSON number or `null`. An integer beyond the range of RESP becomes a double.
fn number(text: &str) -> Reply {
    match text.parse() {
        Ok(integer) => Reply::Int(integer),
        Err(_) => text.parse().map_or(Reply::Nil, Reply::Double),
    }
}
