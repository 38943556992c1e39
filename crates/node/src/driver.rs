//! The driver owns the components of a node, and dispatches ticks, frames and effects to them.
//!
//! The driver makes no decisions, and no component refers to it. A component receives the other
//! components that it needs as arguments.

pub(crate) mod admission;
pub mod directory;
mod inbox;
pub(crate) mod join_memory;
mod leader;
pub(crate) mod load;
pub(crate) mod open;
mod turn;

use quorate_api::Error;
use quorate_consensus::peers::Inbox;
use quorate_env::Lane;
use quorate_replica::Replica;

use crate::clients::compaction::RevisionAges;
use crate::clients::pubsub::Hub;
use crate::clients::tracking::Tracking;
use crate::clients::watchers::Watchers;
use crate::cluster::events::EventLog;
use crate::cluster::health::Health;
use crate::cluster::membership::Membership;
use crate::cluster::registration::IdentityWriter;
use crate::cluster::requests::AdminRequests;
use crate::cluster::take_over::TakeOverState;
use crate::context::local::LocalNode;
use crate::context::mailbox::Mailbox;
use crate::context::volume::VolumeMonitor;
use crate::driver::leader::Leadership;

pub(crate) struct Driver {
    pub(crate) local: LocalNode,
    pub(crate) replica: Replica,
    pub(crate) volume: VolumeMonitor,
    pub(crate) inbox: Inbox,
    pub(crate) registration: IdentityWriter,
    pub(crate) mailbox: Mailbox,
    /// The worker thread that compresses backups. It is separate so that backups never delay a
    /// snapshot.
    pub(crate) backup_lane: Option<Box<dyn Lane>>,
    /// Counts the running RDB exports: each export holds a clone.
    pub(crate) exports: std::sync::Arc<()>,
    /// When this node last finished sending a backup to a client, in Unix milliseconds.
    pub(crate) backed_up_ms: Option<u64>,
    pub(crate) membership: Membership,
    pub(crate) requests: AdminRequests,
    pub(crate) take_over: TakeOverState,
    pub(crate) health: Health,
    pub(crate) events: EventLog,
    pub(crate) channels: Hub,
    pub(crate) tracking: Tracking,
    pub(crate) watchers: Watchers,
    pub(crate) history: RevisionAges,
    pub(crate) leadership: Leadership,
}

impl AsRef<Replica> for Driver {
    fn as_ref(&self) -> &Replica {
        &self.replica
    }
}

impl Driver {
    /// Stops this member permanently, and fails all pending requests.
    pub(crate) fn stop(&mut self, reason: String) {
        if self.replica.stopped().is_some() {
            return;
        }
        if self.local.is_shard() && self.local.identity.removed {
            tracing::info!(%reason, "this member has left its shard");
        } else {
            tracing::warn!(node = self.local.identity.name, %reason, "stopped");
        }
        let stopped = Error::Stopped { reason: reason.clone().into() };
        let unknown = Error::unknown(format!("this node stopped: {reason}"));
        if self.replica.has_unpublished() {
            self.channels.drop_script_message();
        }
        self.replica.end(reason, &stopped, &unknown);
        self.membership.fail_all(&unknown);
        self.requests.fail_all(&unknown);
        self.events.fail_all(&stopped);
        self.watchers.wake_all();
        if let Some(peers) = &self.membership.addresses.peers {
            peers.keep(&[]);
        }
    }
}
