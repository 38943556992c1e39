//! Implements etcd's Auth service: issues tokens, and provides the code shared by user and role
//! changes (`docs/design/etcd.md`).
//!
//! Passwords do not use etcd's bcrypt. etcd does not export its hashes, so an import could not
//! reuse them, and each login would block the event loop for tens of milliseconds.

pub(super) mod roles;
pub(super) mod users;

use quorate_api::acl::{self, DEFAULT_USER, ROOT, Users};
use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::limits::USER_NAME_BYTES_MAX;
use quorate_api::versioned::Refusal;
use quorate_api::{CommandId, Error, OwnedCall, Reply};

use super::{done, internal};
use crate::call::Call;
use crate::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};
use crate::server::Server;
use crate::status::{Code, Status};
use crate::wire::CallTransport;

/// The maximum attempts for a change that conflicts with changes made through other nodes.
const TRIES_MAX: usize = 64;

fn record(action: &str, name: &str) -> Record {
    Record::new(Category::Users, action).on([name])
}

/// Issues a token. This needs no leader: the first later call that needs a leader checks the login
/// again, after a read barrier.
pub(super) async fn authenticate(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let AuthenticateRequest { name, password } = call.request(wire).await?;
    let server = &call.server;
    let mut token = issue_token(server, (&name, &password));
    if token.is_err() {
        Box::pin(server.catch_up_for_login()).await;
        token = issue_token(server, (&name, &password));
    }
    if token.as_ref().is_err_and(|status| status.is(&Status::WRONG_LOGIN)) {
        server.audit.note(Outcome::Failed, || {
            let user = server.api.roster().users().existing_name(name.as_bytes());
            Record::new(Category::Login, "password").by(call.peer.actor(user))
        });
    }
    let token = token?;
    call.peer.has_logged_in.set(true);
    let header = Some(server.header(server.revision()));
    call.send(wire, &AuthenticateResponse { header, token })
}

fn issue_token(server: &Server, (name, password): (&str, &str)) -> Result<String, Status> {
    let users = server.api.roster().users();
    let has_own_rules = users.get(name.as_bytes()).is_some_and(|it| !it.user.has_only_roles());
    if !has_own_rules && server.tokens.anybody(&users).is_some() {
        return Err(Status::NO_LOGIN_NEEDED);
    }
    server.current_tokens().token(&users, (name, password)).ok_or(Status::WRONG_LOGIN)
}

pub(super) async fn status(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    let server = &call.server;
    let users = server.api.roster().users();
    let changes = users.iter().map(|known| known.changed);
    let response = AuthStatusResponse {
        header: Some(server.header(server.revision())),
        enabled: server.tokens.anybody(&users).is_none(),
        auth_revision: changes.fold(users.roles().changed.max(1), u64::max),
    };
    call.send(wire, &response)
}

pub(super) async fn enable(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    change(call, wire, Record::new(Category::Users, "auth|enable"), |users| {
        if users.roles().enabled > 0 {
            return Ok(None);
        }
        let root = &users.get(ROOT).ok_or(Status::NO_ROOT_USER)?.user;
        let is_open = call.server.tokens.anybody(users).is_some();
        let has_way_in = !root.digests().is_empty()
            || root.has_no_password()
            || !call.peer.origin.certified_names.is_empty();
        if !root.is_root() {
            return Err(Status::NO_ROOT_ROLE);
        } else if is_open && !has_way_in {
            let text = "the user `root` would be unable to log in: set a password for `root`, or \
                        configure tls-client-user on the nodes and connect with a client \
                        certificate";
            return Err(Status::new(Code::FailedPrecondition, text));
        }
        Ok(Some(change_of_roles(users, &[b"ENABLE"])))
    })
    .await
}

pub(super) async fn disable(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    change(call, wire, Record::new(Category::Users, "auth|disable"), |users| {
        let is_guest = users.get(DEFAULT_USER).is_some_and(|known| known.user.is_guest());
        if !is_guest && call.server.tokens.anybody(users).is_none() {
            let text = "clients must go on logging in, because Quorate's user `default` has a \
                        password or is off; only ACL SETUSER or the node's settings change that";
            return Err(Status::new(Code::FailedPrecondition, text));
        }
        Ok((users.roles().enabled > 0).then(|| change_of_roles(users, &[b"DISABLE"])))
    })
    .await
}

/// The command that makes a change, or `None` if no change is needed.
type AuthCommand = Result<Option<OwnedCall>, Status>;

/// Serves an administrative change that consists of one command.
async fn change(
    call: &Call,
    wire: &dyn CallTransport,
    record: Record,
    plan: impl Fn(&Users) -> AuthCommand,
) -> Result<(), Status> {
    call.administer(record, apply(call, plan)).await?;
    done(call, wire)
}

/// Executes the command that `plan` derives from the current users. Plans again after a conflict.
async fn apply(call: &Call, plan: impl Fn(&Users) -> AuthCommand) -> Result<(), Status> {
    let server = &call.server;
    // Serialize this node's changes, which would otherwise keep conflicting with each other.
    let _turn = server.changes_of_users.lock().await;
    let attempt = async || {
        let rights = call.check_admin()?;
        Ok(match plan(&server.api.roster().users())? {
            Some(command) => server.execute(rights, Some(call.sender()), &command).await,
            None => Ok(Reply::Ok),
        })
    };
    for _ in 0..TRIES_MAX {
        match call.through_elections(&attempt).await?? {
            Reply::Nil => {}
            Reply::Error(error) => return Err(Refusal::from(error).into()),
            _ => return Ok(()),
        }
    }
    Err(Error::Overloaded {
        reason: "the change repeatedly conflicted with concurrent changes to users or roles".into(),
    }
    .into())
}

fn change_of_roles(users: &Users, words: &[&[u8]]) -> OwnedCall {
    let changed = users.roles().changed.to_string();
    internal(CommandId::AclRoles, &[&[changed.as_bytes()], words].concat())
}

fn root_is_needed() -> Status {
    Status::INVALID_CHANGE
        .because("the user `root` and its role can't be removed while authentication is enabled")
}

/// Checks the name of a new user or role. Rules are stored as text with spaces between them.
fn check_name(name: &str, if_empty: Status) -> Result<(), Status> {
    if name.is_empty() {
        return Err(if_empty);
    } else if !acl::is_name(name.as_bytes()) || name.len() > USER_NAME_BYTES_MAX {
        return Err(Status::invalid(format!(
            "a user or role name must be at most {USER_NAME_BYTES_MAX} bytes long, with no spaces \
             or null characters"
        )));
    }
    Ok(())
}

/// Converts names to strings for a response, lossily, because ACL SETUSER accepts invalid UTF-8.
fn texts(names: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<String> {
    names.into_iter().map(|name| String::from_utf8_lossy(name.as_ref()).into_owned()).collect()
}
