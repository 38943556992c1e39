//! Tests the etcd API on real nodes, through Quorate's own gRPC client and through the JSON
//! gateway. This file contains the code that those tests share.

mod calls;
mod etcdctl;
mod gateway;
mod lagging;
mod limits;
mod locks;
mod operators;
mod roles;
mod users;
mod watches;

use std::sync::Arc;

use bytes::Bytes;
use quorate_env::Net;
use quorate_env::real::{Executor, env};
use quorate_etcd::messages::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use quorate_etcd::{ALPN, Client, Method, Receiver, Sender, Status};
use quorate_tls::{Connector, TlsDialer};

use crate::patience::LONG;

/// Runs an async test, and fails it on a timeout.
fn run(test: impl Future<Output = ()>) {
    let limited = async { tokio::time::timeout(4 * LONG, test).await };
    Executor::new().unwrap().run(Box::pin(limited)).expect("the test ends in time");
}

async fn connect(addr: &str) -> Client {
    connect_through(&*env().net, addr).await
}

async fn connect_with_tls(connector: Connector, addr: &str) -> Client {
    connect_through(&TlsDialer::new(Arc::clone(&env().net), connector.asking_for(ALPN)), addr).await
}

async fn connect_through(net: &dyn Net, addr: &str) -> Client {
    let (client, driver) = Client::connect(net.connect(addr).await.unwrap(), addr).await.unwrap();
    env().tasks.spawn(Box::pin(driver));
    client
}

fn bytes(text: &str) -> Bytes {
    text.to_owned().into()
}

fn put_request(key: &str, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: bytes(key), value: value.into(), ..PutRequest::default() }
}

fn put_op(key: &str, value: &'static str) -> RequestOp {
    RequestOp { request_put: Some(put_request(key, value)), ..RequestOp::default() }
}

/// Writes a key, and returns the revision of the write.
async fn put(client: &Client, key: &str, value: impl Into<Bytes>) -> Result<i64, Status> {
    let response: PutResponse = client.call(Method::Put, &put_request(key, value)).await?;
    Ok(response.header.unwrap().revision)
}

async fn get(client: &Client, key: &str) -> Result<Option<Bytes>, Status> {
    let request = RangeRequest { key: bytes(key), ..RangeRequest::default() };
    let mut response: RangeResponse = client.call(Method::Range, &request).await?;
    Ok(response.kvs.pop().map(|kv| kv.value))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, expected: &Status) {
    let status = result.unwrap_err();
    assert!(status.is(expected), "{status:?} instead of {expected:?}");
}

/// A watcher of the keys that begin with `prefix/`.
fn watcher(prefix: &str) -> WatchCreateRequest {
    let (key, range_end) = (bytes(&format!("{prefix}/")), bytes(&format!("{prefix}0")));
    WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }
}

/// A stream of watchers.
struct Watch(Sender, Receiver);

impl Watch {
    async fn open(client: &Client) -> Self {
        let (sender, receiver) = client.open(Method::Watch).await.unwrap();
        Self(sender, receiver)
    }

    /// Opens a watch stream with one watcher, and waits until the server confirms the watcher's
    /// creation.
    async fn of(client: &Client, create: WatchCreateRequest) -> Self {
        let mut watch = Self::open(client).await;
        watch.create(create);
        let first = watch.next().await.unwrap();
        assert!(first.created && !first.canceled, "{first:?}");
        watch
    }

    fn create(&mut self, create: WatchCreateRequest) {
        self.0.send(&WatchRequest { create_request: Some(create), ..Default::default() }).unwrap();
    }

    async fn next(&mut self) -> Result<WatchResponse, Status> {
        self.1.next().await.map(|response| response.expect("a watch has no good end"))
    }

    /// The revisions of the next events, up to `last`.
    async fn revisions_until(&mut self, last: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last().is_none_or(|revision| *revision < last) {
            let events = self.next().await.unwrap().events;
            revisions.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        revisions
    }
}
