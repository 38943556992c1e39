//! Changes of users that are on their way to all members.

use std::collections::BTreeSet;
use std::rc::Rc;

use quorate_api::acl::Roster;
use quorate_api::{CommandId, Error, Reply};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::entry::Part;
use crate::session::Waiter;

/// A change that this node's client has made, and not all members have applied.
#[derive(Debug)]
pub(super) struct Spreading {
    pub(super) waiter: Waiter,
    pub(super) reply: Reply,
    pub(super) index: Index,
    pub(super) missing: BTreeSet<NodeId>,
    pub(super) until: Mono,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// For this node's front-ends.
    pub(crate) roster: Rc<Roster>,
    pub(super) spreading: Vec<Spreading>,
    /// Members that want to hear when this node has applied an entry.
    pub(super) asked: Vec<(NodeId, Index)>,
}

/// A command was on its way while the rights of its user were reduced.
pub(crate) fn rights_changed() -> Error {
    Error::not_applied("the rights of this user have changed meanwhile; send it again")
}

/// True for a command that changes users.
pub(crate) fn changes_users(part: &Part) -> bool {
    let Part::Command(command) = part else { return false };
    matches!(command.spec.id, CommandId::AclPut | CommandId::AclDelete)
}
