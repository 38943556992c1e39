//! The interface through which the router calls a local member of a Raft group, on that member's
//! own thread.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::buffers::Pool;
use quorate_api::functions::RunningFunction;
use quorate_api::prefix::PrefixSet;
use quorate_api::scope::ScopedSession;
use quorate_api::tracking::TrackingStats;
use quorate_api::{Api, Consistency};
use quorate_node::{Node, RootHub};

/// Status that a shard member publishes periodically, so that the router can read the status
/// without waiting for the member's thread.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberReport {
    pub(super) tracking: TrackingStats,
    pub(super) running: Option<RunningFunction>,
    /// The root group revision up to which the shard has copied all users, functions and settings.
    pub(super) copied_revision: u64,
    /// The applied index of a local member.
    pub(super) applied: u64,
}

/// The settings and services of the root group's member that routers on all threads use.
pub(super) trait RootServices {
    fn request_timeout(&self) -> Duration;
    fn consistency(&self) -> Consistency;
    fn caches(&self) -> Arc<PrefixSet>;
    fn format(&self) -> u64;
    fn free(&self, garbage: Box<dyn Send>);
    /// Returns the handle through which routers publish the messages of scripts.
    fn hub(&self) -> RootHub;
}

/// A local member of a Raft group. [`Node`] implements this trait, and tests use a fake.
pub(super) trait GroupMember: RootServices {
    fn open_scoped(&self) -> Box<dyn ScopedSession>;
    fn buffers(&self) -> Pool;
    fn report(&self) -> MemberReport;
    fn has_leader(&self) -> bool;
    fn is_loading(&self) -> bool;
    fn was_removed(&self) -> bool;
    /// True once this member has applied the plan of the cluster's first split.
    fn has_shards(&self) -> bool;
    fn shared_revision(&self) -> u64;
    fn limit_tracking(&self, keys_max: usize);
}

impl GroupMember for Node {
    fn open_scoped(&self) -> Box<dyn ScopedSession> {
        Self::open_scoped(self)
    }

    fn buffers(&self) -> Pool {
        Self::buffers(self)
    }

    fn report(&self) -> MemberReport {
        let tracking = self.tracking();
        let running = self.running_function();
        MemberReport {
            tracking,
            running,
            copied_revision: self.copied_revision(),
            applied: self.applied_index(),
        }
    }

    fn has_leader(&self) -> bool {
        let status = self.status();
        status.leader != 0 && !status.is_cut_off
    }

    fn is_loading(&self) -> bool {
        Api::is_loading(self)
    }

    fn was_removed(&self) -> bool {
        Self::was_removed(self)
    }

    fn has_shards(&self) -> bool {
        self.shards().is_some_and(|shards| shards > 0)
    }

    fn shared_revision(&self) -> u64 {
        Self::shared_revision(self)
    }

    fn limit_tracking(&self, keys_max: usize) {
        Api::limit_tracking(self, keys_max);
    }
}

impl RootServices for Node {
    fn request_timeout(&self) -> Duration {
        Self::patience(self)
    }

    fn consistency(&self) -> Consistency {
        Self::consistency(self)
    }

    fn caches(&self) -> Arc<PrefixSet> {
        Self::caches(self)
    }

    fn format(&self) -> u64 {
        Self::format(self)
    }

    fn free(&self, garbage: Box<dyn Send>) {
        Api::free(self, garbage);
    }

    fn hub(&self) -> RootHub {
        self.offer_hub()
    }
}
