//! Reads the final contents of every container, after all faults have ended and all other clients
//! have stopped.

use quorate_env::Env;

use super::{CommandFamily, Session, deadlines, divergence, search, staged, streams};
use crate::client::ClientContext;
use crate::ledger::{Container, ContainerKind, ContainerOp, Request};

/// Reads every container through any of `nodes`, and retries until each read succeeds.
pub(in crate::client) async fn read_last(clients: &ClientContext, env: &Env, nodes: &[String]) {
    let containers = clients.ledger.borrow().containers();
    let open = |nodes: &[String]| {
        Session::new(ClientContext { nodes: nodes.into(), ..clients.clone() }, env.clone())
    };
    let mut session = open(nodes);
    for container in containers {
        while read(&mut session, &container).await.is_none() {
            session.disconnect("the last read failed");
            session.pause(100).await;
        }
    }
    if clients.families.contains(CommandFamily::Deadlines) {
        for tag in deadlines::outer_tags(&clients.tags) {
            deadlines::compare_with_true_time(&mut session, tag).await;
        }
    }
    if clients.families.contains(CommandFamily::Divergence) {
        let mut sessions = Vec::from_iter(nodes.chunks(1).map(open));
        while divergence::compare(&mut sessions).await.is_none() {
            session.pause(100).await;
        }
    }
}

async fn read(session: &mut Session, container: &Container) -> Option<()> {
    let request = match container.shape {
        ContainerKind::Channel => return Some(()),
        ContainerKind::Log | ContainerKind::Queue => {
            Request::new(&["LRANGE", &container.name, "0", "-1"])
        }
        ContainerKind::SortedQueue => Request::new(&["ZRANGE", &container.name, "0", "-1"]),
        ContainerKind::Index => search::find(container, "*"),
        ContainerKind::StoredSet => staged::read(container),
        // The pending entries are the whole stream, unless the consumer group has skipped an entry.
        ContainerKind::Stream => {
            session.post(streams::create_group(container));
            let rest = streams::read_group(container, &[], ">");
            session.ask_tokens(rest.with(container, ContainerOp::Take(usize::MAX))).await?;
            streams::read_group(container, &[], "0")
        }
    };
    session.ask_tokens(request.with(container, ContainerOp::ReadLast)).await.map(drop)
}
