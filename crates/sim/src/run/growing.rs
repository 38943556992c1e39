//! Grows a sharded cluster towards its target size during a run, and checks at the end that all
//! splits and moves have finished.

use std::time::Duration;

use quorate_api::shards::ShardId;

use super::{LOOK, Simulation};
use crate::check::following;
use crate::client::operator::Request;
use crate::growth::{self, GrowthMode, NextAction};
use crate::setup::RunSettings;

/// The time that the probe gets per key. It is several times what the probe needs to connect and to
/// read a key through a link.
const PER_KEY: Duration = Duration::from_millis(30);

impl Simulation<'_> {
    /// Returns the probe's extra time in a run to a target size, which lasts for minutes and leaves
    /// thousands of keys to read.
    pub(super) fn time_for_more_keys(&self) -> Duration {
        let keys = self.way.as_ref().map_or(0, |_| self.clients.history.borrow().keys().len());
        PER_KEY * u32::try_from(keys).unwrap_or(u32::MAX)
    }

    /// Takes the next step towards the target size, if any. The faults end once that size is
    /// reached.
    pub(super) fn go_on_growing(&mut self) {
        // Act only right after the members were inspected, instead of at every stop of the
        // simulation.
        let Some(way) = self.way.as_mut().filter(|_| self.looked == self.world.now()) else {
            return;
        };
        self.clients.in_use.set(self.cluster.staying().len());
        let watch = self.cluster.watch();
        let Some(layout) = watch.layout().filter(|_| self.operator_queue.is_idle()) else { return };
        let roots = watch.members().into_iter().filter(|(_, group, _)| *group == ShardId::ROOT);
        let reported = roots.map(|(.., root)| root.table().loads.len()).max().unwrap_or(0);
        match way.next(&layout, reported as u64) {
            NextAction::Machines(count) => {
                let count = usize::try_from(count).unwrap_or(usize::MAX);
                for host in self.cluster.hosts().into_iter().take(count) {
                    if self.cluster.enlist(host) {
                        self.cluster.start(self.world, host);
                    }
                }
            }
            NextAction::Order(order) => self.operator_queue.order(Request::Reshape(order)),
            NextAction::Wait => {}
            NextAction::Rest => self.ends = self.world.now(),
        }
    }

    /// Checks that the shards converge to the root group's configuration, and that splits and moves
    /// finish without leftovers.
    pub(super) fn prove_rest_of_shards(&mut self, setup: &RunSettings) {
        let more =
            if setup.growth == GrowthMode::None { Duration::ZERO } else { growth::ENDS_WITHIN };
        let (watch, until) = (self.cluster.watch(), self.world.now() + following::WITHIN + more);
        loop {
            watch.look();
            let left = [watch.differences(), watch.left_over(self.world)].concat();
            if left.is_empty() || self.world.now() >= until {
                self.violations.extend(left);
                break;
            }
            self.wait(LOOK, || false);
        }
        if let Some(layout) = watch.layout().filter(|_| setup.growth != GrowthMode::None) {
            let (machines, shards) = (self.cluster.staying().len(), layout.map.count());
            self.clients.now.count(&format!("it ended with {machines} machines, {shards} shards"));
        }
    }
}
