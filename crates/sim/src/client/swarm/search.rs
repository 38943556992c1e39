//! Stores hashes in a search index, and searches for them. Also drops an index with its documents,
//! which the client's node does in steps.

use super::Session;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request, RequestOutcome};

/// Creates the index `name` over the keys that begin with that name. Returns `None` unless the
/// index exists afterwards.
async fn create(session: &mut Session, name: &str) -> Option<()> {
    let prefix = format!("{name}:");
    let words = ["FT.CREATE", name, "ON", "HASH", "PREFIX", "1", &prefix, "SCHEMA", "id", "TAG"];
    match session.ask(Request::new(&words)).await {
        RequestOutcome::Done { .. } => Some(()),
        RequestOutcome::Refused(why) => why.contains("Index already exists").then_some(()),
        RequestOutcome::Unknown(_) | RequestOutcome::Unexpected(_) => None,
    }
}

/// Replies with the tokens of the documents that match `query`.
pub(super) fn find(index: &Container, query: &str) -> Request {
    Request::new(&["FT.SEARCH", &index.name, query, "RETURN", "1", "token", "LIMIT", "0", "9999"])
}

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    if session.one_in(8) {
        let name = format!("{tag}scratch");
        create(session, &name).await?;
        session.post(Request::new(&["HSET", &format!("{name}:1"), "id", "1"]));
        session.post(Request::new(&["FT.DROPINDEX", &name, "DD"]));
        return Some(());
    }
    let index = session.container(&tag, "docs", ContainerKind::Index);
    create(session, &index.name).await?;
    for _ in 0..=session.below(3) {
        let token = session.token();
        let (text, id) = (token.to_string(), token.to_string().replace('#', ""));
        let key = format!("{}:{id}", index.name);
        let store = Request::new(&["HSET", &key, "id", &id, "token", &text]);
        session.post(store.with(&index, ContainerOp::Put(token)));
        session.post(find(&index, &format!("@id:{{{id}}}")).with(&index, ContainerOp::Find(token)));
    }
    Some(())
}
