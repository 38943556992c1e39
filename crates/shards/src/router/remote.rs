//! Connects the router to a shard member on another node (`docs/design/shards.md`). Such a link
//! consists of a network connection with a [`RelayChannel`] at each end, so the router and the
//! relay work exactly as they do between two threads of one process.
//!
//! ```text
//!   the root group's thread                        a member's thread on another node
//!   router ── Exchange ── RouterEndpoint ══ batches ══► MemberEndpoint ── Exchange ── Relay
//!                                   ◄══ events ═══
//! ```
//!
//! An idle link suspends its keepalives, and sends a probe before the next batch, so no write is
//! sent to a node that has failed in the meantime. Closing the link instead would lose its
//! sessions, and could race with a write. Responses keep their order, so a very large response
//! delays the link's other clients.

pub(crate) mod event_codec;
mod member_end;
mod pump;
pub(crate) mod request_codec;
mod router_end;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use quorate_api::Error;
use quorate_api::buffers::Account;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::links::Connection;
use tokio::sync::oneshot;

use self::member_end::MemberEndpoint;
use self::pump::FramedLink;
use self::router_end::RouterEndpoint;
use super::exchange::RelayChannel;
use super::relay::Relay;
use super::returns::UnackedPops;
use crate::ShardHost;
use crate::machine::connections::ServeContext;

/// Connects to a member of `shard` on another node, and returns the exchange for sending requests
/// to that member. Dropping the exchange closes the connection. Batches that remain in the exchange
/// after the connection has ended were never sent.
pub(super) async fn connect(
    env: &Env,
    machine: &ShardHost,
    shard: ShardId,
    unread_bytes: Account,
) -> Result<Arc<RelayChannel>, Error> {
    let (connection, receipt) = machine.open_link(shard).await?;
    Ok(link_starter(machine, shard, unread_bytes, receipt)(env, connection))
}

/// Connects like [`connect`], but returns a function that starts the link on a front thread.
pub(super) async fn connect_for_front(
    machine: &ShardHost,
    shard: ShardId,
    unread_bytes: Account,
) -> Result<impl FnOnce(&Env) -> Arc<RelayChannel> + Send + use<>, Error> {
    let (connection, receipt) = machine.open_link(shard).await?;
    let attach = connection.detach();
    let start = link_starter(machine, shard, unread_bytes, receipt);
    Ok(move |env: &Env| start(env, attach()))
}

/// Returns a function that spawns the router's end of a link to `shard` on the calling thread.
fn link_starter(
    machine: &ShardHost,
    shard: ShardId,
    unread_bytes: Account,
    receipt: Option<oneshot::Sender<u64>>,
) -> impl FnOnce(&Env, Connection) -> Arc<RelayChannel> + Send + use<> {
    let worker = Arc::clone(&machine.connections().worker);
    let answered_up_to = machine.connections().answered_up_to(shard);
    move |env, connection| {
        let exchange = Arc::new(RelayChannel::new(unread_bytes));
        let pump = FramedLink::new(env, connection, worker);
        env.tasks
            .spawn(Box::pin(RouterEndpoint::new(pump, &exchange, answered_up_to, receipt).run()));
        exchange
    }
}

/// Serves the requests of another node's router on the thread of the shard member `node`. When the
/// connection ends, its sessions are closed and their blocked commands are cancelled.
pub(crate) async fn serve(
    env: Env,
    node: Node,
    connection: Connection,
    serve_context: ServeContext,
    sent_pops: UnackedPops,
) {
    let ServeContext { worker, mut leaving, retirement, returns } = serve_context;
    let exchange =
        Arc::new(RelayChannel::new(node.buffers().internal_account(bytes::Bytes::new())));
    let relay = Relay::new(env.clone(), Box::new(node.clone()), Arc::clone(&exchange), returns)
        .with_sent_pops(sent_pops)
        .with_retirement(retirement);
    let member_end =
        MemberEndpoint::new(FramedLink::new(&env, connection, worker), Arc::clone(&exchange));
    let retiring = async {
        drop(leaving.wait_for(|is_leaving| *is_leaving).await);
        exchange.update_and_wake(|state| {
            state.is_retiring = true;
            state.relay_waker.take()
        });
        std::future::pending::<()>().await;
    };
    relay.run_until(first(retiring, member_end.run(|| node.applied_index()))).await;
}
