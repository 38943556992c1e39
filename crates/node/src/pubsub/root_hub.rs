//! With shards, all subscribers of a machine are in the root's hub. The members of the shards pass
//! the messages of their scripts on to it. Only the member that has run a script has those, so the
//! root sends them to all machines.

use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use quorate_api::Message;
use quorate_api::channels::Told;
use quorate_api::limits::MESSAGE_BYTES_MAX;

use super::delivery::Spread;
use super::directory::Directory;
use super::event_buffer::EventBuffer;
use super::hub::Hub;
use crate::driver::Driver;
use crate::node::Node;

/// The most messages that the root takes over in one turn.
const TURN_MESSAGES: usize = 4096;

/// The root's hub, as other threads see it.
#[derive(Clone, Debug, Default)]
pub struct RootHub(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The subscriptions as of the root's last turn.
    pub(super) directory: Directory,
    /// The bytes of the keyspace events that all members keep.
    kept_bytes: Arc<AtomicUsize>,
    messages: VecDeque<Message>,
    bytes: usize,
    /// Messages that found no space.
    lost: usize,
    waker: Option<Waker>,
}

impl RootHub {
    pub(super) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a message for the root, or drops it if the queue is full.
    pub(super) fn pass_on(&self, message: Message) {
        let mut shared = self.lock();
        if shared.bytes > 0 && shared.bytes + message.weight() > MESSAGE_BYTES_MAX {
            shared.lost += 1;
            return;
        }
        shared.bytes += message.weight();
        shared.messages.push_back(message);
        let waker = shared.waker.take();
        drop(shared);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Hub {
    /// In a root: takes messages of the shards, and shows them the subscriptions. True if more
    /// messages wait.
    #[inline]
    pub(super) fn serve_shards(&self, spread: Spread<'_>, waker: &Waker) -> bool {
        let offered = self.0.borrow().offered.clone();
        offered.is_some_and(|offered| self.exchange(&offered, spread, waker))
    }

    #[inline(never)]
    fn exchange(&self, offered: &RootHub, spread: Spread<'_>, waker: &Waker) -> bool {
        let mut shared = offered.lock();
        shared.directory = self.directory();
        let count = shared.messages.len().min(TURN_MESSAGES);
        let taken = Vec::from_iter(shared.messages.drain(..count));
        shared.bytes -= taken.iter().map(Message::weight).sum::<usize>();
        let (lost, has_more) = (std::mem::take(&mut shared.lost), !shared.messages.is_empty());
        if !has_more {
            shared.messages.shrink_to(TURN_MESSAGES);
            shared.waker = Some(waker.clone());
        }
        drop(shared);
        (0..lost).for_each(|_| self.lose(None));
        for message in taken {
            if let Told::Now(Err(_)) = self.send(message, spread) {
                self.lose(None);
            }
        }
        has_more
    }
}

impl Node {
    /// In a root: lets the members of this machine's shards reach its subscribers.
    pub fn offer_hub(&self) -> RootHub {
        self.with(|driver| {
            driver.replica.wake();
            driver.channels.0.borrow_mut().offered.get_or_insert_default().clone()
        })
    }

    /// In a shard: from now on its subscribers are those of `root`.
    pub fn use_hub(&self, root: RootHub) {
        let Driver { local, replica, channels, .. } = &*self.driver.borrow();
        let mut kept = EventBuffer::new(Arc::clone(&root.lock().kept_bytes), local.config.share);
        // The entries that were in the log at the start give no events.
        kept.skip_to(replica.group().map(|group| group.last().0).unwrap_or_default());
        let state = &mut *channels.0.borrow_mut();
        (state.root, state.kept) = (Some(root), kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::tests::message;

    #[test]
    fn messages_for_which_the_way_to_the_root_has_no_space_are_counted_as_lost() {
        let (hub, payload) =
            (RootHub::default(), bytes::Bytes::from(vec![0; MESSAGE_BYTES_MAX / 4 - 1024]));
        (0..5).for_each(|_| hub.pass_on(message("c", payload.clone())));
        let shared = hub.lock();
        assert_eq!((shared.messages.len(), shared.lost), (4, 1));
    }
}
