//! Holds the cluster's ACL users. The users are part of the replicated state, so they are the same
//! on all members.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::{Credentials, DEFAULT_USER, ROOT, Roles, User};

/// Identifies the user permissions against which a command was checked. The version is logged with
/// the command, so that the command has no effect if the permissions are revoked before it is
/// applied (`docs/design/security.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclVersion(pub u64);

impl AclVersion {
    /// The version of the implicit `default` user, valid while no rules are stored for `default`.
    pub const IMPLIED: Self = Self(0);
    /// The version for callers that are not ACL users, such as a program that embeds the node.
    /// Their permissions cannot be revoked.
    pub const TRUSTED: Self = Self(1);

    /// Derives a user's version after a change at `revision` that affects several users at once.
    /// The result differs for each user and each revision, and is higher than any revision.
    fn and(self, revision: u64) -> Self {
        let mixed = |mut bits: u64| {
            for factor in [0xff51_afd7_ed55_8ccd_u64, 0xc4ce_b9fe_1a85_ec53] {
                bits = (bits ^ bits >> 33).wrapping_mul(factor);
            }
            bits ^ bits >> 33
        };
        Self(mixed(mixed(self.0) ^ revision) | 1 << 63)
    }
}

/// A stored ACL user, with its name and revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredUser {
    /// The user's name.
    pub name: Bytes,
    /// The user's passwords and permissions.
    pub user: User,
    /// The revision at which the user was created. A user that is deleted and created again counts
    /// as a new user.
    pub born: u64,
    /// The version of the user's permissions. The version changes when the user may have lost a
    /// permission, but not when the user only gains permissions.
    pub acl_version: AclVersion,
    /// The revision at which the user was last modified.
    pub changed: u64,
}

/// The new rules of users by name. `None` deletes a user.
pub type UserChanges = BTreeMap<Bytes, Option<User>>;

/// The stored ACL users, with their effective permissions after applying roles and the state of
/// etcd authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    by_name: BTreeMap<Bytes, Arc<StoredUser>>,
    by_acl_version: BTreeMap<AclVersion, Arc<StoredUser>>,
    /// The stored form of the users whose permissions depend on roles: role holders and `default`.
    records: BTreeMap<Bytes, Arc<StoredUser>>,
    roles: Arc<Roles>,
}

impl Users {
    /// Returns the user `name` with its effective permissions.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<StoredUser>> {
        self.by_name.get(name)
    }

    /// Returns the user `name` as stored, before roles are applied. For `default`, this can return
    /// `None` even if `get` returns a user.
    pub fn record(&self, name: &[u8]) -> Option<&Arc<StoredUser>> {
        self.records.get(name).or_else(|| self.get(name).filter(|_| name != DEFAULT_USER))
    }

    /// Returns true if a login as `name` with the password of `default` is treated as a login as
    /// `default`. etcd tools log in as `root`, and must not be locked out when their installer
    /// creates a user of that name.
    pub fn may_mean_default(&self, name: &[u8]) -> bool {
        self.get(name).is_none_or(|known| name == ROOT && known.user.has_only_roles())
    }

    /// Returns the permissions of `known` for HTTP requests and etcd snapshots.
    ///
    /// While etcd authentication is enabled and `default` has no password, a holder of the role
    /// `root` also gets the rules of `default`. That user could obtain the same permissions by
    /// disabling authentication, which would expose the cluster to all clients
    /// (`docs/design/etcd.md`).
    pub fn as_operator<'a>(&self, known: &'a StoredUser) -> Cow<'a, StoredUser> {
        let mut operator = Cow::Borrowed(known);
        if known.user.is_root()
            && let Some(default) = self.get(DEFAULT_USER)
            && default.user.is_guest()
            && default.user.is_on()
        {
            operator.to_mut().user.add_selectors_of(&default.user);
        }
        operator
    }

    /// Returns the hashes of the passwords that admit a new node to a cluster without a secret, or
    /// `None` if a client without a password can do everything too. `own` is the hash of this
    /// node's password.
    pub fn passwords_for_nodes(&self, own: Option<&str>) -> Option<Vec<String>> {
        let own = own.map(|digest| vec![digest.to_owned()]);
        let Some(default) = self.get(DEFAULT_USER).map(|known| &known.user) else { return own };
        if Credentials::Nothing.holds_for(default) && default.may_set_users() {
            return own;
        }
        let root = self.get(ROOT).map(|known| &known.user).filter(|root| root.is_root());
        // While etcd authentication is enabled and `default` has no password, `root` manages the
        // members.
        let operator = if default.is_guest() { root } else { Some(default) };
        let stored = operator.filter(|user| user.is_on() && !user.digests().is_empty());
        Some(stored.map(|user| user.digests().to_vec()).or(own).unwrap_or_default())
    }

    /// Returns the cluster's etcd roles.
    pub fn roles(&self) -> &Arc<Roles> {
        &self.roles
    }

    /// Returns a copy of `name` if that user exists. `default` always exists.
    pub fn existing_name(&self, name: &[u8]) -> Option<Bytes> {
        (name == DEFAULT_USER || self.get(name).is_some()).then(|| Bytes::copy_from_slice(name))
    }

    /// Returns the user that a client certificate authenticates: the first of the certificate's
    /// `names` that is an existing user.
    ///
    /// # Errors
    /// No such user exists, or the user cannot log in with a certificate.
    pub fn certified(&self, names: &[String]) -> Result<&Arc<StoredUser>, &'static str> {
        match names.iter().find_map(|name| self.get(name.as_bytes())) {
            None => Err("no user has this name"),
            // Many tools put `default` into a certificate when they are given no name.
            Some(known) if known.name == DEFAULT_USER => Err("default needs its password"),
            Some(known) if !known.user.is_on() => Err("the user is off"),
            // If this worked, operators would believe that the certificate protects the user.
            Some(known) if known.user.has_no_password() => {
                Err("the user has nopass, which lets anybody in: give it resetpass")
            }
            Some(known) => Ok(known),
        }
    }

    /// Returns the user whose current ACL version is `acl_version`.
    pub fn of_acl_version(&self, acl_version: AclVersion) -> Option<&Arc<StoredUser>> {
        self.by_acl_version.get(&acl_version)
    }

    /// All users, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StoredUser>> {
        self.by_name.values()
    }

    /// Returns the number of users.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns true if there are no users.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns true if `default` is a stored user. In that case, commands from `default` and from
    /// trusted callers carry an ACL version in the log.
    pub fn has_default(&self) -> bool {
        !self.by_name.is_empty() && self.by_name.contains_key(DEFAULT_USER)
    }

    /// Returns true if `acl_version` is still valid, so that a command authorized under that
    /// version may take effect.
    #[inline]
    pub fn uphold(&self, acl_version: AclVersion) -> bool {
        match acl_version {
            AclVersion::IMPLIED => !self.has_default(),
            AclVersion::TRUSTED => true,
            acl_version => self.by_acl_version.contains_key(&acl_version),
        }
    }

    /// Inserts a user, replacing any user with the same name.
    pub fn put(&mut self, known: StoredUser) {
        self.records.remove(&known.name);
        if known.name == DEFAULT_USER || !known.user.roles().is_empty() {
            self.records.insert(known.name.clone(), Arc::new(known.clone()));
        }
        self.enter(self.with_roles(known));
    }

    /// Replaces the roles and recomputes the effective permissions of the affected users.
    pub fn set_roles(&mut self, roles: Roles) {
        self.roles = Arc::new(roles);
        let mut records =
            Vec::from_iter(self.records.values().map(|known| StoredUser::clone(known)));
        if self.record(DEFAULT_USER).is_none() {
            self.leave(DEFAULT_USER);
            records.extend((self.roles.enabled > 0).then(|| StoredUser {
                name: Bytes::from_static(DEFAULT_USER),
                user: User::implied(None),
                born: 0,
                acl_version: AclVersion::IMPLIED,
                changed: 0,
            }));
        }
        records.into_iter().for_each(|known| self.enter(self.with_roles(known)));
    }

    /// Applies the roles to a stored user. All members must compute the same ACL version here,
    /// because it decides whether an entry takes effect.
    fn with_roles(&self, mut known: StoredUser) -> StoredUser {
        let Roles { narrowed, enabled, .. } = *self.roles;
        if !known.user.roles().is_empty() {
            known.user.all_roles = Some(Arc::clone(&self.roles));
            if narrowed > 0 {
                known.acl_version = known.acl_version.and(narrowed);
            }
        }
        if enabled > 0 && known.name == DEFAULT_USER && known.user.has_no_password() {
            // While nobody can log in as `default`, it counts as a different user (a guest).
            // Otherwise its open connections would gain all permissions when `default` is given a
            // password.
            (known.user.is_guest, known.born) = (true, u64::MAX);
            known.acl_version = known.acl_version.and(enabled);
        }
        known
    }

    /// Returns a copy in which `default` requires this node's password, taken from `implied`.
    /// Returns `None` if the stored passwords of `default` apply, or if `default` is implicit.
    /// Stored passwords do not apply if the record was last changed at or before the revision
    /// `overridden_until`.
    fn with_node_password(&self, implied: &User, overridden_until: Option<u64>) -> Option<Self> {
        let mut default = StoredUser::clone(self.get(DEFAULT_USER)?);
        if let Some(record) = self.record(DEFAULT_USER) {
            let is_overridden = overridden_until.is_some_and(|until| record.changed <= until);
            if !is_overridden && !record.user.has_no_password() {
                return None;
            }
            default.user.copy_passwords_of(implied);
            default.user.is_guest = false;
            default.born = record.born;
        } else {
            default.user = implied.clone();
            default.born = 0;
        }
        let mut users = self.clone();
        users.enter(default);
        Some(users)
    }

    /// Returns true if the user `name` is stored with the rules of `wanted`, or if neither exists.
    pub fn has_stored(&self, name: &[u8], wanted: Option<&User>) -> bool {
        self.record(name).map(|known| known.user.encode()) == wanted.map(User::encode)
    }

    /// Returns a copy with the `pending` changes, or `None` if all of them are stored. A changed
    /// user gets an ACL version that no replica accepts, because the replicas check the commands in
    /// scripts against the stored rules.
    fn with_pending(&self, pending: &UserChanges) -> Option<Self> {
        let mut changed: Option<Self> = None;
        for ((name, wanted), number) in pending.iter().zip(0..) {
            if self.has_stored(name, wanted.as_ref()) {
                continue;
            }
            let users = changed.get_or_insert_with(|| self.clone());
            let Some(user) = wanted else {
                users.remove(name);
                continue;
            };
            let record = self.record(name);
            users.put(StoredUser {
                name: name.clone(),
                user: user.clone(),
                born: record.map_or(0, |known| known.born),
                acl_version: AclVersion(u64::MAX - number),
                changed: record.map_or(0, |known| known.changed),
            });
        }
        changed
    }

    fn enter(&mut self, known: StoredUser) {
        self.leave(&known.name);
        let known = Arc::new(known);
        self.by_acl_version.insert(known.acl_version, Arc::clone(&known));
        self.by_name.insert(known.name.clone(), known);
    }

    /// Removes the user `name`. Returns false if the user does not exist.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.records.remove(name);
        self.leave(name)
    }

    fn leave(&mut self, name: &[u8]) -> bool {
        let known = self.by_name.remove(name);
        let acl_version = known.as_ref().map(|known| known.acl_version);
        drop(acl_version.and_then(|acl_version| self.by_acl_version.remove(&acl_version)));
        known.is_some()
    }
}

/// Publishes a member's currently applied ACL users to the front-ends on the member's thread.
///
/// Invariant: on a node with a password, the published `default` always requires a password. The
/// checks of the listen addresses rely on this, because they run before the users are loaded.
#[derive(Default)]
pub struct SharedUsers {
    applied: RefCell<Arc<Users>>,
    /// The applied users, with the pending changes and this node's password for `default`.
    users: RefCell<Arc<Users>>,
    /// The implicit `default` user, if this node has a password for that user.
    implied: RefCell<Option<User>>,
    /// This node's password overrides the passwords that were stored up to this revision.
    overridden_until: Cell<Option<u64>>,
    /// The changes that this node's configuration requires, until they are stored.
    pending: RefCell<UserChanges>,
    listeners: RefCell<Vec<Rc<dyn Fn()>>>,
}

impl std::fmt::Debug for SharedUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedUsers")
            .field("users", &self.users.borrow().len())
            .finish_non_exhaustive()
    }
}

impl SharedUsers {
    /// Returns the current users.
    pub fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.borrow())
    }

    /// Returns the users as the cluster has stored them, without this node's configuration.
    pub fn applied(&self) -> Arc<Users> {
        Arc::clone(&self.applied.borrow())
    }

    /// Makes this node authenticate and authorize clients as if `changes` were stored, so that old
    /// rules stop working even if the cluster cannot store anything. Replaces the earlier changes.
    pub fn set_pending(&self, changes: UserChanges) {
        self.pending.replace(changes);
        self.publish();
    }

    /// Registers `listener` to be called after each change to the users, before any further command
    /// is checked.
    pub fn listen(&self, listener: impl Fn() + 'static) {
        self.listeners.borrow_mut().push(Rc::new(listener));
    }

    /// Publishes the `users` that the member has applied, and calls the listeners if the users have
    /// changed.
    pub fn follow(&self, users: &Arc<Users>) {
        if Arc::ptr_eq(&self.applied.borrow(), users) {
            return;
        }
        self.applied.replace(Arc::clone(users));
        self.publish();
    }

    /// Sets this node's password for `default`, which applies unless that user is stored without
    /// the flag `nopass`. Call this before serving clients.
    pub fn set_password(&self, password: &[u8]) {
        self.implied.replace(Some(User::implied(Some(password))));
        self.publish();
    }

    /// Makes this node's password replace the stored passwords of `default`.
    pub fn override_stored_passwords(&self) {
        self.overridden_until.set(Some(u64::MAX));
        self.publish();
    }

    /// Makes the next change to `default` end the effect of
    /// [`SharedUsers::override_stored_passwords`]. The member must have caught up, because a
    /// replayed change would otherwise count as new.
    pub fn end_override_at_next_change(&self) {
        let changed = self.applied.borrow().record(DEFAULT_USER).map(|record| record.changed);
        self.overridden_until.set(changed);
    }

    /// Ends the effect of [`SharedUsers::override_stored_passwords`].
    pub fn end_override(&self) {
        self.overridden_until.set(None);
        self.publish();
    }

    fn publish(&self) {
        let applied = self.applied();
        let applied = applied.with_pending(&self.pending.borrow()).map_or(applied, Arc::new);
        let until = self.overridden_until.get();
        let own =
            self.implied.borrow().as_ref().and_then(|it| applied.with_node_password(it, until));
        self.users.replace(own.map_or(applied, Arc::new));
        // Cloned, because a listener may read the users or add another listener.
        let listeners = self.listeners.borrow().clone();
        listeners.iter().for_each(|listener| listener());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::digest;

    fn known(name: &'static str, acl_version: u64) -> StoredUser {
        let name = Bytes::from_static(name.as_bytes());
        StoredUser {
            name,
            user: User::default(),
            born: 7,
            acl_version: AclVersion(acl_version),
            changed: acl_version,
        }
    }

    #[test]
    fn an_acl_version_is_valid_until_it_is_replaced_or_its_user_is_deleted() {
        let mut users = Users::default();
        assert!(users.uphold(AclVersion::IMPLIED) && users.uphold(AclVersion::TRUSTED));
        assert!(!users.uphold(AclVersion(100)));
        users.put(known("ann", 100));
        users.put(known("bob", 101));
        assert!(users.uphold(AclVersion(100)) && users.uphold(AclVersion::IMPLIED));
        assert_eq!(users.of_acl_version(AclVersion(101)).unwrap().name, "bob");
        users.put(known("ann", 102));
        assert!(!users.uphold(AclVersion(100)) && users.uphold(AclVersion(102)));
        assert!(users.remove(b"ann") && !users.remove(b"ann"));
        assert!(!users.uphold(AclVersion(102)) && users.uphold(AclVersion(101)));
        users.put(known("default", 103));
        assert!(!users.uphold(AclVersion::IMPLIED) && users.uphold(AclVersion::TRUSTED));
        assert_eq!(
            users.iter().map(|known| known.name.clone()).collect::<Vec<_>>(),
            ["bob", "default"]
        );
    }

    /// Applies a record of `default` with `rules`, and returns the passwords that then work.
    fn store_default(roster: &SharedUsers, revision: u64, rules: &str) -> Vec<&'static str> {
        let mut users = Users::clone(&roster.users());
        users
            .put(StoredUser { user: User::decode(rules.as_bytes()), ..known("default", revision) });
        roster.follow(&Arc::new(users));
        let users = roster.users();
        let default = &users.get(DEFAULT_USER).unwrap().user;
        Vec::from_iter(["node", "stored"].into_iter().filter(|it| default.accepts(it.as_bytes())))
    }

    #[test]
    fn the_node_password_still_applies_after_the_default_user_is_stored_with_nopass() {
        for enabled in [0, 5] {
            let (roster, mut users) = (SharedUsers::default(), Users::default());
            let mut roles = Roles::default();
            roles.enabled = enabled;
            users.set_roles(roles);
            roster.follow(&Arc::new(users));
            assert_eq!(store_default(&roster, 10, "on nopass"), ["node", "stored"]);
            roster.set_password(b"node");
            assert_eq!(store_default(&roster, 11, "on nopass"), ["node"]);
            let default = Arc::clone(roster.users().get(DEFAULT_USER).unwrap());
            // The node's password does not change the ACL version of the applied user. That version
            // differs from the stored one while etcd authentication is enabled.
            assert_eq!(default.acl_version == AclVersion(11), enabled == 0);
            assert!(!default.user.is_guest() && !default.user.is_unrestricted());
            assert_eq!(store_default(&roster, 12, "on >stored"), ["stored"]);
            assert_eq!(store_default(&roster, 13, "off nopass"), [""; 0]);
        }
    }

    #[test]
    fn a_joining_node_needs_a_password_unless_anonymous_clients_have_admin_access() {
        let [node, stored, root] = ["node", "stored", "root"].map(|it| digest(it.as_bytes()));
        for (default, enabled, own, expected) in [
            ("on nopass +@all -set", 0, None, None),
            ("on nopass ~* +@read", 0, None, Some(Vec::new())),
            ("on nopass ~* +@all -@admin", 0, None, Some(Vec::new())),
            ("on nopass", 0, Some(&node), Some(vec![&node])),
            ("on >stored", 0, Some(&node), Some(vec![&stored])),
            ("off >stored", 0, Some(&node), Some(vec![&node])),
            ("off >stored", 0, None, Some(Vec::new())),
            ("on nopass", 5, None, Some(vec![&root])),
        ] {
            let mut users = Users::default();
            users
                .put(StoredUser { user: User::decode(default.as_bytes()), ..known("default", 10) });
            users
                .put(StoredUser { user: User::decode(b"on >root role:root"), ..known("root", 11) });
            let mut roles = Roles::default();
            roles.enabled = enabled;
            users.set_roles(roles);
            let found = users.passwords_for_nodes(own.map(String::as_str));
            assert_eq!(found.as_ref().map(Vec::from_iter), expected, "{default}");
        }
    }

    #[test]
    fn the_node_password_overrides_stored_passwords_until_the_default_user_changes() {
        let roster = SharedUsers::default();
        roster.set_password(b"node");
        roster.override_stored_passwords();
        assert_eq!(store_default(&roster, 10, "on >stored"), ["node"]);
        assert_eq!(store_default(&roster, 11, "on >stored >node"), ["node"]);
        roster.end_override_at_next_change();
        assert_eq!(store_default(&roster, 11, "on >stored >node"), ["node"]);
        assert_eq!(store_default(&roster, 12, "on >stored"), ["stored"]);
    }

    #[test]
    fn a_pending_acl_change_applies_to_logins_at_once_but_to_writes_only_once_stored() {
        let roster = SharedUsers::default();
        let wanted = User::decode(b"on >node");
        roster.set_pending(UserChanges::from([
            (Bytes::from_static(DEFAULT_USER), Some(wanted)),
            (Bytes::from_static(b"ann"), None),
        ]));
        for (rules, is_stored) in [("on >stored", false), ("on >node", true)] {
            let mut users = Users::default();
            users.put(known("ann", 9));
            users.put(StoredUser { user: User::decode(rules.as_bytes()), ..known("default", 10) });
            roster.follow(&Arc::new(users));
            let published = roster.users();
            let default = published.get(DEFAULT_USER).unwrap();
            assert!(default.user.accepts(b"node") && !default.user.accepts(b"stored"));
            assert_eq!(roster.applied().uphold(default.acl_version), is_stored);
            assert!(published.get(b"ann").is_none());
        }
        roster.set_pending(UserChanges::new());
        assert_eq!(roster.users(), roster.applied());
    }

    #[test]
    fn listeners_are_called_only_when_the_users_change() {
        let (roster, heard) = (SharedUsers::default(), Rc::new(Cell::new(0)));
        let count = Rc::clone(&heard);
        roster.listen(move || count.set(count.get() + 1));
        let applied = Arc::clone(&roster.applied.borrow());
        roster.follow(&applied);
        assert_eq!(heard.get(), 0);
        let mut users = Users::default();
        users.put(known("ann", 100));
        let users = Arc::new(users);
        roster.follow(&users);
        roster.follow(&users);
        assert_eq!((heard.get(), roster.users().len()), (1, 1));
    }
}
