//! Unpacks one archive of an earlier release's data directories, and reads the archive's
//! description from the manifest.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::contents::Contents;
use crate::tool;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data");
const UNPACKING: Duration = Duration::from_secs(60);
/// Fields of `inspect` that are not compared, because they depend on the file layout or are
/// estimates of the disk engine.
const OF_FILES: [&str; 3] = ["file", "bytes", "segments"];
const ESTIMATED: [&str; 2] = ["records", "payload_bytes"];

pub(super) struct Case {
    /// The release and its archive.
    name: String,
    dir: TempDir,
    facts: Value,
}

/// A node whose data directory is in the archive.
pub(super) struct ArchivedNode {
    pub(super) name: String,
    pub(super) engine: String,
    pub(super) dir: PathBuf,
    inspect: Value,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Case {
    /// Returns the cases of all releases whose name matches `kind`, in which `*` stands for any
    /// engine.
    pub(super) fn all(kind: &str) -> Vec<Self> {
        let mut cases = Vec::new();
        let all = fs::read_dir(DATA).unwrap().map(|entry| entry.unwrap().path());
        // Skip `archives`, which `tests/release/check_stored.py` replays.
        for release in all.filter(|path| !path.ends_with("archives")) {
            let manifest = fs::read(release.join("manifest.json")).unwrap();
            let mut manifest: Value = serde_json::from_slice(&manifest).unwrap();
            for (name, facts) in manifest["cases"].as_object_mut().unwrap() {
                let is_meant = ["memory", "disk"].iter().any(|it| *name == kind.replace('*', it));
                if is_meant {
                    cases.push(Self::unpack(&release, name, facts.take()));
                }
            }
        }
        cases
    }

    fn unpack(release: &Path, name: &str, facts: Value) -> Self {
        let dir = TempDir::with_prefix("quorate-stored-").unwrap();
        let archive = release.join(name).with_extension("tar.zst");
        let (archive, target) = (archive.to_str().unwrap(), dir.path().to_str().unwrap());
        let unpack = "zstd --quiet --decompress --long=27 --stdout \"$1\" | tar -C \"$2\" -x";
        tool::output_of(&["bash", "-ec", unpack, "bash", archive, target], "", UNPACKING);
        let release = release.file_name().unwrap().to_string_lossy();
        Self { name: format!("{release}/{name}"), dir, facts }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn kept(&self, name: &Value, engine: &Value, inspect: Value) -> ArchivedNode {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let dir = self.dir().join(text(name));
        ArchivedNode { name: text(name), engine: text(engine), dir, inspect }
    }

    pub(super) fn nodes(&self) -> Vec<ArchivedNode> {
        let nodes = self.facts["nodes"].as_array().unwrap().iter();
        nodes.map(|it| self.kept(&it["name"], &it["engine"], it["inspect"].clone())).collect()
    }

    /// The nodes that were permanently removed from their cluster.
    pub(super) fn removed(&self) -> Vec<ArchivedNode> {
        let removed = self.facts["refused"].as_array().unwrap().iter();
        removed.map(|it| self.kept(&it[0], &it[1], Value::Null)).collect()
    }

    pub(super) fn contents(&self) -> Contents {
        Contents::parse(&self.facts["rows"], &self.facts["tail"])
    }

    /// Returns the path and the expected contents of the backup that the old release made, if any.
    pub(super) fn backup(&self) -> Option<(String, Contents)> {
        let (file, rows) = self.facts["backups"].as_object()?.iter().next()?;
        let path = self.dir().join(file).to_str().unwrap().to_owned();
        Some((path, Contents::parse(rows, &Value::Null)))
    }

    /// The recorded requests (method, path, body, headers), each with its response (status, ETag,
    /// body).
    pub(super) fn requests(&self) -> &[Value] {
        self.facts["requests"].as_array().unwrap()
    }

    /// Each member's name, voter status and desired role.
    pub(super) fn members(&self) -> &Value {
        &self.facts["members"]
    }
}

impl ArchivedNode {
    /// Compares `found`, the output of `quorate inspect` for `part`, with the recorded output.
    /// Additional fields are not differences.
    pub(super) fn differences(&self, part: &str, found: &Value) -> Vec<String> {
        let old = &self.inspect[part];
        let leaves_out = |key: &str| {
            OF_FILES.contains(&key) || old["estimated"] == true && ESTIMATED.contains(&key)
        };
        let facts = old.as_object().unwrap().iter().filter(|(key, _)| !leaves_out(key));
        let wrong = facts.filter(|(key, old)| !is_in(old, &found[key.as_str()]));
        wrong.map(|(key, old)| format!("{key} was {old}, is {}", found[key.as_str()])).collect()
    }
}

/// Returns true if `new` contains everything in `old`. A later version may add fields.
pub(super) fn is_in(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            old.iter().all(|(key, old)| is_in(old, &new[key.as_str()]))
        }
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_in(old, new))
        }
        _ => old == new,
    }
}
