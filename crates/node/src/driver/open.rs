//! Reads and verifies the data directory at startup.
//!
//! The node reads its identity, log and snapshot, and treats any inconsistency between them as
//! corruption. A node with corrupt data gives up its node ID, keeps its name, and asks its peers
//! for a new ID and a copy of the state. If it has no peers, it refuses to start.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use quorate_api::shards::ShardId;
use quorate_consensus::log::{Log, LogConfig, LogError, RecoveryReport};
use quorate_consensus::peers::Inbox;
use quorate_consensus::snapshot::{SnapshotError, SnapshotReader, SnapshotStore};
use quorate_consensus::{Index, NodeId, PossiblyLostEntry, SnapshotMetadata};
use quorate_engine::{Engine, EngineError, EngineKind};
use quorate_env::disk::DirLock;
use quorate_env::{Env, Mono};
use quorate_replica::divergence::{DivergenceVerdict, OUTVOTED};
use quorate_replica::observer::SimulationObserver;
use quorate_replica::snapshots::{self, DiskUsage, RestoredState, SnapshotLoader};
use quorate_replica::{
    ApplyError, Replica, ReplicaInit, StateMachine, WorkerThreads, fit_log, format,
};

use crate::clients::compaction::RevisionAges;
use crate::clients::pubsub::Hub;
use crate::clients::tracking::Tracking;
use crate::clients::watchers::Watchers;
use crate::cluster::events::EventLog;
use crate::cluster::health::Health;
use crate::cluster::membership::Membership;
use crate::cluster::registration::IdentityWriter;
use crate::cluster::requests::AdminRequests;
use crate::cluster::start::start_or_bootstrap;
use crate::cluster::take_over::{self, TakeOverState};
use crate::context::config::{Config, ENGINE_DIR, GROUP, factory_of};
use crate::context::directories;
use crate::context::identity::{self, Identity, IdentityError};
use crate::context::join_status::{JoinStatus, at_first};
use crate::context::local::{LocalNode, RootGroupInfo};
use crate::context::mailbox::Mailbox;
use crate::context::start_error::StartError;
use crate::context::volume::{self, VolumeMonitor};
use crate::driver::Driver;
use crate::driver::directory;
use crate::driver::leader::Leadership;

/// The Raft log and the state machine data found in the data directory.
struct DiskContents {
    log: Log,
    recovered: RecoveryReport,
    restored: Option<RestoredState>,
    /// A snapshot whose header has been read, but whose data has not been loaded yet.
    unread: Option<(SnapshotReader, SnapshotLoader)>,
    volume: DiskUsage,
}

/// A data directory that has been locked and read, which is the slow phase of startup.
pub(crate) struct OpenedDir {
    config: Config,
    identity: Identity,
    lock: Box<dyn DirLock>,
    found: DiskContents,
    store: SnapshotStore,
    verdict: Option<DivergenceVerdict>,
    since: Mono,
    /// The resident memory of the process before any data was loaded.
    resident_bytes: Option<u64>,
}

/// The result of loading a snapshot.
pub(crate) enum LoadedSnapshot {
    Intact(Box<OpenedDir>),
    /// The snapshot is corrupt. The directory has been closed, and the caller must pass this
    /// configuration and description to [`open_directory`].
    Damaged(Box<Config>, String),
}

impl OpenedDir {
    /// Takes the snapshot, if any, that the caller must load before building the node.
    pub(crate) fn take_snapshot(&mut self) -> Option<(SnapshotReader, SnapshotLoader)> {
        self.found.unread.take()
    }

    /// Stores the state loaded from the snapshot, or closes the directory if the snapshot is
    /// corrupt.
    pub(crate) fn with_snapshot(
        mut self,
        restored: Result<RestoredState, SnapshotError>,
    ) -> Result<LoadedSnapshot, StartError> {
        assert!(self.found.restored.is_none(), "a snapshot must not replace a restored state");
        match restored.map_err(|error| snapshot_failed(&error)) {
            Ok(restored) => {
                self.found.restored = Some(restored);
                Ok(LoadedSnapshot::Intact(Box::new(self)))
            }
            Err(ReadError::Corrupt(what)) => {
                Ok(LoadedSnapshot::Damaged(Box::new(self.config), what))
            }
            Err(ReadError::Other(error)) => Err(error),
        }
    }
}

/// Opens the data directory and loads its state, with blocking I/O.
pub(crate) fn read(env: &Env, config: Config) -> Result<OpenedDir, StartError> {
    let mut opened = open_directory(env, config, None)?;
    let Some((mut file, mut loading)) = opened.take_snapshot() else { return Ok(opened) };
    let load = || {
        while let Some(chunk) = file.next_chunk()? {
            loading.feed(&chunk)?;
        }
        loading.finish(&file)
    };
    match opened.with_snapshot(load())? {
        LoadedSnapshot::Intact(opened) => Ok(*opened),
        LoadedSnapshot::Damaged(config, what) => open_directory(env, *config, Some(what)),
    }
}

/// Opens the data directory without loading the snapshot's data. `damage` describes snapshot
/// corruption found by an earlier attempt. If it is set, the data files are moved aside, and no
/// snapshot remains to be loaded.
pub(crate) fn open_directory(
    env: &Env,
    mut config: Config,
    damage: Option<String>,
) -> Result<OpenedDir, StartError> {
    let dir = config.data_dir.clone();
    let (mut identity, lock) =
        identity::open(&*env.disk, &*env.rng, &dir, &config.id, config.cellar.kind())?;
    directories::reconcile_config(&*env.disk, &mut config, &mut identity)?;
    let since = env.clock.now();
    let resident_bytes = env.tasks.usage().map(|it| it.resident_bytes);
    if env.disk.is_in_memory(&dir) {
        tracing::warn!(
            dir = %dir.display(),
            "this directory is in memory: what is written there, acknowledged or not, is lost when \
             the power fails"
        );
    }
    if let Some(why) = directory::interrupted_recovery(env, &dir) {
        return Err(StartError::Usage(why));
    }
    if let Some(by) = identity.taken_over_by {
        return Err(StartError::Usage(take_over::way_out(by)));
    }
    if identity.removed {
        return Err(IdentityError::Removed { dir: dir.display().to_string() }.into());
    }
    let mut verdict = DivergenceVerdict::noted(&*env.disk, &dir)?;
    if identity.node.0 == 0 {
        clear_away(env, &dir, &identity)?;
        clear_engine(env, &config)?;
        DivergenceVerdict::forget(&*env.disk, &dir)?;
        verdict = None;
    }
    let found = match (damage, verdict) {
        (Some(what), _) => Err(ReadError::Corrupt(what)),
        (None, Some(DivergenceVerdict::Outvoted)) if !identity.peers.is_empty() => {
            Err(ReadError::Corrupt(OUTVOTED.to_owned()))
        }
        _ => read_contents(env, &config, &identity),
    };
    let found = match found {
        Ok(found) => found,
        Err(ReadError::Other(error)) => return Err(error),
        Err(ReadError::Corrupt(what)) => {
            set_aside(env, &dir, &mut identity, &what)?;
            DivergenceVerdict::forget(&*env.disk, &dir)?;
            verdict = None;
            read_contents(env, &config, &identity).map_err(|error| match error {
                ReadError::Other(error) => error,
                ReadError::Corrupt(what) => StartError::AloneWithDamage(what),
            })?
        }
    };
    let store = SnapshotStore::open(env.disk.clone(), &dir.join("snapshots"), GROUP)
        .map_err(|error| StartError::Snapshot(error.to_string()))?;
    Ok(OpenedDir { config, identity, lock, found, store, verdict, since, resident_bytes })
}

/// Builds a member from an opened data directory. The member has no peer connections yet.
pub(crate) fn build(
    env: &Env,
    opened: OpenedDir,
    observer: Option<Rc<dyn SimulationObserver>>,
) -> Result<Driver, StartError> {
    let OpenedDir { config, identity, lock, found, store, verdict, since, resident_bytes } = opened;
    let mut driver = assemble(env, config, (identity, lock), found, store, verdict)?;
    driver.local.started_at = since;
    let Identity { origin, shard, .. } = driver.local.identity;
    driver.replica.fork_into(origin.map(|_| ShardId(shard)));
    driver.replica.set_resident_bytes_at_start(resident_bytes);
    if let Some(why) = format::mismatch(driver.replica.format(), driver.local.config.formats) {
        return Err(StartError::Format(why));
    }
    if let Some(observer) = observer {
        driver.replica.observe(observer);
    }
    driver.membership.doubt_departures(&driver.replica, driver.replica.found_term());
    start_or_bootstrap(&mut driver.local, &mut driver.replica, &mut driver.membership.addresses)?;
    driver.registration.follow_layout(&mut driver.local, &driver.replica);
    driver.replica.await_learners(true);
    driver.health.split_brain.begin(&driver.local, &mut driver.replica);
    Ok(driver)
}

/// A failure to read the data directory. Only corruption causes the data files to be moved aside.
enum ReadError {
    Corrupt(String),
    Other(StartError),
}

fn read_contents(
    env: &Env,
    config: &Config,
    identity: &Identity,
) -> Result<DiskContents, ReadError> {
    let dir = &config.data_dir;
    let exists =
        |path: &Path| env.disk.exists(path).map_err(|error| ReadError::Other(error.into()));
    let log = dir.join("log");
    let manifest = dir.join("log").join("manifest");
    if identity.node.0 != 0 && !exists(&manifest)? {
        let gone =
            if env.disk.list(&log).is_ok_and(|files| !files.is_empty()) { manifest } else { log };
        return Err(ReadError::Corrupt(format!("{} is missing", gone.display())));
    }
    let segment_bytes = config.segment_bytes;
    let share = config.share;
    let settings = LogConfig { segment_bytes, share, ..LogConfig::default() };
    let volume =
        volume::measure(&*env.disk, dir).map_err(|error| ReadError::Other(error.into()))?;
    let volume = DiskUsage { free: volume.free / u64::from(share.members()), ..volume };
    let settings = LogConfig {
        reserve_bytes: settings.reserve_bytes.min(config.segment_bytes / 8),
        ..settings
    };
    let unreadable =
        |error: SnapshotError| ReadError::Other(StartError::Snapshot(error.to_string()));
    let store =
        SnapshotStore::open(env.disk.clone(), &dir.join("snapshots"), GROUP).map_err(unreadable)?;
    let (mut log, recovered) = open_log(env, config, identity, settings).map_err(|error| {
        if error.is_damage() {
            ReadError::Corrupt(error.to_string())
        } else {
            ReadError::Other(error.into())
        }
    })?;
    log.keep_within(volume.bytes());
    for cut in &recovered.cuts {
        tracing::info!(
            file = %cut.file.display(), offset = cut.offset, reason = ?cut.reason,
            "end of the log"
        );
    }
    let mut restored = None;
    let mut unread = None;
    if config.cellar.kind() == EngineKind::Disk {
        restored = find_state(config, &log)?;
    } else if let Some(index) = store.newest().map_err(unreadable)? {
        let path = store.path(index);
        let file = store.reader(&path).map_err(|error| snapshot_failed(&error))?;
        let engine = config.cellar.fresh(&dir.join(ENGINE_DIR));
        unread = Some((
            file,
            SnapshotLoader::new(&path, engine.map_err(|error| engine_failed(&error))?),
        ));
    }
    let restored_mark = restored.as_ref().map(|state| &state.mark);
    let snapshot_mark = unread.as_ref().map(|(file, _)| file.mark());
    let have = restored_mark.or(snapshot_mark).map_or(Index(0), |mark| mark.index);
    let (purged, _) = log.purged(GROUP);
    if have < purged {
        return Err(ReadError::Corrupt(format!(
            "the log begins after entry {purged}, but the newest saved state ends at entry {have}, \
             so the entries in between are missing"
        )));
    }
    Ok(DiskContents { log, recovered, restored, unread, volume })
}

/// Opens the log, while a disk engine opens in the background.
fn open_log(
    env: &Env,
    config: &Config,
    identity: &Identity,
    settings: LogConfig,
) -> Result<(Log, RecoveryReport), LogError> {
    let engine = config.data_dir.join(ENGINE_DIR);
    let opens_in_background = identity.node.0 != 0 && config.cellar.kind() == EngineKind::Disk;
    if opens_in_background {
        config.cellar.open_ahead(&engine);
    }
    let opened = Log::open(env, &config.data_dir.join("log"), settings);
    if opened.is_err() && opens_in_background {
        // Wait for the engine to open, and close it: its files may be moved aside next. Its errors
        // can be ignored here, because they will be found again.
        drop(config.cellar.open(&engine));
    }
    opened
}

fn snapshot_failed(error: &SnapshotError) -> ReadError {
    match error {
        SnapshotError::Damage { .. } => ReadError::Corrupt(error.to_string()),
        // An unsupported version or a possibly transient I/O error does not mean that the data is
        // corrupt.
        SnapshotError::Io { .. } | SnapshotError::Version { .. } => {
            ReadError::Other(StartError::Snapshot(error.to_string()))
        }
    }
}

fn engine_failed(error: &EngineError) -> ReadError {
    match error {
        EngineError::Damage(_) => ReadError::Corrupt(error.to_string()),
        EngineError::Io(_) | EngineError::Deferred(_) => {
            ReadError::Other(StartError::Snapshot(error.to_string()))
        }
    }
}

/// Opens the disk engine, and returns its persisted state, if any.
fn find_state(config: &Config, log: &Log) -> Result<Option<RestoredState>, ReadError> {
    let opened = config
        .cellar
        .open(&config.data_dir.join(ENGINE_DIR))
        .map_err(|error| engine_failed(&error))?;
    opened.map(|engine| stand(engine, log)).transpose().map_err(|error| engine_failed(&error))
}

/// Restores the state that a disk engine has persisted, and determines its index and term in `log`.
///
/// # Errors
/// The engine failed, or its state is inconsistent with the log, which is reported as corruption.
pub fn stand(engine: Box<dyn Engine>, log: &Log) -> Result<RestoredState, EngineError> {
    let sealed = snapshots::place_of(engine.note()).map_err(|_| {
        EngineError::Damage("the log position stored with the data is malformed".to_owned())
    })?;
    let machine = StateMachine::open(engine).map_err(|error| match error {
        ApplyError::Engine(error) => error,
        error => EngineError::Damage(error.to_string()),
    })?;
    let index = machine.applied();
    // Right after a snapshot was installed, the log may not have been reset yet.
    let installed = (sealed.0 == index).then_some(sealed.1);
    let (purged, purged_term) = log.purged(GROUP);
    let known = log.term(GROUP, index).or_else(|| (purged == index).then_some(purged_term));
    let Some(term) = installed.or(known) else {
        let last = log.last_index(GROUP);
        return Err(EngineError::Damage(format!(
            "the engine has applied entry {index}, but the log only contains the entries after \
             {purged} up to {last}"
        )));
    };
    let mark = SnapshotMetadata { index, term, configuration: machine.configuration().clone() };
    Ok(RestoredState { mark, keyspace: machine.into_keyspace(), bytes: 0 })
}

/// Moves corrupt data files aside for investigation. The node gives up its node ID, because it may
/// have lost entries that it acknowledged under that ID.
fn set_aside(env: &Env, dir: &Path, identity: &mut Identity, what: &str) -> Result<(), StartError> {
    if identity.peers.is_empty() {
        return Err(StartError::AloneWithDamage(what.to_owned()));
    }
    tracing::error!(
        what,
        "damage found; this node gives up its vote and fetches its state from its peers"
    );
    // Order matters: save the identity before moving the files. A crash then leaves a node without
    // an ID, rather than a member with an empty log.
    if identity.node.0 != 0 {
        identity.lost_node = identity.node;
        identity.node = NodeId(0);
    }
    identity.save(&*env.disk, dir)?;
    move_aside(env, dir, identity)
}

/// Returns the path to which the corrupt subdirectory `name` is moved. The path is unique, because
/// node IDs are never reused.
fn quarantine_path(dir: &Path, name: &str, identity: &Identity) -> PathBuf {
    let mark = identity.cluster.0.wrapping_add(identity.lost_node.0);
    dir.join(format!("{name}.damaged-{mark:016x}"))
}

fn move_aside(env: &Env, dir: &Path, identity: &Identity) -> Result<(), StartError> {
    // Order matters: the log comes last, because it marks the move as complete.
    for name in [ENGINE_DIR, "snapshots", "log"] {
        let from = dir.join(name);
        let mut to = quarantine_path(dir, name, identity);
        if env.disk.exists(&to)? {
            to.as_mut_os_string().push(format!("-{:016x}", env.rng.next_u64()));
        }
        if env.disk.exists(&from)? {
            env.disk.rename(&from, &to)?;
        }
    }
    let log = quarantine_path(dir, "log", identity);
    if !env.disk.exists(&log)? {
        env.disk.create_dir_all(&log)?;
    }
    env.disk.sync_dir(dir)?;
    Ok(())
}

/// Clears the log and snapshots of a node that has no node ID, and therefore must have no state. A
/// crash can leave such files during a bootstrap, or while corrupt files are being moved aside.
///
/// # Errors
/// A disk operation failed.
pub fn clear_away(env: &Env, dir: &Path, identity: &Identity) -> Result<(), StartError> {
    if identity.lost_node.0 != 0 && !env.disk.exists(&quarantine_path(dir, "log", identity))? {
        return move_aside(env, dir, identity);
    }
    for name in ["snapshots", "log"] {
        let below = dir.join(name);
        if !env.disk.exists(&below)? {
            continue;
        }
        for file in env.disk.list(&below)? {
            env.disk.remove(&below.join(file))?;
        }
        env.disk.sync_dir(&below)?;
    }
    Ok(())
}

/// Deletes leftover storage engine files of a node that has no node ID. See also [`clear_away`].
///
/// # Errors
/// A disk operation failed.
pub fn clear_engine(env: &Env, config: &Config) -> Result<(), StartError> {
    let engine = config.data_dir.join(ENGINE_DIR);
    if env.disk.exists(&engine)? {
        // A node that has never been a member may have been started with the other engine before.
        let cleared = if config.keeps_on_disk() {
            config.cellar.clear(&engine)
        } else {
            factory_of(EngineKind::Disk).clear(&engine)
        };
        cleared.map_err(|error| StartError::Snapshot(error.to_string()))?;
    }
    Ok(())
}

/// Returns the restored state machine and its log position, or an empty state machine if nothing
/// was restored.
fn machine(
    config: &Config,
    restored: Option<RestoredState>,
) -> Result<(StateMachine, Option<SnapshotMetadata>), StartError> {
    let failed = |error: ApplyError| StartError::Snapshot(error.to_string());
    if let Some(RestoredState { mark, keyspace, .. }) = restored {
        return Ok((StateMachine::of(keyspace).map_err(failed)?, Some(mark)));
    }
    let engine = config.cellar.fresh(&config.data_dir.join(ENGINE_DIR));
    let engine = engine.map_err(|error| StartError::Snapshot(error.to_string()))?;
    Ok((StateMachine::open(engine).map_err(failed)?, None))
}

/// Creates the node's health monitors, and passes their initial settings to `replica`.
fn start_health(config: &Config, replica: &mut Replica) -> Health {
    let mut health = Health::default();
    health.archive.set_schedule(config.backups.as_ref(), replica);
    health.gossip.update_replica(replica);
    health
}

fn assemble(
    env: &Env,
    config: Config,
    (identity, lock): (Identity, Box<dyn DirLock>),
    found: DiskContents,
    store: SnapshotStore,
    verdict: Option<DivergenceVerdict>,
) -> Result<Driver, StartError> {
    let DiskContents { mut log, recovered, restored, unread, volume } = found;
    assert!(unread.is_none(), "an empty state in place of the snapshot would lose its keys");
    let snapshot_bytes = restored.as_ref().map_or(0, |restored| restored.bytes);
    let (machine, mark) = machine(&config, restored)?;
    if let Some(mark) = &mark {
        fit_log(&mut log, GROUP, mark).map_err(|error| StartError::Snapshot(error.to_string()))?;
    }
    let recovered = recovered.groups.get(&GROUP);
    let doubt = recovered.and_then(|group| group.doubt);
    let (mailbox, channels) = (Mailbox::default(), Hub::start(env, &config.buffers, identity.node));
    let log = Rc::new(RefCell::new(log));
    let start = ReplicaInit {
        id: GROUP,
        settings: config.replica_settings(),
        cluster: identity.cluster,
        node: identity.node,
        name: identity.name.clone(),
        waits_for: at_first(&config),
        listeners: Rc::new(channels.clone()),
        log: Rc::clone(&log),
        lanes: Rc::new(WorkerThreads::start(&*env.tasks, machine.keyspace().engine())),
        hard_state: recovered.map(|group| group.hard_state).unwrap_or_default(),
        doubt: doubt.map(|doubt| PossiblyLostEntry { index: doubt.index, term: doubt.term }),
        machine,
        mark,
        store,
        snapshot_bytes,
        volume,
        verdict,
    };
    let mut replica = Replica::new(env, start, mailbox.replica_jobs());
    replica.set_tap(config.tap.clone());
    let mut health = start_health(&config, &mut replica);
    let epoch = env.rng.next_u64() & !0xffff_ffff;
    replica.number_from(epoch);
    let watchers = Watchers::new(&config);
    let local = LocalNode {
        identity_changed: tokio::sync::watch::Sender::new(()),
        env: env.clone(),
        lacks_permit: config.bootstrap_needs_permit,
        config,
        identity,
        join_status: JoinStatus::default(),
        started_at: env.clock.now(),
        backup_age: quorate_api::backup::BackupAge::default(),
        of_root: RootGroupInfo::default(),
        _lock: lock,
    };
    health.cross_slot_file.load(&local, &replica);
    Ok(Driver {
        inbox: Inbox::new(local.config.share),
        local,
        replica,
        registration: IdentityWriter::new(&*env.tasks, mailbox.sender()),
        volume: VolumeMonitor::new(log, &*env.tasks, mailbox.sender()),
        mailbox,
        backup_lane: None,
        backed_up_ms: None,
        exports: std::sync::Arc::default(),
        membership: Membership::new(channels.clone()),
        requests: AdminRequests::new(epoch),
        take_over: TakeOverState::default(),
        health,
        events: EventLog::new(epoch),
        channels,
        tracking: Tracking::default(),
        watchers,
        history: RevisionAges::default(),
        leadership: Leadership::default(),
    })
}
