//! Runs the stages of an import: source inspection, copy, cut-over and comparison. After a failure,
//! this module cleans up and tells the operator how to continue.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::sync_channel;
use std::time::Instant;

use quorate_api::limits::DATABASES;
use quorate_client::halt::{Halt, Outcome};
use quorate_client::progress::say;

use super::blocks::Blocks;
use super::board::{ImportState, Shard, locked};
use super::chains::{Chain, Chains};
use super::clock::Clock;
use super::compare::Comparison;
use super::differences;
use super::files::{self, Files};
use super::lag;
use super::obstacles::{self, NO_REPLAY, RESTART};
use super::options::{Options, SourceLocation};
use super::pause;
use super::record::{Position, Record};
use super::replica::Replica;
use super::report::{ImportSummary, Report, mib};
use super::routes::{Route, Routes};
use super::scan::Scan;
use super::sink::{self, WAY_OUT};
use super::source::Source;
use super::spool;
use super::survey::Survey;
use super::target::{SPLIT_MEANWHILE, Status, Target};
use super::users::Users;
use super::writer::Writer;

/// The maximum number of blocks queued for a writer.
const QUEUED_MAX: usize = 4;
/// The maximum length of a failure reason in the import record, in characters.
const REASON_CHARS_MAX: usize = 500;
/// The reason stored before the final step. An import can't resume once some shards expire keys.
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
pub(crate) fn run(options: &Options, board: &Arc<ImportState>) -> Outcome<Report> {
    let mut target = Target::open(&options.cluster, &options.addrs)?;
    let (mut report, mut users) = (Report::default(), Users::default());
    if let Some(chosen) = &options.users {
        users = Users::plan((options, chosen), &mut target, &mut report.survey)?;
        (report.users, report.is_without_keys) = (Some(users.count), chosen.are_alone);
        if report.has_problems() && !options.checks {
            let problems = report.survey.problems.lines();
            return Err(Halt::Failed(format!("these users can't be copied:{problems}")));
        }
    }
    if !report.is_without_keys {
        keys(options, board, (&mut target, &users), &mut report)?;
    } else if !options.checks {
        users.write(&mut target)?;
    }
    if report.survey.has_producers || options.selection.has_producers.load(SeqCst) {
        let note = "Quorate does not support XADD IDMP, so the idempotency IDs stored in streams \
                    are not copied";
        report.survey.notes.insert(0, note.to_owned());
    }
    Ok(report)
}

fn open<'a>(
    options: &'a Options,
    board: &'a Arc<ImportState>,
    run: u64,
    (routes, is_shared): (&Arc<Routes>, bool),
) -> Outcome<Box<dyn Source + 'a>> {
    let source: Box<dyn Source> = match &options.source {
        SourceLocation::Files(path) => {
            Box::new(Files::open(path, board, &options.selection, Arc::clone(routes))?)
        }
        SourceLocation::Server(server) if options.scans => {
            Box::new(Scan::open(server, options, board)?)
        }
        SourceLocation::Server(server) => Box::new(Replica::open(
            server,
            options,
            board,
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
    board: &Arc<ImportState>,
    (target, users): (&mut Target, &Users),
    report: &mut Report,
) -> Outcome<()> {
    target.find_routes()?;
    Clock::of(target)?.warn_if_ahead();
    let (started, status, selection) = (Instant::now(), target.status()?, &options.selection);
    let routes = Arc::clone(locked(&board.routes).insert(target.routes()));
    let resumed = status.record.clone().filter(|_| !options.restarts && !options.checks);
    let run = resumed.as_ref().map_or_else(random_step, |record| record.run);
    let is_shared = match resumed {
        Some(_) => !status.holds_expiry,
        None => {
            *locked(&board.spool) = Some(spool_of(options, run));
            obstacles::is_shared(options, target, &status)?
        }
    };
    let (mut source, survey) =
        (open(options, board, run, (&routes, is_shared))?, &mut report.survey);
    let identity = source.identity() + &selection.identity();
    refuse(options, survey, obstacles::in_cluster(options, target, &status, &identity)?)?;
    differences::report(source.servers(), options, target, survey)?;
    let (mapping, merges) = (selection.mapping.clone(), selection.merges);
    let layout = routes.layout();
    let fresh = Record { run, source: identity, mapping, merges, layout, ..Record::default() };
    let mut chains = None;
    if resumed.is_some() {
        let root = take_over((options, board), target, (run, &status), &*source)?;
        let chains = chains.insert(Chains::of(target, root, status.holds_expiry)?);
        chains.complete_root(&routes, source.shards());
        source.prepare(&chains.at(routes.root()).record, survey)?;
    } else {
        prepare(options, (target, &status, is_shared), (&mut *source, &fresh), survey)?;
    }
    report.skipped = selection.count.swap(0, SeqCst);
    report.free_bytes = judge_memory(target, survey, options, resumed.is_some())?;
    if options.checks {
        spool::remove(board);
        return Ok(());
    } else if survey.problems.count > 0 {
        let problems = survey.problems.lines();
        return Err(Halt::Failed(format!(
            "the following data can't be imported; {WAY_OUT}:{problems}"
        )));
    }
    users.write(target)?;
    let chains = match chains {
        Some(chains) => chains,
        None => begin((options, board), target, &status, fresh, source.holds_expiry())?,
    };
    let (chains, notes) = copy(options, board, &*source, target, chains)?;
    report.skipped = report.skipped.max(selection.count.load(SeqCst));

    let mut comparison = Comparison::new(target.another(), selection, options.compared_max);
    source.compare(survey, &mut comparison)?;
    let compared = comparison.finish(&mut survey.notes)?;
    let keys = target.sizes(&selection.mapping, None)?.values().sum();
    finish(target, chains)?;
    spool::remove(board);
    lag::repair(options, target, survey);
    if keys == 0 && !selection.mapping.is_whole() {
        let flags = selection.mapping.flags().join(" ");
        survey.notes.push(format!("the source has no keys selected by {flags}"));
    }
    survey.notes.extend(notes);
    let paused = board.paused_at.get().map(Instant::elapsed);
    report.copied = Some(ImportSummary { keys, compared, took: started.elapsed(), paused });
    Ok(())
}

/// Takes over the root's chain of the unfinished import `run`.
fn take_over(
    (options, board): (&Options, &ImportState),
    target: &mut Target,
    (run, status): (u64, &Status),
    source: &dyn Source,
) -> Outcome<Chain> {
    say("resuming the unfinished import");
    let routes = target.routes();
    let root = Chain::take_over(target, routes.root(), run, |_| ())?;
    *locked(&board.run) = Some(run);
    *locked(&board.spool) = Some(spool_of(options, run));
    routes.check_layout(&root.record)?;
    let is_server = matches!(options.source, SourceLocation::Server(_));
    if routes.has_shards() && is_server && status.holds_expiry && !source.holds_expiry() {
        let why = "the cluster became sharded during the import, and can no longer replay this \
                 source's commands";
        return Err(Halt::Spoiled(why.to_owned()));
    }
    Ok(root)
}

/// Fails the import if `why` holds a reason. With `--check`, records the problem and continues.
fn refuse(options: &Options, survey: &mut Survey, why: Option<String>) -> Outcome<()> {
    match why {
        Some(why) if options.checks => survey.problems.add(why),
        Some(why) => return Err(Halt::Failed(why)),
        None => {}
    }
    Ok(())
}

/// Prepares a new import, and checks the cluster's existing keys and function libraries.
fn prepare(
    options: &Options,
    (target, status, is_shared): (&mut Target, &Status, bool),
    (source, record): (&mut dyn Source, &Record),
    survey: &mut Survey,
) -> Outcome<()> {
    let mut keys = obstacles::in_place(options, target, status)?;
    // The advice differs for a file with commands, which is known only after reading the file.
    let may_have_commands = match &options.source {
        SourceLocation::Files(path) => path.extension().is_none_or(|it| it != "rdb"),
        SourceLocation::Server(_) => false,
    };
    if !may_have_commands {
        refuse(options, survey, keys.take())?;
    }
    source.prepare(record, survey)?;
    if source.holds_expiry() && is_shared {
        let who = if options.selection.merges {
            "--merge"
        } else {
            "the cluster has keys, and an import"
        };
        keys = Some(format!("{who} {NO_REPLAY}"));
    }
    refuse(options, survey, keys)?;
    if status.record.is_none() {
        let listed = target.retry(|it| it.demand(&["FUNCTION", "LIST", "WITHCODE"]))?;
        survey.own_libraries(&listed, &options.selection);
    }
    Ok(())
}

/// Warns if the data may not fit in the cluster's memory, and returns the free memory. The size is
/// an estimate, so only `--check` counts this as a problem.
fn judge_memory(
    target: &mut Target,
    survey: &mut Survey,
    options: &Options,
    is_resumed: bool,
) -> Outcome<Option<u64>> {
    let info = target.info("memory")?;
    let limit = info.number("maxmemory").filter(|limit| *limit > 0);
    let is_own = is_resumed || options.restarts;
    let used = info.number("used_memory").filter(|_| !is_own).unwrap_or(0);
    let free = limit.map(|limit| limit.saturating_sub(used));
    if let Some(free) = free.filter(|free| *free < survey.memory_bytes) {
        let (needed, free) = (mib(survey.memory_bytes), mib(free));
        let text = format!(
            "the data needs about {needed} MiB of memory, but only {free} MiB are free; increase \
             --max-memory on the nodes, or use --engine disk"
        );
        if options.checks { survey.problems.add(text) } else { say(&format!("warning: {text}")) }
    }
    Ok(free)
}

/// Ends the unfinished import if there is one, and stores the first step of this one.
fn begin(
    (options, board): (&Options, &ImportState),
    target: &mut Target,
    status: &Status,
    record: Record,
    holds_expiry: bool,
) -> Outcome<Chains> {
    if let Some(old) = &status.record {
        discard(target, old)?;
        spool::remove_dir(&spool_of(options, old.run));
    }
    let root = Chain::begin(target, &Route::default(), record, holds_expiry)?;
    *locked(&board.run) = Some(root.record.run);
    Chains::of(target, root, holds_expiry)
}

/// Ends an import that is complete.
fn finish(target: &mut Target, mut chains: Chains) -> Outcome<()> {
    let routes = target.routes();
    target.retry(super::target::routes)?.check_layout(&chains.at(routes.root()).record)?;
    if routes.has_shards() {
        chains.at(routes.root()).record.spoiled = Some(ONLY_ITS_END.to_owned());
        chains.step(target, routes.root(), &[])?;
    }
    chains.end(target, &[])?;
    if target.has_other_routes(&routes) {
        // A new shard has a copy of its parent's record, and may still be suspending expiry.
        target.retry(|connection| connection.demand(&["IMPORT", "END"]))?;
    }
    Ok(())
}

/// Ends the import `old`. Unless it was a merge, removes exactly the keys in its destination.
fn discard(target: &mut Target, old: &Record) -> Outcome<()> {
    let (routes, mapping) = (target.routes(), &old.mapping);
    // Mark the old import first, so that it can't be resumed with some of its keys removed.
    let why = || "an earlier --restart began to remove the imported keys".to_owned();
    let root = Chain::take_over(target, routes.root(), old.run, |it| it.spoiled = Some(why()))?;
    let mut chains = Chains::of(target, root, false)?;
    if old.merges {
        return chains.end(target, &[]);
    } else if mapping.is_whole() {
        routes.shards().try_for_each(|route| chains.step(target, route, &[&[b"FLUSHALL"]]))?;
        return chains.end(target, &[&[b"FLUSHALL"], &[b"FUNCTION", b"FLUSH"]]);
    }
    for db in (0..DATABASES.into()).filter(|db| mapping.source_database(*db).is_some()) {
        let number = db.to_string();
        let select: &[&[u8]] = &[b"SELECT", number.as_bytes()];
        if mapping.has_whole_databases() {
            let mut all = routes.of_database(db);
            all.try_for_each(|route| chains.step(target, route, &[select, &[b"FLUSHDB"]]))?;
            continue;
        }
        target.each_page(db, mapping, |target, keys| {
            for route in routes.of_database(db) {
                let own = keys.iter().filter(|key| routes.of_key(db, key).at == route.at);
                let words =
                    Vec::from_iter([&b"UNLINK"[..]].into_iter().chain(own.map(Vec::as_slice)));
                if words.len() > 1 {
                    chains.step(target, route, &[select, &words])?;
                }
            }
            Ok(true)
        })?;
    }
    chains.end(target, &[])
}

/// Copies all shards of the source, and follows them until the cut-over. Returns the chains after
/// that, and the notes of the cut-over.
fn copy(
    options: &Options,
    board: &Arc<ImportState>,
    source: &dyn Source,
    target: &Target,
    mut chains: Chains,
) -> Outcome<(Chains, Vec<String>)> {
    let (shards, routes) = (source.shards(), target.routes());
    let (senders, queues): (Vec<_>, Vec<_>) =
        chains.0.iter().map(|_| sync_channel(QUEUED_MAX)).unzip();
    std::thread::scope(|scope| {
        let start = |(at, shard): (usize, &Arc<Shard>)| {
            let mut position = |route: &Route| {
                route.position_in(&chains.at(route).record, &shard.name).unwrap_or_default().1
            };
            let from = position(routes.root());
            let mut blocks = Blocks::new((Arc::clone(&routes), senders.clone()), at, from);
            // Only replayed commands must be deduplicated. Other data is safe to write twice.
            for route in routes.all().skip(1).filter(|_| source.holds_expiry()) {
                if let Position::Commands { offset, .. } = position(route) {
                    blocks.replayed.insert(route.at, offset);
                }
            }
            let work = move || source.copy(at, from, &mut blocks).and_then(|()| blocks.flush());
            scope.spawn(move || board.guard(work))
        };
        let readers: Vec<_> = shards.iter().enumerate().map(start).collect();
        drop(senders);
        let groups = [routes.root()].into_iter().chain(routes.shards());
        let writers =
            Vec::from_iter(groups.zip(chains.0).zip(queues).map(|((route, chain), queue)| {
                let writer = Writer::new(target.another(), (&routes, route), shards, chain);
                scope.spawn(move || board.guard(|| writer.run(&queue)))
            }));
        let notes = board.guard(|| match options.follows {
            true => {
                pause::await_cut_over(options, board, shards);
                source.cut_over(target)
            }
            false => Ok(Vec::new()),
        })?;
        readers.into_iter().try_for_each(|it| it.join().unwrap_or(Err(Halt::Elsewhere)))?;
        let chains = writers.into_iter().map(|it| it.join().unwrap_or(Err(Halt::Elsewhere)));
        Ok((Chains(chains.collect::<Outcome<_>>()?), notes))
    })
}

/// Returns advice on how the operator can continue after `halt` has ended the import.
fn way_on(options: &Options, halt: &Halt) -> String {
    // A followed scan can't resume, because keyspace events during the interruption are lost.
    if matches!(halt, Halt::Spoiled(_)) || options.scans && options.follows {
        let restart =
            if options.selection.merges { "pass --restart to start over" } else { RESTART };
        return format!("The import can't be resumed; {restart}.");
    }
    let command = if options.restarts { " without --restart" } else { "" };
    if matches!(halt, Halt::Unfit(_)) {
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

/// Moves `record` back before a command that the cluster has rejected, and ends the replay.
/// All `shards` move back, because the replies to their later blocks were never read.
fn rewind(record: &mut Record, shards: &[Arc<Shard>]) {
    for shard in shards.iter().filter(|shard| shard.can_rewind.load(SeqCst)) {
        if let Some((_, position)) = record.shards.get_mut(&shard.name) {
            *position = locked(&shard.confirmed).without_replay();
        }
    }
}

/// Cleans up the source and the cluster after `halt`, and returns the error message.
pub(crate) fn give_up(options: &Options, board: &ImportState, halt: &Halt) -> String {
    let mut lines = vec![halt.to_string()];
    lines.extend(pause::undo(board));
    let Some(run) = *locked(&board.run) else {
        spool::remove(board);
        return lines.join("\n");
    };
    let mut target = Target::open(&options.cluster, &options.addrs);
    let routes = locked(&board.routes).clone();
    if target.as_mut().ok().zip(routes).is_some_and(|(it, routes)| it.has_other_routes(&routes)) {
        lines.insert(0, SPLIT_MEANWHILE.to_owned());
    }
    let followed = locked(&board.followed).0.clone();
    let halt = &match halt {
        Halt::Unfit(why) if followed.is_empty() => Halt::Spoiled(why.clone()),
        other => other.clone(),
    };
    if let Halt::Spoiled(why) | Halt::Unfit(why) = halt {
        let is_spoiled = matches!(halt, Halt::Spoiled(_));
        if is_spoiled {
            spool::remove(board);
        }
        let change = |record: &mut Record| match is_spoiled {
            true => record.spoiled = Some(why.chars().take(REASON_CHARS_MAX).collect()),
            false => rewind(record, &followed),
        };
        let store = |target: &mut Target| Chain::take_over(target, &Route::default(), run, change);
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
        if matches!((&options.source, halt), (SourceLocation::Files(_), Halt::Spoiled(_))) {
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
