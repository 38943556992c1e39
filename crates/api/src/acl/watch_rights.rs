//! Tracks the permissions of a watch stream, so that the stream survives role changes that do not
//! affect its user.

use std::sync::Arc;

use super::{AclVersion, Role, StoredUser, Users};

/// The permissions with which a stream's watchers were created.
///
/// When any role loses a permission, all users with roles get a new ACL version. This type keeps
/// the watches of unaffected users from being cancelled.
#[derive(Clone, Debug)]
pub struct WatchPermissions {
    acl_version: AclVersion,
    /// If the user holds roles: that user, and the ACL version in its stored record.
    holder: Option<(Arc<StoredUser>, AclVersion)>,
}

impl WatchPermissions {
    /// Captures the permissions that `acl_version` currently has in `users`.
    pub fn of(users: &Users, acl_version: AclVersion) -> Self {
        let known = users.of_acl_version(acl_version).filter(|it| !it.user.roles().is_empty());
        let holder = known.and_then(|it| Some((it.clone(), users.record(&it.name)?.acl_version)));
        Self { acl_version, holder }
    }

    /// Returns true if the user still has all of the captured permissions.
    pub fn holds(&mut self, users: &Users) -> bool {
        if users.uphold(self.acl_version) {
            return true;
        }
        let Some((before, stored)) = &self.holder else { return false };
        let is_same = users.record(&before.name).is_some_and(|it| it.acl_version == *stored);
        let now = users.get(&before.name).filter(|now| is_same && now.born == before.born);
        let Some(now) = now else { return false };
        // Most roles have not changed, so their ranges need not be compared.
        let is_kept = |old: &Role| {
            now.user.held_roles().any(|new| std::ptr::eq(new, old))
                || now.user.held_roles().any(|new| new.covers(old))
        };
        let holds = now.user.is_root() || before.user.held_roles().all(is_kept);
        if holds {
            *self = Self::of(users, now.acl_version);
        }
        holds
    }

    /// Adds the permissions that the user has gained since they were captured, because a new
    /// watcher may rely on them.
    pub fn widen(&mut self, users: &Users) {
        if self.holds(users) {
            *self = Self::of(users, self.acl_version);
        }
    }
}
