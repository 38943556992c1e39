//! Tests that the commands of a worker with a job wait out an outage, whereas the commands of other
//! clients fail quickly.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_sim::resp::Frame;
use quorate_sim::world::Pause;

use super::{SECOND, others, stall_majority, start};
use crate::queues::Connection;
use crate::random::check_seeds;
use crate::sim::{Sim, is_not_applied, ok};

/// The progress of a job, which increments a counter and reads it back.
#[derive(Default)]
struct Job {
    increments: Cell<i64>,
    /// The first reply that was not the expected reply.
    failure: RefCell<Option<String>>,
}

impl Job {
    /// Pipelines one to three rounds of an increment and a read.
    async fn step(&self, env: &Env, connection: &mut Connection) -> Result<(), String> {
        let rounds = 1 + env.rng.below(3);
        for _ in 0..rounds {
            connection.send(&["INCR", "{q}counter"]).await;
            connection.send(&["GET", "{q}counter"]).await;
        }
        for _ in 0..rounds {
            let expected = self.increments.get() + 1;
            match (connection.hear().await, connection.hear().await) {
                (Some(Frame::Int(written)), Some(Frame::Bulk(read)))
                    if written == expected && read == expected.to_string() => {}
                replies => return Err(format!("{replies:?} instead of {expected}")),
            }
            self.increments.set(expected);
        }
        Ok(())
    }
}

/// Starts a worker that pops a job, and processes the job on other connections, as RQ does.
fn start_job(sim: &mut Sim, node: u64) -> Rc<Job> {
    sim.ask(node, &["RPUSH", "q", "job"]);
    let job = Rc::new(Job::default());
    let running = Rc::clone(&job);
    start(sim, node, |env, addr| async move {
        let mut popping = Connection::open(&env, &addr).await;
        assert!(matches!(popping.ask(&["BLPOP", "q", "0"]).await, Some(Frame::Array(_))));
        let mut connection = Connection::open(&env, &addr).await;
        loop {
            if let Err(failure) = running.step(&env, &mut connection).await {
                running.failure.replace(Some(failure));
                return;
            }
            env.clock.sleep(Duration::from_micros(env.rng.below(10_000))).await;
            if env.rng.below(8) == 0 {
                connection = Connection::open(&env, &addr).await;
            }
        }
    });
    sim.until("the job has begun", |_| job.increments.get() > 0);
    job
}

fn cut_off(sim: &Sim, node: u64) {
    others(node).iter().for_each(|other| sim.cut_both_ways(node, *other));
}

#[test]
fn a_queue_consumer_sees_no_error_or_reordering_in_an_outage_of_up_to_25_seconds() {
    check_seeds(8, |seed| {
        let (is_on_leader, is_partition) = (seed & 1 == 0, seed & 2 == 0);
        let (engine, shards) =
            if seed & 4 == 0 { (EngineKind::Memory, 0) } else { (EngineKind::Disk, 2) };
        let mut sim = Sim::of_three(seed, engine, shards, |_, _| ());
        sim.look_at("q");
        let leader = sim.leader().unwrap();
        let node = if is_on_leader { leader } else { leader % 3 + 1 };
        let job = start_job(&mut sim, node);
        for outage in [6 * SECOND, SECOND, 25 * SECOND] {
            if is_partition {
                cut_off(&sim, node);
            } else {
                for other in others(node) {
                    sim.world.pause(sim.host(other), outage, Pause::Process);
                }
            }
            sim.run_for(outage);
            sim.world.wire().heal_all();
            let before = job.increments.get();
            sim.until("the job continues", |_| {
                job.increments.get() > before + 10 || job.failure.borrow().is_some()
            });
            if let Some(failure) = job.failure.take() {
                return Err(format!("in an outage of {outage:?}: {failure}"));
            }
        }
        Ok(())
    });
}

#[test]
fn a_queue_consumer_that_has_used_publish_keeps_its_connection_in_an_outage() {
    let mut sim = Sim::of_three(1, EngineKind::Memory, 0, |_, _| ());
    let node = sim.leader().unwrap() % 3 + 1;
    sim.ask(node, &["RPUSH", "q", "job"]);
    let replies = Rc::new(RefCell::new(Vec::new()));
    let received = Rc::clone(&replies);
    start(&mut sim, node, |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        connection.ask(&["BLPOP", "q", "0"]).await;
        for command in
            [&["PUBLISH", "events", "1"][..], &["PUBLISH", "events", "2"], &["INCR", "n"]]
        {
            let reply = connection.ask(command).await;
            received.borrow_mut().push(reply);
            env.clock.sleep(3 * SECOND).await;
        }
    });
    sim.until("the worker has published", |_| !replies.borrow().is_empty());
    cut_off(&sim, node);
    sim.run_for(8 * SECOND);
    sim.world.wire().heal_all();
    sim.until("the job has ended", |_| replies.borrow().len() == 3);
    assert_eq!(*replies.borrow(), [0, 0, 1].map(|number| Some(Frame::Int(number))));
}

#[test]
fn a_pipeline_of_megabytes_waits_out_an_outage() {
    const ROUNDS: i64 = 1000;
    for is_on_leader in [true, false] {
        // With the simulator's tiny default segments, the pipeline alone would take over 30 s.
        let mut sim = Sim::with(4, 3, |_| (), |_, config| config.segment_bytes = 16 << 20, |_| ());
        let leader = sim.leader().unwrap();
        let node = if is_on_leader { leader } else { leader % 3 + 1 };
        sim.ask(node, &["RPUSH", "q", "job"]);
        let replies = Rc::new(RefCell::new(Vec::new()));
        let received = Rc::clone(&replies);
        start(&mut sim, node, |env, addr| async move {
            let mut connection = Connection::open(&env, &addr).await;
            assert!(matches!(connection.ask(&["BLPOP", "q", "0"]).await, Some(Frame::Array(_))));
            env.clock.sleep(2 * SECOND).await;
            for _ in 0..ROUNDS {
                connection.send(&["INCR", "counter"]).await;
                connection.send(&["SET", "result", &"x".repeat(2000)]).await;
            }
            for _ in 0..2 * ROUNDS {
                let reply = connection.hear().await;
                received.borrow_mut().push(reply);
            }
        });
        sim.run_for(SECOND);
        cut_off(&sim, node);
        sim.run_for(12 * SECOND);
        sim.world.wire().heal_all();
        let expected = Vec::from_iter((1..=ROUNDS).flat_map(|n| [Some(Frame::Int(n)), Some(ok())]));
        sim.until("all commands have a reply", |_| replies.borrow().len() == expected.len());
        let replies = replies.take();
        assert_eq!(replies.iter().zip(&expected).find(|(reply, wanted)| reply != wanted), None);
    }
}

#[test]
fn in_an_outage_a_busy_queue_consumer_waits_30_seconds_but_other_hosts_fail_fast() {
    let mut sim = Sim::new(1, 3);
    let leader = sim.leader().unwrap();
    let job = start_job(&mut sim, leader);
    stall_majority(&mut sim, 60 * SECOND);
    for command in [&["SET", "k", "v"][..], &["GET", "k"]] {
        let (reply, took) = sim.ask(leader, command);
        assert!(matches!(reply, Frame::Error(_)) && took < 4 * SECOND, "{reply:?} after {took:?}");
    }
    sim.run_for(24 * SECOND);
    assert_eq!(*job.failure.borrow(), None);
    sim.run_for(8 * SECOND);
    assert!(job.failure.borrow().is_some());
}

#[test]
fn a_queue_consumer_whose_last_blpop_timed_out_fails_fast_in_an_outage() {
    let mut sim = Sim::new(2, 3);
    sim.ask(1, &["RPUSH", "q", "job"]);
    let reply = Rc::new(RefCell::new(None));
    let received = Rc::clone(&reply);
    start(&mut sim, 1, |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        assert!(matches!(connection.ask(&["BLPOP", "q", "0"]).await, Some(Frame::Array(_))));
        assert_eq!(connection.ask(&["BLPOP", "q", "0.1"]).await, Some(Frame::Nil));
        env.clock.sleep(2 * SECOND).await;
        received.replace(connection.ask(&["GET", "k"]).await);
    });
    sim.run_for(SECOND);
    cut_off(&sim, 1);
    sim.run_for(4 * SECOND);
    assert!(reply.borrow().as_ref().is_some_and(is_not_applied), "{reply:?}");
}

#[test]
fn a_new_connection_waits_out_an_outage_only_with_a_busy_consumers_user_and_host() {
    let mut sim = Sim::new(3, 3);
    let leader = sim.leader().unwrap();
    for user in ["worker", "web"] {
        sim.ask(leader, &["ACL", "SETUSER", user, "on", ">secret", "~*", "+@all"]);
    }
    sim.ask(leader, &["RPUSH", "q", "job"]);
    let replies = Rc::new(RefCell::new(Vec::new()));
    let received = Rc::clone(&replies);
    start(&mut sim, leader, |env, addr| async move {
        let log_in = async |user| {
            let mut connection = Connection::open(&env, &addr).await;
            assert_eq!(connection.ask(&["AUTH", user, "secret"]).await, Some(ok()));
            connection
        };
        let mut popping = log_in("worker").await;
        assert!(matches!(popping.ask(&["BLPOP", "q", "0"]).await, Some(Frame::Array(_))));
        env.clock.sleep(2 * SECOND).await;
        for user in ["web", "worker"] {
            let reply = log_in(user).await.ask(&["SET", "k", "v"]).await;
            received.borrow_mut().extend(reply);
        }
    });
    sim.run_for(SECOND);
    stall_majority(&mut sim, 12 * SECOND);
    sim.until("both have a reply", |_| replies.borrow().len() == 2);
    let replies = replies.take();
    assert!(is_not_applied(&replies[0]) && replies[1] == ok(), "{replies:?}");
}
