//! Implements `quorate user change --disconnect`. CLIENT KILL affects only the node that receives
//! the command, so every member is contacted.

use std::collections::BTreeMap;

use quorate_client::members::{MemberConnections, QueryResult};
use quorate_client::redis::unexpected;
use quorate_env::real::Executor;
use quorate_resp::Value;

use crate::failure::Failure;
use crate::settings::layers::Layers;
use crate::settings::{tls, tool};

/// Closes the Redis connections of the user `name`. A failure on one member does not stop the
/// command on the other members.
pub(super) fn on_all_members(layers: &Layers, name: &str) -> Result<(), Failure> {
    let answers = Executor::new()?.run(async {
        let (env, addrs, login) = (tls::env(layers)?, tool::addrs(layers)?, tool::login(layers)?);
        let mut members = MemberConnections::find(&env, &addrs, login.as_ref())
            .await
            .map_err(|why| incomplete(&why))?;
        // A read makes each member apply the change before the user's clients can reconnect.
        let mut answers = members.ask(&[&["DBSIZE"]]).await;
        answers.extend(members.ask(&[&["CLIENT", "KILL", "USER", name]]).await);
        Ok::<_, Failure>(answers)
    })?;
    let failures: BTreeMap<_, _> = answers.into_iter().filter_map(failure_of).collect();
    if failures.is_empty() {
        return Ok(());
    }
    let reasons = Vec::from_iter(failures.iter().map(|(id, why)| format!("{id}: {why}")));
    Err(incomplete(&reasons.join("; ")))
}

/// Returns the member's name and error, unless the member replied with a count.
fn failure_of(QueryResult { id, answer, .. }: QueryResult) -> Option<(String, String)> {
    match answer {
        Ok(answer) => {
            let reply = answer.replies.iter().find(|reply| !matches!(reply, Value::Int(_)))?;
            Some((id, unexpected(reply).to_string()))
        }
        Err(why) => Some((id, why)),
    }
}

fn incomplete(why: &str) -> Failure {
    Failure::other(format!(
        "the user was changed, but may still have connections ({why}); fix the cause, and repeat \
         the command"
    ))
}
