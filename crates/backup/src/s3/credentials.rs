//! Finds the credentials that sign S3 requests. Credentials come from environment variables, an AWS
//! profile, the profile's `credential_process`, or an IAM role.

mod cache;
mod process;
mod role;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;
use rusty_s3::Credentials as Keys;

use self::cache::CredentialCache;
use self::role::RoleCredentials;
pub use self::role::RoleSource;
use super::profile::{self, DEFAULT, Section, Sections};

/// The settings with which AWS's tools fetch credentials from other servers, besides `role_arn`.
const FETCHED: [&str; 4] =
    ["sso_session", "sso_start_url", "login_session", "web_identity_token_file"];
/// An error lists no more profiles than this.
const LISTED_MAX: usize = 8;

/// How a credentials file was chosen, which determines whether it must exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileOrigin {
    /// A Quorate setting names the file.
    Setting,
    /// The file is in a location that the AWS tools use.
    Usual,
}

/// An AWS profile, and the files that may define it.
pub(super) struct Profile {
    pub(super) name: String,
    /// The files, in descending order of precedence.
    files: Vec<(PathBuf, FileOrigin)>,
    /// The cached contents of the files that are pipes, which can be read only once.
    piped: Mutex<Vec<(PathBuf, Sections)>>,
}

/// The parsed contents of one credentials or configuration file.
pub(super) struct ParsedFile {
    pub(super) path: String,
    origin: FileOrigin,
    pub(super) sections: Sections,
}

/// Where the keys of a profile come from.
enum KeySource {
    Keys(Keys),
    Program(String),
}

/// Returns the credentials in `section`, or `None` if it has no access key.
fn keys_in(section: &Section) -> Result<Option<Keys>, &'static str> {
    let Some(key) = section.get("aws_access_key_id") else { return Ok(None) };
    if !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("has an access key id that contains whitespace or an invalid character");
    }
    let secret = section.get("aws_secret_access_key");
    let secret = secret.ok_or("has an access key id, but no secret access key")?;
    let names = ["aws_session_token", "aws_security_token", "Token"];
    Ok(Some(match names.into_iter().find_map(|name| section.get(name)) {
        Some(token) => Keys::new_with_token(key, secret, token),
        None => Keys::new(key, secret),
    }))
}

impl Profile {
    pub(super) fn new(name: String, files: Vec<(PathBuf, FileOrigin)>) -> Self {
        Self { name, files, piped: Mutex::default() }
    }

    pub(super) fn load(&self) -> Result<Vec<ParsedFile>, String> {
        let mut piped = self.piped.lock().unwrap_or_else(PoisonError::into_inner);
        let mut loaded = Vec::new();
        for (file, origin) in &self.files {
            let (path, origin) = (file.display().to_string(), *origin);
            if let Some((_, sections)) = piped.iter().find(|(known, _)| known == file) {
                loaded.push(ParsedFile { path, origin, sections: sections.clone() });
                continue;
            }
            let opened = match File::open(file) {
                Ok(opened) => opened,
                // A service often has no home directory, or no permission to access it.
                Err(error) if origin == FileOrigin::Usual && is_absent(error.kind()) => continue,
                Err(error) => return Err(format!("{path}: {error}")),
            };
            let sections = profile::read(&opened).map_err(|why| format!("{path}: {why}"))?;
            if opened.metadata().is_ok_and(|it| !it.is_file()) {
                piped.push((file.clone(), sections.clone()));
            }
            loaded.push(ParsedFile { path, origin, sections });
        }
        Ok(loaded)
    }

    /// Returns the profile's section in each file that has one.
    fn within<'a>(&self, files: &'a [ParsedFile]) -> Vec<(&'a ParsedFile, &'a Section)> {
        files.iter().filter_map(|file| Some((file, file.sections.get(&self.name)?))).collect()
    }

    /// Finds the profile's credentials. They all come from one file, because a session token never
    /// belongs to the access key in another file.
    fn find(&self) -> Result<KeySource, String> {
        let (files, name) = (self.load()?, &self.name);
        let sections = self.within(&files);
        let with = |setting: &'static str| {
            let file = sections.iter().find(|(_, section)| section.raw(setting).is_some());
            file.map(|(ParsedFile { path, .. }, _)| {
                format!(
                    "the profile {name} in {path} has {setting}, which Quorate does not support \
                     in a profile. Use another profile with the line: \
                     credential_process = env AWS_PROFILE={name} aws configure export-credentials"
                )
            })
        };
        for (file, section) in &sections {
            // Keys next to `role_arn` only serve to assume the role, and are a different identity.
            if let Some(refusal) = with("role_arn").filter(|_| file.origin == FileOrigin::Usual) {
                return Err(refusal);
            }
            let keys = keys_in(section).map_err(|why| format!("{} {why}", file.path))?;
            let program =
                || Some(KeySource::Program(section.raw("credential_process")?.to_owned()));
            if let Some(found) = keys.map(KeySource::Keys).or_else(program) {
                return Ok(found);
            }
        }
        let refusal = with("role_arn").or_else(|| FETCHED.into_iter().find_map(with));
        Err(refusal.unwrap_or_else(|| self.missing(&files)))
    }

    fn missing(&self, files: &[ParsedFile]) -> String {
        let paths = Vec::from_iter(self.files.iter().map(|(path, _)| path.display().to_string()));
        let mut text = format!(
            "no aws_access_key_id and aws_secret_access_key for the profile {} in {}",
            self.name,
            if paths.is_empty() { "any file".to_owned() } else { paths.join(" or ") }
        );
        let names = files.iter().flat_map(|file| file.sections.keys().map(String::as_str));
        let is_other = |name: &&str| {
            *name != self.name && !name.starts_with("services ") && !name.starts_with("sso-session")
        };
        let others = BTreeSet::from_iter(names.filter(is_other));
        if !others.is_empty() {
            let others = Vec::from_iter(others.into_iter().take(LISTED_MAX)).join(", ");
            text += &format!("; set s3-profile to select another profile: {others}");
        } else if self.files.iter().any(|(_, origin)| *origin == FileOrigin::Setting) {
            text += "; the file must have the format of ~/.aws/credentials, or contain the output \
                     of `aws configure export-credentials`";
        } else if self.name == DEFAULT {
            text += "; set s3-credentials-file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. \
                     To use the IAM role of an instance, task or pod, set s3-role-source to auto";
        }
        text
    }
}

fn is_absent(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied)
}

#[derive(Clone)]
pub(super) struct Credentials(Source);

#[derive(Clone)]
enum Source {
    /// A profile, whose files are reread for each request so that keys can change without a
    /// restart.
    Profile(Arc<Profile>, Arc<CredentialCache>),
    Role(Arc<RoleCredentials>),
    Fixed(Keys),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// Validates a profile. Does not run its `credential_process` yet, because a failure of that
    /// program must not keep a node from starting.
    pub(super) fn of_profile(profile: Profile) -> Result<Self, String> {
        profile.find()?;
        Ok(Self(Source::Profile(Arc::new(profile), Arc::default())))
    }

    pub(super) fn of_role(
        source: RoleSource,
        bucket_region: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        Ok(Self(Source::Role(Arc::new(RoleCredentials::new(source, bucket_region, variable)?))))
    }

    /// Reads credentials from the standard AWS variables. Returns `None` if there is no access key.
    pub(super) fn in_variables(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let mut section = Section::exact();
        for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN", "SECURITY_TOKEN"] {
            variable(&format!("AWS_{name}")).iter().for_each(|value| section.put(name, value));
        }
        let wrong = |why| {
            format!("the environment {why}: check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        };
        Ok(keys_in(&section).map_err(wrong)?.map(|keys| Self(Source::Fixed(keys))))
    }

    pub(super) fn keys(&self) -> Result<Keys, String> {
        match &self.0 {
            Source::Fixed(keys) => Ok(keys.clone()),
            Source::Profile(profile, cached) => match profile.find()? {
                KeySource::Keys(keys) => Ok(keys),
                KeySource::Program(command) => cached.keys(&command, Timestamp::now, || {
                    process::fetch(&command).map_err(|why| {
                        format!("the credential_process of the profile {} {why}", profile.name)
                    })
                }),
            },
            Source::Role(role) => role.keys(Timestamp::now),
        }
    }

    /// True if the credentials can change while the process runs.
    pub(super) fn is_renewable(&self) -> bool {
        matches!(self.0, Source::Profile(..) | Source::Role(_))
    }

    /// Discards the cached credentials after the server has rejected them, so that they are
    /// refetched.
    pub(super) fn forget(&self) {
        match &self.0 {
            Source::Profile(_, cached) => cached.forget(),
            Source::Role(role) => role.forget(),
            Source::Fixed(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
