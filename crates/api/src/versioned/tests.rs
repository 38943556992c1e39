//! Tests the validation of requests on versioned keys, and the round-trip encoding of requests and
//! responses.

use std::time::Duration;

use bytes::Bytes;

use super::*;
use crate::limits::{TXN_DEPTH_MAX, TXN_OPS_MAX};

fn words(line: &str) -> OwnedArgs {
    OwnedArgs::new(line.split(' '))
}

fn txn(line: &str) -> Result<Txn, Refusal> {
    parse::txn_within(words(&format!("VKV.TXN {line}")).as_args(), TxnLimits::DEFAULT)
}

#[test]
fn a_transaction_survives_parsing_and_encoding_whatever_its_keys_are_called() {
    let line = "VKV.TXN IF THEN MOD = 5 IF a TO b VALUE != END THEN PUT ELSE IF LEASE -7 PREVKV \
                THEN TXN IF x LEASE > 0 ELSE DEL TO TO TP PREVKV END ELSE RANGE a TO c LIMIT 2 \
                REV 3 SORTBY CREATE DESC KEYSONLY COUNTONLY MINMOD 1 MAXMOD 2 MINCREATE 3 \
                MAXCREATE 4";
    let parsed = parse::txn(words(line).as_args()).unwrap();
    assert_eq!((parsed.compare.len(), parsed.success.len(), parsed.failure.len()), (2, 2, 1));
    assert_eq!(parsed.args(), words(line));
}

#[test]
fn changes_and_imports_survive_encoding_and_parsing() {
    let block = Some(Duration::from_millis(5));
    let changes =
        Changes { range: KeyRange::prefix("a"), start_revision: 4, limit: 2, prev_kv: true, block };
    assert_eq!(parse::changes(changes.args().as_args()), Ok(changes));
    let kv = KeyValue { key: "k".into(), mod_revision: 3, lease: -1, ..KeyValue::default() };
    let add = ImportStep::Add { leases: vec![ImportedLease { id: -1, ttl: 9 }], kvs: vec![kv] };
    for step in [ImportStep::Begin, add, ImportStep::End] {
        let import = Import { revision: 7, step };
        assert_eq!(parse::import(import.args().as_args()), Ok(import));
    }
}

#[test]
fn only_a_transaction_with_a_put_needs_free_space_and_one_without_writes_is_a_read() {
    for (line, reads, grows) in [
        ("IF a MOD = 1 THEN RANGE PUT", true, false),
        ("THEN RANGE a ELSE TXN THEN DEL a END", false, false),
        ("THEN DEL a ELSE TXN ELSE PUT b 1 END", false, true),
    ] {
        let call = txn(line).unwrap().call();
        assert_eq!((call.spec.is_read(), call.spec.needs_free_space()), (reads, grows), "{line}");
        let asked = command::spec(CommandId::VkvTxn).asked_for(call.args.as_args());
        assert_eq!(asked.id, call.spec.id, "{line}");
    }
}

#[test]
fn a_key_may_be_written_only_once_on_any_path_through_a_transaction() {
    for (line, is_refused) in [
        ("THEN PUT a 1 THEN PUT a 2", true),
        ("THEN PUT a 1 ELSE PUT a 2", false),
        ("ELSE PUT ab 1 ELSE DEL a PREFIX", true),
        ("THEN DEL a THEN DEL a", false),
        ("THEN TXN THEN PUT a 1 ELSE PUT a 2 END", false),
        ("THEN TXN ELSE PUT a 1 END THEN PUT a 2", true),
        ("THEN TXN THEN DEL a END THEN TXN THEN PUT a 1 END", true),
        ("THEN TXN THEN PUT a 1 END THEN TXN THEN DEL a END", false),
        ("THEN PUT b 1 THEN DEL a TO \0", false),
    ] {
        assert_eq!(txn(line).err(), is_refused.then_some(Refusal::DuplicateKey), "{line}");
    }
}

#[test]
fn a_transaction_is_limited_in_length_and_depth() {
    let long = |ops| txn(&vec!["THEN RANGE a"; ops].join(" ")).err();
    assert_eq!((long(TXN_OPS_MAX), long(TXN_OPS_MAX + 1)), (None, Some(Refusal::TooManyOps)));
    let deep = |n| txn(&format!("{}THEN DEL a{}", "THEN TXN ".repeat(n), " END".repeat(n))).err();
    assert_eq!((deep(TXN_DEPTH_MAX - 1), deep(100_000)), (None, Some(Refusal::TooManyOps)));
}

#[test]
fn a_long_transaction_must_fit_the_operation_limit_and_needs_an_upgraded_cluster() {
    let limits = TxnLimits::new(200);
    let reads = |count| " ELSE RANGE a".repeat(count);
    let nested = |count| format!(" THEN TXN{} END", reads(count));
    for (ops, is_allowed) in [
        (reads(200), true),
        (reads(201), false),
        (" IF a MOD = 1".repeat(201), false),
        (nested(198).repeat(2), true),
        (nested(199).repeat(2), false),
        (nested(99).repeat(32), true),
        (nested(99).repeat(32) + &reads(1), false),
    ] {
        let args = words(&format!("VKV.TXN{ops}"));
        let refusal = |format| limits.refusal(format, CommandId::VkvTxnRo, args.as_args());
        assert_eq!(parse::txn_within(args.as_args(), limits).is_ok(), is_allowed);
        assert_eq!(refusal(LONG_TXN_FORMAT).is_none(), is_allowed);
        let Some(Reply::Error(error)) = refusal(LONG_TXN_FORMAT - 1) else { panic!("admitted") };
        assert_eq!(error.message.contains("upgrade the other members"), is_allowed);
    }
}

#[test]
fn the_range_end_of_a_prefix_is_the_first_key_after_all_keys_with_that_prefix() {
    let ends: [(&[u8], &[u8]); 3] = [(b"a/", b"a0"), (b"a\xff", b"b"), (b"\xff\xff", b"\0")];
    for (prefix, end) in ends {
        let range = KeyRange::prefix(prefix);
        assert_eq!(range.range_end, end);
        assert!(range.contains(&[prefix, b"\xff"].concat()) && range.is_within(prefix));
        assert!(range.is_within(b"") && !KeyRange::all().is_within(prefix));
    }
    assert!(!KeyRange { key: "a/".into(), range_end: "a1".into() }.is_within(b"a/"));
}

#[test]
fn responses_and_refusals_survive_encoding_as_a_reply() {
    let kv = KeyValue { key: "k".into(), value: Bytes::new(), version: 2, ..KeyValue::default() };
    let responses = vec![
        OpResponse::Range(RangeResponse { revision: 3, count: 9, more: true, kvs: vec![kv] }),
        OpResponse::Put(PutResponse::default()),
        OpResponse::DeleteRange(DeleteRangeResponse::default()),
        OpResponse::Txn(TxnResponse::default()),
    ];
    let response = TxnResponse { revision: 3, succeeded: true, responses };
    assert_eq!(Txn::parse(response.clone().into_reply()), Ok(response));
    assert_eq!(Txn::parse(Reply::Ok), Err(Refusal::UnexpectedReply));
    for refusal in [
        Refusal::Compacted { revision: 5 },
        Refusal::FutureRevision,
        Refusal::TooManyOps,
        Refusal::NoSpace("full".to_owned()),
    ] {
        assert_eq!(Put::parse(refusal.clone().into()), Err(refusal));
    }
}
