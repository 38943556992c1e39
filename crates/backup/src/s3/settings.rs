//! Parses S3 URLs, endpoints, regions and encryption settings. Errors never quote the input,
//! because it could contain a password.

use std::fmt;
use std::path::PathBuf;

use url::Url;

use super::credentials::Credentials;

/// A bucket and a path, as in `s3://bucket/path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The bucket's name.
    pub bucket: String,
    /// A prefix or a key, without a slash at either end. It may be empty.
    pub path: String,
}

impl Location {
    /// The prefix of an S3 URL.
    pub const SCHEME: &str = "s3://";

    /// Reads `s3://bucket/path`.
    ///
    /// # Errors
    /// The text is not a valid S3 URL.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix(Self::SCHEME).ok_or("a URL must be s3://BUCKET/PREFIX")?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !(3..=255).contains(&bucket.len()) || !bucket.bytes().all(is_plain) {
            return Err(
                "s3:// must be followed by a bucket name of 3 to 255 letters, digits, dots, \
                 underscores or dashes, without credentials, host or port"
                    .to_owned(),
            );
        }
        let path = path.trim_end_matches('/');
        // URL normalization would drop such segments, and XML can't contain control characters.
        let is_lost = |part| matches!(part, "" | "." | "..");
        if !path.is_empty() && (path.split('/').any(is_lost) || path.contains(char::is_control)) {
            return Err(
                "the prefix must not contain //, /./, /../ or control characters".to_owned()
            );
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
pub enum AddressingStyle {
    /// `https://host/bucket/key`.
    Path,
    /// `https://bucket.host/key`.
    VirtualHost,
}

/// The server-side encryption to request for new objects. If none is set, the bucket's default
/// applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encryption {
    algorithm: Option<String>,
    kms_key_id: Option<String>,
}

impl Encryption {
    /// The values of `x-amz-server-side-encryption`.
    pub const ALGORITHMS: &[&str] = &["AES256", "aws:kms", "aws:kms:dsse"];

    /// Validates the encryption settings. A KMS key without an algorithm implies `aws:kms`.
    ///
    /// # Errors
    /// The KMS key ID is invalid, or is incompatible with the algorithm.
    pub fn new(algorithm: Option<&str>, kms_key_id: Option<&str>) -> Result<Self, String> {
        if let Some(id) = kms_key_id {
            if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err("expected the ID, ARN or alias of a KMS key".to_owned());
            }
            if algorithm.is_some_and(|name| !name.starts_with("aws:kms")) {
                return Err("a KMS key requires s3-sse to be aws:kms or aws:kms:dsse".to_owned());
            }
        }
        let algorithm = algorithm.or(kms_key_id.and(Some("aws:kms"))).map(str::to_owned);
        Ok(Self { algorithm, kms_key_id: kms_key_id.map(str::to_owned) })
    }

    pub(super) fn headers(&self) -> Vec<(&'static str, String)> {
        let names = ["x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"];
        let values = [&self.algorithm, &self.kms_key_id];
        names.into_iter().zip(values).filter_map(|(name, it)| Some((name, it.clone()?))).collect()
    }
}

/// The resolved settings for an S3 server, created by
/// [`Options::complete`](super::Options::complete).
#[derive(Clone, Debug)]
pub struct Settings {
    /// The server's URL, or `None` for the AWS endpoint of the region.
    pub(super) endpoint: Option<Url>,
    pub(super) region: String,
    /// `None`: [`AddressingStyle::VirtualHost`] at Amazon, otherwise [`AddressingStyle::Path`].
    pub(super) style: Option<AddressingStyle>,
    /// The file with the trusted CAs, or `None` for the system's CAs.
    pub(super) ca: Option<PathBuf>,
    pub(super) credentials: Credentials,
    pub(super) encryption: Encryption,
}

/// The AWS partitions that have their own domain, by the prefix of their region names.
const DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

/// Returns the domain of the AWS endpoints in `region`.
pub(super) fn amazon_domain(region: &str) -> &'static str {
    let own = DOMAINS.into_iter().find(|(beginning, _)| region.starts_with(beginning));
    own.map_or("amazonaws.com", |(_, domain)| domain)
}

/// Reads the URL of a server.
///
/// # Errors
/// The text is not an HTTP or HTTPS URL, or includes credentials or a query.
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
/// The text is not a valid region name.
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
