//! Authenticates callers by token or client certificate, or as the user `default` if that user
//! requires no password.
//!
//! A [`Token`] is signed with a key derived from the cluster secret, so every node can verify it. A
//! single-member cluster without a secret uses a random key, because the password hash alone would
//! otherwise be enough to forge a token.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use quorate_api::acl::{Authenticator, Caller, Users};
use quorate_api::token::Token;
use quorate_env::Rng;

use crate::server::Options;

/// The expiry time of a new token: it never expires. Some clients log in only once, because etcd
/// renews a token on each use. Version 0.3 issues tokens that last an hour, and also reads this
/// field.
const NEVER: u64 = u64::MAX;

/// Issues and verifies tokens.
pub(crate) struct TokenIssuer {
    pub(crate) logins: Authenticator,
    /// The keys derived from the cluster secret. Empty if there is no secret.
    keys: Vec<Vec<u8>>,
    own_key: OnceCell<Vec<u8>>,
    rng: Arc<dyn Rng>,
    /// True while there is no other member that must accept this node's tokens.
    pub(crate) is_alone: Cell<bool>,
}

impl TokenIssuer {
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
        let token = Token::issue(&self.logins, users, (name, password.as_bytes()), NEVER)?;
        Some(BASE64_URL_SAFE_NO_PAD.encode(token.sign(self.keys().first()?)))
    }

    /// Verifies `token`, and returns its user if the token is valid.
    pub(crate) fn user_of(&self, users: &Users, token: &[u8], now_ms: u64) -> Option<Caller> {
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let token = BASE64_URL_SAFE_NO_PAD.decode(token).ok()?;
        Some(Token::verify(&self.logins, users, self.keys(), &token, now_ms)?.login.caller)
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::acl::{AclVersion, DEFAULT_USER, StoredUser, User};

    use super::*;

    const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

    fn logins(keys: &[&str]) -> TokenIssuer {
        let token_keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let options = Options { password: Some("file".into()), token_keys, ..Options::default() };
        TokenIssuer::new(&options, quorate_env::real::env().rng)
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
    fn tokens_have_the_format_of_version_0_6() {
        let (logins, users) = (logins(&["key"]), ann("on >one", 7));
        for (login, token) in [
            (("ann", "one"), "__________95a6L43oBbUU6SRDEwVBKsTd6riSUQLewvrOfSRE7Ml2Fubg"),
            (
                ("default", "file"),
                "__________-sEYOPqfELd6hph41dOp9kthEnb6YOCvCdG0jdviFDk2RlZmF1bHQ",
            ),
        ] {
            assert_eq!(logins.token(&users, login).unwrap(), token);
            assert_eq!(logins.user_of(&users, token.as_bytes(), 0).unwrap().name(), login.0);
        }
    }

    #[test]
    fn a_token_from_an_older_version_still_expires() {
        let (logins, users) = (logins(&["key"]), Users::default());
        let token = Token::issue(&logins.logins, &users, (DEFAULT_USER, b"file"), YEAR_MS).unwrap();
        let token = BASE64_URL_SAFE_NO_PAD.encode(token.sign(b"key"));
        assert!(logins.user_of(&users, token.as_bytes(), YEAR_MS - 1).is_some());
        assert!(logins.user_of(&users, token.as_bytes(), YEAR_MS).is_none());
    }

    #[test]
    fn a_single_node_cluster_without_a_secret_rejects_tokens_from_other_nodes() {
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
