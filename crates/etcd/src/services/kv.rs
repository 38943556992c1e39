//! Implements etcd's KV service by translating its messages into requests on versioned keys.

use quorate_api::Consistency;
use quorate_api::versioned::{self, CompareOp, KeyRange, Op, OpResponse};

use super::{answer, at};
use crate::call::Call;
use crate::messages::{
    CompactionRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest,
    DeleteRangeResponse, Done, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, ResponseOp, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
use crate::status::Status;
use crate::wire::CallTransport;

pub(super) async fn range(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let request: RangeRequest = call.request(wire).await?;
    let consistency = consistency_of(call, &[Some(&request)]);
    answer((call, wire), range_of(request)?, consistency, range_response).await
}

/// Returns the consistency for a request with these operations, where `None` is an operation that
/// is not a range. A request with only conditions is linearizable, because only a range can ask for
/// a serializable read.
fn consistency_of(call: &Call, ranges: &[Option<&RangeRequest>]) -> Consistency {
    // A lagging node must not report a committed revision as a future revision.
    let is_local = |it: &RangeRequest| it.serializable && it.revision <= call.server.revision();
    if !ranges.is_empty() && ranges.iter().all(|range| range.is_some_and(is_local)) {
        return Consistency::Stale { max_staleness: None };
    }
    call.server.linearizable
}

pub(super) async fn put(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let request = put_of(call.request(wire).await?);
    answer((call, wire), request, Consistency::Linearizable, put_response).await
}

pub(super) async fn delete_range(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let request = delete_of(call.request(wire).await?);
    answer((call, wire), request, Consistency::Linearizable, delete_response).await
}

pub(super) async fn txn(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let request = call.txn_request(wire).await?;
    let ops = request.success.iter().chain(&request.failure);
    let consistency =
        consistency_of(call, &Vec::from_iter(ops.map(|op| op.request_range.as_ref())));
    answer((call, wire), txn_of(request)?, consistency, txn_response).await
}

/// Compacts the history. `physical` is ignored, because clients can't observe when old records are
/// removed.
pub(super) async fn compact(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let CompactionRequest { revision, physical: _ } = call.request(wire).await?;
    answer((call, wire), versioned::Compact { revision }, Consistency::Linearizable, done).await
}

#[expect(clippy::needless_pass_by_value, reason = "`answer` needs this signature")]
pub(super) fn done(response: versioned::Header, header: ResponseHeader) -> Done {
    Done { header: at(header, response.revision) }
}

fn range_of(request: RangeRequest) -> Result<versioned::RangeRequest, Status> {
    Ok(versioned::RangeRequest {
        range: KeyRange { key: request.key, range_end: request.range_end },
        limit: request.limit,
        revision: request.revision,
        sort_order: match request.sort_order {
            SortOrder::NONE => versioned::SortOrder::None,
            SortOrder::ASCEND => versioned::SortOrder::Ascend,
            SortOrder::DESCEND => versioned::SortOrder::Descend,
            _ => return Err(Status::INVALID_SORT),
        },
        sort_target: match request.sort_target {
            SortTarget::KEY => versioned::SortTarget::Key,
            SortTarget::VERSION => versioned::SortTarget::Version,
            SortTarget::CREATE => versioned::SortTarget::Create,
            SortTarget::MOD => versioned::SortTarget::Mod,
            SortTarget::VALUE => versioned::SortTarget::Value,
            _ => return Err(Status::INVALID_SORT),
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

fn put_of(request: PutRequest) -> versioned::Put {
    let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    versioned::Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

fn delete_of(request: DeleteRangeRequest) -> versioned::DeleteRange {
    let DeleteRangeRequest { key, range_end, prev_kv } = request;
    versioned::DeleteRange { range: KeyRange { key, range_end }, prev_kv }
}

fn txn_of(request: TxnRequest) -> Result<versioned::Txn, Status> {
    let ops = |ops: Vec<RequestOp>| ops.into_iter().map(op_of).collect::<Result<_, _>>();
    Ok(versioned::Txn {
        compare: request.compare.into_iter().map(compare_of).collect::<Result<_, _>>()?,
        success: ops(request.success)?,
        failure: ops(request.failure)?,
    })
}

fn op_of(op: RequestOp) -> Result<Op, Status> {
    match (op.request_range, op.request_put, op.request_delete_range, op.request_txn) {
        (Some(range), None, None, None) => range_of(range).map(Op::Range),
        (None, Some(put), None, None) => Ok(Op::Put(put_of(put))),
        (None, None, Some(delete), None) => Ok(Op::DeleteRange(delete_of(delete))),
        (None, None, None, Some(txn)) => txn_of(txn).map(Op::Txn),
        (None, None, None, None) => {
            Err(Status::KEY_NOT_FOUND
                .because("an operation in the transaction contains no request"))
        }
        _ => Err(Status::invalid("an operation of a transaction has more than one request")),
    }
}

fn compare_of(compare: Compare) -> Result<versioned::Compare, Status> {
    use versioned::CompareTarget as Target;
    Ok(versioned::Compare {
        range: KeyRange { key: compare.key, range_end: compare.range_end },
        target: match compare.target {
            CompareTarget::VERSION => Target::Version(compare.version.unwrap_or_default()),
            CompareTarget::CREATE => Target::Create(compare.create_revision.unwrap_or_default()),
            CompareTarget::MOD => Target::Mod(compare.mod_revision.unwrap_or_default()),
            CompareTarget::VALUE => Target::Value(compare.value.unwrap_or_default()),
            CompareTarget::LEASE => Target::Lease(compare.lease.unwrap_or_default()),
            _ => return Err(Status::invalid("a condition has an unknown target")),
        },
        op: match compare.result {
            CompareResult::EQUAL => CompareOp::Equal,
            CompareResult::GREATER => CompareOp::Greater,
            CompareResult::LESS => CompareOp::Less,
            CompareResult::NOT_EQUAL => CompareOp::NotEqual,
            _ => return Err(Status::invalid("a condition has an unknown comparison")),
        },
    })
}

impl From<versioned::KeyValue> for KeyValue {
    fn from(kv: versioned::KeyValue) -> Self {
        let versioned::KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, create_revision, mod_revision, version, value, lease }
    }
}

impl From<KeyValue> for versioned::KeyValue {
    fn from(kv: KeyValue) -> Self {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

fn range_response(response: versioned::RangeResponse, header: ResponseHeader) -> RangeResponse {
    let versioned::RangeResponse { revision, count, more, kvs } = response;
    let kvs = kvs.into_iter().map(KeyValue::from).collect();
    RangeResponse { header: at(header, revision), kvs, more, count }
}

fn put_response(response: versioned::PutResponse, header: ResponseHeader) -> PutResponse {
    let prev_kv = response.prev_kv.map(KeyValue::from);
    PutResponse { header: at(header, response.revision), prev_kv }
}

fn delete_response(
    response: versioned::DeleteRangeResponse,
    header: ResponseHeader,
) -> DeleteRangeResponse {
    let versioned::DeleteRangeResponse { revision, deleted, prev_kvs } = response;
    let prev_kvs = prev_kvs.into_iter().map(KeyValue::from).collect();
    DeleteRangeResponse { header: at(header, revision), deleted, prev_kvs }
}

fn txn_response(response: versioned::TxnResponse, header: ResponseHeader) -> TxnResponse {
    let versioned::TxnResponse { revision, succeeded, responses } = response;
    let responses = responses.into_iter().map(op_response).collect();
    TxnResponse { header: at(header, revision), succeeded, responses }
}

/// Converts the result of one operation. As in etcd, its header contains only the revision.
fn op_response(response: OpResponse) -> ResponseOp {
    let (mut op, header) = (ResponseOp::default(), ResponseHeader::default());
    match response {
        OpResponse::Range(it) => op.response_range = Some(range_response(it, header)),
        OpResponse::Put(it) => op.response_put = Some(put_response(it, header)),
        OpResponse::DeleteRange(it) => op.response_delete_range = Some(delete_response(it, header)),
        OpResponse::Txn(it) => op.response_txn = Some(txn_response(it, header)),
    }
    op
}
