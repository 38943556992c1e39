//! The rights of a watch, which lasts through changes of roles.

use std::sync::Arc;

use super::{AclVersion, Known, Role, Users};

/// The rights under which a stream's watchers were created.
///
/// When any role loses a right, all users with roles get another ACL version. That must not end the
/// watches of those who have lost nothing.
#[derive(Clone, Debug)]
pub struct WatchRights {
    acl_version: AclVersion,
    /// If the user holds roles: that user, and the ACL version in its stored record.
    holder: Option<(Arc<Known>, AclVersion)>,
}

impl WatchRights {
    /// The rights that `acl_version` has among `users`.
    pub fn of(users: &Users, acl_version: AclVersion) -> Self {
        let known = users.of_acl_version(acl_version).filter(|it| !it.user.roles().is_empty());
        let holder = known.and_then(|it| Some((it.clone(), users.record(&it.name)?.acl_version)));
        Self { acl_version, holder }
    }

    /// False if the user has lost one of these rights.
    pub fn holds(&mut self, users: &Users) -> bool {
        if users.uphold(self.acl_version) {
            return true;
        }
        let Some((before, stored)) = &self.holder else { return false };
        let is_same = users.record(&before.name).is_some_and(|it| it.acl_version == *stored);
        let now = users.get(&before.name).filter(|now| is_same && now.born == before.born);
        let Some(now) = now else { return false };
        // Most roles have not changed, and their ranges need no comparing.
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

    /// Adds the rights that the user has gained. A new watcher may rely on them.
    pub fn widen(&mut self, users: &Users) {
        if self.holds(users) {
            *self = Self::of(users, self.acl_version);
        }
    }
}
