//! Parses the arguments of `VKV.*` commands into requests. Each function takes all arguments,
//! starting with the command name.

use std::time::Duration;

use bytes::Bytes;

use super::spell::{COMPARE_OPS, SORT_TARGETS};
use super::{
    Changes, Compact, Compare, CompareTarget, DeleteRange, Import, ImportStep, ImportedLease,
    KeyRange, KeyValue, LeaseGrant, LeaseKeepAlive, LeaseRevoke, LeaseTimeToLive, Op, Put,
    RangeRequest, Refusal, SortOrder, Txn, TxnLimits,
};
use crate::limits::{KEY_BYTES_MAX, TXN_DEPTH_MAX};
use crate::{Args, CommandId, ErrorCode, ReplyError};

/// A parsed request, or why the arguments are refused.
pub type ParseResult<T> = Result<T, Refusal>;

/// An optional restriction of a lease command to the user's permitted keys. The command is refused
/// if any other key is attached to the lease.
pub type KeyRestriction = Option<PermittedKeys>;

/// The key ranges and patterns that a user is permitted to access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PermittedKeys {
    /// The ranges, one for each RANGE option.
    pub ranges: Vec<KeyRange>,
    /// The patterns after WITHIN.
    pub patterns: Vec<Bytes>,
}

/// The first cluster format version in which VKV.LEASE accepts RANGE, and KEEPALIVE can be
/// restricted to a user's keys.
pub const RANGES_FORMAT: u64 = 4;

/// A parsed VKV.LEASE subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lease {
    /// Creates a lease (GRANT).
    Grant(LeaseGrant),
    /// Deletes a lease and its keys (REVOKE).
    Revoke(LeaseRevoke, KeyRestriction),
    /// Renews a lease (KEEPALIVE).
    KeepAlive(LeaseKeepAlive, KeyRestriction),
    /// Returns a lease's remaining time (TTL).
    TimeToLive(LeaseTimeToLive, KeyRestriction),
    /// Lists all leases (LIST).
    List,
}

/// Parses a VKV.RANGE command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn range(args: Args<'_>) -> ParseResult<RangeRequest> {
    let request = ArgParser::new(args).whole(ArgParser::range)?;
    request.range.check().map(|()| request)
}

/// Parses a VKV.PUT command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn put(args: Args<'_>) -> ParseResult<Put> {
    let put = ArgParser::new(args).whole(ArgParser::put)?;
    put.check().map(|()| put)
}

/// Parses a VKV.DEL command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn delete(args: Args<'_>) -> ParseResult<DeleteRange> {
    let delete = ArgParser::new(args).whole(ArgParser::delete)?;
    delete.range.check().map(|()| delete)
}

/// Parses a VKV.TXN command of any length that a node can be configured to accept.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn txn(args: Args<'_>) -> ParseResult<Txn> {
    txn_within(args, TxnLimits::HIGHEST)
}

/// Parses a VKV.TXN command that must not exceed `limits`.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn txn_within(args: Args<'_>, limits: TxnLimits) -> ParseResult<Txn> {
    let words = ArgParser { limits, ..ArgParser::new(args) };
    let txn = words.whole(|words| words.txn(1))?;
    txn.check(limits).map(|()| txn)
}

/// What a node must know to admit and route a transaction.
#[derive(Default)]
pub(crate) struct TxnSummary {
    /// The lowest value of `max-txn-ops` that allows the transaction.
    pub(crate) length: usize,
    pub(crate) has_puts: bool,
    pub(crate) has_deletes: bool,
}

/// Scans a VKV.TXN command without allocating, because a node does so several times on its event
/// loop.
pub(crate) fn shape(args: Args<'_>, limits: TxnLimits) -> ParseResult<TxnSummary> {
    let words = ArgParser { copies: CopyMode::Nothing, limits, ..ArgParser::new(args) };
    words.whole(|words| words.shape(1))
}

/// Parses a command that names keys into a transaction, without values and without checks. That is
/// enough to determine what the command reads and writes.
pub(crate) fn outline(id: CommandId, args: Args<'_>) -> ParseResult<Txn> {
    let mut words = ArgParser { copies: CopyMode::Keys, ..ArgParser::new(args) };
    let op = match id {
        CommandId::VkvTxn | CommandId::VkvTxnRo | CommandId::VkvTxnDel => {
            return words.whole(|words| words.txn(1));
        }
        CommandId::VkvRange => Op::Range(words.range()?),
        CommandId::VkvChanges => Op::Range(RangeRequest::new(words.keys()?)),
        CommandId::VkvPut => Op::Put(words.put()?),
        CommandId::VkvDel => Op::DeleteRange(words.delete()?),
        _ => return Ok(Txn::default()),
    };
    Ok(Txn { success: vec![op], ..Txn::default() })
}

/// Parses a VKV.COMPACT command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn compact(args: Args<'_>) -> ParseResult<Compact> {
    ArgParser::new(args).whole(|words| Ok(Compact { revision: words.number()? }))
}

/// Parses a VKV.LEASE command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn lease(args: Args<'_>) -> ParseResult<Lease> {
    lease_in_format(args, true)
}

/// Parses a VKV.LEASE command from a log entry. In formats before [`RANGES_FORMAT`], `has_ranges`
/// must be false, so that this member refuses the newer options with the same error as older
/// members.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn lease_in_format(args: Args<'_>, has_ranges: bool) -> ParseResult<Lease> {
    ArgParser::new(args).whole(|words| {
        Ok(if words.takes("GRANT") {
            let ttl = words.number()?;
            Lease::Grant(LeaseGrant {
                ttl,
                id: if words.takes("ID") { words.number()? } else { 0 },
            })
        } else if words.takes("REVOKE") {
            Lease::Revoke(LeaseRevoke { id: words.number()? }, words.within(has_ranges)?)
        } else if words.takes("KEEPALIVE") {
            let request = LeaseKeepAlive { id: words.number()? };
            Lease::KeepAlive(request, if has_ranges { words.within(true)? } else { None })
        } else if words.takes("TTL") {
            let request = LeaseTimeToLive { id: words.number()?, keys: words.takes("KEYS") };
            Lease::TimeToLive(request, words.within(has_ranges)?)
        } else if words.takes("LIST") {
            Lease::List
        } else {
            return Err(words.expected("GRANT, REVOKE, KEEPALIVE, TTL or LIST"));
        })
    })
}

/// Parses a VKV.CHANGES command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn changes(args: Args<'_>) -> ParseResult<Changes> {
    ArgParser::new(args).whole(|words| {
        let mut changes = Changes { range: words.keys()?, ..Changes::default() };
        loop {
            if words.takes("FROM") {
                changes.start_revision = words.unsigned()?;
            } else if words.takes("LIMIT") {
                changes.limit = words.unsigned()?;
            } else if words.takes("PREVKV") {
                changes.prev_kv = true;
            } else if words.takes("BLOCK") {
                changes.block = Some(Duration::from_millis(words.unsigned()?.cast_unsigned()));
            } else {
                return changes.range.check().map(|()| changes);
            }
        }
    })
}

/// Parses a VKV.IMPORT command.
///
/// # Errors
/// The arguments are malformed, or the request is invalid regardless of the stored data.
pub fn import(args: Args<'_>) -> ParseResult<Import> {
    ArgParser::new(args).whole(|words| {
        if words.takes("ABORT") {
            return Ok(Import { revision: 0, step: ImportStep::Abort });
        }
        let steps = [("BEGIN", Some(ImportStep::Begin)), ("END", Some(ImportStep::End))];
        let step = if words.takes("ADD") {
            None
        } else {
            words.named(&steps, "BEGIN, ADD, END or ABORT")?
        };
        let revision = words.unsigned()?;
        Ok(Import { revision, step: step.map_or_else(|| words.piece(), Ok)? })
    })
}

/// Which arguments are copied into the parsed request. The other arguments are left empty.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyMode {
    All,
    Keys,
    Nothing,
}

struct ArgParser<'a> {
    args: Args<'a>,
    at: usize,
    /// The number of conditions and operations parsed so far.
    ops: usize,
    limits: TxnLimits,
    copies: CopyMode,
}

impl<'a> ArgParser<'a> {
    fn new(args: Args<'a>) -> Self {
        Self { args, at: 1, ops: 0, limits: TxnLimits::HIGHEST, copies: CopyMode::All }
    }

    fn whole<T>(mut self, parse: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        let parsed = parse(&mut self)?;
        if self.at == self.args.len() { Ok(parsed) } else { Err(self.expected("a known option")) }
    }

    fn expected(&self, what: &str) -> Refusal {
        let message = format!("syntax error: argument {} must be {what}", self.at);
        Refusal::Other(ReplyError { code: ErrorCode::Err, message: message.into() })
    }

    fn takes(&mut self, name: &str) -> bool {
        let is_next = self.args.at(self.at).eq_ignore_ascii_case(name.as_bytes());
        self.at += usize::from(is_next);
        is_next
    }

    fn named<T: Clone>(&mut self, names: &[(&str, T)], what: &str) -> ParseResult<T> {
        let found = names.iter().find(|(name, _)| self.takes(name));
        found.map(|(_, it)| it.clone()).ok_or_else(|| self.expected(what))
    }

    fn next<T>(&mut self, what: &str, parse: impl FnOnce(&'a [u8]) -> Option<T>) -> ParseResult<T> {
        let parsed = self.args.get(self.at).and_then(parse).ok_or_else(|| self.expected(what))?;
        self.at += 1;
        Ok(parsed)
    }

    fn number(&mut self) -> ParseResult<i64> {
        self.next("an integer", integer)
    }

    fn unsigned(&mut self) -> ParseResult<i64> {
        self.next("an integer that is not negative", |word| integer(word).filter(|it| *it >= 0))
    }

    fn value(&mut self) -> ParseResult<Bytes> {
        let value = self.next("a value", Some)?;
        Ok(if self.copies == CopyMode::All { Bytes::copy_from_slice(value) } else { Bytes::new() })
    }

    fn key(&mut self) -> ParseResult<Bytes> {
        self.bytes_up_to(KEY_BYTES_MAX)
    }

    fn bytes_up_to(&mut self, bytes_max: usize) -> ParseResult<Bytes> {
        let key = self.next("a key", Some)?;
        if key.len() > bytes_max {
            return Err(Refusal::KeyTooLarge);
        }
        Ok(if self.copies == CopyMode::Nothing {
            Bytes::new()
        } else {
            Bytes::copy_from_slice(key)
        })
    }

    fn keys(&mut self) -> ParseResult<KeyRange> {
        // A client asks for the page after a key by appending a zero byte to it.
        let key = self.bytes_up_to(KEY_BYTES_MAX + 1)?;
        Ok(if self.takes("TO") {
            KeyRange { key, range_end: self.bytes_up_to(KEY_BYTES_MAX + 1)? }
        } else if self.takes("PREFIX") {
            KeyRange::prefix(key)
        } else {
            KeyRange::key(key)
        })
    }

    fn range(&mut self) -> ParseResult<RangeRequest> {
        let mut request = RangeRequest::new(self.keys()?);
        loop {
            let numbers = [
                ("LIMIT", &mut request.limit),
                ("REV", &mut request.revision),
                ("MINMOD", &mut request.min_mod_revision),
                ("MAXMOD", &mut request.max_mod_revision),
                ("MINCREATE", &mut request.min_create_revision),
                ("MAXCREATE", &mut request.max_create_revision),
            ];
            if let Some((_, number)) = numbers.into_iter().find(|(name, _)| self.takes(name)) {
                *number = self.number()?;
            } else if self.takes("SORTBY") {
                request.sort_target =
                    self.named(&SORT_TARGETS, "KEY, VERSION, CREATE, MOD or VALUE")?;
            } else if self.takes("ASC") {
                request.sort_order = SortOrder::Ascend;
            } else if self.takes("DESC") {
                request.sort_order = SortOrder::Descend;
            } else if self.takes("KEYSONLY") {
                request.keys_only = true;
            } else if self.takes("COUNTONLY") {
                request.count_only = true;
            } else {
                return Ok(request);
            }
        }
    }

    fn put(&mut self) -> ParseResult<Put> {
        let mut put = Put::new(self.key()?, self.value()?);
        loop {
            if self.takes("LEASE") {
                put.lease = self.number()?;
            } else if self.takes("PREVKV") {
                put.prev_kv = true;
            } else if self.takes("IGNOREVALUE") {
                put.ignore_value = true;
            } else if self.takes("IGNORELEASE") {
                put.ignore_lease = true;
            } else {
                return Ok(put);
            }
        }
    }

    fn delete(&mut self) -> ParseResult<DeleteRange> {
        Ok(DeleteRange { range: self.keys()?, prev_kv: self.takes("PREVKV") })
    }

    fn compare(&mut self) -> ParseResult<Compare> {
        type Numeric = Option<fn(i64) -> CompareTarget>;
        let targets: [(&str, Numeric); 5] = [
            ("MOD", Some(CompareTarget::Mod)),
            ("CREATE", Some(CompareTarget::Create)),
            ("VERSION", Some(CompareTarget::Version)),
            ("LEASE", Some(CompareTarget::Lease)),
            ("VALUE", None),
        ];
        let range = self.keys()?;
        let numeric = self.named(&targets, "MOD, CREATE, VERSION, LEASE or VALUE")?;
        let op = self.named(&COMPARE_OPS, "=, !=, < or >")?;
        let target = match numeric {
            Some(target) => target(self.number()?),
            None => CompareTarget::Value(self.value()?),
        };
        Ok(Compare { range, target, op })
    }

    fn op(&mut self, depth: usize) -> ParseResult<Op> {
        if self.takes("PUT") {
            self.put().map(Op::Put)
        } else if self.takes("RANGE") {
            self.range().map(Op::Range)
        } else if self.takes("DEL") {
            self.delete().map(Op::DeleteRange)
        } else if self.takes("TXN") {
            let nested = self.txn(depth + 1)?;
            self.named(&[("END", ())], "IF, THEN, ELSE or END").map(|()| Op::Txn(nested))
        } else {
            Err(self.expected("RANGE, PUT, DEL or TXN"))
        }
    }

    fn txn(&mut self, depth: usize) -> ParseResult<Txn> {
        let mut txn = Txn::default();
        while depth <= TXN_DEPTH_MAX && self.ops <= self.limits.total() {
            if self.takes("IF") {
                txn.compare.push(self.compare()?);
            } else if self.takes("THEN") {
                txn.success.push(self.op(depth)?);
            } else if self.takes("ELSE") {
                txn.failure.push(self.op(depth)?);
            } else {
                return Ok(txn);
            }
            self.ops += 1;
        }
        Err(Refusal::TooManyOps)
    }

    /// Accepts the same arguments as [`Self::txn`].
    fn shape(&mut self, depth: usize) -> ParseResult<TxnSummary> {
        let mut shape = TxnSummary::default();
        let (mut conditions, mut success, mut failure) = (0_usize, 0, 0);
        while depth <= TXN_DEPTH_MAX && self.ops <= self.limits.total() {
            if self.takes("IF") {
                self.compare()?;
                conditions += 1;
            } else if self.takes("THEN") {
                self.add_op_to(&mut shape, depth)?;
                success += 1;
            } else if self.takes("ELSE") {
                self.add_op_to(&mut shape, depth)?;
                failure += 1;
            } else {
                shape.length += conditions.max(success).max(failure);
                return Ok(shape);
            }
            self.ops += 1;
        }
        Err(Refusal::TooManyOps)
    }

    /// Scans one operation, and records in `shape` whether it puts or deletes. A nested transaction
    /// raises `shape.length` to its own length, if that is greater.
    fn add_op_to(&mut self, shape: &mut TxnSummary, depth: usize) -> ParseResult<()> {
        if self.takes("TXN") {
            let nested = self.shape(depth + 1)?;
            shape.length = shape.length.max(nested.length);
            shape.has_puts |= nested.has_puts;
            shape.has_deletes |= nested.has_deletes;
            return self.named(&[("END", ())], "IF, THEN, ELSE or END");
        }
        let op = self.op(depth)?;
        shape.has_puts |= matches!(op, Op::Put(_));
        shape.has_deletes |= matches!(op, Op::DeleteRange(_));
        Ok(())
    }

    fn within(&mut self, has_ranges: bool) -> ParseResult<KeyRestriction> {
        let mut ranges = Vec::new();
        while has_ranges && self.takes("RANGE") {
            let mut key = || self.next("a key", |word| Some(Bytes::copy_from_slice(word)));
            ranges.push(KeyRange { key: key()?, range_end: key()? });
        }
        let patterns = self.takes("WITHIN").then(|| {
            let from = std::mem::replace(&mut self.at, self.args.len());
            self.args.iter_from(from).map(Bytes::copy_from_slice).collect()
        });
        let is_confined = patterns.is_some() || !ranges.is_empty();
        Ok(is_confined.then(|| PermittedKeys { ranges, patterns: patterns.unwrap_or_default() }))
    }

    fn piece(&mut self) -> ParseResult<ImportStep> {
        let (mut leases, mut kvs) = (Vec::new(), Vec::new());
        loop {
            if self.takes("LEASE") {
                leases.push(ImportedLease { id: self.number()?, ttl: self.number()? });
            } else if self.takes("KEY") {
                kvs.push(KeyValue {
                    key: self.key()?,
                    value: self.value()?,
                    create_revision: self.unsigned()?,
                    mod_revision: self.unsigned()?,
                    version: self.unsigned()?,
                    lease: self.number()?,
                });
            } else {
                return Ok(ImportStep::Add { leases, kvs });
            }
        }
    }
}

fn integer(word: &[u8]) -> Option<i64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
