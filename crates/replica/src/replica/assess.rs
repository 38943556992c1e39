//! Derives the service state from the role, the links and the disks.

use quorate_consensus::Index;

use crate::context::disk_state::DiskState;
use crate::context::local::ReplicaContext;
use crate::context::service::outage::LeaderContact;
use crate::context::service::{DiskFault, OutageCause, ServiceState, TimeoutClass};
use crate::replica::role::{Follower, Role};

impl ReplicaContext {
    /// On each tick: advances the outage timers, and updates the service state.
    pub(crate) fn tick_service(&mut self, role: &Role) {
        let contact = match self.contact(role) {
            LeaderContact::Connected if self.is_closed_to_clients() => LeaderContact::Disconnected,
            contact => contact,
        };
        let tick = self.settings.pace.tick.as_micros().max(1);
        let long_ticks = self.duration(TimeoutClass::Long).as_micros() / tick;
        self.outage.on_tick(contact, long_ticks.try_into().unwrap_or(u32::MAX));
        self.update_service(role);
    }

    /// Updates the service state, and lets the waiting sessions react to a change.
    #[inline]
    pub(crate) fn update_service(&mut self, role: &Role) {
        let state = match (role, self.contact(role)) {
            (Role::Leader(_), _) => self.leader_state(),
            // A full disk keeps this node from applying writes and replying to them, whichever
            // member leads next, so it decides the state even without a connection to the leader.
            (Role::Follower(follower), contact)
                if contact == LeaderContact::Connected || self.disk_state() >= DiskState::Full =>
            {
                self.follower_state(follower)
            }
            (Role::Follower(_) | Role::Leaderless, contact) => {
                self.outage.state(contact, self.settings.pace)
            }
        };
        self.set_service(state);
    }

    #[inline]
    fn contact(&self, role: &Role) -> LeaderContact {
        match role {
            Role::Leader(_) => LeaderContact::Connected,
            Role::Follower(Follower { leader, .. }) => {
                let is_linked = self.is_reachable(*leader) && self.has_bulk_link(*leader);
                if is_linked { LeaderContact::Connected } else { LeaderContact::Disconnected }
            }
            Role::Leaderless => LeaderContact::Leaderless,
        }
    }

    #[inline]
    fn follower_state(&self, follower: &Follower) -> ServiceState {
        let is_log_end = |end: Index| self.group().is_some_and(|group| group.last().0 == end);
        let needs_snapshot =
            self.is_empty() || self.availability.log_end_at_failed_snapshot.is_some_and(is_log_end);
        match self.disk_state() {
            DiskState::Full | DiskState::Unwritable => ServiceState::Relaying(DiskFault::Full),
            _ if needs_snapshot => ServiceState::Unavailable(OutageCause::CatchingUp),
            _ if follower.refused_at.is_some() => ServiceState::Delayed,
            DiskState::LowOnSpace => ServiceState::Relaying(DiskFault::LowOnSpace),
            DiskState::Stalled => ServiceState::Relaying(DiskFault::Stalled),
            DiskState::Healthy | DiskState::Degraded => ServiceState::Serving,
        }
    }
}
