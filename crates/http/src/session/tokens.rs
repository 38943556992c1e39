//! Chooses the key with which a session's [`Token`] is signed for each purpose.

use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use quorate_api::acl::{Authenticator, Caller, Users};
use quorate_api::token::{Token, derive_key};
use quorate_env::{Clock, Rng};

use crate::options::Options;

/// How long a ticket can start a download. The ticket is part of a URL, which proxies log.
const TICKET_LIFETIME_MS: u64 = 10_000;
/// The key for forwarded requests. It need not be secret, because it is accepted only from an
/// authenticated member. Forwarding therefore also works between nodes that share no session key.
const FORWARDING_KEY: &[u8] = b"quorate forwarded session 1";

/// A request's unverified claim to a session. It has no `Debug`, so that it is never logged.
pub(crate) enum UnverifiedToken {
    /// A request that the dashboard's script sends, with the token in a header.
    Page { token: Vec<u8>, cookie: Vec<u8> },
    /// The download of a backup. A page cannot add a header to a download, so the URL has a ticket.
    Ticket { ticket: Vec<u8>, cookie: Vec<u8> },
    /// A request that another member has verified and forwarded.
    Forwarded { token: Vec<u8> },
}

/// A verified session, as an extension of the request.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) caller: Caller,
    /// The expiry time, in Unix milliseconds.
    pub(crate) end_ms: u64,
    /// The token for [`UnverifiedToken::Forwarded`].
    pub(crate) forwarded: String,
}

/// Begins and verifies sessions.
pub(crate) struct SessionManager {
    logins: Authenticator,
    /// [`Options::session_keys`], or else a random key that is drawn on first use.
    keys: OnceLock<Vec<Vec<u8>>>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
}

impl SessionManager {
    /// Returns `None` if `options` have no clock or no source of random numbers.
    pub(crate) fn new(options: &Options) -> Option<Self> {
        let shared = &options.session_keys;
        Some(Self {
            logins: Authenticator::new(options.password.as_deref(), options.is_unlocked),
            keys: if shared.is_empty() { OnceLock::new() } else { shared.clone().into() },
            clock: options.clock.clone()?,
            rng: Arc::clone(&options.env.as_ref()?.rng),
        })
    }

    fn random(&self) -> Vec<u8> {
        [(); 4].map(|()| self.rng.next_u64().to_be_bytes()).concat()
    }

    /// Returns the keys that are accepted in `context`. The first one signs.
    fn keys(&self, context: &[&[u8]]) -> Vec<Vec<u8>> {
        let keys = self.keys.get_or_init(|| vec![self.random()]);
        keys.iter().map(|key| derive_key(key, context)).collect()
    }

    fn page_keys(&self, cookie: &[u8]) -> Vec<Vec<u8>> {
        self.keys(&[b"page", cookie])
    }

    fn ticket_keys(&self, cookie: &[u8], deadline: [u8; 8]) -> Vec<Vec<u8>> {
        self.keys(&[b"backup", cookie, &deadline])
    }

    /// Returns the cookie and the token of a new session, if the password is correct.
    pub(super) fn begin(
        &self,
        users: &Users,
        (name, password): (&str, &str),
        lifetime_ms: u64,
    ) -> Option<(String, String)> {
        let end_ms = self.clock.wall_ms().saturating_add(lifetime_ms);
        let login = (name.as_bytes(), password.as_bytes());
        let token = Token::issue(&self.logins, users, login, end_ms)?;
        let cookie = BASE64.encode(self.random());
        let token = BASE64.encode(token.sign(self.page_keys(cookie.as_bytes()).first()?));
        Some((cookie, token))
    }

    /// Returns the session of a valid `proof`.
    pub(super) fn verify(&self, users: &Users, proof: &UnverifiedToken) -> Option<Session> {
        let token = self.token(users, proof)?;
        let forwarded = BASE64.encode(token.sign(FORWARDING_KEY));
        Some(Session { caller: token.login.caller, end_ms: token.end_ms, forwarded })
    }

    /// Returns a ticket for a backup, if `proof` is a valid request of the page. The ticket is a
    /// deadline for starting the download, followed by a token that expires with the session.
    pub(crate) fn ticket(&self, users: &Users, proof: &UnverifiedToken) -> Option<String> {
        let UnverifiedToken::Page { cookie, .. } = proof else { return None };
        let deadline = self.clock.wall_ms().saturating_add(TICKET_LIFETIME_MS).to_be_bytes();
        let signed = self.token(users, proof)?.sign(self.ticket_keys(cookie, deadline).first()?);
        Some(BASE64.encode([&deadline[..], &signed].concat()))
    }

    fn token<'a>(&'a self, users: &'a Users, proof: &UnverifiedToken) -> Option<Token<'a>> {
        let now_ms = self.clock.wall_ms();
        let (keys, signed) = match proof {
            UnverifiedToken::Page { token, cookie } => {
                (self.page_keys(cookie), BASE64.decode(token).ok()?)
            }
            UnverifiedToken::Forwarded { token } => {
                (vec![FORWARDING_KEY.into()], BASE64.decode(token).ok()?)
            }
            UnverifiedToken::Ticket { ticket, cookie } => {
                let ticket = BASE64.decode(ticket).ok()?;
                let (deadline, signed) = ticket.split_first_chunk()?;
                if now_ms >= u64::from_be_bytes(*deadline) {
                    return None;
                }
                (self.ticket_keys(cookie, *deadline), signed.to_vec())
            }
        };
        Token::verify(&self.logins, users, &keys, &signed, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_for_forwarding_between_nodes_is_invalid_as_a_browser_session_token() {
        let env = quorate_env::real::env();
        let clock = Some(Arc::clone(&env.clock));
        let options = Options { clock, env: Some(env), ..Options::new("") };
        let [node, other] = [(); 2].map(|()| SessionManager::new(&options).unwrap());
        let users = Users::default();
        let (cookie, token) = node.begin(&users, ("default", ""), 3_600_000).unwrap();
        let page = |token: &str| UnverifiedToken::Page {
            token: token.into(),
            cookie: cookie.clone().into(),
        };
        let forwarded = node.verify(&users, &page(&token)).unwrap().forwarded;
        assert!(node.verify(&users, &page(&forwarded)).is_none());
        assert!(
            other.verify(&users, &UnverifiedToken::Forwarded { token: forwarded.into() }).is_some()
        );
    }
}
