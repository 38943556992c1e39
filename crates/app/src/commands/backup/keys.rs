//! Counts the keys in stored backups, and warns before a restore if the newest backup has far fewer
//! keys than an earlier backup.

use std::io::ErrorKind;
use std::path::Path;

use quorate_backup::{Destination, File, key_counts};
use quorate_client::progress;
use quorate_client::shown::for_shell;
use quorate_offline::backup::{BackupError, KeyCounts};

use super::input::BackupInput;
use super::place;
use crate::output::moment;
use crate::settings::layers::{Layers, Source};
use crate::settings::path;

/// A restore warns if an earlier backup has more than this multiple of the newest backup's keys.
const FAR_MORE: u64 = 2;
/// The maximum number of earlier backups to check, because each check may read a megabyte.
const EARLIER_MAX: usize = 200;

/// Counts the keys in successive backups, and prints the reason if counting fails.
pub(super) struct KeyCounter<'a> {
    destination: &'a dyn Destination,
    /// True after the destination has failed. Each further attempt might take minutes.
    has_given_up: bool,
}

impl<'a> KeyCounter<'a> {
    pub(super) fn new(destination: &'a dyn Destination) -> Self {
        Self { destination, has_given_up: false }
    }

    pub(super) fn count(&mut self, file: &File) -> Option<KeyCounts> {
        if self.has_given_up {
            return None;
        }
        let counts = key_counts(self.destination, file).inspect_err(|error| {
            self.has_given_up = matches!(error, BackupError::Io(it)
                if !matches!(it.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied));
            let others = if self.has_given_up { " and of the remaining backups" } else { "" };
            progress::say(&format!("can't count the keys of {}{others}: {error}", file.name));
        });
        counts.ok()
    }
}

/// Returns the kind of keys of which `earlier` has far more than `newest`, and both counts.
fn loss(earlier: KeyCounts, newest: KeyCounts) -> Option<(&'static str, (u64, u64))> {
    let versioned = earlier.versioned_keys.zip(newest.versioned_keys).unwrap_or_default();
    let both = [("keys", (earlier.keys, newest.keys)), ("versioned keys", versioned)];
    both.into_iter().find(|(_, (then, now))| *then > now.saturating_mul(FAR_MORE))
}

/// Warns if `backup` was chosen as the newest, and an earlier one has far more keys. `dir` is where
/// it will be restored.
pub(super) fn warn_of_loss(layers: &Layers, backup: &BackupInput, dir: &str) {
    let Some((destination, newest)) = &backup.stored else { return };
    if backup.earlier.is_empty() {
        return;
    }
    let mut counter = KeyCounter::new(&**destination);
    let Some(counts) = counter.count(newest) else { return };
    let mut earlier = backup.earlier.iter().rev().take(EARLIER_MAX);
    let found = earlier.find_map(|it| Some((it, loss(counter.count(&it.1)?, counts)?)));
    let Some(((name, file), (kind, (then, now)))) = found else { return };
    let taken = moment::show(name.at_ms, quorate::env::real::env().clock.wall_ms());
    // The current restore continues and fills `dir`, so suggest another directory.
    let dir = path::in_full(Path::new(dir)).display().to_string();
    let dir = format!("{}-{}", dir.trim_end_matches('/'), name.index);
    let command = restore_command(layers, &place::within(&**destination, &file.name), &dir);
    progress::say(&format!(
        "warning: an earlier backup has far more {kind}: {then} at {taken}. The newest backup, \
         which is being restored, has {now}.\n\
         If the keys were deleted by mistake, restore the earlier backup into a separate \
         directory:\n  {command}"
    ));
}

/// Returns the user's restore command with `file` and `dir` substituted.
fn restore_command(layers: &Layers, file: &str, dir: &str) -> String {
    let mut command =
        format!("quorate backup restore {} --data-dir {}", for_shell(file), for_shell(dir));
    let others =
        layers.table.flags().filter(|flag| !matches!(flag.name, "file" | "data-dir" | "cluster"));
    let given = others.filter_map(|flag| layers.get(flag.name));
    for given in given.filter(|given| *given.source == Source::Flag) {
        // A switch accepts a value only as `--flag=value`.
        let between = if matches!(given.text, "true" | "false") { "=" } else { " " };
        command.extend([" ", given.place.as_str(), between, for_shell(given.text).as_str()]);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losing_over_half_of_the_redis_or_versioned_keys_between_backups_is_detected() {
        let counts = |keys, versioned_keys| KeyCounts { keys, versioned_keys };
        assert_eq!(loss(counts(10, None), counts(5, None)), None);
        assert_eq!(loss(counts(11, Some(0)), counts(5, Some(99))), Some(("keys", (11, 5))));
        assert_eq!(loss(counts(0, Some(9)), counts(0, Some(1))), Some(("versioned keys", (9, 1))));
        assert_eq!(loss(counts(0, Some(9)), counts(0, None)), None);
    }
}
