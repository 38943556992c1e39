//! Defines the messages of etcd's KV service.

use bytes::Bytes;

use super::{ResponseHeader, enumerations, messages};

enumerations! {
    /// The direction in which a range is sorted.
    SortOrder { 0 NONE, 1 ASCEND, 2 DESCEND, }
    /// The field by which a range is sorted.
    SortTarget { 0 KEY, 1 VERSION, 2 CREATE, 3 MOD, 4 VALUE, }
    /// How the key's field must relate to the given value.
    CompareResult { 0 EQUAL, 1 GREATER, 2 LESS, 3 NOT_EQUAL, }
    /// The field that is compared.
    CompareTarget { 0 VERSION, 1 CREATE, 2 MOD, 3 VALUE, 4 LEASE, }
}

messages! {
    /// A key at some revision.
    KeyValue {
        1 key: Bytes,
        2 create_revision: i64,
        3 mod_revision: i64,
        4 version: i64,
        5 value: Bytes,
        6 lease: i64,
    }

    /// Reads one key, or the keys from `key` up to but excluding `range_end`.
    RangeRequest {
        1 key: Bytes,
        2 range_end: Bytes,
        3 limit: i64,
        4 revision: i64,
        5 sort_order: SortOrder,
        6 sort_target: SortTarget,
        7 serializable: bool,
        8 keys_only: bool,
        9 count_only: bool,
        10 min_mod_revision: i64,
        11 max_mod_revision: i64,
        12 min_create_revision: i64,
        13 max_create_revision: i64,
    }

    /// A page of keys, and how many the whole range has.
    RangeResponse {
        1 header: Option<ResponseHeader>,
        2 kvs: Vec<KeyValue>,
        3 more: bool,
        4 count: i64,
    }

    /// Writes a key.
    PutRequest {
        1 key: Bytes,
        2 value: Bytes,
        3 lease: i64,
        4 prev_kv: bool,
        5 ignore_value: bool,
        6 ignore_lease: bool,
    }

    /// The result of a put, with the previous key-value pair if it was requested.
    PutResponse {
        1 header: Option<ResponseHeader>,
        2 prev_kv: Option<KeyValue>,
    }

    /// Deletes a key or a range.
    DeleteRangeRequest {
        1 key: Bytes,
        2 range_end: Bytes,
        3 prev_kv: bool,
    }

    /// The result of a deletion.
    DeleteRangeResponse {
        1 header: Option<ResponseHeader>,
        2 deleted: i64,
        3 prev_kvs: Vec<KeyValue>,
    }

    /// One operation of a transaction: exactly one field is set.
    RequestOp {
        1 request_range: Option<RangeRequest>,
        2 request_put: Option<PutRequest>,
        3 request_delete_range: Option<DeleteRangeRequest>,
        4 request_txn: Option<TxnRequest>,
    }

    /// The result of one operation: exactly one field is set.
    ResponseOp {
        1 response_range: Option<RangeResponse>,
        2 response_put: Option<PutResponse>,
        3 response_delete_range: Option<DeleteRangeResponse>,
        4 response_txn: Option<TxnResponse>,
    }

    /// A condition of a transaction. `target` selects which of the optional fields is compared.
    Compare {
        1 result: CompareResult,
        2 target: CompareTarget,
        3 key: Bytes,
        4 version: Option<i64>,
        5 create_revision: Option<i64>,
        6 mod_revision: Option<i64>,
        7 value: Option<Bytes>,
        8 lease: Option<i64>,
        64 range_end: Bytes,
    }

    /// Runs `success` if all conditions hold, and otherwise `failure`.
    TxnRequest {
        1 compare: Vec<Compare>,
        2 success: Vec<RequestOp>,
        3 failure: Vec<RequestOp>,
    }

    /// The results of the branch that has run.
    TxnResponse {
        1 header: Option<ResponseHeader>,
        2 succeeded: bool,
        3 responses: Vec<ResponseOp>,
    }

    /// Discards the history before a revision.
    CompactionRequest {
        1 revision: i64,
        2 physical: bool,
    }
}
