//! Steps the wall clocks of a majority several times, one node after the other. A step can depose
//! the leader before or after that leader has recorded the step. Finally, all nodes restart with
//! slower clocks.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Random, SimTime};

use super::{SHARDS, Verdict, check_seeds};
use crate::healing::in_zones;
use crate::sim::{Sim, ok};

const HOUR_MS: i64 = 3_600_000;
/// How far the wall clocks are from the true time after a step.
const ERRORS_MS: [i64; 6] = [0, 0, -HOUR_MS, HOUR_MS, -8 * HOUR_MS, 8 * HOUR_MS];
const TTL: Duration = Duration::from_mins(30);
const TOLERANCE: Duration = Duration::from_secs(5);

fn play(seed: u64, shards: u16) -> Verdict {
    let mut random = Random::new(seed, "clock steps");
    let mut sim = in_zones(seed, 1, move |spec| spec.shards = shards, |_, _| ());
    let (mut keys, mut errors_ms, mut steps) = (Vec::new(), [0; 3], Vec::new());
    for round in 0..5 {
        let key = format!("key{round}");
        assert_eq!(sim.ask(1, &["SET", &key, "v", "EX", &TTL.as_secs().to_string()]).0, ok());
        keys.push((key, sim.world.now()));
        let (error_ms, first) = (*random.pick(&ERRORS_MS).unwrap(), random.below(3));
        for index in (first..first + random.within(2..4)).map(|it| it % 3) {
            let before_ms =
                std::mem::replace(&mut errors_ms[usize::try_from(index).unwrap()], error_ms);
            sim.world.jump_clock(sim.host(index + 1), error_ms - before_ms);
            steps.push((index + 1, error_ms / HOUR_MS));
            sim.run_for(Duration::from_millis(*random.pick(&[0, 300, 2_000]).unwrap()));
        }
        sim.run_for(Duration::from_secs(*random.pick(&[4, 4, 20, 70]).unwrap()));
        check_ttls(&mut sim, &keys).map_err(|error| format!("{error}, after {steps:?}"))?;
        if round == 4 {
            // The log's time stands still from the last entry until the restart.
            for (key, _) in &keys {
                assert_eq!(sim.ask(1, &["SET", key, "w", "KEEPTTL"]).0, ok());
            }
            let behind_ms = *random.pick(&[15_000, 600_000, 5 * HOUR_MS]).unwrap();
            (1..=3).for_each(|node| sim.stop(node, KillMode::Power));
            for (node, own_ms) in (1..).zip(errors_ms) {
                sim.world.jump_clock(sim.host(node), error_ms - own_ms - behind_ms);
            }
            sim.start_all(3);
            let context = format!("after {steps:?} and a restart {behind_ms} ms behind");
            check_ttls(&mut sim, &keys).map_err(|error| format!("{error}, {context}"))?;
        }
    }
    Ok(())
}

/// Checks the remaining TTL of each key, which is given with the time at which it was written.
fn check_ttls(sim: &mut Sim, keys: &[(String, SimTime)]) -> Verdict {
    for (key, written_at) in keys {
        let reply = sim.ask(1, &["TTL", key]).0;
        let expected = TTL.saturating_sub(sim.world.now() - *written_at).as_secs();
        let is_near = |left: i64| left.abs_diff(expected.cast_signed()) <= TOLERANCE.as_secs();
        if !matches!(reply, Frame::Int(left) if is_near(left)) {
            return Err(format!("{key} has {reply:?} of {expected} s"));
        }
    }
    Ok(())
}

#[test]
fn no_sequence_of_clock_steps_changes_a_short_ttl() {
    check_seeds(12, |seed| play(seed, 0));
}

#[test]
fn with_shards_no_sequence_of_clock_steps_changes_a_short_ttl() {
    check_seeds(3, |seed| play(seed, SHARDS));
}

#[test]
fn time_agrees_with_absolute_deadlines_on_a_follower_with_a_wrong_clock() {
    for (shards, error_ms) in [(0, -2 * HOUR_MS), (0, 2 * HOUR_MS), (SHARDS, -2 * HOUR_MS)] {
        let mut sim = in_zones(1, 0, move |spec| spec.shards = shards, |_, _| ());
        let follower = sim.leader().unwrap() % 3 + 1;
        for step_ms in [error_ms, error_ms, -2 * error_ms] {
            sim.world.jump_clock(sim.host(follower), step_ms);
            sim.run_for(Duration::from_secs(4));
            for time in [&["TIME"][..], &["EVAL_RO", "return redis.call('TIME')", "1", "key"]] {
                let Frame::Array(parts) = sim.ask(follower, time).0 else { panic!("{time:?}") };
                let Frame::Bulk(seconds) = &parts[0] else { panic!("{parts:?}") };
                let deadline = (seconds.parse::<u64>().unwrap() + TTL.as_secs()).to_string();
                assert_eq!(sim.ask(follower, &["SET", "key", "v", "EXAT", &deadline]).0, ok());
                let keys = [("key".to_owned(), sim.world.now())];
                assert_eq!(check_ttls(&mut sim, &keys), Ok(()), "{shards}, {step_ms}, {time:?}");
            }
        }
    }
}
