//! Caches temporary credentials, and renews them shortly before they expire.
//!
//! Only the S3 server decides that credentials are unusable. The local clock may be wrong, and AWS
//! extends the validity of credentials while its metadata service cannot renew them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::{SignedDuration, Timestamp};
use rusty_s3::Credentials as Keys;

use crate::s3::profile::Section;

/// Credentials are renewed this long before they expire, or at half their lifetime if that is
/// later.
const MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// Credentials as a program or a server returns them.
pub(super) struct IssuedCredentials {
    keys: Keys,
    /// `None` if the keys are used until the server refuses them.
    expires: Option<Timestamp>,
}

impl IssuedCredentials {
    /// Returns `None` if `section` has no access key.
    pub(super) fn of(section: &Section) -> Result<Option<Self>, &'static str> {
        let expires = section.get("Expiration").and_then(|text| text.parse::<Timestamp>().ok());
        Ok(super::keys_in(section)?.map(|keys| Self { keys, expires }))
    }
}

struct Entry {
    issuer: String,
    keys: Keys,
    renew_at: Option<Timestamp>,
}

/// The most recently issued credentials.
#[derive(Default)]
pub(super) struct CredentialCache {
    entry: Mutex<Option<Entry>>,
    /// The delay after a renewal that failed or returned expired credentials.
    retry_delay: SignedDuration,
}

impl CredentialCache {
    pub(super) fn with_retry_delay(retry_delay: SignedDuration) -> Self {
        Self { entry: Mutex::default(), retry_delay }
    }

    fn entry(&self) -> MutexGuard<'_, Option<Entry>> {
        self.entry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn forget(&self) {
        *self.entry() = None;
    }

    /// Returns the keys of `issuer`, and calls `fetch` if they are missing or due for renewal.
    /// Concurrent callers wait for that one call.
    pub(super) fn keys(
        &self,
        issuer: &str,
        clock: impl Fn() -> Timestamp,
        fetch: impl FnOnce() -> Result<IssuedCredentials, String>,
    ) -> Result<Keys, String> {
        let mut entry = self.entry();
        let previous = entry.as_ref().filter(|it| it.issuer == issuer);
        if let Some(fresh) = previous.filter(|it| it.renew_at.is_none_or(|at| clock() < at)) {
            return Ok(fresh.keys.clone());
        }
        let (keys, renew_at) = match (fetch(), previous) {
            (Ok(IssuedCredentials { keys, expires }), _) => {
                (keys, expires.map(|at| self.renewal_time(at, clock())))
            }
            (Err(why), Some(previous)) => {
                tracing::warn!("continuing with the previous S3 credentials: {why}");
                (previous.keys.clone(), Some(clock() + self.retry_delay))
            }
            (Err(why), None) => return Err(why),
        };
        *entry = Some(Entry { issuer: issuer.to_owned(), keys: keys.clone(), renew_at });
        Ok(keys)
    }

    fn renewal_time(&self, expires: Timestamp, now: Timestamp) -> Timestamp {
        if expires <= now {
            return now + self.retry_delay;
        }
        expires - MARGIN.min(expires.duration_since(now) / 2)
    }
}
