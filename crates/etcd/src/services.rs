//! Dispatches each etcd method to its service. The services only translate messages; the node
//! validates and executes the requests.

mod alarms;
mod auth;
mod cluster;
mod concurrency;
mod hash;
mod kv;
mod lease;
mod snapshot;
mod watch;

use quorate_api::limits::OUTPUT_BYTES_MAX;
use quorate_api::versioned::Request;
use quorate_api::{CommandId, Consistency, Error, ErrorCode, OwnedArgs, OwnedCall, Reply, command};

use self::auth::{roles, users};
pub(crate) use self::cluster::{HealthCriteria, health};
use crate::call::{Call, LARGE_BYTES};
use crate::messages::{Done, Message, ResponseHeader};
use crate::method::Method;
use crate::peer::SizeClass;
use crate::status::{Code, Status};
use crate::wire::CallTransport;

/// Serves a call to completion. The futures of long-lived and rare calls are boxed, so that they do
/// not enlarge the future of the frequent calls.
pub(crate) async fn serve(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    // If the client has too many unread responses, delay this call until the client reads them.
    if !call.peer.has_space(SizeClass::Small) {
        Box::pin(call.peer.await_call(&call.server)).await;
    }
    match call.method {
        Method::Range => kv::range(call, wire).await,
        Method::Put => kv::put(call, wire).await,
        Method::Txn => kv::txn(call, wire).await,
        Method::DeleteRange => kv::delete_range(call, wire).await,
        Method::Compact => kv::compact(call, wire).await,
        Method::Watch => Box::pin(call.while_available(watch::serve(call, wire))).await,
        Method::LeaseGrant => lease::grant(call, wire).await,
        Method::LeaseRevoke => lease::revoke(call, wire).await,
        Method::LeaseKeepAlive => {
            Box::pin(call.while_available(lease::keep_alive(call, wire))).await
        }
        Method::LeaseTimeToLive => lease::time_to_live(call, wire).await,
        Method::LeaseLeases => lease::list(call, wire).await,
        Method::MemberList => cluster::members(call, wire).await,
        Method::Status => cluster::status(call, wire).await,
        Method::Alarm => Box::pin(alarms::serve(call, wire)).await,
        Method::Defragment => cluster::defragment(call, wire).await,
        Method::Hash | Method::HashKv => {
            Box::pin(call.while_available(hash::serve(call, wire))).await
        }
        Method::Snapshot => Box::pin(call.while_available(snapshot::serve(call, wire))).await,
        Method::MoveLeader => Box::pin(cluster::move_leader(call, wire)).await,
        Method::HealthCheck => cluster::health_check(call, wire).await,
        Method::Authenticate => auth::authenticate(call, wire).await,
        Method::AuthStatus => auth::status(call, wire).await,
        Method::AuthEnable => Box::pin(auth::enable(call, wire)).await,
        Method::AuthDisable => Box::pin(auth::disable(call, wire)).await,
        Method::UserAdd => Box::pin(users::add(call, wire)).await,
        Method::UserGet => Box::pin(users::get(call, wire)).await,
        Method::UserList => Box::pin(users::list(call, wire)).await,
        Method::UserDelete => Box::pin(users::delete(call, wire)).await,
        Method::UserChangePassword => Box::pin(users::change_password(call, wire)).await,
        Method::UserGrantRole => Box::pin(users::grant_role(call, wire)).await,
        Method::UserRevokeRole => Box::pin(users::revoke_role(call, wire)).await,
        Method::RoleAdd => Box::pin(roles::add(call, wire)).await,
        Method::RoleGet => Box::pin(roles::get(call, wire)).await,
        Method::RoleList => Box::pin(roles::list(call, wire)).await,
        Method::RoleDelete => Box::pin(roles::delete(call, wire)).await,
        Method::RoleGrantPermission => Box::pin(roles::grant(call, wire)).await,
        Method::RoleRevokePermission => Box::pin(roles::revoke(call, wire)).await,
        Method::Lock => Box::pin(call.while_available(concurrency::lock(call, wire))).await,
        Method::Unlock => concurrency::unlock(call, wire).await,
        Method::Campaign => Box::pin(call.while_available(concurrency::campaign(call, wire))).await,
        Method::Proclaim => Box::pin(concurrency::proclaim(call, wire)).await,
        Method::Leader => Box::pin(concurrency::leader(call, wire)).await,
        Method::Observe => Box::pin(call.while_available(concurrency::observe(call, wire))).await,
        Method::Resign => Box::pin(concurrency::resign(call, wire)).await,
    }
}

/// Executes `request`, and sends the message that `respond` builds from the result and a header
/// without a revision.
async fn answer<R: Request + 'static, M: Message>(
    (call, wire): (&Call, &dyn CallTransport),
    request: R,
    consistency: Consistency,
    respond: fn(R::Response, ResponseHeader) -> M,
) -> Result<(), Status> {
    let command = OwnedCall { consistency, ..request.call() };
    drop(request);
    let reply = execute_with_space(call, &command).await?;
    let (header, weight) = (call.server.header(0), reply.weight());
    let response = move || Ok(respond(R::parse(reply)?, header));
    send(call, wire, ResponseInfo { weight, is_of_write: command.spec.is_write() }, response).await
}

/// Executes `command`, and returns once its response may be queued. The response's size is known
/// only from the reply, so a read without buffer space drops its reply, waits, and runs again.
async fn execute_with_space(call: &Call, command: &OwnedCall) -> Result<Reply, Status> {
    let mut turn = None;
    loop {
        let reply = call.execute(command).await?;
        let size = SizeClass::of(reply.weight());
        match reply {
            reply if command.spec.is_write() => return Ok(reply),
            // Use Quorate's message, because etcd's message for this code refers to a full store.
            Reply::Error(error) if error.code == ErrorCode::Oom => {
                return Err(Status::new(Code::ResourceExhausted, error.message));
            }
            reply if turn.is_some() || call.peer.has_space(size) => return Ok(reply),
            reply => call.server.api.free(Box::new(reply)),
        }
        turn = Some(Box::pin(call.peer.await_turn(&call.server, size)).await);
    }
}

/// Waits for buffer space for about `weight` bytes, and then sends the response that `make` builds
/// from the header and shared data.
async fn send_report<M: Message>(
    call: &Call,
    wire: &dyn CallTransport,
    weight: usize,
    make: impl FnOnce(Option<ResponseHeader>) -> M + Send + 'static,
) -> Result<(), Status> {
    call.peer.await_space(&call.server, weight).await;
    let header = Some(call.server.header(call.server.revision()));
    send(call, wire, ResponseInfo { weight, is_of_write: false }, move || Ok(make(header))).await
}

/// Sends a response that has only a header.
fn done(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    call.send(wire, &Done { header: Some(call.server.header(call.server.revision())) })
}

/// Builds a call of an internal command, which clients cannot send directly.
fn internal(id: CommandId, arguments: &[&[u8]]) -> OwnedCall {
    let spec = command::spec(id);
    let args = OwnedArgs::new([spec.name.as_bytes()].iter().chain(arguments));
    OwnedCall { spec, db: 0, args, consistency: Consistency::Linearizable, idempotency: None }
}

/// The properties of a response that are known before it is built.
#[derive(Clone, Copy)]
struct ResponseInfo {
    /// The approximate size of the response in bytes.
    weight: usize,
    /// True if the response is for a write that has taken effect, so that an error must not claim
    /// that nothing was changed.
    is_of_write: bool,
}

/// Sends a response for which buffer space is available. A large response is measured and then
/// encoded, both on a worker thread.
async fn send<M: Message>(
    call: &Call,
    wire: &dyn CallTransport,
    ResponseInfo { weight, is_of_write }: ResponseInfo,
    make: impl FnOnce() -> Result<M, Status> + Send + 'static,
) -> Result<(), Status> {
    // The response of a write can't wait for buffer space. It counts as small whatever its size,
    // which makes the connection's next calls wait until the client has read it.
    let size = if is_of_write { SizeClass::Small } else { SizeClass::of(weight) };
    let (format, is_large) = (call.format, weight > LARGE_BYTES);
    let reserved = is_large.then(|| call.peer.reserve(size, weight.min(OUTPUT_BYTES_MAX)));
    let encode = move || {
        let message = make()?;
        if is_large && format.bytes_at_most(&message) > OUTPUT_BYTES_MAX {
            return Err(too_large(is_of_write));
        }
        Ok(format.encode(&message))
    };
    let bytes = call.server.work(is_large, encode).await?;
    drop(reserved);
    wire.send(call.peer.hold(size, bytes))
}

fn too_large(is_of_write: bool) -> Status {
    let text = format!("the response would exceed {OUTPUT_BYTES_MAX} bytes");
    if is_of_write {
        return Error::unknown(format!("the request was executed, but {text}")).into();
    }
    Status::new(
        Code::ResourceExhausted,
        format!("{text}: set a limit to request fewer keys at a time"),
    )
}

/// Returns `header` with its revision set to `revision`, as the header field of a response.
fn at(header: ResponseHeader, revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..header })
}
