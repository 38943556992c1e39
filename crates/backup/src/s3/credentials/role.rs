//! Fetches and renews the credentials of the IAM role of a pod, an ECS task or an EC2 instance.
//!
//! Invariant: a [`RoleCredentials`] exists only if the user has selected a [`RoleSource`]. Neither
//! missing credentials nor the variables of AWS cause a request to a metadata service.

mod http;
mod provider;

use jiff::{SignedDuration, Timestamp};
use rusty_s3::Credentials as Keys;

use self::http::HttpClient;
use self::provider::Provider;
use super::cache::CredentialCache;
use crate::s3::EnvLookup;

/// Without this delay, every S3 request would wait for a failing provider, and add to its load.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// The service that issues the credentials of an IAM role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleSource {
    /// The first of the other sources that the environment configures, as in the AWS SDKs.
    Auto,
    /// STS, in exchange for the token of a Kubernetes service account (IRSA).
    WebIdentity,
    /// The agent of ECS or EKS Pod Identity.
    Container,
    /// The instance metadata service of EC2 (IMDSv2).
    Instance,
}

pub(super) struct RoleCredentials {
    provider: Provider,
    http: HttpClient,
    cached: CredentialCache,
}

impl RoleCredentials {
    /// Sends no request, because a provider's outage must not keep a node from starting.
    pub(super) fn new(
        source: RoleSource,
        bucket_region: &str,
        variable: EnvLookup<'_>,
    ) -> Result<Self, String> {
        Ok(Self {
            provider: Provider::new(source, bucket_region, variable)?,
            http: HttpClient::new(variable)?,
            cached: CredentialCache::with_retry_delay(RETRY_DELAY),
        })
    }

    pub(super) fn keys(&self, clock: impl Fn() -> Timestamp) -> Result<Keys, String> {
        let (name, url) = self.provider.server();
        // The path identifies an ECS task's credentials, so errors show only the host.
        let failed = |why| format!("no credentials from {name} at {}: {why}", url.authority());
        self.cached.keys(name, clock, || self.provider.fetch(&self.http).map_err(failed))
    }

    pub(super) fn forget(&self) {
        self.cached.forget();
    }
}

#[cfg(test)]
mod tests;
