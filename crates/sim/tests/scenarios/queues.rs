//! Tests which blocked consumer is served, and when, with consumers on every node. The
//! longest-waiting consumer must be served first.

use std::time::Duration;

use quorate_api::Api as _;
use quorate_env::tasks::Task;
use quorate_env::{Env, Stream};
use quorate_sim::resp::{Frame, Reader, encode_request};
use quorate_sim::world::{KillMode, Pause};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::sim::{LONG, Sim, ok};

/// The fault to inject on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The leader cannot reach any member for a while, but still reaches its clients.
    CutOff,
    /// The leader is killed, and its clients lose their connections.
    Killed,
}

pub(crate) struct Connection {
    pub(crate) stream: Box<dyn Stream>,
    reader: Reader,
}

impl Connection {
    pub(crate) async fn open(env: &Env, addr: &str) -> Self {
        loop {
            if let Ok(stream) = env.net.connect(addr).await {
                return Self { stream, reader: Reader::default() };
            }
            env.clock.sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends a command and returns its reply, or `None` if the connection is broken.
    pub(crate) async fn ask(&mut self, words: &[&str]) -> Option<Frame> {
        self.send(words).await?;
        self.hear().await
    }

    pub(crate) async fn send(&mut self, words: &[&str]) -> Option<()> {
        let mut bytes = Vec::new();
        encode_request(words, &mut bytes);
        self.stream.write_all(&bytes).await.ok()
    }

    pub(crate) async fn hear(&mut self) -> Option<Frame> {
        let mut buffer = [0; 4096];
        loop {
            if let Some(frame) = self.reader.next_frame().unwrap() {
                return Some(frame);
            }
            let Ok(len @ 1..) = self.stream.read(&mut buffer).await else { return None };
            self.reader.feed(&buffer[..len]);
        }
    }
}

/// The seeds to try. Only with some seeds does the blocked client register with the leader again
/// before its node has received the entry with the pop.
const RACE_SEEDS: std::ops::Range<u64> = 1..25;

/// Pushes two elements, and injects `fault` after the leader has popped one for a client whose node
/// does not know that yet. Returns the number of elements left.
fn left_of_two(seed: u64, fault: Fault) -> Frame {
    let mut sim = Sim::new(seed, 3);
    let leader = sim.leader().unwrap();
    let behind = leader % 3 + 1;
    let waiting = sim.begin(behind, &[&["BLPOP", "q", "0"]]);
    sim.run_for(Duration::from_millis(300));
    // Cut the link after the client is confirmed, when the leader appends the entry.
    let (node, last) = (sim.node(leader), sim.status(leader).log_last);
    let push = sim.begin(leader, &[&["RPUSH", "q", "first", "second"]]);
    sim.world.run_until_or(sim.world.now() + LONG, || node.status().log_last > last);
    drop(node);
    sim.cut_both_ways(leader, behind);
    assert_eq!(sim.answers(push)[0].0, Frame::Int(2));
    sim.until("it has popped one", |sim| {
        let next = sim.status((leader + 1) % 3 + 1);
        next.applied == sim.status(leader).applied && next.applied > sim.status(behind).applied
    });
    if fault == Fault::Killed {
        sim.stop(leader, KillMode::Process);
    } else {
        sim.run_for(Duration::from_secs(3));
        sim.heal_both_ways(leader, behind);
    }
    let bulk = |text: &str| Frame::Bulk(text.to_owned());
    let popped = sim.answers(waiting).remove(0).0;
    assert_eq!(popped, Frame::Array(vec![bulk("q"), bulk("first")]));
    sim.run_for(Duration::from_secs(1));
    sim.ask(behind, &["LLEN", "q"]).0
}

#[test]
fn blpop_pops_only_one_element_if_its_follower_learns_of_the_commit_late() {
    for fault in [Fault::Killed, Fault::CutOff] {
        for seed in RACE_SEEDS {
            assert_eq!(left_of_two(seed, fault), Frame::Int(1), "{fault:?}, seed {seed}");
        }
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_node_that_registers_its_blocked_clients_too_early_is_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    plant(Some(PlantedBug::TicketsHandedInEarly));
    let left: Vec<Frame> = RACE_SEEDS.map(|seed| left_of_two(seed, Fault::CutOff)).collect();
    plant(None);
    assert!(left.contains(&Frame::Int(0)), "not found: {left:?}");
}

#[test]
fn the_longest_waiting_client_is_served_first_on_any_node() {
    let mut sim = Sim::new(3, 3);
    let leader = sim.leader().unwrap();
    let mut waiting = Vec::new();
    for number in [leader % 3 + 1, leader, (leader + 1) % 3 + 1, leader] {
        waiting.push(sim.begin(number, &[&["BLPOP", "q", "0"], &["PING"]]));
        sim.run_for(Duration::from_millis(300));
    }
    for (nth, asked) in waiting.into_iter().enumerate() {
        let element = nth.to_string();
        assert_eq!(sim.ask(1, &["RPUSH", "q", &element]).0, Frame::Int(1));
        let answers: Vec<_> = sim.answers(asked).into_iter().map(|answer| answer.0).collect();
        let bulk = |text: &str| Frame::Bulk(text.to_owned());
        let popped = Frame::Array(vec![bulk("q"), bulk(&element)]);
        assert_eq!(answers, [popped, Frame::Simple("PONG".to_owned())]);
    }
}

#[test]
fn a_stream_reader_receives_entries_added_through_any_node() {
    let mut sim = Sim::new(5, 3);
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    assert!(matches!(sim.ask(1, &["XADD", "s", "1-1", "f", "old"]).0, Frame::Bulk(_)));
    assert_eq!(sim.ask(1, &["XGROUP", "CREATE", "s", "g", "$"]).0, ok());
    let of_group = |consumer: &'static str| {
        ["XREADGROUP", "GROUP", "g", consumer, "BLOCK", "0", "STREAMS", "s", ">"]
    };
    let mut begin = |node: u64, words: &[&str]| {
        let asked = sim.begin(node, &[words]);
        sim.run_for(Duration::from_millis(300));
        asked
    };
    let readers = [
        begin(leader, &["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]),
        begin(follower, &["XREAD", "BLOCK", "0", "STREAMS", "none", "s", "$", "1-1"]),
        begin(follower, &of_group("first")),
        begin(leader, &["XREAD", "BLOCK", "250", "STREAMS", "s", "$"]),
    ];
    let second = begin(leader, &of_group("second"));
    assert_eq!(sim.ask(follower, &["XADD", "s", "2-1", "f", "new"]).0, Frame::Bulk("2-1".into()));
    let bulk = |text: &str| Frame::Bulk(text.to_owned());
    let entry = |id: &str, value: &str| {
        let fields = Frame::Array(vec![bulk("f"), bulk(value)]);
        let entries = Frame::Array(vec![Frame::Array(vec![bulk(id), fields])]);
        Frame::Array(vec![Frame::Array(vec![bulk("s"), entries])])
    };
    let new = entry("2-1", "new");
    let answers = readers.map(|asked| sim.answers(asked).remove(0).0);
    assert_eq!(answers, [new.clone(), new.clone(), new, Frame::Nil]);
    assert_eq!(sim.ask(1, &["XADD", "s", "3-1", "f", "next"]).0, bulk("3-1"));
    assert_eq!(sim.answers(second).remove(0).0, entry("3-1", "next"));
}

#[test]
fn nothing_is_popped_for_a_client_that_has_gone() {
    let mut sim = Sim::new(4, 3);
    let leader = sim.leader().unwrap();
    let addr = sim.cluster.addresses()[usize::try_from(leader % 3).unwrap()].clone();
    let client = sim.world.add_host("one that hangs up");
    sim.world.start(client, move |env| -> Task {
        Box::pin(async move {
            let mut connection = Connection::open(&env, &addr).await;
            let mut bytes = Vec::new();
            encode_request(&["BLPOP", "q", "0"], &mut bytes);
            connection.stream.write_all(&bytes).await.unwrap();
            env.clock.sleep(Duration::from_millis(500)).await;
            drop(connection);
            std::future::pending::<()>().await;
        })
    });
    sim.run_for(Duration::from_secs(1));
    assert_eq!(sim.ask(leader, &["RPUSH", "q", "a"]).0, Frame::Int(1));
    sim.run_for(Duration::from_secs(1));
    assert_eq!(sim.ask(leader, &["LLEN", "q"]).0, Frame::Int(1));
    assert_eq!(sim.ask(leader, &["SET", "k", "v"]).0, ok());
}

#[test]
fn a_push_and_the_blocked_pop_that_it_serves_share_one_log_entry_on_any_nodes() {
    let mut sim = Sim::new(5, 3);
    let leader = sim.leader().unwrap();
    for (waits_at, pushes_at) in (1..=3).flat_map(|one| (1..=3).map(move |two| (one, two))) {
        let waiting = sim.begin(waits_at, &[&["BRPOP", "q", "0"]]);
        sim.run_for(Duration::from_millis(300));
        let before = sim.status(leader).applied;
        assert_eq!(sim.ask(pushes_at, &["LPUSH", "q", "job"]).0, Frame::Int(1));
        let popped = Frame::Array(vec![Frame::Bulk("q".into()), Frame::Bulk("job".into())]);
        assert_eq!(sim.answers(waiting).remove(0).0, popped);
        let commits = sim.status(leader).applied - before;
        assert_eq!(commits, 1, "from node {pushes_at} to node {waits_at}");
    }
}

/// The connection to an unresponsive node is closed only after five election timeouts.
#[test]
fn a_client_on_an_unreachable_node_is_skipped_but_keeps_its_queue_position() {
    // In the last case the client's node receives nothing, but its vote requests arrive.
    for (hears, is_heard) in [(false, false), (true, false), (false, true)] {
        let mut sim = Sim::new(6, 3);
        let leader = sim.leader().unwrap();
        let (near, far) = (sim.host(leader), sim.host(leader % 3 + 1));
        let [oldest, second, third, youngest] =
            [leader % 3 + 1, leader, leader, leader].map(|at| {
                let waiting = sim.begin(at, &[&["BLPOP", "q", "0"]]);
                sim.run_for(Duration::from_millis(300));
                waiting
            });
        for (passes, from, to) in [(hears, near, far), (is_heard, far, near)] {
            if !passes {
                sim.world.wire().cut(from, to);
            }
        }
        sim.run_for(Duration::from_millis(400));
        let job =
            |name: &str| Frame::Array(vec![Frame::Bulk("q".into()), Frame::Bulk(name.into())]);
        assert_eq!(sim.ask(leader, &["RPUSH", "q", "pushed"]).0, Frame::Int(1));
        assert_eq!(sim.answers(second).remove(0).0, job("pushed"));
        // After a RENAME, the blocked clients' pops are not in the same log entry as the write.
        sim.ask_all(leader, &[&["RPUSH", "other", "renamed"], &["RENAME", "other", "q"]]);
        assert_eq!(sim.answers(third).remove(0).0, job("renamed"));
        sim.world.wire().heal_all();
        sim.run_for(Duration::from_secs(3));
        assert_eq!(sim.ask(leader, &["RPUSH", "q", "a", "b"]).0, Frame::Int(2));
        assert_eq!([oldest, youngest].map(|it| sim.answers(it).remove(0).0), [job("a"), job("b")]);
    }
}

#[test]
fn a_job_stays_in_its_list_until_the_only_worker_is_reachable_again() {
    let mut sim = Sim::new(7, 3);
    let leader = sim.leader().unwrap();
    let waiting = sim.begin(leader % 3 + 1, &[&["BLPOP", "q", "0"]]);
    sim.run_for(Duration::from_millis(300));
    sim.world.pause(sim.host(leader % 3 + 1), Duration::from_secs(1), Pause::Process);
    sim.run_for(Duration::from_millis(400));
    let pushed = sim.ask_all(leader, &[&["RPUSH", "q", "job"], &["LLEN", "q"]]);
    assert_eq!(pushed[1].0, Frame::Int(1));
    let job = Frame::Array(vec![Frame::Bulk("q".into()), Frame::Bulk("job".into())]);
    assert_eq!(sim.answers(waiting).remove(0).0, job);
}
