//! Implements etcd's Lock and Election services with the locking algorithm that all front-ends
//! share.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::versioned::election::{self, Observer};
use quorate_api::versioned::lock::{self, AcquireResult, HeldLock, LockClaim};
use quorate_api::versioned::watch::{WatchRequest, WatchStream};
use quorate_api::versioned::{
    Changes, Client, DeleteRange, Failure, KeyRange, KeyValue, LeaseGrant, RangeRequest, Refusal,
    Request as _, Txn,
};
use quorate_api::{Answer, Consistency, Error, OwnedCall};

use super::{ResponseInfo, answer, at, execute_with_space, send};
use crate::call::Call;
use crate::messages::{
    CampaignRequest, CampaignResponse, Done, LeaderKey, LeaderRequest, LeaderResponse, LockRequest,
    LockResponse, ProclaimRequest, ResignRequest, UnlockRequest,
};
use crate::status::{Code, Status};
use crate::wire::CallTransport;

/// The TTL in seconds of the lease that a lock request without a lease gets, as in etcd. The lease
/// is never renewed.
const DEFAULT_TTL: i64 = 60;

pub(super) async fn lock(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LockRequest { name, lease } = call.request(wire).await?;
    let (HeldLock { key, revision, .. }, _) = acquire(call, name, lease, Bytes::new()).await?;
    call.send(wire, &LockResponse { header: Some(call.server.header(revision)), key })
}

pub(super) async fn unlock(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let UnlockRequest { key } = call.request(wire).await?;
    let delete = DeleteRange { range: KeyRange::key(key), prev_kv: false };
    answer((call, wire), delete, Consistency::Linearizable, |response, header| Done {
        header: at(header, response.revision),
    })
    .await
}

pub(super) async fn campaign(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let CampaignRequest { name, lease, value } = call.request(wire).await?;
    let (HeldLock { key, token, revision }, lease) =
        acquire(call, name.clone(), lease, value).await?;
    let leader = Some(LeaderKey { name, key, rev: token, lease });
    call.send(wire, &CampaignResponse { header: Some(call.server.header(revision)), leader })
}

/// Waits for a lock, and returns it with the ID of its lease. Grants a lease if `lease` is 0.
async fn acquire(
    call: &Call,
    name: Bytes,
    mut lease: i64,
    value: Bytes,
) -> Result<(HeldLock, i64), Status> {
    if lease == 0 {
        let grant = LeaseGrant { ttl: DEFAULT_TTL, id: 0 };
        lease = LeaseGrant::parse(call.execute(&grant.call()).await?)?.id;
    }
    match lock::acquire(call, LockClaim { name, lease, value, wait: None }).await? {
        AcquireResult::Held(held) => Ok((held, lease)),
        AcquireResult::Lost => Err(Status::SESSION_EXPIRED),
        AcquireResult::TimedOut => Err(Status::DEADLINE),
    }
}

pub(super) async fn proclaim(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let ProclaimRequest { leader, value } = call.request(wire).await?;
    let LeaderKey { key, rev, .. } = leader.ok_or_else(no_leader_key)?;
    let (was_leader, done) = as_leader(call, election::proclaim(&key, rev, value)).await?;
    if was_leader { call.send(wire, &done) } else { Err(Status::NOT_ELECTED) }
}

/// Resigns an election. As in etcd, this succeeds even if leadership was already lost.
pub(super) async fn resign(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let ResignRequest { leader } = call.request(wire).await?;
    let LeaderKey { key, rev, .. } = leader.ok_or_else(no_leader_key)?;
    call.send(wire, &as_leader(call, lock::release(&key, rev)).await?.1)
}

fn no_leader_key() -> Status {
    Status::new(Code::Unknown, "\"leader\" field must be provided")
}

/// Runs a transaction that is conditional on the caller's leadership. Also returns whether the
/// condition held.
async fn as_leader(call: &Call, txn: Txn) -> Result<(bool, Done), Status> {
    let response = Txn::parse(call.execute(&txn.call()).await?)?;
    Ok((response.succeeded, Done { header: Some(call.server.header(response.revision)) }))
}

pub(super) async fn leader(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LeaderRequest { name } = call.request(wire).await?;
    let reply = execute_with_space(call, &lock::holder(&name).call()).await?;
    let mut found = RangeRequest::parse(reply)?;
    send_leader(call, wire, found.revision, found.kvs.pop().ok_or(Status::NOBODY_ELECTED)?).await
}

async fn send_leader(
    call: &Call,
    wire: &dyn CallTransport,
    revision: i64,
    leader: KeyValue,
) -> Result<(), Status> {
    let about = ResponseInfo { weight: leader.value.len(), is_of_write: false };
    let header = Some(call.server.header(revision));
    send(call, wire, about, move || Ok(LeaderResponse { header, kv: Some(leader.into()) })).await
}

/// Streams the leaders of an election. As in etcd, nothing is sent while there is no candidate.
pub(super) async fn observe(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LeaderRequest { name } = call.request(wire).await?;
    let mut observer = Observer::new(call.clone(), name);
    loop {
        let seen = observer.next().await?;
        if let Some(leader) = seen.leader {
            poll_fn(|cx| wire.poll_ready(cx)).await?;
            call.peer.await_space(&call.server, leader.value.len()).await;
            call.check(None)?;
            send_leader(call, wire, seen.revision, leader).await?;
        }
    }
}

impl Client for Call {
    type Watcher = Box<dyn WatchStream>;

    async fn call(&self, command: OwnedCall) -> Answer {
        self.execute_once(&command).await.unwrap_or_else(|denied| Ok(denial(&denied).into()))
    }

    async fn watch(&self, request: WatchRequest) -> Result<Self::Watcher, Failure> {
        self.confirm_login().await?;
        let changes = Changes { range: request.range.clone(), ..Changes::default() };
        let rights = self.check(Some(&changes.call())).map_err(|denied| denial(&denied))?;
        let mut stream = self.server.api.watch(rights)?;
        let created = stream.create(None, request);
        created.map_err(|refusal| Error::Overloaded { reason: refusal.to_string().into() })?;
        Ok(stream)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.server.env.clock.sleep(duration)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()>>>) {
        self.server.env.tasks.spawn(task);
    }

    fn random(&self) -> u64 {
        self.server.env.rng.next_u64()
    }
}

fn denial(status: &Status) -> Refusal {
    Refusal::PermissionDenied(status.reason.as_deref().unwrap_or(&status.message).to_owned())
}
