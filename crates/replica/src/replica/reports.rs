//! Dispatches the results of worker thread jobs to the components that are waiting for them.

use std::any::Any;

use quorate_consensus::EntryFetchRequest;
use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::peers::LinkKind;

use crate::commands::jobs::CommandJobResult;
use crate::context::effects::{FatalError, NodeEffect};
use crate::context::jobs::{ContextJobResult, OpaqueJobResult};
use crate::encoding::frames::Frame;
use crate::replica::Replica;
use crate::storage::jobs::StorageJobResult;

impl Replica {
    /// Passes the result of a worker thread's job to the component that waits for it.
    pub fn take_report(&mut self, OpaqueJobResult(job): OpaqueJobResult) -> Result<(), FatalError> {
        match job.downcast().map_err(<Box<dyn Any + Send>>::downcast) {
            Ok(job) => self.command_job_ended(*job),
            Err(Ok(job)) => self.storage_job_ended(*job),
            Err(Err(job)) => match *job.downcast().expect("each layer has one type of result") {
                ContextJobResult::EngineWorked => self.engine_worked(),
                ContextJobResult::ColdnessSampled(profile) => {
                    self.local.coldness_sampled(profile?);
                    Ok(())
                }
            },
        }
    }

    fn command_job_ended(&mut self, job: CommandJobResult) -> Result<(), FatalError> {
        let Self { local: on, writes, .. } = self;
        match job {
            CommandJobResult::KeysRead(index, fetched, purpose) => {
                self.apply_queue.keys_read(on, index, fetched, purpose);
            }
            CommandJobResult::Read(number, answered) => self.reads.came_back(on, number, answered?),
            CommandJobResult::HousekeepingDue(due, fetched) => {
                on.machine.keyspace_mut().admit(fetched);
                self.cleanup.told(on, due?);
            }
            CommandJobResult::FetchedForTrial { number, fetched } => {
                on.machine.keyspace_mut().admit(fetched);
                if let Some(mut proposer) = self.proposer() {
                    proposer.trial_fetched(number)?;
                }
            }
            CommandJobResult::Tried { number, made, fetched } => {
                on.machine.keyspace_mut().admit(fetched);
                if let Some(mut proposer) = self.proposer() {
                    proposer.trial_ended(number, *made)?;
                }
            }
            CommandJobResult::Victims(chosen) => self.eviction.victims_chosen(on, chosen?),
            CommandJobResult::UsageGrown(grown, old) => self.eviction.usage_grown(on, *grown, old),
            CommandJobResult::AppliedOnLane(returned) => self.applied_on_lane(*returned)?,
            CommandJobResult::WriteSet(set) => self.reads.write_set_known(set?),
            CommandJobResult::SourcesRead(number, fetched) => {
                self.staging.sources_read(on, writes, number, fetched);
            }
            CommandJobResult::Planned(object, plan) => {
                self.staging.planned(on, writes, object, plan)?;
            }
        }
        Ok(())
    }

    fn storage_job_ended(&mut self, job: StorageJobResult) -> Result<(), FatalError> {
        let Self { local: on, durability, scrub, .. } = self;
        match job {
            StorageJobResult::Made(mark, result) => {
                durability.files().map_or(Ok(()), |files| files.written(on, &mark, result))?;
            }
            StorageJobResult::Checked(index, checked) => {
                if let Some(files) = durability.files() {
                    files.checked(on, index, checked);
                }
            }
            StorageJobResult::Piece { transfer, piece } => {
                self.sender.piece_read(on, durability, scrub, transfer, piece);
            }
            StorageJobResult::Received { from, transfer, restored } => {
                self.receiver.received(on, durability, (from, transfer), restored);
                self.update_role();
            }
            StorageJobResult::ContentScrubbed(walk, more) => {
                let is_complete = matches!(more, Ok(false));
                scrub.content_scrubbed(on, walk, more);
                if is_complete {
                    self.compare_content();
                }
            }
            StorageJobResult::LogScrubbed(read) => scrub.log_scrubbed(on, durability, read),
            StorageJobResult::PieceTaken(bytes) => on.effects.push(NodeEffect::PieceTaken(bytes)),
            StorageJobResult::TransferAt { to, transfer, offset } => {
                on.send_frame(to, LinkKind::Control, &Frame::TransferAt { transfer, offset });
            }
            StorageJobResult::Fetched(fetch, read) => self.fetched(fetch, read)?,
        }
        Ok(())
    }

    /// Passes old entries that were read for a follower to Raft. Corruption stops this node,
    /// because the follower could never catch up. At its restart, the node finds the corruption
    /// again and fetches its state from the other members.
    fn fetched(
        &mut self,
        fetch: EntryFetchRequest,
        read: Result<Vec<LogEntry>, LogError>,
    ) -> Result<(), FatalError> {
        let entries = read.or_else(|error| match error {
            // The log was compacted meanwhile.
            LogError::Purged { index, .. } if self.log.borrow().first_index(self.id) > index => {
                Ok(Vec::new())
            }
            LogError::Purged { index, .. } => Err(FatalError(format!(
                "the log segment that contains entry {index} has vanished from the disk; after a \
                 restart, this node fetches its state from the other members"
            ))),
            error if error.is_damage() => Err(FatalError(error.to_string())),
            error => {
                tracing::error!(%error, "old entries can't be read");
                Ok(Vec::new())
            }
        })?;
        if let Some(group) = &mut self.local.group {
            group.fetched(fetch, &entries);
        }
        Ok(())
    }

    /// Starts reading old entries for followers on a worker thread. True if Raft requested any.
    pub fn start_fetches(&mut self) -> bool {
        let Some(group) = &mut self.local.group else { return false };
        let fetches = group.take_fetches(|node| self.local.links.is_busy(node));
        let any = !fetches.is_empty();
        for fetch in fetches {
            let reader = self.log.borrow().reader(self.id, fetch.low, fetch.high, fetch.bytes_max);
            match reader {
                Ok(reader) => {
                    let read = move || StorageJobResult::Fetched(fetch, reader.read());
                    self.jobs.run(&*self.lanes.old_entries, read);
                }
                Err(error) => {
                    tracing::debug!(%error, "old entries are gone, or are not durable yet");
                    if let Some(group) = &mut self.local.group {
                        group.fetched(fetch, &[]);
                    }
                }
            }
        }
        any
    }
}
