//! Tests client failover: a partitioned node closes its client connections, and the other nodes
//! direct clients to the new leader and to up-to-date replicas.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_api::{Status, Topology};
use quorate_env::tasks::Task;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::queues::Connection;
use crate::sim::{Sim, is_not_applied, ok};

/// The time until a partitioned leader closes its client connections. It steps down after two
/// election timeouts, and considers itself cut off after three more.
const LET_GO: Duration = Duration::from_millis(2_500);

/// A client that has sent its commands, and listens.
#[derive(Clone, Default)]
pub(crate) struct Client {
    heard: Rc<RefCell<Vec<Frame>>>,
    pub(crate) is_closed: Rc<Cell<bool>>,
}

fn addr(sim: &Sim, number: u64) -> String {
    sim.cluster.addresses()[usize::try_from(number - 1).unwrap()].clone()
}

impl Client {
    pub(crate) fn of(
        sim: &mut Sim,
        number: u64,
        commands: &'static [&'static [&'static str]],
    ) -> Self {
        let client = Self::at_once(sim, number, commands);
        sim.run_for(Duration::from_millis(300));
        client
    }

    /// Like `of`, but returns as soon as the first reply has arrived.
    pub(crate) fn subscribed(
        sim: &mut Sim,
        number: u64,
        commands: &'static [&'static [&'static str]],
    ) -> Self {
        let client = Self::at_once(sim, number, commands);
        sim.until("the subscription is confirmed", |_| !client.heard.borrow().is_empty());
        client
    }

    /// Like `of`, but returns without advancing the simulation.
    fn at_once(sim: &mut Sim, number: u64, commands: &'static [&'static [&'static str]]) -> Self {
        let (client, addr) = (Self::default(), addr(sim, number));
        let (host, Self { heard, is_closed }) = (sim.world.add_host("a client"), client.clone());
        sim.world.start(host, move |env| -> Task {
            Box::pin(async move {
                let mut connection = Connection::open(&env, &addr).await;
                for words in commands {
                    connection.send(words).await.unwrap();
                }
                while let Some(frame) = connection.hear().await {
                    heard.borrow_mut().push(frame);
                }
                is_closed.set(true);
                std::future::pending::<()>().await;
            })
        });
        client
    }

    /// Returns the payloads of the pub/sub messages received so far.
    pub(crate) fn messages(&self) -> Vec<String> {
        let text = |frame: &Frame| match frame {
            Frame::Array(parts) => match &parts[..] {
                [_, _, Frame::Bulk(text)] => Some(text.clone()),
                _ => None,
            },
            _ => None,
        };
        self.heard.borrow().iter().filter_map(text).collect()
    }
}

fn cut_off(sim: &Sim, number: u64) {
    (1..=3).filter(|other| *other != number).for_each(|other| sim.cut_both_ways(number, other));
}

#[test]
fn an_isolated_leader_disconnects_blocked_clients_subscribers_and_failed_writers() {
    let mut sim = Sim::new(1, 3);
    let leader = sim.leader().unwrap();
    let leaving = [
        Client::of(&mut sim, leader, &[&["SUBSCRIBE", "news"]]),
        Client::of(&mut sim, leader, &[&["PING"], &["BLPOP", "q", "0"]]),
        Client::of(&mut sim, leader, &[&["PING"], &["XREAD", "BLOCK", "0", "STREAMS", "x", "$"]]),
        Client::of(&mut sim, leader, &[&["SET", "k", "v"], &["WAIT", "3", "0"]]),
    ];
    let staying = [
        Client::of(&mut sim, leader, &[&["SET", "k", "v"]]),
        Client::of(&mut sim, leader, &[&["PUBLISH", "other", "none"]]),
        Client::of(&mut sim, leader, &[&["READONLY"], &["SUBSCRIBE", "news"]]),
        Client::of(&mut sim, leader % 3 + 1, &[&["SUBSCRIBE", "news"]]),
    ];
    cut_off(&sim, leader);
    sim.run_for(LET_GO);
    for client in leaving {
        assert!(client.is_closed.get(), "{:?}", client.heard);
        assert_eq!(client.heard.borrow().len(), 1, "{:?}", client.heard);
    }
    assert!(staying.iter().all(|client| !client.is_closed.get()));
    let late = Client::of(&mut sim, leader, &[&["MULTI"], &["PUBLISH", "news", "lost"], &["EXEC"]]);
    sim.run_for(LET_GO);
    assert_eq!((late.heard.borrow().len(), late.is_closed.get()), (3, true));

    sim.world.wire().heal_all();
    sim.until("it has a leader again", |sim| !sim.status(leader).is_cut_off);
    let writer = Client::of(&mut sim, leader, &[&["SET", "k", "v"]]);
    sim.run_for(LET_GO);
    assert_eq!((writer.heard.take(), writer.is_closed.get()), (vec![ok()], false));
}

#[test]
fn an_isolated_follower_keeps_a_blpop_client_connected_until_it_gets_its_element() {
    let mut sim = Sim::new(2, 3);
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    let worker = Client::of(&mut sim, follower, &[&["BLPOP", "q", "0"]]);
    cut_off(&sim, follower);
    assert_eq!(sim.ask(leader, &["RPUSH", "q", "job"]).0, Frame::Int(1));
    // This is longer than a node waits for a leader to confirm the end of a wait.
    sim.run_for(Duration::from_secs(40));
    // The leader could not confirm that the worker is still connected, so it has popped nothing.
    // The worker's node cannot know that.
    assert_eq!(sim.ask(leader, &["LLEN", "q"]).0, Frame::Int(1));
    assert!(sim.status(follower).is_cut_off && !worker.is_closed.get());
    sim.world.wire().heal_all();
    sim.until("the worker has its answer", |_| !worker.heard.borrow().is_empty());
    let popped = ["q", "job"].map(|text| Frame::Bulk(text.to_owned()));
    assert_eq!(worker.heard.take(), [Frame::Array(popped.into())]);
}

#[test]
fn an_isolated_leader_stays_connected_to_a_blpop_client_whose_pop_may_commit() {
    let mut sim = Sim::new(5, 3);
    let leader = sim.leader().unwrap();
    let worker = Client::of(&mut sim, leader, &[&["BLPOP", "q", "0"]]);
    // The followers receive the entry with the push and the pop attempt, but their acknowledgements
    // never reach the leader.
    for other in [leader % 3 + 1, (leader + 1) % 3 + 1] {
        sim.world.wire().cut(sim.host(other), sim.host(leader));
    }
    sim.begin(leader, &[&["RPUSH", "q", "job"]]);
    sim.run_for(Duration::from_millis(100));
    cut_off(&sim, leader);
    sim.run_for(2 * LET_GO);
    assert_eq!(sim.ask(leader % 3 + 1, &["LLEN", "q"]).0, Frame::Int(0));
    assert!(worker.heard.borrow().is_empty() && !worker.is_closed.get());
    sim.world.wire().heal_all();
    sim.until("the worker has its answer", |_| !worker.heard.borrow().is_empty());
    let popped = ["q", "job"].map(|text| Frame::Bulk(text.to_owned()));
    assert_eq!(worker.heard.take(), [Frame::Array(popped.into())]);
}

#[test]
fn a_node_that_has_had_no_leader_since_its_start_keeps_its_clients() {
    let mut sim = Sim::new(6, 3);
    (1..=3).for_each(|number| sim.stop(number, KillMode::Process));
    sim.start(1);
    sim.run_for(LET_GO);
    let writer = Client::of(&mut sim, 1, &[&["SET", "k", "v"]]);
    sim.run_for(2 * LET_GO);
    assert!(matches!(&writer.heard.take()[..], [error] if is_not_applied(error)));
    assert!(sim.status(1).is_cut_off && !writer.is_closed.get());
}

#[test]
fn each_node_tells_its_subscribers_once_of_a_new_leader_and_closes_no_connection() {
    let mut sim = Sim::new(3, 3);
    let old = sim.leader().unwrap();
    let listeners = [old % 3 + 1, (old + 1) % 3 + 1]
        .map(|number| Client::of(&mut sim, number, &[&["SUBSCRIBE", "+switch-master"]]));
    sim.stop(old, KillMode::Process);
    sim.run_for(2 * LET_GO);
    let new = sim.leader().unwrap();
    let told = format!("quorate {} {}", addr(&sim, old), addr(&sim, new)).replace(':', " ");
    for listener in listeners {
        assert_eq!((listener.messages(), listener.is_closed.get()), (vec![told.clone()], false));
    }
}

#[test]
fn a_script_cannot_publish_to_the_switch_master_channel() {
    let mut sim = Sim::new(4, 3);
    let listener = Client::of(&mut sim, 1, &[&["SUBSCRIBE", "+switch-master"]]);
    let script = "return redis.call('PUBLISH', '+switch-master', 'quorate a 1 b 2')";
    let (frame, _) = sim.ask(2, &["EVAL", script, "0"]);
    assert!(matches!(&frame, Frame::Error(text) if text.contains("only the node")), "{frame:?}");
    sim.run_for(Duration::from_secs(1));
    assert_eq!(listener.messages(), [""; 0]);
}

/// Counts the running nodes, including the member itself, that advertise member `number` as a
/// replica.
fn offering(sim: &Sim, number: u64) -> usize {
    let offers = |status: &Status| {
        let topology = Topology::of(status);
        let mut followers = topology.groups.iter().flat_map(|group| &group.followers);
        followers.any(|it| it.addr == addr(sim, number) && it.has_data_to_offer())
    };
    sim.statuses().iter().filter(|status| offers(status)).count()
}

/// Starts node `number` with a slow disk. It must not be advertised as a replica until it has the
/// current data of `leader`, and no stale read may miss the key `session`.
fn comes_without_the_data(sim: &mut Sim, leader: u64, number: u64) {
    let (written, mut reads) = (sim.status(leader).applied, Vec::new());
    sim.world.disk(sim.host(number)).slow(20);
    sim.start(number);
    for step in 0.. {
        sim.run_for(Duration::from_millis(10));
        let own = sim.statuses().into_iter().find(|status| status.addr == addr(sim, number));
        let applied = own.as_ref().map_or(0, |status| status.applied);
        assert!(applied >= written || offering(sim, number) == 0, "offered at {applied}");
        if own.is_some() && applied < written && reads.len() < 200 {
            reads.push(Client::at_once(sim, number, &[&["READONLY"], &["GET", "session"]]));
        }
        if offering(sim, number) == sim.statuses().len() && own.is_some() {
            break;
        }
        assert!(step < 6000, "it is never offered");
    }
    sim.run_for(LET_GO);
    let answers = Vec::from_iter(reads.iter().filter_map(|it| it.heard.borrow().get(1).cloned()));
    assert!(!answers.is_empty() && !answers.contains(&Frame::Nil), "{answers:?}");
}

fn write_much(sim: &mut Sim, leader: u64) {
    let value = "v".repeat(100_000);
    for n in 0..20 {
        assert_eq!(sim.ask(leader, &["SET", &format!("k{n}"), &value]).0, ok());
    }
}

#[test]
fn a_new_member_is_not_advertised_and_serves_no_stale_read_until_it_has_data() {
    let mut sim = Sim::with_spares(7, 3, 1);
    let leader = sim.leader().unwrap();
    write_much(&mut sim, leader);
    assert_eq!(sim.ask(leader, &["SET", "session", "valid"]).0, ok());
    let host = sim.host(4);
    sim.cluster.enlist(host);
    comes_without_the_data(&mut sim, leader, 4);
}

#[test]
fn a_restarted_member_is_not_advertised_and_serves_no_stale_read_until_it_has_data() {
    let mut sim = Sim::new(8, 3);
    let leader = sim.leader().unwrap();
    let away = leader % 3 + 1;
    write_much(&mut sim, leader);
    assert_eq!(sim.ask(away, &["SET", "session", "valid"]).0, ok());
    write_much(&mut sim, leader);
    sim.stop(away, KillMode::Process);
    write_much(&mut sim, leader);
    comes_without_the_data(&mut sim, leader, away);
}

#[test]
fn a_lagging_member_is_not_advertised_as_a_replica_until_it_catches_up() {
    let mut sim = Sim::with(9, 3, |_| (), |_, config| config.segment_bytes = 256 * 1024, |_| ());
    let leader = sim.leader().unwrap();
    let (stuck, sound) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    sim.until("both are offered", |sim| offering(sim, stuck) + offering(sim, sound) == 6);
    sim.world.disk(sim.host(stuck)).fill(0);
    write_much(&mut sim, leader);
    sim.until("nobody offers it", |sim| {
        assert_eq!(offering(sim, sound), 3);
        offering(sim, stuck) == 0
    });
    assert!(sim.status(leader).members.iter().all(|member| member.silent_ms == 0));
    sim.world.disk(sim.host(stuck)).repair();
    sim.until("all offer it", |sim| offering(sim, stuck) == 3);
    assert_eq!(sim.status(stuck).applied, sim.status(leader).applied);
}
