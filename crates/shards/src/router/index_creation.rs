//! Executes `FT.CREATE` so that an index name stays unique among the shards, although each shard
//! knows only its own indexes.
//!
//! The router lists the indexes of all shards before and after it creates the index. If two
//! creations of one name race, at least one of them finds the other index in its second list. That
//! creation drops its own index and fails, so routers never settle on different indexes.

use std::future::poll_fn;
use std::rc::Rc;

use quorate_api::scope::DataAccess;
use quorate_api::search::index_exists;
use quorate_api::shards::ShardId;
use quorate_api::{
    Answer, Call, CommandId, Consistency, Error, OwnedArgs, OwnedCall, Reply, Session, command,
};
use tokio::sync::oneshot;

use super::exchange::Response;
use super::saved_request::{RequestBody, SavedRequest};
use super::session::RoutedSession;
use super::shared::RouterState;

/// Starts the creation in its own task, which completes even if the client disconnects.
pub(super) fn start(
    shared: &Rc<RouterState>,
    request: SavedRequest,
) -> impl Future<Output = Response> + use<> {
    let (sender, receiver) = oneshot::channel();
    let of_task = Rc::clone(shared);
    shared.env.tasks.spawn(Box::pin(async move {
        // The receiver is gone if the client has disconnected.
        drop(sender.send(create(&of_task, request).await));
    }));
    async {
        let stopped = |_| Err(Error::unknown("the node stopped while it created the index"));
        receiver.await.unwrap_or_else(stopped).into()
    }
}

async fn create(shared: &Rc<RouterState>, request: SavedRequest) -> Answer {
    let RequestBody::Command(command) = &request.work else {
        unreachable!("FT.CREATE is a command")
    };
    let call = command.as_call();
    let mut session = RoutedSession::open(shared);
    match count_indexes(&mut session, &call).await {
        Ok(0) => {}
        // An earlier attempt with the same idempotency key may have created the index. Only the
        // index's shard has stored that reply, so send the command there.
        Ok(1)
            if call.idempotency.is_some() && is_in_own_shard(shared, &mut session, &call).await => {
        }
        Ok(_) => return Ok(index_exists()),
        Err(failure) => return failure,
    }

    // Only `FT.CREATE` itself runs with the client's permissions, because those permissions could
    // hide other indexes from the listings.
    let mut as_client = RoutedSession::open(shared);
    as_client.submit_for(&request.caller, call);
    let reply = next_answer(&mut as_client).await?;
    if reply.is_error() {
        return Ok(reply);
    }

    match count_indexes(&mut session, &call).await {
        Ok(0 | 1) => Ok(reply),
        Ok(_) => withdraw(shared, &mut session, &call).await,
        Err(_) => Err(Error::unknown(
            "the index was created, but an unavailable shard may have received the same name at \
             the same time; check the index with FT.INFO",
        )),
    }
}

/// Returns the number of shards that have an index with the name that `creation` specifies, or else
/// the failure of `FT._LIST`.
async fn count_indexes(session: &mut RoutedSession, creation: &Call<'_>) -> Result<usize, Answer> {
    session.submit(internal_call(CommandId::FtList, creation.db, None).as_call());
    let name = Reply::bulk(creation.args.at(1));
    match next_answer(session).await {
        Ok(Reply::Set(names)) => Ok(names.iter().filter(|listed| **listed == name).count()),
        failure => Err(failure),
    }
}

/// Returns the shard that stores the documents of the index that `creation` defines.
fn own_shard(shared: &RouterState, creation: &Call<'_>) -> Option<ShardId> {
    let layout = Rc::clone(&shared.table.borrow().routes.layout);
    match layout.map.namespaces().need(creation.db, creation.spec, creation.args) {
        Ok(DataAccess::One(scope)) => Some(layout.map.shard_of_scope(scope)),
        _ => None,
    }
}

/// Returns whether the shard that would execute `creation` may have an index of that name.
async fn is_in_own_shard(
    shared: &RouterState,
    session: &mut RoutedSession,
    creation: &Call<'_>,
) -> bool {
    let Some(shard) = own_shard(shared, creation) else { return false };
    session.submit_to(shard, internal_call(CommandId::FtList, creation.db, None).as_call());
    let name = Reply::bulk(creation.args.at(1));
    // If the listing fails, return true, so that the shard itself decides whether the command is a
    // retry.
    !matches!(next_answer(session).await, Ok(Reply::Set(names)) if !names.contains(&name))
}

/// Drops the index that `creation` has created, but not the other shard's index of the same name.
async fn withdraw(
    shared: &RouterState,
    session: &mut RoutedSession,
    creation: &Call<'_>,
) -> Answer {
    if let Some(shard) = own_shard(shared, creation) {
        let drop = internal_call(CommandId::FtDropindex, creation.db, creation.args.get(1));
        session.submit_to(shard, drop.as_call());
        if next_answer(session).await == Ok(Reply::Ok) {
            // The concurrent FT.CREATE may drop its own index too, so "Index already exists" could
            // be untrue.
            return Ok(Reply::err(
                "the index was not created, because a concurrent FT.CREATE used the same name on \
                 another shard; create each index with its own name",
            ));
        }
    }
    Err(Error::unknown(
        "a concurrent FT.CREATE used the same name on another shard, and this index may still \
         exist; drop the index, and create each index with its own name",
    ))
}

fn internal_call(id: CommandId, db: u8, argument: Option<&[u8]>) -> OwnedCall {
    let spec = command::spec(id);
    let args = OwnedArgs::new([spec.name.as_bytes()].into_iter().chain(argument));
    OwnedCall { spec, db, args, consistency: Consistency::Linearizable, idempotency: None }
}

async fn next_answer(session: &mut RoutedSession) -> Answer {
    poll_fn(|cx| session.poll_answer(cx)).await
}
