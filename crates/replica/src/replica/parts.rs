//! Lends to a part the other parts that it reads or changes. These parts don't know the replica.

use super::Replica;
use crate::scripts::state::Scripts;
use crate::tickets::Tickets;
use crate::write::staging;
use crate::write::staging::state::Staging;
use crate::{scripts, tickets};

impl Replica {
    pub(crate) fn with_tickets<T>(
        &mut self,
        act: impl FnOnce(&mut Tickets, &mut tickets::Borrowed<'_>) -> T,
    ) -> T {
        let Self { availability, machine, links, released, waker, .. } = self;
        let (node, clock, group) = (self.node, &*self.env.clock, self.group.as_ref());
        let mut on =
            tickets::Borrowed { node, clock, group, availability, machine, links, released, waker };
        act(&mut self.tickets, &mut on)
    }

    pub(crate) fn with_staging<T>(
        &mut self,
        act: impl FnOnce(&mut Staging, &mut staging::Borrowed<'_>) -> T,
    ) -> T {
        let Self { settings, availability, machine, writes, jobs, lanes, released, .. } = self;
        let (clock, group) = (&*self.env.clock, self.group.as_ref());
        let mut on = staging::Borrowed {
            clock,
            settings,
            group,
            availability,
            machine,
            writes,
            jobs,
            lanes,
            released,
        };
        act(&mut self.staging, &mut on)
    }

    pub(crate) fn with_scripts<T>(
        &mut self,
        act: impl FnOnce(&mut Scripts, &mut scripts::Borrowed<'_>) -> T,
    ) -> T {
        let Self { env, settings, machine, jobs, lanes, .. } = self;
        let (group, listeners) = (self.group.as_ref(), &*self.listeners);
        let memory_limit = self.memory_limit;
        let mut on = scripts::Borrowed {
            env,
            settings,
            memory_limit,
            group,
            listeners,
            machine,
            jobs,
            lanes,
        };
        act(&mut self.scripts, &mut on)
    }
}
