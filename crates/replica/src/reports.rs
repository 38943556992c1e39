//! Passes the results of jobs to the code that waits for them.

use quorate_consensus::log::LogError;
use quorate_consensus::{Fetch, Index};

use crate::effects::Effect;
use crate::jobs::{Job, Report};
use crate::replica::{Replica, Stop};

impl Replica {
    /// Takes the result of a job.
    pub fn take_report(&mut self, Report(job): Report) -> Result<(), Stop> {
        match job {
            Job::Made(mark, result) => self.snapshot_made(&mark, result)?,
            Job::Piece { transfer, piece } => self.piece_read(transfer, piece),
            Job::Restored(arrival, restored) => self.restored(&arrival, restored),
            Job::ReceiveFailed { from, transfer, error } => {
                self.not_taken(from, transfer, &error);
            }
            Job::Checked(index, checked) => self.snapshot_checked(index, checked),
            Job::EngineWorked => self.engine_worked()?,
            Job::KeysRead(index, fetched, purpose) => self.keys_read(index, fetched, purpose),
            Job::ColdRead { number, now_ms, answered } => {
                self.cold_read(number, now_ms, answered)?;
                self.long_read_ended(number);
            }
            Job::HousekeepingDue(due, fetched) => self.told_whether_due(due, fetched)?,
            Job::Tried { number, made, fetched } => {
                self.machine.keyspace_mut().admit(fetched);
                if let Some(outcome) = self.with_scripts(|it, on| it.tried(on, number, made)) {
                    self.end_trial(outcome)?;
                }
            }
            Job::Victims(chosen) => self.victims_chosen(chosen)?,
            Job::UsageGrown(grown, old) => self.usage_grown(*grown, old),
            Job::AppliedOnLane(returned) => self.applied_on_lane(*returned)?,
            Job::WriteSet(set) => self.write_set_known(set)?,
            Job::SourcesRead(number, fetched) => {
                self.with_staging(|staging, on| staging.sources_read(on, number, fetched));
            }
            Job::Planned(object, plan) => {
                self.with_staging(|staging, on| staging.planned(on, object, plan))?;
            }
            Job::ContentScrubbed(walk, more) => self.content_scrubbed(walk, more),
            Job::LogScrubbed(read) => self.log_scrubbed(read),
            Job::PieceTaken(bytes) => self.effects.push(Effect::PieceTaken(bytes)),
            // Stop: the next start finds the damage too, and fetches the state from the others. A
            // leader without these entries would block a follower for ever.
            Job::LogDamaged(what) => return Err(Stop(what)),
            Job::SegmentGone(fetch, index) => self.segment_gone(fetch, index)?,
            Job::Fetched(fetch, entries) => {
                if let Some(group) = &mut self.group {
                    group.fetched(fetch, &entries);
                }
            }
        }
        Ok(())
    }

    /// A segment was missing when its entries were read. Either the log was cut meanwhile, or it is
    /// damaged. A leader without these entries would block a follower for ever.
    fn segment_gone(&mut self, fetch: Fetch, index: Index) -> Result<(), Stop> {
        if self.log.borrow().first_index(self.id) <= index {
            return Err(Stop(format!(
                "the segment of the log that holds entry {index} has vanished; the next start \
                 fetches the state from the other members"
            )));
        }
        if let Some(group) = &mut self.group {
            group.fetched(fetch, &[]);
        }
        Ok(())
    }

    /// Old entries for followers are read on the lane.
    pub fn start_fetches(&mut self) -> bool {
        let Some(group) = &mut self.group else { return false };
        let fetches = group.take_fetches();
        let any = !fetches.is_empty();
        for fetch in fetches {
            let reader = self.log.borrow().reader(self.id, fetch.low, fetch.high, fetch.bytes_max);
            match reader {
                Ok(reader) => {
                    let read = move || match reader.read() {
                        Ok(entries) => Job::Fetched(fetch, entries),
                        Err(LogError::Purged { index, .. }) => Job::SegmentGone(fetch, index),
                        Err(error) if error.is_damage() => Job::LogDamaged(error.to_string()),
                        Err(error) => {
                            tracing::error!(%error, "old entries can't be read");
                            Job::Fetched(fetch, Vec::new())
                        }
                    };
                    self.jobs.run(&*self.lanes.old_entries, read);
                }
                Err(error) => tracing::warn!(%error, "old entries can't be read"),
            }
        }
        any
    }
}
