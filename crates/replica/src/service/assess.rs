//! Derives the service state from the role, the links and the disks.

use std::time::Duration;

use quorate_consensus::Index;

use super::outage::Contact;
use super::{DiskFault, Outage, ServiceState, Timeout};
use crate::disk_state::DiskState;
use crate::local::ReplicaContext;
use crate::role::{Follower, Role};

impl ReplicaContext {
    /// On each tick: advances the outage timers, and updates the service state.
    pub(crate) fn tick_service(&mut self, role: &Role) {
        let contact = match self.contact(role) {
            Contact::Connected if self.is_closed_to_clients() => Contact::Disconnected,
            contact => contact,
        };
        let tick = self.settings.pace.tick.as_micros().max(1);
        let long_ticks = self.duration(Timeout::Long).as_micros() / tick;
        self.outage.on_tick(contact, long_ticks.try_into().unwrap_or(u32::MAX));
        self.update_service(role);
    }

    /// Updates the service state, and lets the waiting sessions react to a change.
    #[inline]
    pub(crate) fn update_service(&mut self, role: &Role) {
        let state = match (role, self.contact(role)) {
            (Role::Leader(_), _) => self.leader_state(),
            // A full disk keeps this node from replying, whichever member leads next.
            (Role::Follower(follower), contact)
                if contact == Contact::Connected || self.disk_state() >= DiskState::Full =>
            {
                self.follower_state(follower)
            }
            (Role::Follower(_) | Role::Leaderless, contact) => {
                self.outage.state(contact, self.settings.pace)
            }
        };
        self.set_service(state);
    }

    /// Updates the service state of a leader, and returns whether the state has changed.
    #[inline]
    pub(crate) fn update_leader_service(&mut self) -> bool {
        let state = self.leader_state();
        self.set_service(state)
    }

    #[inline]
    fn set_service(&mut self, state: ServiceState) -> bool {
        let has_changed = std::mem::replace(&mut self.service, state) != state;
        if has_changed {
            tracing::debug!(node = self.name, ?state, "the service state has changed");
            self.check_waiting();
        }
        has_changed
    }

    #[inline]
    fn contact(&self, role: &Role) -> Contact {
        match role {
            Role::Leader(_) => Contact::Connected,
            Role::Follower(Follower { leader, .. }) => {
                let is_linked = self.is_reachable(*leader) && self.has_bulk_link(*leader);
                if is_linked { Contact::Connected } else { Contact::Disconnected }
            }
            Role::Leaderless => Contact::Leaderless,
        }
    }

    #[inline]
    fn leader_state(&mut self) -> ServiceState {
        let (own, majority) = (self.disk_state(), self.majority_disk_state());
        if own.max(majority) < DiskState::LowOnSpace {
            ServiceState::Serving
        } else if majority == DiskState::Full {
            ServiceState::Unavailable(Outage::MajorityFull)
        } else if self.awaits_handover() {
            ServiceState::Delayed
        } else if own == DiskState::Unwritable {
            ServiceState::ReadOnly
        } else {
            ServiceState::OnlyFreeingSpace
        }
    }

    #[inline]
    fn follower_state(&self, follower: &Follower) -> ServiceState {
        let is_log_end = |end: Index| self.group().is_some_and(|group| group.last().0 == end);
        let needs_snapshot =
            self.is_empty() || self.availability.log_end_at_failed_snapshot.is_some_and(is_log_end);
        match self.disk_state() {
            DiskState::Full | DiskState::Unwritable => ServiceState::Relaying(DiskFault::Full),
            _ if needs_snapshot => ServiceState::Unavailable(Outage::CatchingUp),
            _ if follower.is_leader_deposed => ServiceState::Delayed,
            DiskState::LowOnSpace => ServiceState::Relaying(DiskFault::LowOnSpace),
            DiskState::Stalled => ServiceState::Relaying(DiskFault::Stalled),
            DiskState::Healthy | DiskState::Degraded => ServiceState::Serving,
        }
    }

    /// Returns for how many ticks this node has been cut off from the majority, if it is.
    pub fn cut_off_ticks(&self) -> Option<u32> {
        self.outage.cut_off_ticks(self.settings.pace)
    }

    /// Returns how long this node has heard nothing from a leader whose entries it can apply.
    /// Knowing a leader does not prove that the leader is alive: a learner remembers a dead leader
    /// forever.
    pub fn leader_silent_for(&self) -> Duration {
        self.outage.silent_for(self.settings.pace)
    }
}
