//! Implements the byte stream through which a simulated process uses its end of a connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::Stream;
use quorate_env::peer::PeerState;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::id::{ConnectionId, Side};
use crate::world::host::Incarnation;
use crate::world::lock::lock;
use crate::world::shared::WorldState;

pub(crate) struct SimStream {
    shared: Arc<WorldState>,
    life: Arc<Incarnation>,
    connection: ConnectionId,
    side: Side,
    local: String,
    peer: String,
}

impl SimStream {
    pub(crate) fn new(
        shared: &Arc<WorldState>,
        life: &Arc<Incarnation>,
        connection: ConnectionId,
        side: Side,
    ) -> Self {
        let wire = lock(&shared.wire);
        let addr = |side| {
            let it = wire.connections.get(&connection);
            it.map_or_else(String::new, |it| it.end(side).addr.clone())
        };
        let (local, peer) = (addr(side), addr(side.other()));
        drop(wire);
        let (shared, life) = (Arc::clone(shared), Arc::clone(life));
        Self { shared, life, connection, side, local, peer }
    }
}

impl Stream for SimStream {
    fn peer_addr(&self) -> String {
        self.peer.clone()
    }

    fn local_addr(&self) -> String {
        self.local.clone()
    }

    fn peer_state(&self) -> PeerState {
        let wire = lock(&self.shared.wire);
        let connection = wire.connections.get(&self.connection);
        connection.map_or(PeerState::Reset, |it| it.end(self.side).peer_state())
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.life.is_dead() {
            return Poll::Pending;
        }
        let end = (self.connection, self.side);
        let space = buf.remaining();
        let read = self.shared.turn(|wire, turn| wire.read(turn, end, cx.waker(), space));
        read.map_ok(|bytes| buf.put_slice(&bytes))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.life.is_dead() {
            return Poll::Pending;
        }
        let end = (self.connection, self.side);
        let written = self.shared.turn(|wire, turn| wire.write(turn, end, cx.waker(), bytes));
        if let Poll::Ready(Ok(count)) = written
            && let Some(recorded) = lock(&self.shared.written).get_mut(&self.peer)
        {
            recorded.extend_from_slice(bytes.get(..count).unwrap_or_default());
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.life.is_dead() {
            self.shared.turn(|wire, turn| wire.finish(turn, self.connection, self.side));
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        if !self.life.is_dead() {
            self.shared.turn(|wire, turn| wire.close(turn, self.connection, self.side));
        }
    }
}
