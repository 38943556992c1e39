//! Tests pipelines of reads and writes that are divided among several log entries while leaders
//! fail. The commands must keep their order, and the replies must report their outcomes correctly.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::Random;

use super::{SHARDS, Verdict, check_seeds, ensure, recover, strike};
use crate::memory::{is_oom, limited_with_shards};
use crate::sim::is_not_applied;

/// Sends a pipeline through a follower, and injects a fault while the pipeline is in progress.
fn play(seed: u64, shards: u16) -> Verdict {
    let mut random = Random::new(seed, "batches");
    let (mut sim, _) = limited_with_shards(EngineKind::Memory, shards);
    for round in 0..6 {
        let key = &*format!("list{round}");
        let large = &*if shards == 0 { "large".to_owned() } else { format!("{{{key}}}") };
        sim.look_at(key);
        let follower = (sim.leader().unwrap() + random.below(2)) % 3 + 1;
        let names = Vec::from_iter((0..80).map(|nth| nth.to_string()));
        let commands = Vec::from_iter(names.iter().map(|name| match random.below(4) {
            // This write always exceeds the memory limit, so a log entry ends before it.
            0 => vec!["SETRANGE", large, "30000000", "x"],
            1 => vec!["LLEN", key],
            _ => vec!["RPUSH", key, name],
        }));
        let asked = sim.begin(follower, &Vec::from_iter(commands.iter().map(Vec::as_slice)));
        sim.run_for(random.duration(Duration::ZERO..Duration::from_millis(40)));
        strike(&mut sim, &mut random, Some(follower));
        recover(&mut sim);
        sim.run_for(Duration::from_secs(2));
        let Frame::Array(list) = sim.ask(follower, &["LRANGE", key, "0", "-1"]).0 else {
            return Err("the list can't be read".into());
        };
        let replies = asked.so_far();
        judge(&commands, &replies, &list)
            .map_err(|wrong| format!("round {round}: {wrong}\n{replies:?}\nleft {list:?}"))?;
    }
    Ok(())
}

/// Checks the replies against the final `list`. `replies` is shorter than `commands` if the node
/// closed the connection.
fn judge(commands: &[Vec<&str>], replies: &[Frame], list: &[Frame]) -> Verdict {
    let mut len = 0;
    for (nth, command) in commands.iter().enumerate() {
        let is_applied = list.get(len) == Some(&Frame::Bulk(nth.to_string()));
        len += usize::from(is_applied);
        let is_right = match (command[0], replies.get(nth)) {
            (_, None) => true,
            ("SETRANGE", Some(reply)) => matches!(reply, Frame::Error(_)),
            (_, Some(reply)) if is_oom(reply) => false,
            (_, Some(reply)) if is_not_applied(reply) => !is_applied,
            (_, Some(Frame::Error(text))) => text.starts_with("UNKNOWN"),
            (name, Some(reply)) => {
                // A write with an unknown outcome has no known position in the order.
                let is_sure = !replies[..nth].iter().any(is_unknown);
                (name == "LLEN" || is_applied)
                    && (!is_sure || *reply == Frame::Int(len.try_into().unwrap()))
            }
        };
        ensure(is_right, || format!("number {nth}, {command:?}, got {:?}", replies.get(nth)))?;
    }
    ensure(len == list.len(), || "the list is out of order, or has an element twice".into())
}

fn is_unknown(reply: &Frame) -> bool {
    matches!(reply, Frame::Error(text) if text.starts_with("UNKNOWN"))
}

#[test]
fn a_pipeline_spanning_log_entries_keeps_order_and_correct_replies_in_a_failover() {
    check_seeds(20, |seed| play(seed, 0));
}

#[test]
fn with_shards_a_pipeline_keeps_its_order_within_a_slot() {
    check_seeds(2, |seed| play(seed, SHARDS));
}
