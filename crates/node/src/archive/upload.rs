//! The task that makes this member's attempts at the archive. A lane reads and packs the entries,
//! and whoever takes the errands touches the destination, so nothing here waits for it on the loop.

use std::rc::Rc;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::backup::archive::{Gap, Errand, Point, Reach, Run};
use quorate_consensus::log::LogReader;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Index, NodeId};
use quorate_replica::Replica;
use quorate_replica::describe::logged;
use tokio::sync::{mpsc, oneshot};

use super::marks::Mark;
use super::report::Progress;
use super::{Archive, Failed, checked_index, log_after};
use crate::backup::{EntryWriter, Header, on_lane};
use crate::config::GROUP;
use crate::driver::Driver;
use crate::node::Node;

/// The bytes of entries that are read at once. The loop has to look up each of them.
const READ_BYTES: u64 = 512 * 1024;
/// The same in the search for a client's write, which mostly ends at the first entry.
const SEARCHED_BYTES: u64 = 16 * 1024;
const STOPPED: &str = "the node is stopping";

/// An error is a text for people.
type Outcome<T> = Result<T, String>;

impl Node {
    /// Starts this node's work on the archive, which rests unless [`crate::Config::backups`] has
    /// one. The caller carries out the errands, those of the shards too. Call it once, on the
    /// node's thread.
    pub fn archive_errands(&self) -> mpsc::Receiver<Errand> {
        // An attempt packs nothing until its errand is taken. So this also limits the memory of all
        // shards together.
        let (errands, receiver) = mpsc::channel(1);
        self.send_errands_to(errands);
        receiver
    }

    pub(crate) fn send_errands_to(&self, errands: mpsc::Sender<Errand>) {
        self.with(|it| it.health.archive.errands = Some(errands.clone()));
        let (tasks, turn) =
            self.with(|it| (it.local.env.tasks.clone(), Rc::clone(&it.health.archive.turn)));
        let mut attempt = Attempt { node: self.clone(), errands, place: None };
        tasks.spawn(Box::pin(async move {
            loop {
                turn.notified().await;
                attempt.place = attempt.node.with(|it| it.health.archive.place());
                let outcome = attempt.run().await;
                attempt.end(outcome);
            }
        }));
    }
}

struct Attempt {
    node: Node,
    errands: mpsc::Sender<Errand>,
    /// The place when it began.
    place: Option<u64>,
}

impl Attempt {
    /// Notes that the attempt has moved. Fails if it is no longer about the archive's place.
    fn step<T>(&self, act: impl FnOnce(&mut Archive, &Replica) -> T) -> Outcome<T> {
        self.node.with(|Driver { health, replica, .. }| {
            if self.place.is_none() || health.archive.place() != self.place {
                return Err("the settings have changed".to_owned());
            }
            health.archive.moved_at = Some(replica.now());
            Ok(act(&mut health.archive, replica))
        })
    }

    fn end(&self, outcome: Outcome<()>) {
        // With other settings, the outcome says nothing any more.
        drop(self.step(|Archive { known, counts, .. }, replica| {
            let in_a_row = known.failed.take().map_or(1, |it| it.in_a_row.saturating_add(1));
            if let Err(why) = outcome {
                tracing::warn!("can't add to the archive: {why}");
                // The file may be there all the same.
                (known.seen_end, counts.failures) = (None, counts.failures + 1);
                known.failed = Some(Failed { why, at: replica.now(), in_a_row });
            }
        }));
        self.node.with(|it| (it.health.archive.moved_at, it.health.archive.told) = (None, None));
    }

    async fn run(&self) -> Outcome<()> {
        let (reach, seen_end) = self.step(|it, _| (it.known.progress.reach, it.known.seen_end))?;
        let Some(told) = reach.map(|reach| reach.end.index) else {
            return self.find().await.map(drop);
        };
        if self.settle_upkeep().await? {
            return Ok(());
        }
        // Only the destination counts. It has less than was told if files were removed, or if this
        // member sees another directory.
        let found = if seen_end == Some(told) { told } else { self.find().await? };
        let next = self.step(|archive, replica| {
            if archive.archived() > told || !archive.can_go_on(replica) {
                return None;
            }
            let after = found.max(log_after(replica));
            let mut end = archive.known.marks.end_of_file(replica, Index(after))?;
            if after > found {
                // Order matters: the answer to the file after the gap may be lost.
                let missing = Gap { first: if told == 0 { 0 } else { found + 1 }, last: after };
                archive.learn(Progress::of(Reach { missing, ..Reach::default() }, NodeId(0)));
            }
            if planted::is(Planted::UncommittedArchived) {
                end.index = replica.group()?.last().0;
            }
            Some((Index(after), end))
        })?;
        match next {
            Some((after, end)) => self.store(after, end).await,
            None => Ok(()),
        }
    }

    fn cluster(&self) -> String {
        self.node.with(|it| it.local.identity.cluster.to_string())
    }

    /// Asks the destination for the last entry of the archive.
    async fn find(&self) -> Outcome<u64> {
        let since = self.node.with(|Driver { local, replica, health, .. }| {
            let (checked, archived) = (checked_index(local, replica), health.archive.archived());
            if archived == 0 { checked } else { checked.min(archived) }
        });
        let (done, answer) = oneshot::channel();
        let errand = Errand::Find { cluster: self.cluster(), since, done };
        self.errands.send(errand).await.map_err(|_| STOPPED)?;
        let reach = answer.await.map_err(|_| STOPPED)??;
        self.step(|archive, _| {
            archive.known.seen_end = Some(reach.end.index);
            archive.learn(Progress::of(reach, NodeId(0)));
            reach.end.index
        })
    }

    /// True if only the upkeep of an idle cluster waits, which is not worth a file.
    async fn settle_upkeep(&self) -> Outcome<bool> {
        let waiting = self.step(|archive, replica| {
            let settled = archive.known.progress.settled;
            let may_be_idle = settled >= log_after(replica) && !archive.is_pressing(replica);
            may_be_idle.then(|| (Index(settled), replica.applied()))
        })?;
        let Some((mut after, last)) = waiting else { return Ok(false) };
        while after < last {
            let reader = self.reader(after, last, SEARCHED_BYTES)?;
            let search = move || {
                let entries = reader.read().map_err(unreadable)?;
                let last = entries.last().filter(|_| entries.iter().all(logged::is_upkeep));
                Ok(last.map(|entry| entry.index))
            };
            let Some(index) = self.on_lane(search).await? else { return Ok(false) };
            after = index;
        }
        self.step(|archive, _| archive.learn(Progress { settled: last.0, ..Progress::default() }))?;
        Ok(true)
    }

    /// Prepares to read the first of the entries after `after`, up to `last`.
    fn reader(&self, after: Index, last: Index, bytes: u64) -> Outcome<LogReader> {
        self.step(|_, replica| {
            let log = replica.group().ok_or(STOPPED)?.log().borrow();
            log.reader(GROUP, after.next(), last.next(), bytes).map_err(unreadable)
        })?
    }

    async fn on_lane<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let (sender, worked) = oneshot::channel();
        on_lane(&self.node, Box::new(move || drop(sender.send(work()))));
        worked.await.map_err(|_| STOPPED)?
    }

    async fn store(&self, after: Index, mark: Mark) -> Outcome<()> {
        let end = Point { index: mark.index.0, at_ms: mark.timestamp_ms };
        let run = Run { cluster: self.cluster(), first: after.next().0, end };
        let token = self.node.with(|it| it.local.env.rng.next_u64());
        let ((sender, pieces), (done, answer)) = (mpsc::channel(1), oneshot::channel());
        self.errands
            .send(Errand::Store { run, token, pieces, done })
            .await
            .map_err(|_| STOPPED)?;
        let packed = self.pack(after, mark, &sender).await;
        if let Err(why) = &packed {
            // If the taker has failed first, its own reason is the answer.
            drop(sender.send(Err(Error::not_applied(why.clone()))).await);
        }
        drop(sender);
        answer.await.map_err(|_| STOPPED)??;
        let bytes = packed?;
        tracing::debug!(first = after.next().0, last = end.index, bytes, "archived");
        self.step(|archive, replica| {
            archive.known.seen_end = Some(end.index);
            archive.counts.files += 1;
            archive.counts.bytes += bytes;
            archive.learn(Progress::of(Reach { end, ..Reach::default() }, replica.node()));
        })
    }

    /// Sends the file of the entries after `after`, as fast as it is taken. Returns its size.
    async fn pack(
        &self,
        mut after: Index,
        end: Mark,
        pieces: &mpsc::Sender<Result<Bytes, Error>>,
    ) -> Outcome<u64> {
        let Mark { index, digest, timestamp_ms, .. } = end;
        let cluster = self.node.with(|it| it.local.identity.cluster);
        let term = self.step(|_, replica| replica.group()?.term_at(index))?;
        let term = term.ok_or_else(|| unreadable("it was cut"))?;
        let header = Header { cluster, group: GROUP.0, index, term, timestamp_ms, taken_ms: 0 };
        let (writer, mut piece) = EntryWriter::new(&header, after).map_err(|it| it.to_string())?;
        let (mut writer, mut bytes) = (Some(Box::new(writer)), 0);
        while let Some(mut packing) = writer {
            let needs_more = packing.is_drained() && after < index;
            let reader = needs_more.then(|| self.reader(after, index, READ_BYTES)).transpose()?;
            let pack = move || {
                if let Some(reader) = reader {
                    let entries = reader.read().map_err(unreadable)?;
                    after = entries.last().map_or(after, |entry| entry.index);
                    packing.add(entries);
                }
                packing.pack(&mut piece).map_err(|it| it.to_string())?;
                if after < index || !packing.is_drained() {
                    return Ok((Some(packing), after, piece));
                }
                packing.finish(digest, &mut piece).map_err(|it| it.to_string())?;
                Ok((None, after, piece))
            };
            (writer, after, piece) = self.on_lane(pack).await?;
            bytes += piece.len() as u64;
            pieces.send(Ok(std::mem::take(&mut piece).into())).await.map_err(|_| STOPPED)?;
            self.step(|_, _| ())?;
        }
        Ok(bytes)
    }
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("can't read the log: {error}")
}
