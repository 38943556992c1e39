//! Implements `quorate recover`, which creates a new cluster from the data of a surviving node, or
//! previews which data such a recovery would keep and lose.

use std::io::Write;
use std::path::Path;

use quorate::env::Env;
use quorate::recover::{
    NewCluster, Options, Step, Survivor, look, look_at_shard, recover_as, recover_shard,
};
use quorate_api::shards::ShardId;
use quorate_client::progress::{Progress, Unit};
use quorate_env::real::Executor;
use serde_json::{Value, json};

use crate::confirmation::Confirmation;
use crate::failure::Failure;
use crate::flags::RECOVER;
use crate::output::{self, Output, moment, table};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, path};

/// The parsed options of a recovery.
#[derive(Clone, Copy, Debug)]
struct RecoverOptions {
    confirmation: Confirmation,
    options: Options,
    /// If set, only this shard is recovered.
    shard: Option<u16>,
}

/// Runs the command.
///
/// # Errors
/// The flags are wrong, or the directory can't be recovered.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let env = Layer::of_env(RECOVER, |name| std::env::var_os(name))?;
    let layers = Layers::new(RECOVER, vec![flags, env, Layer::of_defaults(RECOVER)]);
    let dir = layers.require(
        "data-dir",
        path::resolve,
        "specify the data directory of the surviving node",
    )?;
    let output = output::chosen(&layers)?;
    let confirmation = Confirmation::of(&layers)?;
    if confirmation == Confirmation::Unattended {
        return Err(Failure::usage(
            "a recovery requires confirmation: pass --dry-run to see which data would be kept and \
             lost, then --yes to recover",
        ));
    }
    let mut options = Options::default();
    options.takes_over = layers.is_on("take-over")?;
    let to_disk = layers.parse("engine", |text| settings::choice(text, &[("disk", true)]))?;
    options.to_disk = to_disk.is_some();
    let shard = layers.parse("shard", settings::shard)?.map(|shard| shard.0);
    if shard.is_some_and(|shard| shard == 0 || options != Options::default()) {
        return Err(Failure::usage(
            "--shard recovers a single shard while the rest of the cluster keeps running. It \
             cannot select the root group (0), or be combined with --take-over or --engine",
        ));
    }
    let order = RecoverOptions { confirmation, options, shard };
    let env = quorate::env::real::env();
    #[cfg(feature = "failpoints")]
    let env = crate::serve::failpoints::armed(env, Path::new(&dir))?;
    let executor = Executor::new()?;
    executor.run(carry_out(&env, Path::new(&dir), order, output, out))
}

async fn carry_out(
    env: &Env,
    dir: &Path,
    order: RecoverOptions,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let RecoverOptions { confirmation, options, shard } = order;
    let told = |error| failure_in(dir, &error);
    // If an earlier recovery was interrupted, the old state is gone. That recovery is then finished
    // first.
    let mut progress = Progress::new();
    let (takes_over, mut show) = (options.takes_over, |step| tell(&mut progress, step));
    let found = match shard {
        Some(shard) => look_at_shard(env, dir, shard, &mut show),
        None => look(env, dir, &mut show),
    };
    let survivor = match found {
        Ok(survivor) => Some(survivor),
        Err(_) if confirmation == Confirmation::Given => None,
        Err(error) => return Err(told(error)),
    };
    drop(progress);
    let now_ms = env.clock.wall_ms();
    if let Some(survivor) = &survivor {
        review(survivor, order, now_ms, output, out)?;
    }
    let made = if confirmation == Confirmation::DryRun {
        None
    } else {
        let mut progress = Progress::new();
        let mut show = |step| tell(&mut progress, step);
        let recovered = match shard {
            Some(shard) => recover_shard(env, dir, shard, &mut show).await,
            None => recover_as(env, dir, options, &mut show).await,
        };
        drop(progress);
        Some(recovered.map_err(told)?)
    };
    match output {
        Output::Table => {
            let of_shard = shard.zip(made.as_ref()).map(after_shard);
            let lines = of_shard.unwrap_or_else(|| after(made.as_ref(), takes_over));
            lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        }
        Output::Json => writeln!(out, "{:#}", describe(survivor.as_ref(), made.as_ref(), now_ms))?,
    }
    if takes_over && made.is_some_and(|made| made.stops.is_empty()) {
        return Err(Failure::other(
            "--take-over had no effect, because this command completed an interrupted recovery \
             that was started without that flag. The new cluster will not stop the old cluster, \
             so make sure that the old members never start again",
        ));
    }
    Ok(())
}

/// Adds the directory to errors of the operating system, which contain no path.
fn failure_in(dir: &Path, error: &quorate::recover::RecoverError) -> Failure {
    match error {
        quorate::recover::RecoverError::Io(cause) if cause.raw_os_error().is_some() => {
            Failure::other(format!("data directory {}: {cause}", dir.display()))
        }
        _ => Failure::other(error.to_string()),
    }
}

/// Shows what the recovery keeps and loses. Fails if it is impossible, or the operator declines.
fn review(
    survivor: &Survivor,
    RecoverOptions { confirmation, options, .. }: RecoverOptions,
    now_ms: u64,
    output: Output,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let has_shards = !(survivor.shards.is_empty() && survivor.missing.is_empty());
    let mut summary =
        if has_shards { lines_with_shards(survivor, now_ms) } else { lines(survivor, now_ms) };
    summary.extend(survivor.notes.iter().cloned());
    summary.extend(rival(survivor, options.takes_over));
    let mut obstacle = survivor.incomplete();
    if confirmation == Confirmation::Interactive && obstacle.is_none() {
        if options.takes_over {
            summary.push("The old cluster will be stopped permanently.".to_owned());
        }
        return confirmation.ask(&summary);
    }
    if confirmation == Confirmation::DryRun {
        summary.extend(obstacle.take().map(|it| format!("Recovery is not possible yet: {it}")));
    }
    if output == Output::Table {
        summary.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        out.flush()?;
    }
    obstacle.map_or(Ok(()), |error| Err(Failure::other(error.to_string())))
}

/// Shows the progress.
fn tell(progress: &mut Progress, step: Step) {
    match step {
        Step::Load { bytes, of } => {
            progress.show("of the snapshot read", Unit::Bytes, bytes, Some(of));
        }
        Step::Replay { entries, of } => {
            progress.show("of the log applied", Unit::Entries, entries, Some(of));
        }
        Step::Check { records } => progress.show("checked", Unit::Records, records, None),
        Step::Write { bytes } => {
            progress.show("of the new state written", Unit::Bytes, bytes, None);
        }
    }
}

fn whose(it: &Survivor) -> String {
    let others: Vec<_> = it.others.iter().map(|(id, addr)| format!("{id} ({addr})")).collect();
    let others = if others.is_empty() {
        "which has no other members".to_owned()
    } else {
        format!("whose other members are {}", others.join(", "))
    };
    format!("{} of cluster {}, {others}", it.id, it.cluster)
}

/// Formats a table with one row per Raft group. An interrupted recovery reports no shards, so it
/// never reaches this function.
fn lines_with_shards(it: &Survivor, now_ms: u64) -> Vec<String> {
    let groups = || [it].into_iter().chain(&it.shards).map(|group| (group, ShardId(group.shard)));
    let row = |(group, shard): (&Survivor, ShardId)| {
        let name = if shard == ShardId::ROOT { "root".to_owned() } else { shard.to_string() };
        let numbers = [group.term, group.last, group.commit, group.keys].map(|it| it.to_string());
        let last_write = moment::show(group.stamp_ms, now_ms);
        [name, group.id.clone()].into_iter().chain(numbers).chain([last_write]).collect()
    };
    let headings = ["SHARD", "FROM", "TERM", "LAST ENTRY", "COMMITTED", "KEYS", "LAST WRITE"];
    let mut lines = vec![whose(it), String::new()];
    lines.extend(table::lines(&headings, &Vec::from_iter(groups().map(row))));
    let said = [
        "",
        "Kept: all entries in these logs, including entries that are not known to be committed.",
        "Lost: any writes that other members acknowledged after the last entries shown above.",
        "Compare the surviving nodes: the most recent log has the highest term and, within that \
         term, the highest last entry. Recover the node with the most recent log of the root \
         group. If another node has a more recent log of a shard, first replace the directory \
         shards/NUMBER with a copy from that other node.",
    ];
    lines.extend(said.map(str::to_owned));
    lines.extend(groups().filter(|(group, _)| group.in_doubt).map(|(_, shard)| {
        let name = shard.name();
        format!(
            "The end of the log of {name} is damaged, so entries that this node acknowledged may \
             be missing."
        )
    }));
    lines
}

fn lines(it: &Survivor, now_ms: u64) -> Vec<String> {
    let mut lines = vec![
        whose(it),
        format!("last entry     {} of term {}", it.last, it.term),
        format!("last write     {}", moment::show(it.stamp_ms, now_ms)),
        format!("keys           {}", it.keys),
        format!("committed      at least {}", it.commit),
        String::new(),
    ];
    let unsure = it.last.saturating_sub(it.commit);
    if unsure > 0 {
        lines.push(format!(
            "Kept: {unsure} {} after entry {}, although this node does not know whether {} \
             committed.",
            if unsure == 1 { "entry" } else { "entries" },
            it.commit,
            if unsure == 1 { "it was" } else { "they were" },
        ));
    }
    lines.push(format!(
        "Lost: any writes that other members acknowledged beyond entry {} of term {}.",
        it.last, it.term
    ));
    lines.push(
        "If another surviving node has a higher term, or a higher last entry in the same term, \
         its log is more recent: recover that node instead."
            .to_owned(),
    );
    if it.in_doubt {
        lines.push(
            "The end of the log is damaged, so entries that this node acknowledged may be missing."
                .to_owned(),
        );
    }
    if it.unfinished {
        lines.push(
            "A recovery of this directory was interrupted. Run the command with --yes to complete \
             it."
            .to_owned(),
        );
    }
    lines
}

/// Returns a warning if another cluster may unexpectedly keep serving alongside the recovered one.
fn rival(it: &Survivor, takes_over: bool) -> Option<String> {
    match &it.taken_over_by {
        Some(by) => Some(format!(
            "This node's cluster was taken over by cluster {by}, which has the later writes. \
             Recovering this directory does not stop cluster {by}."
        )),
        None if takes_over && it.others.is_empty() => Some(
            "This cluster has no other members for --take-over to stop. If it was created by a \
             recovery without --take-over, the original cluster is not stopped: make sure that \
             the original members never start again."
                .to_owned(),
        ),
        None => None,
    }
}

fn after(made: Option<&NewCluster>, takes_over: bool) -> Vec<String> {
    let Some(made) = made else {
        let more =
            if takes_over { "; the old cluster will then be stopped permanently" } else { "" };
        return vec![
            String::new(),
            format!("Nothing was changed. Pass --yes instead of --dry-run to recover{more}."),
        ];
    };
    let kept: Vec<_> = made.kept.iter().map(|path| path.display().to_string()).collect();
    let below = if made.shards == 0 { "" } else { ", and likewise in the directory of each shard" };
    let mut lines = vec![
        String::new(),
        format!(
            "Recovered: cluster {} of one member, which continues from entry {}.",
            made.cluster, made.index
        ),
        format!("The old state is kept in {}{below}.", kept.join(" and ")),
        "Start this node as before. Empty the data directories of all other members and start them \
         with --join.".to_owned(),
    ];
    if !made.stops.is_empty() {
        lines.push(format!(
            "The new cluster keeps trying to connect to {} to stop the old members. Until it \
             reaches one of them, the old cluster may still serve requests, so direct all clients \
             to the new cluster.",
            made.stops.join(", ")
        ));
    }
    lines
}

fn after_shard((shard, made): (u16, &NewCluster)) -> Vec<String> {
    let kept: Vec<_> = made.kept.iter().map(|path| path.display().to_string()).collect();
    vec![
        String::new(),
        format!(
            "Recovered: shard {shard} has one member, and continues from entry {}.",
            made.index
        ),
        format!("The shard's old state is kept in {}.", kept.join(" and ")),
        "Start this node as before; the cluster then adds the shard's other replicas \
         automatically. Never start a removed node with its old data directory."
            .to_owned(),
    ]
}

fn describe_group(it: &Survivor, now_ms: u64) -> Value {
    let others = it.others.iter().map(|(id, addr)| json!({ "id": id, "addr": addr }));
    let object = json!({
        "id": it.id, "cluster": it.cluster, "last": it.last, "term": it.term, "commit": it.commit,
        "snapshot": it.snapshot, "stamp_ms": it.stamp_ms,
        "age_ms": now_ms.saturating_sub(it.stamp_ms), "keys": it.keys, "in_doubt": it.in_doubt,
        "unfinished": it.unfinished, "taken_over_by": it.taken_over_by,
        "others": Vec::from_iter(others),
    });
    let shards = it.shards.iter().map(|group| describe_group(group, now_ms));
    let missing = it.missing.iter().map(|(shard, why)| json!({ "shard": shard, "why": why }));
    let object = output::with(object, (it.shard > 0).then(|| ("shard", it.shard.into())));
    let object = output::with(object, (missing.len() > 0).then(|| ("missing", missing.collect())));
    let object = output::with(object, (!it.notes.is_empty()).then(|| ("notes", json!(it.notes))));
    output::with(object, (!it.shards.is_empty()).then(|| ("shards", shards.collect())))
}

fn describe(survivor: Option<&Survivor>, made: Option<&NewCluster>, now_ms: u64) -> Value {
    let survivor = survivor.map(|it| describe_group(it, now_ms));
    let made = made.map(|it| {
        let kept: Vec<_> = it.kept.iter().map(|path| path.display().to_string()).collect();
        json!({ "cluster": it.cluster, "index": it.index, "kept": kept, "stops": it.stops })
    });
    json!({ "survivor": survivor, "recovered": made })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor() -> Survivor {
        let mut it = Survivor::default();
        (it.id, it.cluster) = ("n1".to_owned(), "ab".to_owned());
        (it.snapshot, it.commit, it.last, it.term) = (1, 90, 95, 4);
        (it.stamp_ms, it.keys) = (1_000_000, 7);
        it.others = vec![("n2".to_owned(), "h:2".to_owned())];
        it
    }

    #[test]
    fn the_preview_starts_with_the_data_that_is_kept_and_lost() {
        let text = lines(&survivor(), 1_000_000 + 300_000).join("\n");
        for words in [
            "whose other members are n2 (h:2)",
            "last entry     95 of term 4",
            "last write     1970-01-01 00:16:40 UTC, 5 min ago",
            "Kept: 5 entries after entry 90",
            "Lost: any writes that other members acknowledged beyond entry 95 of term 4",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(after(None, false)[1].contains("Nothing was changed"));
        assert!(after(None, true)[1].contains("the old cluster will then be stopped"));
        let mut alone = survivor();
        (alone.last, alone.others) = (91, Vec::new());
        let text = lines(&alone, 1_000_000).join("\n");
        assert!(text.contains("n1 of cluster ab, which has no other members"), "{text}");
        assert!(text.contains("Kept: 1 entry after entry 90"), "{text}");
    }
}
