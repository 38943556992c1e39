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

use quorate_api::backup::archive::Point;
use quorate_api::shards::{ShardId, ShardMap};
pub use quorate_consensus::peers::ClusterId;
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::{Index, MembershipConfig, NodeId, SnapshotMetadata, Term};
use quorate_engine::{EngineError, Reader as _};
use quorate_env::Env;
use quorate_keyspace::Keyspace;
pub use quorate_keyspace::snapshot::{DatabaseCensus, KeyCounts};
use quorate_keyspace::snapshot::{RestoreError as Stream, Sieve, Sifted, StreamWriter, TakeSifted};
pub use quorate_node::backup::{BackupError, Contents, Header, Part, START_BYTES, Unpacker};
use quorate_node::directory::{ApplyError, Member, StateMachine, clear_away, clear_engine};
use quorate_node::identity::{self, Identity};
pub use quorate_node::shards::cluster_of_shard;
use quorate_node::shards::{delete, directory_of, shards_in};
use quorate_node::{Config, IdentityError};

pub use self::unsharded::Omissions;
pub use crate::census::{Census, ShardCensus, census, key_counts};
use crate::new_state::{NewState, PIECE_BYTES};
use crate::{fresh_log, owners};

/// How far indexes, and with them revisions, jump: more than the old cluster writes after the
/// backup, at a hundred entries a second for four months, or at a hundred thousand for three hours.
/// There is space for ten thousand such jumps.
const JUMP: u64 = 1 << 30;
/// A revision has space for an index below this.
const INDEX_END: u64 = 1 << 44;
/// The number of the only member.
const NODE: NodeId = NodeId(1);

/// Is told how many bytes of the file were read.
pub type Progress<'a> = &'a mut dyn FnMut(u64);

/// A backup that is whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// What it says of itself.
    pub header: Header,
    /// Its shards; 0 if it has none.
    pub shards: u16,
    /// Keys in all databases.
    pub keys: u64,
    /// Versioned keys, which etcd's clients use.
    pub versioned_keys: u64,
    /// The revision of the versioned keys.
    pub revision: i64,
    /// Records of all kinds.
    pub records: u64,
    /// Bytes of the file.
    pub file_bytes: u64,
    /// Bytes of what it holds.
    pub raw_bytes: u64,
}

impl Verified {
    /// Adds the part that was read next.
    fn add(&mut self, part: Self) {
        (self.keys, self.records) = (self.keys + part.keys, self.records + part.records);
        (self.file_bytes, self.raw_bytes) = (part.file_bytes, part.raw_bytes);
    }
}

/// A backup whose every byte is as it was made; of what it means, nothing was looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checked {
    /// What it says of itself.
    pub header: Header,
    /// Its shards; 0 if it has none.
    pub shards: u16,
    /// Bytes of the file.
    pub file_bytes: u64,
    /// Bytes of what it holds.
    pub raw_bytes: u64,
}

/// What was made of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The backup.
    pub verified: Verified,
    /// The new cluster's id.
    pub cluster: ClusterId,
    /// The index from which it goes on.
    pub index: Index,
    /// The contents of the backup that the new cluster cannot have, because its shards were merged.
    pub omissions: Omissions,
}

/// What a restore does with the shards of a backup. Has no effect on an unsharded backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shards {
    /// The new cluster has the same shards.
    Keep,
    /// The new cluster is unsharded, and has the data of all shards.
    Merge,
}

/// Why nothing was made of a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file can't be used. Nothing else was touched.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory can't be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// There is a node in it.
    #[error(
        "{0} belongs to a node already. A restore creates a new cluster, so specify a new data \
         directory, or move the existing directory away"
    )]
    Occupied(String),
    /// Writing failed. The same command can be given again.
    #[error("can't restore into the data directory: {0}")]
    Failed(String),
}

pub(crate) fn failed(error: impl std::fmt::Display) -> RestoreError {
    RestoreError::Failed(error.to_string())
}

/// What an error in the midst of a backup means.
pub(crate) fn told(error: Stream) -> RestoreError {
    match error {
        Stream::Engine(EngineError::Io(_) | EngineError::Deferred(_)) => failed(error),
        error => BackupError::Damage(error.to_string()).into(),
    }
}

/// Reads one part of a backup to its end, checks all of it, and gives what is in it to `take`.
pub(crate) fn sift(
    unpacker: &mut Unpacker<'_>,
    progress: Progress<'_>,
    take: TakeSifted<'_>,
) -> Result<Verified, RestoreError> {
    let header = unpacker.header();
    let (mut keys, mut versioned_keys, mut revision) = (0, 0, 0);
    let mut checked = |sifted: Sifted<'_>| {
        if let Sifted::System(keyspace) = &sifted {
            if keyspace.applied() != header.index.0
                || keyspace.timestamp_ms() != header.timestamp_ms
            {
                return Err(Stream::Malformed("the backup's content does not match its header"));
            }
            keys = keyspace.databases().iter().map(|row| row.keys).sum();
            let versioned = keyspace.versioned();
            (versioned_keys, revision) = (versioned.keys, versioned.revision);
        }
        take(sifted)
    };
    let mut sieve = Sieve::default();
    while let Some(raw) = unpacker.block()? {
        sieve.feed(&raw, &mut checked).map_err(told)?;
        progress(unpacker.file_bytes());
    }
    let records = sieve.finish(&mut checked).map_err(told)?;
    let (file_bytes, raw_bytes) = (unpacker.file_bytes(), unpacker.raw_bytes());
    Ok(Verified {
        header,
        shards: unpacker.contents().count(),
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
    Ok(Unpacker::new(input)?.header())
}

/// Reads a backup to its end and checks its bytes; needs little memory, however large it is.
///
/// # Errors
/// [`BackupError`].
pub fn check(input: &mut dyn Read) -> Result<Checked, BackupError> {
    let mut unpacker = Unpacker::new(input)?;
    while unpacker.next_shard()? {}
    let (file_bytes, raw_bytes) = (unpacker.file_bytes(), unpacker.raw_bytes());
    let contents = unpacker.contents();
    Ok(Checked { header: contents.header, shards: contents.count(), file_bytes, raw_bytes })
}

/// Reads a backup to its end and checks all of it, as a restore would; needs little memory, however
/// large it is.
///
/// # Errors
/// [`RestoreError::Backup`].
pub fn verify(input: &mut dyn Read, progress: Progress<'_>) -> Result<Verified, RestoreError> {
    let mut unpacker = Unpacker::new(input)?;
    let map = unpacker.contents().map.clone();
    let mut check = |unpacker: &mut Unpacker<'_>| {
        let shard = unpacker.shard();
        sift(unpacker, progress, &mut |sifted| match sifted {
            Sifted::System(keyspace) => admitted(*keyspace, shard, &map).map(drop),
            Sifted::Record(..) => Ok(()),
        })
    };
    let mut verified = check(&mut unpacker)?;
    while unpacker.next_shard()? {
        verified.add(check(&mut unpacker)?);
    }
    Ok(verified)
}

/// The state of the system records `keyspace`, if it may be that of `shard`.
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

/// A backup's stream on its way into another cluster.
struct Passage<'a> {
    shard: ShardId,
    map: &'a ShardMap,
    state: NewState,
    stream: StreamWriter,
    /// Not written yet.
    piece: Vec<u8>,
    /// When the restore has begun.
    now_ms: u64,
}

impl Passage<'_> {
    fn take(&mut self, sifted: Sifted<'_>, begin: (Index, NodeId, &Member)) -> Result<(), Stream> {
        match sifted {
            Sifted::System(keyspace) => {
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
            Sifted::Record(key, value) => self.stream.record(key, value, &mut self.piece),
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

/// Makes of a backup a cluster of one node: of `config` count its name, its new directory, and
/// where its engine comes from. Needs little memory, however large the backup is.
///
/// What is no backup, or of another version, is refused before the directory is touched; what is
/// damaged, when that is met: then the directory is that of a node without a cluster, as before its
/// first start, and the same may be tried again. Whoever can read the backup twice calls [`verify`]
/// first.
///
/// # Errors
/// [`RestoreError`].
pub async fn restore(
    env: &Env,
    input: &mut dyn Read,
    config: &Config,
    progress: Progress<'_>,
) -> Result<Restored, RestoreError> {
    restore_beyond(env, input, config, Point::default(), progress).await
}

/// As [`restore`], if the old cluster is known to have gone on up to `end`. It has given revisions
/// all that time, so those of the new one jump from there.
///
/// # Errors
/// [`RestoreError`].
pub async fn restore_beyond(
    env: &Env,
    input: &mut dyn Read,
    config: &Config,
    end: Point,
    progress: Progress<'_>,
) -> Result<Restored, RestoreError> {
    restore_with(env, input, config, (end, Shards::Keep), progress).await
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
    (end, shards): (Point, Shards),
    progress: Progress<'_>,
) -> Result<Restored, RestoreError> {
    let dir = &config.data_dir;
    check_place(env, dir)?;
    let mut unpacker = Unpacker::new(input)?;
    let end = if planted::is(Planted::JumpFromTarget) { Point::default() } else { end };
    let last = unpacker.contents().groups().fold(end.index, |last, (_, it)| last.max(it.index));
    if last >= INDEX_END - 2 * JUMP {
        return Err(failed(format!(
            "the log index {last} is too high to restore: the new cluster would run out of \
             revision numbers"
        )));
    }
    let first = Point { index: last + JUMP, at_ms: env.clock.wall_ms().max(end.at_ms) };
    let (identity, lock) =
        identity::open(&*env.disk, &*env.rng, dir, &config.id, config.cellar.kind())?;
    if identity.node.0 != 0 || identity.cluster.0 != 0 {
        return Err(RestoreError::Occupied(dir.display().to_string()));
    }
    let restored =
        restore_as(env, &mut unpacker, config, (identity, first, shards), progress).await;
    drop(lock);
    restored
}

/// As [`restore`], into a directory that is `identity`'s and locked. The cluster begins at `first`.
async fn restore_as(
    env: &Env,
    unpacker: &mut Unpacker<'_>,
    config: &Config,
    (identity, first, shards): (Identity, Point, Shards),
    progress: Progress<'_>,
) -> Result<Restored, RestoreError> {
    let (dir, map) = (&config.data_dir, unpacker.contents().map.clone());
    clear_away(env, dir, &identity).map_err(failed)?;
    clear_engine(env, config).map_err(failed)?;
    // An attempt that was interrupted may have been with another backup.
    for shard in shards_in(&*env.disk, dir).map_err(failed)? {
        delete(&*env.disk, dir, shard).map_err(failed)?;
    }
    let groups = NewGroups { env, identity: &identity, first, map: &map };
    if shards == Shards::Merge && map.count() > 0 {
        let unsharded::Merged { verified, index, omissions } =
            unsharded::write(&groups, unpacker, config, progress).await?;
        let cluster = ClusterId(env.rng.next_u64() | 1);
        let identity = Identity { cluster, node: NODE, shards: 0, ..identity };
        identity.save(&*env.disk, dir).map_err(failed)?;
        return Ok(Restored { verified, cluster, index, omissions });
    }
    let mut verified = groups.write(unpacker, config, progress).await?;
    let cluster = ClusterId(env.rng.next_u64() | 1);
    while unpacker.next_shard()? {
        let shard = unpacker.shard();
        let config = empty_shard(env, config, &identity, shard)?;
        verified.add(groups.write(unpacker, &config, progress).await?);
        let cluster = cluster_of_shard(cluster, shard);
        let own = Identity { cluster, node: NODE, ..identity.of_shard(shard) };
        own.save(&*env.disk, &config.data_dir).map_err(failed)?;
    }
    // Order matters: only with all states on the disk is this node somebody. Until then, no start
    // looks at a shard.
    let shards = owners::in_identity(&map);
    Identity { cluster, node: NODE, shards, ..identity }.save(&*env.disk, dir).map_err(failed)?;
    Ok(Restored { verified, cluster, index: Index(first.index), omissions: Omissions::default() })
}

/// Makes the directory of `shard`, below that of `root`. Returns its settings.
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

/// What all groups of the new machine have in common.
struct NewGroups<'a> {
    env: &'a Env,
    identity: &'a Identity,
    first: Point,
    map: &'a ShardMap,
}

impl NewGroups<'_> {
    /// Returns the record of the only member, which adds its addresses as soon as it leads.
    fn member(&self, config: &Config) -> Member {
        Member { name: config.id.clone(), instance: self.identity.instance, ..Member::default() }
    }

    /// Returns the first term of the group whose part `unpacker` is at.
    fn term_after(unpacker: &Unpacker<'_>) -> Term {
        Term(unpacker.header().term.0 + 1)
    }

    /// Writes the state and the log of the part that `unpacker` is at, where `config` has them.
    async fn write(
        &self,
        unpacker: &mut Unpacker<'_>,
        config: &Config,
        progress: Progress<'_>,
    ) -> Result<Verified, RestoreError> {
        let (env, dir) = (self.env, &config.data_dir);
        let shards = self.map.count();
        let (index, term) = (Index(self.first.index), Self::term_after(unpacker));
        let member = self.member(config);
        let mark = SnapshotMetadata { index, term, configuration: MembershipConfig::of_one(NODE) };
        let mut passage = Passage {
            shard: unpacker.shard(),
            map: self.map,
            state: NewState::begin(env, dir, &*config.cellar, mark.clone()).map_err(failed)?,
            stream: StreamWriter::default(),
            piece: Vec::new(),
            now_ms: self.first.at_ms,
        };
        let sifted =
            sift(unpacker, progress, &mut |sifted| passage.take(sifted, (index, NODE, &member)));
        let verified = match sifted {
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

/// Whether a backup can be restored into `dir`, before a long file is read for nothing.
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
