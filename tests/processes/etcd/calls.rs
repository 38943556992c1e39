//! Tests etcd's gRPC calls for keys, leases and members, including their error responses.

use quorate_etcd::messages::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, Compare, CompareTarget, Done, Empty,
    LeaseGrantRequest, LeaseId, LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    MemberListRequest, MemberListResponse, MoveLeaderRequest, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, SortOrder, StatusResponse, TxnRequest, TxnResponse,
};
use quorate_etcd::{Client, Code, Method, Status};

use super::{assert_refused, bytes, connect, get, put, put_op, put_request, run};
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::process::free_addr;

async fn range(client: &Client, request: RangeRequest) -> Result<RangeResponse, Status> {
    let all = RangeRequest { key: bytes("\0"), range_end: bytes("\0"), ..request };
    client.call(Method::Range, &all).await
}

#[test]
fn keys_are_written_through_a_follower_and_read_at_their_revisions() {
    for engine in ENGINES {
        let cluster = Cluster::with_stable_leader(3, engine);
        run(async {
            let client = connect(cluster.addr(cluster.followers()[0])).await;
            assert_eq!(put(&client, "a", "1").await, Ok(2));
            let is_unchanged = Compare {
                key: bytes("a"),
                target: CompareTarget::MOD,
                mod_revision: Some(2),
                ..Compare::default()
            };
            let read = Some(RangeRequest { key: bytes("a"), ..RangeRequest::default() });
            let txn = TxnRequest {
                compare: vec![is_unchanged],
                success: vec![put_op("a", "2"), put_op("b", "3")],
                failure: vec![RequestOp { request_range: read, ..RequestOp::default() }],
            };
            assert!(client.call::<TxnResponse>(Method::Txn, &txn).await.unwrap().succeeded);
            let mut again: TxnResponse = client.call(Method::Txn, &txn).await.unwrap();
            assert_eq!(again.responses.remove(0).response_range.unwrap().kvs[0].value, "2");

            let last =
                RangeRequest { limit: 1, sort_order: SortOrder::DESCEND, ..Default::default() };
            let page = range(&client, last).await.unwrap();
            assert_eq!((&*page.kvs[0].key, page.count, page.more), (&b"b"[..], 2, true));
            let at = |revision| RangeRequest { revision, serializable: true, ..Default::default() };
            assert_eq!(range(&client, at(2)).await.unwrap().kvs[0].value, "1");
            assert_refused(range(&client, at(4)).await, &Status::FUTURE_REVISION);
            let compact = CompactionRequest { revision: 3, physical: true };
            client.call::<Done>(Method::Compact, &compact).await.unwrap();
            assert_refused(range(&client, at(2)).await, &Status::COMPACTED);
            assert_refused(put(&client, "", "v").await, &Status::EMPTY_KEY);
            let twice = TxnRequest { success: vec![put_op("a", "1"); 2], ..Default::default() };
            let twice = client.call::<TxnResponse>(Method::Txn, &twice).await;
            assert_refused(twice, &Status::DUPLICATE_KEY);
        });
    }
}

#[test]
fn a_keepalive_stream_answers_pipelined_requests_in_request_order() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let grant = LeaseGrantRequest { ttl: 600, id: 7 };
        client.call::<LeaseResponse>(Method::LeaseGrant, &grant).await.unwrap();
        let again = client.call::<LeaseResponse>(Method::LeaseGrant, &grant).await;
        assert_refused(again, &Status::LEASE_EXISTS);
        let leased = PutRequest { lease: 7, ..put_request("k", "v") };
        client.call::<PutResponse>(Method::Put, &leased).await.unwrap();
        let (mut sender, mut receiver) = client.open(Method::LeaseKeepAlive).await.unwrap();
        (1..=10_000).for_each(|id| sender.send(&LeaseId { id }).unwrap());
        sender.finish().unwrap();
        for id in 1..=10_000 {
            let renewed: LeaseResponse = receiver.next().await.unwrap().unwrap();
            assert_eq!((renewed.id, renewed.ttl), (id, if id == 7 { 600 } else { 0 }));
        }
        assert_eq!(receiver.next::<LeaseResponse>().await, Ok(None));
        let ask = LeaseTimeToLiveRequest { id: 7, keys: true };
        let left: LeaseTimeToLiveResponse =
            client.call(Method::LeaseTimeToLive, &ask).await.unwrap();
        assert_eq!((left.granted_ttl, left.keys), (600, vec![bytes("k")]));
        client.call::<Done>(Method::LeaseRevoke, &LeaseId { id: 7 }).await.unwrap();
        assert_eq!(get(&client, "k").await, Ok(None));
        assert_refused(client.call::<Done>(Method::Put, &leased).await, &Status::LEASE_NOT_FOUND);
    });
}

#[test]
fn member_list_and_status_agree_and_unimplemented_calls_suggest_quorate_commands() {
    let cluster = Cluster::of(3);
    run(async {
        let client = connect(cluster.addr(1)).await;
        let ask = MemberListRequest { linearizable: true };
        let list: MemberListResponse = client.call(Method::MemberList, &ask).await.unwrap();
        let status: StatusResponse = client.call(Method::Status, &Empty {}).await.unwrap();
        let url_of = |id| &list.members.iter().find(|it| it.id == id).unwrap().client_urls[0];
        assert_eq!(list.members.len(), 3);
        assert_eq!(*url_of(status.leader), format!("http://{}", cluster.addr(cluster.leader())));
        let header = status.header.unwrap();
        assert_eq!(*url_of(header.member_id), format!("http://{}", cluster.addr(1)));
        assert!(header.cluster_id != 0 && status.errors.is_empty());
        for (path, text) in [
            ("/etcdserverpb.Cluster/MemberAdd", "`quorate member`"),
            ("/etcdserverpb.Maintenance/Downgrade", "`quorate backup restore`"),
            ("/etcdserverpb.KV/RangeStream", "unknown method"),
        ] {
            let (_sender, mut receiver) = client.open_path(path).await.unwrap();
            let status = receiver.next::<Done>().await.unwrap_err();
            assert!(
                status.code == Code::Unimplemented && status.message.contains(text),
                "{status}"
            );
        }
    });
}

#[test]
fn the_http_listen_port_serves_grpc_and_is_the_client_url_in_the_member_list() {
    let mut cluster = Cluster::empty(&[]);
    let http = free_addr();
    cluster.add_with_flags(JoinMode::Bootstrap, &["--http-listen", &http]);
    crate::patience::until("the node listens", crate::patience::LONG, || {
        std::net::TcpStream::connect(&http).map_err(|error| error.to_string())
    });
    run(async {
        let client = connect(&http).await;
        put(&client, "k", "v").await.unwrap();
        let list: MemberListResponse = client.call(Method::MemberList, &Empty {}).await.unwrap();
        assert_eq!(list.members[0].client_urls, [format!("http://{http}")]);
    });
}

#[test]
fn at_the_memory_limit_writes_are_refused_and_an_alarm_is_listed() {
    let cluster = Cluster::with_flags(1, &["--max-memory", "16MiB", "--engine", "memory"]);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let alarms = async || {
            let response =
                client.call::<AlarmResponse>(Method::Alarm, &AlarmRequest::default()).await;
            response.unwrap().alarms.into_iter().map(|it| it.alarm).collect::<Vec<_>>()
        };
        assert_eq!(alarms().await, []);
        let mut keys = (0..64).map(|number| number.to_string());
        let refused = loop {
            if let refused @ Err(_) = put(&client, &keys.next().unwrap(), vec![7; 1 << 20]).await {
                break refused;
            }
        };
        assert_refused(refused, &Status::NO_SPACE);
        assert_eq!(alarms().await, [AlarmType::NOSPACE]);
    });
}

#[test]
fn without_a_majority_calls_time_out_or_fail_with_no_leader_and_are_not_applied() {
    let mut cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    run(async {
        let client = connect(cluster.addr(leader)).await;
        followers.iter().for_each(|node| cluster.pause(*node));
        // The leader may still have appended the first put to its log.
        let first = put(&client, "k", "1").await.unwrap_err();
        assert!(first.is(&Status::TIMED_OUT) || first.is(&Status::NO_LEADER), "{first}");
        let mut hasty = client.clone();
        hasty.set_metadata("grpc-timeout", "50m").unwrap();
        assert_refused(get(&hasty, "k").await, &Status::DEADLINE);
        assert_refused(put(&client, "never", "2").await, &Status::NO_LEADER);
        followers.iter().for_each(|node| cluster.resume(*node));
        cluster.leader();
        assert_eq!(get(&client, "never").await, Ok(None));
    });
}

#[test]
fn a_failed_leadership_transfer_names_the_unreachable_target() {
    let mut cluster = Cluster::with_stable_leader(3, &[]);
    let (leader, target) = (cluster.leader(), cluster.followers()[0]);
    let request = MoveLeaderRequest { target_id: cluster.status(target).unwrap().number("/node") };
    cluster.kill(&[target]);
    run(async {
        let client = connect(cluster.addr(leader)).await;
        let moved: Result<Done, Status> = client.call(Method::MoveLeader, &request).await;
        let error = moved.unwrap_err();
        assert!(!error.is(&Status::NO_LEADER), "{error}");
        assert!(error.to_string().contains("can't be reached"), "{error}");
    });
}
