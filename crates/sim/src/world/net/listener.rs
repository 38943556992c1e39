//! Implements the listening socket on which a simulated process accepts connections.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::{Listener, Stream};

use super::id::Side;
use super::stream::SimStream;
use crate::world::host::Incarnation;
use crate::world::shared::WorldState;

pub(crate) struct SimListener {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
    pub(crate) port: u16,
    pub(crate) addr: String,
}

impl Listener for SimListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        if self.life.is_dead() {
            return Poll::Pending;
        }
        let key = (self.life.host, self.port);
        let accepted = self.shared.turn(|wire, turn| {
            let backlog = wire.backlogs.get_mut(&key)?;
            let connection = backlog.waiting.pop_front();
            if connection.is_none() {
                turn.dropped.extend(backlog.waker.replace(cx.waker().clone()));
            }
            connection
        });
        accepted.map_or(Poll::Pending, |connection| {
            let stream = SimStream::new(&self.shared, &self.life, connection, Side::Acceptor);
            Poll::Ready(Ok(Box::new(stream)))
        })
    }

    fn local_addr(&self) -> String {
        self.addr.clone()
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        if self.life.is_dead() {
            return;
        }
        let key = (self.life.host, self.port);
        self.shared.turn(|wire, turn| {
            let Some(backlog) = wire.backlogs.remove(&key) else { return };
            turn.dropped.extend(backlog.waker);
            for connection in backlog.waiting {
                wire.close(turn, connection, Side::Acceptor);
            }
        });
    }
}
