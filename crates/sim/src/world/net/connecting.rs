//! Implements the future that a simulated process awaits while it opens a connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_env::Stream;

use super::id::{DialId, Side};
use super::stream::SimStream;
use crate::world::host::Incarnation;
use crate::world::shared::WorldState;

/// The future of a connection attempt.
pub(crate) struct SimConnecting {
    pub(crate) shared: Arc<WorldState>,
    pub(crate) life: Arc<Incarnation>,
    pub(crate) dial: DialId,
}

impl Future for SimConnecting {
    type Output = io::Result<Box<dyn Stream>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.shared.turn(|wire, turn| wire.poll_dial(turn, self.dial, cx.waker()));
        polled.map_ok(|connection| {
            let stream: Box<dyn Stream> =
                Box::new(SimStream::new(&self.shared, &self.life, connection, Side::Dialer));
            stream
        })
    }
}

impl Drop for SimConnecting {
    fn drop(&mut self) {
        if !self.life.is_dead() {
            self.shared.turn(|wire, turn| wire.give_up(turn, self.dial));
        }
    }
}
