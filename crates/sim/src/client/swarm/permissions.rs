//! Revokes a user's permissions while that user's writes are in progress. The replicas then reject
//! writes that are already in the log.

use super::Session;
use crate::ledger::{Request, RequestOutcome};

const USERS: u64 = 4;
const BURST_LENGTH_MAX: u64 = 6;

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let (name, log) = (format!("writer{}", session.below(USERS)), session.log(&session.tag()));
    let grant = ["ACL", "SETUSER", &name, "on", ">pw", "~*", "+@all"];
    session.ask_tokens(Request::new(&grant)).await?;
    let mut user = session.sibling();
    user.ask_tokens(Request::new(&["AUTH", &name, "pw"])).await?;
    let revocations = [&["ACL", "SETUSER", &name, "-@write"][..], &["ACL", "DELUSER", &name]];
    session.post(Request::new(session.pick(&revocations)));
    session.exchange(session.moment(10)).await;
    for _ in 0..=user.below(BURST_LENGTH_MAX) {
        user.post(user.push(&log));
        user.exchange(user.moment(10)).await;
    }
    let outcome = user.ask(user.push(&log)).await;
    if matches!(outcome, RequestOutcome::Refused(why) if why.starts_with("NOPERM")) {
        session.count("swarm: a revoked permission stopped a write");
    }
    Some(())
}
