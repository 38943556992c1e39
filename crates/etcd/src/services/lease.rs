//! Implements etcd's Lease service, which grants, renews, inspects and revokes leases.
//!
//! A lease has no owner, so permissions depend on its keys. Two kinds of user can renew every
//! lease: a user whose ACL rules allow `VKV.LEASE` and one writable key pattern, and a user whose
//! roles have more than 2 KiB of writable key ranges.

use std::future::{pending, poll_fn};
use std::task::{Poll, ready};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use quorate_api::Consistency::Linearizable;
use quorate_api::acl::LOGIN_WAIT_MAX;
use quorate_api::status::Role;
use quorate_api::versioned::{
    self, LeaseGrant, LeaseKeepAlive, LeaseList, LeaseRevoke, LeaseTimeToLive, Request as _, first,
};

use super::{answer, at, kv};
use crate::call::Call;
use crate::messages::{
    Empty, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use crate::status::Status;
use crate::wire::CallTransport;

/// The maximum concurrent renewals per stream. A client renews all its leases on one stream, and
/// each renewal is a log entry, so thousands of sequential renewals would outlast the leases' TTLs.
const RENEWALS_MAX: usize = 256;

pub(super) async fn grant(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LeaseGrantRequest { ttl, id } = call.request(wire).await?;
    answer((call, wire), LeaseGrant { ttl, id }, Linearizable, lease_response).await
}

pub(super) async fn revoke(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LeaseId { id } = call.request(wire).await?;
    answer((call, wire), LeaseRevoke { id }, Linearizable, kv::done).await
}

pub(super) async fn keep_alive(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let (mut renewals, mut has_ended) = (FuturesOrdered::new(), false);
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
            match ready!(renewals.poll_next_unpin(cx)) {
                Some(response) => call.send(wire, &response?)?,
                None if has_ended => return Poll::Ready(Ok(())),
                None => return Poll::Pending,
            }
        }
    })
    .await
}

async fn renew(call: &Call, LeaseId { id }: LeaseId) -> Result<LeaseResponse, Status> {
    let renewal = LeaseKeepAlive { id }.call();
    let reply = first(call.execute(&renewal), async { Err(stalled_login(call).await) }).await?;
    Ok(lease_response(LeaseKeepAlive::parse(reply)?, call.server.header(0)))
}

/// Resolves to an error if a follower can't confirm the caller's login because its disk is
/// stalled. The client then moves to another endpoint before its leases expire.
async fn stalled_login(call: &Call) -> Status {
    while call.unconfirmed_login().is_some() {
        call.server.env.clock.sleep(LOGIN_WAIT_MAX).await;
        let status = call.server.api.status();
        let is_waiting = status.role != Role::Leader && call.unconfirmed_login().is_some();
        if let Some(problem) = status.disk_slow.filter(|_| is_waiting) {
            let reason = format!("this node can't confirm the login: {problem}; use another node");
            return Status::STOPPED.because(reason);
        }
    }
    pending().await
}

pub(super) async fn time_to_live(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let LeaseTimeToLiveRequest { id, keys } = call.request(wire).await?;
    let request = LeaseTimeToLive { id, keys };
    answer((call, wire), request, call.server.linearizable, |response, header| {
        let versioned::LeaseTimeToLiveResponse { revision, id, ttl, granted_ttl, keys } = response;
        LeaseTimeToLiveResponse { header: at(header, revision), id, ttl, granted_ttl, keys }
    })
    .await
}

pub(super) async fn list(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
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
