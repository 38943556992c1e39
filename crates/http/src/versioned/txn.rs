//! Serves the transaction and compaction endpoints for versioned keys.

use axum::extract::Request;
use axum::response::Response;
use quorate_api::Consistency;
use quorate_api::versioned::{
    Compact, Compare, CompareOp, CompareTarget, DeleteRange, Op, OpResponse, Put, RangeRequest,
    Refusal, Request as _, Txn, TxnResponse,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::shapes::{self, Key, StringInt};
use super::{write, written};
use crate::binary::JsonBytes;
use crate::body::ChargedBody;
use crate::charged::OverflowPolicy;
use crate::client::ClientExtractor;
use crate::error::{Problem, ProblemKind};
use crate::{answer, idempotency, json, query};

const EXPECTED: &str =
    r#"{"if":[{"key":"a","version":0}],"then":[{"put":{"key":"a","value":"1"}}]}"#;
/// No condition or operation has more JSON objects and lists than this.
const CONTAINERS_PER_OP: usize = 8;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Transaction {
    #[serde(rename = "if")]
    conditions: Vec<Condition>,
    then: Vec<Operation>,
    #[serde(rename = "else")]
    otherwise: Vec<Operation>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    key: Option<JsonBytes>,
    range_end: Option<JsonBytes>,
    prefix: Option<JsonBytes>,
    op: Option<String>,
    value: Option<JsonBytes>,
    version: Option<StringInt>,
    create_revision: Option<StringInt>,
    mod_revision: Option<StringInt>,
    lease: Option<StringInt>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum Operation {
    Get {
        key: Option<JsonBytes>,
        range_end: Option<JsonBytes>,
        prefix: Option<JsonBytes>,
        limit: Option<u32>,
        revision: Option<StringInt>,
        #[serde(default)]
        keys_only: bool,
    },
    Put {
        key: JsonBytes,
        value: JsonBytes,
        lease: Option<StringInt>,
        #[serde(default)]
        previous: bool,
    },
    Delete {
        key: Option<JsonBytes>,
        range_end: Option<JsonBytes>,
        prefix: Option<JsonBytes>,
        #[serde(default)]
        previous: bool,
    },
    Txn(Transaction),
}

impl Transaction {
    fn checked(self) -> Result<Txn, Problem> {
        let ops = |ops: Vec<Operation>| -> Result<Vec<Op>, Problem> {
            ops.into_iter().map(Operation::checked).collect()
        };
        let compare: Result<_, _> = self.conditions.into_iter().map(Condition::checked).collect();
        Ok(Txn { compare: compare?, success: ops(self.then)?, failure: ops(self.otherwise)? })
    }
}

impl Condition {
    fn checked(self) -> Result<Compare, Problem> {
        let op = match self.op.as_deref() {
            None | Some("=") => CompareOp::Equal,
            Some("!=") => CompareOp::NotEqual,
            Some("<") => CompareOp::Less,
            Some(">") => CompareOp::Greater,
            Some(_) => return Err(Problem::bad("The op of a condition must be =, !=, < or >.")),
        };
        let targets = [
            self.value.map(|value| CompareTarget::Value(value.0)),
            self.version.map(|it| CompareTarget::Version(it.0)),
            self.create_revision.map(|it| CompareTarget::Create(it.0)),
            self.mod_revision.map(|it| CompareTarget::Mod(it.0)),
            self.lease.map(|it| CompareTarget::Lease(it.0)),
        ];
        let mut targets = targets.into_iter().flatten();
        let (Some(target), None) = (targets.next(), targets.next()) else {
            return Err(Problem::bad(
                "A condition must specify exactly one of value, version, create_revision, \
                 mod_revision and lease.",
            ));
        };
        Ok(Compare { range: shapes::range(self.key, self.range_end, self.prefix)?, target, op })
    }
}

impl Operation {
    fn checked(self) -> Result<Op, Problem> {
        Ok(match self {
            Self::Get { key, range_end, prefix, limit, revision, keys_only } => {
                Op::Range(RangeRequest {
                    limit: limit.unwrap_or(0).into(),
                    revision: revision.unwrap_or_default().0,
                    keys_only,
                    ..RangeRequest::new(shapes::range(key, range_end, prefix)?)
                })
            }
            Self::Put { key, value, lease, previous } => {
                let lease = lease.unwrap_or_default().0;
                Op::Put(Put { lease, prev_kv: previous, ..Put::new(key.0, value.0) })
            }
            Self::Delete { key, range_end, prefix, previous } => {
                let range = shapes::range(key, range_end, prefix)?;
                Op::DeleteRange(DeleteRange { range, prev_kv: previous })
            }
            Self::Txn(nested) => Op::Txn(nested.checked()?),
        })
    }
}

#[derive(Serialize)]
struct TxnResult {
    /// The revision of the transaction. Omitted for a nested transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<StringInt>,
    succeeded: bool,
    results: Vec<OpResult>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum OpResult {
    Get { count: i64, keys: Vec<Key>, more: bool },
    Put { previous: Option<Key> },
    Delete { deleted: i64, previous: Vec<Key> },
    Txn(TxnResult),
}

impl TxnResult {
    fn of(txn: &Txn, response: TxnResponse) -> Option<Self> {
        let ops = if response.succeeded { &txn.success } else { &txn.failure };
        let result = |pair| match pair {
            (&Op::Range(RangeRequest { keys_only, .. }), OpResponse::Range(it)) => {
                let keys = shapes::keys(it.kvs, keys_only);
                Some(OpResult::Get { count: it.count, keys, more: it.more })
            }
            (_, OpResponse::Put(it)) => Some(OpResult::Put { previous: it.prev_kv.map(Key::from) }),
            (_, OpResponse::DeleteRange(it)) => {
                let previous = shapes::keys(it.prev_kvs, false);
                Some(OpResult::Delete { deleted: it.deleted, previous })
            }
            (Op::Txn(nested), OpResponse::Txn(it)) => Self::of(nested, it).map(OpResult::Txn),
            _ => None,
        };
        let results = ops.iter().zip(response.responses).map(result).collect::<Option<_>>()?;
        let revision = (response.revision > 0).then_some(StringInt(response.revision));
        Some(Self { revision, succeeded: response.succeeded, results })
    }
}

/// The objects and lists in `json`. They are counted first, because a body of the allowed size
/// could have so many that they need gigabytes of memory.
fn containers(json: &[u8]) -> usize {
    let (mut count, mut in_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

pub(super) async fn run(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let containers_max = CONTAINERS_PER_OP * client.txn_limits.total();
    let decode = move |held: &ChargedBody| {
        if containers(&held.bytes) > containers_max {
            return Err(Refusal::TooManyOps.into());
        }
        let txn = json::parse::<Transaction>(held, EXPECTED)?.checked()?;
        Ok((txn.call(), txn))
    };
    let ((call, txn), _held) = json::read_large(&client, body, decode).await?;
    let (is_read_only, idempotency) = (txn.is_read_only(), idempotency::of(&head.headers)?);
    let reply = client.versioned_reply(call, Consistency::Linearizable, idempotency).await?;
    let shape =
        move |reply| TxnResult::of(&txn, Txn::parse(reply)?).ok_or_else(Problem::unexpected_reply);
    let overflow_policy = if is_read_only { OverflowPolicy::Refuse } else { OverflowPolicy::Send };
    answer::json_of_any(&client, reply, overflow_policy, shape).await.map_err(|problem| {
        if is_read_only || problem.kind() != ProblemKind::TooLarge {
            return problem;
        }
        let detail = "The transaction has run, but its results are too large for one response. \
                      Read the keys, a few at a time.";
        Problem::new(ProblemKind::Unknown, detail)
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Compaction {
    revision: StringInt,
}

pub(super) async fn compact(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    query::none(&head.uri)?;
    let expected = r#"{"revision":"42"}"#;
    let Compaction { revision } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, expected).await?;
    let done = write(&client, &head, &Compact { revision: revision.0 }).await?;
    Ok(written(&json!({ "revision": StringInt(done.revision) })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counting_json_arrays_and_objects_ignores_brackets_inside_strings() {
        assert_eq!(containers(br#"{"a":["{\"[\\",{}]}"#), 3);
    }
}
