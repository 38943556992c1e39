//! Authenticates a request by HTTP Basic credentials, or by a bearer token that contains the user's
//! password. If the request has neither, the client certificate can identify the user.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, header};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use quorate_api::acl::{Authenticator, Caller, Users};
use quorate_api::audit::{Audit, Category, Outcome, Record};
use tokio::sync::watch;

use crate::error::{Problem, ProblemKind};
use crate::options::Options;
use crate::peer::Peer;

/// The HTTP Basic authentication challenge (RFC 7617).
pub(crate) const CHALLENGE: &str = "Basic realm=\"quorate\", charset=\"UTF-8\"";

/// Authenticates requests.
#[derive(Debug)]
pub(super) struct RequestAuth {
    logins: Authenticator,
    users: Option<watch::Receiver<Arc<Users>>>,
    audit: Audit,
}

enum Credentials {
    Nothing,
    Basic { user: Vec<u8>, password: Vec<u8> },
    Bearer(Vec<u8>),
}

impl RequestAuth {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            logins: Authenticator::new(options.password.as_deref(), options.is_unlocked),
            users: options.users.clone(),
            audit: options.audit.clone(),
        }
    }

    fn users(&self) -> Arc<Users> {
        self.users.as_ref().map(|users| Arc::clone(&users.borrow())).unwrap_or_default()
    }

    /// True if requests need credentials, because the user `default` is not open to everyone.
    pub(super) fn is_needed(&self) -> bool {
        self.logins.anybody(&self.users()).is_none()
    }

    /// True if credentials are required, and the request has none.
    pub(super) fn is_missing(&self, headers: &HeaderMap, peer: &Peer) -> bool {
        !headers.contains_key(header::AUTHORIZATION)
            && self.users().certified(&peer.certified_names).is_err()
            && self.is_needed()
    }

    /// Authenticates a request, and returns its caller.
    ///
    /// # Errors
    /// The credentials are missing or invalid.
    pub(super) fn check(&self, headers: &HeaderMap, peer: &Peer) -> Result<Caller, Problem> {
        let given = headers.get(header::AUTHORIZATION).map_or(Credentials::Nothing, given);
        let users = self.users();
        let found = match &given {
            Credentials::Nothing => self.logins.unasked(&users, &peer.certified_names),
            Credentials::Basic { user, password } => {
                self.logins.named(&users, self.logins.meant(&users, user, password), password)
            }
            Credentials::Bearer(password) => self.logins.bearer(&users, password),
        };
        found.ok_or_else(|| {
            let detail = "This node requires a valid user name and password. Send them with HTTP \
                          Basic authentication, as curl does with -u default:PASSWORD.";
            Problem::new(ProblemKind::Unauthorized, detail)
                .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE))
        })
    }

    /// Records in the audit log that [`RequestAuth::check`] has rejected a request.
    pub(super) fn note_failure(&self, headers: &HeaderMap, peer: &Peer) {
        let given = headers.get(header::AUTHORIZATION).map_or(Credentials::Nothing, given);
        let users = self.users();
        let names = &peer.certified_names;
        let record = match (&given, users.certified(names)) {
            (Credentials::Basic { user, .. }, _) => return self.note_wrong_password(user, peer),
            (Credentials::Bearer(_), _) => Record::new(Category::Login, "bearer"),
            (Credentials::Nothing, Err(why)) if !names.is_empty() => {
                Record::of_certificate(names, why)
            }
            // Many clients send credentials only after a challenge, so this is not audited.
            (Credentials::Nothing, _) => return,
        };
        self.audit.note(Outcome::Failed, || record.by(peer.actor(None)));
    }

    /// Records a failed login. An unknown name is omitted, because it may be a mistyped password.
    pub(super) fn note_wrong_password(&self, user: &[u8], peer: &Peer) {
        let actor = || peer.actor(self.users().existing_name(user));
        self.audit.note(Outcome::Failed, || Record::new(Category::Login, "password").by(actor()));
    }

    /// Records a request with an invalid session.
    pub(super) fn note_wrong_token(&self, peer: &Peer) {
        let record = || Record::new(Category::Login, "token").by(peer.actor(None));
        self.audit.note(Outcome::Failed, record);
    }
}

/// Parses an `Authorization` header. An unsupported or malformed value counts as absent.
fn given(value: &HeaderValue) -> Credentials {
    let parts = value.to_str().ok().and_then(|text| text.split_once(' '));
    let Some((scheme, rest)) = parts else { return Credentials::Nothing };
    let rest = rest.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Credentials::Bearer(rest.as_bytes().to_vec());
    }
    // Some clients leave the padding out.
    let decoded = BASE64_STANDARD_NO_PAD.decode(rest.trim_end_matches('=')).ok();
    let decoded = decoded.filter(|_| scheme.eq_ignore_ascii_case("basic"));
    let Some(decoded) = decoded else { return Credentials::Nothing };
    match decoded.iter().position(|byte| *byte == b':') {
        Some(colon) => Credentials::Basic {
            user: decoded.get(..colon).unwrap_or_default().to_vec(),
            password: decoded.get(colon + 1..).unwrap_or_default().to_vec(),
        },
        None => Credentials::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_colons() {
        // default:a:b
        let value = HeaderValue::from_static("basic ZGVmYXVsdDphOmI=");
        let Credentials::Basic { user, password } = given(&value) else { panic!() };
        assert_eq!((user.as_slice(), password.as_slice()), (&b"default"[..], &b"a:b"[..]));
        for wrong in ["Digest ZGVmYXVsdDphOmI=", "Basic", "Basic !!!", "Basic ZGVm"] {
            assert!(
                matches!(given(&HeaderValue::from_static(wrong)), Credentials::Nothing),
                "{wrong}"
            );
        }
    }
}
