//! Leads clients to the nodes that can serve them (`docs/decisions/0033`).
//!
//! Clients of Sentinel and Cluster look for another node when a connection breaks, and not after an
//! error. So a node that is cut off from the majority answers what it owes, and then closes.

mod events;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::{CommandId as Id, Consistency, Spec, Topology};

use crate::registry::{Profile, Unblocked};
use crate::server::Server;

impl Server {
    /// Tells the subscribers of this node what has changed in its group, and lets go of its clients
    /// if it is cut off. To be called after each change, and repeatedly while the node is cut off.
    pub fn topology_changed(&self) {
        let topology = Topology::of(&self.api.status());
        self.is_cut_off.set(topology.is_cut_off);
        if topology.is_cut_off {
            let profiles = self.registry.all();
            return profiles.iter().filter(|it| needs_majority(it)).for_each(|it| self.let_go(it));
        }
        let Some(group) = topology.own_group() else { return };
        let Some(before) = self.announced.replace(Some(group.clone())) else { return };
        for (event, text) in events::between(&self.master_name, &before, group) {
            self.channels().announce(event, Bytes::from(text));
        }
    }

    /// Ends the wait of a connection, and closes it when it has its answers. A client that has
    /// chosen stale reads stays, because the node can still serve those.
    pub(crate) fn let_go(&self, profile: &Profile) {
        let consistency = profile.consistency.get().unwrap_or(self.consistency);
        if matches!(consistency, Consistency::Stale { .. }) {
            return;
        }
        if profile.in_wait.get() {
            profile.unblocked.set(Some(Unblocked::Timeout));
        }
        profile.dismiss();
    }
}

/// True for the connection of an application, as opposed to that of an operator who asks for INFO
/// or ROLE. A transaction that is being queued gets its error at EXEC, which tells the client more
/// than a broken connection does.
fn needs_majority(profile: &Profile) -> bool {
    let needs = |spec: &Spec| {
        spec.flags.has(Flags::READ | Flags::WRITE | Flags::PUBSUB)
            || matches!(spec.id, Id::Exec | Id::Watch | Id::Wait)
    };
    profile.queued.get().is_none()
        && (!profile.subscriptions.get().is_zero() || profile.command.get().is_some_and(needs))
}
