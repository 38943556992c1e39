//! Makes a changed password file replace the stored passwords of the user `default`.
//!
//! Any `ACL SETUSER default` stores that user with its passwords, which then override the file. As
//! with the stored settings, the most recent change must win. Otherwise, a leaked password would
//! stay valid after its rotation. The data directory therefore records the file's last password.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use quorate::{Env, Server};
use quorate_api::acl::{DEFAULT_USER, SharedUsers, digest};
use quorate_api::{Api, CommandId, Handle};

use super::internal;
use crate::settings::stored::write_json;

/// The file in the data directory that contains a hash of the password.
const RECORD: &str = "password-hash.json";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Applies `password` if it differs from that of the node's last start. The old passwords stop
/// working on this node at once, and on the other members once the cluster has stored the change.
/// Call this before the node serves clients.
pub(super) fn apply(env: &Env, server: &Server, dir: &Path, password: String) {
    // The salt keeps the hash from being valid as a credential anywhere.
    let hash = digest(format!("{RECORD}:{password}").as_bytes());
    match fs::read(dir.join(RECORD)) {
        Ok(bytes) if serde_json::from_slice::<String>(&bytes).is_ok_and(|it| it == hash) => return,
        // A new node must not undo a change that the cluster has stored.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return record(dir, &hash),
        Ok(_) | Err(_) => {}
    }
    let (clock, dir) = (env.clock.clone(), dir.to_owned());
    let (api, node, roster) = (server.api(), server.handle(), server.node().roster());
    roster.override_stored_passwords();
    env.tasks.spawn(Box::pin(async move {
        while let Err(why) = store(&*api, &node, &roster, &password).await {
            tracing::debug!("the new password is not stored yet: {why}");
            clock.sleep(RETRY_PAUSE).await;
        }
        roster.end_override();
        record(&dir, &hash);
    }));
}

/// Replaces the stored passwords of `default`, if that user has any.
async fn store(
    api: &dyn Api,
    node: &Handle,
    roster: &SharedUsers,
    password: &str,
) -> Result<(), String> {
    api.catch_up().await.map_err(|error| error.to_string())?;
    let users = roster.applied();
    let Some(known) = users.record(DEFAULT_USER).filter(|it| !it.user.digests().is_empty()) else {
        return Ok(());
    };
    let mut user = known.user.clone();
    for rule in ["resetpass", &format!(">{password}")] {
        user.set(rule.as_bytes()).map_err(|wrong| wrong.to_string())?;
    }
    if user != known.user {
        // This write is conditional. It has no effect if a client changes the user first, because
        // the client's change is then the more recent one.
        let args = user.in_place_of(&known.user, DEFAULT_USER, known.changed);
        internal::write(node, CommandId::AclPut, args).await?;
        // Order matters: this node must have applied the change before the override ends.
        api.catch_up().await.map_err(|error| error.to_string())?;
        tracing::info!("the changed password file has replaced the passwords of the user default");
    }
    Ok(())
}

/// Records the password hash. A failure is only logged, because a node must start on a full disk.
fn record(dir: &Path, hash: &str) {
    if let Err(error) = write_json(dir, RECORD, &hash) {
        tracing::error!(
            "can't write {}: {error}. The node needs this file to notice a change of the password \
             file; fix the cause, and restart the node",
            dir.join(RECORD).display()
        );
    }
}
