//! Describes the data directory of a stopped node for an operator. The directory is opened with the
//! normal startup code through an in-memory overlay, so startup repairs never reach the disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::AdminReply;
use quorate_api::shards::ShardId;
use quorate_consensus::log::{Log, LogConfig, RecoveryReport};
use quorate_consensus::{Index, Term};
use quorate_engine::{EngineKind, MemoryEngine};
use quorate_env::Env;
use quorate_env::disk::DirLock;
use quorate_env::overlay::Overlay;
use quorate_node::directory::{GROUP, StateMachine, describe};
use quorate_node::identity::{self, Identity};
use quorate_node::shards::shards_in;

use crate::stored::{self, SavedState};

/// The reason why a data directory cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The directory is not a node's data directory.
    #[error("{0} is not the data directory of a node")]
    Nobody(String),
    /// A running process has locked the directory.
    #[error("{0} is in use by a running node; stop the node, or query it with `quorate status`")]
    InUse(String),
    /// The directory is unreadable or damaged.
    #[error("{0}")]
    Unreadable(String),
}

fn unreadable(error: impl std::fmt::Display) -> InspectError {
    InspectError::Unreadable(error.to_string())
}

/// The identity of the node that owns a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryOwner {
    /// The node's name.
    pub id: String,
    /// The node's member ID, or 0 if the node has not joined a cluster.
    pub node: u64,
    /// The cluster ID, in hexadecimal.
    pub cluster: String,
    /// For a root group's directory, the shards that have a subdirectory in it.
    pub shards: Vec<ShardId>,
    /// The shard number, if this is a shard's directory.
    pub shard: u16,
    /// True if the node knows that it was removed, or that its cluster was taken over.
    pub removed: bool,
}

impl DirectoryOwner {
    fn of(env: &Env, dir: &Path, identity: Identity) -> Result<Self, InspectError> {
        let (removed, shards) = (identity.has_ended(), shards_in(&*env.disk, dir));
        let (Identity { name, node, cluster, shard, .. }, shards) =
            (identity, shards.map_err(unreadable)?);
        Ok(Self { id: name, node: node.0, cluster: cluster.to_string(), shards, shard, removed })
    }
}

/// A member, as listed in the stored state's member table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member ID.
    pub node: u64,
    /// The member's name.
    pub id: String,
    /// The member's address for peers.
    pub peer_addr: String,
    /// The member's address for clients.
    pub client_addr: String,
    /// True if the member is a voter.
    pub voter: bool,
}

/// A summary of a node's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    /// The node that owns the log.
    pub owner: DirectoryOwner,
    /// The number of segment files.
    pub segments: u64,
    /// The total size of the segments in bytes.
    pub bytes: u64,
    /// The current term.
    pub term: u64,
    /// The member that the node voted for in the current term, or 0 if it has not voted.
    pub vote: u64,
    /// The highest index that the node knows to be committed.
    pub commit: u64,
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The file, offset and reason of each truncation that log recovery would perform.
    pub cuts: Vec<(PathBuf, u64, String)>,
    /// Set if the end of the log may have been lost. Until its log reaches this index, the node
    /// votes only for other members.
    pub in_doubt: Option<u64>,
    /// The index, term, kind and content of each requested entry.
    pub entries: Vec<(u64, u64, &'static str, String)>,
}

/// A summary of a node's newest snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// The node that owns the snapshot.
    pub owner: DirectoryOwner,
    /// The snapshot file, or the disk engine's directory.
    pub file: PathBuf,
    /// The size on disk in bytes.
    pub bytes: u64,
    /// The index of the last entry that the snapshot includes.
    pub index: u64,
    /// The term of the last entry that the snapshot includes.
    pub term: u64,
    /// The number of records.
    pub records: u64,
    /// The number of keys in all databases.
    pub keys: u64,
    /// The members as of the snapshot's index.
    pub members: Vec<Member>,
}

/// A summary of a node's state after its committed entries have been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineSummary {
    /// The node that owns the state.
    pub owner: DirectoryOwner,
    /// The name of the node's storage engine.
    pub engine: &'static str,
    /// The last index included in the snapshot or disk engine from which the state was loaded.
    pub snapshot: u64,
    /// The index of the last applied entry, which is the commit index stored in the log.
    pub applied: u64,
    /// The leader's timestamp at the last applied entry, in Unix milliseconds.
    pub timestamp_ms: u64,
    /// The state's digest at the last applied entry. Members compare their digests.
    pub digest: u64,
    /// Records of all kinds.
    pub records: u64,
    /// True when `records` and `payload_bytes` are estimates.
    pub estimated: bool,
    /// The total size of the records in bytes.
    pub payload_bytes: u64,
    /// For each non-empty database: its number, its key count, and the count of keys with an
    /// expiry.
    pub databases: Vec<(u8, u64, u64)>,
    /// The members.
    pub members: Vec<Member>,
}

/// A data directory that stays locked against other processes until this value is dropped.
struct LockedDirectory {
    env: Env,
    owner: DirectoryOwner,
    engine: EngineKind,
    _lock: Box<dyn DirLock>,
}

fn hold(env: &Env, dir: &Path) -> Result<LockedDirectory, InspectError> {
    let text = || dir.display().to_string();
    if !identity::is_there(&*env.disk, dir).map_err(unreadable)? {
        return Err(InspectError::Nobody(text()));
    }
    let env = Env { disk: Arc::new(Overlay::new(Arc::clone(&env.disk))), ..env.clone() };
    let lock = env.disk.lock(&dir.join(identity::LOCK)).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => InspectError::InUse(text()),
        _ => unreadable(format!("{}: {error}", text())),
    })?;
    let identity = look(&env, dir)?;
    let (engine, owner) = (identity.engine, DirectoryOwner::of(&env, dir, identity)?);
    Ok(LockedDirectory { engine, owner, env, _lock: lock })
}

fn look(env: &Env, dir: &Path) -> Result<Identity, InspectError> {
    let damaged = || unreadable(format!("{}/identity is damaged", dir.display()));
    identity::look(&*env.disk, dir).ok_or_else(damaged)
}

/// Returns the owner of `dir`, even while that node is running, or `None` if `dir` is not a node's
/// data directory.
///
/// # Errors
/// The directory is unreadable or damaged.
pub fn owner(env: &Env, dir: &Path) -> Result<Option<DirectoryOwner>, InspectError> {
    if !identity::is_there(&*env.disk, dir).map_err(unreadable)? {
        return Ok(None);
    }
    DirectoryOwner::of(env, dir, look(env, dir)?).map(Some)
}

impl LockedDirectory {
    fn log(&self, dir: &Path) -> Result<(Log, RecoveryReport), InspectError> {
        Log::open(&self.env, &dir.join("log"), LogConfig::default()).map_err(unreadable)
    }

    fn newest(&self, dir: &Path, log: &Log) -> Result<Option<SavedState>, InspectError> {
        stored::newest(&self.env, dir, self.engine, log, &mut stored::untold).map_err(unreadable)
    }
}

fn members(machine: &StateMachine) -> Vec<Member> {
    let configuration = machine.configuration();
    let all = machine.catalog().members().iter();
    all.map(|(node, member)| Member {
        node: node.0,
        id: member.name.clone(),
        peer_addr: member.peer_addr.clone(),
        client_addr: member.client_addr.clone(),
        voter: configuration.is_voter(node),
    })
    .collect()
}

/// Summarizes the log, and includes `count` entries starting at `from`, or else the last entries.
///
/// # Errors
/// [`InspectError`].
pub fn log(
    env: &Env,
    dir: &Path,
    from: Option<u64>,
    count: u64,
) -> Result<LogSummary, InspectError> {
    let held = hold(env, dir)?;
    let (log, recovered) = held.log(dir)?;
    let group = recovered.groups.get(&GROUP);
    let hard_state = group.map(|group| group.hard_state).unwrap_or_default();
    let (first, last) = (log.first_index(GROUP), log.last_index(GROUP));
    let from = from.unwrap_or_else(|| (last.0 + 1).saturating_sub(count)).max(first.0);
    let mut entries = Vec::new();
    let to = Index(from.saturating_add(count).min(last.0 + 1));
    let shown = stored::each_entry(&log, Index(from), to, |entry| {
        if let AdminReply::LogEntry { index, term, kind, data } = describe(&entry) {
            entries.push((index, term, kind, data));
        }
        Ok(())
    });
    shown.map_err(unreadable)?;
    let stats = log.stats();
    let cuts = recovered.cuts.iter();
    Ok(LogSummary {
        owner: held.owner,
        segments: stats.segments,
        bytes: stats.bytes,
        term: hard_state.term.0,
        vote: hard_state.vote.0,
        commit: hard_state.commit.0,
        first: first.0,
        last: last.0,
        cuts: cuts.map(|cut| (cut.file.clone(), cut.offset, format!("{:?}", cut.reason))).collect(),
        in_doubt: group.and_then(|group| group.doubt).map(|doubt| doubt.index.0),
        entries,
    })
}

/// Verifies and summarizes the newest snapshot, or the disk engine's durable state. Returns `None`
/// if there is neither.
///
/// # Errors
/// [`InspectError`].
pub fn snapshot(env: &Env, dir: &Path) -> Result<Option<SnapshotSummary>, InspectError> {
    let held = hold(env, dir)?;
    let (log, _) = held.log(dir)?;
    let Some(SavedState { path, mark, machine }) = held.newest(dir, &log)? else { return Ok(None) };
    let keyspace = machine.keyspace();
    let bytes = if held.engine == EngineKind::Disk {
        keyspace.engine().stats().disk_bytes
    } else {
        let opened = held.env.disk.open(&path, quorate_env::OpenMode::Read).map_err(unreadable)?;
        opened.len().map_err(unreadable)?
    };
    Ok(Some(SnapshotSummary {
        owner: held.owner,
        file: path,
        bytes,
        index: mark.index.0,
        term: mark.term.0,
        records: stored::read_all(&machine, &mut |_| ()).map_err(unreadable)?,
        keys: keyspace.databases().iter().map(|row| row.keys).sum(),
        members: members(&machine),
    }))
}

/// Summarizes the state that results from applying the committed log entries to the stored state.
///
/// # Errors
/// [`InspectError`].
pub fn engine(env: &Env, dir: &Path) -> Result<EngineSummary, InspectError> {
    let held = hold(env, dir)?;
    let (log, recovered) = held.log(dir)?;
    let (mut machine, kept) = match held.newest(dir, &log)? {
        Some(kept) => (kept.machine, (kept.mark.index, kept.mark.term)),
        None => {
            let empty = StateMachine::open(Box::new(MemoryEngine::new())).map_err(unreadable)?;
            (empty, (Index(0), Term(0)))
        }
    };
    let commit = recovered.groups.get(&GROUP).map_or(Index(0), |group| group.hard_state.commit);
    stored::replay(&log, &mut machine, kept, commit, &mut stored::untold).map_err(unreadable)?;
    let keyspace = machine.keyspace();
    let stats = keyspace.engine().stats();
    let rows = keyspace.databases();
    Ok(EngineSummary {
        owner: held.owner,
        engine: held.engine.name(),
        snapshot: kept.0.0,
        applied: keyspace.applied(),
        timestamp_ms: keyspace.timestamp_ms(),
        digest: keyspace.digest(),
        records: stats.records,
        estimated: stats.estimated,
        payload_bytes: stats.payload_bytes,
        databases: rows
            .iter()
            .filter(|row| row.keys > 0)
            .map(|row| (row.db, row.keys, row.expiring))
            .collect(),
        members: members(&machine),
    })
}
