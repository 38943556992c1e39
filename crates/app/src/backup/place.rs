//! Where backups are kept, as settings and arguments name it: a directory, a file, or S3.

use std::path::{Path, PathBuf};

use quorate_backup::s3::{self, Bucket, Credentials, Location, Style};
use quorate_backup::{Destination, Directory, File, Name, backups_among};

use crate::failure::Failure;
use crate::layers::Layers;
use crate::{path, settings};

const STYLES: [(&str, Style); 2] = [("path", Style::Path), ("virtual-host", Style::VirtualHost)];

const TWO_FORMS: &str = "give a path on this machine, such as /mnt/backups, or s3://BUCKET/PREFIX. \
    Mount a directory of another machine first. If this is meant as a relative path, begin it \
    with ./";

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
    let refused = |advice| Failure::usage(format!("{} is wrong: {advice}", given.place));
    parse(given.text).map(Some).map_err(refused)
}

/// The first of these variables that is set.
fn of_variables<T>(
    names: [&str; 2],
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, Failure> {
    let set = |name| Some((name, std::env::var(name).ok().filter(|text| !text.is_empty())?));
    let Some((name, text)) = names.into_iter().find_map(set) else { return Ok(None) };
    parse(&text).map(Some).map_err(|advice| Failure::usage(format!("{name} is wrong: {advice}")))
}

pub(super) fn style(layers: &Layers) -> Result<Option<Style>, Failure> {
    layers.parse("s3-url-style", |text| settings::choice(text, &STYLES))
}

/// The bucket at `location`, with the settings `s3-*` or the variables of AWS.
pub(super) fn bucket(layers: &Layers, location: Location) -> Result<Bucket, Failure> {
    let endpoint = match discreetly(layers, "s3-endpoint", s3::endpoint)? {
        None => of_variables(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], s3::endpoint)?,
        given => given,
    };
    let region = match layers.parse("s3-region", s3::region)? {
        None => of_variables(["AWS_REGION", "AWS_DEFAULT_REGION"], s3::region)?,
        given => given,
    };
    let in_file = |text: &str| Credentials::in_file(path::resolve(text)?);
    let credentials = layers.parse("s3-credentials-file", in_file)?;
    let credentials =
        credentials.or_else(|| Credentials::in_variables(|it| std::env::var(it).ok()));
    let Some(credentials) = credentials else {
        return Err(Failure::usage(format!(
            "{location} needs credentials: give --s3-credentials-file, or set AWS_ACCESS_KEY_ID \
             and AWS_SECRET_ACCESS_KEY"
        )));
    };
    let settings = s3::Settings {
        endpoint,
        region: region.unwrap_or_else(|| "us-east-1".to_owned()),
        style: style(layers)?,
        ca: layers.parse("s3-ca", path::resolve)?.map(PathBuf::from),
        credentials,
    };
    let named = location.to_string();
    Bucket::new(location, settings).map_err(|why| Failure::usage(format!("{named}: {why}")))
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

/// The scheduled backups in `destination`, the oldest first.
pub(super) fn backups_in(destination: &dyn Destination) -> Result<Vec<(Name, File)>, Failure> {
    Ok(backups_among(&destination.list(Name::PREFIX).map_err(failed)?))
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

    /// The place as one that holds files.
    pub(super) fn destination(&self, layers: &Layers) -> Result<Box<dyn Destination>, Failure> {
        Ok(match self {
            Self::Local(path) => Box::new(Directory::new(path::in_full(Path::new(path)))),
            Self::S3(location) => Box::new(bucket(layers, location.clone())?),
        })
    }
}
