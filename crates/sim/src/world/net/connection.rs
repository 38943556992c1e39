//! Simulates an established TCP connection, including its two endpoints and the bytes in flight to
//! each.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::task::{Poll, Waker};

use quorate_env::peer::PeerState;

use super::event::NetEvent;
use super::id::{ConnectionId, Side};
use super::labelled::Label;
use super::tap::FrameParser;
use super::turn::DeferredActions;
use super::wire::{NetState, RETRANSMIT_MAX};
use crate::world::host::HostId;
use crate::world::rng::fold;
use crate::world::time::SimTime;

/// How many unacknowledged bytes a sender may have.
const WINDOW: usize = 256 * 1024;
/// How many bytes one segment carries.
const SEGMENT: usize = 16 * 1024;
/// One read or write in this many is shorter than possible.
const SHORT_ONE_IN: u64 = 16;

enum Packet {
    Data(Vec<u8>),
    Fin,
}

/// The bytes in flight to one end of a connection, and those that have arrived.
#[derive(Default)]
struct Inbox {
    under_way: VecDeque<(SimTime, Packet)>,
    /// The number of packets sent to this end. `arrivals` counts those that have arrived or never
    /// will.
    sent: u64,
    arrivals: u64,
    /// When the last packet will arrive. The next one can't arrive earlier.
    last_at: SimTime,
    /// True while a cut link delays the delivery. Otherwise there is exactly one event, for the
    /// first packet.
    stalled: bool,
    /// True while a cut link delays a reset. Retrying would cost events for as long as the cut
    /// lasts, which can be hours.
    is_reset_stalled: bool,
    arrived: VecDeque<u8>,
    eof: bool,
    /// Bytes that count towards the sender's window.
    outstanding: usize,
    /// The number of bytes that were read but cannot be acknowledged until the reverse link heals.
    withheld: usize,
}

/// One end of a connection.
pub(crate) struct ConnectionEnd {
    pub(crate) host: HostId,
    pub(crate) addr: String,
    /// Whether the handle was dropped or its process has ended.
    pub(crate) gone: bool,
    error: Option<io::ErrorKind>,
    fin_sent: bool,
    inbox: Inbox,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl ConnectionEnd {
    fn new(host: HostId, addr: String) -> Self {
        Self {
            host,
            addr,
            gone: false,
            error: None,
            fin_sent: false,
            inbox: Inbox::default(),
            reader: None,
            writer: None,
        }
    }

    pub(crate) fn peer_state(&self) -> PeerState {
        match (self.error, self.inbox.eof) {
            (Some(_), _) => PeerState::Reset,
            (None, true) => PeerState::Finished,
            (None, false) => PeerState::Open,
        }
    }

    fn wake(&mut self, turn: &mut DeferredActions) {
        turn.wake(&mut self.reader);
        turn.wake(&mut self.writer);
    }

    /// Marks this end as abandoned by its process, and discards its unread bytes.
    pub(crate) fn vanish(&mut self, turn: &mut DeferredActions) {
        self.gone = true;
        self.inbox.arrived = VecDeque::new();
        turn.dropped.extend(self.reader.take());
        turn.dropped.extend(self.writer.take());
    }

    fn fail(&mut self, turn: &mut DeferredActions) {
        self.error = Some(io::ErrorKind::ConnectionReset);
        self.inbox.arrived.clear();
        self.inbox.under_way.clear();
        self.wake(turn);
    }
}

pub(crate) struct Connection {
    dialer: ConnectionEnd,
    acceptor: ConnectionEnd,
    /// Parses the frames that the dialer sends.
    tap: FrameParser,
    label: Label,
}

impl Connection {
    pub(crate) fn new(dialer: (HostId, String), acceptor: (HostId, String), label: Label) -> Self {
        let (dialer, acceptor) =
            (ConnectionEnd::new(dialer.0, dialer.1), ConnectionEnd::new(acceptor.0, acceptor.1));
        Self { dialer, acceptor, tap: FrameParser::default(), label }
    }

    pub(crate) fn end(&self, side: Side) -> &ConnectionEnd {
        match side {
            Side::Dialer => &self.dialer,
            Side::Acceptor => &self.acceptor,
        }
    }

    /// The end at `side`, and the other one.
    pub(crate) fn ends(&mut self, side: Side) -> (&mut ConnectionEnd, &mut ConnectionEnd) {
        match side {
            Side::Dialer => (&mut self.dialer, &mut self.acceptor),
            Side::Acceptor => (&mut self.acceptor, &mut self.dialer),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.dialer.gone && self.acceptor.gone
    }
}

impl NetState {
    fn send(&mut self, turn: &mut DeferredActions, id: ConnectionId, from: Side, packet: Packet) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let names = match &packet {
            Packet::Data(bytes) if from == Side::Dialer => connection.tap.hear(bytes).join(" "),
            Packet::Data(_) | Packet::Fin => String::new(),
        };
        let (this, other) = connection.ends(from);
        let latency = self.links.latency(this.host, other.host);
        let inbox = &mut other.inbox;
        inbox.sent += 1;
        if let Packet::Data(bytes) = &packet {
            let (to, sent) = (other.host, inbox.sent);
            let (len, print) = (bytes.len(), fold(0, bytes));
            turn.tell(this.host, format!("send {id}#{sent} {to} {len} {print:016x} {names}"));
        }
        let bytes = if let Packet::Data(bytes) = &packet { bytes.len() } else { 0 };
        let busy_for = self.links.busy_for(this.host, other.host, bytes);
        let at = (turn.now + latency).max(inbox.last_at.max(turn.now) + busy_for);
        inbox.last_at = at;
        if inbox.under_way.is_empty() && !inbox.stalled {
            turn.later(at - turn.now, NetEvent::Deliver(id, from.other()));
        }
        inbox.under_way.push_back((at, packet));
    }

    pub(crate) fn deliver(&mut self, turn: &mut DeferredActions, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (label, (this, other)) = (connection.label, connection.ends(side));
        if this.inbox.stalled {
            return;
        }
        if self.links.is_cut(other.host, this.host, label) {
            this.inbox.stalled = true;
            return;
        }
        if this.gone || this.error.is_some() {
            this.inbox.under_way.clear();
            // A host without power sends nothing. A powered host responds with a reset.
            if self.plugs.get(&this.host).is_some_and(|plug| plug.powered) {
                let after = self.links.latency(this.host, other.host);
                turn.later(after, NetEvent::Reset(id, side.other()));
            }
            return;
        }
        let inbox = &mut this.inbox;
        inbox.arrivals = inbox.sent - inbox.under_way.len() as u64;
        while let Some((_, packet)) = inbox.under_way.pop_front_if(|(at, _)| *at <= turn.now) {
            inbox.arrivals += 1;
            match packet {
                Packet::Data(bytes) => {
                    let number = inbox.arrivals;
                    turn.tell(this.host, format!("deliver {id}#{number} {}", bytes.len()));
                    inbox.arrived.extend(bytes);
                }
                Packet::Fin => inbox.eof = true,
            }
        }
        if let Some((at, _)) = inbox.under_way.front() {
            turn.later(*at - turn.now, NetEvent::Deliver(id, side));
        }
        turn.wake(&mut this.reader);
    }

    pub(crate) fn reset(&mut self, turn: &mut DeferredActions, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (label, (this, other)) = (connection.label, connection.ends(side));
        if this.gone || this.error.is_some() {
            return;
        }
        if self.links.is_cut(other.host, this.host, label) {
            this.inbox.is_reset_stalled = true;
            return;
        }
        turn.tell(this.host, format!("reset {id}"));
        this.fail(turn);
    }

    pub(crate) fn read(
        &mut self,
        turn: &mut DeferredActions,
        (id, side): (ConnectionId, Side),
        waker: &Waker,
        space: usize,
    ) -> Poll<io::Result<Vec<u8>>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let (label, (this, other)) = (connection.label, connection.ends(side));
        if let Some(error) = this.error {
            return Poll::Ready(Err(error.into()));
        }
        let inbox = &mut this.inbox;
        let mut len = space.min(inbox.arrived.len());
        if len == 0 && (inbox.eof || space == 0) {
            return Poll::Ready(Ok(Vec::new()));
        }
        if len == 0 {
            turn.dropped.extend(this.reader.replace(waker.clone()));
            return Poll::Pending;
        }
        if self.random.one_in(SHORT_ONE_IN) {
            len = 1 + self.random.index(len);
        }
        let bytes = inbox.arrived.make_contiguous().split_at(len).0.to_vec();
        inbox.arrived.drain(..len);
        if self.links.is_cut(this.host, other.host, label) {
            inbox.withheld += len;
        } else {
            inbox.outstanding = inbox.outstanding.saturating_sub(len);
            turn.wake(&mut other.writer);
        }
        Poll::Ready(Ok(bytes))
    }

    pub(crate) fn write(
        &mut self,
        turn: &mut DeferredActions,
        (id, side): (ConnectionId, Side),
        waker: &Waker,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let (this, other) = connection.ends(side);
        if let Some(error) = this.error {
            return Poll::Ready(Err(error.into()));
        }
        if this.fin_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let space = WINDOW.saturating_sub(other.inbox.outstanding);
        let mut len = space.min(bytes.len()).min(SEGMENT);
        if len == 0 && !bytes.is_empty() {
            turn.dropped.extend(this.writer.replace(waker.clone()));
            return Poll::Pending;
        }
        if len > 1 && self.random.one_in(SHORT_ONE_IN) {
            len = 1 + self.random.index(len);
        }
        let taken = bytes.get(..len).unwrap_or_default();
        if !taken.is_empty() {
            other.inbox.outstanding += len;
            let (writes, bytes) = self.writes.entry(this.host).or_default();
            (*writes, *bytes) = (*writes + 1, *bytes + len as u64);
            let link = (side == Side::Dialer).then_some((this.host, other.host));
            self.send(turn, id, side, Packet::Data(taken.to_vec()));
            let late = link.and_then(|link| Some((link, self.late.remove(&link)?)));
            if let Some((link, late)) = late {
                self.late_breaks += 1;
                turn.tell(link.0, format!("connections to {} break, their bytes are late", link.1));
                self.break_late(turn, link, late);
            } else if let Some(link) = link {
                self.repeat(turn, id, link);
            }
        }
        Poll::Ready(Ok(len))
    }

    /// Shuts down the sending direction of `side`.
    pub(crate) fn finish(&mut self, turn: &mut DeferredActions, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (this, _) = connection.ends(side);
        if !this.fin_sent && this.error.is_none() {
            this.fin_sent = true;
            self.send(turn, id, side, Packet::Fin);
        }
    }

    /// Closes `side` when its handle is dropped. As in a real kernel, unread bytes cause a reset.
    pub(crate) fn close(&mut self, turn: &mut DeferredActions, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (this, other) = connection.ends(side);
        if this.gone {
            return;
        }
        let unread = !this.inbox.arrived.is_empty();
        let broken = this.error.is_some();
        let hosts = (this.host, other.host);
        this.vanish(turn);
        if connection.is_over() {
            self.connections.remove(&id);
        } else if unread {
            let after = self.links.latency(hosts.0, hosts.1);
            turn.later(after, NetEvent::Reset(id, side.other()));
        } else if !broken {
            self.finish(turn, id, side);
        }
    }

    /// Handles the healing of the link from `from` to `to`: each stalled connection either
    /// retransmits its bytes or is reset.
    pub(crate) fn healed(&mut self, turn: &mut DeferredActions, from: HostId, to: HostId) {
        for (id, connection) in &mut self.connections {
            if self.links.is_cut(from, to, connection.label) {
                continue;
            }
            for side in Side::BOTH {
                let (this, other) = connection.ends(side);
                let is_healed = this.host == to && other.host == from;
                if is_healed && std::mem::take(&mut this.inbox.is_reset_stalled) {
                    turn.later(RETRANSMIT_MAX, NetEvent::Reset(*id, side));
                }
                if is_healed && this.inbox.stalled {
                    this.inbox.stalled = false;
                    if self.random.one_in(4) {
                        this.fail(turn);
                        turn.later(RETRANSMIT_MAX, NetEvent::Reset(*id, side.other()));
                    } else {
                        let least = std::time::Duration::from_millis(1);
                        let after = self.random.duration(least..RETRANSMIT_MAX);
                        this.inbox.last_at = this.inbox.last_at.max(turn.now + after);
                        turn.later(after, NetEvent::Deliver(*id, side));
                    }
                }
                // Acknowledgements go from the reader, here `this`, to the writer.
                if this.host == from && other.host == to {
                    let acknowledged = std::mem::take(&mut this.inbox.withheld);
                    let left = this.inbox.outstanding.saturating_sub(acknowledged);
                    this.inbox.outstanding = left;
                    turn.wake(&mut other.writer);
                }
            }
        }
    }

    /// Breaks the dialler's end of every connection that `from` has opened to `to`. Bytes that were
    /// already sent arrive late.
    pub(crate) fn break_late(
        &mut self,
        turn: &mut DeferredActions,
        (from, to): (HostId, HostId),
        late: std::time::Duration,
    ) {
        for (id, connection) in &mut self.connections {
            let (dialer, acceptor) = (&mut connection.dialer, &mut connection.acceptor);
            if (dialer.host, acceptor.host) != (from, to) || dialer.error.is_some() {
                continue;
            }
            dialer.fail(turn);
            let inbox = &mut acceptor.inbox;
            let after = self.random.duration(std::time::Duration::ZERO..late);
            for (at, _) in &mut inbox.under_way {
                *at = *at + after;
            }
            inbox.last_at = inbox.last_at.max(turn.now) + after;
            let over = inbox.last_at - turn.now + RETRANSMIT_MAX;
            turn.later(over, NetEvent::Reset(*id, Side::Acceptor));
        }
    }

    /// Breaks the connections that `from` has opened to `to`. Their last frames will be sent again
    /// on the next one. False when there are none.
    pub(crate) fn repeat_frames(
        &mut self,
        turn: &mut DeferredActions,
        from: HostId,
        to: HostId,
    ) -> bool {
        let mut frames: BTreeMap<_, Vec<u8>> = BTreeMap::new();
        for connection in self.connections.values_mut() {
            let (dialer, acceptor) = (&mut connection.dialer, &mut connection.acceptor);
            let live = dialer.error.is_none() && !dialer.gone;
            if live
                && (dialer.host, acceptor.host) == (from, to)
                && !connection.tap.recent.is_empty()
            {
                let frames = frames.entry((from, to, connection.label)).or_default();
                frames.extend(connection.tap.recent.iter().flatten());
                dialer.fail(turn);
                acceptor.fail(turn);
            }
        }
        let some = !frames.is_empty();
        self.repeats.extend(frames);
        some
    }

    /// Sends frames from an earlier connection again, if there are any and a frame may begin here.
    fn repeat(&mut self, turn: &mut DeferredActions, id: ConnectionId, link: (HostId, HostId)) {
        let connection = self.connections.get_mut(&id);
        let Some(connection) = connection.filter(|it| it.tap.is_between_frames()) else { return };
        let Some(frames) = self.repeats.remove(&(link.0, link.1, connection.label)) else { return };
        connection.acceptor.inbox.outstanding += frames.len();
        self.repeated += 1;
        turn.tell(link.0, format!("frames of another connection are repeated on {id}"));
        self.send(turn, id, Side::Dialer, Packet::Data(frames));
    }

    /// Resets the last connection that `from` has opened to `to`.
    pub(crate) fn break_last(&mut self, turn: &mut DeferredActions, from: HostId, to: HostId) {
        let last = self.connections.values_mut().rfind(|connection| {
            let hosts = (connection.dialer.host, connection.acceptor.host);
            hosts == (from, to) && connection.dialer.error.is_none() && !connection.dialer.gone
        });
        if let Some(connection) = last {
            connection.dialer.fail(turn);
            connection.acceptor.fail(turn);
        }
    }

    /// Resets every connection between two hosts; returns their number.
    pub(crate) fn break_between(
        &mut self,
        turn: &mut DeferredActions,
        one: HostId,
        two: HostId,
    ) -> u64 {
        let mut broken = 0;
        for connection in self.connections.values_mut() {
            let hosts = (connection.dialer.host, connection.acceptor.host);
            if hosts == (one, two) || hosts == (two, one) {
                broken += u64::from(connection.dialer.error.is_none() && !connection.dialer.gone);
                connection.dialer.fail(turn);
                connection.acceptor.fail(turn);
            }
        }
        broken
    }
}
