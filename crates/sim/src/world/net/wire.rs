//! Stores the state of the simulated network: its hosts, links, ports and connections.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::backlog::Backlog;
use super::connection::Connection;
use super::dial::ConnectAttempt;
use super::event::NetEvent;
use super::id::{ConnectionId, DialId, Side};
use super::labelled::Label;
use super::link::Links;
use super::turn::DeferredActions;
use crate::world::host::{HostId, KillMode};
use crate::world::rng::Random;

/// After a link is healed, the longest time until TCP sends again.
pub(super) const RETRANSMIT_MAX: Duration = Duration::from_millis(400);

pub(super) struct HostInterface {
    name: String,
    pub(super) powered: bool,
    next_port: u16,
}

/// The state of the network.
pub(crate) struct NetState {
    pub(super) random: Random,
    pub(super) plugs: BTreeMap<HostId, HostInterface>,
    pub(super) links: Links,
    pub(super) backlogs: BTreeMap<(HostId, u16), Backlog>,
    pub(super) dials: BTreeMap<DialId, ConnectAttempt>,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    next_id: u64,
    /// The armed `break_late` faults by dialer and target. The connections break as soon as the
    /// dialer sends bytes, which then arrive with this delay.
    pub(super) late: BTreeMap<(HostId, HostId), Duration>,
    /// The number of `late` faults that have triggered.
    pub(super) late_breaks: u64,
    /// For each dialler, target and label, frames of a broken connection that will be sent again on
    /// the next one.
    pub(super) repeats: BTreeMap<(HostId, HostId, Label), Vec<u8>>,
    /// The number of times that frames from `repeats` were resent.
    pub(super) repeated: u64,
    /// How often each host has written to a connection, and how many bytes.
    pub(super) writes: BTreeMap<HostId, (u64, u64)>,
}

impl NetState {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, "wire"),
            plugs: BTreeMap::new(),
            links: Links::new(seed),
            backlogs: BTreeMap::new(),
            dials: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_id: 0,
            late: BTreeMap::new(),
            late_breaks: 0,
            repeats: BTreeMap::new(),
            repeated: 0,
            writes: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, host: HostId, name: &str) {
        let plug = HostInterface { name: name.to_owned(), powered: false, next_port: 40_000 };
        self.plugs.insert(host, plug);
    }

    pub(super) fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    pub(super) fn is_powered(&self, host: HostId) -> bool {
        self.plugs.get(&host).is_some_and(|plug| plug.powered)
    }

    /// Splits `host:port` and looks up the host, by name or by an address such as 10.0.0.N.
    pub(super) fn resolve(&self, from: HostId, addr: &str) -> io::Result<(HostId, u16)> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "not an address");
        let (name, port) = addr.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        if matches!(name, "" | "0.0.0.0" | "127.0.0.1" | "localhost" | "[::]" | "[::1]") {
            return Ok((from, port));
        }
        let by_number = name.strip_prefix("10.0.0.").and_then(|n| n.parse().ok()).map(HostId);
        let by_name = || self.plugs.iter().find(|(_, plug)| plug.name == name).map(|(id, _)| *id);
        let unknown = || io::Error::other("no such host");
        Ok((by_number.or_else(by_name).ok_or_else(unknown)?, port))
    }

    pub(super) fn address(&self, host: HostId, port: u16) -> String {
        let name = self.plugs.get(&host).map_or("nobody", |plug| &plug.name);
        format!("{name}:{port}")
    }

    pub(super) fn free_port(&mut self, host: HostId) -> u16 {
        let Some(plug) = self.plugs.get_mut(&host) else { return 0 };
        plug.next_port = plug.next_port.checked_add(1).unwrap_or(40_000);
        plug.next_port
    }

    pub(super) fn host_up(&mut self, turn: &mut DeferredActions, host: HostId) {
        if let Some(plug) = self.plugs.get_mut(&host) {
            plug.powered = true;
        }
        // A peer may still have a connection to the previous process. It receives a reset in
        // response to its next packet.
        for (id, connection) in &self.connections {
            for side in Side::BOTH {
                let gone = connection.end(side).host == host && connection.end(side).gone;
                if gone && !connection.end(side.other()).gone {
                    let after = self.random.duration(Duration::from_millis(1)..RETRANSMIT_MAX);
                    turn.later(after, NetEvent::Reset(*id, side.other()));
                }
            }
        }
    }

    pub(super) fn host_down(&mut self, turn: &mut DeferredActions, host: HostId, how: KillMode) {
        if let Some(plug) = self.plugs.get_mut(&host) {
            plug.powered = how == KillMode::Process;
        }
        for (_, backlog) in self.backlogs.extract_if((host, 0)..=(host, u16::MAX), |_, _| true) {
            turn.dropped.extend(backlog.waker);
        }
        for (_, dial) in self.dials.extract_if(.., |_, dial| dial.from == host) {
            turn.dropped.extend(dial.waker);
        }
        let held: Vec<(ConnectionId, Side)> = self
            .connections
            .iter()
            .flat_map(|(id, connection)| Side::BOTH.map(|side| (*id, side, connection.end(side))))
            .filter(|(_, _, end)| end.host == host && !end.gone)
            .map(|(id, side, _)| (id, side))
            .collect();
        for (id, side) in held {
            match how {
                // The kernel closes all connections of the process.
                KillMode::Process => self.close(turn, id, side),
                KillMode::Power => {
                    if let Some(connection) = self.connections.get_mut(&id) {
                        connection.ends(side).0.vanish(turn);
                    }
                }
            }
        }
        self.connections.retain(|_, connection| !connection.is_over());
    }
}
