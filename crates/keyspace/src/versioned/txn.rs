//! Implements VKV.PUT, VKV.DEL and VKV.TXN, the put, delete and transaction commands for versioned
//! keys.
//!
//! A transaction first evaluates all its conditions, including nested ones. It then validates the
//! operations in the selected branches, and only then executes them.

use std::cmp::Ordering;

use quorate_api::reply::ReplyCause;
use quorate_api::versioned::{
    Compare, CompareOp, CompareTarget, DeleteRange, DeleteRangeResponse, LONG_TXN_FORMAT, Op,
    OpResponse, Put, PutResponse, RangeRequest, RangeResponse, RangeSet, Refusal, Response as _,
    Txn, TxnLimits, TxnResponse, parse,
};
use quorate_api::{Args, Reply};
use quorate_engine::EngineError;

use super::layout::{self, KeyHeader};
use super::view::{Order, View, continue_if};
use super::writer::Writer;
use super::{lease, range};
use crate::context::stop::{CommandResult, EarlyExit};

/// The error before [`LONG_TXN_FORMAT`]. It must not change, because the reply to a request with an
/// idempotency key is replicated state.
const TOO_MANY_OPS_IN_OLDER_FORMATS: &str = "too many operations in txn request; the limits are \
    128 in a branch, 2048 in all, and 12 levels";

/// Parses VKV.TXN with the limits of the cluster format, which is read only for a long transaction.
pub(super) fn parse_in_format(
    args: Args<'_>,
    format: impl FnOnce() -> Result<u64, EngineError>,
) -> Result<Txn, EarlyExit> {
    let parsed = parse::txn_within(args, TxnLimits::DEFAULT);
    if !matches!(parsed, Err(Refusal::TooManyOps)) {
        return Ok(parsed?);
    }
    if format()? < LONG_TXN_FORMAT {
        return Err(Reply::err(TOO_MANY_OPS_IN_OLDER_FORMATS).into());
    }
    Ok(parse::txn(args)?)
}

/// The branch that a transaction takes, and the branches of its nested transactions.
struct BranchPath<'a> {
    succeeded: bool,
    ops: &'a [Op],
    nested: Vec<Self>,
}

impl<'a> BranchPath<'a> {
    fn of(view: &View<'_>, txn: &'a Txn) -> Result<Self, EarlyExit> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && holds(view, compare)?;
        }
        let (ops, mut nested) = (if succeeded { &txn.success } else { &txn.failure }, Vec::new());
        for op in ops {
            if let Op::Txn(txn) = op {
                nested.push(Self::of(view, txn)?);
            }
        }
        Ok(Self { succeeded, ops, nested })
    }

    /// Visits the reads, puts and deletions in their order.
    fn each(
        &self,
        visit: &mut dyn FnMut(&'a Op) -> Result<(), EarlyExit>,
    ) -> Result<(), EarlyExit> {
        let mut nested = self.nested.iter();
        self.ops.iter().try_for_each(|op| match op {
            Op::Txn(_) => nested.next().map_or(Ok(()), |path| path.each(visit)),
            op => visit(op),
        })
    }

    /// Builds the response from `of_ops`, the responses to the operations that [`BranchPath::each`]
    /// visits.
    fn response(
        &self,
        revision: i64,
        of_ops: &mut impl Iterator<Item = OpResponse>,
    ) -> TxnResponse {
        let mut nested = self.nested.iter();
        let responses = self.ops.iter().filter_map(|op| match op {
            Op::Txn(_) => nested.next().map(|path| OpResponse::Txn(path.response(0, of_ops))),
            _ => of_ops.next(),
        });
        TxnResponse { revision, succeeded: self.succeeded, responses: responses.collect() }
    }

    /// Rejects operations that can't be executed. Puts are checked before reads, as in etcd.
    fn check(&self, view: &View<'_>) -> Result<(), EarlyExit> {
        let mut deleted = RangeSet::default();
        self.each(&mut |op| match op {
            Op::DeleteRange(delete) => {
                deleted.insert(&delete.range);
                Ok(())
            }
            Op::Put(put) if keeps_any(put) && deleted.contains(&put.key) => {
                Err(Refusal::KeyNotFound.into())
            }
            Op::Put(put) => check_key(view, put).and_then(|()| check_lease(view, put)),
            _ => Ok(()),
        })?;
        self.each(&mut |op| match op {
            // etcd treats a negative revision as compacted, but only inside a transaction.
            Op::Range(read) if read.revision < 0 && read.revision < view.state.compacted => {
                Err(view.compacted().into())
            }
            Op::Range(read) => view.revision(read.revision).map(drop).map_err(EarlyExit::from),
            _ => Ok(()),
        })
    }
}

fn keeps_any(put: &Put) -> bool {
    put.ignore_value || put.ignore_lease
}

fn check_key(view: &View<'_>, put: &Put) -> Result<(), EarlyExit> {
    if keeps_any(put) && view.get(&put.key, view.state.revision)?.is_none() {
        return Err(Refusal::KeyNotFound.into());
    }
    Ok(())
}

fn check_lease(view: &View<'_>, put: &Put) -> Result<(), EarlyExit> {
    if put.lease != 0 && lease::find(view.reader, put.lease)?.is_none() {
        return Err(Refusal::LeaseNotFound.into());
    }
    Ok(())
}

fn holds(view: &View<'_>, compare: &Compare) -> Result<bool, EarlyExit> {
    let holds_for = |head: KeyHeader, value: Option<&[u8]>| {
        let ordering = match &compare.target {
            CompareTarget::Version(version) => Some(head.version.cmp(version)),
            CompareTarget::Create(revision) => Some(head.create_revision.cmp(revision)),
            CompareTarget::Mod(revision) => Some(head.mod_revision.cmp(revision)),
            CompareTarget::Lease(lease) => Some(head.lease.cmp(lease)),
            CompareTarget::Value(given) => value.map(|value| value.cmp(given)),
        };
        ordering.is_some_and(match compare.op {
            CompareOp::Equal => Ordering::is_eq,
            CompareOp::NotEqual => Ordering::is_ne,
            CompareOp::Greater => Ordering::is_gt,
            CompareOp::Less => Ordering::is_lt,
        })
    };
    let mut holds = holds_for(KeyHeader::default(), None);
    view.walk(&compare.range, view.state.revision, Order::Ascending, &mut |_, record| {
        holds = holds_for(KeyHeader::of(record)?, Some(layout::value_of(record)));
        Ok(continue_if(holds))
    })?;
    Ok(holds)
}

/// VKV.TXN without writes.
pub(super) fn read(view: &View<'_>, txn: &Txn) -> CommandResult {
    let (path, mut responses) = (BranchPath::of(view, txn)?, Vec::new());
    path.check(view)?;
    path.each(&mut |op| {
        let Op::Range(request) = op else { return Err(Reply::err("a read can't write").into()) };
        responses.push(OpResponse::Range(range::read(view, request)?));
        Ok(())
    })?;
    Ok(path.response(view.state.revision, &mut responses.into_iter()).into_reply())
}

/// VKV.TXN.
pub(super) fn write(writer: &mut Writer<'_>, txn: &Txn) -> CommandResult {
    let path = writer.look(|view| BranchPath::of(view, txn))?;
    writer.look(|view| path.check(view))?;
    let mut responses = Vec::new();
    path.each(&mut |op| {
        responses.extend(match op {
            Op::Range(request) => read_within(writer, request)?.map(OpResponse::Range),
            Op::Put(put) => Some(OpResponse::Put(execute_put(writer, put)?)),
            Op::DeleteRange(delete) => {
                Some(OpResponse::DeleteRange(execute_delete(writer, delete)?))
            }
            Op::Txn(_) => None,
        });
        Ok(())
    })?;
    let response = path.response(writer.state.revision, &mut responses.into_iter());
    Ok(reply(writer, response.into_reply()))
}

/// VKV.PUT.
pub(super) fn put(writer: &mut Writer<'_>, put: &Put) -> CommandResult {
    writer.look(|view| check_lease(view, put).and_then(|()| check_key(view, put)))?;
    Ok(execute_put(writer, put)?.into_reply())
}

/// VKV.DEL.
pub(super) fn delete(writer: &mut Writer<'_>, delete: &DeleteRange) -> CommandResult {
    let response = execute_delete(writer, delete)?;
    Ok(reply(writer, response.into_reply()))
}

fn reply(writer: &Writer<'_>, reply: Reply) -> Reply {
    if !writer.is_reply_too_large() {
        return reply;
    }
    ReplyCause::VersionedReplyTooLarge { revision: writer.state.revision }.reply()
}

/// Returns `None` if the reply has become too large. The transaction's writes must still be
/// executed.
fn unless_too_large<T>(
    writer: &Writer<'_>,
    result: Result<T, EarlyExit>,
) -> Result<Option<T>, EarlyExit> {
    match result {
        Err(EarlyExit::Answer(_)) if writer.is_reply_too_large() => Ok(None),
        result => result.map(Some),
    }
}

fn read_within(
    writer: &Writer<'_>,
    request: &RangeRequest,
) -> Result<Option<RangeResponse>, EarlyExit> {
    // The revision was checked before the first write. Don't check again: writes can't be undone.
    let revision = if request.revision > 0 { request.revision } else { writer.state.revision };
    unless_too_large(writer, writer.look(|view| range::read_at(view, request, revision)))
}

fn execute_put(writer: &mut Writer<'_>, put: &Put) -> Result<PutResponse, EarlyExit> {
    let prev_kv = writer.put(put)?;
    let kept = prev_kv.map(|kv| writer.look(|view| view.keep_key(&kv)).map(|()| kv)).transpose();
    let prev_kv = unless_too_large(writer, kept)?.flatten();
    Ok(PutResponse { revision: writer.state.revision, prev_kv })
}

fn execute_delete(
    writer: &mut Writer<'_>,
    delete: &DeleteRange,
) -> Result<DeleteRangeResponse, EarlyExit> {
    let before =
        delete.prev_kv.then(|| read_within(writer, &RangeRequest::new(delete.range.clone())));
    let prev_kvs = before.transpose()?.flatten().map(|it| it.kvs).unwrap_or_default();
    let deleted = i64::try_from(writer.delete_range(&delete.range)?).unwrap_or(i64::MAX);
    Ok(DeleteRangeResponse { revision: writer.state.revision, deleted, prev_kvs })
}
