//! Wakes the tasks of another thread in batches.
//!
//! Waking a sleeping thread takes a system call, which costs about as much as the socket write that
//! is being offloaded. So wakers are collected until the sending thread's other ready tasks have
//! run. Then one task on the receiving thread is woken, and that task wakes the others.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::tasks::Tasks;

/// A one-way channel that passes batches of wakers from one thread to another.
#[derive(Debug, Default)]
pub(super) struct WakerChannel(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The wakers collected for the next batch, at most two per connection.
    gathered: Vec<Waker>,
    /// The waker of the sending task while it is idle. `receiver` is the equivalent for the
    /// receiving task.
    sender: Option<Waker>,
    receiver: Option<Waker>,
    is_closed: bool,
}

impl WakerChannel {
    /// Spawns the calling thread's tasks, which forward the wakers in `sent` and wake those in
    /// `received`.
    pub(super) fn serve(tasks: &dyn Tasks, sent: Arc<Self>, received: Arc<Self>) {
        tasks.spawn(Box::pin(poll_fn(move |cx| sent.poll_send(cx))));
        let mut batch = Vec::new();
        tasks.spawn(Box::pin(poll_fn(move |cx| received.poll_receive(cx, &mut batch))));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues `waker`, if there is one, so that its task on the other thread is woken with the next
    /// batch.
    pub(super) fn wake(&self, waker: Option<Waker>) {
        let Some(waker) = waker else { return };
        let mut state = self.state();
        let woken = if state.is_closed {
            Some(waker)
        } else {
            state.gathered.push(waker);
            state.sender.take()
        };
        drop(state);
        woken.into_iter().for_each(Waker::wake);
    }

    /// Ends the channel's sending and receiving tasks. Later wakers are woken one by one.
    pub(super) fn close(&self) {
        let closed = State { is_closed: true, ..State::default() };
        let State { gathered, sender, receiver, .. } =
            std::mem::replace(&mut *self.state(), closed);
        gathered.into_iter().chain(sender).chain(receiver).for_each(Waker::wake);
    }

    fn poll_send(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.is_closed {
            return Poll::Ready(());
        }
        state.sender = Some(cx.waker().clone());
        let has_any = !state.gathered.is_empty();
        let receiver = state.receiver.take_if(|_| has_any);
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
        Poll::Pending
    }

    fn poll_receive(&self, cx: &Context<'_>, batch: &mut Vec<Waker>) -> Poll<()> {
        let mut state = self.state();
        if state.is_closed {
            return Poll::Ready(());
        }
        state.receiver = Some(cx.waker().clone());
        std::mem::swap(&mut state.gathered, batch);
        drop(state);
        batch.drain(..).for_each(Waker::wake);
        Poll::Pending
    }
}
