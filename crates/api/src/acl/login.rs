//! Authenticates Redis, HTTP and etcd clients. A login produces a [`Caller`] from the client's
//! credentials, the cluster's users and the password configured on this node.

use std::fmt;
use std::hint::black_box;
use std::time::Duration;

use super::{AclVersion, Caller, Credentials, DEFAULT_USER, Users, digest};
use crate::Error;
use crate::versioned::first;

/// How long a node tries to catch up before it rejects a login. This covers an election, and is
/// shorter than the two seconds after which etcdctl gives up connecting.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Waits for a read `barrier` before a login is rejected, because a lagging node may not know a new
/// user or password yet. If the barrier fails or `timeout` fires, the node's own state decides.
pub async fn catch_up_for_login(
    barrier: impl Future<Output = Result<(), Error>>,
    timeout: impl Future<Output = ()>,
) {
    first(async { drop(barrier.await) }, timeout).await;
}

/// Authenticates clients, using the password settings that this node was started with.
#[derive(Clone, Default)]
pub struct Authenticator {
    /// The hash of this node's configured password for `default`.
    password: Option<String>,
    /// If true, the node's password grants all permissions even if `default` is a stored ACL user.
    is_unlocked: bool,
}

/// One credential that is accepted for a user name, and the identity that the credential grants.
#[derive(Debug)]
pub struct ValidCredential<'a> {
    /// The hash of the accepted password, or `None` if any password is accepted.
    pub digest: Option<&'a str>,
    /// The identity of a client that logs in with this credential.
    pub caller: Caller,
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator")
            .field("is_unlocked", &self.is_unlocked)
            .finish_non_exhaustive()
    }
}

/// Compares two hashes in a time that does not depend on where they differ.
fn is_same(one: &str, other: &str) -> bool {
    let pairs = one.bytes().zip(other.bytes());
    pairs.fold(one.len() ^ other.len(), |all, (a, b)| black_box(all | usize::from(a ^ b))) == 0
}

impl ValidCredential<'_> {
    fn has_digest(&self, given: &str) -> bool {
        self.digest.is_some_and(|digest| is_same(digest, given))
    }

    /// True if the password with the hash `given` is accepted.
    pub fn admits(&self, given: &str) -> bool {
        self.digest.is_none() || self.has_digest(given)
    }
}

impl Authenticator {
    /// Creates the authenticator for a node whose `default` user has `password`. `is_unlocked` is
    /// ignored without a password, because every client would otherwise get all permissions.
    pub fn new(password: Option<&str>, is_unlocked: bool) -> Self {
        let password = password.map(|password| digest(password.as_bytes()));
        Self { is_unlocked: is_unlocked && password.is_some(), password }
    }

    /// Returns true if the node's configured password grants all permissions, overriding the stored
    /// ACL users.
    pub fn is_unlocked(&self) -> bool {
        self.is_unlocked
    }

    /// Returns the identity of a client without credentials, or `None` if authentication is
    /// required.
    pub fn anybody(&self, users: &Users) -> Option<Caller> {
        match users.get(DEFAULT_USER) {
            Some(known) => Credentials::Nothing
                .holds_for(&known.user)
                .then(|| Caller::of(known, Credentials::Nothing)),
            None => self.password.is_none().then_some(Caller::Free(AclVersion::IMPLIED)),
        }
    }

    /// Returns the identity of a client that sends no password: the user named in its TLS
    /// certificate, or else the result of [`Authenticator::anybody`].
    pub fn unasked(&self, users: &Users, certified_names: &[String]) -> Option<Caller> {
        let certified = users.certified(certified_names).ok();
        certified
            .map(|known| Caller::of(known, Credentials::Certificate))
            .or_else(|| self.anybody(users))
    }

    /// Returns all credentials accepted for the user `name`. A login uses the first one that
    /// matches the client's password.
    pub fn ways<'a>(&'a self, users: &'a Users, name: &[u8]) -> Vec<ValidCredential<'a>> {
        let own = |rights| ValidCredential {
            digest: self.password.as_deref(),
            caller: Caller::Free(rights),
        };
        let Some(known) = users.get(name) else {
            return Vec::from_iter((name == DEFAULT_USER).then(|| own(AclVersion::IMPLIED)));
        };
        let is_unlocked = self.is_unlocked && name == DEFAULT_USER;
        let mut ways = Vec::from_iter(is_unlocked.then(|| own(AclVersion::TRUSTED)));
        if Credentials::Nothing.holds_for(&known.user) {
            ways.push(ValidCredential {
                digest: None,
                caller: Caller::of(known, Credentials::Nothing),
            });
        } else if known.user.is_on() {
            ways.extend(known.user.digests().iter().map(|digest| ValidCredential {
                digest: Some(digest),
                caller: Caller::of(known, Credentials::Password(digest.clone())),
            }));
        }
        ways
    }

    /// Authenticates the user `name` with `password`. Returns `None` if the login fails.
    pub fn named(&self, users: &Users, name: &[u8], password: &[u8]) -> Option<Caller> {
        let given = digest(password);
        Some(match self.ways(users, name).into_iter().find(|way| way.admits(&given))?.caller {
            // Record the password even if none is needed, so that the login stays valid when the
            // user is later given this password.
            Caller::Known(known, _) => Caller::Known(known, Credentials::Password(given)),
            free @ Caller::Free(_) => free,
        })
    }

    /// Resolves the user name in an HTTP or etcd login to either `name` or `default`. Tools for
    /// these protocols send their own user name, often `root`, with the password of `default`.
    pub fn meant<'a>(&self, users: &Users, name: &'a [u8], password: &[u8]) -> &'a [u8] {
        let is_of_default = || {
            let given = digest(password);
            self.ways(users, DEFAULT_USER).iter().any(|way| way.has_digest(&given))
        };
        let means_default =
            users.get(name).is_none() || (users.may_mean_default(name) && is_of_default());
        if means_default { DEFAULT_USER } else { name }
    }

    /// Authenticates a client that sends a password without a user name, by finding the user with
    /// that password.
    pub fn bearer(&self, users: &Users, password: &[u8]) -> Option<Caller> {
        let given = digest(password);
        let of_node = self.ways(users, DEFAULT_USER).into_iter().find(|way| {
            let fits = way.has_digest(&given) || (users.is_empty() && way.admits(&given));
            fits && matches!(way.caller, Caller::Free(_))
        });
        let of_node = of_node.map(|way| way.caller);
        if matches!(of_node, Some(Caller::Free(AclVersion::TRUSTED))) {
            return of_node;
        }
        // etcd's `root` often has the same password as `default`. In that case, the client is
        // logged in as `default` instead of as a user whose permissions come only from roles.
        let holders = users.iter().filter(|known| {
            let has_it = known.user.digests().iter().any(|digest| is_same(digest, &given));
            has_it && known.user.is_on() && !(of_node.is_some() && known.user.has_only_roles())
        });
        let holder = holders.min_by_key(|known| known.user.has_only_roles());
        holder.map(|known| Caller::of(known, Credentials::Password(given))).or(of_node)
    }

    /// Returns the credentials of `caller` if a lagging node could have accepted them because its
    /// ACL users were outdated. Such a login is checked again after a read barrier.
    pub fn to_confirm(&self, caller: &Caller) -> Option<Credentials> {
        match caller {
            Caller::Known(_, proof) => Some(proof.clone()),
            Caller::Free(AclVersion::IMPLIED) => self.password.clone().map(Credentials::Password),
            Caller::Free(_) => None,
        }
    }
}
