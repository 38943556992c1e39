//! The service Auth, as far as it logs clients in. Users are changed with Redis' ACL commands.

use quorate_api::audit::{Outcome, Record, Subject};

use crate::call::Call;
use crate::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};
use crate::status::Status;
use crate::wire::Wire;

/// Needs no leader. The token is confirmed when it is first used for something that does.
pub(super) async fn authenticate(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let AuthenticateRequest { name, password } = call.request(wire).await?;
    let server = &call.server;
    let users = server.api.roster().users();
    if users.get(name.as_bytes()).is_none() && server.logins.anybody(&users).is_some() {
        return Err(Status::NO_LOGIN_NEEDED);
    }
    let Some(token) = server.tokens().token(&users, (&name, &password)) else {
        server.audit.note(Outcome::Failed, || {
            let actor = call.peer.actor(users.existing_name(name.as_bytes()));
            Record::new(Subject::Login, "password").by(actor)
        });
        return Err(Status::WRONG_LOGIN);
    };
    call.peer.has_logged_in.set(true);
    let header = Some(server.header(server.revision()));
    call.send(wire, &AuthenticateResponse { header, token })
}

pub(super) async fn status(call: &Call, wire: &dyn Wire) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    let server = &call.server;
    let users = server.api.roster().users();
    let response = AuthStatusResponse {
        header: Some(server.header(server.revision())),
        enabled: server.logins.anybody(&users).is_none(),
        auth_revision: users.iter().map(|known| known.changed).max().unwrap_or(1),
    };
    call.send(wire, &response)
}
