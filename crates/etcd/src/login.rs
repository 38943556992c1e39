//! Authenticates callers by token or client certificate, or as the user `default` if that user
//! requires no password.
//!
//! A token consists of an expiry time, a MAC and a user name. The MAC covers the expiry time, the
//! name and the password hash, with a key derived from the cluster secret. Every node can therefore
//! verify a token without storing it, and removing the password invalidates the token. A
//! single-member cluster without a secret uses a random key, because the password hash alone would
//! otherwise be enough to forge a token.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use hmac::{Hmac, KeyInit as _, Mac as _};
use quorate_api::acl::{AcceptedLogin, Authenticator, Caller, Users, digest};
use quorate_env::Rng;
use sha2::Sha256;

use crate::server::Options;

/// The expiry time of a new token. Some clients log in only once, because etcd renews a token on
/// each use. Version 0.3 issues tokens that last an hour, and also reads this field.
const NEVER: [u8; 8] = u64::MAX.to_be_bytes();
const MAC_BYTES: usize = 32;

/// Issues and verifies tokens.
pub(crate) struct Tokens {
    pub(crate) logins: Authenticator,
    /// The keys derived from the cluster secret. Empty if there is no secret.
    keys: Vec<Vec<u8>>,
    own_key: OnceCell<Vec<u8>>,
    rng: Arc<dyn Rng>,
    /// True while there is no other member that must accept this node's tokens.
    pub(crate) is_alone: Cell<bool>,
}

impl Tokens {
    pub(crate) fn new(options: &Options, rng: Arc<dyn Rng>) -> Self {
        Self {
            logins: Authenticator::new(options.password.as_deref(), options.is_unlocked),
            keys: options.token_keys.clone(),
            own_key: OnceCell::new(),
            rng,
            is_alone: Cell::new(true),
        }
    }

    /// The keys that are accepted; the first one signs. Never empty.
    fn keys(&self) -> &[Vec<u8>] {
        const PUBLIC: &[Vec<u8>] = &[Vec::new()];
        let random = || [(); 4].map(|()| self.rng.next_u64().to_be_bytes()).concat();
        match self.keys.as_slice() {
            [] if self.is_alone.get() => std::slice::from_ref(self.own_key.get_or_init(random)),
            [] => PUBLIC,
            keys => keys,
        }
    }

    /// Returns the caller that a client without credentials acts as, if such clients are allowed.
    pub(crate) fn anybody(&self, users: &Users) -> Option<Caller> {
        self.logins.anybody(users)
    }

    /// Issues a token if the password is correct.
    pub(crate) fn token(&self, users: &Users, (name, password): (&str, &str)) -> Option<String> {
        let name = self.logins.meant(users, name.as_bytes(), password.as_bytes());
        let given = digest(password.as_bytes());
        let way = self.logins.ways(users, name).into_iter().find(|way| way.admits(&given))?;
        let mac = mac(self.keys().first()?, NEVER, &way).finalize().into_bytes();
        Some(BASE64_URL_SAFE_NO_PAD.encode([&NEVER, &*mac, name].concat()))
    }

    /// Verifies `token`, and returns its user if the token is valid.
    pub(crate) fn user_of(&self, users: &Users, token: &[u8], now_ms: u64) -> Option<Caller> {
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let token = BASE64_URL_SAFE_NO_PAD.decode(token).ok()?;
        let (end, rest) = token.split_first_chunk()?;
        let (given, name) = rest.split_at_checked(MAC_BYTES)?;
        let fits = |way: &AcceptedLogin<'_>| {
            self.keys().iter().any(|key| mac(key, *end, way).verify_slice(given).is_ok())
        };
        let way = self.logins.ways(users, name).into_iter().find(fits)?;
        (now_ms < u64::from_be_bytes(*end)).then_some(way.caller)
    }
}

fn mac(key: &[u8], end: [u8; 8], way: &AcceptedLogin<'_>) -> Hmac<Sha256> {
    // Include the user's creation revision, so that a recreated user rejects old tokens.
    let born = if let Caller::Known(known, _) = &way.caller { known.born } else { 0 };
    let digest = way.digest.unwrap_or_default().as_bytes();
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes any key");
    for part in [&end, &born.to_be_bytes(), digest, b":", &way.caller.name()] {
        mac.update(part);
    }
    mac
}

#[cfg(test)]
mod tests {
    use quorate_api::acl::{AclVersion, DEFAULT_USER, StoredUser, User};

    use super::*;

    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

    fn logins(keys: &[&str]) -> Tokens {
        let token_keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let options = Options { password: Some("file".into()), token_keys, ..Options::default() };
        Tokens::new(&options, quorate_env::real::env().rng)
    }

    fn ann(rules: &str, born: u64) -> Users {
        let (mut users, mut user) = (Users::default(), User::default());
        rules.split(' ').for_each(|rule| user.set(rule.as_bytes()).unwrap());
        users.put(StoredUser {
            name: "ann".into(),
            user,
            born,
            acl_version: AclVersion(9),
            changed: 9,
        });
        users
    }

    #[test]
    fn a_token_is_valid_on_other_nodes_until_its_password_or_user_is_removed() {
        let users = ann("on >one >two", 7);
        assert_eq!(logins(&["key"]).token(&users, ("ann", "file")), None);
        let token = logins(&["key"]).token(&users, ("ann", "two")).unwrap();
        let user = |keys: &[&str], users: &Users, now_ms| {
            logins(keys).user_of(users, token.as_bytes(), now_ms).map(|caller| caller.name())
        };
        assert_eq!(user(&["new", "key"], &users, 1000 * YEAR_MS).unwrap(), "ann");
        assert_eq!(user(&["new"], &users, 0), None);
        for changed in [ann("on >one", 7), ann("off >two", 7), ann("on >two", 8), Users::default()]
        {
            assert_eq!(user(&["key"], &changed, 0), None);
        }
    }

    #[test]
    fn a_token_from_an_older_version_still_expires() {
        let (logins, users, end) = (logins(&["key"]), Users::default(), YEAR_MS.to_be_bytes());
        let mac =
            mac(b"key", end, &logins.logins.ways(&users, DEFAULT_USER)[0]).finalize().into_bytes();
        let token = BASE64_URL_SAFE_NO_PAD.encode([&end, &*mac, DEFAULT_USER].concat());
        assert!(logins.user_of(&users, token.as_bytes(), YEAR_MS - 1).is_some());
        assert!(logins.user_of(&users, token.as_bytes(), YEAR_MS).is_none());
    }

    #[test]
    fn without_a_secret_nobody_else_can_make_a_token_for_the_only_member() {
        let (member, other, users) = (logins(&[]), logins(&[]), Users::default());
        for is_alone in [true, false] {
            member.is_alone.set(is_alone);
            other.is_alone.set(false);
            let token = other.token(&users, ("root", "file")).unwrap();
            assert_eq!(member.user_of(&users, token.as_bytes(), 0).is_none(), is_alone);
        }
    }

    #[test]
    fn a_token_with_any_modified_byte_is_rejected() {
        let (logins, users) = (logins(&["key"]), Users::default());
        let token = logins.token(&users, ("root", "file")).unwrap();
        assert_eq!(logins.user_of(&users, token.as_bytes(), 0).unwrap().name(), "default");
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            let changed = BASE64_URL_SAFE_NO_PAD.encode(changed);
            assert!(logins.user_of(&users, changed.as_bytes(), 0).is_none(), "{at}");
        }
    }
}
