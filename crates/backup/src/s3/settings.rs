//! Where a bucket is, as users write it. No error repeats a text, which might hold a password.

use std::fmt;
use std::path::PathBuf;

use url::Url;

use super::Credentials;

/// `s3://bucket/path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The bucket's name.
    pub bucket: String,
    /// A prefix or a key, without a slash at either end. It may be empty.
    pub path: String,
}

impl Location {
    /// How its text begins.
    pub const SCHEME: &str = "s3://";

    /// Reads `s3://bucket/path`.
    ///
    /// # Errors
    /// It is something else.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix(Self::SCHEME).ok_or("a URL must be s3://BUCKET/PREFIX")?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !(3..=255).contains(&bucket.len()) || !bucket.bytes().all(is_plain) {
            return Err(
                "after s3:// comes the name of a bucket: at least 3 letters, digits, dots \
                        and dashes, without credentials, host or port"
                    .to_owned(),
            );
        }
        let path = path.trim_end_matches('/');
        // A URL would lose such parts, and XML can't have such characters.
        let is_lost = |part| matches!(part, "" | "." | "..");
        if !path.is_empty() && (path.split('/').any(is_lost) || path.contains(char::is_control)) {
            return Err("the prefix must not have //, /./, /../ or control characters".to_owned());
        }
        Ok(Self { bucket: bucket.to_owned(), path: path.to_owned() })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.path.is_empty() { "" } else { "/" };
        write!(f, "{}{}{slash}{}", Self::SCHEME, self.bucket, self.path)
    }
}

/// Where a request names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// `https://host/bucket/key`.
    Path,
    /// `https://bucket.host/key`.
    VirtualHost,
}

/// How a server is reached.
#[derive(Clone, Debug)]
pub struct Settings {
    /// From [`endpoint`]; `None` for Amazon's server of the region.
    pub endpoint: Option<Url>,
    /// From [`region`].
    pub region: String,
    /// `None`: [`Style::VirtualHost`] at Amazon, otherwise [`Style::Path`].
    pub style: Option<Style>,
    /// The file with the CAs that are trusted; `None` for those of this machine.
    pub ca: Option<PathBuf>,
    /// What requests are signed with.
    pub credentials: Credentials,
}

/// Reads the URL of a server.
///
/// # Errors
/// It is not one.
pub fn endpoint(text: &str) -> Result<Url, String> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && (url.username(), url.password(), url.query()) == ("", None, None)
    };
    let advice = "it must be https://HOST[:PORT] or http://HOST[:PORT], without credentials";
    Url::parse(text).ok().filter(is_plain).ok_or_else(|| advice.to_owned())
}

/// Reads the name of a region.
///
/// # Errors
/// It is not one.
pub fn region(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if text.is_empty() || !text.bytes().all(is_plain) {
        return Err("it must be the name of a region, such as eu-west-1".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_bucket_and_a_path_without_slashes_at_its_ends() {
        for (text, path) in [("s3://b.1", ""), ("s3://b.1/", ""), ("s3://b.1/a b/c/", "a b/c")] {
            let location = Location::parse(text).unwrap();
            assert_eq!((location.bucket.as_str(), location.path.as_str()), ("b.1", path));
            assert_eq!(location.to_string(), text.trim_end_matches('/'));
        }
        for text in ["s3://", "s3:///p", "gs://abc", "s3://k:s@abc", "s3://abc//p", "s3://abc/../p"]
        {
            assert!(Location::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_endpoint_has_a_scheme_and_no_credentials() {
        assert!(endpoint("https://localhost:9000").is_ok());
        for text in ["localhost:9000", "ftp://localhost", "http://k:s@localhost", "http://", ""] {
            assert!(endpoint(text).is_err(), "{text}");
        }
    }
}
