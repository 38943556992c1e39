//! Implements the commands that replay a log archive: point-in-time recovery with `backup restore`,
//! and `backup verify --replay`.

use std::io::Write;
use std::path::Path;

use quorate_backup::archive::{self, Gap, RebuiltState, ReplayResult, Target, exact_time};
use quorate_client::progress;
use quorate_offline::backup::ShardSummary;
use serde_json::{Value, json};

use super::place::{self, failed};
use super::state::{self, EngineDir, ReplayedState, TempStorage};
use super::{RestoreOutput, RestoredNodeSpec, make_node, show};
use crate::failure::Failure;
use crate::output::table;
use crate::settings::layers::Layers;
use crate::settings::{self, path};

/// Creates a node from the state at `target`. The state is verified before the data directory is
/// modified.
pub(super) fn restore(
    layers: &Layers,
    (target, json): (Target, bool),
    node: RestoredNodeSpec<'_>,
) -> Result<RestoreOutput, Failure> {
    let config = node.config;
    let destination = state::destination(layers, "file")?;
    // Use the data volume, which must fit the data anyway. The temporary directory may be in
    // memory.
    let dir = path::in_full(&config.data_dir);
    let parent = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let scratch =
        TempStorage { parent, is_on_disk: config.keeps_on_disk(), handles_signals: false };
    let state = ReplayedState::build(layers, &*destination, target, scratch)?;
    // Order matters: read the end of the archive after the replay, because the old cluster may have
    // archived more entries in the meantime.
    let end = archive::end_of_all(&*destination).map_err(failed)?;
    let restored = make_node(node, ("the replayed state", state.open()?), end)?;
    let RebuiltState { header, digest, ref backup, entries, end, .. } = state.built.root;
    let shards = &state.built.shards;
    let replayed = entries + shards.iter().map(|shard| shard.entries).sum::<u64>();
    let shard_times = state.contents.shards.iter().map(|part| part.state.at_ms);
    let last_write_ms = shard_times.fold(header.timestamp_ms, u64::max);
    let mut facts = vec![
        ("file", place::within(&*destination, backup).into()),
        ("cluster", header.cluster.to_string().into()),
        ("replayed", replayed.into()),
        ("index", header.index.0.into()),
        ("last_write_ms", last_write_ms.into()),
        ("digest", format!("{digest:016x}").into()),
        ("keys", restored.verified.keys.into()),
        ("versioned_keys", restored.verified.versioned_keys.into()),
        ("archive_end", end.index.into()),
    ];
    if target == Target::End {
        facts.push(("complete_to_ms", state.built.complete_until_ms().into()));
    }
    let (table, when) = if shards.is_empty() {
        (String::new(), format!("entry {}, at {}", header.index, exact_time(header.timestamp_ms)))
    } else {
        let (objects, table) = of_shards(shards, &state.contents.shards);
        facts.push(("shards", if json { objects } else { shards.len().into() }));
        (format!("\n{table}\n"), "the entries listed above".to_owned())
    };
    let notice = format!(
        "{table}\nThe data was restored to its state after {when}. All later changes are \
         reverted, so deleted users, revoked passwords, finished jobs and released locks are \
         back. Revoke those passwords again, and check your job queues before you start the \
         workers.\n"
    );
    Ok((restored, facts, notice))
}

/// Returns the final position of each shard as a JSON array and as a table.
fn of_shards(shards: &[RebuiltState], parts: &[ShardSummary]) -> (Value, String) {
    let (mut objects, mut rows) = (Vec::new(), Vec::new());
    for ((built, ShardSummary { state, keys }), shard) in shards.iter().zip(parts).zip(1_u64..) {
        objects.push(json!({
            "shard": shard, "replayed": built.entries, "index": state.index, "keys": keys,
            "last_write_ms": state.at_ms, "digest": format!("{:016x}", built.digest),
        }));
        let numbers = [shard, built.entries, state.index, *keys].map(|it| it.to_string());
        rows.push(numbers.into_iter().chain([exact_time(state.at_ms)]).collect());
    }
    let lines = table::lines(&["SHARD", "REPLAYED", "INDEX", "KEYS", "LAST WRITE"], &rows);
    (objects.into(), lines.join("\n"))
}

/// Replays the archive in the argument FILE.
pub(super) fn verify(layers: &Layers, json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    let (since_ms, parent) = (state::since_ms(layers)?, std::env::temp_dir());
    let is_on_disk = layers.parse("engine", settings::on_disk)? == Some(true);
    let destination = state::destination(layers, "file")?;
    let cluster = state::cluster(layers, &*destination)?;
    if archive::runs_after(&*destination, &cluster, 0).next().is_none() {
        return Err(failed(format!(
            "{destination} has no archive of the Raft log; to enable archiving, set archive-every \
             on the nodes"
        )));
    }
    let dir = EngineDir::new(TempStorage { parent: &parent, is_on_disk, handles_signals: false })?;
    let (whose, dir) = ((cluster.as_str(), since_ms), dir.as_ref().map(EngineDir::path));
    let groups = archive::verify(&*destination, whose, dir, &mut state::progress())?;
    let (root, shards) = groups.split_first().expect("every cluster has a root group");
    let mut all = vec![("cluster", Value::from(cluster))];
    all.extend(facts(root, json));
    if shards.is_empty() {
        show(&all, json, out)?;
        if root.backups_after_end > 0 {
            progress::say(
                "warning: the log archive ends before the newest backup, so the replay did not \
                 reach that backup. This is normal if no client has written since the last \
                 archived entry; otherwise run `quorate doctor`",
            );
        }
    } else {
        let (objects, table) = describe_replayed_shards(shards);
        all.push(("shards", if json { objects } else { shards.len().into() }));
        show(&all, json, out)?;
        if !json {
            writeln!(out, "\n{table}")?;
        }
    }
    let gaps = Vec::from_iter(groups.iter().flat_map(gaps));
    if gaps.is_empty() {
        return Ok(());
    }
    Err(failed(format!(
        "{destination} is missing the archive files with the entries {}. The replayed files are \
         intact. To skip a known gap, use --since",
        gaps.join(", ")
    )))
}

/// Returns the output fields for the replay of one Raft group.
fn facts(replayed: &ReplayResult, json: bool) -> Vec<(&'static str, Value)> {
    let ReplayResult { from, to, digest, backups, backups_after_end, files, entries, .. } =
        *replayed;
    let mut facts = vec![
        ("from_index", from.index.into()),
        ("from_ms", from.at_ms.into()),
        ("to_index", to.index.into()),
        ("to_ms", to.at_ms.into()),
        ("digest", format!("{digest:016x}").into()),
        ("backups", backups.into()),
        ("later_backups", backups_after_end.into()),
        ("files", files.into()),
        ("entries", entries.into()),
    ];
    let object = |Gap { first, last }: &Gap| json!({ "first": first, "last": last });
    facts.extend(json.then(|| ("gaps", replayed.gaps.iter().map(object).collect())));
    facts
}

/// Returns the results of the shards as a JSON array and as a table.
fn describe_replayed_shards(shards: &[ReplayResult]) -> (Value, String) {
    let (mut objects, mut rows) = (Vec::new(), Vec::new());
    for (it, shard) in shards.iter().zip(1_u64..) {
        let fields = facts(it, true).into_iter().chain([("shard", shard.into())]);
        objects.push(fields.collect::<Value>());
        let numbers = [shard, it.from.index, it.to.index, it.files, it.entries];
        rows.push(numbers.iter().map(u64::to_string).chain([exact_time(it.to.at_ms)]).collect());
    }
    let lines = table::lines(&["SHARD", "FROM", "TO", "FILES", "ENTRIES", "LAST WRITE"], &rows);
    (objects.into(), lines.join("\n"))
}

/// Describes each gap in the archive of one group.
fn gaps(group: &ReplayResult) -> Vec<String> {
    let of = group.label.map(|shard| format!(" of {}", shard.name())).unwrap_or_default();
    group.gaps.iter().map(|Gap { first, last }| format!("{first} to {last}{of}")).collect()
}
