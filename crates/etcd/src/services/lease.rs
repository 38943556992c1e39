//! Implements etcd's Lease service, which grants, renews, inspects and revokes leases.
//!
//! A lease has no owner, so permissions depend on its keys. Two kinds of user can renew every
//! lease: a user whose ACL rules allow `VKV.LEASE` and one writable key pattern, and a user whose
//! roles have more than 2 KiB of writable key ranges.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use quorate_api::Consistency::Linearizable;
use quorate_api::status::Role;
use quorate_api::versioned::{
    self, LeaseGrant, LeaseKeepAlive, LeaseList, LeaseRevoke, LeaseTimeToLive, Request as _,
};
use quorate_env::clock::Sleep;

use super::{answer, at, kv};
use crate::call::Call;
use crate::messages::{
    Empty, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use crate::status::Status;
use crate::wire::Wire;

/// Renewals of one stream that are under way. A client renews all its leases on one stream, and
/// each renewal is an entry: one after the other, thousands would take longer than they last.
const RENEWALS_MAX: usize = 256;

/// How long a renewal waits for a stalled disk if the client's previous stream has waited in vain.
const REPEATED_STALL_WAIT: Duration = Duration::from_millis(200);

/// Ends a stream of renewals that wait for a follower's stalled disk, so that the client moves to
/// another endpoint. etcd renews a lease without a disk write, so its clients never move.
///
/// Clients renew after a third of the TTL. The stream waits for another third, which leaves the
/// last third for the move. A stream that has renewed no lease yet keeps waiting, unless the
/// client's load balancer has picked this node again.
#[derive(Default)]
struct StallWatch {
    /// The shortest TTL that this stream has renewed.
    shortest_ttl: Option<Duration>,
    timer: Option<Sleep>,
}

impl StallWatch {
    fn record_renewal(&mut self, call: &Call, response: &LeaseResponse) {
        call.peer.has_stalled_renewal.set(false);
        self.timer = None;
        if let Ok(seconds @ 1..) = u64::try_from(response.ttl) {
            let ttl = Duration::from_secs(seconds);
            self.shortest_ttl = Some(self.shortest_ttl.map_or(ttl, |shortest| shortest.min(ttl)));
        }
    }

    /// Returns the error that ends the stream. Call this only while a renewal is pending.
    fn poll(&mut self, call: &Call, cx: &mut Context<'_>) -> Poll<Status> {
        let wait = match self.shortest_ttl {
            Some(ttl) => ttl / 3,
            None if call.peer.has_stalled_renewal.get() => REPEATED_STALL_WAIT,
            None => return Poll::Pending,
        };
        loop {
            let timer = self.timer.get_or_insert_with(|| call.server.env.clock.sleep(wait));
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
            let status = call.server.api.status();
            if let Some(problem) = status.disk_slow.filter(|_| status.role != Role::Leader) {
                call.peer.has_stalled_renewal.set(true);
                let reason = format!("use another endpoint, because on this node {problem}");
                return Poll::Ready(Status::TIMED_OUT.because(reason));
            }
        }
    }
}

pub(super) async fn grant(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let LeaseGrantRequest { ttl, id } = call.request(wire).await?;
    answer((call, wire), LeaseGrant { ttl, id }, Linearizable, lease_response).await
}

pub(super) async fn revoke(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let LeaseId { id } = call.request(wire).await?;
    answer((call, wire), LeaseRevoke { id }, Linearizable, kv::done).await
}

pub(super) async fn keep_alive(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let (mut renewals, mut has_ended) = (FuturesOrdered::new(), false);
    let mut stall = StallWatch::default();
    poll_fn(|cx| {
        loop {
            ready!(wire.poll_ready(cx))?;
            while !has_ended && renewals.len() < RENEWALS_MAX {
                match wire.poll_receive(cx, call.request_bytes_max())? {
                    Poll::Ready(Some(bytes)) => {
                        renewals.push_back(renew(call, call.format.decode(bytes)?));
                    }
                    Poll::Ready(None) => has_ended = true,
                    Poll::Pending => break,
                }
            }
            match renewals.poll_next_unpin(cx) {
                Poll::Ready(Some(response)) => {
                    let response = response?;
                    stall.record_renewal(call, &response);
                    call.send(wire, &response)?;
                }
                Poll::Ready(None) if has_ended => return Poll::Ready(Ok(())),
                Poll::Ready(None) => return Poll::Pending,
                Poll::Pending => return stall.poll(call, cx).map(Err),
            }
        }
    })
    .await
}

async fn renew(call: &Call, LeaseId { id }: LeaseId) -> Result<LeaseResponse, Status> {
    let reply = call.execute(&LeaseKeepAlive { id }.call()).await?;
    Ok(lease_response(LeaseKeepAlive::parse(reply)?, call.server.header(0)))
}

pub(super) async fn time_to_live(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let LeaseTimeToLiveRequest { id, keys } = call.request(wire).await?;
    let request = LeaseTimeToLive { id, keys };
    answer((call, wire), request, call.server.linearizable, |response, header| {
        let versioned::LeaseTimeToLiveResponse { revision, id, ttl, granted_ttl, keys } = response;
        LeaseTimeToLiveResponse { header: at(header, revision), id, ttl, granted_ttl, keys }
    })
    .await
}

pub(super) async fn list(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    answer((call, wire), LeaseList, call.server.linearizable, |response, header| {
        let leases = response.leases.into_iter().map(|id| LeaseId { id }).collect();
        LeaseLeasesResponse { header: at(header, response.revision), leases }
    })
    .await
}

#[expect(clippy::needless_pass_by_value, reason = "`answer` needs this signature")]
fn lease_response(response: versioned::LeaseResponse, header: ResponseHeader) -> LeaseResponse {
    let versioned::LeaseResponse { revision, id, ttl } = response;
    LeaseResponse { header: at(header, revision), id, ttl }
}
