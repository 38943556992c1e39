//! Applies the users of the directives `user` and `aclfile` at each start.
//!
//! The cluster stores its users, so a start replaces each configured user, and deletes the users
//! that have left the configuration. It keeps the users that only clients have created. Until the
//! cluster has stored the changes, they apply to this node's logins, but permit no writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::{Bytes, Env};
use quorate_api::acl::{SharedUsers, User, UserChanges};
use quorate_api::limits::USERS_MAX;
use quorate_api::{Api, CommandId, Handle, Reply};

use super::data_files::at;
use super::directives;
use crate::serve::internal;
use crate::settings::stored::write_json;

/// The file in the node's data directory that lists the names of the configured users.
const RECORD: &str = "redis-users.json";
const DEFAULT: &str = "default";
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The users in Redis' configuration.
#[derive(Default)]
pub(super) struct ConfiguredUsers {
    by_name: BTreeMap<String, User>,
    has_file: bool,
    /// The password that the cluster must store for an unconfigured `default`.
    shared_password: Option<String>,
    /// One warning for each user with rules for commands that Quorate does not have.
    pub(super) warnings: Vec<String>,
}

impl ConfiguredUsers {
    /// Adds the user of a `user` directive, whose `values` are the name and the rules.
    pub(super) fn add_directive(&mut self, values: &[String]) -> Result<(), String> {
        let (name, rules) = values.split_first().ok_or("expected a user name and ACL rules")?;
        self.add(name, &Vec::from_iter(rules.iter().map(|rule| rule.clone().into_bytes())))
    }

    /// Adds the users in the ACL file at `path`.
    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), String> {
        if !self.by_name.is_empty() {
            return Err(
                "the directives user and aclfile can't be combined, as in Redis; move the \
                        users to the ACL file"
                    .to_owned(),
            );
        }
        self.has_file = true;
        let within = |why: String| format!("{}: {why}", path.display());
        let users =
            quorate_import::acl_file_users(&directives::read_file(path)?).map_err(within)?;
        for (name, rules) in users {
            let name = String::from_utf8(name).map_err(|_| "a user name is not valid UTF-8".into());
            name.and_then(|name| self.add(&name, &rules)).map_err(within)?;
        }
        Ok(())
    }

    fn add(&mut self, name: &str, rules: &[Vec<u8>]) -> Result<(), String> {
        // A name with spaces is a mistake that can contain a password.
        let shown = name.split(char::is_whitespace).next().unwrap_or_default();
        let (user, unknown) = quorate_import::translate_user(name.as_bytes(), rules)
            .map_err(|why| format!("the user {shown:?}: {why}"))?;
        if self.by_name.insert(name.to_owned(), user).is_some() {
            return Err(format!("the user {shown:?} is defined twice; merge the definitions"));
        } else if self.by_name.len() > USERS_MAX {
            return Err(format!("a cluster can have at most {USERS_MAX} users"));
        } else if !unknown.is_empty() {
            self.warnings.push(format!(
                "these rules of the user {shown:?} are ignored, because Quorate does not have the \
                 commands: {}",
                unknown.join(" ")
            ));
        }
        Ok(())
    }

    pub(super) fn default_user(&self) -> Option<&User> {
        self.by_name.get(DEFAULT)
    }

    /// Returns true if Redis would give `default` the flag `nopass`, which activates protected
    /// mode. In Redis, both `user default` and any ACL file override `requirepass`.
    pub(super) fn is_default_open(&self, has_requirepass: bool) -> bool {
        self.default_user().map_or(self.has_file || !has_requirepass, User::has_no_password)
    }

    /// Removes the configured user `default` if its rules only repeat `requirepass`, like the
    /// `user default` line that CONFIG REWRITE writes.
    pub(super) fn drop_implied_default(&mut self, requirepass: Option<&str>) {
        if self.default_user() == Some(&User::implied(requirepass.map(str::as_bytes))) {
            self.by_name.remove(DEFAULT);
        }
    }

    /// Makes the start store `requirepass` as the password of `default`, unless the configuration
    /// gives that user other passwords. A member that lacks the directive would otherwise give all
    /// clients access to the whole cluster.
    pub(super) fn share_password(&mut self, requirepass: &str) {
        match self.by_name.get_mut(DEFAULT) {
            Some(default) if default.has_no_password() => set_only_password(default, requirepass),
            Some(_) => {}
            None => self.shared_password = Some(requirepass.to_owned()),
        }
    }

    /// Returns the changes since the last start of the node in `data_dir`.
    pub(super) fn update(&self, data_dir: &Path) -> Result<UserUpdate, String> {
        let names = BTreeSet::from_iter(self.by_name.keys().cloned());
        let earlier = read_names(data_dir)?;
        let all = &earlier | &names;
        // Order matters: the record must list a user before the cluster stores that user.
        write_names(data_dir, &all)?;
        let change = |name: &String| {
            // The user `default` can't be deleted, so it is reset instead. If it is stored with
            // `nopass`, each node requires the password from its own configuration.
            let password = self.shared_password.as_deref().map(str::as_bytes);
            let reset = || (name == DEFAULT).then(|| User::implied(password));
            (Bytes::from(name.clone()), self.by_name.get(name).cloned().or_else(reset))
        };
        let changes = all.iter().map(change).collect();
        let shared_password = self.shared_password.clone();
        Ok(UserUpdate { changes, shared_password, names, data_dir: data_dir.to_owned() })
    }
}

/// The changes that one start makes to the cluster's users.
pub(super) struct UserUpdate {
    pub(super) changes: UserChanges,
    shared_password: Option<String>,
    /// The names of the configured users.
    names: BTreeSet<String>,
    data_dir: PathBuf,
}

impl UserUpdate {
    /// Stores the changes, which must be pending in `roster`. Retries for as long as the node runs,
    /// because the users can't work without a quorum anyway.
    pub(super) async fn store(self, env: &Env, api: &dyn Api, node: &Handle, roster: &SharedUsers) {
        if self.changes.is_empty() && self.shared_password.is_none() {
            return;
        }
        let mut pause = RETRY_PAUSE_MIN;
        while let Err(why) = self.try_store(api, node, roster).await {
            if pause < RETRY_PAUSE_MAX && pause * 2 >= RETRY_PAUSE_MAX {
                tracing::error!("the configured users are not stored yet: {why}; retrying");
            }
            env.clock.sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(pause * 2);
        }
        roster.set_pending(UserChanges::new());
        if let Err(why) = write_names(&self.data_dir, &self.names) {
            tracing::error!("the next start will delete the removed users again: {why}");
        }
    }

    async fn try_store(
        &self,
        api: &dyn Api,
        node: &Handle,
        roster: &SharedUsers,
    ) -> Result<(), String> {
        api.catch_up().await.map_err(|error| error.to_string())?;
        let stored = roster.applied();
        let mut changes = self.changes.clone();
        if let Some(password) = &self.shared_password {
            // Keep the permissions that clients have given to `default`.
            let record = stored.record(DEFAULT.as_bytes());
            let mut user = record.map_or(User::implied(None), |it| it.user.clone());
            set_only_password(&mut user, password);
            changes.entry(Bytes::from(DEFAULT)).or_insert(Some(user));
        }
        let mut changes = Vec::from_iter(&changes);
        changes.retain(|(name, wanted)| !stored.has_stored(name, wanted.as_ref()));
        // Deletions come first, because the number of users is limited.
        changes.sort_by_key(|(_, wanted)| wanted.is_some());
        for (name, wanted) in changes {
            let (id, args) = match (wanted, stored.record(name)) {
                (None, _) => (CommandId::AclDelete, internal::args(CommandId::AclDelete, &[name])),
                (Some(user), Some(old)) => {
                    (CommandId::AclPut, user.in_place_of(&old.user, name, old.changed))
                }
                (Some(user), None) => (CommandId::AclPut, user.in_place_of(user, name, 0)),
            };
            if internal::write(node, id, args).await? == Reply::Nil {
                return Err("another client has changed a user at the same time".to_owned());
            }
        }
        api.catch_up().await.map_err(|error| error.to_string())
    }
}

fn set_only_password(user: &mut User, password: &str) {
    for rule in ["resetpass", &format!(">{password}")] {
        user.set(rule.as_bytes()).expect("any text can be a user's only password");
    }
}

fn read_names(data_dir: &Path) -> Result<BTreeSet<String>, String> {
    let path = data_dir.join(RECORD);
    match fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| at(&path)(error.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(at(&path)(error)),
    }
}

/// Writes the record unless it is unchanged, so that a node can restart on a full disk.
fn write_names(data_dir: &Path, names: &BTreeSet<String>) -> Result<(), String> {
    if read_names(data_dir)? == *names {
        return Ok(());
    }
    write_json(data_dir, RECORD, names).map_err(at(data_dir))
}
