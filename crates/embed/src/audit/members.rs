//! Records membership changes and database flushes in the audit log when this node applies them.
//!
//! Logging only this node's client requests would miss many of these events. For example, a new
//! node that knows the cluster secret joins without any client request.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::audit::{Audit, Category, Outcome, Record};
use quorate_api::{AdminReply, AdminRequest, Api as _, Error, Event, EventPlace};
use quorate_env::Clock;
use quorate_node::Node;

/// The pause before retrying after the node has rejected a request for its events.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns a future that audits the node's events until the node stops. Call it right at startup.
pub(crate) fn follow(node: Node, audit: Audit, clock: Arc<dyn Clock>) -> impl Future<Output = ()> {
    // Skip the events of Raft log entries that the node replays at startup. Also skip events with
    // index 0, which change no membership, except for database flushes in shards. Events in shards
    // always have index 0, and the shards already omit replayed events.
    let replayed = node.status().commit;
    let is_new =
        move |it: &&Event| it.index > replayed || (it.kind.is_flush() && !it.shards.is_empty());
    async move {
        let mut after = EventPlace::default();
        loop {
            match node.administer(AdminRequest::Events { after: Some(after) }).await {
                Ok(AdminReply::Events { place, events }) => {
                    after = place;
                    for event in events.iter().filter(is_new) {
                        audit.note(Outcome::Ok, || record(event));
                    }
                }
                Err(Error::Stopped { .. }) => return,
                Ok(_) | Err(_) => clock.sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn record(event: &Event) -> Record {
    let member = Some(&event.member).filter(|member| !member.is_empty());
    let detail = match event.index {
        0 => event.text.clone(),
        index => format!("entry {index}: {}", event.text),
    };
    let subject = if event.kind.is_flush() { Category::Flush } else { Category::Members };
    Record::new(subject, event.kind.as_str()).on(member).with(detail)
}
