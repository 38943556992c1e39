//! The keys that sign requests. They come from a file or from variables, never from the network.

use std::fmt;
use std::path::PathBuf;

use rusty_s3::Credentials as Keys;

const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// See the module.
#[derive(Clone)]
pub struct Credentials(Source);

#[derive(Clone)]
enum Source {
    /// It is read for each request, so that keys and tokens can be renewed without a restart.
    File(PathBuf),
    Fixed(Keys),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

fn keys(value: impl Fn(&str) -> Option<String>) -> Option<Keys> {
    let value = |name| Some(value(name)?.trim().to_owned()).filter(|value| !value.is_empty());
    let [key, secret, token] = NAMES.map(value);
    Some(match token {
        Some(token) => Keys::new_with_token(key?, secret?, token),
        None => Keys::new(key?, secret?),
    })
}

/// The value of `name` in the profile `default`, or before any profile.
fn value_in(text: &str, name: &str) -> Option<String> {
    let mut is_default = true;
    text.trim_start_matches('\u{feff}').lines().map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            is_default = line == "[default]";
        }
        let (left, value) = line.split_once('=')?;
        let is_meant = is_default && left.trim().eq_ignore_ascii_case(name);
        is_meant.then(|| value.trim().trim_matches(['"', '\'']).to_owned())
    })
}

impl Credentials {
    /// Those in a file like `~/.aws/credentials`.
    ///
    /// # Errors
    /// It has none at present.
    pub fn in_file(path: impl Into<PathBuf>) -> Result<Self, String> {
        let credentials = Self(Source::File(path.into()));
        credentials.keys().map(|_| credentials)
    }

    /// Those in the usual variables; `None` if the key or its secret is missing.
    pub fn in_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        keys(variable).map(|keys| Self(Source::Fixed(keys)))
    }

    pub(super) fn keys(&self) -> Result<Keys, String> {
        let path = match &self.0 {
            Source::File(path) => path,
            Source::Fixed(keys) => return Ok(keys.clone()),
        };
        let file = path.display();
        let text = std::fs::read_to_string(path).map_err(|error| format!("{file}: {error}"))?;
        keys(|name| value_in(&text, name)).ok_or_else(|| {
            format!(
                "{file} must have the lines aws_access_key_id = ... and aws_secret_access_key = \
                 ..., at its top or under [default]"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_profile_is_read_anew_each_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| std::fs::write(file.path(), text).unwrap();
        write("[other]\naws_access_key_id=no\naws_secret_access_key=hunter2\n");
        assert!(!Credentials::in_file(file.path()).unwrap_err().contains("hunter2"));

        write(
            "[a]\naws_session_token=no\n[default]\naws_access_key_id = k\naws_secret_access_key=s=",
        );
        let credentials = Credentials::in_file(file.path()).unwrap();
        assert_eq!(credentials.keys(), Ok(Keys::new("k", "s=")));
        write("AWS_ACCESS_KEY_ID=l\r\nAWS_SECRET_ACCESS_KEY=\"t\"\r\nAWS_SESSION_TOKEN=u\r\n");
        assert_eq!(credentials.keys(), Ok(Keys::new_with_token("l", "t", "u")));
    }
}
