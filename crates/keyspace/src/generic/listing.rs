//! Implements KV.LIST, which returns a page of keys in byte order, following the rules of S3's
//! ListObjects.
//!
//! Keys that contain the separator after the requested prefix are rolled up into a common prefix
//! that ends with that separator. The listing seeks past these keys, so a common prefix costs the
//! same whether it covers one key or a million.

use std::ops::ControlFlow;

use quorate_api::glob::{self, Pattern};
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, FoundValue};

use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::record::{Record, RecordHeader};
use crate::layout::space;
use crate::types::data_type;

/// The maximum number of records that one page examines, so that a worker thread needs only
/// milliseconds.
const RECORDS_MAX: usize = 16 * 1024;
/// Each multiple of this many record bytes, or of this many pattern matching steps, counts as one
/// more record.
const RECORD_BYTES: usize = 4 * 1024;
/// A page ends when the total size of its names reaches this limit.
const NAME_BYTES_MAX: usize = 1024 * 1024;

/// KV.LIST prefix separator pattern type limit \[after\]: returns the keys, the prefixes, and the
/// `after` of the next page or nil. Each key comes as its name, type, revision, expiry or nil, and
/// size. The type `*` matches all types.
pub(crate) fn list(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let limit = usize::try_from(number::parse_or_error(args.at(5))?).ok();
    let limit = limit.filter(|limit| *limit > 0 && args.len() <= 7).ok_or_else(Reply::syntax)?;
    let (prefix, pattern) = (args.at(1), args.at(3));
    let mut page = PageBuilder {
        on,
        prefix,
        separator: args.at(2),
        pattern: (pattern != b"*").then(|| Pattern::new(pattern)),
        kind: Some(args.at(4)).filter(|kind| *kind != b"*"),
        space: limit,
        name_bytes: 0,
        records: 0,
        keys: Vec::new(),
        prefixes: Vec::new(),
        last: Vec::new(),
        is_last_listed: true,
    };
    let has_more = page.fill(glob::literal_prefix(pattern), args.get(6))?;
    let keys = page.keys.iter().map(|key| key.reply(on)).collect::<Result<_, _>>()?;
    let next = if has_more { Reply::Bulk(page.last.into()) } else { Reply::Nil };
    Ok(Reply::Array(vec![Reply::Array(keys), Reply::Array(page.prefixes), next]))
}

/// KV.DESCRIBE key: returns the key in the format of KV.LIST, or nil.
pub(crate) fn describe(on: &ReadContext<'_>, args: Args<'_>) -> CommandResult {
    let name = args.at(1);
    on.peek(name)?.map_or(Ok(Reply::Nil), |record| KeyInfo::of(name, &record).reply(on))
}

struct PageBuilder<'a> {
    on: &'a ReadContext<'a>,
    prefix: &'a [u8],
    separator: &'a [u8],
    pattern: Option<Pattern<'a>>,
    /// The name of the only type that is listed.
    kind: Option<&'a [u8]>,
    /// How many more keys and prefixes fit on the page.
    space: usize,
    name_bytes: usize,
    records: usize,
    keys: Vec<KeyInfo>,
    prefixes: Vec<Reply>,
    /// The last key that was examined, or the prefix into which it was rolled up.
    last: Vec<u8>,
    is_last_listed: bool,
}

/// Why a scan of the records stops early.
enum StopReason {
    Full,
    /// The listing must continue after all keys that begin with [`PageBuilder::last`].
    RolledUp,
}

impl PageBuilder<'_> {
    /// Fills the page with keys that begin with both the prefix and `literal`. Returns true if keys
    /// remain for another page.
    fn fill(&mut self, literal: &[u8], after: Option<&[u8]>) -> Result<bool, EngineError> {
        let on = self.on;
        // Without this check, the engine might have to skip many deleted records.
        if on.row().keys == 0 {
            return Ok(false);
        }
        let meta = |key| space::meta(on.row().physical, key);
        let (prefix, literal) = (meta(self.prefix), meta(literal));
        let mut from = prefix.as_slice().max(literal.as_slice()).to_vec();
        let end = prefix.end().min(literal.end());
        if let Some(after) = after {
            let is_prefix = self.rolled_up(after) == Some(after);
            let after = meta(after);
            from =
                from.max(if is_prefix { after.end() } else { [after.as_slice(), &[0]].concat() });
        }
        while from < end {
            let mut ended = Ok(None);
            on.reader.visit(&from, &end, &mut |meta, value| {
                ended = self.take(meta, value);
                if let Ok(None) = ended {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            match ended? {
                None => break,
                Some(StopReason::Full) => return Ok(true),
                Some(StopReason::RolledUp) => {
                    from = space::meta(on.row().physical, &self.last).end();
                }
            }
        }
        Ok(false)
    }

    fn take(
        &mut self,
        meta: &[u8],
        value: &FoundValue<'_>,
    ) -> Result<Option<StopReason>, EngineError> {
        let key = space::user_key_of_meta(meta)?;
        if self.is_full() && !self.would_lose(key) {
            return Ok(Some(StopReason::Full));
        }
        let steps = self.pattern.as_ref().map_or(0, |pattern| pattern.cost(key));
        self.records += 1 + (key.len() + value.len()).saturating_add(steps) / RECORD_BYTES;
        let record = Record::decode(value.lend())?;
        let matches = self.pattern.as_ref().map_or(Ok(true), |it| self.on.matches(it, key))?;
        let has_kind = self.kind.is_none_or(|it| it == record.head().kind.name().as_bytes());
        self.is_last_listed = matches && has_kind && self.on.owns(key) && self.on.visible(&record);
        let prefix = self.rolled_up(key).filter(|_| self.is_last_listed);
        let name = prefix.unwrap_or(key);
        name.clone_into(&mut self.last);
        if !self.is_last_listed {
            return Ok(None);
        }
        self.on.budgeted.keep(name.len())?;
        self.space = self.space.saturating_sub(1);
        self.name_bytes += name.len();
        if prefix.is_some() {
            self.prefixes.push(Reply::bulk(name));
            return Ok(Some(StopReason::RolledUp));
        }
        self.keys.push(KeyInfo::of(key, &record));
        Ok(None)
    }

    fn is_full(&self) -> bool {
        self.space == 0 || self.records >= RECORDS_MAX || self.name_bytes >= NAME_BYTES_MAX
    }

    /// True if ending the page here would make the next page skip `key`. That happens when the last
    /// key was filtered out but ends with the separator: as `after`, it would be mistaken for a
    /// listed prefix.
    fn would_lose(&self, key: &[u8]) -> bool {
        !self.is_last_listed && self.rolled_up(key) == Some(&self.last)
    }

    /// `key` up to the first separator after the prefix, if it has one.
    fn rolled_up<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rest = key.strip_prefix(self.prefix).filter(|_| !self.separator.is_empty())?;
        let at = memchr::memmem::find(rest, self.separator)?;
        key.get(..self.prefix.len() + at + self.separator.len())
    }
}

struct KeyInfo {
    name: Vec<u8>,
    head: RecordHeader,
    payload_bytes: usize,
}

impl KeyInfo {
    fn of(name: &[u8], record: &Record<'_>) -> Self {
        Self { name: name.to_vec(), head: *record.head(), payload_bytes: record.payload_len() }
    }

    fn reply(&self, on: &ReadContext<'_>) -> CommandResult {
        let offset = on.databases.offset_of(self.head.revision);
        Ok(Reply::Array(vec![
            Reply::bulk(&self.name),
            Reply::Simple(self.head.kind.name().into()),
            int(self.head.revision),
            self.head.expire_ms.map_or(Reply::Nil, |ms| int(offset.to_wall(ms))),
            data_type::length(on, self.head.kind, &self.name)
                .unwrap_or(Ok(int(self.payload_bytes as u64)))?,
        ]))
    }
}

fn int(number: u64) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestKeyspace;

    /// Returns the names of the keys and prefixes on one page, and the `after` argument for the
    /// next page.
    fn page(play: &mut TestKeyspace, arguments: &str) -> (Vec<String>, Option<String>) {
        let text = |reply: &Reply| match reply {
            Reply::Bulk(name) => String::from_utf8(name.to_vec()).ok(),
            _ => None,
        };
        let reply = play.run(&format!("KV.LIST {arguments}"));
        let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
        let [Reply::Array(keys), Reply::Array(prefixes), next] = &parts[..] else { panic!() };
        let keys = keys.iter().map(|key| if let Reply::Array(key) = key { &key[0] } else { key });
        (keys.chain(prefixes).filter_map(text).collect(), text(next))
    }

    /// The names on all pages, sorted, and the number of pages.
    fn all(play: &mut TestKeyspace, arguments: &str) -> (String, usize) {
        let ((mut names, mut next), mut pages) = (page(play, arguments), 1);
        while let Some(after) = next {
            let (more, further) = page(play, &format!("{arguments} {after}"));
            names.extend(more);
            (next, pages) = (further, pages + 1);
        }
        names.sort();
        (names.join(" "), pages)
    }

    #[test]
    fn kv_list_returns_each_key_and_common_prefix_once_at_any_page_size() {
        let mut play = TestKeyspace::in_format(3);
        play.run("MSET t v u v u: v u:1 v u:1:a v u:1:b v u:2:a v u; v ua::b v v v");
        for (arguments, expected) in [
            ("u : *", "u u: u; ua:"),
            ("u: : *", "u: u:1 u:1: u:2:"),
            ("u :: *", "u u: u:1 u:1:a u:1:b u:2:a u; ua::"),
            ("u: : *b", "u:1:"),
            ("u / u:1*", "u:1 u:1:a u:1:b"),
            ("u: / u*a", "u:1:a u:2:a"),
            ("u / v*", ""),
        ] {
            let count = expected.split(' ').count();
            for limit in 1..=count + 1 {
                let (names, _) = all(&mut play, &format!("{arguments} * {limit}"));
                assert_eq!(names, expected, "{arguments} {limit}");
            }
        }
        assert_eq!(page(&mut play, "u : * * 4").1, None);
    }

    #[test]
    fn kv_list_with_a_type_filter_returns_only_keys_of_that_type_and_their_prefixes() {
        let mut play = TestKeyspace::in_format(3);
        play.run("MSET ka v kb:1 v kc:1 v");
        play.run("RPUSH kc:2 v");
        play.run("RPUSH kd v");
        assert_eq!(all(&mut play, "k : * list 1").0, "kc: kd");
    }

    #[test]
    fn a_common_prefix_is_skipped_by_a_seek_and_a_search_stops_at_its_work_limit() {
        let mut play = TestKeyspace::in_format(3);
        // The first page with the pattern `*x` reaches its work limit at the key `kb:`, which looks
        // like a common prefix.
        let pairs: String = (1..RECORDS_MAX).map(|number| format!(" ka:{number} v")).collect();
        play.run(&format!("MSET{pairs} kb: v kb:1 v kb:x v kc v"));
        assert_eq!(all(&mut play, "k : * * 100"), ("ka: kb: kc".to_owned(), 1));
        assert_eq!(page(&mut play, "k : *x * 100"), (Vec::new(), Some("kb:1".to_owned())));
        assert_eq!(all(&mut play, "k : *x * 100"), ("kb:".to_owned(), 2));
    }
}
