//! Hands the stream of changes to those who listen: the blocked clients, and then the node.

use std::ops::Range;

use quorate_keyspace::{Change, KeyChange};

use crate::effects::{Changed, Effect};
use crate::replica::Replica;

impl Replica {
    /// Chooses whether [`Effect::Changed`] has the changes of all keys, or only keyspace events.
    pub fn record_all_changes(&mut self, records: bool) {
        self.machine.keyspace_mut().listen_to_all(records);
    }

    /// After each entry and each snapshot. For `authors`, see [`Changed::authors`].
    pub(crate) fn spread_changes(&mut self, authors: Vec<(Range<u64>, u64)>) {
        let mut changes = self.machine.keyspace_mut().take_changes();
        if changes.is_empty() {
            return;
        }
        self.tickets.queue.stir(&changes);
        self.tickets.clients.followers.ring(&changes);
        // A node that starts again repeats no event.
        let is_news = self.machine.applied() > self.told_to;
        let wants_all = self.machine.keyspace().listens_to_all();
        changes.retain(|change| match change {
            Change::Key { kind: KeyChange::Event(_), .. } => is_news,
            Change::Gap { events } => wants_all || (is_news && *events > 0),
            _ => wants_all,
        });
        if !changes.is_empty() {
            self.effects.push(Effect::Changed(Box::new(Changed { changes, authors })));
        }
    }
}
