//! Tracks a group's snapshots, compacts its log, and fetches older entries from disk.

use raft::GetEntriesContext;
use raft::eraftpb::{Message, MessageType, Snapshot};

use super::advance::FatalLogError;
use super::{Group, GroupError};
use crate::configuration::ConfigurationChange;
use crate::log::{LogBatch, LogEntry};
use crate::observer::FaultInjectionPoint;
use crate::tail::SnapshotMetadata;
use crate::{Index, NodeId, Term, message};

/// A request to read older entries from disk on another thread, for a follower that is behind.
#[derive(Debug)]
pub struct EntryFetchRequest {
    /// The index of the first entry to read.
    pub low: Index,
    /// The index after the last entry to read.
    pub high: Index,
    /// The maximum number of bytes to read.
    pub bytes_max: u64,
    context: GetEntriesContext,
}

impl Group {
    /// True when a follower needs a snapshot and no suitable one exists. The call clears the flag.
    pub fn take_snapshot_wanted(&mut self) -> bool {
        self.raw.store().snapshot_wanted.take()
    }

    /// The newest snapshot file.
    pub fn snapshot(&self) -> Option<&SnapshotMetadata> {
        self.raw.store().snapshot.as_ref()
    }

    /// Records that a new snapshot file is durable and can be sent to followers.
    pub fn snapshot_made(&mut self, mark: SnapshotMetadata) {
        let store = self.raw.mut_store();
        store.snapshot = Some(mark);
        // Discard the snapshot requests that raft-rs made while the file was written. They would
        // trigger a second snapshot, which would delete this file. If this file is unsuitable,
        // raft-rs requests another snapshot.
        store.snapshot_wanted.set(false);
    }

    /// Compacts the log by removing the entries up to and including `index`.
    ///
    /// `index` must not exceed the index that the engine has made durable. For the memory engine,
    /// that is the index of a snapshot.
    ///
    /// # Errors
    /// The log can't be written: the node must stop.
    pub fn compact(&mut self, index: Index) -> Result<(), FatalLogError> {
        // If raft-rs ignored a received snapshot because the log has its entries, that snapshot is
        // ahead of the applied state. Keep the unapplied entries, or raft-rs would skip them.
        let index = index.min(Index(self.raw.raft.raft_log.applied));
        let Some(term) = self.term_at(index) else { return Ok(()) };
        if index < self.first() {
            return Ok(());
        }
        let purge = Some((index, term));
        let batch = LogBatch { group: self.group, purge, ..LogBatch::default() };
        let mut log = self.log.borrow_mut();
        log.submit(batch).map_err(|error| FatalLogError(error.to_string()))?;
        // The log deletes segments only after the compaction record is durable. Flush that record
        // now, because on a full disk no later write would flush it.
        log.flush();
        drop(log);
        self.raw.mut_store().purge(index.0, term.0);
        self.show(FaultInjectionPoint::CutsLog);
        Ok(())
    }

    /// Returns the index up to which to compact if only the entries after `index` are required.
    /// Retains up to `entries` earlier entries, of at most `bytes` bytes, for members that lag.
    pub fn cut_before(&self, index: Index, entries: u64, bytes: u64) -> Index {
        let log = self.log.borrow();
        let behind = log.bytes_since(self.group, index);
        let kept = |cut: u64| log.bytes_since(self.group, Index(cut)) - behind;
        let (mut low, mut high) = (index.0.saturating_sub(entries).max(self.first().0), index.0);
        while low < high {
            let middle = low + (high - low) / 2;
            if kept(middle) > bytes { low = middle + 1 } else { high = middle }
        }
        Index(high.min(index.0))
    }

    /// Returns the size in bytes of the log entries after `index`.
    pub fn log_bytes_since(&self, index: Index) -> u64 {
        self.log.borrow().bytes_since(self.group, index)
    }

    /// Offers raft-rs a complete, durable snapshot from the leader of `term`. Returns true if it is
    /// accepted, in which case [`super::GroupOutput::install`] follows. raft-rs ignores the
    /// snapshot if the log has caught up or another leader was elected in the meantime.
    pub fn offer_snapshot(&mut self, from: NodeId, term: Term, mark: &SnapshotMetadata) -> bool {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = mark.index.0;
        metadata.term = mark.term.0;
        metadata.set_conf_state(mark.configuration.to_raft());
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.from = from.0;
        message.to = self.node.0;
        message.term = term.0;
        message.set_snapshot(snapshot);
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(%error, "snapshot ignored");
        }
        self.redraw_timeout();
        let taken = self.raw.raft.raft_log.unstable_snapshot();
        taken.as_ref().is_some_and(|taken| taken.get_metadata().index == mark.index.0)
    }

    /// Takes the pending disk reads for lagging followers, but defers reads for followers whose
    /// link `is_busy`. raft-rs sends an append for each heartbeat response even if its window is
    /// full. On a slow link, appends would pile up until some are dropped, and then all would be
    /// resent.
    pub fn take_fetches(&mut self, is_busy: impl Fn(NodeId) -> bool) -> Vec<EntryFetchRequest> {
        let fetches = self.raw.store().take_fetches(|low| {
            let mut waiting =
                self.raw.raft.prs().iter().filter(|(_, it)| it.next_idx == low).peekable();
            waiting.peek().is_none() || waiting.any(|(node, _)| !is_busy(NodeId(*node)))
        });
        let ours = fetches.into_iter().map(|fetch| EntryFetchRequest {
            low: Index(fetch.low),
            high: Index(fetch.high),
            bytes_max: fetch.bytes_max,
            context: fetch.context,
        });
        ours.collect()
    }

    /// Passes the result of `fetch` to raft-rs. Empty `entries` mean that the read failed.
    pub fn fetched(&mut self, fetch: EntryFetchRequest, entries: &[LogEntry]) {
        let decoded: Result<Vec<_>, _> = entries.iter().map(message::from_log).collect();
        if self.raw.store().offer_fetched(fetch.low.0, decoded.unwrap_or_default()) {
            self.raw.on_entries_fetched(fetch.context);
        } else {
            // raft-rs requests the entries again after the follower's next heartbeat response.
            tracing::debug!(low = fetch.low.0, "old entries could not be read, or are gone");
        }
        self.raw.store().withdraw_fetched();
    }

    /// Reads the entry at `index` for inspection by an operator. Returns `None` if the log does not
    /// contain the entry.
    ///
    /// # Errors
    /// The log can't be read.
    pub fn read_log(&self, index: Index) -> Result<Option<LogEntry>, GroupError> {
        if index < self.first() || index > self.last().0 {
            return Ok(None);
        }
        let context = GetEntriesContext::empty(false);
        let read = raft::Storage::entries(self.raw.store(), index.0, index.0 + 1, None, context);
        Ok(read?.first().map(message::to_log))
    }

    /// Decodes the membership change in `entry`.
    pub fn change_of(entry: &LogEntry) -> Option<ConfigurationChange> {
        ConfigurationChange::decode(entry.data.clone()).ok()
    }
}
