//! Persists the values of `quorate config set` in a node's data directory.
//!
//! The most recent change wins. A stored value overrides flags, environment variables and the
//! configuration file only until the operator changes the setting in one of them. Otherwise the
//! node would silently ignore that edit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use quorate_api::size;
use quorate_env::real::memory;
use quorate_http::settings::Change;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::commands::backup::plan;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::live::{self, LiveUpdate};

const FILE: &str = "settings.json";

/// The stored settings by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSettings(BTreeMap<String, Entry>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    value: String,
    /// The value in the flags, variables or file at the time when this value was stored.
    instead_of: Option<String>,
    /// True for a backup setting that was stored while the node had no `backup-to`. If the operator
    /// then configures the location together with other backup settings, the stored value stays in
    /// effect, because discarding it could delete backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_location: bool,
}

/// Returns the explicitly configured value of `name`. Defaults are ignored, because they depend on
/// the version and the host.
fn given(base: &Layers, name: &str) -> Option<String> {
    let given = base.get(name).filter(|given| *given.source != Source::Default);
    given.map(|given| live::normal(name, given.text))
}

/// Reads the settings file `name` in the data directory `dir`. A missing file counts as empty.
pub(super) fn read_json<T: Default + DeserializeOwned>(
    dir: &Path,
    name: &str,
) -> Result<T, Failure> {
    let file = dir.join(name);
    // If something is wrong with the directory, opening it will report that.
    if !file.exists() {
        return Ok(T::default());
    }
    let read = fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.map_err(|error| {
        Failure::usage(format!(
            "{} can't be read: {error}. This file stores the values set with `quorate config \
             set`: remove it, start the node, and set the values again",
            file.display()
        ))
    })
}

/// Replaces the file `name` in `dir`, atomically and durably.
pub(crate) fn write_json(dir: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec_pretty(content)?)?;
    file.sync_all()?;
    fs::rename(temporary, dir.join(name))?;
    File::open(dir)?.sync_all()
}

impl StoredSettings {
    /// Reads the stored settings from the data directory `dir`.
    ///
    /// # Errors
    /// The file can't be read. Continuing without it could delete backups that should be retained.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        read_json(dir, FILE)
    }

    /// Replaces the file in `dir`, atomically and durably.
    ///
    /// # Errors
    /// The file can't be written.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        write_json(dir, FILE, self)
    }

    /// The value of `name`.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|entry| entry.value.as_str())
    }

    /// Returns a copy in which `name` is set to `value`, or removed if `value` is `None`.
    pub(crate) fn with(&self, name: &str, value: Option<&str>, base: &Layers) -> Self {
        let mut all = self.0.clone();
        all.remove(name);
        let is_for_backups = name.starts_with("backup-") || name.starts_with("archive-");
        let entry = |value: &str| Entry {
            value: value.to_owned(),
            instead_of: given(base, name),
            awaits_location: is_for_backups && given(base, "backup-to").is_none(),
        };
        all.extend(value.map(|value| (name.to_owned(), entry(value))));
        Self(all)
    }

    /// Returns `base` with the stored settings added at the highest precedence.
    pub(crate) fn over(&self, base: &Layers) -> Layers {
        let mut layer = Layer::new(Source::Stored);
        for flag in SERVE.flags().filter(|flag| flag.change == Change::Node) {
            self.get(flag.name).into_iter().for_each(|value| layer.put(flag.name, value));
        }
        base.below(layer)
    }

    /// The effect of the flag `name`, with these settings over `base`. May read files.
    ///
    /// # Errors
    /// The flag's value is invalid.
    pub(crate) fn effect(&self, name: &str, base: &Layers) -> Result<LiveUpdate, Failure> {
        let (effect, most) = (LiveUpdate::of(name, &self.over(base))?, memory::in_all());
        match (&effect, self.get(name)) {
            // The kernel's OOM killer would terminate this node, and all others at the same time.
            (LiveUpdate::Memory(bytes), Some(text)) if *bytes > most => {
                Err(Failure::usage(format!(
                    "max-memory is {text:?}, but this machine has only {}",
                    size::rounded(most)
                )))
            }
            _ => Ok(effect),
        }
    }

    /// Checks that these settings keep backups at least as long as `base` does.
    fn check_retention(&self, base: &Layers) -> Result<(), Failure> {
        plan::check_keeps(plan::of_node(&self.over(base))?.as_ref(), plan::of_node(base)?.as_ref())
    }

    /// Returns the stored settings that still apply with `base`, which must be valid, and a warning
    /// for each discarded setting.
    pub(crate) fn still_holding(&self, base: &Layers) -> (Self, Vec<String>) {
        let (mut holding, mut warnings) = (Self::default(), Vec::new());
        for (name, entry) in &self.0 {
            let with = holding.with(name, Some(&entry.value), base);
            let why = if entry.awaits_location && given(base, "backup-to").is_some() {
                // A shorter `backup-every` may be valid only together with a higher `backup-keep`,
                // so also check all stored settings together.
                let checked = with.check_retention(base).or_else(|_| self.check_retention(base));
                checked.err().map(|failure| failure.to_string())
            } else if given(base, name) != entry.instead_of {
                Some("it has since been changed in the node's flags, variables or file".to_owned())
            } else if SERVE.flag(name).is_some() {
                with.effect(name, base).err().map(|failure| failure.to_string())
            } else {
                None
            };
            match why {
                None => holding = with,
                Some(why) => warnings.push(format!(
                    "`quorate config set {name} {}` no longer counts: {why}",
                    entry.value
                )),
            }
        }
        (holding, warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base(values: &[(&'static str, &str)]) -> Layers {
        let mut file = Layer::new(Source::File("q.toml".to_owned()));
        values.iter().for_each(|(name, text)| file.put(name, *text));
        Layers::new(SERVE, vec![file, Layer::of_defaults(SERVE)])
    }

    #[test]
    fn a_stored_value_overrides_the_startup_value_until_the_startup_value_changes() {
        let stored = StoredSettings::default().with(
            "max-memory",
            Some("8mb"),
            &base(&[("max-memory", "4mb")]),
        );
        let same = base(&[("max-memory", "4096kb"), ("log-level", "debug")]);
        assert_eq!(stored.still_holding(&same), (stored.clone(), vec![]));
        assert_eq!(stored.over(&same).get("max-memory").unwrap().text, "8mb");
        for changed in [base(&[("max-memory", "6mb")]), base(&[])] {
            let (holding, warnings) = stored.still_holding(&changed);
            assert_eq!((holding, warnings.len()), (StoredSettings::default(), 1));
        }
    }

    #[test]
    fn adding_backup_to_keeps_a_stored_backup_keep_only_if_it_exceeds_the_startup_value() {
        let with_location = base(&[("backup-to", "/backups"), ("backup-keep", "48")]);
        for (value, expected) in [("500", Some("500")), ("2", None)] {
            let adopted = StoredSettings::default().with("backup-keep", Some(value), &base(&[]));
            let (holding, _) = adopted.still_holding(&with_location);
            assert_eq!(holding.get("backup-keep"), expected);
            let edited = base(&[("backup-to", "/backups"), ("backup-keep", "60")]);
            assert_eq!(holding.still_holding(&edited).0, StoredSettings::default());
        }
    }

    #[test]
    fn a_stored_value_that_has_become_impossible_does_not_keep_a_node_from_starting() {
        let stored = StoredSettings::default().with("max-memory", Some("999tb"), &base(&[]));
        let (holding, warnings) = stored.still_holding(&base(&[]));
        assert!(
            holding == StoredSettings::default() && warnings[0].contains("has only"),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_stored_backup_keep_value_survives_removing_and_restoring_backup_to() {
        let with_backups = base(&[("backup-to", "/b")]);
        let stored = StoredSettings::default().with("backup-keep", Some("500"), &with_backups);
        let (meanwhile, warnings) = stored.still_holding(&base(&[]));
        assert_eq!((meanwhile.get("backup-keep"), warnings), (Some("500"), vec![]));
        assert_eq!(meanwhile.still_holding(&with_backups), (stored, vec![]));
    }

    #[test]
    fn stored_settings_round_trip_and_a_damaged_file_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(StoredSettings::read(dir.path()), Ok(StoredSettings::default()));
        let stored = StoredSettings::default().with("timeout", Some("60"), &base(&[]));
        stored.write(dir.path()).unwrap();
        assert_eq!(StoredSettings::read(dir.path()), Ok(stored));
        fs::write(dir.path().join(FILE), "{").unwrap();
        let why = StoredSettings::read(dir.path()).unwrap_err().to_string();
        assert!(why.contains("settings.json can't be read") && why.contains("remove it"), "{why}");
    }
}
