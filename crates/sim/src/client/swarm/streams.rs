//! Adds entries to a stream, and reads them with and without a consumer group.

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request, RequestOutcome};

/// Creates the consumer group, which starts at the first entry.
pub(super) fn create_group(stream: &Container) -> Request {
    Request::new(&["XGROUP", "CREATE", &stream.name, "group", "0", "MKSTREAM"])
}

/// Reads the entries after `id`. All clients are one consumer, and never acknowledge an entry.
pub(super) fn read_group(stream: &Container, options: &[&str], id: &str) -> Request {
    let command = ["XREADGROUP", "GROUP", "group", "consumer"];
    Request::new(&[&command, options, &["STREAMS", &stream.name, id]].concat())
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let stream = session.container(&session.tag(), "events", ContainerKind::Stream);
    match session.below(9) {
        0 => session.post(Request::new(&["XLEN", &stream.name]).with(&stream, ContainerOp::Count)),
        1..=4 => {
            let token = session.token();
            let add = Request::new(&["XADD", &stream.name, "*", "token", &token.to_string()]);
            session.post(add.with(&stream, ContainerOp::Put(token)));
        }
        5 => {
            let timeout = session.pick(&["2", "100", "500"]);
            let read = Request::new(&["XREAD", "BLOCK", timeout, "STREAMS", &stream.name, "$"]);
            session.ask_tokens(read.with(&stream, ContainerOp::Listen)).await?.first()?;
            session.count("swarm: a blocked read received an entry");
        }
        _ => {
            let options = ["COUNT", "2", "BLOCK", session.pick(&["2", "100", "500"])];
            let read =
                read_group(&stream, &options, ">").with(&stream, ContainerOp::BlockingTake(2));
            match session.ask(read).await {
                RequestOutcome::Refused(_) => session.post(create_group(&stream)),
                RequestOutcome::Done { tokens, .. } if !tokens.is_empty() => {
                    session.count("swarm: a consumer group delivered an entry");
                }
                RequestOutcome::Done { .. }
                | RequestOutcome::Unknown(_)
                | RequestOutcome::Unexpected(_) => {}
            }
        }
    }
    Some(())
}
