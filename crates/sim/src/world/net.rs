//! Simulates TCP connections between hosts on an unreliable network.
//!
//! TCP never loses, duplicates or reorders bytes within a connection, so lost, delayed, duplicated
//! and reordered packets are all modelled as *delay*. A process observes latency, short reads and
//! writes, resets, refused connections, timeouts, and stalls while a link is cut in one or both
//! directions.
//!
//! A cut link holds its bytes until it is restored. Then either TCP retransmits the bytes, or a
//! firewall that has lost its state resets the connection. Acknowledgements also use the network,
//! so the sender's window fills up while the reverse direction is cut.

mod backlog;
mod connecting;
mod connection;
mod control;
mod dial;
pub(super) mod event;
mod id;
mod labelled;
mod link;
mod listener;
mod stream;
mod tap;
#[cfg(test)]
mod tests;
mod turn;
pub(super) mod wire;

use std::io;
use std::sync::Arc;
use std::task::Waker;

use quorate_env::net::ConnectFuture;
use quorate_env::{Listener, Net};

use self::backlog::Backlog;
use self::connecting::SimConnecting;
pub use self::control::NetControl;
use self::event::NetEvent;
pub use self::labelled::{Label, LabelledNet};
use self::listener::SimListener;
use self::turn::DeferredActions;
use self::wire::NetState;
use super::host::{HostId, Incarnation, KillMode};
use super::lock::lock;
use super::shared::WorldState;
use super::timeline::Event;

impl WorldState {
    /// Runs `work` with the network locked, and then performs the resulting actions without the
    /// lock.
    fn turn<T>(&self, work: impl FnOnce(&mut NetState, &mut DeferredActions) -> T) -> T {
        let mut turn = DeferredActions {
            now: self.now(),
            later: Vec::new(),
            woken: Vec::new(),
            dropped: Vec::new(),
            told: Vec::new(),
        };
        let result = work(&mut lock(&self.wire), &mut turn);
        for (host, what) in turn.told {
            self.detail(Some(host), format_args!("{what}"));
        }
        for (after, event) in turn.later {
            self.schedule(after, Event::Wire(event));
        }
        drop(turn.dropped);
        turn.woken.into_iter().for_each(Waker::wake);
        result
    }

    pub(crate) fn wire_event(&self, event: NetEvent) {
        self.turn(|wire, turn| match event {
            NetEvent::Syn(dial) => wire.syn(turn, dial),
            NetEvent::Dialed(dial) => wire.dialed(turn, dial),
            NetEvent::Deliver(connection, side) => wire.deliver(turn, connection, side),
            NetEvent::Reset(connection, side) => wire.reset(turn, connection, side),
        });
    }

    pub(crate) fn host_up(&self, host: HostId) {
        self.turn(|wire, turn| wire.host_up(turn, host));
    }

    pub(crate) fn host_down(&self, host: HostId, how: KillMode) {
        self.turn(|wire, turn| wire.host_down(turn, host, how));
    }
}

/// The network, as a process sees it.
pub(crate) struct SimNet {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
}

impl Net for SimNet {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        if self.life.is_dead() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let host = self.life.host;
        let (port, addr) = self.shared.turn(|wire, turn| {
            let (target, asked) = wire.resolve(host, addr)?;
            if target != host {
                return Err(io::Error::from(io::ErrorKind::AddrNotAvailable));
            }
            let port = if asked == 0 { wire.free_port(host) } else { asked };
            if wire.backlogs.contains_key(&(host, port)) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            wire.backlogs.insert((host, port), Backlog::default());
            turn.tell(host, format!("listen {port}"));
            Ok((port, wire.address(host, port)))
        })?;
        let (shared, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
        Ok(Box::new(SimListener { shared, life, port, addr }))
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        if self.life.is_dead() {
            return Box::pin(std::future::pending());
        }
        let host = self.life.host;
        match self.shared.turn(|wire, turn| wire.dial(turn, host, addr)) {
            Ok(dial) => {
                let (shared, life) = (Arc::clone(&self.shared), Arc::clone(&self.life));
                Box::pin(SimConnecting { shared, life, dial })
            }
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
}
