//! Tests the log archive for point-in-time recovery while nodes fail and the backup location hangs,
//! fails and loses responses. Every restored state must match the cluster's digest at the same log
//! index.

pub(crate) mod place;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::alarm::AlarmKind;
use quorate_api::backup::archive::{ArchiveStatus, Gap};
use quorate_backup::archive::{self, ArchiveError, RebuiltState, Target};
use quorate_engine::EngineKind;
use quorate_env::real::Executor;
use quorate_env::tasks::Task;
use quorate_node::Config;
use quorate_offline::archive::ReplayState;
use quorate_offline::backup::restore_beyond;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::observe::HashFrequency;
use quorate_sim::world::{KillMode, Random};

use self::place::{FakeBucket, schedule};
use super::{Verdict, check_seeds, ensure, recover, strike};
use crate::queues::Connection;
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
/// The free space on a small disk.
const SMALL_DISK_BYTES: u64 = 8 << 20;

const WRITES: [&[&str]; 10] = [
    &["INCR", "counter"],
    &["SET", "short", "v", "PX", "300"],
    &["SADD", "set", "a", "b", "c", "d"],
    &["SPOP", "set"],
    &["XADD", "stream", "MAXLEN", "20", "*", "f", "v"],
    &["EVAL", "return redis.call('SET', 'drawn', math.random(1000000))", "0"],
    &["VKV.PUT", "versioned", "v"],
    &["VKV.LEASE", "GRANT", "2"],
    &["SWAPDB", "0", "1"],
    &["FLUSHDB"],
];

struct Fixture {
    sim: Sim,
    place: FakeBucket,
}

impl Fixture {
    /// Starts three nodes that compact their logs often, and waits for their first backup.
    fn new(seed: u64) -> Self {
        let place = FakeBucket::default();
        let look = move |spec: &mut NodeSpec| {
            let is_on_disk = (seed + spec.number).is_multiple_of(3);
            spec.engine = if is_on_disk { EngineKind::Disk } else { EngineKind::Memory };
            (spec.sizes.entries_kept, spec.sizes.snapshot_log_bytes) = (4, 16 * 1024);
        };
        let adjust = |_: &NodeSpec, config: &mut Config| {
            (config.backups, config.scrub_every) = (Some(schedule()), Duration::from_hours(24));
        };
        let shared = place.clone();
        let mut sim =
            Sim::with_nodes(seed, look, adjust, move |spec, node| shared.serve(spec, node));
        sim.cluster.watch().set_hashing(HashFrequency::Never);
        sim.until("it can restore", |sim| {
            sim.statuses().iter().all(|it| of(it).restorable.is_some())
        });
        Self { sim, place }
    }

    fn status(&self, number: u64) -> ArchiveStatus {
        of(&self.sim.status(number)).clone()
    }

    fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.sim.statuses().iter().any(|status| status.alarms.iter().any(|it| it.kind == kind))
    }

    /// Writes a key, and waits until every member knows that it is archived. Returns that index.
    fn archive_a_write(&mut self) -> u64 {
        let leader = self.sim.leader().unwrap();
        assert_eq!(self.sim.ask(leader, &["SET", "last", "v"]).0, ok());
        let index = self.sim.status(leader).applied;
        let has_it = |it: &ArchiveStatus| {
            it.restorable.is_some_and(|(_, to)| to.index >= index) && it.end.unwrap().index >= index
        };
        // Poll here, because archiving after a gap takes longer than `until` waits.
        for _ in 0..600 {
            if self.sim.statuses().iter().all(|it| has_it(of(it))) {
                return index;
            }
            self.sim.run_for(SECOND / 10);
        }
        panic!("entry {index} is not archived: {:#?}", self.status(leader));
    }

    /// Writes more than the log of a small disk can keep. Returns the longest wait for a reply.
    fn overflow(&mut self) -> Duration {
        let (value, leader) = ("v".repeat(32 * 1024), self.sim.leader().unwrap());
        let took = (0..SMALL_DISK_BYTES / (32 * 1024)).map(|_| {
            let (reply, took) = self.sim.ask(leader, &["SET", "large", &value]);
            assert_eq!(reply, ok());
            self.sim.run_for(SECOND / 50);
            took
        });
        took.max().unwrap()
    }

    fn shrink_disks(&mut self) {
        (1..=3)
            .for_each(|number| self.sim.world.disk(self.sim.host(number)).fill(SMALL_DISK_BYTES));
        // Wait, because nodes use the largest recent measurement of their disk.
        self.sim.run_for(45 * SECOND);
    }

    fn cluster(&self) -> String {
        self.sim.status(1).cluster
    }

    fn state_at(&self, target: Target, out: &mut Vec<u8>) -> Result<RebuiltState, ArchiveError> {
        let mut take = |replay: &ReplayState| replay.write_backup(out);
        archive::state_at(&self.place, (&self.cluster(), target), None, &mut take, &mut |_| ())
            .map(|cluster| cluster.root)
    }

    /// Restores the state at `target`, and checks that its digest matches the cluster's at that
    /// index.
    fn checked(&self, target: Target) -> Result<RebuiltState, String> {
        let built =
            self.state_at(target, &mut Vec::new()).map_err(|it| format!("{target:?}: {it}"))?;
        let had = self.sim.cluster.watch().digest_at(built.header.index.0);
        ensure(had == Some(built.digest), || format!("{target:?}: {built:?}, but it had {had:?}"))?;
        Ok(built)
    }

    /// Replays everything, and returns the gaps.
    fn gaps(&self) -> Result<Vec<Gap>, String> {
        let replayed = archive::verify(&self.place, (&self.cluster(), 0), None, &mut |_| ());
        Ok(replayed.map_err(|error| error.to_string())?.remove(0).gaps)
    }

    fn check_random_targets(&self, random: &mut Random) -> Verdict {
        let spans = archive::spans(&self.place, &self.cluster()).unwrap();
        for _ in 0..8 {
            let span = random.pick(&spans).unwrap();
            let index = random.within(span.from.index..span.to.index + 1);
            let built = self.checked(Target::Before(index + 1))?;
            ensure(built.header.index.0 == index, || format!("not at {index}: {built:?}"))?;
            let at_ms = built.header.timestamp_ms;
            let until = self.checked(Target::Until(at_ms))?.header;
            ensure(until.index.0 >= index && until.timestamp_ms == at_ms, || format!("{until:?}"))?;
        }
        let (from, to) = self.status(1).restorable.unwrap();
        let is_true = spans.iter().any(|it| it.from.index <= from.index && to.index <= it.to.index);
        ensure(is_true, || format!("the status has {from:?} to {to:?}, the place {spans:?}"))
    }

    /// Checks that a restore cannot skip over entries whose archive file is missing.
    fn check_missing_file(&self, random: &mut Random) -> Verdict {
        let cluster = self.cluster();
        let runs =
            Vec::from_iter(archive::runs_after(&self.place, &cluster, 0).map(Result::unwrap));
        let spans = archive::spans(&self.place, &cluster).unwrap();
        let span = random.pick(&spans).unwrap();
        let index = random.within(span.from.index + 1..span.to.index + 1);
        let built = self.checked(Target::Before(index + 1))?;
        for (_, file) in runs.iter().filter(|(run, _)| (run.first..=run.end.index).contains(&index))
        {
            self.place.contents().files.remove(&file.name);
        }
        match self.state_at(Target::Before(index + 1), &mut Vec::new()) {
            Err(ArchiveError::Unreachable(text)) => {
                ensure(text.contains("nearest possible"), || text)
            }
            // The restore may succeed only if a backup was taken at exactly that entry.
            other => ensure(built.entries == 0, || format!("without entry {index}: {other:?}")),
        }
    }
}

fn of(status: &quorate_api::Status) -> &ArchiveStatus {
    status.backup.as_ref().unwrap().archive.as_ref().unwrap()
}

fn start_writer(sim: &mut Sim, number: u64, is_over: Rc<Cell<bool>>) {
    let addr = sim.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone();
    let host = sim.world.add_host("a client");
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            let mut connection = Connection::open(&env, &addr).await;
            while !is_over.get() {
                let long = "v".repeat(usize::try_from(env.rng.below(8000)).unwrap());
                let write = WRITES.get(usize::try_from(env.rng.below(14)).unwrap()).copied();
                if connection.ask(write.unwrap_or(&["SET", "long", &long])).await.is_none() {
                    connection = Connection::open(&env, &addr).await;
                }
                env.clock.sleep(Duration::from_millis(env.rng.below(120))).await;
            }
            std::future::pending::<()>().await;
        })
    });
}

fn restart_all(sim: &mut Sim) {
    (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
    (1..=3).for_each(|number| sim.start(number));
}

/// Runs one seed. In one of four seeds, the backup location is down for longer than the nodes can
/// retain their logs.
fn play(seed: u64) -> Verdict {
    let (mut random, mut it) = (Random::new(seed, "archive"), Fixture::new(seed));
    let (is_over, overflows) = (Rc::new(Cell::new(false)), seed % 4 == 3);
    if overflows {
        it.shrink_disks();
        it.place.contents().is_down = true;
        it.overflow();
        it.sim.run_for(7 * SECOND);
    }
    it.place.contents().faults = Some(Random::new(seed, "place"));
    (1..=3).for_each(|number| start_writer(&mut it.sim, number, Rc::clone(&is_over)));
    for _ in 0..8 {
        it.place.contents().is_down = random.one_in(4);
        it.place.contents().wants_backup |= random.one_in(3);
        it.sim.run_for(random.duration(SECOND..3 * SECOND));
        if random.one_in(6) {
            restart_all(&mut it.sim);
        } else {
            strike(&mut it.sim, &mut random, None);
        }
    }
    is_over.set(true);
    it.place.contents().faults = None;
    it.place.contents().is_down = false;
    recover(&mut it.sim);
    let last = it.archive_a_write();
    let (gaps, reported) = (it.gaps()?, it.place.contents().reported.clone());
    ensure(gaps.is_empty() != overflows, || format!("the gaps are {gaps:?}"))?;
    let is_reported =
        |gap: &Gap| reported.iter().any(|it| it.first <= gap.last && gap.first <= it.last);
    ensure(gaps.iter().all(is_reported), || format!("{gaps:?}, but reported: {reported:?}"))?;
    ensure(it.checked(Target::End)?.header.index.0 >= last, || "it ends early".to_owned())?;
    it.check_random_targets(&mut random)?;
    it.check_missing_file(&mut random)
}

#[test]
fn every_entry_is_archived_or_in_a_reported_gap_and_restores_to_the_clusters_digest() {
    check_seeds(8, play);
}

/// With this seed, a member finds the location empty, misses the first upload, and installs a
/// snapshot.
#[test]
fn a_member_that_missed_the_first_upload_leaves_no_gap_in_the_log_archive() {
    play(20_270_109).unwrap();
}

/// Checks that a restored cluster's revisions start above the end of the archive. The old cluster
/// has issued revisions up to that end, not only up to the restore target.
fn jump(seed: u64) -> Verdict {
    let mut it = Fixture::new(seed);
    let (target, last, mut backup) = (it.archive_a_write(), it.archive_a_write(), Vec::new());
    it.state_at(Target::Before(target), &mut backup).unwrap();
    let (dir, env) = (tempfile::tempdir().unwrap(), quorate_env::real::env());
    let (config, end) = (Config::new("n1", dir.path()), archive::end_of_all(&it.place).unwrap());
    let (mut input, mut untold) = (backup.as_slice(), |_| ());
    let restoring = restore_beyond(&env, &mut input, &config, end, &mut untold);
    let index = Executor::new().unwrap().run(restoring).unwrap().index.0;
    ensure(index >= last + (1 << 30), || format!("it begins at {index}, the old one had {last}"))
}

#[test]
fn a_restored_cluster_starts_its_revisions_beyond_the_end_of_the_archive() {
    check_seeds(1, jump);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_of_the_archive_are_found() {
    use quorate_consensus::planted::PlantedBug;

    for bug in [
        PlantedBug::UncommittedArchived,
        PlantedBug::LogCutBeforeArchive,
        PlantedBug::MissingFileIgnored,
    ] {
        assert!(super::finds(bug, (0..12).filter(|seed| seed % 4 != 3), play), "{bug:?}");
    }
    assert!(super::finds(PlantedBug::JumpFromTarget, 0..1, jump));
}

#[test]
fn an_idle_cluster_writes_no_files_and_raises_no_alarm_also_with_backups_and_a_lease() {
    let mut it = Fixture::new(1);
    it.sim.ask(1, &["VKV.LEASE", "GRANT", "9999"]);
    let last = it.archive_a_write();
    let files = |it: &Fixture| archive::runs_after(&it.place, &it.cluster(), 0).count();
    let before = files(&it);
    for round in 0..50 {
        it.place.contents().wants_backup = round % 10 == 0;
        if round == 25 {
            restart_all(&mut it.sim);
        }
        it.sim.run_for(SECOND);
        assert!(!it.has_alarm(AlarmKind::ArchiveOverdue) && !it.has_alarm(AlarmKind::ArchiveGap));
    }
    assert!(it.sim.status(1).applied > last + 50 && it.status(1).lag_ms < 3000);
    assert_eq!(files(&it), before);
    it.archive_a_write();
    assert_eq!((files(&it), it.gaps()), (before + 1, Ok(Vec::new())));
}

#[test]
fn archive_uploads_fail_over_to_the_other_follower_and_then_to_the_leader() {
    let mut it = Fixture::new(2);
    let (leader, mut uploaders) = (it.sim.leader().unwrap(), Vec::new());
    for _ in 0..3 {
        it.archive_a_write();
        let by = it.status(leader).by;
        it.archive_a_write();
        assert_eq!(it.status(leader).by, by, "it stays while nothing fails");
        let number = (1..=3).find(|number| it.sim.status(*number).id == by).unwrap();
        it.place.contents().hanging.push(number);
        uploaders.push(number);
        assert!(!it.has_alarm(AlarmKind::ArchiveOverdue));
    }
    assert!(uploaders[0] != uploaders[1] && uploaders[2] == leader, "{uploaders:?}");
    it.place.contents().hanging.clear();
    it.archive_a_write();
    assert_eq!(it.gaps(), Ok(Vec::new()));
}

#[test]
fn writes_do_not_wait_for_a_dead_destination_and_a_gap_is_an_alarm_until_the_next_backup() {
    let mut it = Fixture::new(3);
    it.shrink_disks();
    let before = it.archive_a_write();
    it.place.contents().is_down = true;
    it.sim.ask(1, &["SET", "waits", "v"]);
    it.sim.run_for(33 * SECOND);
    let alarms = it.sim.status(1).alarms;
    let overdue = alarms.iter().find(|it| it.kind == AlarmKind::ArchiveOverdue);
    assert!(overdue.is_some_and(|it| it.text.contains("reports: the place has")), "{alarms:?}");
    assert!(!it.has_alarm(AlarmKind::ArchiveGap));
    assert!(it.status(2).lag_ms > 30_000 && it.status(2).is_overdue);

    let took = it.overflow();
    assert!(took < SECOND / 2, "{took:?}");
    it.sim.run_for(7 * SECOND);
    assert!(it.has_alarm(AlarmKind::ArchiveGap));
    assert_eq!(it.status(1).gap.unwrap().first, before + 1);
    it.place.contents().is_down = false;
    it.archive_a_write();
    it.sim.run_for(SECOND);
    assert!(!it.has_alarm(AlarmKind::ArchiveOverdue) && !it.has_alarm(AlarmKind::ArchiveGap));
    assert!(it.sim.statuses().iter().all(|it| of(it).counts.gaps == 1));
    let gap = it.gaps().unwrap()[0];
    assert!(gap.first == before + 1 && it.status(1).restorable.unwrap().0.index >= gap.last);
    let error = it.checked(Target::Before(before + 2)).unwrap_err();
    assert!(error.contains(&format!("targets are before entry {} (", before + 1)), "{error}");
}
