//! Tests the liveness and timing of watchers, lease expiry and automatic compaction. The randomized
//! simulator runs check their safety.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::versioned::watch::{WatchNotification, WatchRequest, WatchStream};
use quorate_api::versioned::{
    Compact, DeleteRange, Event, KeyRange, LeaseGrant, Op, Put, Request, Txn,
};
use quorate_api::{Api, Error};
use quorate_engine::EngineKind;
use quorate_node::{Config, Formats};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};

use crate::sim::{LONG, Sim, ok};

const ENGINES: [EngineKind; 2] = [EngineKind::Memory, EngineKind::Disk];
const SECOND: Duration = Duration::from_secs(1);

fn cluster(nodes: u64, engine: EngineKind, adjust: impl Fn(&mut Config) + 'static) -> Sim {
    let adjust = move |_: &NodeSpec, config: &mut Config| {
        (config.history_time, config.scrub_every) = (3600 * SECOND, 86_400 * SECOND);
        adjust(config);
    };
    let sim = Sim::with(1, nodes, move |spec| spec.engine = engine, adjust, |_| ());
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    sim
}

/// Disables snapshots, which would take most of the time in tests with much data.
fn without_snapshots(config: &mut Config) {
    (config.snapshot_log_bytes, config.segment_bytes) = (1 << 40, 16 << 20);
}

impl Sim {
    #[track_caller]
    pub(crate) fn run<R: Request>(&mut self, number: u64, request: &R) -> R::Response {
        let (mut session, limit) = (self.node(number).open(), self.world.now() + LONG);
        session.submit(request.call().as_call());
        loop {
            if let Poll::Ready(answer) =
                session.poll_answer(&mut Context::from_waker(Waker::noop()))
            {
                return R::parse(answer.unwrap()).unwrap();
            }
            assert!(self.world.now() < limit, "no answer");
            self.run_for(Duration::from_millis(1));
        }
    }

    fn figure(&self, number: u64, name: &str) -> u64 {
        self.node(number).figures().sum(&format!("versioned_{name}")).unwrap()
    }

    fn compactions(&self, number: u64) -> Vec<String> {
        let figures = self.node(number).figures();
        let counts = figures.numbers::<u64>("versioned_compactions_total");
        counts.filter(|(_, count)| *count > 0).map(|(cause, _)| cause.to_owned()).collect()
    }

    fn a_follower(&self) -> u64 {
        self.leader().unwrap() % 3 + 1
    }

    fn isolate(&self, number: u64) {
        (1..=3)
            .filter(|other| *other != number)
            .for_each(|other| self.cut_both_ways(number, other));
    }
}

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A stream that is polled only after it was woken, so that a lost wake-up shows.
pub(crate) struct WakeCheckedStream(Box<dyn WatchStream>, Arc<WakeFlag>);

impl WakeCheckedStream {
    fn under(sim: &Sim, number: u64, acl_version: AclVersion) -> Self {
        Self(
            sim.node(number).watch(acl_version).unwrap(),
            Arc::new(WakeFlag(AtomicBool::new(true))),
        )
    }

    /// Watches all keys from now on.
    pub(crate) fn of_all(sim: &mut Sim, number: u64) -> Self {
        let mut consumer = Self::under(sim, number, AclVersion::TRUSTED);
        let request = WatchRequest { prev_kv: true, ..WatchRequest::new(KeyRange::all()) };
        consumer.0.create(None, request).unwrap();
        assert!(matches!(consumer.next(sim), WatchNotification::Created { .. }));
        consumer
    }

    fn within(&mut self, sim: &mut Sim, time: Duration) -> Option<WatchNotification> {
        let (limit, waker) = (sim.world.now() + time, Waker::from(Arc::clone(&self.1)));
        while sim.world.now() < limit {
            if self.1.0.swap(false, Ordering::Relaxed)
                && let Poll::Ready(notice) = self.0.poll_next(&mut Context::from_waker(&waker))
            {
                waker.wake();
                return Some(notice);
            }
            sim.run_for(Duration::from_millis(1));
        }
        None
    }

    #[track_caller]
    fn next(&mut self, sim: &mut Sim) -> WatchNotification {
        self.within(sim, LONG).expect("a notice")
    }

    /// Returns the next `count` events, skipping `Created` and `NoLeader` notices.
    #[track_caller]
    pub(crate) fn events(&mut self, sim: &mut Sim, count: usize) -> Vec<Arc<Event>> {
        let mut all = Vec::new();
        while all.len() < count {
            match self.next(sim) {
                WatchNotification::Events { events, .. } => all.extend(events),
                WatchNotification::Created { .. } | WatchNotification::NoLeader => {}
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(all.len(), count);
        all
    }
}

fn puts(keys: std::ops::Range<usize>) -> Txn {
    let success = keys.map(|key| Op::Put(Put::new(format!("k{key:05}"), "v"))).collect();
    Txn { success, ..Txn::default() }
}

#[test]
fn ten_thousand_watchers_get_their_events_in_short_event_loop_iterations() {
    for engine in ENGINES {
        let mut sim = cluster(1, engine, without_snapshots);
        (0..100).for_each(|at| drop(sim.run(1, &puts(at * 100..at * 100 + 100))));
        let mut consumer = WakeCheckedStream::under(&sim, 1, AclVersion::TRUSTED);
        for key in 0..10_000 {
            let request = WatchRequest::new(KeyRange::key(format!("k{key:05}")));
            consumer.0.create(None, request.starting_at(1)).unwrap();
        }
        sim.cluster.watch().take_most_excess();
        consumer.events(&mut sim, 10_000);
        let deleted = sim.run(1, &DeleteRange { range: KeyRange::all(), prev_kv: false });
        let events = consumer.events(&mut sim, 10_000);
        assert!(events.iter().all(|event| event.kv.mod_revision == deleted.revision));
        let most = sim.cluster.watch().take_most_excess();
        assert!((8 * 1024..32 * 1024).contains(&most), "{engine:?}: {most}");
        assert_eq!(sim.figure(1, "watchers"), 10_000);
        drop(consumer);
        sim.until("they are removed", |sim| sim.figure(1, "watchers") == 0);
    }
}

#[test]
fn a_watcher_misses_nothing_when_its_node_installs_a_snapshot() {
    for (engine, compacts) in [(ENGINES[0], false), (ENGINES[1], false), (ENGINES[0], true)] {
        let mut sim = cluster(3, engine, |it| (it.snapshot_log_bytes, it.entries_kept) = (4096, 0));
        let (leader, follower) = (sim.leader().unwrap(), sim.a_follower());
        let mut consumer = WakeCheckedStream::of_all(&mut sim, follower);
        sim.isolate(follower);
        sim.run_for(5 * SECOND);
        (0..700).for_each(|at| drop(sim.run(leader, &Put::new("k", format!("{at:0500}")))));
        if compacts {
            sim.run(leader, &Compact { revision: 600 });
            // Wait for a snapshot that includes the compaction, because an older one would let the
            // watcher continue.
            let made = sim.status(leader).snapshots_made;
            while sim.status(leader).snapshots_made < made + 2 {
                sim.run(leader, &Put::new("k", "v".repeat(500)));
            }
        }
        sim.run_for(2 * SECOND);
        sim.world.wire().heal_all();
        assert_eq!(consumer.next(&mut sim), WatchNotification::NoLeader);
        if compacts {
            assert_eq!(
                consumer.next(&mut sim),
                WatchNotification::Compacted { id: 0, compact_revision: 600 }
            );
            continue;
        }
        let events = consumer.events(&mut sim, 700);
        assert!(events.iter().map(|event| event.kv.mod_revision).eq(2..702));
        assert!(events.is_sorted_by(|a, b| Some(&a.kv) == b.prev_kv.as_ref()));
        assert!(sim.status(follower).snapshots_installed > 0);
    }
}

#[test]
fn the_no_leader_notice_is_sent_once_after_three_seconds_and_not_in_an_election() {
    let mut sim = cluster(3, EngineKind::Memory, |_| ());
    let (leader, follower) = (sim.leader().unwrap(), sim.a_follower());
    let mut consumer = WakeCheckedStream::of_all(&mut sim, follower);
    sim.world.pause(sim.host(follower), 5 * SECOND, Pause::Process);
    assert_eq!(consumer.within(&mut sim, 6 * SECOND), None);
    sim.stop(leader, KillMode::Process);
    assert_eq!(consumer.within(&mut sim, 6 * SECOND), None);
    sim.isolate(follower);
    assert_eq!(consumer.within(&mut sim, Duration::from_millis(2800)), None);
    assert_eq!(consumer.within(&mut sim, SECOND), Some(WatchNotification::NoLeader));
    assert_eq!(consumer.within(&mut sim, 6 * SECOND), None);
}

#[test]
fn an_isolated_learner_reports_no_leader_and_defers_new_watches_until_it_reconnects() {
    let mut sim = cluster(3, EngineKind::Memory, |_| ());
    let (leader, learner) = (sim.leader().unwrap(), sim.a_follower());
    let operator = sim.cluster.operator_addresses()[0].clone();
    assert_eq!(sim.ask_at(&operator, &[&["DEMOTE", &format!("n{learner}")]])[0].0, ok());
    sim.run_for(SECOND);
    sim.isolate(learner);
    let revision = sim.run(leader, &Put::new("k", "v")).revision;
    let mut consumer = WakeCheckedStream::under(&sim, learner, AclVersion::TRUSTED);
    consumer.0.create(None, WatchRequest::new(KeyRange::all())).unwrap();
    assert_eq!(consumer.next(&mut sim), WatchNotification::NoLeader);
    sim.run_for(10 * SECOND);
    sim.world.wire().heal_all();
    assert_eq!(consumer.next(&mut sim), WatchNotification::Created { id: 0, revision });
}

#[test]
fn an_idle_watcher_gets_a_progress_notification_every_five_seconds() {
    let mut sim = cluster(1, EngineKind::Memory, |_| ());
    let mut consumer = WakeCheckedStream::under(&sim, 1, AclVersion::TRUSTED);
    let quiet = WatchRequest { progress_notify: true, ..WatchRequest::new(KeyRange::key("q")) };
    consumer.0.create(None, quiet).unwrap();
    consumer.next(&mut sim);
    for _ in 0..3 {
        let revision = sim.run(1, &Put::new("k", "v")).revision;
        assert_eq!(consumer.within(&mut sim, Duration::from_millis(4800)), None);
        let progress = WatchNotification::Progress { id: Some(0), revision };
        assert_eq!(consumer.within(&mut sim, SECOND), Some(progress));
    }
}

#[test]
fn a_watch_stream_ends_when_its_permissions_change_or_its_node_stops() {
    let mut sim = cluster(1, EngineKind::Memory, |_| ());
    assert_eq!(sim.ask(1, &["ACL", "SETUSER", "ann", "on", ">a", "~*", "+@versioned"]).0, ok());
    let acl_version = sim.node(1).roster().users().get(b"ann").unwrap().acl_version;
    let (mut anns, mut other) =
        (WakeCheckedStream::under(&sim, 1, acl_version), WakeCheckedStream::of_all(&mut sim, 1));
    anns.0.create(None, WatchRequest::new(KeyRange::all()).starting_at(1)).unwrap();
    sim.run(1, &Put::new("k", "v"));
    anns.events(&mut sim, 1);
    other.events(&mut sim, 1);
    assert_eq!(anns.within(&mut sim, SECOND), None);
    assert_eq!(sim.ask(1, &["ACL", "SETUSER", "ann", "resetkeys"]).0, ok());
    assert!(matches!(anns.next(&mut sim), WatchNotification::Ended(Error::NotApplied { .. })));
    assert_eq!(other.within(&mut sim, SECOND), None);
    sim.node(1).close();
    assert!(matches!(other.next(&mut sim), WatchNotification::Ended(Error::Stopped { .. })));
}

/// Returns how long a lease of `ttl` seconds lives when `disturb` is applied to the leader.
fn life_of_a_lease(ttl: i64, disturb: impl FnOnce(&mut Sim, u64)) -> Duration {
    let mut sim = cluster(3, EngineKind::Memory, |_| ());
    let (leader, follower) = (sim.leader().unwrap(), sim.a_follower());
    // Use fixed latencies, because the lease clock loses the time that each of its steps takes to
    // commit.
    for one in 1..=3 {
        sim.world.wire().set_distance(
            sim.host(one),
            sim.host(one % 3 + 1),
            Duration::from_millis(1),
        );
    }
    let mut consumer = WakeCheckedStream::of_all(&mut sim, follower);
    // Start the lease clock with another lease first.
    sim.run(follower, &LeaseGrant { ttl: 999, id: 0 });
    sim.run_for(Duration::from_millis(1480));
    let sent = sim.world.now();
    let lease = sim.run(follower, &LeaseGrant { ttl, id: 0 }).id;
    sim.run(follower, &Put { lease, ..Put::new("k", "v") });
    sim.run_for(SECOND);
    disturb(&mut sim, leader);
    consumer.events(&mut sim, 2);
    sim.world.now() - sent
}

#[test]
fn a_lease_ends_after_its_ttl_whatever_happens_to_the_leader() {
    let within = |seconds: std::ops::Range<f64>, life: Duration| {
        assert!(seconds.contains(&life.as_secs_f64()), "{life:?} is not within {seconds:?}");
    };
    within(11.0..12.5, life_of_a_lease(10, |_, _| ()));
    within(
        10.0..12.5,
        life_of_a_lease(10, |sim, it| sim.world.set_clock_rate(sim.host(it), 99_000)),
    );
    within(
        11.0..12.5,
        life_of_a_lease(10, |sim, it| sim.world.jump_clock(sim.host(it), 3_600_000)),
    );
    within(11.0..14.0, life_of_a_lease(10, |sim, it| sim.stop(it, KillMode::Process)));
    let pause = |sim: &mut Sim, it| sim.world.pause(sim.host(it), 4 * SECOND, Pause::Process);
    within(11.0..14.0, life_of_a_lease(10, pause));
    let outage = |sim: &mut Sim, _| {
        (1..=2).for_each(|number| sim.isolate(number));
        sim.run_for(20 * SECOND);
        sim.world.wire().heal_all();
    };
    within(30.0..36.0, life_of_a_lease(10, outage));
}

#[test]
fn an_idle_cluster_writes_nothing_once_its_leases_and_its_history_are_gone() {
    let mut sim = cluster(3, EngineKind::Memory, |config| config.history_time = 6 * SECOND);
    let leader = sim.leader().unwrap();
    let lease = sim.run(leader, &LeaseGrant { ttl: 2, id: 0 }).id;
    (0..5).for_each(|_| drop(sim.run(leader, &Put { lease, ..Put::new("k", "v") })));
    sim.run_for(5 * SECOND);
    assert_eq!([sim.figure(leader, "leases"), sim.figure(leader, "compacted_revision")], [0, 0]);
    sim.run_for(5 * SECOND);
    assert_eq!(sim.figure(leader, "compacted_revision"), 7);
    assert_eq!(sim.compactions(leader), ["time"]);
    let applied = sim.status(leader).applied;
    sim.run_for(20 * SECOND);
    assert_eq!(sim.status(leader).applied, applied);
}

#[test]
fn an_older_cluster_format_cancels_watches_with_upgrade_advice_and_writes_no_entry() {
    let mut sim = cluster(1, EngineKind::Memory, |config| {
        (config.formats, config.history_time) = (Formats { highest: 2, ..config.formats }, SECOND);
    });
    sim.run_for(SECOND);
    let applied = sim.status(1).applied;
    let mut consumer = WakeCheckedStream::of_all(&mut sim, 1);
    let notice = consumer.next(&mut sim);
    assert!(
        matches!(&notice, WatchNotification::Cancelled { reason, .. } if reason.contains("upgrade"))
    );
    sim.run_for(5 * SECOND);
    assert_eq!(sim.status(1).applied, applied);
}

#[test]
fn history_is_compacted_before_a_write_is_refused() {
    const LIMIT: u64 = 8 << 20;
    let value = "v".repeat(16 << 10);
    for (engine, present, cause) in
        [(ENGINES[0], 10, "size"), (ENGINES[1], 10, "size"), (ENGINES[0], 320, "space")]
    {
        let mut sim = cluster(1, engine, move |config| {
            without_snapshots(config);
            config.max_memory_bytes = LIMIT;
            config.history_bytes = (engine == EngineKind::Disk).then_some(LIMIT / 4);
        });
        let mut consumer = WakeCheckedStream::of_all(&mut sim, 1);
        for at in 0..1500 {
            sim.run(1, &Put::new(format!("k{}", at % present), value.clone()));
            consumer.events(&mut sim, 1);
            sim.run_for(Duration::from_millis(5));
        }
        sim.run_for(5 * SECOND);
        let bytes = sim.figure(1, "history_bytes");
        assert!((LIMIT / 128..=LIMIT / 4).contains(&bytes), "{engine:?}, {present} keys: {bytes}");
        assert!(sim.compactions(1).contains(&cause.to_owned()), "{:?}", sim.compactions(1));
    }
}

#[test]
fn an_oversized_revision_is_not_compacted_before_a_lagging_watcher_receives_it() {
    let mut sim = cluster(3, EngineKind::Memory, |config| config.history_bytes = Some(1024));
    let (leader, follower) = (sim.leader().unwrap(), sim.a_follower());
    sim.run(leader, &puts(0..100));
    let mut consumer = WakeCheckedStream::of_all(&mut sim, follower);
    sim.world.pause(sim.host(follower), Duration::from_millis(250), Pause::Process);
    sim.run(leader, &DeleteRange { range: KeyRange::all(), prev_kv: false });
    let revision = sim.run(leader, &Put::new("k", "v")).revision;
    consumer.events(&mut sim, 101);
    sim.run_for(5 * SECOND);
    assert_eq!(sim.figure(leader, "compacted_revision"), revision.cast_unsigned());
}

#[test]
fn long_raft_ticks_do_not_delay_the_expiry_of_a_lease() {
    let mut sim = cluster(1, EngineKind::Memory, |it| it.pace.tick = Duration::from_millis(250));
    let mut consumer = WakeCheckedStream::of_all(&mut sim, 1);
    let sent = sim.world.now();
    let lease = sim.run(1, &LeaseGrant { ttl: 20, id: 0 }).id;
    sim.run(1, &Put { lease, ..Put::new("k", "v") });
    consumer.events(&mut sim, 2);
    let life = sim.world.now() - sent;
    assert!((22 * SECOND..24 * SECOND).contains(&life), "{life:?}");
}

#[test]
fn a_lease_expires_within_750_ms_of_its_ttl_plus_ten_percent() {
    let mut sim = cluster(1, EngineKind::Memory, |_| ());
    let mut consumer = WakeCheckedStream::of_all(&mut sim, 1);
    for ttl in 2..6 {
        let sent = sim.world.now();
        let lease = sim.run(1, &LeaseGrant { ttl, id: 0 }).id;
        sim.run(1, &Put { lease, ..Put::new("k", "v") });
        consumer.events(&mut sim, 2);
        let late = sim.world.now() - sent - SECOND * u32::try_from(ttl).unwrap() * 11 / 10;
        assert!(late < SECOND * 3 / 4, "{ttl}: {late:?}");
    }
}

#[test]
fn one_deletion_makes_space_in_a_full_store() {
    let mut sim = cluster(1, EngineKind::Memory, without_snapshots);
    let value = "v".repeat(16 << 10);
    (0..300).for_each(|at| drop(sim.run(1, &Put::new(format!("k{at}"), value.clone()))));
    sim.node(1).limit_memory(4 << 20);
    sim.run_for(SECOND);
    assert!(
        matches!(sim.ask(1, &["VKV.PUT", "k", "v"]).0, Frame::Error(it) if it.starts_with("OOM"))
    );
    sim.run(1, &DeleteRange { range: KeyRange::all(), prev_kv: false });
    sim.run_for(SECOND);
    sim.run(1, &Put::new("k", "v"));
}
