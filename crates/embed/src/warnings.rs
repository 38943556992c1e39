//! Logs warnings about two problems that can lock clients out: a TLS certificate that has expired
//! or expires soon, and a configured password that `ACL SETUSER` has overridden.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Handle;
use quorate_api::acl::{DEFAULT_USER, PLACEHOLDER_PASSWORD_PREFIX, Users, digest};
use quorate_env::clock::Mono;
use quorate_env::net::Certificate;
use quorate_env::tasks::Task;
use quorate_env::{Clock, Env};
use quorate_http::{CertificateProvider, Options};
use quorate_tls::Expiry;
use tokio::sync::watch;

/// How often certificates are checked for expiry, and how often a warning is repeated.
const LOOK_EVERY: Duration = Duration::from_secs(10);
const REPEAT_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// The pause before the password check retries a failed attempt to catch up with the leader.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns the tasks that monitor the certificates and the password in `options`.
pub(crate) fn of(options: &Options, node: &Handle, env: &Env) -> Vec<Task> {
    let mut tasks: Vec<Task> = Vec::new();
    if let Some(certificates) = options.certificates.clone() {
        tasks.push(Box::pin(of_certificates(certificates, Arc::clone(&env.clock))));
    }
    let password = options.password.clone().filter(|_| !options.is_unlocked);
    let password = password.filter(|password| !password.starts_with(PLACEHOLDER_PASSWORD_PREFIX));
    if let Some((password, users)) = password.zip(options.users.clone()) {
        tasks.push(Box::pin(of_password(password, users, node.clone(), Arc::clone(&env.clock))));
    }
    tasks
}

/// Periodically logs a warning for each certificate that has expired or expires soon.
async fn of_certificates(certificates: CertificateProvider, clock: Arc<dyn Clock>) {
    let mut warned = ExpiryWarnings::default();
    // End the task if the node has no certificates, because none can be added while the node runs.
    while let all @ [_, ..] = certificates().as_slice() {
        for (file, expiry) in warned.due(all, clock.wall_ms(), clock.now()) {
            let what = format!("the certificate in {file} {expiry}");
            if expiry.is_over() {
                tracing::error!("{what}, and is refused by all who check it; replace its files");
            } else {
                tracing::warn!("{what}; replace its files, the node need not restart");
            }
        }
        clock.sleep(LOOK_EVERY).await;
    }
}

/// Maps each certificate file to the time of its last warning, and whether it had expired by then.
#[derive(Default)]
struct ExpiryWarnings(BTreeMap<String, (Mono, bool)>);

impl ExpiryWarnings {
    fn due(&mut self, all: &[Certificate], wall_ms: u64, now: Mono) -> Vec<(String, Expiry)> {
        let mut due = Vec::new();
        for Certificate { file, expires_s, .. } in all {
            let expiry = Expiry::at(*expires_s, wall_ms);
            let is_known = |(when, was_over): &(Mono, bool)| {
                *was_over == expiry.is_over() && now.since(*when) < REPEAT_EVERY
            };
            if expiry.is_due() && !self.0.get(file).is_some_and(is_known) {
                self.0.insert(file.clone(), (now, expiry.is_over()));
                due.push((file.clone(), expiry));
            }
        }
        due
    }
}

/// Logs a warning whenever the configured `password` stops being valid for the user `default`.
async fn of_password(
    password: String,
    mut users: watch::Receiver<Arc<Users>>,
    node: Handle,
    clock: Arc<dyn Clock>,
) {
    let digest = digest(password.as_bytes());
    // Do not warn if the user `default` is disabled, because then no password is expected to work.
    let is_ignored = |users: &Arc<Users>| {
        let default = users.get(DEFAULT_USER).map(|known| &known.user);
        default.is_some_and(|user| user.is_on() && !user.digests().contains(&digest))
    };
    while users.wait_for(is_ignored).await.is_ok() {
        // Catch up with the leader before warning, because a node that is replaying its log sees
        // outdated passwords.
        if node.catch_up().await.is_err() {
            clock.sleep(RETRY_PAUSE).await;
        } else if is_ignored(&Arc::clone(&users.borrow())) {
            tracing::warn!(
                "the password that this node was started with has no effect, because ACL SETUSER \
                 has changed the user default. To use it, run: ACL SETUSER default resetpass \
                 >PASSWORD. Otherwise put the valid password into the password file"
            );
            if users.wait_for(|users| !is_ignored(users)).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_warnings_are_logged_daily_for_two_weeks_and_again_on_expiry() {
        const HOUR_S: u64 = 60 * 60;
        let expires_s = i64::try_from((20 * 24 + 5) * HOUR_S).unwrap();
        let all = [Certificate { file: "a.pem".to_owned(), expires_s, names: Vec::new() }];
        let (mut warned, mut said) = (ExpiryWarnings::default(), Vec::new());
        for hour in 0..21 * 24 {
            let now = Mono(Duration::from_secs(hour * HOUR_S));
            let due = warned.due(&all, hour * HOUR_S * 1000 + 1000, now);
            said.extend(due.into_iter().map(|(_, expiry)| (hour, expiry.to_string())));
        }
        assert_eq!(said.len(), 15, "{said:?}");
        assert_eq!(said[0], (6 * 24 + 5, "expires on 1970-01-21 05:00:00 UTC, in 13 days".into()));
        assert_eq!(said[14], (20 * 24 + 5, "expired on 1970-01-21 05:00:00 UTC".into()));
    }
}
