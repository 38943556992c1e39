//! Lets a test inject network faults, such as cut links, slow links and broken connections.

use super::labelled::Label;
use crate::world::host::HostId;
use crate::world::shared::WorldState;

/// A test's handle for injecting network faults.
#[derive(Clone, Copy)]
pub struct NetControl<'a> {
    shared: &'a WorldState,
}

impl std::fmt::Debug for NetControl<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NetControl")
    }
}

impl<'a> NetControl<'a> {
    pub(crate) fn new(shared: &'a WorldState) -> Self {
        Self { shared }
    }

    /// Cuts the link from `from` to `to`. The other direction is another link.
    pub fn cut(self, from: HostId, to: HostId) {
        self.cut_for(None, from, to);
    }

    /// Like `cut`, but if `only` is set, affects only the connections with that label.
    pub fn cut_for(self, only: Option<Label>, from: HostId, to: HostId) {
        self.shared.turn(|wire, turn| {
            if wire.links.cut((from, to, only)) {
                turn.tell(from, format!("cut to {to}{}", limited(only)));
            }
        });
    }

    /// Ends one cut from `from` to `to`. The link works again once all its cuts have ended.
    pub fn heal(self, from: HostId, to: HostId) {
        self.heal_for(None, from, to);
    }

    /// Ends one cut of [`NetControl::cut_for`].
    pub fn heal_for(self, only: Option<Label>, from: HostId, to: HostId) {
        self.shared.turn(|wire, turn| {
            if wire.links.heal((from, to, only)) {
                turn.tell(from, format!("healed to {to}{}", limited(only)));
                wire.healed(turn, from, to);
            }
        });
    }

    /// Heals every link and restores its speed.
    pub fn heal_all(self) {
        let cuts = self.shared.turn(|wire, _| {
            wire.links.set_all_even();
            wire.late.clear();
            wire.repeats.clear();
            wire.links.cuts()
        });
        for (from, to, only) in cuts {
            self.heal_for(only, from, to);
        }
    }

    /// Returns true if the link is cut for unlabelled connections.
    pub fn is_cut(self, from: HostId, to: HostId) -> bool {
        self.shared.turn(|wire, _| wire.links.is_cut(from, to, 0))
    }

    /// Makes messages from `from` to `to` take `factor` times as long, unless they are already
    /// slower.
    pub fn slow(self, from: HostId, to: HostId, factor: u32) {
        self.shared.turn(|wire, turn| {
            turn.tell(from, format!("{factor} times as slow to {to}"));
            wire.links.slow(from, to, factor);
        });
    }

    /// Makes every message between two hosts take exactly `distance`, for counting round trips.
    pub fn set_distance(self, one: HostId, two: HostId, distance: std::time::Duration) {
        self.shared.turn(|wire, turn| {
            turn.tell(one, format!("{distance:?} away from {two}"));
            wire.links.set_distance(one, two, distance);
            wire.links.set_distance(two, one, distance);
        });
    }

    /// Limits each connection from `from` to `to` to `rate` bytes per second. `None` removes the
    /// limit.
    pub fn set_rate(self, from: HostId, to: HostId, rate: Option<u64>) {
        self.shared.turn(|wire, turn| {
            turn.tell(from, format!("{rate:?} bytes a second to {to}"));
            wire.links.set_rate(from, to, rate);
        });
    }

    /// Ends the effect of one call of [`NetControl::slow`] with the same `factor`.
    pub fn hasten(self, from: HostId, to: HostId, factor: u32) {
        self.shared.turn(|wire, turn| {
            turn.tell(from, format!("no longer {factor} times as slow to {to}"));
            wire.links.hasten(from, to, factor);
        });
    }

    /// Breaks `from`'s end of every connection that it has opened to `to`. Bytes that were already
    /// sent arrive up to `late` later: after the first messages of the next connection.
    pub fn break_late(self, from: HostId, to: HostId, late: std::time::Duration) {
        self.shared.turn(|wire, turn| {
            turn.tell(from, format!("connections to {to} break, their bytes arrive late"));
            wire.break_late(turn, (from, to), late);
        });
    }

    /// Like [`NetControl::break_late`], but waits until there are bytes in flight to delay.
    pub fn break_late_when_sent(self, from: HostId, to: HostId, late: std::time::Duration) {
        self.shared.turn(|wire, _| wire.late.insert((from, to), late));
    }

    /// How often connections have broken because of [`NetControl::break_late_when_sent`].
    pub fn late_breaks(self) -> u64 {
        self.shared.turn(|wire, _| wire.late_breaks)
    }

    /// Breaks the connections that `from` has opened to `to`, and sends their last frames again on
    /// the next one. TCP would never do that.
    pub fn repeat_frames(self, from: HostId, to: HostId) {
        self.shared.turn(|wire, turn| {
            if wire.repeat_frames(turn, from, to) {
                turn.tell(from, format!("connections to {to} break, to be repeated"));
            }
        });
    }

    /// How often [`NetControl::repeat_frames`] has repeated frames.
    pub fn repeated(self) -> u64 {
        self.shared.turn(|wire, _| wire.repeated)
    }

    /// How often `host` has written to a connection.
    pub fn writes_of(self, host: HostId) -> u64 {
        self.shared.turn(|wire, _| wire.writes.get(&host).map_or(0, |(writes, _)| *writes))
    }

    /// How many bytes `host` has written to connections.
    pub fn bytes_of(self, host: HostId) -> u64 {
        self.shared.turn(|wire, _| wire.writes.get(&host).map_or(0, |(_, bytes)| *bytes))
    }

    /// Resets the last connection that `from` has opened to `to`.
    pub fn break_last(self, from: HostId, to: HostId) {
        self.shared.turn(|wire, turn| {
            turn.tell(from, format!("the last connection to {to} breaks"));
            wire.break_last(turn, from, to);
        });
    }

    /// Resets every connection between two hosts; returns their number.
    pub fn break_between(self, one: HostId, two: HostId) -> u64 {
        self.shared.turn(|wire, turn| {
            turn.tell(one, format!("connections with {two} break"));
            wire.break_between(turn, one, two)
        })
    }
}

fn limited(only: Option<Label>) -> String {
    only.map(|label| format!(" for label {label}")).unwrap_or_default()
}
