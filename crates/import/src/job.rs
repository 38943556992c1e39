//! The stages of an import: survey, copy, cut-over and comparison. If it fails, the operator is
//! told what is left to do.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::sync_channel;
use std::time::Instant;

use quorate_client::halt::{Halt, Outcome};
use quorate_client::progress::say;

use super::blocks::Blocks;
use super::board::{Board, Shard, locked};
use super::compare::Comparison;
use super::files::Files;
use super::options::{Options, Place};
use super::pause;
use super::record::Record;
use super::replica::Replica;
use super::report::{Copied, Report, mib};
use super::scan::Scan;
use super::sink::WAY_OUT;
use super::source::Source;
use super::spool;
use super::survey::Survey;
use super::target::{END, Status, Target};
use super::writer::Writer;

/// Blocks that wait for the writer.
const QUEUED_MAX: usize = 4;
/// The most characters of a reason that the record keeps.
const REASON_CHARS_MAX: usize = 500;
const RESTART: &str = "--restart removes what was copied, and begins again";

pub(crate) fn now_ms() -> u64 {
    quorate::env::real::env().clock.wall_ms()
}

/// A step from which no other process counts. Higher steps still fit into a signed integer.
fn random_step() -> u64 {
    (quorate::env::real::env().rng.next_u64() >> 2) + 1
}

fn spool_of(options: &Options, run: u64) -> PathBuf {
    options.spool_dir.join(format!("quorate-import-{run:016x}"))
}

/// Imports, or checks.
pub(crate) fn run(options: &Options, board: &Arc<Board>) -> Outcome<Report> {
    let started = Instant::now();
    let mut target = Target::open(&options.cluster, &options.addrs)?;
    let status = target.status()?;
    let resumed = status.record.clone().filter(|_| !options.restarts && !options.checks);
    let run = resumed.as_ref().map_or_else(random_step, |record| record.run);
    if resumed.is_none() {
        *locked(&board.spool) = Some(spool_of(options, run));
    }
    let mut source: Box<dyn Source> = match &options.source {
        Place::Files(path) => Box::new(Files::open(path, board, &options.skip)?),
        Place::Server(server) if options.scans => Box::new(Scan::open(server, options, board)?),
        Place::Server(server) => {
            Box::new(Replica::open(server, options, board, &spool_of(options, run))?)
        }
    };
    if let (Place::Server(server), true) = (&options.source, options.follows) {
        pause::check_rights(server, options.compared_max > 0)?;
    }
    let identity = match options.skip.patterns.as_slice() {
        [] => source.identity(),
        patterns => format!("{}, with --skip {}", source.identity(), patterns.join(",")),
    };
    let mut survey = Survey::default();
    match obstacle(options, &mut target, &status, &identity)? {
        Some(why) if options.checks => survey.problems.add(why),
        Some(why) => return Err(Halt::Failed(why)),
        None => {}
    }
    let fresh = Record { run, source: identity, merges: options.merges, ..Record::default() };
    let (mut record, step) = (resumed.clone().unwrap_or(fresh), random_step());
    if resumed.is_some() {
        say("going on with the unfinished import");
        record = take_over(&mut target, run, step, |_| ())?;
        *locked(&board.run) = Some(run);
        *locked(&board.spool) = Some(spool_of(options, run));
    }
    source.prepare(&record, &mut survey)?;
    if status.record.is_none() {
        survey.own_libraries(&target.retry(|it| it.demand(&["FUNCTION", "LIST"]))?);
    }
    if source.holds_expiry() && options.merges {
        let why = "--merge can't replay the commands of an append-only file: import an RDB file";
        survey.problems.add(why.to_owned());
    }
    let skipped = options.skip.count.swap(0, SeqCst);
    let free_bytes = judge_memory(&mut target, &mut survey, options, resumed.is_some())?;
    if options.checks {
        spool::remove(board);
        return Ok(report(options, survey, skipped, free_bytes, None));
    } else if survey.problems.count > 0 {
        let problems = survey.problems.lines();
        return Err(Halt::Failed(format!("this can't be imported; {WAY_OUT}:{problems}")));
    } else if resumed.is_none() {
        begin(options, &mut target, &status, (step, &record), source.holds_expiry())?;
        *locked(&board.run) = Some(run);
    }
    let ((step, record), notes) = copy(options, board, &*source, &target, (step, record))?;
    let skipped = skipped.max(options.skip.count.load(SeqCst));

    let mut comparison = Comparison::new(target.another(), options);
    source.compare(&survey, &mut comparison)?;
    let compared = comparison.finish(&mut survey.notes)?;
    let keys = target.sizes()?.values().sum();
    target.step([step, step + 1], &record, false, &[END])?;
    spool::remove(board);
    survey.notes.extend(notes);
    let copied = Some(Copied { keys, compared, took: started.elapsed() });
    Ok(report(options, survey, skipped, free_bytes, copied))
}

fn report(
    options: &Options,
    mut survey: Survey,
    skipped: u64,
    free_bytes: Option<u64>,
    copied: Option<Copied>,
) -> Report {
    if survey.has_producers || options.skip.has_producers.load(SeqCst) {
        let note = "Quorate has no XADD IDMP, so the requests that it remembers are not copied";
        survey.notes.insert(0, note.to_owned());
    }
    Report { survey, skipped, free_bytes, copied }
}

/// Why this cluster can't take this import.
fn obstacle(
    options: &Options,
    target: &mut Target,
    status: &Status,
    identity: &str,
) -> Outcome<Option<String>> {
    if let Some(policy) =
        target.info("memory")?.get("maxmemory_policy").filter(|it| *it != "noeviction")
    {
        return Ok(Some(format!(
            "the cluster could evict a collection that is half copied: send CONFIG SET \
             maxmemory-policy noeviction, and set it to {policy} again after the import"
        )));
    }
    let unfinished = "the cluster has an unfinished import";
    let ways = format!("{RESTART}; the Redis command IMPORT END keeps it as it is");
    Ok(match &status.record {
        None if status.step != 0 => {
            Some(format!("{unfinished} of another program or version; IMPORT END forgets it"))
        }
        Some(Record { merges: true, .. }) if options.restarts && !options.merges => {
            Some(format!("{unfinished} among keys of its own: give --merge, too"))
        }
        Some(_) if options.restarts => None,
        Some(Record { spoiled: Some(why), .. }) => {
            Some(format!("{unfinished} that can't go on ({why}). {ways}"))
        }
        Some(Record { source, .. }) if source != identity => {
            Some(format!("{unfinished} of {source}, and this is one of {identity}. {ways}"))
        }
        Some(_) => None,
        None if options.merges => None,
        None => Some(target.sizes()?.values().sum::<u64>()).filter(|keys| *keys > 0).map(|keys| {
            format!("the cluster has {keys} keys: remove them with FLUSHALL, or give --merge")
        }),
    })
}

/// Makes `step` the last one of the import `run`, whose record `change` gets. Blocks that an
/// earlier process has sent can't take effect after that.
fn take_over(
    target: &mut Target,
    run: u64,
    step: u64,
    change: impl Fn(&mut Record),
) -> Outcome<Record> {
    // Each failed attempt means that one of those blocks has come first.
    const ATTEMPTS: usize = 20;
    for _ in 0..ATTEMPTS {
        let status = target.status()?;
        let Some(mut record) = status.record.filter(|record| record.run == run) else { break };
        change(&mut record);
        match target.step([status.step, step], &record, false, &[]) {
            Err(halt) if halt == super::target::displaced() => {}
            outcome => return outcome.map(|()| record),
        }
    }
    Err(super::target::displaced())
}

/// Notes if the data seem not to fit; returns the free memory. Only a check counts that as a
/// problem, because it is an estimate.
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
            "the data needs about {needed} MiB, and {free} are free: give the nodes a larger \
             --max-memory, or --engine disk"
        );
        if options.checks { survey.problems.add(text) } else { say(&format!("warning: {text}")) }
    }
    Ok(free)
}

/// Ends the unfinished import if there is one, and stores the first step of this one.
fn begin(
    options: &Options,
    target: &mut Target,
    status: &Status,
    (step, record): (u64, &Record),
    holds_expiry: bool,
) -> Outcome<()> {
    if let Some(old) = &status.record {
        let last = random_step();
        take_over(target, old.run, last, |_| ())?;
        let removal: &[&[&str]] = &[&["FLUSHALL"], &["FUNCTION", "FLUSH"], END];
        target.step([last, last + 1], old, false, if old.merges { &[END] } else { removal })?;
        spool::remove_dir(&spool_of(options, old.run));
    }
    target.step([0, step], record, holds_expiry, &[])
}

/// Copies all shards, and follows them until the cut-over. Returns the last step and its record,
/// and the notes of the cut-over.
fn copy(
    options: &Options,
    board: &Arc<Board>,
    source: &dyn Source,
    target: &Target,
    (step, record): (u64, Record),
) -> Outcome<((u64, Record), Vec<String>)> {
    let (sender, blocks) = sync_channel(QUEUED_MAX);
    let shards = source.shards();
    std::thread::scope(|scope| {
        let start = |(at, shard): (usize, &Arc<Shard>)| {
            let from = record.position(&shard.name).1;
            let mut blocks = Blocks::new(sender.clone(), at, from);
            let work = move || source.copy(at, from, &mut blocks).and_then(|()| blocks.flush());
            scope.spawn(move || board.guard(work))
        };
        let readers: Vec<_> = shards.iter().enumerate().map(start).collect();
        drop(sender);
        let writer = Writer::new(target.another(), shards, record, step);
        let writer = scope.spawn(move || board.guard(|| writer.run(&blocks)));
        let notes = board.guard(|| match options.follows {
            true => {
                pause::await_cut_over(options, board, shards);
                source.cut_over()
            }
            false => Ok(Vec::new()),
        })?;
        readers.into_iter().try_for_each(|it| it.join().unwrap_or(Err(Halt::Elsewhere)))?;
        Ok((writer.join().unwrap_or(Err(Halt::Elsewhere))?, notes))
    })
}

/// Leaves source and cluster in order after `halt`; returns the message.
pub(crate) fn give_up(options: &Options, board: &Board, halt: &Halt) -> String {
    let mut lines = vec![halt.to_string()];
    lines.extend(pause::undo(board));
    let Some(run) = *locked(&board.run) else {
        spool::remove(board);
        return lines.join("\n");
    };
    let mut target = Target::open(&options.cluster, &options.addrs);
    if let Halt::Spoiled(why) = halt {
        spool::remove(board);
        let why: String = why.chars().take(REASON_CHARS_MAX).collect();
        let spoil = |target: &mut Target| {
            take_over(target, run, random_step(), |record| record.spoiled = Some(why.clone()))
        };
        if let Err(error) = target.as_mut().map_err(|halt| halt.clone()).and_then(spoil) {
            lines.push(format!(
                "The cluster could not be notified ({error}): do not go on with it."
            ));
        }
        lines.push(format!("The import can't go on; {RESTART}."));
    } else {
        lines.push(
            "The import is unfinished; once the cause is gone, the same command goes on."
                .to_owned(),
        );
    }
    // One attempt: the cluster may be the reason for giving up.
    let status = target.and_then(|mut target| super::target::status(target.connection()?));
    if status.map_or(options.follows, |status| status.holds_expiry) {
        lines.push(
            "No key expires in the cluster until it is finished, or given up with the Redis \
             command IMPORT END."
                .to_owned(),
        );
    }
    lines.join("\n")
}
