//! Calls what the crate `quorate` has gained in 0.3.0, as programs of that release did.

use std::time::Duration;

use quorate::api::EvictionPolicy;
use quorate::blocking::run;
use quorate::tls::{Connector, reasons};
use quorate::versioned::{
    Batch, Compact, Compare, CompareOp, CompareTarget, DeleteRange, DeleteRangeResponse, Event,
    EventKind, Header, KeyRange, KeyValue, Lease, LeaseGrant, LeaseKeepAlive, LeaseList,
    LeaseListResponse, LeaseResponse, LeaseRevoke, LeaseTimeToLive, LeaseTimeToLiveResponse, Lock,
    Observed, Observer, Op, OpResponse, Put, PutResponse, RangeRequest, RangeResponse, Refusal,
    SortOrder, SortTarget, Txn, TxnResponse, Versioned, Watch, WatchRequest,
};
use quorate::{Builder, Bytes, FORMATS, NodeConfig, Status};

use crate::Outcome;

const MINUTE: Duration = Duration::from_secs(60);

/// Used, and never called: programs may match these without a wildcard.
const _: () = {
    let _ = (requests, refusals);
};

fn requests(order: SortOrder, sorted: SortTarget, compare: &Compare, op: &Op, done: &OpResponse) {
    let (SortOrder::None | SortOrder::Ascend | SortOrder::Descend) = order;
    match sorted {
        SortTarget::Key | SortTarget::Version | SortTarget::Value => {}
        SortTarget::Create | SortTarget::Mod => {}
    }
    let (CompareOp::Equal | CompareOp::Greater | CompareOp::Less | CompareOp::NotEqual) =
        compare.op;
    match compare.target {
        CompareTarget::Version(_) | CompareTarget::Create(_) | CompareTarget::Mod(_) => {}
        CompareTarget::Value(_) | CompareTarget::Lease(_) => {}
    }
    let (Op::Range(_) | Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_)) = op;
    match done {
        OpResponse::Range(_) | OpResponse::Put(_) => {}
        OpResponse::DeleteRange(_) | OpResponse::Txn(_) => {}
    }
}

fn refusals(refusal: &Refusal, kind: EventKind) {
    let (EventKind::Put | EventKind::Delete) = kind;
    match refusal {
        Refusal::EmptyKey | Refusal::KeyTooLarge | Refusal::KeyNotFound => {}
        Refusal::ValueProvided | Refusal::LeaseProvided | Refusal::TooManyOps => {}
        Refusal::DuplicateKey | Refusal::Compacted { revision: _ } | Refusal::FutureRevision => {}
        Refusal::LeaseNotFound | Refusal::LeaseExists | Refusal::LeaseTtlTooLarge => {}
        Refusal::NotEmpty | Refusal::Importing | Refusal::NotImporting => {}
        Refusal::NoSpace(_) | Refusal::PermissionDenied(_) => {}
        Refusal::Other(_) | Refusal::UnexpectedReply => {}
    }
}

#[test]
fn versioned_keys_have_revisions_and_a_watch_gets_their_changes() -> Outcome {
    run(async {
        let builder =
            Builder::new("n1").in_memory().history_time(60 * MINUTE).history_size(1_u64 << 20);
        let node = builder.master_name("main").cluster_mode().start().await?;
        let keys: Versioned = node.versioned();
        assert_eq!(keys.put("config/a", "1").await?, 2_i64);
        let first = KeyValue {
            key: Bytes::from("config/a"),
            value: Bytes::from("1"),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            lease: 0,
        };
        assert_eq!(node.store().versioned().get("config/a").await?, Some(first.clone()));
        let listed = RangeResponse { revision: 2, count: 1, more: false, kvs: vec![first.clone()] };
        assert_eq!(keys.list("config/").await?, listed);

        let request = WatchRequest {
            range: KeyRange::prefix("config/"),
            start_revision: Some(3),
            prev_kv: true,
            no_put: true,
            no_delete: false,
            progress_notify: false,
        };
        let mut watch: Watch = keys.watch(request).await?;
        assert!(keys.delete("config/a").await?);
        let Batch { revision, events, .. } = watch.next().await?;
        let Event { kind, kv, prev_kv } = events[0].clone();
        assert_eq!((revision, kind, kv.mod_revision), (3, EventKind::Delete, 3));
        assert_eq!(prev_kv, Some(first));

        assert_eq!(keys.execute(&Compact { revision: 3 }).await?, Header { revision: 3 });
        let old = RangeRequest { revision: 2, ..RangeRequest::new(KeyRange::all()) };
        let refusal = keys.execute(&old).await.unwrap_err().refusal();
        assert_eq!(refusal, Some(Refusal::Compacted { revision: 3 }));
        assert_eq!(WatchRequest::new(KeyRange::key("a")).starting_at(9).start_revision, Some(9));
        Ok(())
    })
}

#[test]
fn requests_of_versioned_keys_are_built_field_by_field() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let keys = node.versioned();
        let granted = keys.execute(&LeaseGrant { ttl: 600, id: 7 }).await?;
        assert_eq!(granted, LeaseResponse { revision: 1, id: 7, ttl: 600 });
        assert_eq!(keys.execute(&LeaseKeepAlive { id: 7 }).await?, granted);
        let leases = LeaseListResponse { revision: 1, leases: vec![7] };
        assert_eq!(keys.execute(&LeaseList).await?, leases);

        let range = KeyRange { key: Bytes::from("a"), range_end: Bytes::from("b") };
        let put = Put {
            key: Bytes::from("a"),
            value: Bytes::from("1"),
            lease: 7,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        assert_eq!(put, Put { lease: 7, ..Put::new("a", "1") });
        let count = RangeRequest {
            range: range.clone(),
            limit: 0,
            revision: 0,
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Mod,
            keys_only: false,
            count_only: true,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        };
        let (target, op) = (CompareTarget::Version(0), CompareOp::Equal);
        let txn = Txn {
            compare: vec![Compare { range: range.clone(), target, op }],
            success: vec![Op::Put(put), Op::Range(count)],
            failure: Vec::new(),
        };
        let responses = vec![
            OpResponse::Put(PutResponse { revision: 2, prev_kv: None }),
            OpResponse::Range(RangeResponse { revision: 2, count: 1, ..RangeResponse::default() }),
        ];
        let done = TxnResponse { revision: 2, succeeded: true, responses };
        assert_eq!(keys.execute(&txn).await?, done);

        let LeaseTimeToLiveResponse { revision: _, id, ttl: _, granted_ttl, keys: attached } =
            keys.execute(&LeaseTimeToLive { id: 7, keys: true }).await?;
        assert_eq!((id, granted_ttl, attached), (7, 600, vec![Bytes::from("a")]));
        let deleted = DeleteRangeResponse { revision: 3, deleted: 1, prev_kvs: Vec::new() };
        assert_eq!(keys.execute(&DeleteRange { range, prev_kv: false }).await?, deleted);
        assert_eq!(keys.execute(&LeaseRevoke { id: 7 }).await?, Header { revision: 3 });
        Ok(())
    })
}

#[test]
fn leases_locks_and_elections_have_one_holder() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let keys = node.versioned();
        let lease: Lease = keys.lease(MINUTE).await?;
        lease.put("alive", "yes").await?;
        assert!(lease.is_alive());
        assert_eq!(keys.get("alive").await?.map(|it| it.lease), Some(lease.id()));
        lease.revoke().await?;
        assert_eq!(keys.get("alive").await?, None);

        let lock: Lock = keys.lock("report", MINUTE).await?;
        assert!(lock.token() > 0_i64 && lock.key().starts_with(b"report/"));
        assert!(keys.try_lock("report", MINUTE, Duration::ZERO).await?.is_none());
        let guarded = Txn { compare: vec![lock.is_held()], ..Txn::default() };
        tokio::select! {
            done = keys.execute(&guarded) => assert!(done?.succeeded),
            () = lock.lost() => panic!("the lock is lost"),
            () = lock.lease().lost() => panic!("its lease is lost"),
        }
        assert!(lock.release().await?);

        let elected = keys.campaign("boss", "first", MINUTE).await?;
        assert!(elected.proclaim("second").await?);
        let mut observer: Observer = keys.observe("boss").await?;
        let Observed { revision: _, leader } = observer.next().await?;
        assert_eq!(leader.as_ref().map(|it| &it.value[..]), Some(&b"second"[..]));
        assert_eq!(keys.leader("boss").await?, leader);
        Ok(())
    })
}

#[test]
fn settings_and_figures_keep_their_names_and_types() -> Outcome {
    assert!(FORMATS.contains(3));
    let _joins = Builder::new("n1").in_memory().replace_lost();
    let mut config = NodeConfig::new("n1", "dir");
    assert!(!config.replace_lost && !config.cluster_mode && config.backups.is_none());
    assert_eq!((config.master_name.as_str(), config.io_threads), ("quorate", 0_usize));
    assert_eq!((config.history_time, config.history_bytes), (60 * MINUTE, None::<u64>));
    assert_eq!(config.busy_reply_threshold, Duration::from_secs(5));
    assert!(!config.eviction_policy.evicts());
    config.eviction_policy = EvictionPolicy::parse(b"allkeys-lru").unwrap();
    config.version = "of the program";

    let it = Status::default();
    assert_eq!((it.is_cut_off, it.holds_expiry, it.imports_versioned), (false, false, false));
    assert_eq!((it.last_leader, it.evicted_keys, it.lazily_freed), (0_u64, 0_u64, 0_u64));
    assert_eq!((it.engine_held_bytes, it.scripts), (0_u64, 0_u64));
    assert!(!it.is_over_memory() && !it.eviction.policy.evicts() && it.script_calls.is_empty());
    assert_eq!((it.backup.is_none(), it.other_clusters), (true, None::<String>));

    let authority = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/tls/tests/data/authority.pem");
    let connector = Connector::new(Some(authority.as_ref()), None)?;
    let _connector: Connector = connector.named_at("127.0.0.1:7400", "localhost").asking_for(b"h2");
    let _expiry: Option<quorate::tls::Expiry> = None;
    let texts: [&str; 4] = [
        reasons::UNKNOWN_AUTHORITY,
        reasons::OTHER_NAME,
        reasons::CERTIFICATE_REQUIRED,
        reasons::NO_TLS,
    ];
    assert!(texts.iter().all(|text| !text.is_empty()));
    Ok(())
}
