//! Applies the directives that compete with replicated state: `maxmemory-policy`,
//! `notify-keyspace-events` and `requirepass`. It also stores the changes that `users` has planned.
//!
//! Redis forgets CONFIG SET at a restart, so a single node also restores the default of an omitted
//! directive. A member of a larger cluster applies only the directives that it has. Its restart is
//! not a restart of the service, and must not disable notifications that an application enabled.
//!
//! `requirepass` overrides the stored passwords of `default` on this node only, so an old password
//! stops working even without a quorum or disk space.

use std::rc::Rc;
use std::time::Duration;

use quorate::{Env, Server};
use quorate_api::status::Role;
use quorate_api::{Api, CommandId, EvictionPolicy, EvictionSettings, Handle, KeyEvents};

use super::users::UserUpdate;
use crate::serve::internal;

/// How long clients wait for the settings. A node without a quorum or without disk space cannot
/// store them, and must still become available for diagnosis and repair.
const HOLD_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const RETRY_TIME: Duration = Duration::from_secs(300);

/// The values in the configuration. An omitted directive is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SharedSettings {
    pub(super) policy: Option<EvictionPolicy>,
    pub(super) key_events: Option<KeyEvents>,
    pub(super) has_requirepass: bool,
}

impl SharedSettings {
    /// Stores the settings in the background. Until then, `server` reports that it is loading.
    pub(super) fn apply(self, env: &Env, server: &Server, users: UserUpdate) {
        let (env, api, node) = (env.clone(), server.api(), server.handle());
        let roster = server.node().roster();
        if self.has_requirepass {
            roster.override_stored_passwords();
        }
        roster.set_pending(users.changes.clone());
        server.hold_clients(HOLD_TIME, async move {
            if self.has_requirepass {
                // Order matters: catch up first, or a replayed change to the user `default` would
                // count as new, and would end the override by `requirepass`.
                while api.catch_up().await.is_err() {
                    env.clock.sleep(RETRY_PAUSE).await;
                }
                roster.end_override_at_next_change();
            }
            let deadline = env.clock.now() + RETRY_TIME;
            while let Err(why) = self.store(&api, &node).await {
                if env.clock.now() >= deadline && !api.is_loading() {
                    tracing::error!(
                        "maxmemory-policy and notify-keyspace-events were not applied: {why}; set \
                         them with CONFIG SET"
                    );
                    break;
                }
                env.clock.sleep(RETRY_PAUSE).await;
            }
            users.store(&env, &*api, &node, &roster).await;
        });
    }

    async fn store(mut self, api: &Rc<dyn Api>, node: &Handle) -> Result<(), String> {
        if self.policy.is_none() && self.key_events.is_none() && api.status().members.len() > 1 {
            return Ok(());
        }
        api.catch_up().await.map_err(|error| error.to_string())?;
        let status = api.status();
        if status.members.len() == 1 {
            self.policy.get_or_insert_default();
            self.key_events.get_or_insert_default();
        }
        if let Some(policy) = self.policy.filter(|it| it.evicts() || *it != status.eviction.policy)
        {
            let mut words = vec![EvictionSettings::POLICY, policy.name()];
            if status.role == Role::Leader {
                // A leader evicts nothing until it has stored the policy with which it was started
                // in the replicated state. Store that policy here, instead of waiting for the
                // leader's next tick.
                words.extend(["configured", policy.name()]);
            }
            write(node, CommandId::EvictionSet, &words).await?;
        }
        if let Some(events) = self.key_events.filter(|it| *it != api.channels().key_events()) {
            write(node, CommandId::KeyEvents, &[&events.to_string()]).await?;
        }
        Ok(())
    }
}

async fn write(node: &Handle, id: CommandId, words: &[&str]) -> Result<(), String> {
    internal::write(node, id, internal::args(id, words)).await.map(drop)
}
