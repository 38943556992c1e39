//! Contains regression tests for bugs that the simulator found. Most tests run the affected crate
//! directly on a simulated host.

use std::cell::RefCell;
use std::io::IoSlice;
use std::path::Path;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use quorate_consensus::log::{HardState, Log, LogConfig};
use quorate_consensus::snapshot::{SnapshotError, SnapshotStore};
use quorate_consensus::{
    ConfigurationChange, Group, GroupId, GroupInit, GroupOutput, GroupRole, Index, MemberChange,
    MembershipConfig, NodeId, OutgoingMessage, Pace, SnapshotMetadata, Term,
};
use quorate_env::tasks::Task;
use quorate_env::{Env, OpenMode};
use quorate_sim::campaign::Campaign;
use quorate_sim::client::swarm::EnabledFamilies;
use quorate_sim::fault::Profile;
use quorate_sim::member::boot;
use quorate_sim::run::run;
use quorate_sim::setup::RunSettings;
use quorate_sim::world::{ExitReason, TraceMode, World};

/// Runs `main` on its own simulated host, and returns how the process ended.
fn lived(main: impl FnOnce(Env) -> Task) -> ExitReason {
    let mut world = World::new(1, TraceMode::Digest);
    let host = world.add_host("n1");
    world.start(host, main);
    while world.run_for(Duration::from_secs(10)) && world.is_up(host) {}
    world.take_ending().expect("it has ended").1
}

fn voters(count: u64) -> MembershipConfig {
    MembershipConfig { voters: (1..=count).map(NodeId).collect(), ..MembershipConfig::default() }
}

/// Seed 1253 of the first campaign: because of the flipped bit, the node thought that a newer
/// version had written the file, and never started.
#[test]
fn a_flipped_bit_in_a_snapshots_format_version_is_reported_as_corruption() {
    let ending = lived(|env| {
        Box::pin(async move {
            let dir = Path::new("/snapshots");
            let store =
                SnapshotStore::open(env.disk.clone(), dir, GroupId(1)).expect("a new directory");
            let mark =
                SnapshotMetadata { index: Index(50), term: Term(3), configuration: voters(3) };
            let mut writer = store.writer(&mark).expect("there is space");
            writer.write(b"state").expect("there is space");
            writer.finish().expect("there is space");
            let file =
                env.disk.open(&store.path(mark.index), OpenMode::Write).expect("it is there");
            file.write_at(&[IoSlice::new(&[5])], 8).expect("there is space");
            let read = store.reader(&store.path(mark.index));
            assert!(matches!(read, Err(SnapshotError::Damage { .. })));
        })
    });
    assert_eq!(ending, ExitReason::Exited);
}

/// Passes the next completion of the log to `group`, if there is one.
async fn poll_log(group: &mut Group, out: &mut GroupOutput) -> Poll<()> {
    let done = std::future::poll_fn(|cx| Poll::Ready(group.log().borrow_mut().poll_done(cx))).await;
    done.map(|done| group.log_done(&done, out).expect("the log is written"))
}

async fn settle(group: &mut Group, out: &mut GroupOutput) {
    loop {
        while group.advance(out).expect("the log takes it") {}
        out.messages.clear();
        out.install = None;
        let done = poll_log(group, out).await;
        if done.is_pending() && !group.is_writing() {
            return;
        }
    }
}

/// Seeds 645, 743 and 1405 of the first campaign: the leader failed right after it had sent its
/// snapshot. In seed 531 of a later campaign the disk was slow as well.
#[test]
fn member_that_got_a_snapshot_and_nothing_else_can_ask_for_votes() {
    let ending = lived(|env| {
        Box::pin(async move {
            let log =
                Log::open(&env, Path::new("/log"), LogConfig::default()).expect("a new log").0;
            let log = Rc::new(RefCell::new(log));
            let start = GroupInit {
                hard_state: HardState { term: Term(3), ..HardState::default() },
                ..first_start(&env, 2)
            };
            let mut group = Group::start(&start, log).expect("an empty log fits");
            let mut out = GroupOutput::default();
            let mark =
                SnapshotMetadata { index: Index(50), term: Term(3), configuration: voters(3) };
            // The member has been running for a while.
            settle(&mut group, &mut out).await;
            assert!(group.offer_snapshot(NodeId(1), Term(3), &mark));
            // The disk has not reported yet that the log has restarted after the snapshot.
            for _ in 0..100 {
                while group.advance(&mut out).expect("the log takes it") {}
                group.tick();
            }
            for _ in 0..4 {
                settle(&mut group, &mut out).await;
                env.clock.sleep(Duration::from_millis(30)).await;
            }
            assert_eq!(group.commit(), Index(50));
            for _ in 0..100 {
                group.tick();
                settle(&mut group, &mut out).await;
            }
            assert_eq!(group.role(), GroupRole::Candidate, "nobody answers");
        })
    });
    assert_eq!(ending, ExitReason::Exited);
}

/// One of three voters with a new log.
fn first_start(env: &Env, number: u64) -> GroupInit {
    GroupInit {
        group: GroupId(1),
        node: NodeId(number),
        pace: Pace::default(),
        hard_state: HardState::default(),
        configuration: voters(3),
        applied: Index(0),
        snapshot: None,
        doubt: None,
        seed: 1,
        since: env.clock.now(),
        now: env.clock.now(),
    }
}

/// Three voters on one host, whose messages the test delivers itself.
struct ThreeVoters {
    env: Env,
    groups: Vec<Group>,
}

impl ThreeVoters {
    async fn new(env: &Env) -> Self {
        let mut groups = Vec::new();
        for number in 1..=3 {
            let dir = format!("/log{number}");
            let log = Log::open(env, Path::new(&dir), LogConfig::default()).expect("a new log").0;
            let start = first_start(env, number);
            let group = Group::start(&start, Rc::new(RefCell::new(log)));
            groups.push(group.expect("an empty log fits"));
        }
        groups.iter_mut().for_each(|group| group.set_may_lead(true));
        // A member that has just started grants no vote.
        env.clock.sleep(Duration::from_secs(5)).await;
        Self { env: env.clone(), groups }
    }

    fn group(&mut self, node: u64) -> &mut Group {
        let at = usize::try_from(node - 1).expect("a small number");
        self.groups.get_mut(at).expect("one of three")
    }

    /// Returns the outgoing messages of `node` once all its data is durable.
    async fn hear(&mut self, node: u64) -> Vec<OutgoingMessage> {
        let (env, group, mut said) = (self.env.clone(), self.group(node), Vec::new());
        let mut out = GroupOutput::default();
        let mut quiet = 0;
        // Votes are written to disk too, and only waiting reveals when they are durable.
        while quiet < 3 {
            while group.advance(&mut out).expect("the log takes it") {}
            let done = poll_log(group, &mut out).await;
            said.append(&mut out.messages);
            quiet = if done.is_pending() { quiet + 1 } else { 0 };
            env.clock.sleep(Duration::from_millis(20)).await;
        }
        said
    }

    fn carry(&mut self, from: u64, message: &OutgoingMessage) {
        let (mut bytes, now) = (Vec::new(), self.env.clock.now());
        message.encode(&mut bytes);
        self.group(message.to.0).step(NodeId(from), bytes.into(), now).expect("its own bytes");
    }

    /// Delivers messages until none are left.
    async fn settle(&mut self) {
        loop {
            let mut quiet = true;
            for from in 1..=3 {
                for message in self.hear(from).await {
                    quiet = false;
                    self.carry(from, &message);
                }
            }
            if quiet {
                return;
            }
        }
    }

    async fn elect(&mut self, node: u64) {
        while self.group(node).role() != GroupRole::Leader {
            self.group(node).tick();
            self.settle().await;
        }
    }
}

/// Seed 59 of profile `members`: the leader kept leading after it had learned of its removal, while
/// a later entry was still in flight. When that entry was acknowledged, raft-rs looked for the
/// leader among the members and panicked.
#[test]
fn a_removed_leader_steps_down_and_does_not_panic_on_acks_of_later_log_entries() {
    let ending = lived(|env| {
        Box::pin(async move {
            let mut three = ThreeVoters::new(&env).await;
            three.elect(1).await;
            let removal = ConfigurationChange {
                steps: vec![MemberChange::Remove(NodeId(1))],
                ..ConfigurationChange::default()
            };
            three.group(1).change(&removal).expect("it leads");
            let first = three.hear(1).await;
            three.group(1).propose(b"later".to_vec()).expect("it leads");
            let second = three.hear(1).await;
            let mut answers = Vec::new();
            for message in first.iter().chain(&second) {
                three.carry(1, message);
                answers.extend(
                    three.hear(message.to.0).await.into_iter().map(|it| (message.to.0, it)),
                );
            }
            let to_leader = answers.iter().filter(|(_, answer)| answer.to == NodeId(1));
            let answers: Vec<_> = to_leader.collect();
            assert_eq!(answers.len(), 4, "each of two followers has taken each of two entries");
            for (from, answer) in answers {
                three.carry(*from, answer);
                three.hear(1).await;
            }
            assert_eq!(three.group(1).role(), GroupRole::Follower);
            assert!(!three.group(1).configuration().is_voter(NodeId(1)));
        })
    });
    assert_eq!(ending, ExitReason::Exited);
}

/// Most seeds of the first swarm campaign: a member that had just joined checked commands against
/// format 1, and answered `RPUSH` with an `ERR` that asked for an upgrade of the other members.
#[test]
fn a_member_that_has_not_applied_the_cluster_format_answers_loading() {
    let storm = Duration::from_millis(1)..Duration::from_millis(2);
    let profile = Profile { calm: Duration::ZERO, storm, ..Profile::calm() };
    let families = EnabledFamilies::parse("pipelines").expect("a family");
    let setup =
        RunSettings { nodes: 5, sessions: 9, profile, families, ..RunSettings::new(boot()) };
    let report = run(0, &setup, TraceMode::Digest);
    assert_eq!(report.judgement.violations, []);
    let is_loading = |branch: &String| branch.starts_with("LOADING");
    assert!(report.branches.keys().any(is_loading), "no command reached a new member in time");
}

/// Seed 276: an I/O error closed a follower's log while no batch was pending. The node kept running
/// without ever storing another entry, and its clients' writes timed out.
#[test]
fn a_node_stops_if_its_log_fails_between_batches() {
    let (_, report) = Campaign::default().run(276, TraceMode::Digest).expect("no profile");
    assert_eq!(report.judgement.violations, []);
}
