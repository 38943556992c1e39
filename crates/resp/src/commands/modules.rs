//! Reports the built-in JSON and search commands as modules, which client libraries check for.

use quorate_api::Reply;

/// Each module's name, and the version whose behavior Quorate follows.
pub(crate) const MODULES: [(&str, i64); 2] = [("ReJSON", 20803), ("search", 21005)];

/// Builds the reply to MODULE LIST.
pub(crate) fn list() -> Reply {
    let describe = |(name, version): (&str, i64)| {
        Reply::Map(vec![
            (Reply::bulk(b"name"), Reply::bulk(name.as_bytes())),
            (Reply::bulk(b"ver"), Reply::Int(version)),
            (Reply::bulk(b"path"), Reply::bulk(b"")),
            (Reply::bulk(b"args"), Reply::Array(Vec::new())),
        ])
    };
    Reply::Array(MODULES.map(describe).into())
}
