//! Builds the shards section of INFO. Each shard repeats some fields of the Raft section with the
//! prefix `shard<number>_`, so that tools can check a shard's replica in the same way as a node.

use quorate_api::Status;
use quorate_api::shards::ShardStatus;

use super::{InfoData, InfoLines, members, one_line};

pub(super) fn describe(facts: &InfoData<'_>, lines: &mut InfoLines) {
    lines.put("num_shards", facts.status.shards.len());
    facts.usage.iter().for_each(|usage| lines.put("cores", usage.cores));
    if let Some(load) = facts.session.server.env.tasks.cpu_load() {
        lines.put("process_cpu_percent", load.process_percent);
        for thread in load.threads {
            let (running, waiting) = (thread.running_percent, thread.waiting_percent);
            let name = format!("thread_load_{}", thread.name);
            lines.put(&name, format_args!("running={running},waiting={waiting}"));
        }
    }
    let errors = facts.session.server.counters.cross_slot.borrow().clone();
    if errors.count > 0 {
        lines.put("cross_slot_errors", errors.count);
        lines.put("cross_slot_errors_last_ms", errors.last_ms);
        lines.put("cross_slot_errors_commands", errors.names.join(","));
    }
    for (name, texts) in
        [("change", facts.status.changes()), ("obstacle", facts.status.obstacles())]
    {
        for (at, text) in texts.iter().enumerate() {
            lines.put(&format!("layout_{name}{at}"), one_line(text));
        }
    }
    for shard in &facts.status.shards {
        for line in of_shard(&facts.status, shard).0.lines() {
            lines.line(&format!("shard{}_{line}", shard.shard));
        }
    }
}

fn of_shard(root: &Status, shard: &ShardStatus) -> InfoLines {
    let ShardStatus { slots, known, lacks_copy, recent_commands, .. } = shard;
    let (mut lines, own) = (InfoLines::default(), shard.nearest());
    lines.put("slots", slots);
    if let Some(label) = root.namespace_label(shard) {
        lines.put("namespace", shard.namespace);
        lines.put("namespace_label", label);
        lines.put("whole", u8::from(shard.is_whole));
    }
    if shard.namespace.first_shard() == shard.shard
        && let Some(usage) = root.quota_of(shard.namespace)
    {
        lines.put("namespace_quota_bytes", usage.quota_bytes);
        lines.put("namespace_used_bytes", usage.used_bytes);
        lines.put("namespace_quota_state", usage.state.as_str());
        lines.put("namespace_quota_remedy", usage.remedy);
    }
    if let Some(names) = root.layout.as_ref().and_then(|it| it.voters_of(shard.shard)) {
        lines.put("placement", names.join(","));
    }
    lines.put("raft_role", shard.role());
    lines.put("state_digest", format_args!("{:016x}", own.digest));
    lines.put("clock_ahead_ms", own.clock_ahead_ms);
    for (name, number) in [
        ("node", own.node),
        ("term", known.term),
        ("leader", known.leader),
        ("commit_index", own.commit),
        ("applied_index", own.applied),
        ("log_last_index", own.log_last),
        ("keys", known.keys()),
        ("used_memory", known.engine_memory_bytes),
        ("data_bytes", known.data_bytes()),
        ("disk_bytes", known.disk_bytes()),
        ("writes", own.writes),
        ("reads", own.reads),
        ("recent_writes", recent_commands.0),
        ("recent_reads", recent_commands.1),
        ("moving", u64::from(shard.is_moving)),
        ("lacks_copy", u64::from(*lacks_copy)),
    ] {
        lines.put(name, number);
    }
    for (name, text) in [
        ("client_node", &shard.client_node),
        ("read_only", &own.read_only),
        ("trouble", &own.trouble),
        ("waits_for", &own.waits_for),
        ("stopped", &own.stopped),
    ] {
        text.iter().for_each(|text| lines.put(name, one_line(text)));
    }
    members(&mut lines, known);
    lines
}
