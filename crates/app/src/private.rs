//! Protects data and secrets from other users of the host. This module restricts the permissions of
//! new files, and warns about existing files that are world-readable.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Mode;

use crate::settings::layers::{Layers, items};
use crate::settings::path;

const OTHERS_READ: u32 = 0o004;
const OTHERS_ENTER: u32 = 0o001;

/// The settings that name files with secrets.
const SECRETS: [&str; 4] =
    ["password-file", "cluster-secret-file", "s3-credentials-file", "backup-key-file"];
/// The settings that name private key files. Each can list several files.
const KEYS: [&str; 2] = ["tls-key", "peer-key"];

/// Sets the umask so that only this user can read new files. This also covers the disk engine's
/// library, which accepts no file mode. Returns the previous umask.
pub(crate) fn make_new_files_private() -> Mode {
    rustix::process::umask(Mode::RWXG | Mode::RWXO)
}

fn has(path: &Path, bits: u32) -> bool {
    fs::metadata(path).is_ok_and(|found| found.mode() & bits != 0)
}

/// Returns true if all users have the permission `bits` on `path` and can traverse its parents.
/// Group access is left to the operator, because systemd and Kubernetes distribute secrets that
/// way.
fn is_open(path: &Path, bits: u32) -> bool {
    let Ok(path) = fs::canonicalize(path) else { return false };
    has(&path, bits) && path.ancestors().skip(1).all(|dir| has(dir, OTHERS_ENTER))
}

/// Returns true if all users can enter a subdirectory of `dir`, as created by versions up to 0.2.
/// `dir` itself is ignored, because it may belong to the operator and holds no data.
fn has_open_data(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.any(|entry| entry.is_dir() && is_open(&entry, OTHERS_ENTER))
}

/// A warning for each secret of a node that others can read, and one for its data.
pub(crate) fn warnings(layers: &Layers, data_dir: &Path) -> Vec<String> {
    let given = |name: &&'static str| layers.get(name).map(|given| (*name, given.text));
    let keys = KEYS.iter().filter_map(given);
    let keys = keys.flat_map(|(name, text)| items(text).map(move |file| (name, file)));
    let mut warnings = Vec::new();
    for (name, file) in SECRETS.iter().filter_map(given).chain(keys) {
        let file = path::resolve(file).map(PathBuf::from).unwrap_or_default();
        if is_open(&file, OTHERS_READ) {
            let file = file.display();
            warnings.push(format!(
                "every user of this machine can read {file} (--{name}); run: chmod o= {file}"
            ));
        }
    }
    if has_open_data(data_dir) {
        let dir = data_dir.display();
        warnings.push(format!(
            "every user of this machine can read the data in {dir}; run: chmod -R o= {dir}"
        ));
    }
    warnings
}
