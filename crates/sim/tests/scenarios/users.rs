//! Tests that none of a user's commands takes effect after the user's deletion is acknowledged. The
//! users write through every node while one node is partitioned.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_sim::resp::Frame;

use crate::queues::Connection;
use crate::sim::{Sim, ok};

const ROUNDS: u64 = 4;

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
    let (memory, disk) = (EngineKind::Memory, EngineKind::Disk);
    for (seed, engine, shards) in [(1, memory, 0), (2, memory, 0), (3, disk, 0), (4, memory, 2)] {
        let trail = play(seed, engine, shards);
        for round in 0..ROUNDS {
            let (user, fence) = (format!("u{round}"), format!("no more of u{round}"));
            let fence = trail.iter().position(|it| *it == fence).expect("a fence");
            let last = trail.iter().rposition(|it| *it == user).expect("something written");
            assert!(last < fence, "seed {seed}: {user} has written after its fence");
        }
    }
}
