//! Defines the parts of the search commands on which front-ends, routers and replicas must agree
//! (`docs/design/documents.md`).

pub(crate) mod resp3;

use crate::{Args, OwnedArgs, Reply, ReplyError};

/// The last argument of a command that [`restrict`] has extended.
const RESTRICTED: &[u8] = b"\0PERMITTED-PREFIXES";

/// Returns the error of FT.INFO and FT.DROPINDEX for a missing index. Clients compare the text.
pub fn unknown_index() -> Reply {
    Reply::Error(ReplyError::own("Unknown index name"))
}

/// Returns the error of FT.SEARCH for a missing index. Clients look for its first three words.
pub fn no_such_index() -> Reply {
    Reply::err("no such index; FT._LIST lists the indexes, and FT.CREATE creates an index")
}

/// Returns the error of a search that exceeds its TIMEOUT or the limit on its work.
pub fn timed_out() -> Reply {
    Reply::Error(ReplyError::own(
        "Timeout limit was reached: the search did not finish in time; narrow the query with a \
         rare word, a tag or a range, or raise its TIMEOUT if it has one",
    ))
}

/// Returns the error of FT.CREATE for a name that is in use. Clients compare the entire text.
pub fn index_exists() -> Reply {
    Reply::Error(ReplyError::own("Index already exists"))
}

/// Appends the key prefixes that a user may access to a search command. Only the replica knows the
/// index, so the replica checks those permissions when it executes the command.
pub fn restrict(args: Args<'_>, prefixes: &[&[u8]]) -> OwnedArgs {
    let count = prefixes.len().to_string();
    let mut all = Vec::from_iter(args.iter_from(0));
    all.extend(prefixes);
    all.extend([count.as_bytes(), RESTRICTED]);
    OwnedArgs::new(all)
}

/// A search command, separated from the permissions that [`restrict`] has appended.
#[derive(Debug)]
pub struct Request<'a> {
    /// The client's arguments, without the name of the command.
    pub arguments: Vec<&'a [u8]>,
    /// Sorted prefixes, none of which starts with another.
    permitted: Vec<&'a [u8]>,
}

impl<'a> Request<'a> {
    /// Reads the permissions from the end of `args`, so a client cannot override the permissions
    /// that its front-end has appended.
    pub fn parse(args: Args<'a>) -> Self {
        let mut arguments = Vec::from_iter(args.iter_from(1));
        let [rest @ .., count, RESTRICTED] = arguments.as_slice() else {
            return Self { arguments, permitted: vec![b""] };
        };
        let end = rest.len();
        let start = end.saturating_sub(parse_count(count));
        arguments.truncate(end);
        let mut permitted = arguments.split_off(start);
        permitted.sort_unstable();
        permitted.dedup_by(|later, earlier| later.starts_with(earlier));
        Self { arguments, permitted }
    }

    /// Returns whether the user may access all keys under `prefixes`.
    pub fn permits(&self, prefixes: &[Vec<u8>]) -> bool {
        prefixes.iter().all(|prefix| has_prefix_of(&self.permitted, prefix))
    }
}

/// Returns whether `key` starts with one of the `sorted` prefixes, which must not overlap.
pub fn has_prefix_of(sorted: &[impl AsRef<[u8]>], key: &[u8]) -> bool {
    let (not_greater, _) = sorted.split_at(sorted.partition_point(|it| it.as_ref() <= key));
    not_greater.last().is_some_and(|prefix| key.starts_with(prefix.as_ref()))
}

/// Returns the key prefixes of FT.CREATE, by which a router selects the shard. The result is
/// arbitrary for a malformed command, which every shard rejects.
pub fn declared_prefixes(args: Args<'_>) -> Vec<&[u8]> {
    let mut prefixes = Vec::new();
    let mut at = 2;
    while let Some(option) = args.get(at).filter(|it| !it.eq_ignore_ascii_case(b"SCHEMA")) {
        let is_prefix = option.eq_ignore_ascii_case(b"PREFIX");
        let has_list = is_prefix || option.eq_ignore_ascii_case(b"STOPWORDS");
        let items = if has_list { parse_count(args.at(at + 1)).min(args.len()) } else { 0 };
        if is_prefix {
            prefixes = args.iter_from(at + 2).take(items).collect();
        }
        at += 2 + items;
    }
    if prefixes.is_empty() { vec![b""] } else { prefixes }
}

fn parse_count(text: &[u8]) -> usize {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
