//! Tests the protobuf and JSON encodings. The protobuf samples come from the Python etcd client.

use super::*;
use crate::messages::{Filter, LeaseResponse, ResponseHeader, WatchRequest};

const LIMITS: TxnLimits = TxnLimits::DEFAULT;

const TXN: &[u8] =
    b"\n\r\x08\x03\x10\x02\x1a\x01k0\x00\x82\x04\x01l\x12\x15\x12\x13\n\x01k\x12\x01v\
    \x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01 \x01\x1a\x0b\n\t\n\x01k\x18\x05(\x02h\t";

const TXN_JSON: &str = concat!(
    r#"{"compare":[{"result":"NOT_EQUAL","target":"MOD","key":"aw==","mod_revision":"0","#,
    r#""range_end":"bA=="}],"success":[{"request_put":{"key":"aw==","value":"dg==","lease":"-1","#,
    r#""prev_kv":true}}],"failure":[{"request_range":{"key":"aw==","limit":"5","#,
    r#""sort_order":"DESCEND","max_create_revision":"9"}}]}"#,
);

#[test]
fn a_transaction_is_the_same_in_protobuf_and_in_json() {
    let txn = Format::Protobuf.decode_txn(TXN.into(), LIMITS).unwrap();
    assert_eq!(Format::Protobuf.encode(&txn).slice(5..), TXN);
    assert_eq!(Format::Json.encode(&txn), TXN_JSON);
    assert_eq!(Format::Json.decode_txn(TXN_JSON.into(), LIMITS), Ok(txn));
}

#[test]
fn a_message_is_measured_without_being_written() {
    let mut txn = Format::Protobuf.decode_txn(TXN.into(), LIMITS).unwrap();
    txn.compare[0].value = Some(vec![0; 100_000].into());
    for format in [Format::Protobuf, Format::Json, Format::JsonLines] {
        let written = format.encode(&txn).len();
        assert!((written..written + 200).contains(&format.bytes_at_most(&txn)), "{format:?}");
    }
}

#[test]
fn watch_filters_decode_from_packed_protobuf_and_from_json_names_or_numbers() {
    let packed: WatchRequest =
        Format::Protobuf.decode(b"\n\t\n\x01k*\x02\x00\x010\x01"[..].into()).unwrap();
    assert_eq!(packed.create_request.as_ref().unwrap().filters, [Filter::NOPUT, Filter::NODELETE]);
    let json = r#"{"createRequest":{"key":"aw","filters":["NOPUT",1],"prevKv":true,"new":1}}"#;
    assert_eq!(Format::Json.decode(json.into()), Ok(packed));
}

#[test]
fn json_omits_zero_fields_and_quotes_64_bit_numbers() {
    let header = Some(ResponseHeader { cluster_id: u64::MAX, ..ResponseHeader::default() });
    let line = Format::JsonLines.encode(&LeaseResponse { header, id: 7, ttl: 0 });
    assert_eq!(
        line,
        "{\"result\":{\"header\":{\"cluster_id\":\"18446744073709551615\"},\"ID\":\"7\"}}\n"
    );
}

#[test]
fn a_truncated_transaction_decodes_only_at_a_field_boundary() {
    let whole = (0..TXN.len())
        .filter(|end| Format::Protobuf.decode_txn(TXN[..*end].into(), LIMITS).is_ok());
    assert_eq!(whole.collect::<Vec<_>>(), [0, 15, 38]);
}

#[test]
fn decoding_rejects_a_transaction_with_too_many_operations() {
    let empty = |count| Format::Protobuf.decode_txn(b"\x12\0".repeat(count).into(), LIMITS);
    assert_eq!(empty(LIMITS.total()).unwrap().success.len(), LIMITS.total());
    assert!(empty(LIMITS.total() + 1).unwrap_err().is(&Status::TOO_MANY_OPERATIONS));
    let json =
        format!("{{\"success\":[{}{{}}]}}", "{},".repeat(JSON_VALUES_PER_OP * LIMITS.total()));
    assert!(
        Format::Json.decode_txn(json.into(), LIMITS).unwrap_err().is(&Status::TOO_MANY_OPERATIONS)
    );
}
