//! What each method does. The services only translate: the node checks and executes.

mod auth;
mod cluster;
mod concurrency;
mod kv;
mod lease;
mod watch;

use quorate_api::versioned::Request;
use quorate_api::{Consistency, OwnedCall, Reply};

pub(crate) use self::cluster::health;
use crate::call::{Call, LARGE_BYTES, unread};
use crate::messages::{Message, ResponseHeader};
use crate::method::Method;
use crate::status::Status;
use crate::wire::Wire;

/// What one part of a reply costs to convert, in bytes that could be copied instead.
const PART_BYTES: usize = 64;

/// Serves a call to its end. Long and rare calls have an allocation of their own, so that the
/// frequent ones need no memory for them.
pub(crate) async fn serve(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    match call.method {
        Method::Range => kv::range(call, wire).await,
        Method::Put => kv::put(call, wire).await,
        Method::Txn => kv::txn(call, wire).await,
        Method::DeleteRange => kv::delete_range(call, wire).await,
        Method::Compact => kv::compact(call, wire).await,
        Method::Watch => Box::pin(call.until_shutdown(watch::serve(call, wire))).await,
        Method::LeaseGrant => lease::grant(call, wire).await,
        Method::LeaseRevoke => lease::revoke(call, wire).await,
        Method::LeaseKeepAlive => {
            Box::pin(call.until_shutdown(lease::keep_alive(call, wire))).await
        }
        Method::LeaseTimeToLive => lease::time_to_live(call, wire).await,
        Method::LeaseLeases => lease::list(call, wire).await,
        Method::MemberList => cluster::members(call, wire).await,
        Method::Status => cluster::status(call, wire).await,
        Method::Alarm => cluster::alarm(call, wire).await,
        Method::Defragment => cluster::defragment(call, wire).await,
        Method::HealthCheck => cluster::health_check(call, wire).await,
        Method::Authenticate => auth::authenticate(call, wire).await,
        Method::AuthStatus => auth::status(call, wire).await,
        Method::Lock => Box::pin(call.until_shutdown(concurrency::lock(call, wire))).await,
        Method::Unlock => concurrency::unlock(call, wire).await,
        Method::Campaign => Box::pin(call.until_shutdown(concurrency::campaign(call, wire))).await,
        Method::Proclaim => Box::pin(concurrency::proclaim(call, wire)).await,
        Method::Leader => Box::pin(concurrency::leader(call, wire)).await,
        Method::Observe => Box::pin(call.until_shutdown(concurrency::observe(call, wire))).await,
        Method::Resign => Box::pin(concurrency::resign(call, wire)).await,
    }
}

/// Executes `request`, and sends what `respond` makes of its response and a header without a
/// revision.
async fn answer<R: Request + 'static, M: Message>(
    (call, wire): (&Call, &dyn Wire),
    request: R,
    consistency: Consistency,
    respond: fn(R::Response, ResponseHeader) -> M,
) -> Result<(), Status> {
    let mut command = OwnedCall { consistency, ..request.call() };
    drop(request);
    call.confine(&mut command);
    let reply = call.execute(&command).await?;
    let (header, format) = (call.server.header(0), call.format);
    let is_large = left_after(&reply, LARGE_BYTES).is_none();
    let encode = move || R::parse(reply).map(|response| format.encode(&respond(response, header)));
    let bytes = call.server.work(is_large, encode).await?;
    // A write has taken effect, so it can't be refused any more.
    if !command.spec.is_write() && !call.peer.has_space(bytes.len()) {
        return Err(unread());
    }
    wire.send(call.peer.hold(bytes))
}

/// What is left of `bytes` after `reply`; `None` as soon as they are used up.
fn left_after(reply: &Reply, bytes: usize) -> Option<usize> {
    let left = bytes.checked_sub(PART_BYTES)?;
    match reply {
        Reply::Bulk(bulk) => left.checked_sub(bulk.len()),
        Reply::Array(items) => items.iter().try_fold(left, |left, item| left_after(item, left)),
        Reply::Map(pairs) => pairs.iter().try_fold(left, |left, (_, item)| left_after(item, left)),
        _ => Some(left),
    }
}

/// `header` as the field of a response about `revision`.
fn at(header: ResponseHeader, revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..header })
}
