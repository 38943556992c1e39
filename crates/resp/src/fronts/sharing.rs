//! Copies users and settings from the main thread to the connection threads, and counters back.
//!
//! The main thread publishes a change before it replies to the command that made the change. A
//! connection thread checks for changes after every socket read. A command that a client sends
//! after such a reply therefore sees the change on any thread.

use std::sync::Arc;

use quorate_api::acl::Users;

use crate::commands::pause::state::ClientPause;
use crate::failover::PartitionState;
use crate::server::{PerThreadServer, ThreadRole};

/// The main thread's state that also governs the connections on connection threads.
#[derive(Clone, Default)]
pub(crate) struct MainThreadSnapshot {
    pub(crate) users: Arc<Users>,
    users_version: u64,
    pause: Option<ClientPause>,
    is_draining: bool,
    partition: PartitionState,
    majority_epoch_ms: Option<i64>,
    /// The number of times that CONFIG RESETSTAT has run.
    resets: u64,
}

impl PerThreadServer {
    /// Publishes the main thread's [`MainThreadSnapshot`]. Call this method after each change, and
    /// before waking any connection.
    pub(crate) fn publish_controls(&self) {
        assert!(!self.is_front(), "only the main thread changes users and settings");
        self.shared.main_snapshot.send_modify(|main_snapshot| {
            *main_snapshot = MainThreadSnapshot {
                users: self.users(),
                users_version: self.users_version.get(),
                pause: self.pause.get(),
                is_draining: self.draining.get(),
                partition: self.partition.get(),
                majority_epoch_ms: self.majority_epoch_ms.get(),
                resets: main_snapshot.resets,
            };
        });
    }

    /// On a connection thread, applies the latest [`MainThreadSnapshot`].
    #[inline]
    pub(crate) fn follow_controls(&self) {
        let ThreadRole::Front { changes, main_snapshot, .. } = &self.thread else { return };
        if matches!(changes.borrow().has_changed(), Ok(true)) {
            let new = changes.borrow_mut().borrow_and_update().clone();
            self.apply_controls(&mut main_snapshot.borrow_mut(), new);
        }
    }

    #[cold]
    fn apply_controls(&self, current: &mut MainThreadSnapshot, new: MainThreadSnapshot) {
        self.users_version.set(new.users_version);
        self.pause.set(new.pause);
        self.draining.set(new.is_draining);
        self.partition.set(new.partition);
        self.majority_epoch_ms.set(new.majority_epoch_ms);
        if new.resets != current.resets {
            self.counters.clear();
        }
        *current = new;
    }

    /// Transfers a connection thread's counters to the shared counters that the main thread
    /// collects.
    pub(super) fn report_counters(&self) {
        // Order matters: check for a CONFIG RESETSTAT while holding the lock, so that no count from
        // before the reset is reported after it.
        let reported = self.shared.front_counters.lock();
        self.follow_controls();
        reported.count_rate(self.env.clock.now(), self.counters.commands.get());
        reported.take_from(&self.counters);
    }

    /// Adds the counters that the connection threads have reported to the main thread's counters.
    /// Returns the commands per second of the connection threads.
    pub(crate) fn collect_counters(&self) -> u64 {
        if self.fronts.borrow().is_empty() {
            return 0;
        }
        let reported = self.shared.front_counters.lock();
        self.counters.take_from(&reported);
        reported.commands_per_second(self.env.clock.now())
    }

    /// Implements CONFIG RESETSTAT for all threads.
    pub(crate) fn reset_counters(&self) {
        self.counters.reset(&self.api().status());
        let reported = self.shared.front_counters.lock();
        reported.clear();
        self.shared.main_snapshot.send_modify(|main_snapshot| main_snapshot.resets += 1);
    }
}
