//! Signs and verifies the login tokens of etcd clients and dashboard sessions.
//!
//! A token consists of an expiry time, a MAC and a user name. The MAC covers the expiry time, the
//! name, the user's creation revision and the password hash. A node can therefore verify a token
//! without storing it, and removing the password or the user invalidates the token.
//!
//! Clients keep etcd tokens across upgrades, so this format must not change. Each front-end chooses
//! its own keys, and encodes the bytes for its protocol.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::acl::{Authenticator, Caller, Users, ValidCredential, digest};

const MAC_BYTES: usize = 32;

/// The content of a token.
#[derive(Debug)]
pub struct Token<'a> {
    /// The login that the token proves.
    pub login: ValidCredential<'a>,
    /// The expiry time, in Unix milliseconds.
    pub end_ms: u64,
}

impl<'a> Token<'a> {
    /// Creates a token for the user `name`, if that user can log in with `password`.
    pub fn issue(
        logins: &'a Authenticator,
        users: &'a Users,
        (name, password): (&[u8], &[u8]),
        end_ms: u64,
    ) -> Option<Self> {
        let given = digest(password);
        let login = logins.ways(users, name).into_iter().find(|login| login.admits(&given))?;
        Some(Self { login, end_ms })
    }

    /// Returns the content of `signed`, if one of `keys` has signed it and it is still valid.
    pub fn verify(
        logins: &'a Authenticator,
        users: &'a Users,
        keys: &[Vec<u8>],
        signed: &[u8],
        now_ms: u64,
    ) -> Option<Self> {
        let (end, rest) = signed.split_first_chunk()?;
        let (given, name) = rest.split_at_checked(MAC_BYTES)?;
        let end_ms = Some(u64::from_be_bytes(*end)).filter(|end_ms| now_ms < *end_ms)?;
        let mut tokens = logins.ways(users, name).into_iter().map(|login| Self { login, end_ms });
        tokens.find(|token| keys.iter().any(|key| token.mac(key).verify_slice(given).is_ok()))
    }

    /// Returns the token's bytes, signed with `key`.
    pub fn sign(&self, key: &[u8]) -> Vec<u8> {
        let mac = self.mac(key).finalize().into_bytes();
        [&self.end_ms.to_be_bytes()[..], &mac, &self.login.caller.name()].concat()
    }

    fn mac(&self, key: &[u8]) -> Hmac<Sha256> {
        let ValidCredential { digest, caller } = &self.login;
        // Include the user's creation revision, so that a recreated user rejects old tokens.
        let born = if let Caller::Known(known, _) = caller { known.born } else { 0 };
        let (end, digest) = (self.end_ms.to_be_bytes(), digest.unwrap_or_default().as_bytes());
        let mut mac = keyed(key);
        for part in [&end, &born.to_be_bytes(), digest, b":", &caller.name()] {
            mac.update(part);
        }
        mac
    }
}

/// Derives a key from `key`, so that a token is valid only in the same `context`.
pub fn derive_key(key: &[u8], context: &[&[u8]]) -> Vec<u8> {
    let mut mac = keyed(key);
    for part in context {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().to_vec()
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes any key")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_only_in_its_context_and_until_it_expires() {
        let (logins, users) = (Authenticator::new(Some("pw"), false), Users::default());
        assert!(Token::issue(&logins, &users, (b"default", b"wrong"), 100).is_none());
        let token = Token::issue(&logins, &users, (b"default", b"pw"), 100).unwrap();
        let key = derive_key(b"key", &[b"a", b"bc"]);
        let signed = token.sign(&key);
        let is_valid =
            |key, now_ms| Token::verify(&logins, &users, &[key], &signed, now_ms).is_some();
        assert!(is_valid(key.clone(), 99));
        assert!(!is_valid(key, 100));
        assert!(!is_valid(b"key".to_vec(), 0));
        assert!(!is_valid(derive_key(b"key", &[b"ab", b"c"]), 0));
    }
}
