//! Implements INFO, which reports node and front-end statistics in the standard Redis sections and
//! in Quorate's own sections.
//!
//! Some fields differ from Redis. `used_memory_lua` covers the main interpreter of each shard, but
//! not those of worker threads. `lazyfree_pending_objects` counts flushed keys and other
//! allocations that are waiting to be freed; their memory never causes a write to be refused.
//! `commandstats` counts a script's calls on the node that runs the script, with a duration of
//! zero. It divides the time of pipelined commands that complete together, whereas the percentiles
//! record the full time for each command.

mod load;
mod shards;

use quorate_api::alarm::{Alarm, AlarmKind};
use quorate_api::backup::BackupStatus;
use quorate_api::counters::Category;
use quorate_api::figures::{Metric, Value, seconds};
use quorate_api::{Args, Reply, Status};
use quorate_env::Usage;

use crate::commands::hello::REDIS_VERSION;
use crate::commands::role::{host_and_port, leading};
use crate::commands::save::{ChangeCounts, SaveStatus};
use crate::commands::sentinel::summary;
use crate::commands::text;
use crate::denials::DenialReason;
use crate::diagnostics::sight::{DiagnosticKind, ViewPermissions};
use crate::session::Session;
use crate::stats::Stats;
use crate::words::is;

/// The data from which the sections of one INFO reply are built.
struct InfoData<'a> {
    session: &'a Session,
    status: Status,
    stats: Stats,
    /// The process's resource usage. `None` unless this node runs in a process of its own.
    usage: Option<Usage>,
}

/// Writes a section's lines.
type SectionWriter = fn(&InfoData<'_>, &mut InfoLines);

/// The sections in their order. By default INFO shows all except [`ON_REQUEST`].
const SECTIONS: [(&str, SectionWriter); 18] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", modules),
    ("Commandstats", commandstats),
    ("Errorstats", errorstats),
    ("Latencystats", latencystats),
    ("Cluster", cluster),
    ("Keyspace", keyspace),
    ("Raft", raft),
    ("Shards", shards::describe),
    ("Load", load::describe),
    ("Sentinel", sentinel),
    ("Metrics", metrics),
];

/// As in Redis, these sections are shown only by name or with `all`.
const ON_REQUEST: [&str; 2] = ["Commandstats", "Latencystats"];

/// INFO shows these sections only if the client names them. Tools mistake a server that reports
/// `Sentinel` for a sentinel without data, `Metrics` repeats field names of other sections, and
/// `Shards` and `Load` may be long.
const BY_NAME: [&str; 4] = ["Sentinel", "Metrics", "Shards", "Load"];

/// Lines of the form `name:value`.
#[derive(Default)]
struct InfoLines(String);

impl InfoLines {
    fn line(&mut self, line: &str) {
        self.0.push_str(line);
        self.0.push_str("\r\n");
    }

    fn put(&mut self, name: &str, value: impl std::fmt::Display) {
        self.line(&format!("{name}:{value}"));
    }

    /// Writes counters that CONFIG RESETSTAT does not affect.
    fn put_counters(&mut self, status: &Status, category: Category) {
        for counter in category.counters() {
            if let Some(name) = counter.info {
                self.put(name, counter.value(status));
            }
        }
    }

    /// Writes how much each counter has grown since the last CONFIG RESETSTAT.
    fn put_counters_since_reset(&mut self, facts: &InfoData<'_>, category: Category) {
        let at_reset = facts.session.server.counters.status_at_reset.borrow();
        for counter in category.counters() {
            let Some(name) = counter.info else { continue };
            // Saturate, because installing a snapshot can lower a counter below its value at the
            // reset.
            self.put(name, counter.value(&facts.status).saturating_sub(counter.value(&at_reset)));
        }
    }
}

impl Session {
    pub(crate) fn info(&self, args: Args<'_>) -> Reply {
        // Ray sends exactly `INFO SENTINEL`, and treats any server with a non-empty reply as a
        // sentinel. Monitoring scripts that ask for `sentinel` in lower case still get the section.
        if args.len() == 2 && args.at(1) == b"SENTINEL" {
            return text(String::new());
        }
        let facts = InfoData {
            session: self,
            status: self.server.api().status(),
            stats: self.server.stats(),
            usage: self.server.env.tasks.usage(),
        };
        let wants_all = args.len() == 1
            || args
                .iter_from(1)
                .any(|name| ["all", "everything", "default"].iter().any(|all| is(name, all)));
        let wants_more = args.iter_from(1).any(|name| is(name, "all") || is(name, "everything"));
        let mut lines = InfoLines::default();
        for (name, section) in SECTIONS {
            let wants = wants_all
                && !BY_NAME.contains(&name)
                && (!ON_REQUEST.contains(&name) || wants_more);
            if wants || args.iter_from(1).any(|wanted| is(wanted, name)) {
                if !lines.0.is_empty() {
                    lines.0.push_str("\r\n");
                }
                lines.line(&format!("# {name}"));
                section(&facts, &mut lines);
            }
        }
        text(lines.0)
    }
}

fn modules(_: &InfoData<'_>, lines: &mut InfoLines) {
    const DETAILS: &str = "api=1,filters=0,usedby=[],using=[],options=[]";
    for (name, version) in super::modules::MODULES {
        lines.put("module", format_args!("name={name},ver={version},{DETAILS}"));
    }
}

fn server(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let server = &facts.session.server;
    let settings = server.settings.borrow();
    let port = settings.iter().find(|setting| setting.name == "port");
    lines.put("redis_version", REDIS_VERSION);
    lines.put("server_name", "quorate");
    lines.put("quorate_version", &server.version);
    lines.put("redis_git_sha1", "00000000");
    lines.put("redis_git_dirty", 0);
    lines.put("redis_build_id", "0");
    lines.put("redis_mode", server.mode());
    if let Some(usage) = &facts.usage {
        lines.put("os", &usage.system_name);
    }
    lines.put("arch_bits", usize::BITS);
    if let Some(usage) = &facts.usage {
        lines.put("process_id", usage.process_id);
    }
    lines.put("run_id", &server.run_id);
    lines.put("tcp_port", port.map_or("0", |setting| &setting.value));
    lines.put("server_time_usec", server.env.clock.wall_us());
    lines.put("uptime_in_seconds", facts.status.uptime_ms / 1000);
    lines.put("uptime_in_days", facts.status.uptime_ms / 86_400_000);
    for (nth, it) in server.certificates.iter().flat_map(|all| all()).enumerate() {
        let value = format!("expires={},file={}", it.expires_s, it.file);
        lines.put(&format!("certificate{nth}"), value);
    }
    for (name, value) in &server.facts {
        lines.put(name, value);
    }
}

fn clients(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let server = &facts.session.server;
    let profiles = server.shared.registry.all();
    let blocked = profiles.iter().filter(|profile| profile.blocked.get()).count();
    let watching = profiles.iter().filter(|profile| profile.watched.get() > 0).count();
    let watched: usize = profiles.iter().map(|profile| profile.watched.get()).sum();
    lines.put("connected_clients", facts.stats.connections);
    lines.put("cluster_connections", 0);
    lines.put("maxclients", server.connections_max.get());
    lines.put("blocked_clients", blocked);
    let subscribed = profiles.iter().filter(|profile| !profile.subscriptions.get().is_zero());
    let tracking = profiles.iter().filter(|profile| profile.tracking.get().is_some());
    lines.put("tracking_clients", tracking.count());
    lines.put("pubsub_clients", subscribed.count());
    lines.put("watching_clients", watching);
    lines.put("total_watched_keys", watched);
}

/// Formats a size like the `*_human` fields of Redis, for example `1.50K`.
pub(super) fn human(bytes: u64) -> String {
    let (mut whole, mut hundredths, mut unit) = (bytes, 0, 'B');
    for next in ['K', 'M', 'G', 'T'] {
        if whole < 1024 {
            break;
        }
        hundredths = (whole % 1024) * 100 / 1024;
        (whole, unit) = (whole / 1024, next);
    }
    if unit == 'B' { format!("{whole}B") } else { format!("{whole}.{hundredths:02}{unit}") }
}

/// Formats `part / whole` as a percentage with two decimals, as Redis does.
fn percent(part: u64, whole: u64) -> String {
    let hundredths = u128::from(part) * 10_000 / u128::from(whole.max(1));
    format!("{}.{:02}%", hundredths / 100, hundredths % 100)
}

fn memory(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let used = facts.status.engine_memory_bytes;
    // In Redis, 0 means that there is no limit.
    let max = Some(facts.status.max_memory_bytes).filter(|max| *max != u64::MAX).unwrap_or(0);
    let payload = facts.status.engine_payload_bytes.min(used);
    lines.put("used_memory", used);
    lines.put("used_memory_human", human(used));
    if let Some(usage) = &facts.usage {
        lines.put("used_memory_rss", usage.resident_bytes);
        lines.put("used_memory_rss_human", human(usage.resident_bytes));
        // The storage engine does not track its peak usage. The process's peak is at least as high.
        let peak = usage.resident_bytes_peak.max(used);
        lines.put("used_memory_peak", peak);
        lines.put("used_memory_peak_human", human(peak));
        lines.put("used_memory_peak_perc", percent(used, peak));
    }
    lines.put("used_memory_overhead", used - payload);
    lines.put("used_memory_dataset", payload);
    lines.put("used_memory_dataset_perc", percent(payload, used));
    if let Some(usage) = &facts.usage {
        lines.put("total_system_memory", usage.machine_bytes);
        lines.put("total_system_memory_human", human(usage.machine_bytes));
    }
    lines.put("used_memory_lua", facts.status.lua_memory_bytes);
    lines.put("used_memory_lua_human", human(facts.status.lua_memory_bytes));
    lines.put("maxmemory", max);
    lines.put("maxmemory_human", human(max));
    lines.put("maxmemory_policy", facts.status.eviction.policy.name());
    if facts.status.can_evict_caches.is_some() {
        lines.put("has_cache_list", 1);
    }
    if let Some(usage) = facts.usage.as_ref().filter(|_| used > 0) {
        let hundredths = u128::from(usage.resident_bytes) * 100 / u128::from(used);
        let (whole, part) = (hundredths / 100, hundredths % 100);
        lines.put("mem_fragmentation_ratio", format_args!("{whole}.{part:02}"));
    }
    // The memory of client buffers, excluding the small buffer that every connection has.
    lines.put("mem_clients_normal", facts.session.server.shared.pool.used());
    lines.put("lazyfree_pending_objects", facts.status.engine_waiting);
    lines.put_counters_since_reset(facts, Category::Memory);
    lines.put("number_of_cached_scripts", facts.status.scripts);
    lines.put("engine", facts.status.engine);
}

/// Writes the CPU time of the process. The section is empty if that time is unknown.
fn cpu(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let Some(usage) = &facts.usage else { return };
    let parts = [
        ("", usage.cpu),
        ("_children", usage.cpu_children),
        ("_main_thread", usage.cpu_main_thread),
    ];
    for (of, time) in parts {
        for (kind, time) in [("sys", time.system), ("user", time.user)] {
            let (seconds, us) = (time.as_secs(), time.subsec_micros());
            lines.put(&format!("used_cpu_{kind}{of}"), format_args!("{seconds}.{us:06}"));
        }
    }
}

/// Returns the state of the RDB file. A node without such a file reports its snapshots and
/// scheduled backups instead.
fn save_status(facts: &InfoData<'_>) -> SaveStatus {
    let (server, status) = (&facts.session.server, &facts.status);
    if let Some(saver) = server.saver.borrow().as_ref() {
        return saver.status.get();
    }
    let backup = status.backup.as_ref().and_then(|backup| backup.history.last.as_ref());
    SaveStatus {
        is_append_only: false,
        is_rewrite_due: false,
        has_refused_rewrite: false,
        is_running: false,
        has_failed: status.alarms.iter().any(|alarm| alarm.kind == AlarmKind::BackupFailed),
        // Without a backup, report the node's start time, as Redis does before its first save.
        saved_ms: backup.map_or(server.started_ms, |backup| backup.at_ms),
        saved_index: status.snapshot_index,
        saved_counts: ChangeCounts::of(status),
        count: status.snapshots_made,
    }
}

fn persistence(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let status = &facts.status;
    lines.put("loading", u8::from(status.loading));
    lines.put("async_loading", 0);
    let saves = save_status(facts);
    lines.put("rdb_changes_since_last_save", saves.changes(status));
    lines.put("rdb_bgsave_in_progress", u8::from(saves.is_running));
    lines.put("rdb_last_save_time", saves.saved_ms / 1000);
    lines.put("rdb_last_bgsave_status", if saves.has_failed { "err" } else { "ok" });
    lines.put("rdb_saves", saves.count);
    // On a node that maintains no RDB or append-only file, report `aof_enabled:1`, because the Raft
    // log takes the place of the append-only file.
    let has_files = facts.session.server.saver.borrow().is_some();
    lines.put("aof_enabled", u8::from(saves.is_append_only || !has_files));
    lines.put("aof_rewrite_in_progress", u8::from(saves.is_rewriting()));
    lines.put("aof_rewrite_scheduled", u8::from(saves.is_rewrite_due && !saves.is_running));
    lines.put("aof_last_bgrewrite_status", if saves.has_rewrite_failed() { "err" } else { "ok" });
    let mut groups = status.shard_members().chain([status]);
    let writable = groups.all(|it| it.read_only.is_none() && it.stopped.is_none());
    lines.put("aof_last_write_status", if writable { "ok" } else { "err" });
    lines.put("aof_current_size", status.log_bytes);
}

fn stats(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let stats = &facts.stats;
    lines.put("total_connections_received", stats.connections_accepted);
    lines.put("total_commands_processed", stats.commands);
    lines.put("instantaneous_ops_per_sec", stats.commands_per_second);
    lines.put("total_net_input_bytes", stats.bytes_in);
    lines.put("total_net_output_bytes", stats.bytes_out);
    lines.put("rejected_connections", stats.connections_refused);
    lines.put_counters_since_reset(facts, Category::Keys);
    let cross_slot = &facts.status.cross_slot;
    if !cross_slot.names.is_empty() {
        lines.put("cross_slot_requests", cross_slot.count);
        lines.put("cross_slot_last_time", cross_slot.last_ms / 1000);
        lines.put("cross_slot_names", cross_slot.names.join(";"));
    }
    let topics = facts.session.server.channels().counts();
    lines.put("pubsub_channels", topics.channels);
    lines.put("pubsub_patterns", topics.patterns);
    lines.put("pubsubshard_channels", topics.shard_channels);
    lines.put("client_output_buffer_limit_disconnections", facts.session.server.counters.cut.get());
    for reason in DenialReason::ALL {
        lines.put(reason.field(), facts.session.server.shared.denials.count(reason));
    }
    lines.put("total_error_replies", stats.errors.values().sum::<u64>());
    let tracked = facts.session.server.api().tracking();
    lines.put("tracking_total_keys", tracked.keys);
    lines.put("tracking_total_items", tracked.items);
    lines.put("tracking_total_prefixes", tracked.prefixes);
}

fn replication(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let status = &facts.status;
    if let Some(others) = facts.session.server.replicas(status) {
        lines.put("role", "master");
        let others = Vec::from_iter(others);
        lines.put("connected_slaves", others.iter().filter(|member| member.alive).count());
        for (at, member) in others.into_iter().enumerate() {
            let (host, port) = host_and_port(&member.addr);
            let state = match (member.alive, member.is_catching_up) {
                (false, _) => "offline",
                (true, true) => "send_bulk",
                (true, false) => "online",
            };
            let (offset, lag) = (member.matched, member.lag);
            lines.line(&format!(
                "slave{at}:ip={host},port={port},state={state},offset={offset},lag={lag}"
            ));
        }
    } else {
        let leader = leading(status);
        let (host, port) = leader.map_or(("", "0"), |leader| host_and_port(&leader.addr));
        lines.put("role", "slave");
        lines.put("master_host", host);
        lines.put("master_port", port);
        let syncs = crate::commands::role::is_syncing(status);
        lines.put("master_link_status", if leader.is_some() && !syncs { "up" } else { "down" });
        lines.put("master_sync_in_progress", u8::from(syncs));
        lines.put("slave_repl_offset", status.applied);
        // A follower is not read-only, because it forwards writes to the leader.
        lines.put("slave_read_only", 0);
        lines.put("connected_slaves", 0);
    }
    // Log indexes continue across elections, so the replication ID is simply the cluster ID.
    lines.put("master_replid", format_args!("{:0>40}", status.cluster));
    lines.put("master_repl_offset", status.applied);
}

fn commandstats(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let calls = &facts.session.server.counters.calls;
    calls.follow_scripts(&facts.status.script_calls);
    for (name, tally) in calls.all() {
        lines.put(&format!("cmdstat_{name}"), tally.stats());
    }
}

fn latencystats(facts: &InfoData<'_>, lines: &mut InfoLines) {
    for (name, tally) in facts.session.server.counters.calls.all() {
        if let Some(percentiles) = tally.percentiles() {
            lines.put(&format!("latency_percentiles_usec_{name}"), percentiles);
        }
    }
}

fn errorstats(facts: &InfoData<'_>, lines: &mut InfoLines) {
    for (word, count) in &facts.stats.errors {
        lines.put(&format!("errorstat_{word}"), format_args!("count={count}"));
    }
}

fn cluster(facts: &InfoData<'_>, lines: &mut InfoLines) {
    lines.put("cluster_enabled", u8::from(facts.session.server.is_cluster_mode));
    // `quorate import` uses these slot ranges to group its keys by shard.
    let slots = Vec::from_iter(facts.status.shards.iter().map(|shard| shard.slots.to_string()));
    if !slots.is_empty() {
        lines.put("shard_slots", slots.join(" "));
    }
    let encoded = facts.status.layout.iter().flat_map(|layout| layout.map.encode_namespaces());
    let digits = Vec::from_iter(encoded.map(|byte| format!("{byte:02x}")));
    if !digits.is_empty() {
        lines.put("shard_namespaces", digits.concat());
    }
}

fn sentinel(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let server = &facts.session.server;
    let topology = server.api().topology();
    let group = topology.own_group();
    lines.put("sentinel_masters", u8::from(group.is_some()));
    lines.put("sentinel_tilt", 0);
    if let Some(group) = group {
        lines.put("master0", summary(server, group, topology.is_cut_off));
    }
}

fn keyspace(facts: &InfoData<'_>, lines: &mut InfoLines) {
    for (db, keys, expires) in &facts.status.databases {
        lines.line(&format!("db{db}:keys={keys},expires={expires},avg_ttl=0"));
    }
}

fn backups(lines: &mut InfoLines, backup: &BackupStatus) {
    lines.put("backup_destination", one_line(&backup.schedule.destination));
    lines.put("backup_endpoint", &backup.schedule.endpoint);
    lines.put("backup_key_ids", &backup.schedule.key_ids);
    lines.put("backup_every_ms", backup.schedule.every_ms());
    lines.put("backup_keep", backup.schedule.keep);
    lines.put("backup_keep_daily", backup.schedule.keep_daily);
    lines.put("backup_keep_weekly", backup.schedule.keep_weekly);
    if let Some(time) = backup.schedule.keep_before_loss {
        lines.put("backup_keep_before_loss_ms", time.as_millis());
    }
    if let Some(age) = backup.schedule.max_age {
        lines.put("backup_max_age_ms", age.as_millis());
    }
    lines.put("backup_overdue", u8::from(backup.is_overdue));
    if let Some(last) = &backup.history.last {
        lines.put("backup_last_name", &last.name);
        lines.put("backup_last_by", &last.by);
        lines.put("backup_last_place", one_line(&last.place));
    }
    if let Some(failure) = &backup.history.failure {
        lines.put("backup_failure_by", &failure.by);
        lines.put("backup_failure_reason", one_line(&failure.reason));
    }
    let Some((every, archive)) = backup.schedule.archive_every.zip(backup.archive.as_ref()) else {
        return;
    };
    lines.put("backup_archive_every_ms", every.as_millis());
    lines.put("backup_archive_lag_ms", archive.lag_ms);
    lines.put("backup_archive_by", &archive.by);
    if let Some((from, to)) = archive.restorable {
        lines.put("backup_restorable_from_index", from.index);
        lines.put("backup_restorable_from_ms", from.at_ms);
        lines.put("backup_restorable_to_index", to.index);
        lines.put("backup_restorable_to_ms", to.at_ms);
    }
    if let Some(failure) = &archive.failure {
        lines.put("backup_archive_failure", one_line(failure));
    }
}

fn alarm(lines: &mut InfoLines, Alarm { kind, text, advice, .. }: &Alarm) {
    let kind = kind.as_str().replace('-', "_");
    lines.put(&format!("alarm_{kind}"), text);
    lines.put(&format!("advice_{kind}"), advice);
}

fn raft(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let status = &facts.status;
    lines.put("node_id", &status.id);
    lines.put("node", status.node);
    lines.put("addr", &status.addr);
    lines.put("cluster_id", &status.cluster);
    lines.put("cluster_format", status.format);
    lines.put("cluster_format_highest", status.format_highest);
    lines.put("always_primary", u8::from(status.is_always_primary));
    lines.put("direct_routing", u8::from(status.has_direct_routing));
    lines.put("group", status.group);
    lines.put("raft_role", status.role.as_str());
    lines.put("term", status.term);
    lines.put("leader", status.leader);
    lines.put("leader_addr", leading(status).map_or("", |leader| &leader.addr));
    lines.put("commit_index", status.commit);
    lines.put("applied_index", status.applied);
    lines.put("log_first_index", status.log_first);
    lines.put("log_last_index", status.log_last);
    lines.put("log_bytes", status.log_bytes);
    lines.put("log_segments", status.log_segments);
    lines.put_counters(status, Category::Log);
    lines.put("fsync_p99_us", status.fsync_p99_us);
    lines.put("snapshot_index", status.snapshot_index);
    lines.put("snapshot_bytes", status.snapshot_bytes);
    lines.put_counters(status, Category::Snapshots);
    lines.put("scrub_index", status.scrub_index);
    lines.put("state_digest", format_args!("{:016x}", status.digest));
    lines.put("stamp_ms", status.stamp_ms);
    lines.put_counters(status, Category::Commands);
    lines.put_counters(status, Category::Consensus);
    lines.put_counters(status, Category::Elections);
    lines.put("read_only", one_line(status.read_only.as_deref().unwrap_or_default()));
    lines.put("disk_slow", one_line(status.disk_slow.as_deref().unwrap_or_default()));
    lines.put("trouble", one_line(status.trouble.as_deref().unwrap_or_default()));
    lines.put("other_clusters", one_line(status.other_clusters.as_deref().unwrap_or_default()));
    if let Some(rejection) = &status.rejected_join {
        lines.put("rejected_join", one_line(rejection));
    }
    lines.put("expiry_held", u8::from(status.holds_expiry));
    if status.imports_versioned {
        lines.put("versioned_importing", 1);
    }
    if status.can_evict() {
        lines.put("can_evict", 1);
    }
    status.alarms.iter().for_each(|it| alarm(lines, it));
    status.backup.iter().for_each(|backup| backups(lines, backup));
    lines.put("clock_ahead_ms", status.clock_ahead_ms);
    lines.put("waits_for", one_line(status.waits_for.as_deref().unwrap_or_default()));
    lines.put("stopped", one_line(status.stopped.as_deref().unwrap_or_default()));
    members(lines, status);
}

fn members(lines: &mut InfoLines, status: &Status) {
    for (name, value) in status.policy.iter().flat_map(|policy| policy.settings()) {
        lines.put(&format!("policy_{}", name.replace('-', "_")), value);
    }
    lines.put("num_members", status.members.len());
    for (at, member) in status.members.iter().enumerate() {
        let zone = if member.zone.is_empty() { "" } else { ",zone=" };
        let spare = if member.is_spare { ",spare=1" } else { "" };
        lines.line(&format!(
            "member{at}:node={},id={},addr={},voter={},leader={},matched={},lag={},\
             alive={},silent_ms={}{zone}{}{spare}",
            member.node,
            member.id,
            member.addr,
            u8::from(member.voter),
            u8::from(member.leader),
            member.matched,
            member.lag,
            u8::from(member.alive),
            member.silent_ms,
            member.zone,
        ));
    }
}

/// Writes every metric of the `/metrics` endpoint. The samples of a labelled metric are numbered.
fn metrics(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let shows_users = ViewPermissions::of(&facts.session.access).has(DiagnosticKind::Users);
    for Metric { name, samples, of_shards, .. } in facts.session.server.api().figures().all() {
        for (at, (labels, value)) in samples.iter().chain(of_shards).enumerate() {
            if !shows_users && labels.iter().any(|(label, _)| *label == "user") {
                continue;
            }
            let value = match value {
                Value::Number(number) if labels.is_empty() => number.clone(),
                Value::Number(number) => format!("value={number}"),
                Value::Durations(it) => {
                    let [p50, p99, p999] = [500, 990, 999].map(|at| seconds(it.percentile(at)));
                    let (count, sum) = (it.count(), seconds(it.sum()));
                    format!("count={count},sum={sum},p50={p50},p99={p99},p99.9={p999}")
                }
            };
            let name = if labels.is_empty() { (*name).to_owned() } else { format!("{name}{at}") };
            let labels = labels.iter().map(|(name, value)| format!("{name}={value}"));
            lines.put(&name, one_line(&Vec::from_iter(labels.chain([value])).join(",")));
        }
    }
}

fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_to_humans_as_redis_does() {
        assert_eq!(human(0), "0B");
        assert_eq!(human(1023), "1023B");
        assert_eq!(human(1536), "1.50K");
        assert_eq!(human(100 << 20), "100.00M");
        assert_eq!(human(3 << 40), "3.00T");
        assert_eq!(percent(1, 3), "33.33%");
        assert_eq!(percent(0, 0), "0.00%");
    }
}
