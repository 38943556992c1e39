//! Verifies backups, and restores a backup as a new single-node cluster that other nodes can join.
//!
//! The new cluster has a new ID and membership. Its revisions start far above any revision that the
//! old cluster may have issued after the backup, so an ETag, a WATCH or a fencing token from a lost
//! write never matches a write in the new cluster.
//!
//! In a sharded cluster, all Raft groups continue from the same log index. The new root group is
//! therefore newer than any root state from which a shard has copied users and functions, so every
//! shard accepts updates from the new root group. A restore can also [merge](unsharded) the shards.

mod unsharded;

use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::shards::{ShardId, ShardMap};
pub use quorate_consensus::peers::ClusterId;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Index, MembershipConfig, NodeId, SnapshotMetadata, Term};
use quorate_engine::{EngineError, Reader as _};
use quorate_env::Env;
use quorate_keyspace::Keyspace;
pub use quorate_keyspace::snapshot::{DatabaseCounts, KeyCounts};
use quorate_keyspace::snapshot::{
    PartSink, RestoreError as Stream, StreamPart, StreamSplitter, StreamWriter,
};
pub use quorate_node::backup::{
    BackupError, BlockReader, Header, START_BYTES, ShardSummary, TableOfContents,
};
use quorate_node::directory::{ApplyError, Member, StateMachine, clear_away, clear_engine};
use quorate_node::identity::{self, Identity};
pub use quorate_node::shards::cluster_of_shard;
use quorate_node::shards::{delete, directory_of, shards_in};
use quorate_node::{Config, IdentityError};

pub use self::unsharded::OmittedContents;
pub use crate::census::{BackupCounts, ShardCounts, census, key_counts};
use crate::new_state::{PIECE_BYTES, StateWriter};
use crate::{fresh_log, owners};

/// How far a restore advances the log index, and therefore the revisions. The jump must exceed the
/// number of entries that the old cluster wrote after the backup. It covers 100 entries per second
/// for four months, or 100,000 for three hours. The index range allows about 10,000 such jumps.
const JUMP: u64 = 1 << 30;
/// A revision can only encode a log index below this limit.
const INDEX_END: u64 = 1 << 44;
/// The member ID of the restored cluster's only member.
const NODE: NodeId = NodeId(1);

/// A progress callback that receives the number of bytes read from the file so far.
pub type ProgressFn<'a> = &'a mut dyn FnMut(u64);

/// A summary of a backup whose contents have been fully verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedBackup {
    /// The backup's header.
    pub header: Header,
    /// The number of shards, or 0 if the backup is unsharded.
    pub shards: u16,
    /// Keys in all databases.
    pub keys: u64,
    /// Versioned keys, which etcd's clients use.
    pub versioned_keys: u64,
    /// The revision of the versioned keys.
    pub revision: i64,
    /// Records of all kinds.
    pub records: u64,
    /// The size of the file in bytes.
    pub file_bytes: u64,
    /// The size of the uncompressed contents in bytes.
    pub raw_bytes: u64,
}

impl VerifiedBackup {
    /// Adds the statistics of the backup's next part.
    fn add(&mut self, part: Self) {
        (self.keys, self.records) = (self.keys + part.keys, self.records + part.records);
        (self.file_bytes, self.raw_bytes) = (part.file_bytes, part.raw_bytes);
    }
}

/// A summary of a backup whose checksums are valid. Its records have not been decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChecksummedBackup {
    /// The backup's header.
    pub header: Header,
    /// The number of shards, or 0 if the backup is unsharded.
    pub shards: u16,
    /// The size of the file in bytes.
    pub file_bytes: u64,
    /// The size of the uncompressed contents in bytes.
    pub raw_bytes: u64,
}

/// The result of a successful restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSummary {
    /// A summary of the restored backup.
    pub verified: VerifiedBackup,
    /// The new cluster's id.
    pub cluster: ClusterId,
    /// The log index from which the new cluster continues.
    pub index: Index,
    /// The contents of the backup that the new cluster cannot have, because its shards were merged.
    pub omissions: OmittedContents,
}

/// What a restore does with the shards of a backup. Has no effect on an unsharded backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardMode {
    /// The new cluster has the same shards.
    Keep,
    /// The new cluster is unsharded, and has the data of all shards.
    Merge,
}

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup file is unusable. Nothing else was modified.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The data directory is unusable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory already belongs to a node.
    #[error(
        "{0} belongs to a node already. A restore creates a new cluster, so specify a new data \
         directory, or move the existing directory away"
    )]
    Occupied(String),
    /// Writing failed. The restore can be retried.
    #[error("can't restore into the data directory: {0}")]
    Failed(String),
}

pub(crate) fn failed(error: impl std::fmt::Display) -> RestoreError {
    RestoreError::Failed(error.to_string())
}

/// Classifies an error from decoding a backup's stream as a storage failure or a damaged backup.
pub(crate) fn told(error: Stream) -> RestoreError {
    match error {
        Stream::Engine(EngineError::Io(_) | EngineError::Deferred(_)) => failed(error),
        error => BackupError::Damage(error.to_string()).into(),
    }
}

/// Reads and verifies one part of a backup, and passes its contents to `take`.
pub(crate) fn sift(
    block_reader: &mut BlockReader<'_>,
    progress: ProgressFn<'_>,
    take: PartSink<'_>,
) -> Result<VerifiedBackup, RestoreError> {
    let header = block_reader.header();
    let (mut keys, mut versioned_keys, mut revision) = (0, 0, 0);
    let mut checked = |stream_part: StreamPart<'_>| {
        if let StreamPart::System(keyspace) = &stream_part {
            if keyspace.applied() != header.index.0
                || keyspace.timestamp_ms() != header.timestamp_ms
            {
                return Err(Stream::Malformed("the backup's content does not match its header"));
            }
            keys = keyspace.databases().iter().map(|row| row.keys).sum();
            let versioned = keyspace.versioned();
            (versioned_keys, revision) = (versioned.keys, versioned.revision);
        }
        take(stream_part)
    };
    let mut stream_splitter = StreamSplitter::default();
    while let Some(raw) = block_reader.block()? {
        stream_splitter.feed(&raw, &mut checked).map_err(told)?;
        progress(block_reader.file_bytes());
    }
    let records = stream_splitter.finish(&mut checked).map_err(told)?;
    let (file_bytes, raw_bytes) = (block_reader.file_bytes(), block_reader.raw_bytes());
    Ok(VerifiedBackup {
        header,
        shards: block_reader.contents().count(),
        keys,
        versioned_keys,
        revision,
        records,
        file_bytes,
        raw_bytes,
    })
}

/// Reads the header of a backup.
///
/// # Errors
/// [`BackupError`].
pub fn header(input: &mut dyn Read) -> Result<Header, BackupError> {
    Ok(BlockReader::new(input)?.header())
}

/// Reads a whole backup and verifies its checksums. Needs little memory for a backup of any size.
///
/// # Errors
/// [`BackupError`].
pub fn check(input: &mut dyn Read) -> Result<ChecksummedBackup, BackupError> {
    let mut block_reader = BlockReader::new(input)?;
    while block_reader.next_shard()? {}
    let (file_bytes, raw_bytes) = (block_reader.file_bytes(), block_reader.raw_bytes());
    let contents = block_reader.contents();
    Ok(ChecksummedBackup {
        header: contents.header,
        shards: contents.count(),
        file_bytes,
        raw_bytes,
    })
}

/// Reads a whole backup and verifies its contents as a restore would. Needs little memory for a
/// backup of any size.
///
/// # Errors
/// [`RestoreError::Backup`].
pub fn verify(
    input: &mut dyn Read,
    progress: ProgressFn<'_>,
) -> Result<VerifiedBackup, RestoreError> {
    let mut block_reader = BlockReader::new(input)?;
    let map = block_reader.contents().map.clone();
    let mut check = |block_reader: &mut BlockReader<'_>| {
        let shard = block_reader.shard();
        sift(block_reader, progress, &mut |stream_part| match stream_part {
            StreamPart::System(keyspace) => admitted(*keyspace, shard, &map).map(drop),
            StreamPart::Record(..) => Ok(()),
        })
    };
    let mut verified = check(&mut block_reader)?;
    while block_reader.next_shard()? {
        verified.add(check(&mut block_reader)?);
    }
    Ok(verified)
}

/// Opens a state machine on the system records in `keyspace`, and checks that it owns the keys that
/// `map` assigns to `shard`.
fn admitted(keyspace: Keyspace, shard: ShardId, map: &ShardMap) -> Result<StateMachine, Stream> {
    let machine = StateMachine::of(keyspace).map_err(unusable)?;
    owners::check(map, shard, &machine).map_err(EngineError::Damage)?;
    Ok(machine)
}

pub(crate) fn unusable(error: ApplyError) -> Stream {
    match error {
        ApplyError::Engine(error) => Stream::Engine(error),
        error => Stream::Engine(EngineError::Damage(error.to_string())),
    }
}

/// Converts one group's snapshot stream from a backup into the initial state of the new cluster.
struct StateConverter<'a> {
    shard: ShardId,
    map: &'a ShardMap,
    state: StateWriter,
    stream: StreamWriter,
    /// Output that has not been written to `state` yet.
    piece: Vec<u8>,
    /// The start time of the restore, in Unix milliseconds.
    now_ms: u64,
}

impl StateConverter<'_> {
    fn take(
        &mut self,
        stream_part: StreamPart<'_>,
        begin: (Index, NodeId, &Member),
    ) -> Result<(), Stream> {
        match stream_part {
            StreamPart::System(keyspace) => {
                let (index, node, member) = begin;
                let mut machine = admitted(*keyspace, self.shard, self.map)?;
                match self.map.owner(self.shard) {
                    Some(owner) => machine.settle_shard(owner).map_err(unusable)?,
                    None => machine.settle_root(self.map).map_err(unusable)?,
                }
                machine.bootstrap_beyond(index, node, member, self.now_ms).map_err(unusable)?;
                self.stream = StreamWriter::begin(index.0, &mut self.piece);
                machine.keyspace().view().visit(&[], &[], &mut |key, value| {
                    self.stream.record(key, value, &mut self.piece);
                    ControlFlow::Continue(())
                })?;
            }
            StreamPart::Record(key, value) => self.stream.record(key, value, &mut self.piece),
        }
        if self.piece.len() >= PIECE_BYTES {
            self.state.write(&self.piece)?;
            self.piece.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), Stream> {
        self.stream.end(&mut self.piece);
        match self.state.write(&self.piece) {
            Ok(()) => self.state.finish(),
            Err(error) => {
                self.state.abandon();
                Err(error)
            }
        }
    }
}

/// Restores a backup as a single-node cluster. `config` supplies the node's name, its new data
/// directory and its engine. Needs little memory for a backup of any size.
///
/// A file that is not a backup, or has an unsupported version, is rejected before the directory is
/// modified. Damage is detected only when the restore reaches it. The directory then belongs to a
/// node without a cluster, as before its first start, and the restore can be retried. A caller that
/// can read the backup twice should call [`verify`] first.
///
/// # Errors
/// [`RestoreError`].
pub async fn restore(
    env: &Env,
    input: &mut dyn Read,
    config: &Config,
    progress: ProgressFn<'_>,
) -> Result<RestoreSummary, RestoreError> {
    restore_beyond(env, input, config, RecoveryPoint::default(), progress).await
}

/// Like [`restore`], for an old cluster that is known to have continued up to `end`. The old
/// cluster issued revisions until then, so the new cluster's revisions jump from that point.
///
/// # Errors
/// [`RestoreError`].
pub async fn restore_beyond(
    env: &Env,
    input: &mut dyn Read,
    config: &Config,
    end: RecoveryPoint,
    progress: ProgressFn<'_>,
) -> Result<RestoreSummary, RestoreError> {
    restore_with(env, input, config, (end, ShardMode::Keep), progress).await
}

/// As [`restore_beyond`], but can merge the `shards`. With the memory engine, a merge needs enough
/// memory for all data.
///
/// # Errors
/// [`RestoreError`].
pub async fn restore_with(
    env: &Env,
    input: &mut dyn Read,
    config: &Config,
    (end, shards): (RecoveryPoint, ShardMode),
    progress: ProgressFn<'_>,
) -> Result<RestoreSummary, RestoreError> {
    let dir = &config.data_dir;
    check_place(env, dir)?;
    let mut block_reader = BlockReader::new(input)?;
    let end = if planted::is(PlantedBug::JumpFromTarget) { RecoveryPoint::default() } else { end };
    let last = block_reader.contents().groups().fold(end.index, |last, (_, it)| last.max(it.index));
    if last >= INDEX_END - 2 * JUMP {
        return Err(failed(format!(
            "the log index {last} is too high to restore: the new cluster would run out of \
             revision numbers"
        )));
    }
    let first = RecoveryPoint { index: last + JUMP, at_ms: env.clock.wall_ms().max(end.at_ms) };
    let (identity, lock) =
        identity::open(&*env.disk, &*env.rng, dir, &config.id, config.cellar.kind())?;
    if identity.node.0 != 0 || identity.cluster.0 != 0 {
        return Err(RestoreError::Occupied(dir.display().to_string()));
    }
    let restored =
        restore_as(env, &mut block_reader, config, (identity, first, shards), progress).await;
    drop(lock);
    restored
}

/// Like [`restore`], into the already locked directory of `identity`. The new cluster starts at
/// `first`.
async fn restore_as(
    env: &Env,
    block_reader: &mut BlockReader<'_>,
    config: &Config,
    (identity, first, shards): (Identity, RecoveryPoint, ShardMode),
    progress: ProgressFn<'_>,
) -> Result<RestoreSummary, RestoreError> {
    let (dir, map) = (&config.data_dir, block_reader.contents().map.clone());
    clear_away(env, dir, &identity).map_err(failed)?;
    clear_engine(env, config).map_err(failed)?;
    // Remove shards left by an interrupted restore, which may have used a different backup.
    for shard in shards_in(&*env.disk, dir).map_err(failed)? {
        delete(&*env.disk, dir, shard).map_err(failed)?;
    }
    let groups = GroupParams { env, identity: &identity, first, map: &map };
    if shards == ShardMode::Merge && map.count() > 0 {
        let unsharded::MergeResult { verified, index, omissions } =
            unsharded::write(&groups, block_reader, config, progress).await?;
        let cluster = ClusterId(env.rng.next_u64() | 1);
        let identity = Identity { cluster, node: NODE, shards: 0, ..identity };
        identity.save(&*env.disk, dir).map_err(failed)?;
        return Ok(RestoreSummary { verified, cluster, index, omissions });
    }
    let mut verified = groups.write(block_reader, config, progress).await?;
    let cluster = ClusterId(env.rng.next_u64() | 1);
    while block_reader.next_shard()? {
        let shard = block_reader.shard();
        let config = empty_shard(env, config, &identity, shard)?;
        verified.add(groups.write(block_reader, &config, progress).await?);
        let cluster = cluster_of_shard(cluster, shard);
        let own = Identity { cluster, node: NODE, ..identity.of_shard(shard) };
        own.save(&*env.disk, &config.data_dir).map_err(failed)?;
    }
    // Order matters: the node gets its cluster identity only after all states are durable. Until
    // then, startup ignores the shard directories.
    let shards = owners::in_identity(&map);
    Identity { cluster, node: NODE, shards, ..identity }.save(&*env.disk, dir).map_err(failed)?;
    Ok(RestoreSummary {
        verified,
        cluster,
        index: Index(first.index),
        omissions: OmittedContents::default(),
    })
}

/// Creates the directory of `shard` inside the root group's directory, and returns the shard's
/// configuration.
fn empty_shard(
    env: &Env,
    config: &Config,
    root: &Identity,
    shard: ShardId,
) -> Result<Config, RestoreError> {
    let (mut config, identity) = (config.clone(), root.of_shard(shard));
    config.data_dir = directory_of(&config.data_dir, shard);
    env.disk.create_dir_all(&config.data_dir).map_err(failed)?;
    identity.save(&*env.disk, &config.data_dir).map_err(failed)?;
    Ok(config)
}

/// The parameters that all Raft groups of the restored node share.
struct GroupParams<'a> {
    env: &'a Env,
    identity: &'a Identity,
    first: RecoveryPoint,
    map: &'a ShardMap,
}

impl GroupParams<'_> {
    /// Returns the member table row of the new cluster's only member. The row has no addresses,
    /// because the member adds them as soon as it is the leader.
    fn member(&self, config: &Config) -> Member {
        Member { name: config.id.clone(), instance: self.identity.instance, ..Member::default() }
    }

    /// Returns the first Raft term of the restored group whose backup part `block_reader` is
    /// reading.
    fn term_after(block_reader: &BlockReader<'_>) -> Term {
        Term(block_reader.header().term.0 + 1)
    }

    /// Writes the state and the log for the current part of `block_reader` to the data directory of
    /// `config`.
    async fn write(
        &self,
        block_reader: &mut BlockReader<'_>,
        config: &Config,
        progress: ProgressFn<'_>,
    ) -> Result<VerifiedBackup, RestoreError> {
        let (env, dir) = (self.env, &config.data_dir);
        let shards = self.map.count();
        let (index, term) = (Index(self.first.index), Self::term_after(block_reader));
        let member = self.member(config);
        let mark = SnapshotMetadata { index, term, configuration: MembershipConfig::of_one(NODE) };
        let mut passage = StateConverter {
            shard: block_reader.shard(),
            map: self.map,
            state: StateWriter::begin(env, dir, &*config.cellar, mark.clone()).map_err(failed)?,
            stream: StreamWriter::default(),
            piece: Vec::new(),
            now_ms: self.first.at_ms,
        };
        let stream_part = sift(block_reader, progress, &mut |stream_part| {
            passage.take(stream_part, (index, NODE, &member))
        });
        let verified = match stream_part {
            Ok(verified) => verified,
            Err(error) => {
                passage.state.abandon();
                return Err(error);
            }
        };
        passage.finish().map_err(failed)?;
        fresh_log::write(env, &dir.join("log"), &mark, shards).await.map_err(failed)?;
        Ok(verified)
    }
}

/// Checks that a backup can be restored into `dir`, so that a large file is not read in vain.
///
/// # Errors
/// [`RestoreError::Occupied`].
pub fn check_place(env: &Env, dir: &Path) -> Result<(), RestoreError> {
    if identity::is_there(&*env.disk, dir).map_err(failed)?
        && identity::look(&*env.disk, dir).is_none_or(|identity| identity.node.0 != 0)
    {
        return Err(RestoreError::Occupied(dir.display().to_string()));
    }
    Ok(())
}
