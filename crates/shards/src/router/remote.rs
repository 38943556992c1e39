//! The link to a shard on another machine: an [`Exchange`] at each end, and a connection between
//! them (`docs/decisions/0076`).
//!
//! ```text
//!   the root's thread                         a member's thread on another machine
//!   router ── exchange ── near ══ batches ══► far ── exchange ── relay
//!                              ◄══ events ═══
//! ```

pub(crate) mod event_codec;
mod member_end;
mod pump;
pub(crate) mod request_codec;
mod router_end;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use quorate_api::Error;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::client_table::Connection;

use self::member_end::MemberEnd;
use self::pump::Pump;
use self::router_end::RouterEnd;
use super::exchange::Exchange;
use super::relay::Relay;
use crate::Machine;
use crate::machine::connections::Terms;

/// Resolves when a member of `shard` on another machine has accepted a link. Dropping the exchange
/// closes the link. Batches that are still in it when it is over were never sent.
pub(super) async fn connect(
    env: &Env,
    machine: &Machine,
    shard: ShardId,
    untaken_bytes: Arc<AtomicUsize>,
) -> Result<Arc<Exchange>, Error> {
    let (connection, shared) = (machine.connect(shard, None).await?, machine.connections());
    let exchange = Arc::new(Exchange::new(untaken_bytes));
    let pump = Pump::new(env, connection, Arc::clone(&shared.worker));
    env.tasks.spawn(Box::pin(RouterEnd::new(pump, &exchange, shared.answered_up_to(shard)).run()));
    Ok(exchange)
}

/// Serves a link on the thread of `node`. Its sessions end with it, and so do their blocked
/// commands.
pub(crate) async fn serve(env: Env, node: Node, connection: Connection, terms: Terms) {
    let Terms { worker, unsent_bytes, mut leaving, retirement } = terms;
    let exchange = Arc::new(Exchange::new(unsent_bytes));
    let relay = Relay::new(env.clone(), Box::new(node.clone()), Arc::clone(&exchange));
    let relay = relay.keep_to(node.share()).retires_with(retirement);
    let far = MemberEnd::new(Pump::new(&env, connection, worker), Arc::clone(&exchange));
    let retiring = async {
        drop(leaving.wait_for(|is_leaving| *is_leaving).await);
        exchange.change(|state| {
            state.is_retiring = true;
            state.relay.take()
        });
        std::future::pending::<()>().await;
    };
    first(retiring, first(far.run(|| node.applied_index()), relay.run())).await;
}
