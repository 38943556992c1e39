//! Steps the wall clocks of a majority several times, one node after the other. A step can depose
//! the leader before or after that leader has recorded the step.

use std::time::Duration;

use quorate_sim::resp::Frame;
use quorate_sim::world::Random;

use super::{SHARDS, Verdict, check_seeds};
use crate::healing::in_zones;
use crate::sim::ok;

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
        for (key, written_at) in &keys {
            let reply = sim.ask(1, &["TTL", key]).0;
            let expected = TTL.saturating_sub(sim.world.now() - *written_at).as_secs();
            let is_near = |left: i64| left.abs_diff(expected.cast_signed()) <= TOLERANCE.as_secs();
            if !matches!(reply, Frame::Int(left) if is_near(left)) {
                return Err(format!("{key} has {reply:?} of {expected} s, after {steps:?}"));
            }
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
