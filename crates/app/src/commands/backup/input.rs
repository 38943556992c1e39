//! The backup that a command reads: the one that is named, or the newest in a directory or prefix.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufReader, Read};
use std::path::Path;

use quorate_backup::{Destination, File, Keys, Name};
use quorate_offline::backup::BackupError;

use super::place::{self, Place};
use super::{encryption, state};
use crate::commands::destination::STANDARD;
use crate::failure::Failure;
use crate::settings::layers::Layers;

const NEEDS_LOCATION: &str = "it needs a directory or a prefix, not a single backup";

pub(crate) struct Input {
    /// Its path or URL.
    pub(crate) name: String,
    /// `None` for a file of this machine that was named, which may be a pipe.
    pub(super) stored: Option<(Box<dyn Destination>, File)>,
    /// What its name says, if it was chosen as the newest.
    pub(super) chosen: Option<Name>,
    /// If it was chosen as the newest: the others, the oldest first.
    pub(super) earlier: Vec<(Name, File)>,
    /// For a file that is not `stored`.
    pub(super) keys: Keys,
}

/// Which backup is the newest, if there are some of several clusters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Newest {
    OfAll,
    /// None. After a disaster, the newest may be that of a new, empty cluster.
    OfOneCluster,
}

impl Input {
    /// The backup that the argument `word` means.
    pub(crate) fn of(layers: &Layers, word: &str, newest: Newest) -> Result<Self, Failure> {
        let missing = || Failure::usage("name a backup, or - for standard input");
        let place = Place::of(layers, word)?.ok_or_else(missing)?;
        if let Place::Local(path) = &place
            && (path == STANDARD || !Path::new(path).is_dir())
        {
            state::refuse(layers, &["cluster"], NEEDS_LOCATION)?;
            let keys = encryption::keys(layers)?;
            return Ok(Self {
                name: path.clone(),
                stored: None,
                chosen: None,
                earlier: Vec::new(),
                keys,
            });
        }
        let destination = place.destination(layers)?;
        let mut backups = place::backups_in(&*destination)?;
        // Order matters: whoever may list a prefix may have no right to look above it.
        if let Place::S3(location) = &place
            && backups.is_empty()
        {
            let (parent, name) = place::split(location);
            let parent = Place::S3(parent).destination(layers)?;
            if let Some(file) = place::find(&*parent, name)? {
                state::refuse(layers, &["cluster"], NEEDS_LOCATION)?;
                return Ok(Self::stored(parent, file));
            }
        }
        if layers.get("cluster").is_some() {
            let cluster = state::cluster(layers, &*destination)?;
            backups.retain(|(name, _)| name.cluster == cluster);
        }
        if newest == Newest::OfOneCluster {
            require_one_cluster(&*destination, &backups)?;
        }
        match backups.pop() {
            Some((name, file)) => {
                Ok(Self { chosen: Some(name), earlier: backups, ..Self::stored(destination, file) })
            }
            None => Err(Failure::other(format!(
                "{destination} is not a backup, and has no backups that Quorate has named"
            ))),
        }
    }

    fn stored(destination: Box<dyn Destination>, file: File) -> Self {
        let name = place::within(&*destination, &file.name);
        Self {
            name,
            stored: Some((destination, file)),
            chosen: None,
            earlier: Vec::new(),
            keys: Keys::default(),
        }
    }

    /// Its size as it is stored, if that is known.
    pub(crate) fn bytes(&self) -> Option<u64> {
        match &self.stored {
            Some((_, file)) => Some(file.bytes),
            None if self.name == STANDARD => None,
            None => fs::metadata(&self.name).ok().filter(fs::Metadata::is_file).map(|it| it.len()),
        }
    }

    /// Opens its content for reading.
    pub(crate) fn open(&self) -> Result<Box<dyn Read>, BackupError> {
        Ok(match &self.stored {
            Some((destination, file)) => destination.open(file)?,
            None if self.name == STANDARD => self.keys.decrypt(Box::new(io::stdin().lock()))?,
            None => {
                let file = BufReader::with_capacity(1 << 20, fs::File::open(&self.name)?);
                self.keys.decrypt(Box::new(file))?
            }
        })
    }
}

fn require_one_cluster(
    destination: &dyn Destination,
    backups: &[(Name, File)],
) -> Result<(), Failure> {
    let newest =
        BTreeMap::from_iter(backups.iter().map(|(name, file)| (&name.cluster, &file.name)));
    if newest.len() <= 1 {
        return Ok(());
    }
    let choice =
        |(cluster, file)| format!("\n  --cluster {cluster}  (its newest backup is {file})");
    Err(Failure::other(format!(
        "{destination} has backups of several clusters: name a file, or choose a cluster. To \
         include the archived writes after its newest backup, also add --until end:{}",
        String::from_iter(newest.into_iter().map(choice))
    )))
}
