//! Parses a backup location (a directory, a file or an S3 URL) from settings and arguments, and
//! opens the location.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::s3::{self, Bucket, Encryption, Location, RoleSource, Style};
use quorate_backup::{
    Destination, Directory, Encrypted, File, Name, all_backups_among, key_counts,
};
use quorate_offline::backup::{BackupError, Contents};

use super::encryption;
use crate::commands::destination::STANDARD;
use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::{self, path};

const STYLES: [(&str, Style); 2] = [("path", Style::Path), ("virtual-host", Style::VirtualHost)];
const ROLE_SOURCES: [(&str, RoleSource); 4] = [
    ("auto", RoleSource::Auto),
    ("web-identity", RoleSource::WebIdentity),
    ("container", RoleSource::Container),
    ("instance", RoleSource::Instance),
];

const TWO_FORMS: &str = "specify a path on this machine, such as /mnt/backups, or \
                         s3://BUCKET/PREFIX. To use a remote directory, mount it first. If the \
                         value is a relative path, prefix it with ./";

/// A path on this machine, or in a bucket.
#[derive(Debug)]
pub(crate) enum Place {
    Local(String),
    S3(Location),
}

/// As [`Layers::parse`], but the error does not repeat the value: a URL may have a password.
fn discreetly<T>(
    layers: &Layers,
    name: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, Failure> {
    let Some(given) = layers.get(name) else { return Ok(None) };
    let refused = |advice| Failure::usage(format!("{} is invalid: {advice}", given.place));
    parse(given.text).map(Some).map_err(refused)
}

pub(super) fn style(layers: &Layers) -> Result<Option<Style>, Failure> {
    layers.parse("s3-url-style", |text| settings::choice(text, &STYLES))
}

pub(super) fn role_source(layers: &Layers) -> Result<Option<RoleSource>, Failure> {
    layers.parse("s3-role-source", |text| settings::choice(text, &ROLE_SOURCES))
}

pub(super) fn encryption(layers: &Layers) -> Result<Encryption, Failure> {
    let words = Vec::from_iter(Encryption::ALGORITHMS.iter().map(|name| (*name, *name)));
    let algorithm = layers.parse("s3-sse", |text| settings::choice(text, &words))?;
    let with_key = layers.parse("s3-sse-kms-key-id", |id| Encryption::new(algorithm, Some(id)))?;
    with_key.map_or_else(|| Encryption::new(algorithm, None).map_err(Failure::usage), Ok)
}

/// The bucket at `location`, with the settings `s3-*` or the variables and files of AWS.
pub(super) fn bucket(layers: &Layers, location: Location) -> Result<Bucket, Failure> {
    let options = s3::Options {
        endpoint: discreetly(layers, "s3-endpoint", s3::endpoint)?,
        region: layers.parse("s3-region", s3::region)?,
        style: style(layers)?,
        ca: layers.parse("s3-ca", path::resolve)?.map(PathBuf::from),
        credentials_file: layers.parse("s3-credentials-file", path::resolve)?.map(PathBuf::from),
        profile: layers.get("s3-profile").map(|given| given.text.to_owned()),
        role_source: role_source(layers)?,
        encryption: encryption(layers)?,
    };
    let named = location.to_string();
    let settings = options.complete(&|name| std::env::var(name).ok());
    let bucket = settings.and_then(|settings| Bucket::new(location, settings));
    bucket.map_err(|why| Failure::usage(format!("{named}: {why}")))
}

/// The directory and the last part of a path in a bucket.
pub(super) fn split(location: &Location) -> (Location, &str) {
    let (path, name) = location.path.rsplit_once('/').unwrap_or(("", &location.path));
    (Location { bucket: location.bucket.clone(), path: path.to_owned() }, name)
}

pub(super) fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::other(error.to_string())
}

/// The file with exactly this name.
pub(super) fn find(destination: &dyn Destination, name: &str) -> Result<Option<File>, Failure> {
    if name.is_empty() {
        return Ok(None);
    }
    Ok(destination.list(name).map_err(failed)?.into_iter().find(|file| file.name == name))
}

/// The path or URL of the file `name` in `destination`.
pub(super) fn within(destination: &dyn Destination, name: &str) -> String {
    format!("{}/{name}", destination.to_string().trim_end_matches('/'))
}

/// The backups in `destination` that Quorate has named, the oldest first.
pub(super) fn backups_in(destination: &dyn Destination) -> Result<Vec<(Name, File)>, Failure> {
    Ok(all_backups_among(&destination.list(Name::PREFIX).map_err(failed)?))
}

/// Refuses to add an unencrypted backup of `cluster` if its newest backup is encrypted.
fn check_key(destination: &dyn Destination, cluster: &str) -> Result<(), Failure> {
    let newest = backups_in(destination)?.into_iter().rfind(|(name, _)| name.cluster == cluster);
    let Some((_, file)) = newest.filter(|_| destination.key_ids().is_empty()) else {
        return Ok(());
    };
    match key_counts(destination, &file) {
        Err(BackupError::Key(_)) => Err(Failure::usage(format!(
            "the backups in {destination} are encrypted; pass --backup-key-file, or choose another \
             location for an unencrypted backup"
        ))),
        // A damaged or unreadable backup must not prevent a new one.
        Ok(_) | Err(_) => Ok(()),
    }
}

impl Place {
    /// The place in the setting `name`.
    pub(crate) fn of(layers: &Layers, name: &str) -> Result<Option<Self>, Failure> {
        let text = layers.get(name).map_or("", |given| given.text);
        if text.starts_with(Location::SCHEME) {
            return discreetly(layers, name, |text| Location::parse(text).map(Self::S3));
        }
        if text.contains("://") || path::looks_remote(text) {
            return discreetly(layers, name, |_| Err(TWO_FORMS.to_owned()));
        }
        layers.parse(name, |text| path::resolve(text).map(Self::Local))
    }

    /// True if the argument FILE means a directory or a prefix: it ends with a slash, or is one
    /// already. In S3, that is a prefix with backups.
    pub(super) fn holds_files(&self, layers: &Layers) -> Result<bool, Failure> {
        if layers.get("file").is_some_and(|given| given.text.ends_with('/')) {
            return Ok(true);
        }
        match self {
            Self::Local(path) => Ok(path != STANDARD && Path::new(path).is_dir()),
            Self::S3(location) if location.path.is_empty() => Ok(true),
            Self::S3(_) => match self.destination(layers)?.list(Name::PREFIX) {
                Ok(files) => Ok(!all_backups_among(&files).is_empty()),
                // A policy may allow only that one key.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
                Err(error) => Err(failed(error)),
            },
        }
    }

    /// A new file in this directory or prefix, for the backup with `contents`.
    pub(super) fn file_for(&self, layers: &Layers, contents: &Contents) -> Result<Self, Failure> {
        let destination = self.destination(layers)?;
        destination.prepare().map_err(failed)?;
        let (header, shards) = (contents.header, contents.count());
        let (cluster, index) = (header.cluster.to_string(), header.index.0);
        check_key(&*destination, &cluster)?;
        let mut name = Name { at_ms: header.taken_ms, index, cluster, shards };
        if find(&*destination, &name.manual())?.is_some() {
            // Names have whole seconds. Waiting keeps their order that of the backups.
            std::thread::sleep(Duration::from_secs(1));
            name.at_ms += 1000;
        }
        let file = within(&*destination, &name.manual());
        match self {
            Self::Local(_) => Ok(Self::Local(file)),
            Self::S3(_) => Location::parse(&file).map(Self::S3).map_err(failed),
        }
    }

    /// The place as one that holds files, which are written and read with the keys.
    pub(super) fn destination(&self, layers: &Layers) -> Result<Box<dyn Destination>, Failure> {
        let stored: Box<dyn Destination> = match self {
            Self::Local(path) => Box::new(Directory::new(path::in_full(Path::new(path)))),
            Self::S3(location) => Box::new(bucket(layers, location.clone())?),
        };
        Ok(Box::new(Encrypted::new(stored, encryption::keys(layers)?)))
    }
}
