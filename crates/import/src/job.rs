//! Runs the stages of an import: source inspection, copy, cut-over and comparison. After a failure,
//! this module cleans up and tells the operator how to continue.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::sync_channel;
use std::time::Instant;

use quorate_api::limits::DATABASES;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::say;

use super::blocks::BlockBuilder;
use super::board::{ImportState, SourceShard, locked};
use super::chains::{Checkpoint, Checkpoints};
use super::compare::KeyComparer;
use super::differences;
use super::files::{self, FileSource};
use super::lag;
use super::obstacles::{self, NO_REPLAY, RESTART};
use super::options::{Options, SourceLocation};
use super::pause;
use super::record::{Position, ProgressRecord};
use super::replica::ReplicaSource;
use super::report::{ImportSummary, Report, mib};
use super::routes::{Route, Routes};
use super::scan::ScanSource;
use super::sink::{self, WAY_OUT};
use super::source::Source;
use super::spool;
use super::survey::SourceStats;
use super::target::{SPLIT_MEANWHILE, StoredStatus, TargetClient};
use super::users::UserPlan;
use super::writer::Writer;

/// The maximum number of blocks queued for a writer.
const QUEUED_MAX: usize = 4;
/// The maximum length of a failure reason in the import record, in characters.
const REASON_CHARS_MAX: usize = 500;
/// The reason why the import can't resume, which is stored before the final step. That step
/// re-enables key expiry, and an import can't resume once some shards expire keys.
const ONLY_ITS_END: &str =
    "all keys were copied and compared, and only the final step was interrupted";

pub(crate) fn now_ms() -> u64 {
    quorate::env::real::env().clock.wall_ms()
}

/// Returns a random step number that no other process uses. It leaves room for later steps within a
/// signed integer.
pub(crate) fn random_step() -> u64 {
    (quorate::env::real::env().rng.next_u64() >> 2) + 1
}

fn spool_of(options: &Options, run: u64) -> PathBuf {
    options.spool_dir.join(format!("quorate-import-{run:016x}"))
}

/// Runs the import or, with `--check`, only the inspection.
pub(crate) fn run(options: &Options, import_state: &Arc<ImportState>) -> Outcome<Report> {
    let mut target = TargetClient::open(&options.cluster, &options.addrs)?;
    let (mut report, mut users) = (Report::default(), UserPlan::default());
    if let Some(chosen) = &options.users {
        users = UserPlan::plan((options, chosen), &mut target, &mut report.source_stats)?;
        (report.users, report.is_without_keys) = (Some(users.count), chosen.are_alone);
        if report.has_problems() && !options.checks {
            let problems = report.source_stats.problems.lines();
            return Err(StepError::Failed(format!("these users can't be copied:{problems}")));
        }
    }
    if !report.is_without_keys {
        keys(options, import_state, (&mut target, &users), &mut report)?;
    } else if !options.checks {
        users.write(&mut target)?;
    }
    if report.source_stats.has_producers || options.selection.has_producers.load(SeqCst) {
        let note = "Quorate does not support XADD IDMP, so the idempotency IDs stored in streams \
                    are not copied";
        report.source_stats.notes.insert(0, note.to_owned());
    }
    Ok(report)
}

fn open<'a>(
    options: &'a Options,
    import_state: &'a Arc<ImportState>,
    run: u64,
    (routes, is_shared): (&Arc<Routes>, bool),
) -> Outcome<Box<dyn Source + 'a>> {
    let source: Box<dyn Source> = match &options.source {
        SourceLocation::Files(path) => {
            Box::new(FileSource::open(path, import_state, &options.selection, Arc::clone(routes))?)
        }
        SourceLocation::Server(server) if options.scans => {
            Box::new(ScanSource::open(server, options, import_state)?)
        }
        SourceLocation::Server(server) => Box::new(ReplicaSource::open(
            server,
            options,
            import_state,
            &spool_of(options, run),
            (routes, is_shared),
        )?),
    };
    if let (SourceLocation::Server(server), true) = (&options.source, options.follows) {
        let copies_again = !options.scans && !source.holds_expiry();
        pause::check_rights(server, options.compared_max > 0 || is_shared || copies_again)?;
    }
    Ok(source)
}

/// Imports or checks the keys. `users` are written only after all checks have passed.
fn keys(
    options: &Options,
    import_state: &Arc<ImportState>,
    (target, users): (&mut TargetClient, &UserPlan),
    report: &mut Report,
) -> Outcome<()> {
    target.find_routes()?;
    let (started, status, selection) = (Instant::now(), target.status()?, &options.selection);
    let routes = Arc::clone(locked(&import_state.routes).insert(target.routes()));
    let resumed = status.record.clone().filter(|_| !options.restarts && !options.checks);
    let run = resumed.as_ref().map_or_else(random_step, |record| record.run);
    let is_shared = match resumed {
        Some(_) => !status.holds_expiry,
        None => {
            *locked(&import_state.spool) = Some(spool_of(options, run));
            obstacles::is_shared(options, target, &status)?
        }
    };
    let (mut source, source_stats) =
        (open(options, import_state, run, (&routes, is_shared))?, &mut report.source_stats);
    let identity = source.identity() + &selection.identity();
    refuse(options, source_stats, obstacles::in_cluster(options, target, &status, &identity)?)?;
    differences::report(source.servers(), options, target, source_stats)?;
    let (mapping, merges) = (selection.mapping.clone(), selection.merges);
    let layout = routes.layout();
    let fresh = ProgressRecord {
        run,
        source: identity,
        mapping,
        merges,
        layout,
        ..ProgressRecord::default()
    };
    let mut checkpoints = None;
    if resumed.is_some() {
        let root = take_over((options, import_state), target, (run, &status), &*source)?;
        let checkpoints = checkpoints.insert(Checkpoints::of(target, root, status.holds_expiry)?);
        checkpoints.complete_root(&routes, source.shards());
        source.prepare(&checkpoints.at(routes.root()).record, source_stats)?;
    } else {
        prepare(options, (target, &status, is_shared), (&mut *source, &fresh), source_stats)?;
    }
    report.skipped = selection.count.swap(0, SeqCst);
    report.free_bytes = judge_memory(target, source_stats, options, resumed.is_some())?;
    if options.checks {
        spool::remove(import_state);
        return Ok(());
    } else if source_stats.problems.count > 0 {
        let problems = source_stats.problems.lines();
        return Err(StepError::Failed(format!(
            "the following data can't be imported; {WAY_OUT}:{problems}"
        )));
    }
    users.write(target)?;
    let checkpoints = match checkpoints {
        Some(checkpoints) => checkpoints,
        None => begin((options, import_state), target, &status, fresh, source.holds_expiry())?,
    };
    let (checkpoints, notes) = copy(options, import_state, &*source, target, checkpoints)?;
    report.skipped = report.skipped.max(selection.count.load(SeqCst));

    let mut comparison = KeyComparer::new(target.another(), selection, options.compared_max);
    source.compare(source_stats, &mut comparison)?;
    let compared = comparison.finish(&mut source_stats.notes)?;
    let keys = target.sizes(&selection.mapping, None)?.values().sum();
    finish(target, checkpoints)?;
    spool::remove(import_state);
    lag::repair(options, target, source_stats);
    if keys == 0 && !selection.mapping.is_whole() {
        let flags = selection.mapping.flags().join(" ");
        source_stats.notes.push(format!("the source has no keys selected by {flags}"));
    }
    source_stats.notes.extend(notes);
    let paused = import_state.paused_at.get().map(Instant::elapsed);
    report.copied = Some(ImportSummary { keys, compared, took: started.elapsed(), paused });
    Ok(())
}

/// Takes over the unfinished import `run` in the root group, so that this process writes the
/// import's next steps.
fn take_over(
    (options, import_state): (&Options, &ImportState),
    target: &mut TargetClient,
    (run, status): (u64, &StoredStatus),
    source: &dyn Source,
) -> Outcome<Checkpoint> {
    say("resuming the unfinished import");
    let routes = target.routes();
    let root = Checkpoint::take_over(target, routes.root(), run, |_| ())?;
    *locked(&import_state.run) = Some(run);
    *locked(&import_state.spool) = Some(spool_of(options, run));
    routes.check_layout(&root.record)?;
    let is_server = matches!(options.source, SourceLocation::Server(_));
    if routes.has_shards() && is_server && status.holds_expiry && !source.holds_expiry() {
        let why = "the cluster became sharded during the import, and can no longer replay this \
                 source's commands";
        return Err(StepError::Spoiled(why.to_owned()));
    }
    Ok(root)
}

/// Fails the import if `why` holds a reason. With `--check`, records the problem and continues.
fn refuse(options: &Options, source_stats: &mut SourceStats, why: Option<String>) -> Outcome<()> {
    match why {
        Some(why) if options.checks => source_stats.problems.add(why),
        Some(why) => return Err(StepError::Failed(why)),
        None => {}
    }
    Ok(())
}

/// Prepares a new import, and checks the cluster's existing keys and function libraries.
fn prepare(
    options: &Options,
    (target, status, is_shared): (&mut TargetClient, &StoredStatus, bool),
    (source, record): (&mut dyn Source, &ProgressRecord),
    source_stats: &mut SourceStats,
) -> Outcome<()> {
    let mut keys = obstacles::in_place(options, target, status)?;
    // The advice differs for a file with commands, which is known only after reading the file.
    let may_have_commands = match &options.source {
        SourceLocation::Files(path) => path.extension().is_none_or(|it| it != "rdb"),
        SourceLocation::Server(_) => false,
    };
    if !may_have_commands {
        refuse(options, source_stats, keys.take())?;
    }
    source.prepare(record, source_stats)?;
    if source.holds_expiry() && is_shared {
        let who = if options.selection.merges {
            "--merge"
        } else {
            "the cluster has keys, and an import"
        };
        keys = Some(format!("{who} {NO_REPLAY}"));
    }
    refuse(options, source_stats, keys)?;
    if status.record.is_none() {
        let listed = target.retry(|it| it.demand(&["FUNCTION", "LIST", "WITHCODE"]))?;
        source_stats.own_libraries(&listed, &options.selection);
    }
    Ok(())
}

/// Warns if the data may not fit in the cluster's memory, and returns the free memory. The size is
/// an estimate, so only `--check` counts this as a problem.
fn judge_memory(
    target: &mut TargetClient,
    source_stats: &mut SourceStats,
    options: &Options,
    is_resumed: bool,
) -> Outcome<Option<u64>> {
    let info = target.info("memory")?;
    let limit = info.number("maxmemory").filter(|limit| *limit > 0);
    let is_own = is_resumed || options.restarts;
    let used = info.number("used_memory").filter(|_| !is_own).unwrap_or(0);
    let free = limit.map(|limit| limit.saturating_sub(used));
    if let Some(free) = free.filter(|free| *free < source_stats.memory_bytes) {
        let (needed, free) = (mib(source_stats.memory_bytes), mib(free));
        let text = format!(
            "the data needs about {needed} MiB of memory, but only {free} MiB are free; increase \
             --max-memory on the nodes, or use --engine disk"
        );
        if options.checks {
            source_stats.problems.add(text);
        } else {
            say(&format!("warning: {text}"));
        }
    }
    Ok(free)
}

/// Ends the unfinished import if there is one, and stores the first step of this one.
fn begin(
    (options, import_state): (&Options, &ImportState),
    target: &mut TargetClient,
    status: &StoredStatus,
    record: ProgressRecord,
    holds_expiry: bool,
) -> Outcome<Checkpoints> {
    if let Some(old) = &status.record {
        discard(target, old)?;
        spool::remove_dir(&spool_of(options, old.run));
    }
    let root = Checkpoint::begin(target, &Route::default(), record, holds_expiry)?;
    *locked(&import_state.run) = Some(root.record.run);
    Checkpoints::of(target, root, holds_expiry)
}

/// Ends an import that is complete.
fn finish(target: &mut TargetClient, mut checkpoints: Checkpoints) -> Outcome<()> {
    let routes = target.routes();
    target.retry(super::target::routes)?.check_layout(&checkpoints.at(routes.root()).record)?;
    if routes.has_shards() {
        checkpoints.at(routes.root()).record.spoiled = Some(ONLY_ITS_END.to_owned());
        checkpoints.step(target, routes.root(), &[])?;
    }
    checkpoints.end(target, &[])?;
    if target.has_other_routes(&routes) {
        // A new shard has a copy of its parent's record, and may still be suspending expiry.
        target.retry(|connection| connection.demand(&["IMPORT", "END"]))?;
    }
    Ok(())
}

/// Ends the import `old`. Unless it was a merge, removes exactly the keys in its destination.
fn discard(target: &mut TargetClient, old: &ProgressRecord) -> Outcome<()> {
    let (routes, mapping) = (target.routes(), &old.mapping);
    // Mark the old import first, so that it can't be resumed with some of its keys removed.
    let why = || "an earlier --restart began to remove the imported keys".to_owned();
    let root =
        Checkpoint::take_over(target, routes.root(), old.run, |it| it.spoiled = Some(why()))?;
    let mut checkpoints = Checkpoints::of(target, root, false)?;
    if old.merges {
        return checkpoints.end(target, &[]);
    } else if mapping.is_whole() {
        routes.shards().try_for_each(|route| checkpoints.step(target, route, &[&[b"FLUSHALL"]]))?;
        return checkpoints.end(target, &[&[b"FLUSHALL"], &[b"FUNCTION", b"FLUSH"]]);
    }
    for db in (0..DATABASES.into()).filter(|db| mapping.source_database(*db).is_some()) {
        let number = db.to_string();
        let select: &[&[u8]] = &[b"SELECT", number.as_bytes()];
        if mapping.has_whole_databases() {
            let mut all = routes.of_database(db);
            all.try_for_each(|route| checkpoints.step(target, route, &[select, &[b"FLUSHDB"]]))?;
            continue;
        }
        target.each_page(db, mapping, |target, keys| {
            for route in routes.of_database(db) {
                let own = keys.iter().filter(|key| routes.of_key(db, key).at == route.at);
                let words =
                    Vec::from_iter([&b"UNLINK"[..]].into_iter().chain(own.map(Vec::as_slice)));
                if words.len() > 1 {
                    checkpoints.step(target, route, &[select, &words])?;
                }
            }
            Ok(true)
        })?;
    }
    checkpoints.end(target, &[])
}

/// Copies all shards of the source, and follows them until the cut-over. Returns the last step and
/// the progress record of each Raft group, and the cut-over's notes for the user.
fn copy(
    options: &Options,
    import_state: &Arc<ImportState>,
    source: &dyn Source,
    target: &TargetClient,
    mut checkpoints: Checkpoints,
) -> Outcome<(Checkpoints, Vec<String>)> {
    let (shards, routes) = (source.shards(), target.routes());
    let (senders, queues): (Vec<_>, Vec<_>) =
        checkpoints.0.iter().map(|_| sync_channel(QUEUED_MAX)).unzip();
    std::thread::scope(|scope| {
        let start = |(at, shard): (usize, &Arc<SourceShard>)| {
            let mut position = |route: &Route| {
                route.position_in(&checkpoints.at(route).record, &shard.name).unwrap_or_default().1
            };
            let from = position(routes.root());
            let mut blocks = BlockBuilder::new((Arc::clone(&routes), senders.clone()), at, from);
            // Only replayed commands must be deduplicated. Other data is safe to write twice.
            for route in routes.all().skip(1).filter(|_| source.holds_expiry()) {
                if let Position::Commands { offset, .. } = position(route) {
                    blocks.replayed.insert(route.at, offset);
                }
            }
            let work = move || source.copy(at, from, &mut blocks).and_then(|()| blocks.flush());
            scope.spawn(move || import_state.guard(work))
        };
        let readers: Vec<_> = shards.iter().enumerate().map(start).collect();
        drop(senders);
        let groups = [routes.root()].into_iter().chain(routes.shards());
        let writers =
            Vec::from_iter(groups.zip(checkpoints.0).zip(queues).map(|((route, chain), queue)| {
                let writer = Writer::new(target.another(), (&routes, route), shards, chain);
                scope.spawn(move || import_state.guard(|| writer.run(&queue)))
            }));
        let notes = import_state.guard(|| match options.follows {
            true => {
                pause::await_cut_over(options, import_state, shards);
                source.cut_over(target)
            }
            false => Ok(Vec::new()),
        })?;
        readers.into_iter().try_for_each(|it| it.join().unwrap_or(Err(StepError::Elsewhere)))?;
        let checkpoints =
            writers.into_iter().map(|it| it.join().unwrap_or(Err(StepError::Elsewhere)));
        Ok((Checkpoints(checkpoints.collect::<Outcome<_>>()?), notes))
    })
}

/// Returns advice on how the operator can continue after `halt` has ended the import.
fn way_on(options: &Options, halt: &StepError) -> String {
    // A followed scan can't resume, because keyspace events during the interruption are lost.
    if matches!(halt, StepError::Spoiled(_)) || options.scans && options.follows {
        let restart =
            if options.selection.merges { "pass --restart to start over" } else { RESTART };
        return format!("The import can't be resumed; {restart}.");
    }
    let command = if options.restarts { " without --restart" } else { "" };
    if matches!(halt, StepError::Unfit(_)) {
        return format!(
            "The import is unfinished. Run the same command{command} to resume; the import will \
             then fetch changed keys with DUMP instead of replaying commands."
        );
    }
    let skip = match sink::advises_skip(halt) {
        true => " If you change --skip, you must also pass --restart.",
        false => "",
    };
    format!(
        "The import is unfinished. Fix the cause, and then run the same command{command} to \
         resume.{skip}"
    )
}

/// Moves the positions in `record` back before a command that the cluster has rejected, so that a
/// resumed import copies keys instead of replaying commands. All `shards` move back, because the
/// replies to their later transactions were never read.
fn rewind(record: &mut ProgressRecord, shards: &[Arc<SourceShard>]) {
    for shard in shards.iter().filter(|shard| shard.can_rewind.load(SeqCst)) {
        if let Some((_, position)) = record.shards.get_mut(&shard.name) {
            *position = locked(&shard.confirmed).without_replay();
        }
    }
}

/// Cleans up the source and the cluster after `halt`, and returns the error message.
pub(crate) fn give_up(options: &Options, import_state: &ImportState, halt: &StepError) -> String {
    let mut lines = vec![halt.to_string()];
    lines.extend(pause::undo(import_state));
    let Some(run) = *locked(&import_state.run) else {
        spool::remove(import_state);
        return lines.join("\n");
    };
    let mut target = TargetClient::open(&options.cluster, &options.addrs);
    let routes = locked(&import_state.routes).clone();
    if target.as_mut().ok().zip(routes).is_some_and(|(it, routes)| it.has_other_routes(&routes)) {
        lines.insert(0, SPLIT_MEANWHILE.to_owned());
    }
    let followed = locked(&import_state.followed).0.clone();
    let halt = &match halt {
        StepError::Unfit(why) if followed.is_empty() => StepError::Spoiled(why.clone()),
        other => other.clone(),
    };
    if let StepError::Spoiled(why) | StepError::Unfit(why) = halt {
        let is_spoiled = matches!(halt, StepError::Spoiled(_));
        if is_spoiled {
            spool::remove(import_state);
        }
        let change = |record: &mut ProgressRecord| match is_spoiled {
            true => record.spoiled = Some(why.chars().take(REASON_CHARS_MAX).collect()),
            false => rewind(record, &followed),
        };
        let store = |target: &mut TargetClient| {
            Checkpoint::take_over(target, &Route::default(), run, change)
        };
        if let Err(error) = target.as_mut().map_err(|halt| halt.clone()).and_then(store) {
            lines.push(format!(
                "The failure could not be recorded in the cluster ({error}). Do not resume this \
                 import."
            ));
        }
    }
    lines.push(way_on(options, halt));
    // Do not retry, because the cluster itself may be the cause of the failure.
    let status = target
        .and_then(|mut target| super::target::status(target.connection()?, &Route::default()));
    if status.map_or(options.follows, |status| status.holds_expiry) {
        if matches!((&options.source, halt), (SourceLocation::Files(_), StepError::Spoiled(_))) {
            lines.push(format!("If the cluster rejected a command, {}.", files::WITHOUT_COMMANDS));
        }
        lines.push(
            "No key expires in the cluster until you finish the import, or abandon it with the \
             Redis command IMPORT END."
                .to_owned(),
        );
    }
    lines.join("\n")
}
