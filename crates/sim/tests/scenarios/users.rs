//! Tests that an acknowledged change of the users stays in force, although nodes are partitioned
//! or restart.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::long::bulk;
use crate::queues::Connection;
use crate::sim::{Sim, ok};

const ROUNDS: u64 = 4;
/// The seed, the engine and the number of shards of each run.
const RUNS: [(u64, EngineKind, u16); 4] = [
    (1, EngineKind::Memory, 0),
    (2, EngineKind::Memory, 0),
    (3, EngineKind::Disk, 0),
    (4, EngineKind::Memory, 2),
];
const SET_PASSWORD: &[&str] = &["ACL", "SETUSER", "default", ">pw"];
const GET: &[&str] = &["GET", "secret"];

/// Writes as `user` for as long as that user can authenticate.
async fn write(env: Env, addr: String, user: String, written: Rc<Cell<u64>>) {
    let mut connection = Connection::open(&env, &addr).await;
    while connection.ask(&["AUTH", &user, "pw"]).await.is_some_and(|reply| reply == ok()) {
        while let Some(reply) = connection.ask(&["RPUSH", "trail", &user]).await {
            written.set(written.get() + u64::from(matches!(reply, Frame::Int(_))));
            env.clock.sleep(Duration::from_millis(env.rng.below(5))).await;
        }
        connection = Connection::open(&env, &addr).await;
    }
}

/// Returns the list that the users have written, with a marker after each user's deletion.
fn play(seed: u64, engine: EngineKind, shards: u16) -> Vec<String> {
    let mut sim = Sim::of_three(seed, engine, shards, |_, _| ());
    for round in 0..ROUNDS {
        let user = format!("u{round}");
        let rules = ["ACL", "SETUSER", &user, "on", ">pw", "+rpush", "~trail"];
        assert_eq!(sim.ask(1, &rules).0, ok());
        let written = Rc::new(Cell::new(0));
        for addr in sim.cluster.addresses() {
            let (user, written) = (user.clone(), Rc::clone(&written));
            let host = sim.world.add_host("a user");
            sim.world.start(host, move |env| -> Task {
                Box::pin(async move {
                    write(env, addr, user, written).await;
                    std::future::pending::<()>().await;
                })
            });
        }
        sim.until("they write", |_| written.get() > 20);
        // Commands wait on the partitioned node, which has checked them against its outdated
        // permissions.
        let lonely = round % 3 + 1;
        let others = [lonely % 3 + 1, (lonely + 1) % 3 + 1];
        others.iter().for_each(|other| sim.cut_both_ways(lonely, *other));
        sim.run_for(Duration::from_millis(40 * round));
        sim.until("one of the others leads", |sim| {
            sim.leader().is_some_and(|leader| leader != lonely)
        });
        assert_eq!(sim.ask(others[0], &["ACL", "DELUSER", &user]).0, Frame::Int(1));
        let fence = format!("no more of {user}");
        assert!(matches!(sim.ask(others[1], &["RPUSH", "trail", &fence]).0, Frame::Int(_)));
        others.iter().for_each(|other| sim.heal_both_ways(lonely, *other));
        sim.run_for(Duration::from_secs(1));
    }
    sim.look_at("trail");
    sim.until("all have the same state", |sim| {
        let digests: Vec<_> = sim.statuses().iter().map(|status| status.digest).collect();
        digests.len() == 3 && digests.iter().all(|digest| *digest == digests[0])
    });
    let Frame::Array(trail) = sim.ask(1, &["LRANGE", "trail", "0", "-1"]).0 else { panic!() };
    let text = |frame| match frame {
        Frame::Bulk(text) => text,
        other => panic!("{other:?}"),
    };
    trail.into_iter().map(text).collect()
}

#[test]
fn no_command_of_a_user_takes_effect_after_the_users_deletion_is_acknowledged() {
    for (seed, engine, shards) in RUNS {
        let trail = play(seed, engine, shards);
        for round in 0..ROUNDS {
            let (user, fence) = (format!("u{round}"), format!("no more of u{round}"));
            let fence = trail.iter().position(|it| *it == fence).expect("a fence");
            let last = trail.iter().rposition(|it| *it == user).expect("something written");
            assert!(last < fence, "seed {seed}: {user} has written after its fence");
        }
    }
}

fn is_no_auth(frame: &Frame) -> bool {
    matches!(frame, Frame::Error(text) if text.starts_with("NOAUTH"))
}

#[test]
fn a_password_set_just_before_a_power_failure_is_enforced_even_without_a_quorum() {
    for (seed, engine, shards) in RUNS {
        let mut sim = Sim::of_three(seed, engine, shards, |_, _| ());
        assert_eq!(sim.ask(1, &["SET", "secret", "v"]).0, ok());
        assert_eq!(sim.ask(seed % 3 + 1, SET_PASSWORD).0, ok());
        (1..=3).for_each(|number| sim.stop(number, KillMode::Power));
        for number in 1..=3 {
            sim.start(number);
            sim.run_for(Duration::from_secs(2));
            let (reply, _) = sim.ask_all(number, &[&["READONLY"], GET]).remove(1);
            assert!(is_no_auth(&reply), "seed {seed}, node {number}: {reply:?}");
            sim.stop(number, KillMode::Power);
        }
    }
}

#[test]
fn only_connections_opened_before_a_password_was_set_keep_access_without_auth() {
    const PAUSE: Duration = Duration::from_secs(12);
    for (seed, engine, shards) in RUNS {
        let mut sim = Sim::of_three(seed, engine, shards, |_, _| ());
        assert_eq!(sim.ask(1, &["SET", "secret", "v"]).0, ok());
        let older = sim.begin_in_parts(1, &[&["PING"], GET], PAUSE);
        sim.run_for(Duration::from_secs(1));
        (1..=2).for_each(|other| sim.cut_both_ways(3, other));
        sim.until("one of the others leads", |sim| sim.leader().is_some_and(|it| it != 3));
        assert_eq!(sim.ask(1, SET_PASSWORD).0, ok());

        // Node 3 does not know the password yet, and admits these clients.
        let stranger = sim.begin_in_parts(3, &[&["PING"], GET], PAUSE / 2);
        let user = sim.begin_in_parts(3, &[&["PING"], &["AUTH", "pw"], GET], PAUSE / 2);
        let subscriber = sim.begin(3, &[&["READONLY"], &["SUBSCRIBE", "news"]]);
        sim.until("the client has subscribed", |_| subscriber.is_answered());
        (1..=2).for_each(|other| sim.heal_both_ways(3, other));

        let (reply, _) = sim.answers(stranger).remove(1);
        assert!(is_no_auth(&reply), "seed {seed}: {reply:?}");
        assert_eq!(sim.answers(user).remove(2).0, bulk("v"), "seed {seed}");
        assert_eq!(sim.answers(older).remove(1).0, bulk("v"), "seed {seed}");
        sim.ask_all(3, &[&["AUTH", "pw"], &["PUBLISH", "news", "private"]]);
        sim.run_for(Duration::from_secs(1));
        assert_eq!(subscriber.so_far().len(), 2, "seed {seed}: {:?}", subscriber.so_far());
    }
}

#[test]
fn a_connection_opened_during_an_outage_keeps_access_when_a_password_is_set_later() {
    let mut sim = Sim::new(1, 3);
    assert_eq!(sim.ask(1, &["SET", "secret", "v"]).0, ok());
    (2..=3).for_each(|number| sim.stop(number, KillMode::Process));
    sim.run_for(Duration::from_secs(3));
    let idle = sim.begin_in_parts(1, &[&["PING"], GET], Duration::from_secs(12));
    sim.run_for(Duration::from_secs(4));
    (2..=3).for_each(|number| sim.start(number));
    sim.run_for(Duration::from_secs(5));
    assert_eq!(sim.ask(2, SET_PASSWORD).0, ok());
    assert_eq!(sim.answers(idle).remove(1).0, bulk("v"));
}
