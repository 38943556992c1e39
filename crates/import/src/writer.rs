//! Pipelines an import's transactions (blocks) to one Raft group, and resends them after a
//! connection failure.
//!
//! The writer keeps each block until the block is known to be applied. After a failure, the step
//! number stored in the cluster identifies the applied blocks. Resending the other blocks is safe
//! even if the original requests are still in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::Receiver;

use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::Connection;
use quorate_resp::Value;

use super::blocks::CommandBlock;
use super::board::{OutageRetry, SourceShard, locked};
use super::chains::Checkpoint;
use super::record::{Position, ProgressRecord};
use super::routes::{Route, Routes};
use super::target::{self, TargetClient};

/// The limit on blocks in flight. It is enough to keep both the log and the state machine busy.
const FLYING_MAX: usize = 8;
const FLYING_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(crate) struct Writer<'a> {
    target: TargetClient,
    routes: &'a Routes,
    /// The first route to the writer's Raft group.
    route: &'a Route,
    shards: &'a [Arc<SourceShard>],
    /// The import record as of the last block in `flying`.
    record: ProgressRecord,
    /// The last step that is known to be applied.
    step: u64,
    /// The blocks that are not known to be applied, each with its MULTI and `IMPORT STEP` commands.
    flying: VecDeque<(Vec<u8>, CommandBlock)>,
    /// The number of blocks in `flying` that were sent on the current connection.
    sent: usize,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        target: TargetClient,
        (routes, route): (&'a Routes, &'a Route),
        shards: &'a [Arc<SourceShard>],
        Checkpoint { step, record }: Checkpoint,
    ) -> Self {
        Self { target, routes, route, shards, record, step, flying: VecDeque::new(), sent: 0 }
    }

    /// Writes all of `blocks`; returns the last step and its record.
    pub(crate) fn run(mut self, blocks: &Receiver<CommandBlock>) -> Outcome<Checkpoint> {
        let mut retries = OutageRetry::default();
        loop {
            if self.flying.is_empty() {
                let Ok(block) = blocks.recv() else {
                    return Ok(Checkpoint { step: self.step, record: self.record });
                };
                self.take(block)?;
            }
            while self.has_space()
                && let Ok(block) = blocks.try_recv()
            {
                self.take(block)?;
            }
            let step = self.step;
            if let Err(halt) = self.advance() {
                retries.after(halt)?;
                self.target.leave();
                self.sent = 0;
                self.catch_up()?;
            }
            if self.step != step {
                retries = OutageRetry::default();
            }
        }
    }

    fn has_space(&self) -> bool {
        let bytes: usize = self.flying.iter().map(|(_, block)| block.bytes.len()).sum();
        self.flying.len() < FLYING_MAX && bytes < FLYING_BYTES_MAX
    }

    fn take(&mut self, block: CommandBlock) -> Outcome<()> {
        // Order matters: an import resumes from the root group's position, so shards apply first.
        block.follows.iter().try_for_each(|part| part.recv().map_err(|_| StepError::Elsewhere))?;
        if let Some((shard, route)) =
            self.shards.get(block.shard).zip(self.routes.all().nth(block.route))
        {
            let id = locked(&shard.id).clone();
            self.record.shards.insert(route.position_name(&shard.name), (id, block.position));
        }
        let previous = self.step + self.flying.len() as u64;
        self.flying.push_back((target::head([previous, previous + 1], &self.record, false), block));
        Ok(())
    }

    /// Sends the unsent blocks, and waits for the replies to the oldest block.
    fn advance(&mut self) -> Outcome<()> {
        let connection = self.target.connection()?;
        for (head, block) in self.flying.iter().skip(self.sent) {
            connection.send(head)?;
            connection.send(&block.bytes)?;
        }
        self.sent = self.flying.len().saturating_sub(1);
        if let Some((_, oldest)) = self.flying.front() {
            let can_rewind = matches!(oldest.position, Position::Commands { .. })
                && self.shards.get(oldest.shard).is_some_and(|it| it.can_rewind.load(SeqCst));
            await_block(connection, oldest, can_rewind)?;
            self.applied();
        }
        Ok(())
    }

    /// Records that the oldest block in flight has been applied.
    fn applied(&mut self) {
        let Some((_, block)) = self.flying.pop_front() else { return };
        self.step += 1;
        if let Some(root) = block.precedes {
            // If the receiver is gone, the import has failed in another thread.
            root.send(()).unwrap_or_default();
        } else if let Some((shard, reached)) =
            self.shards.get(block.shard).zip(block.position.reached())
        {
            *locked(&shard.confirmed) = block.position;
            shard.apply(reached);
        }
    }

    /// Asks the cluster which blocks were applied although their replies were lost.
    fn catch_up(&mut self) -> Outcome<()> {
        let applied = self.target.status_at(self.route)?.step.checked_sub(self.step);
        let applied = applied.filter(|count| *count <= self.flying.len() as u64);
        (0..applied.ok_or_else(target::displaced)?).for_each(|_| self.applied());
        Ok(())
    }
}

/// Reads the replies to MULTI, the step, the block's commands and EXEC. Fails with
/// [`StepError::Unfit`] if copying keys again can replace a command that the cluster has rejected.
fn await_block(connection: &mut Connection, block: &CommandBlock, can_rewind: bool) -> Outcome<()> {
    let refused = |at: usize, why: &str| match at.checked_sub(1) {
        Some(at) => format!("the cluster refuses {}: {why}", block.describe(at)),
        None => format!("the cluster refuses a transaction: {why}"),
    };
    // WRONGTYPE means that another client has written the key, and a copy would overwrite it.
    let is_replaceable = |at: usize, why: &str| {
        can_rewind
            && !why.starts_with("WRONGTYPE")
            && at.checked_sub(1).is_some_and(|at| block.writes_keys(at))
    };
    for at in 0..block.commands + 2 {
        if let Value::Error(why) = connection.answer()? {
            let at = at.saturating_sub(1);
            // Other errors, such as OOM and NOPERM, are not caused by the command's form.
            return Err(match why.starts_with("ERR") && is_replaceable(at, &why) {
                true => StepError::Unfit(refused(at, &why)),
                false => StepError::Failed(refused(at, &why)),
            });
        }
    }
    match connection.answer()? {
        // If one command failed, the others have taken effect, and the position has advanced.
        Value::Array(replies) => {
            replies.iter().enumerate().try_for_each(|(at, reply)| match reply {
                Value::Error(why) if is_replaceable(at, why) => {
                    Err(StepError::Unfit(refused(at, why)))
                }
                Value::Error(why) => Err(StepError::Spoiled(refused(at, why))),
                _ => Ok(()),
            })
        }
        Value::Error(why) => Err(target::refusal(refused(0, &why))),
        _ => Err(connection.broken("a transaction of the import was out of order")),
    }
}
