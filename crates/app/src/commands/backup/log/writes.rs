//! Filters and formats the writes of a log entry for `quorate backup log`.
//!
//! The output contains only command names, keys and a few harmless arguments, because any value
//! could be a secret.

use std::fmt;

use quorate_api::command::{self, Family, Flags};
use quorate_api::versioned::{KeyRange, Op, Txn, parse};
use quorate_api::{CommandId as Id, Spec, glob};
use quorate_client::shown;
use quorate_offline::archive::logged::{LoggedWrite, RequestKind};
use serde::Serialize;

use crate::failure::Failure;
use crate::settings::layers::{Layers, items};

/// The maximum number of words shown for a write.
const WORDS_MAX: usize = 8;
const WORD_BYTES_MAX: usize = 256;

/// Returns the name of the equivalent Redis command, by which users may know the command.
fn known_as(id: Id) -> Option<&'static str> {
    Some(match id {
        Id::KvDelete
        | Id::VkvDel
        | Id::Unlink
        | Id::Getdel
        | Id::Delex
        | Id::Delifeq
        | Id::JsonDel
        | Id::JsonForget => "DEL",
        Id::KvPut | Id::VkvPut | Id::JsonSet => "SET",
        Id::KvRestore | Id::KvLoad | Id::KvUsed | Id::RestorePiece | Id::JsonRestore => "RESTORE",
        _ => return None,
    })
}

/// Returns true if `name` selects the command `spec`. For example, `acl` also selects ACL.PUT.
fn is_called(spec: &Spec, name: &str) -> bool {
    let names = [Some(spec.name), spec.name.split('.').next(), known_as(spec.id)];
    names.into_iter().flatten().any(|known| known.eq_ignore_ascii_case(name))
}

/// One write in a log entry. A transaction on versioned keys has one record for each put and each
/// deletion.
pub(super) struct WriteRecord<'a> {
    logged: LoggedWrite<'a>,
    spec: &'static Spec,
    /// The versioned keys that the write affects.
    range: Option<&'a KeyRange>,
}

impl WriteRecord<'_> {
    /// Returns the command name that the client sent. A large result is logged in several steps,
    /// and the last step records that name.
    fn sent_as(&self) -> &[u8] {
        match self.spec.id {
            Id::StagePublish => self.logged.args.at(3),
            _ if self.spec.id == self.logged.spec.id => self.logged.args.at(0),
            _ => self.spec.name.as_bytes(),
        }
    }

    /// Returns true if `--command name` selects this write. A script or transaction that was logged
    /// in several entries matches every name, because it may contain any command.
    fn is_called(&self, name: &str) -> bool {
        self.spec.id == Id::StageRun
            || is_called(self.spec, name)
            || is_called(self.logged.spec, name)
            || self.sent_as().eq_ignore_ascii_case(name.as_bytes())
    }

    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.spec.key_positions(self.logged.args).map(|at| self.logged.args.at(at))
    }

    /// Returns true if the write may have changed a key that matches `pattern`.
    fn touches(&self, pattern: &[u8]) -> bool {
        match self.range {
            Some(range) if range.is_single() => glob::matches(pattern, &range.key),
            Some(range) => {
                let prefix = glob::literal_prefix(pattern);
                range.contains(prefix) || range.key.starts_with(prefix)
            }
            None if self.spec.id == Id::FtDropindex => {
                self.logged.args.at(2).eq_ignore_ascii_case(b"DD")
            }
            None => {
                matches!(self.spec.id, Id::Flushall | Id::Flushdb | Id::Swapdb | Id::StageRun)
                    || self.keys().any(|key| glob::matches(pattern, key))
            }
        }
    }

    fn words(&self) -> Vec<&[u8]> {
        let harmless = match self.spec.id {
            Id::Flushall | Id::Flushdb | Id::Swapdb | Id::AclDelete | Id::FunctionDelete => {
                1..usize::MAX
            }
            Id::AclPut | Id::VkvCompact | Id::FtCreate => 1..2,
            Id::VkvLease | Id::VkvLeaseKeep | Id::FtDropindex => 1..3,
            Id::AclRoles => 2..4,
            _ => 0..0,
        };
        match self.range {
            Some(range) if range.is_single() => vec![&range.key[..]],
            Some(range) => vec![&range.key[..], &b"TO"[..], &range.range_end[..]],
            None => {
                let args = self.logged.args.iter_from(harmless.start).take(harmless.len());
                args.chain(self.keys()).collect()
            }
        }
    }

    pub(super) fn shown(&self) -> FormattedWrite {
        let cut = |word: &[u8]| match word.split_at_checked(WORD_BYTES_MAX) {
            Some((start, [_, ..])) => shown::plain(start) + "...",
            _ => shown::plain(word),
        };
        let all = self.words();
        let mut words = Vec::from_iter(all.iter().copied().take(WORDS_MAX).map(cut));
        words.extend((all.len() > WORDS_MAX).then(|| format!("... ({} in total)", all.len())));
        let within = match self.logged.within {
            RequestKind::Script => Some("a script"),
            RequestKind::Transaction => Some("MULTI"),
            RequestKind::Nothing => (self.spec.id != self.logged.spec.id).then_some("VKV.TXN"),
        };
        let db = (self.spec.family != Family::Versioned).then_some(self.logged.db);
        FormattedWrite { db, command: cut(&self.sent_as().to_ascii_uppercase()), words, within }
    }
}

/// A write formatted for text and JSON output. It contains no terminal control characters.
#[derive(Debug, Serialize)]
pub(super) struct FormattedWrite {
    /// `None` for versioned keys.
    db: Option<u8>,
    command: String,
    words: Vec<String>,
    within: Option<&'static str>,
}

impl fmt::Display for FormattedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.db.map_or(Ok(()), |db| write!(f, "db {db}  "))?;
        f.write_str(&self.command)?;
        self.words.iter().try_for_each(|word| write!(f, " {word}"))?;
        self.within.map_or(Ok(()), |within| write!(f, " (in {within})"))
    }
}

/// The filter specified by `--command` and `--key`.
pub(super) struct Filter {
    commands: Vec<String>,
    pattern: Option<Vec<u8>>,
}

impl Filter {
    /// Parses the filter. Rejects a command name that never appears in a log, because an empty
    /// result would suggest that no client sent the command.
    pub(super) fn of(layers: &Layers) -> Result<Self, Failure> {
        let is_logged =
            |spec: &&Spec| spec.is_write() && !spec.flags.has(Flags::TRIED | Flags::SEEKS);
        let name = |name: &str| {
            // Internal commands are logged, too.
            let all = (0..=u16::MAX).filter_map(command::by_id);
            let is_known = all.filter(is_logged).any(|spec| is_called(spec, name));
            is_known.then(|| name.to_owned()).ok_or_else(|| {
                format!(
                    "no write is logged as {name:?}. Read commands are not logged. Scripts and \
                     SORT are logged as the individual writes that they perform; use --key to \
                     find those writes"
                )
            })
        };
        let commands = layers.parse("command", |text| items(text).map(name).collect())?;
        let pattern = layers.get("key").map(|given| given.text.as_bytes().to_vec());
        Ok(Self { commands: commands.unwrap_or_default(), pattern })
    }

    /// Calls `take` for each write in `logged` that matches the filter.
    pub(super) fn each_match(
        &self,
        logged: LoggedWrite<'_>,
        take: &mut dyn FnMut(&WriteRecord<'_>),
    ) {
        if logged.is_continuation() {
            return;
        }
        let is_noise = logged.spec.is_upkeep()
            || matches!(
                logged.spec.id,
                Id::StageBegin
                    | Id::StagePut
                    | Id::StageAppend
                    | Id::StageDrop
                    | Id::ScriptKeep
                    | Id::ScriptUsed
                    | Id::SharedCopy
            );
        let mut offer = |id, range: Option<&KeyRange>| {
            let write = WriteRecord { logged, spec: command::spec(id), range };
            let is_named = self.commands.iter().any(|name| write.is_called(name));
            if (is_named || (self.commands.is_empty() && !is_noise))
                && self.pattern.as_ref().is_none_or(|pattern| write.touches(pattern))
            {
                take(&write);
            }
        };
        let txn = |op| Txn { success: vec![op], ..Txn::default() };
        let versioned = match logged.spec.id {
            Id::VkvPut => parse::put(logged.args).map(Op::Put).map(txn),
            Id::VkvDel => parse::delete(logged.args).map(Op::DeleteRange).map(txn),
            Id::VkvTxn | Id::VkvTxnDel => parse::txn(logged.args),
            id => return offer(id, None),
        };
        // A request that does not parse has changed nothing.
        versioned.unwrap_or_default().any(&mut |op| {
            match op {
                Op::Put(put) => offer(Id::VkvPut, Some(&KeyRange::key(put.key.clone()))),
                Op::DeleteRange(delete) => offer(Id::VkvDel, Some(&delete.range)),
                Op::Range(_) | Op::Txn(_) => {}
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedArgs;

    use super::*;

    #[test]
    fn the_command_filters_del_and_set_also_match_json_del_and_json_set() {
        for (id, name) in [(Id::JsonDel, "del"), (Id::JsonForget, "del"), (Id::JsonSet, "set")] {
            assert!(is_called(command::spec(id), name), "{id:?}");
        }
        assert!(!is_called(command::spec(Id::JsonSet), "del"));
    }

    #[test]
    fn ft_dropindex_matches_a_key_filter_only_with_the_dd_option() {
        let filter = Filter { commands: Vec::new(), pattern: Some(b"order:1".to_vec()) };
        let shown = |line: &str| {
            let args = OwnedArgs::new(line.split(' ').map(str::as_bytes));
            let (spec, args) = (command::spec(Id::FtDropindex), args.as_args());
            let logged =
                LoggedWrite { db: 0, spec, args, within: RequestKind::Nothing, scope: None };
            let mut shown = String::new();
            filter.each_match(logged, &mut |write| shown.push_str(&write.shown().to_string()));
            shown
        };
        assert_eq!(shown("FT.DROPINDEX orders DD"), "db 0  FT.DROPINDEX orders DD");
        assert_eq!(shown("ft.dropindex orders dd"), "db 0  FT.DROPINDEX orders dd");
        assert_eq!(shown("FT.DROPINDEX orders"), "");
    }
}
