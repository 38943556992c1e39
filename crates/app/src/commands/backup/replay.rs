//! `backup restore` with a target, and `backup verify --replay`.

use std::io::Write;
use std::path::Path;

use quorate::NodeConfig;
use quorate_backup::archive::{self, Built, Gap, Replayed, Target, exact_time};
use quorate_client::progress;
use quorate_env::Env;
use serde_json::{Value, json};

use super::place::{self, failed};
use super::state::{self, EngineDir, Scratch, State};
use super::{Made, make_node, show};
use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::{self, path};

/// Makes a node of the state at `target`. It is checked before the directory is touched.
pub(super) fn restore(
    layers: &Layers,
    target: Target,
    (env, config): (&Env, &NodeConfig),
) -> Result<Made, Failure> {
    let destination = state::destination(layers, "file")?;
    // That volume must have space for the data anyway, and the temporary directory may be memory.
    let dir = path::in_full(&config.data_dir);
    let parent = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let scratch = Scratch { parent, is_on_disk: config.keeps_on_disk(), handles_signals: false };
    let state = State::build(layers, &*destination, target, scratch)?;
    // Order matters: the old cluster may have gone on during the replay.
    let end = archive::end_of_all(&*destination).map_err(failed)?;
    let restored = make_node((env, config), ("the replayed state", state.open()?), end)?;
    let Built { header, digest, backup, entries, end } = state.built;
    let facts = vec![
        ("file", place::within(&*destination, &backup).into()),
        ("cluster", header.cluster.to_string().into()),
        ("replayed", entries.into()),
        ("index", header.index.0.into()),
        ("last_write_ms", header.timestamp_ms.into()),
        ("digest", format!("{digest:016x}").into()),
        ("keys", restored.verified.keys.into()),
        ("archive_end", end.index.into()),
    ];
    let notice = format!(
        "\nEverything is as it was after entry {}, at {}. Whatever was undone later is back, too: \
         deleted users, revoked passwords, finished jobs and released locks. Revoke those \
         passwords again, and check the queues before you start the workers.\n",
        header.index.0,
        exact_time(header.timestamp_ms)
    );
    Ok((restored, facts, notice))
}

/// Replays the archive in the argument FILE.
pub(super) fn verify(layers: &Layers, json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    let (since_ms, parent) = (state::since_ms(layers)?, std::env::temp_dir());
    let is_on_disk = layers.parse("engine", settings::on_disk)? == Some(true);
    let destination = state::destination(layers, "file")?;
    let cluster = state::cluster(layers, &*destination)?;
    if archive::runs_after(&*destination, &cluster, 0).next().is_none() {
        return Err(failed(format!(
            "{destination} has no archive: set archive-every on the nodes"
        )));
    }
    let dir = EngineDir::new(Scratch { parent: &parent, is_on_disk, handles_signals: false })?;
    let (whose, dir) = ((cluster.as_str(), since_ms), dir.as_ref().map(EngineDir::path));
    let replayed = archive::verify(&*destination, whose, dir, &mut state::progress())?;
    let Replayed { from, to, digest, backups, backups_after_end, files, entries, gaps } = replayed;
    let mut facts = vec![
        ("cluster", Value::from(cluster)),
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
    facts.extend(json.then(|| ("gaps", gaps.iter().map(object).collect())));
    show(&facts, json, out)?;
    if backups_after_end > 0 {
        progress::say(
            "warning: the archive ends before the newest backup, so no entries lead to it. That is \
             normal if no client has written since; otherwise ask `quorate doctor`",
        );
    }
    if gaps.is_empty() {
        return Ok(());
    }
    let gaps = Vec::from_iter(gaps.iter().map(|Gap { first, last }| format!("{first} to {last}")));
    Err(failed(format!(
        "{destination} lacks the files with the entries {}. All others are whole; --since leaves \
         out a gap that is known",
        gaps.join(", ")
    )))
}
