//! Simulates TCP connection establishment. An attempt is accepted, refused, or retried until it
//! times out.

use std::io;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::connection::Connection;
use super::event::NetEvent;
use super::id::{ConnectionId, DialId, Side};
use super::labelled::{self, Label};
use super::turn::DeferredActions;
use super::wire::NetState;
use crate::world::host::HostId;

/// How many connections may wait to be accepted. Further attempts get no answer.
const BACKLOG_MAX: usize = 128;
/// The wait before the second attempt; it doubles each time.
const RETRY: Duration = Duration::from_secs(1);
/// After this many attempts, which take 15 seconds, the dialler gets an error.
const ATTEMPTS_MAX: u32 = 4;

/// A connection attempt in progress.
pub(crate) struct ConnectAttempt {
    pub(crate) from: HostId,
    to: HostId,
    port: u16,
    label: Label,
    attempts: u32,
    outcome: Option<Result<ConnectionId, io::ErrorKind>>,
    /// Whether the result has reached the dialer.
    known: bool,
    pub(crate) waker: Option<Waker>,
}

impl NetState {
    pub(crate) fn dial(
        &mut self,
        turn: &mut DeferredActions,
        from: HostId,
        addr: &str,
    ) -> io::Result<DialId> {
        let (addr, label) = labelled::split(addr);
        let (to, port) = self.resolve(from, addr)?;
        let id = self.id();
        let dial = ConnectAttempt {
            from,
            to,
            port,
            label,
            attempts: 0,
            outcome: None,
            known: false,
            waker: None,
        };
        self.dials.insert(id, dial);
        turn.later(self.links.latency(from, to), NetEvent::Syn(id));
        turn.tell(from, format!("dial {id} {to}:{port}"));
        Ok(id)
    }

    pub(crate) fn syn(&mut self, turn: &mut DeferredActions, id: DialId) {
        let Some(dial) = self.dials.get_mut(&id) else { return };
        let (from, to, port, label) = (dial.from, dial.to, dial.port, dial.label);
        dial.attempts += 1;
        let attempts = dial.attempts;
        let cut = self.links.is_cut(from, to, label) || self.links.is_cut(to, from, label);
        let backlog = self.backlogs.get(&(to, port)).map(|backlog| backlog.waiting.len());
        let outcome = match backlog {
            _ if cut || !self.is_powered(to) => None,
            Some(waiting) if waiting >= BACKLOG_MAX => None,
            Some(_) => Some(Ok(self.establish(turn, from, (to, port), label))),
            None => Some(Err(io::ErrorKind::ConnectionRefused)),
        };
        let after = match outcome {
            Some(_) => self.links.latency(to, from),
            None if attempts < ATTEMPTS_MAX => {
                turn.later(RETRY * (1 << (attempts - 1)), NetEvent::Syn(id));
                return;
            }
            None => RETRY * (1 << (attempts - 1)),
        };
        turn.tell(from, format!("dial {id} {outcome:?}"));
        if let Some(dial) = self.dials.get_mut(&id) {
            dial.outcome = Some(outcome.unwrap_or(Err(io::ErrorKind::TimedOut)));
        }
        turn.later(after, NetEvent::Dialed(id));
    }

    fn establish(
        &mut self,
        turn: &mut DeferredActions,
        from: HostId,
        to: (HostId, u16),
        label: Label,
    ) -> ConnectionId {
        let port = self.free_port(from);
        let dialer = (from, self.address(from, port));
        let acceptor = (to.0, self.address(to.0, to.1));
        let id = self.id();
        self.connections.insert(id, Connection::new(dialer, acceptor, label));
        if let Some(backlog) = self.backlogs.get_mut(&to) {
            backlog.waiting.push_back(id);
            turn.wake(&mut backlog.waker);
        }
        id
    }

    pub(crate) fn dialed(&mut self, turn: &mut DeferredActions, id: DialId) {
        if let Some(dial) = self.dials.get_mut(&id) {
            dial.known = true;
            turn.wake(&mut dial.waker);
        }
    }

    pub(super) fn poll_dial(
        &mut self,
        turn: &mut DeferredActions,
        id: DialId,
        waker: &Waker,
    ) -> Poll<io::Result<ConnectionId>> {
        let Some(dial) = self.dials.get_mut(&id) else { return Poll::Pending };
        match dial.outcome {
            Some(outcome) if dial.known => {
                self.dials.remove(&id);
                Poll::Ready(outcome.map_err(io::Error::from))
            }
            _ => {
                turn.dropped.extend(dial.waker.replace(waker.clone()));
                Poll::Pending
            }
        }
    }

    /// Cancels a connection attempt that the dialer has abandoned.
    pub(super) fn give_up(&mut self, turn: &mut DeferredActions, id: DialId) {
        let Some(dial) = self.dials.remove(&id) else { return };
        turn.dropped.extend(dial.waker);
        if let Some(Ok(connection)) = dial.outcome {
            self.close(turn, connection, Side::Dialer);
        }
    }
}
