//! Recovers from the loss of a majority by turning the data directory of one surviving node into a
//! new single-node cluster.
//!
//! The recovery keeps the survivor's entire log, including entries that are not known to be
//! committed. Some of those writes may have been acknowledged, and for the others, clients received
//! no definite result. Later entries that only other members stored are lost, and cannot be
//! identified. Two measures protect nodes and clients that saw the lost entries.
//!
//! First, the cluster gets a new ID, so old and new members reject each other. Second, revisions
//! jump far beyond any revision that the old cluster may have issued, so a WATCH, an ETag or a
//! fencing token from before the recovery is always lower than one issued afterwards.
//!
//! After a [`take_over`], the new cluster also stops the old cluster if it comes back. A plain
//! recovery stops no nodes, so it is safe to try on a copy of the directory.
//!
//! The directory is read through an overlay, so a preview modifies nothing. The new state is built
//! next to the old state and installed by renames, which can be resumed after a crash.

mod one_shard;
mod shards;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus::log::{HardState, Log, LogConfig, RecoveryReport};
use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Index, MembershipConfig, NodeId, SnapshotMetadata, Term};
use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::disk::{DirLock, read_file};
use quorate_env::overlay::Overlay;
use quorate_node::directory::{
    ENGINE_DIR, GROUP, Member, StateMachine, TakenOverCluster, WORKSHOP, factory_of, is_recovering,
};
use quorate_node::identity::{self, FILE, Identity};

pub use self::one_shard::{look_at_shard, recover_shard};
use crate::stored::{self, SavedState};
use crate::{fresh_log, new_state, owners};

/// How far a recovery advances the log index, and therefore the revisions. The jump must exceed the
/// number of entries by which the survivor may lag. It covers 100,000 entries per second for three
/// hours. The index range allows about 10,000 such jumps.
const JUMP: u64 = 1 << 30;
/// Part of the name under which a recovery preserves an old directory.
const BEFORE: &str = ".before-recovery-";

/// Why a data directory cannot be recovered. The directory is unchanged unless the message says
/// otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory is not a member's data directory, or is in use.
    #[error(transparent)]
    Identity(#[from] identity::IdentityError),
    /// The directory belongs to a node that has not joined a cluster.
    #[error("{0} belongs to a node that is in no cluster: there is nothing to recover")]
    NoMember(String),
    /// The directory's contents are unusable.
    #[error("{0}. Recover another surviving node, or restore a backup")]
    Unusable(String),
    /// A disk operation failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

/// A summary of the data directory of a surviving node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survivor {
    /// The node's name.
    pub id: String,
    /// The ID of the node's cluster, in hexadecimal.
    pub cluster: String,
    /// The log index of the node's newest snapshot.
    pub snapshot: u64,
    /// The highest log index that the node knows to be committed.
    pub commit: u64,
    /// The index of the node's last log entry.
    pub last: u64,
    /// The term of the node's last log entry.
    pub term: u64,
    /// The most recent leader timestamp in the log, in Unix milliseconds.
    pub stamp_ms: u64,
    /// Keys in all databases.
    pub keys: u64,
    /// The name and address of every other member that the node knows.
    pub others: Vec<(String, String)>,
    /// True if the end of the log is damaged, so acknowledged entries may be missing.
    pub in_doubt: bool,
    /// True if an earlier recovery was interrupted. The next recovery completes it first.
    pub unfinished: bool,
    /// The cluster that has taken over from the node's cluster, if the node knows of a takeover.
    pub taken_over_by: Option<String>,
    /// A summary of each shard replica on the node, in shard order. In a sharded cluster, the other
    /// fields describe the root group.
    pub shards: Vec<Self>,
    /// The shard number, if this value is an element of `shards`.
    pub shard: u16,
    /// The shards that must be copied from other nodes before recovery, each with the reason.
    pub missing: Vec<(u16, String)>,
    /// Explains how recovery will handle a shard split that was in progress.
    pub notes: Vec<String>,
}

/// Describes the cluster that a recovery has created.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewCluster {
    /// The ID of the new cluster, in hexadecimal.
    pub cluster: String,
    /// The log index at which the new cluster starts.
    pub index: u64,
    /// The paths at which the old log and snapshots were preserved. A shard's old files are in that
    /// shard's directory.
    pub kept: Vec<PathBuf>,
    /// The addresses of the old cluster's members, which the new cluster will stop. Empty unless
    /// the recovery was a takeover.
    pub stops: Vec<String>,
    /// The number of shards, or 0 if the cluster is unsharded.
    pub shards: u16,
}

/// A progress report from [`look`] or from a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The snapshot is being read. Data in the disk engine's own files is not read in this step.
    Load {
        /// The number of bytes read so far.
        bytes: u64,
        /// The total number of bytes to read.
        of: u64,
    },
    /// Log entries are being applied on top of the snapshot.
    Replay {
        /// The number of entries applied so far.
        entries: u64,
        /// The total number of entries to apply.
        of: u64,
    },
    /// The stored records are being read and verified.
    Check {
        /// The number of records verified so far.
        records: u64,
    },
    /// The new cluster's state is being written.
    Write {
        /// The number of bytes written so far.
        bytes: u64,
    },
}

/// A callback that receives frequent progress reports.
pub type ReportFn<'a> = &'a mut dyn FnMut(Step);

/// The state of one Raft group, loaded from a surviving node's data directory.
struct StoredState {
    identity: Identity,
    machine: StateMachine,
    mark: SnapshotMetadata,
    hard_state: HardState,
    last: (Index, Term),
    in_doubt: bool,
    _lock: Box<dyn DirLock>,
}

fn unusable(error: impl std::fmt::Display) -> RecoverError {
    RecoverError::Unusable(error.to_string())
}

/// Inspects the data directory `dir` without modifying it.
///
/// # Errors
/// Fails if the directory is in use, unreadable or not recoverable.
pub fn look(env: &Env, dir: &Path, report_fn: ReportFn<'_>) -> Result<Survivor, RecoverError> {
    shards::refuse_directory_of_shard(env, dir)?;
    let (unfinished, stored) = stored(env, dir, report_fn)?;
    let survivor = Survivor { unfinished, ..stored.check(report_fn)? };
    // After an interrupted recovery, some shards may already belong to the new cluster.
    if unfinished { Ok(survivor) } else { shards::look(env, dir, (&stored, survivor), report_fn) }
}

/// Creates a new single-node cluster from the data in `dir`.
///
/// # Errors
/// See [`RecoverError`]. You can retry the recovery after an I/O error.
pub async fn recover(
    env: &Env,
    dir: &Path,
    report_fn: ReportFn<'_>,
) -> Result<NewCluster, RecoverError> {
    recover_as(env, dir, Options::default(), report_fn).await
}

/// Recovers like [`recover`]. In addition, the new cluster permanently stops the old cluster as
/// soon as it can reach an old member.
///
/// # Errors
/// See [`RecoverError`]. You can retry after an I/O error. An interrupted [`recover`] is completed
/// without a takeover, in which case [`NewCluster::stops`] is empty.
pub async fn take_over(
    env: &Env,
    dir: &Path,
    report_fn: ReportFn<'_>,
) -> Result<NewCluster, RecoverError> {
    recover_as(env, dir, Options { takes_over: true, ..Options::default() }, report_fn).await
}

/// How [`recover_as`] makes the new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether the new cluster stops the old cluster, as with [`take_over`].
    pub takes_over: bool,
    /// Whether the recovered node uses the disk engine regardless of its previous engine. Only one
    /// shard at a time is then loaded into memory.
    pub to_disk: bool,
}

/// Performs [`recover`] or [`take_over`], as specified by the [`Options`].
///
/// # Errors
/// Fails for the same reasons as [`recover`] and [`take_over`].
pub async fn recover_as(
    env: &Env,
    dir: &Path,
    Options { takes_over, to_disk }: Options,
    report_fn: ReportFn<'_>,
) -> Result<NewCluster, RecoverError> {
    shards::refuse_directory_of_shard(env, dir)?;
    if is_recovering(env, dir)? {
        let (_, lock) = open_identity(env, dir)?;
        let made = finish(env, dir)?;
        drop(lock);
        // Only the new state records whether the interrupted recovery was a takeover.
        let (_, stored) = stored(env, dir, report_fn)?;
        return Ok(NewCluster { stops: stored.stopped_by(stored.identity.cluster), ..made });
    }
    let (_, mut stored) = stored(env, dir, report_fn)?;
    let cluster = ClusterId(env.rng.next_u64() | 1);
    let engine = if to_disk { EngineKind::Disk } else { stored.identity.engine };
    let identity = Identity { cluster, engine, ..stored.identity.clone() };
    let map = shards::prepare(env, dir, (&stored, &identity), report_fn).await?;
    stored.machine.settle_root(&map).map_err(unusable)?;
    let identity = Identity { shards: owners::in_identity(&map), ..identity };
    stored.renew(env, dir, (identity, takes_over), report_fn).await?;
    Ok(NewCluster { stops: stored.stopped_by(cluster), ..finish(env, dir)? })
}

/// Installs the new states. The root group's state is installed last, because the node refuses to
/// start until then.
fn finish(env: &Env, dir: &Path) -> Result<NewCluster, RecoverError> {
    let workshop = dir.join(WORKSHOP);
    let root = Identity::of(read_file(&*env.disk, &workshop.join(FILE))?).map_err(unusable)?;
    let shards = shards::take_places(env, dir, root.cluster)?;
    Ok(NewCluster { shards, ..take_place(env, dir, &workshop)? })
}

fn open_identity(env: &Env, dir: &Path) -> Result<(Identity, Box<dyn DirLock>), RecoverError> {
    if !env.disk.exists(&dir.join(FILE))? {
        return Err(RecoverError::Unusable(format!(
            "{} is not the data directory of a node",
            dir.display()
        )));
    }
    let bytes = read_file(&*env.disk, &dir.join(FILE))?;
    let found = Identity::of(bytes).map_err(unusable)?;
    Ok(identity::open(&*env.disk, &*env.rng, dir, &found.name, found.engine)?)
}

/// Loads the stored state and applies the whole log, through an overlay. Also returns whether an
/// earlier recovery is unfinished.
fn stored(
    env: &Env,
    dir: &Path,
    report_fn: ReportFn<'_>,
) -> Result<(bool, StoredState), RecoverError> {
    let unfinished = is_recovering(env, dir)?;
    let (identity, lock) = open_identity(env, dir)?;
    if identity.node.0 == 0 && identity.lost_node.0 != 0 {
        let what = "this node has no state to recover: it detected damage in its log, moved the \
                    log aside, and was waiting for a new copy of the data from its peers";
        return Err(RecoverError::Unusable(what.to_owned()));
    }
    if identity.node.0 == 0 {
        return Err(RecoverError::NoMember(dir.display().to_string()));
    }
    let above = Env { disk: Arc::new(Overlay::new(Arc::clone(&env.disk))), ..env.clone() };
    let (log, recovered) =
        Log::open(&above, &dir.join("log"), LogConfig::default()).map_err(unusable)?;
    let mut load = |bytes, of| report_fn(Step::Load { bytes, of });
    let kept = stored::newest(&above, dir, identity.engine, &log, &mut load).map_err(unusable)?;
    let Some(SavedState { mark, mut machine, .. }) = kept else {
        return Err(RecoverError::Unusable(format!(
            "{} contains no snapshot or stored engine state",
            dir.display()
        )));
    };
    let mut replayed = |entries, of| report_fn(Step::Replay { entries, of });
    let applied = (mark.index, mark.term);
    let last = stored::replay(&log, &mut machine, applied, Index(u64::MAX - 1), &mut replayed);
    let last = last.map_err(unusable)?;
    let RecoveryReport { groups, .. } = recovered;
    let group = groups.get(&GROUP);
    let stored = StoredState {
        identity,
        machine,
        mark,
        hard_state: group.map(|group| group.hard_state).unwrap_or_default(),
        last,
        in_doubt: group.is_some_and(|group| group.doubt.is_some()),
        _lock: lock,
    };
    Ok((unfinished, stored))
}

impl StoredState {
    /// Verifies every record, so that the operator does not choose a survivor with damaged data.
    fn check(&self, report_fn: ReportFn<'_>) -> Result<Survivor, RecoverError> {
        stored::read_all(&self.machine, &mut |records| report_fn(Step::Check { records }))
            .map_err(unusable)?;
        Ok(self.describe())
    }

    fn describe(&self) -> Survivor {
        let keyspace = self.machine.keyspace();
        let own = self.identity.node;
        let others = self.machine.catalog().members().iter().filter(|(node, _)| *node != own);
        Survivor {
            id: self.identity.name.clone(),
            shard: self.identity.shard,
            cluster: self.identity.cluster.to_string(),
            snapshot: self.mark.index.0,
            commit: self.hard_state.commit.0.max(self.mark.index.0),
            last: self.last.0.0,
            term: self.last.1.0,
            stamp_ms: keyspace.timestamp_ms(),
            keys: keyspace.databases().iter().map(|row| row.keys).sum(),
            others: others
                .map(|(_, member)| (member.name.clone(), member.client_addr.clone()))
                .collect(),
            in_doubt: self.in_doubt,
            taken_over_by: self.identity.taken_over_by.map(|cluster| cluster.to_string()),
            ..Survivor::default()
        }
    }

    /// Returns the index and term at which the new cluster starts.
    fn jump(&self) -> (Index, Term) {
        (Index(self.last.0.0 + JUMP), Term(self.last.1.0.max(self.hard_state.term.0) + 1))
    }

    /// Writes the state as the snapshot `mark`, and an empty log, to the staging directory
    /// `workshop`. `engine` and `shards` are the recovered node's engine and shard count.
    async fn write(
        &self,
        env: &Env,
        workshop: &Path,
        (mark, engine, shards): (&SnapshotMetadata, EngineKind, u16),
        report_fn: ReportFn<'_>,
    ) -> Result<(), RecoverError> {
        clear(env, workshop)?;
        let (view, factory) = (self.machine.keyspace().view(), factory_of(engine));
        let mut written = |bytes| report_fn(Step::Write { bytes });
        new_state::write(env, workshop, &*factory, mark.clone(), view, &mut written)
            .map_err(unusable)?;
        fresh_log::write(env, &workshop.join("log"), mark, shards).await.map_err(unusable)
    }

    /// Makes this node the only member of `identity.cluster`, and writes the result to the staging
    /// directory of `dir`. The node gets that `identity`, with a new member ID and no peers.
    async fn renew(
        &mut self,
        env: &Env,
        dir: &Path,
        (identity, takes_over): (Identity, bool),
        report_fn: ReportFn<'_>,
    ) -> Result<(), RecoverError> {
        let (mark, workshop) = (
            self.begin_anew(identity.cluster, takes_over, env.clock.wall_ms())?,
            dir.join(WORKSHOP),
        );
        self.write(env, &workshop, (&mark, identity.engine, identity.shards), report_fn).await?;
        // Order matters: saving this file commits the recovery. The new states are complete, and
        // will replace the old states even after a crash.
        let identity = Identity {
            node: mark.configuration.voters.first().copied().unwrap_or_default(),
            lost_node: NodeId(0),
            peers: Vec::new(),
            pledge: ClusterId(0),
            removed: false,
            taken_over_by: None,
            ..identity
        };
        Ok(identity.save(&*env.disk, &workshop)?)
    }

    /// Returns the member addresses of the cluster that `cluster` took over most recently.
    fn stopped_by(&self, cluster: ClusterId) -> Vec<String> {
        let newest = self.machine.catalog().taken_over().by(cluster).first();
        newest.map(|old| old.addrs.clone()).unwrap_or_default()
    }

    /// Turns the state into the new cluster's initial state, and returns its snapshot metadata.
    fn begin_anew(
        &mut self,
        cluster: ClusterId,
        takes_over: bool,
        now_ms: u64,
    ) -> Result<SnapshotMetadata, RecoverError> {
        let (index, term) = self.jump();
        let note =
            RecoveryOrigin { cluster: self.identity.cluster, last: self.last, into: cluster };
        let catalog = self.machine.catalog();
        let taken_over = takes_over.then(|| {
            // Include this node's address: the directory may be a copy of a running node's.
            let addrs = catalog.members().iter().map(|(_, member)| member.peer_addr.clone());
            let addrs = addrs.filter(|addr| !addr.is_empty()).collect();
            let old = TakenOverCluster { cluster: self.identity.cluster, at_ms: now_ms, addrs };
            catalog.taken_over().continued(old, cluster)
        });
        // A removed node has no member record. It publishes its addresses once it is the leader.
        let (name, instance) = (self.identity.name.clone(), self.identity.instance);
        let own = (self.identity.node, &Member { name, instance, ..Member::default() });
        let node = self.machine.recover(own, index, note.encode(), taken_over, now_ms);
        let node = node.map_err(unusable)?.ok_or_else(|| {
            unusable("this node is not listed in the cluster membership that it has stored")
        })?;
        Ok(SnapshotMetadata { index, term, configuration: MembershipConfig::of_one(node) })
    }
}

/// The record of its origin that a recovered cluster stores in its state.
struct RecoveryOrigin {
    cluster: ClusterId,
    last: (Index, Term),
    into: ClusterId,
}

impl RecoveryOrigin {
    fn encode(&self) -> Bytes {
        let mut out = vec![1];
        for number in [self.cluster.0, self.last.0.0, self.last.1.0, self.into.0] {
            quorate_consensus::codec::put_varint(&mut out, number);
        }
        out.into()
    }
}

/// Removes the files that an incomplete attempt has left in the staging directory.
fn clear(env: &Env, workshop: &Path) -> Result<(), RecoverError> {
    for name in ["log", "snapshots"] {
        let below = workshop.join(name);
        if !env.disk.exists(&below)? {
            continue;
        }
        for file in env.disk.list(&below)? {
            env.disk.remove(&below.join(file))?;
        }
        env.disk.sync_dir(&below)?;
    }
    let engine = workshop.join(ENGINE_DIR);
    if env.disk.exists(&engine)? {
        factory_of(EngineKind::Disk).clear(&engine).map_err(unusable)?;
    }
    env.disk.create_dir_all(workshop)?;
    Ok(())
}

/// Moves the old state aside and installs the new state. Safe to repeat after a crash, because
/// anything still in the staging directory `workshop` has not been installed yet.
fn take_place(env: &Env, dir: &Path, workshop: &Path) -> Result<NewCluster, RecoverError> {
    let bytes = read_file(&*env.disk, &workshop.join(FILE))?;
    let identity = Identity::of(bytes).map_err(unusable)?;
    let is_converted =
        identity::look(&*env.disk, dir).is_some_and(|it| it.engine != identity.engine);
    // A shard recovered alone keeps its cluster ID, so its new member ID makes the name unique.
    let number = if identity.shard == 0 { String::new() } else { format!("-{}", identity.node) };
    let of_other_engine =
        if identity.engine == EngineKind::Disk { "snapshots" } else { ENGINE_DIR };
    let mut kept = Vec::new();
    for name in ["log", "snapshots", ENGINE_DIR] {
        let (new, place) = (workshop.join(name), dir.join(name));
        let aside = dir.join(format!("{name}{BEFORE}{}{number}", identity.cluster));
        let is_unused = is_converted && name == of_other_engine;
        let is_replaced = env.disk.exists(&new)?;
        if (is_replaced || is_unused) && env.disk.exists(&place)? && !env.disk.exists(&aside)? {
            env.disk.rename(&place, &aside)?;
            env.disk.sync_dir(dir)?;
        }
        if is_replaced {
            env.disk.rename(&new, &place)?;
            env.disk.sync_dir(dir)?;
            env.disk.sync_dir(workshop)?;
        }
        if env.disk.exists(&aside)? {
            kept.push(aside);
        }
    }
    identity.save(&*env.disk, dir)?;
    env.disk.remove(&workshop.join(FILE))?;
    env.disk.sync_dir(workshop)?;
    // The new log is empty, so its purged index is the index of the new state.
    let above = Env { disk: Arc::new(Overlay::new(Arc::clone(&env.disk))), ..env.clone() };
    let (log, _) = Log::open(&above, &dir.join("log"), LogConfig::default()).map_err(unusable)?;
    let index = log.purged(GROUP).0.0;
    Ok(NewCluster {
        cluster: identity.cluster.to_string(),
        index,
        kept,
        stops: Vec::new(),
        shards: 0,
    })
}
