//! Decides about requests to change the root's record of the shards.

use bytes::Bytes;
use quorate_api::Error;
use quorate_consensus::{Change, MemberChange};
use quorate_replica::Replica;
use quorate_replica::members::Note;
use quorate_replica::shards::Layout;

use super::voters::Action;
use crate::outcome::refused;
use crate::shards::FIRST_FORMAT;

pub(super) fn set_layout(replica: &Replica, bytes: Bytes) -> Action {
    if replica.format() < FIRST_FORMAT {
        return Action::Answer(refused(format!(
            "shards need cluster format {FIRST_FORMAT}, and the cluster writes {}: upgrade all \
             members first",
            replica.format()
        )));
    }
    // Every member would stop at an entry that it can't read.
    let layout = match Layout::decode(bytes) {
        Ok(layout) => layout,
        Err(error) => return Action::Answer(refused(format!("this is no map of shards: {error}"))),
    };
    if !replica.catalog().is_next(&layout) {
        let why = "the map of shards has changed meanwhile; retry";
        return Action::Answer(Err(Error::not_applied(why)));
    }
    // This node has a vote already, so only the note has an effect.
    let steps = vec![MemberChange::Promote(replica.node())];
    Action::Propose(Change { steps, context: Note::Layout(layout).encode() })
}
