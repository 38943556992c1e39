//! Appends for followers that no commit waits for are sent in bundles.
//!
//! A follower pays for each append with a sync and several wake-ups, and hardly more for several
//! that arrive together. So a spare follower gets appends at most once per [`BUNDLE_TIME`]. Raft
//! allows any delay. If a prompt follower stalls, the next bundle commits what waits, and its
//! receiver is the prompt one from then on.

use std::collections::BTreeMap;
use std::task::Context;
use std::time::Duration;

use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_env::clock::{Clock, Sleep};

/// The longest that an append is held back.
const BUNDLE_TIME: Duration = Duration::from_millis(4);
/// The most appends of a bundle. Far fewer than may be unanswered, or Raft would stop sending.
const BUNDLE_APPENDS: usize = 16;
/// A bundle with this many bytes goes at once: its sync is a small part of its cost.
const BUNDLE_BYTES: usize = 128 * 1024;
/// For how long a follower gets no bundles after one of its clients needed the leader. Such clients
/// wait until their own node has applied an entry.
const HURRY_TIME: Duration = Duration::from_secs(1);

/// The appends that are held back, by follower.
pub(crate) struct Bundles<T> {
    followers: BTreeMap<NodeId, Bundle<T>>,
}

struct Bundle<T> {
    appends: Vec<T>,
    bytes: usize,
    /// When the next bundle may go.
    due: Mono,
    timer: Option<Sleep>,
    hurried_until: Mono,
}

impl<T> Bundles<T> {
    pub(crate) fn new() -> Self {
        Self { followers: BTreeMap::new() }
    }

    /// Adds an append for `to`; `waiting_bytes` is its size if it may wait. Moves what must go now
    /// to `out`, in order.
    pub(crate) fn add(
        &mut self,
        to: NodeId,
        append: T,
        waiting_bytes: Option<usize>,
        now: Mono,
        out: &mut Vec<T>,
    ) {
        let bundle = self.of(to);
        bundle.appends.push(append);
        bundle.bytes += waiting_bytes.unwrap_or(BUNDLE_BYTES);
        let is_full = bundle.bytes >= BUNDLE_BYTES || bundle.appends.len() >= BUNDLE_APPENDS;
        if is_full || now >= bundle.due || now < bundle.hurried_until {
            bundle.release(now, out);
        }
    }

    /// Clients of `node` wait for entries: moves its bundle to `out`, and makes none for a while.
    pub(crate) fn hurry(&mut self, node: NodeId, now: Mono, out: &mut Vec<T>) {
        let bundle = self.of(node);
        bundle.hurried_until = now + HURRY_TIME;
        bundle.release(now, out);
    }

    /// Moves the bundles whose time is over to `out`; `cx` is woken for the others.
    pub(crate) fn poll(&mut self, clock: &dyn Clock, cx: &mut Context<'_>, out: &mut Vec<T>) {
        for bundle in self.followers.values_mut().filter(|bundle| !bundle.appends.is_empty()) {
            let timer = bundle.timer.get_or_insert_with(|| clock.sleep_until(bundle.due));
            if timer.as_mut().poll(cx).is_ready() {
                bundle.release(clock.now(), out);
            }
        }
    }

    /// The link to `node` is down. Moves all bundles to `out`: commits may need them now.
    pub(crate) fn lose(&mut self, node: NodeId, now: Mono, out: &mut Vec<T>) {
        self.followers.values_mut().for_each(|bundle| bundle.release(now, out));
        self.followers.remove(&node);
    }

    fn of(&mut self, node: NodeId) -> &mut Bundle<T> {
        let (due, hurried_until) = Default::default();
        let empty = Bundle { appends: Vec::new(), bytes: 0, due, timer: None, hurried_until };
        self.followers.entry(node).or_insert(empty)
    }
}

impl<T> Bundle<T> {
    fn release(&mut self, now: Mono, out: &mut Vec<T>) {
        out.append(&mut self.appends);
        (self.bytes, self.due, self.timer) = (0, now + BUNDLE_TIME, None);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const SPARE: NodeId = NodeId(3);
    const START: Mono = Mono(Duration::from_secs(5));

    /// A clock whose timers are all due.
    struct Late;

    impl Clock for Late {
        fn now(&self) -> Mono {
            START + BUNDLE_TIME
        }
        fn wall_ms(&self) -> u64 {
            0
        }
        fn sleep_until(&self, at: Mono) -> Sleep {
            assert_eq!(at, self.now());
            Box::pin(std::future::ready(()))
        }
    }

    /// Append 1 has gone, 2 and 3 are held back.
    fn holding() -> (Bundles<usize>, Vec<usize>) {
        let (mut bundles, mut out) = (Bundles::new(), Vec::new());
        (1..=3).for_each(|append| bundles.add(SPARE, append, Some(10), START, &mut out));
        assert_eq!(out, [1], "the first append after a pause goes at once");
        (bundles, out)
    }

    #[test]
    fn the_last_bundle_goes_when_its_time_is_over() {
        let (mut bundles, mut out) = holding();
        bundles.poll(&Late, &mut Context::from_waker(Waker::noop()), &mut out);
        assert_eq!(out, [1, 2, 3]);
    }

    #[test]
    fn an_urgent_or_large_append_takes_those_before_it_along() {
        for waiting_bytes in [None, Some(BUNDLE_BYTES)] {
            let (mut bundles, mut out) = holding();
            bundles.add(SPARE, 4, waiting_bytes, START, &mut out);
            assert_eq!(out, [1, 2, 3, 4]);
        }
    }

    #[test]
    fn a_bundle_has_a_limited_number_of_appends() {
        let (mut bundles, mut out) = holding();
        (0..BUNDLE_APPENDS).for_each(|append| bundles.add(SPARE, append, Some(0), START, &mut out));
        assert_eq!(out.len(), 1 + BUNDLE_APPENDS);
    }

    #[test]
    fn a_follower_with_clients_gets_every_append_at_once() {
        let (mut bundles, mut out) = holding();
        bundles.hurry(SPARE, START, &mut out);
        assert_eq!(out, [1, 2, 3]);
        bundles.add(SPARE, 4, Some(10), START, &mut out);
        assert_eq!(out, [1, 2, 3, 4]);
    }

    #[test]
    fn nothing_is_held_back_when_the_prompt_follower_is_lost() {
        let (mut bundles, mut out) = holding();
        bundles.lose(NodeId(2), START, &mut out);
        assert_eq!(out, [1, 2, 3]);
    }
}
