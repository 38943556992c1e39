//! Tests etcd's Lock and Election services.

use bytes::Bytes;
use quorate_etcd::messages::{
    CampaignRequest, CampaignResponse, Done, EventType, LeaderRequest, LeaderResponse,
    LeaseGrantRequest, LeaseId, LockRequest, LockResponse, ProclaimRequest, ResignRequest,
    UnlockRequest,
};
use quorate_etcd::{Client, Method, Receiver, Sender, Status};

use super::{Watch, assert_refused, bytes, connect, run, watcher};
use crate::cluster::Cluster;

/// Requests the lock `job` with a new lease.
async fn ask(client: &Client, lease: i64) -> (Sender, Receiver) {
    let grant = LeaseGrantRequest { ttl: 600, id: lease };
    client.call::<Done>(Method::LeaseGrant, &grant).await.unwrap();
    let (mut sender, receiver) = client.open(Method::Lock).await.unwrap();
    sender.send(&LockRequest { name: bytes("job"), lease }).unwrap();
    (sender, receiver)
}

async fn change(watch: &mut Watch) -> (EventType, Bytes) {
    let event = watch.next().await.unwrap().events.remove(0);
    (event.kind, event.kv.unwrap().key)
}

#[test]
fn a_lock_passes_to_the_oldest_waiter_that_is_still_there() {
    let cluster = Cluster::of(3);
    run(async {
        let (one, other) = (connect(cluster.addr(1)).await, connect(cluster.addr(2)).await);
        let mut watch = Watch::of(&one, watcher("job")).await;
        let mut calls = Vec::new();
        for (lease, client) in (1..).zip([&one, &other, &one, &other]) {
            calls.push(ask(client, lease).await);
            assert_eq!(change(&mut watch).await, (EventType::PUT, format!("job/{lease}").into()));
        }
        let LockResponse { key, .. } = calls[0].1.next().await.unwrap().unwrap();
        drop(calls.remove(1));
        assert_eq!(change(&mut watch).await, (EventType::DELETE, bytes("job/2")));
        one.call::<Done>(Method::LeaseRevoke, &LeaseId { id: 3 }).await.unwrap();
        assert_refused(calls[1].1.next::<LockResponse>().await, &Status::SESSION_EXPIRED);
        let released: Done = one.call(Method::Unlock, &UnlockRequest { key }).await.unwrap();
        let held: LockResponse = calls[2].1.next().await.unwrap().unwrap();
        assert_eq!(held.key, "job/4");
        assert!(held.header.unwrap().revision >= released.header.unwrap().revision);
    });
    let metrics = crate::http::get(cluster.addr(1), "/metrics").unwrap().text();
    let is_timed = |method: &str| {
        let label = format!("grpc_method=\"{method}\"");
        metrics.lines().any(|it| it.starts_with("grpc_server_handling") && it.contains(&label))
    };
    assert!(is_timed("LeaseGrant") && !is_timed("Lock"), "{metrics}");
}

#[test]
fn observe_reports_each_leader_value_and_proclaim_fails_after_resign() {
    let cluster = Cluster::of(1);
    run(async {
        let client = connect(cluster.addr(0)).await;
        let name = LeaderRequest { name: bytes("boss") };
        let nobody = client.call::<LeaderResponse>(Method::Leader, &name).await;
        assert_refused(nobody, &Status::NOBODY_ELECTED);
        let (mut sender, mut observer) = client.open(Method::Observe).await.unwrap();
        sender.send(&name).unwrap();
        let mut observed = async || observer.next::<LeaderResponse>().await.unwrap().unwrap().kv;
        let campaign = CampaignRequest { name: bytes("boss"), lease: 0, value: bytes("first") };
        let CampaignResponse { leader, .. } =
            client.call(Method::Campaign, &campaign).await.unwrap();
        assert_eq!(observed().await.unwrap().value, "first");
        let proclaim = ProclaimRequest { leader: leader.clone(), value: bytes("second") };
        client.call::<Done>(Method::Proclaim, &proclaim).await.unwrap();
        let LeaderResponse { kv, .. } = client.call(Method::Leader, &name).await.unwrap();
        assert_eq!(observed().await, kv);
        assert_eq!(kv.unwrap().value, "second");
        client.call::<Done>(Method::Resign, &ResignRequest { leader }).await.unwrap();
        assert_refused(
            client.call::<Done>(Method::Proclaim, &proclaim).await,
            &Status::NOT_ELECTED,
        );
    });
}
