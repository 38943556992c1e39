//! INFO's section about the shards. Each has some lines like those of the section Raft, after
//! `shard<number>_`, so that tools can judge its member as they judge a node.

use quorate_api::shards::ShardStatus;

use super::{Facts, Lines, members, one_line};

pub(super) fn describe(facts: &Facts<'_>, lines: &mut Lines) {
    lines.put("num_shards", facts.status.shards.len());
    facts.usage.iter().for_each(|usage| lines.put("cores", usage.cores));
    for shard in &facts.status.shards {
        for line in of_shard(shard).0.lines() {
            lines.line(&format!("shard{}_{line}", shard.shard));
        }
    }
}

fn of_shard(shard @ ShardStatus { slots, known, lacks_copy, .. }: &ShardStatus) -> Lines {
    let (mut lines, own) = (Lines::default(), shard.nearest());
    lines.put("slots", slots);
    lines.put("raft_role", shard.role());
    lines.put("state_digest", format_args!("{:016x}", own.digest));
    lines.put("clock_ahead_ms", own.clock_ahead_ms);
    for (name, number) in [
        ("node", own.node),
        ("term", own.term),
        ("leader", own.leader),
        ("commit_index", own.commit),
        ("applied_index", own.applied),
        ("log_last_index", own.log_last),
        ("keys", known.keys()),
        ("used_memory", own.engine_memory_bytes),
        ("data_bytes", own.data_bytes()),
        ("disk_bytes", own.disk_bytes()),
        ("writes", own.writes),
        ("reads", own.reads),
        ("lacks_copy", u64::from(*lacks_copy)),
    ] {
        lines.put(name, number);
    }
    for (name, text) in [
        ("read_only", &own.read_only),
        ("trouble", &own.trouble),
        ("waits_for", &own.waits_for),
        ("stopped", &own.stopped),
    ] {
        text.iter().for_each(|text| lines.put(name, one_line(text)));
    }
    members(&mut lines, own);
    lines
}
