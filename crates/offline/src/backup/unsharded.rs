//! Restores a sharded backup as an unsharded cluster, by merging each shard into the root group.
//!
//! The backup is read once, from start to end, and merged directly in the new node's engine. The
//! result becomes a stored state only after the last shard, so a failure leaves no data behind.

use quorate_api::shards::{ShardId, ShardMap};
use quorate_consensus::{Index, MembershipConfig, SnapshotMetadata};
use quorate_keyspace::Keyspace;
use quorate_keyspace::snapshot::{
    OmittedData, RestoreError as Stream, SnapshotExporter, SnapshotMerger, SnapshotRestorer,
    StreamPart,
};
use quorate_node::Config;
use quorate_node::directory::{ENGINE_DIR, StateMachine};

use super::{
    BlockReader, GroupParams, NODE, ProgressFn, RestoreError, VerifiedBackup, admitted, failed,
    sift, told, unusable,
};
use crate::fresh_log;
use crate::new_state::{self, PIECE_BYTES};

const ROOT_FIRST: &str = "a verified backup starts with the root group's system records";

/// The contents of a sharded backup that an unsharded cluster cannot have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OmittedContents {
    /// Each namespace with a memory quota, formatted for a message, and the quota in bytes. Only a
    /// shard can enforce a quota.
    pub quotas: Vec<(String, u64)>,
    /// The arguments of FT.CREATE for each index whose name a shard with a lower number also uses.
    pub duplicate_indexes: Vec<Vec<Vec<u8>>>,
    /// True if the backup contains an unfinished import. Its progress is lost in the merge, because
    /// each shard records its own progress.
    pub has_import: bool,
}

/// The result of [`write()`].
pub(super) struct MergeResult {
    pub(super) verified: VerifiedBackup,
    /// The index from which the new cluster continues.
    pub(super) index: Index,
    pub(super) omissions: OmittedContents,
}

/// Merges all parts of the backup, and writes the state and the log into the data directory.
pub(super) async fn write(
    groups: &GroupParams<'_>,
    block_reader: &mut BlockReader<'_>,
    config: &Config,
    progress: ProgressFn<'_>,
) -> Result<MergeResult, RestoreError> {
    let (env, dir) = (groups.env, &config.data_dir);
    let term = GroupParams::term_after(block_reader);
    let mut merger = Merger { groups, config, merge: None, quotas: Vec::new() };
    let mut verified =
        sift(block_reader, progress, &mut |stream_part| merger.take(ShardId::ROOT, stream_part))?;
    while block_reader.next_shard()? {
        let shard = block_reader.shard();
        verified
            .add(sift(block_reader, progress, &mut |stream_part| merger.take(shard, stream_part))?);
    }
    let (keyspace, omissions) = merger.finish().map_err(told)?;

    let index = Index(keyspace.applied());
    let mark = SnapshotMetadata { index, term, configuration: MembershipConfig::of_one(NODE) };
    new_state::store(env, dir, &*config.cellar, &mark, keyspace).map_err(failed)?;
    fresh_log::write(env, &dir.join("log"), &mark, 0).await.map_err(failed)?;
    Ok(MergeResult { verified, index, omissions })
}

/// Passes the parts of a backup to a [`SnapshotMerger`].
struct Merger<'a> {
    groups: &'a GroupParams<'a>,
    config: &'a Config,
    /// `None` until the root group's system records have been read.
    merge: Option<SnapshotMerger>,
    quotas: Vec<(String, u64)>,
}

impl Merger<'_> {
    fn take(&mut self, shard: ShardId, stream_part: StreamPart<'_>) -> Result<(), Stream> {
        let map = self.groups.map;
        match stream_part {
            StreamPart::System(keyspace) => {
                let machine = admitted(*keyspace, shard, map)?;
                match map.owner(shard) {
                    Some(owner) => {
                        self.merge().begin_shard(machine.into_keyspace(), owner.keys())?;
                    }
                    None => self.merge = Some(self.begin(machine)?),
                }
            }
            StreamPart::Record(key, value) => self.merge().take(key, value)?,
        }
        Ok(())
    }

    fn merge(&mut self) -> &mut SnapshotMerger {
        self.merge.as_mut().expect(ROOT_FIRST)
    }

    /// Converts the root group's state `root` into the new cluster's initial state, and copies that
    /// state into the new node's engine. Returns the merger that adds the shards' data.
    fn begin(&mut self, mut root: StateMachine) -> Result<SnapshotMerger, Stream> {
        if let Some(layout) = root.catalog().layout() {
            for (namespace, bytes) in &layout.quotas {
                self.quotas.push((layout.map.namespaces().describe(*namespace), *bytes));
            }
        }
        let (first, member) = (self.groups.first, self.groups.member(self.config));
        root.bootstrap_beyond(Index(first.index), NODE, &member, first.at_ms).map_err(unusable)?;

        let engine = self.config.cellar.fresh(&self.config.data_dir.join(ENGINE_DIR))?;
        let mut restore = SnapshotRestorer::new(engine);
        let mut export = SnapshotExporter::new(root.keyspace().view());
        let mut has_more = true;
        while has_more {
            let mut piece = Vec::new();
            has_more = export.next(PIECE_BYTES, &mut piece)?;
            restore.feed(&piece)?;
        }
        Ok(SnapshotMerger::begin(restore.finish()?, first.index + 1)?)
    }

    /// Ends the merge, and removes the shard layout from the state.
    fn finish(self) -> Result<(Keyspace, OmittedContents), Stream> {
        let (keyspace, OmittedData { indexes, has_import }) =
            self.merge.expect(ROOT_FIRST).finish()?;
        let omissions =
            OmittedContents { quotas: self.quotas, duplicate_indexes: indexes, has_import };
        let mut machine = StateMachine::of(keyspace).map_err(unusable)?;
        machine.settle_root(&ShardMap::default()).map_err(unusable)?;
        Ok((machine.into_keyspace(), omissions))
    }
}
