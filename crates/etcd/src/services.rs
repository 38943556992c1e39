//! What each method does. The services only translate: the node checks and executes.

mod auth;
mod cluster;
mod concurrency;
mod kv;
mod lease;
mod watch;

use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::versioned::Request;
use quorate_api::{Consistency, Error, OwnedCall};

pub(crate) use self::cluster::health;
use crate::call::{Call, LARGE_BYTES, unread};
use crate::messages::{Message, ResponseHeader};
use crate::method::Method;
use crate::status::{Code, Status};
use crate::wire::Wire;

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
    let (header, weight) = (call.server.header(0), reply.weight());
    let response = move || Ok(respond(R::parse(reply)?, header));
    send(call, wire, Response { weight, is_of_write: command.spec.is_write() }, response).await
}

/// What is known about a response before it is made.
#[derive(Clone, Copy)]
struct Response {
    /// About how many bytes it has.
    weight: usize,
    /// The write has taken effect, so no refusal may say that nothing was changed.
    is_of_write: bool,
}

/// Sends a response that may be large. It is measured before it is encoded, both on a lane.
async fn send<M: Message>(
    call: &Call,
    wire: &dyn Wire,
    Response { weight, is_of_write }: Response,
    make: impl FnOnce() -> Result<M, Status> + Send + 'static,
) -> Result<(), Status> {
    let admit =
        |bytes| (is_of_write || call.peer.has_space(bytes)).then_some(()).ok_or_else(unread);
    admit(weight)?;
    let (format, is_large) = (call.format, weight > LARGE_BYTES);
    let reserved = is_large.then(|| call.peer.reserve(weight.min(OUTPUT_BYTES_MAX)));
    let encode = move || {
        let message = make()?;
        if is_large && format.bytes_at_most(&message) > OUTPUT_BYTES_MAX {
            return Err(too_large(is_of_write));
        }
        Ok(format.encode(&message))
    };
    let bytes = call.server.work(is_large, encode).await?;
    drop(reserved);
    admit(bytes.len())?;
    wire.send(call.peer.hold(bytes))
}

fn too_large(is_of_write: bool) -> Status {
    let text = format!("the response would have more than {OUTPUT_BYTES_MAX} bytes");
    if is_of_write {
        return Error::unknown(format!("this was executed, but {text}")).into();
    }
    Status::new(Code::ResourceExhausted, format!("{text}: ask for less at a time, with a limit"))
}

/// `header` as the field of a response about `revision`.
fn at(header: ResponseHeader, revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..header })
}
