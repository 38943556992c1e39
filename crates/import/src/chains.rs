//! Tracks an import's chain in each Raft group of the destination. A chain is a sequence of
//! numbered transactions (`IMPORT STEP`), each of which runs only directly after its predecessor.
//!
//! The root group stores a position only after the shards have applied all earlier data, so an
//! import resumes from the root group's position. A shard can be further ahead, and stores its own
//! position.
//!
//! Order matters: the root group's chain begins first and ends last. A shard therefore suspends key
//! expiry only while `IMPORT STATUS` shows an import.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_client::halt::{Outcome, StepError};

use super::board::SourceShard;
use super::job::random_step;
use super::record::{Position, ProgressRecord};
use super::routes::{Route, Routes};
use super::target::{END, TargetClient, displaced};

/// The last import step applied in one Raft group, and the record that it stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoint {
    pub(crate) step: u64,
    pub(crate) record: ProgressRecord,
}

impl Checkpoint {
    /// Stores the first step in the group of `route`.
    pub(crate) fn begin(
        target: &mut TargetClient,
        route: &Route,
        record: ProgressRecord,
        holds_expiry: bool,
    ) -> Outcome<Self> {
        let step = random_step();
        target.step(route, [0, step], &record, holds_expiry, &[])?;
        Ok(Self { step, record })
    }

    /// Takes over the import `run` by adding a step, after applying `change` to its record. Blocks
    /// sent by an earlier process can no longer take effect afterwards.
    pub(crate) fn take_over(
        target: &mut TargetClient,
        route: &Route,
        run: u64,
        change: impl Fn(&mut ProgressRecord),
    ) -> Outcome<Self> {
        // An attempt fails only if a block from the earlier process was applied first.
        const ATTEMPTS: usize = 20;
        let step = random_step();
        for _ in 0..ATTEMPTS {
            let status = target.status_at(route)?;
            let Some(mut record) = status.record.filter(|record| record.run == run) else { break };
            change(&mut record);
            match target.step(route, [status.step, step], &record, false, &[]) {
                Err(halt) if halt == displaced() => {}
                outcome => return outcome.map(|()| Self { step, record }),
            }
        }
        Err(displaced())
    }
}

/// The root group's chain, followed by the chain of each shard, if there are shards.
#[derive(Debug)]
pub(crate) struct Checkpoints(pub(crate) Vec<Checkpoint>);

impl Checkpoints {
    /// Continues each shard's chain of import steps if it belongs to the same import as `root`.
    /// Begins a new chain in the other shards.
    pub(crate) fn of(
        target: &mut TargetClient,
        root: Checkpoint,
        holds_expiry: bool,
    ) -> Outcome<Self> {
        let (routes, record) = (target.routes(), root.record.clone());
        let mut checkpoints = vec![root];
        for route in routes.shards() {
            let status = target.status_at(route)?;
            if status.record.is_some_and(|known| known.run == record.run) {
                checkpoints.push(Checkpoint::take_over(target, route, record.run, |_| ())?);
                continue;
            } else if !record.shards.is_empty() && record.spoiled.is_none() {
                return Err(StepError::Spoiled(format!(
                    "IMPORT END has ended the import in shard {}",
                    route.shard
                )));
            } else if status.step != 0 {
                // An IMPORT END reached the root group but not this shard, so end the old import
                // here.
                target.step(route, [status.step, random_step()], &record, false, &[END])?;
            }
            let record = ProgressRecord { shards: BTreeMap::new(), ..record.clone() };
            checkpoints.push(Checkpoint::begin(target, route, record, holds_expiry)?);
        }
        Ok(Self(checkpoints))
    }

    pub(crate) fn at(&mut self, route: &Route) -> &mut Checkpoint {
        self.0.get_mut(route.chain).expect("each group has a chain")
    }

    /// Copies into the root group's import record the facts about `source` that may so far be
    /// stored only in the shards' records: the snapshot or server process that the first keys came
    /// from, whether the replay has stopped, and whether the cut-over was recopying keys.
    pub(crate) fn complete_root(&mut self, routes: &Routes, source: &[Arc<SourceShard>]) {
        for (route, of) in routes.all().skip(1).flat_map(|it| source.iter().map(move |of| (it, of)))
        {
            let known = route.position_in(&self.at(route).record, &of.name);
            let Some((id, position)) = known else { continue };
            let of_root = &mut self.at(routes.root()).record.shards;
            if position == Position::Again || !of_root.contains_key(&of.name) {
                of_root.insert(of.name.clone(), (id, position.beginning()));
            } else if let (Position::Changes { .. }, Some((_, stored))) =
                (position, of_root.get_mut(&of.name))
            {
                *stored = stored.without_replay();
            }
        }
    }

    /// Runs `commands` as the next step on `route`.
    pub(crate) fn step(
        &mut self,
        target: &mut TargetClient,
        route: &Route,
        commands: &[&[&[u8]]],
    ) -> Outcome<()> {
        let Checkpoint { step, record } = self.at(route);
        *step += 1;
        target.step(route, [*step - 1, *step], record, false, commands)
    }

    /// Ends the import in all groups. The root group runs `commands` in its final transaction.
    pub(crate) fn end(mut self, target: &mut TargetClient, commands: &[&[&[u8]]]) -> Outcome<()> {
        let routes = target.routes();
        routes.shards().try_for_each(|route| self.step(target, route, &[END]))?;
        self.step(target, routes.root(), &[commands, &[END]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_group_checkpoint_copies_a_shards_import_phase_but_not_its_offset() {
        let routes = Routes::of_info("0-16383", "").unwrap();
        let (commands, snapshot) = (Position::Commands { offset: 9, db: 1 }, |items| {
            Position::Snapshot { base: 9, items }
        });
        for (of_root, of_shard, expected) in [
            (None, snapshot(5), snapshot(0)),
            (None, commands, snapshot(0)),
            (None, Position::Scan { db: 0, cursor: 7 }, Position::Start),
            (Some(snapshot(2)), commands, snapshot(2)),
            (Some(commands), Position::Changes { offset: 20, db: 0 }, commands.without_replay()),
            (Some(commands), Position::Again, Position::Again),
        ] {
            let (mut checkpoints, route) =
                (Checkpoints(vec![Checkpoint::default(); 2]), routes.of_key(1, b"k"));
            let with_id = |position| ("id".to_owned(), position);
            checkpoints.0[0].record.shards.extend(of_root.map(|it| ("a".to_owned(), with_id(it))));
            checkpoints.0[1].record.shards.insert(route.position_name("a"), with_id(of_shard));
            checkpoints.complete_root(&routes, &[SourceShard::new("a"), SourceShard::new("b")]);
            assert_eq!(
                checkpoints.0[0].record.shards,
                [("a".to_owned(), with_id(expected))].into()
            );
        }
    }
}
