//! Tracks this node's clients that are waiting in a blocking command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::{Answer, Error, Reply};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::read::followers::Followers;
use crate::scale::{SharedLoad, SharedScale};
use crate::session::Waiter;
use crate::tickets::message::TicketEpoch;

/// The limit for the bytes of one node's blocked commands. The leader keeps those of all nodes.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// The limit for one command. It is kept on two nodes, and shares an entry with others.
const ONE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The memory of a blocked client besides its command.
const CLIENT_BYTES: usize = 512;
/// The memory of each key on the leader besides its name.
const KEY_BYTES: usize = 256;
/// The pause before this node asks the leader again to call for its tickets.
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// The memory of a blocked client, from the bytes and keys of its command.
fn weight(bytes: usize, keys: usize) -> usize {
    bytes + CLIENT_BYTES + keys * KEY_BYTES
}

/// Which leader has this node's tickets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// None, as far as this node knows.
    #[default]
    Away,
    /// This leader has called for them. They are handed in when `index` is applied here.
    Called { leader: NodeId, epoch: TicketEpoch, index: Index },
    /// This leader has them, and gets each new one.
    With { leader: NodeId, epoch: TicketEpoch },
}

/// Why a client no longer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    TimeOut,
    /// It has gone.
    Left,
    /// The node is shutting down.
    Stopping,
    /// Another shard has its keys.
    Moved,
}

/// The end of a wait, to be confirmed by the leader.
#[derive(Debug)]
struct Ending {
    how: End,
    since: Mono,
    /// No attempt is after this index.
    confirmed: Option<Index>,
}

#[derive(Debug)]
struct Client {
    waiter: Waiter,
    part: Vec<u8>,
    until: Option<Mono>,
    /// The ticket was sent to a leader, so there may be attempts for it.
    is_told: bool,
    ending: Option<Ending>,
    _load: SharedLoad,
}

/// The blocked command of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waits<'a> {
    /// Its command, as it is in an entry.
    pub(super) part: &'a [u8],
    pub(super) keys: usize,
    /// When its time is over, if ever.
    pub(super) until: Option<Mono>,
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    all: BTreeMap<u64, Client>,
    /// The deadline of each wait, with its ticket.
    deadlines: BTreeSet<(Mono, u64)>,
    /// Waits that end when the leader confirms it.
    ending: BTreeSet<u64>,
    pub(super) stage: Stage,
    /// Blocked reads of streams. They remove nothing, so they need no tickets.
    pub(crate) followers: Followers,
    asked_at: Option<Mono>,
    pub(crate) scale: SharedScale,
}

impl Clients {
    /// True when nobody waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Counts the memory of one more blocked command, until the returned load is dropped.
    pub(crate) fn put(&self, bytes: usize, keys: usize) -> SharedLoad {
        self.scale.put(weight(bytes, keys) as u64)
    }

    /// Why a command of this many bytes, with this many keys, may not wait.
    pub(crate) fn refusal(&self, bytes: usize, keys: usize) -> Option<Answer> {
        let bytes = weight(bytes, keys);
        if bytes > ONE_BYTES_MAX {
            let text = "a blocking command can't wait for so many keys; specify fewer keys";
            return Some(Ok(Reply::err(text)));
        }
        let reason = "this node has reached its memory limit for blocked commands";
        let is_full = self.scale.bytes() + bytes as u64 > BYTES_MAX as u64;
        is_full.then(|| Err(Error::Overloaded { reason: reason.into() }))
    }

    pub(super) fn enter(
        &mut self,
        ticket: u64,
        waiter: Waiter,
        Waits { part, keys, until }: Waits<'_>,
    ) {
        let _load = self.put(part.len(), keys);
        self.deadlines.extend(until.map(|until| (until, ticket)));
        let part = part.to_vec();
        let client = Client { waiter, part, until, is_told: false, ending: None, _load };
        self.all.insert(ticket, client);
    }

    pub(super) fn leave(&mut self, ticket: u64) -> Option<Waiter> {
        let client = self.all.remove(&ticket)?;
        if let Some(until) = client.until {
            self.deadlines.remove(&(until, ticket));
        }
        self.ending.remove(&ticket);
        Some(client.waiter)
    }

    /// All tickets, the oldest first.
    pub(super) fn all(&self) -> Vec<u64> {
        self.all.keys().copied().collect()
    }

    /// The tickets whose command `fits`.
    pub(super) fn with_command(&self, fits: impl Fn(&[u8]) -> bool) -> Vec<u64> {
        self.all
            .iter()
            .filter(|(_, client)| fits(&client.part))
            .map(|(ticket, _)| *ticket)
            .collect()
    }

    /// The tickets that were sent to a leader.
    pub(super) fn told(&self) -> Vec<u64> {
        let told = self.all.iter().filter(|(_, client)| client.is_told);
        told.map(|(ticket, _)| *ticket).collect()
    }

    pub(super) fn is_told(&self, ticket: u64) -> bool {
        self.all.get(&ticket).is_some_and(|client| client.is_told)
    }

    /// True when no entry after `applied` can have an attempt for `ticket`.
    pub(super) fn is_final(&self, ticket: u64, applied: Index) -> bool {
        let told = self.all.get(&ticket).filter(|client| client.is_told);
        let confirmed = |client: &Client| client.ending.as_ref()?.confirmed;
        told.is_none_or(|client| confirmed(client).is_some_and(|index| index <= applied))
    }

    /// Marks `ticket` as sent to the leader, and returns its command.
    pub(super) fn tell(&mut self, ticket: u64) -> Option<&[u8]> {
        let client = self.all.get_mut(&ticket)?;
        client.is_told = true;
        Some(&client.part)
    }

    /// The leader that had `ticket` has given it back, and no attempt can follow.
    pub(super) fn take_back(&mut self, ticket: u64) {
        if let Some(client) = self.all.get_mut(&ticket) {
            client.is_told = false;
        }
    }

    /// Marks all tickets as unsent, once no attempt of an earlier leader can follow. Returns the
    /// tickets whose clients no longer wait.
    pub(super) fn untell(&mut self) -> Vec<u64> {
        self.all.values_mut().for_each(|client| client.is_told = false);
        self.ending.iter().copied().collect()
    }

    /// Takes the tickets whose deadline has passed.
    pub(super) fn take_overdue(&mut self, now: Mono) -> Vec<u64> {
        let later = self.deadlines.split_off(&(now, u64::MAX));
        let overdue = std::mem::replace(&mut self.deadlines, later);
        overdue.into_iter().map(|(_, ticket)| ticket).collect()
    }

    /// Notes the end of a wait; false if nobody waits, or it was noted before.
    pub(super) fn end(&mut self, ticket: u64, how: End, now: Mono) -> bool {
        let Some(client) = self.all.get_mut(&ticket) else { return false };
        match &mut client.ending {
            Some(ending) => {
                if how == End::Left {
                    ending.how = how;
                }
                false
            }
            none => {
                *none = Some(Ending { how, since: now, confirmed: None });
                self.ending.insert(ticket);
                true
            }
        }
    }

    /// How a wait ends.
    pub(super) fn ending(&self, ticket: u64) -> Option<End> {
        self.all.get(&ticket)?.ending.as_ref().map(|ending| ending.how)
    }

    /// No attempt for `ticket` is after `index`.
    pub(super) fn confirm(&mut self, ticket: u64, index: Index) {
        let client = self.all.get_mut(&ticket);
        if let Some(ending) = client.and_then(|client| client.ending.as_mut()) {
            ending.confirmed = Some(index);
        }
    }

    fn endings(&self, fits: impl Fn(&Ending) -> bool) -> Vec<u64> {
        let ending = |ticket: &&u64| {
            let client = self.all.get(*ticket);
            client.and_then(|client| client.ending.as_ref()).is_some_and(&fits)
        };
        self.ending.iter().filter(ending).copied().collect()
    }

    /// The tickets whose end the leader has confirmed, and for which no entry after `applied` can
    /// hold an attempt.
    pub(super) fn confirmed(&self, applied: Index) -> Vec<u64> {
        self.endings(|ending| ending.confirmed.is_some_and(|index| index <= applied))
    }

    /// The tickets whose end no leader has confirmed within this time.
    pub(super) fn unconfirmed(&self, now: Mono, patience: Duration) -> Vec<u64> {
        self.endings(|ending| now.since(ending.since) > patience)
    }

    /// True when it is time to ask for a call (again).
    pub(super) fn asks_again(&mut self, now: Mono) -> bool {
        let waits = |at: Mono| now.since(at) < ASK_PAUSE;
        if self.stage != Stage::Away || self.asked_at.is_some_and(waits) {
            return false;
        }
        self.asked_at = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_takes_no_more_than_a_part_of_the_memory_for_those_that_wait() {
        let clients = Clients::default();
        assert_eq!(clients.refusal(100, 1), None);
        let refused = clients.refusal(1 << 20, 1 << 17);
        assert!(matches!(refused, Some(Ok(Reply::Error(_)))), "{refused:?}");
        let keys = (ONE_BYTES_MAX - CLIENT_BYTES) / KEY_BYTES;
        let mut all = Vec::new();
        while clients.refusal(0, keys).is_none() {
            all.push(clients.put(0, keys));
        }
        assert_eq!(all.len(), BYTES_MAX / ONE_BYTES_MAX);
        let refused = clients.refusal(0, keys);
        assert!(matches!(refused, Some(Err(Error::Overloaded { .. }))), "{refused:?}");
    }
}
