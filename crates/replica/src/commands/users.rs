//! Keeps ACL changes consistent: it tags commands with the ACL version that they were checked
//! against, notifies front-ends of changes, and delays the reply to a change until all members
//! enforce it, even after a restart (`docs/design/security.md`).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::Reply;
use quorate_api::acl::{AclVersion, DEFAULT_USER, SharedUsers};
use quorate_consensus::log::LogWriteId;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;
use xxhash_rust::xxh3::xxh3_64;

use crate::context::local::ReplicaContext;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::entry::AclPreconditions;
use crate::encoding::frames::Frame;

/// How long the reply to an ACL change waits for reachable members to confirm that they have
/// applied the change.
const SPREAD_TIME: Duration = Duration::from_secs(5);

/// The user ID and the conditions (ACL version and scope) that are logged with a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AclContext {
    pub(crate) conditions: AclPreconditions,
    /// The hash of the user name, or 0 for `default` and for users without a record.
    pub(crate) user: u64,
}

impl AclContext {
    /// Returns the user ID and conditions for the next command of `session`.
    pub(crate) fn of(keyspace: &Keyspace, session: &SharedSession) -> Self {
        let (users, conditions) = (keyspace.users(), session.conditions());
        match conditions.acl_version {
            // While the `default` user has no stored record, its commands need no explicit ACL
            // version.
            AclVersion::TRUSTED if !users.has_default() => {
                let acl_version = AclVersion::IMPLIED;
                Self { conditions: AclPreconditions { acl_version, ..conditions }, user: 0 }
            }
            AclVersion::IMPLIED | AclVersion::TRUSTED => Self { conditions, user: 0 },
            acl_version => {
                // The `default` user keeps the ID 0 when it gets a stored record, so that a
                // repeated request is still recognized as coming from the same user.
                let known =
                    users.of_acl_version(acl_version).filter(|known| known.name != DEFAULT_USER);
                let user = known.map_or(0, |known| xxh3_64(&known.name));
                Self { conditions, user }
            }
        }
    }
}

/// An ACL change by a client of this node, whose reply waits until the other members apply it.
#[derive(Debug)]
struct PendingAclChange {
    reply_handle: ReplyHandle,
    reply: Reply,
    index: Index,
    missing: BTreeSet<NodeId>,
    until: Mono,
}

/// Tracks ACL changes until all members have applied them.
#[derive(Debug, Default)]
pub(crate) struct AclChangeTracker {
    /// The ACL users as of the applied state, published for this node's protocol front-ends.
    pub(crate) roster: Rc<SharedUsers>,
    spreading: Vec<PendingAclChange>,
    /// The members that await confirmation that this node has applied an index.
    asked: Vec<(NodeId, Index)>,
    /// The log write that records the commit of the last ACL change. A restart applies only the
    /// entries that the log records as committed, so until this write is durable, a restart would
    /// restore the old users.
    commit_write: LogWriteId,
}

impl AclChangeTracker {
    /// Delays the replies to ACL changes until all reachable members have applied them. `changes`
    /// is `None` if the entry changed no user.
    pub(crate) fn spread(
        &mut self,
        on: &mut ReplicaContext,
        index: Index,
        changes: Option<Vec<(ReplyHandle, Reply)>>,
    ) {
        let Some(changes) = changes else { return };
        // Announce the commit immediately, because the reply waits for the other members.
        on.tell_commit_to_all(index);
        self.commit_write = on.log.borrow_mut().flush();
        if changes.is_empty() {
            return;
        }
        let (ask, until) = (Frame::UsersAsk { index }, on.now() + SPREAD_TIME);
        let others = on.others().filter(|node| on.is_reachable(*node));
        let missing: BTreeSet<_> =
            others.filter(|node| on.send_frame(*node, LinkKind::Control, &ask)).collect();
        self.spreading.extend(changes.into_iter().map(|(reply_handle, reply)| PendingAclChange {
            reply_handle,
            reply,
            index,
            missing: missing.clone(),
            until,
        }));
    }

    /// Records that `from` awaits confirmation that this node has applied the entry at `index`.
    pub(crate) fn asked(&mut self, from: NodeId, index: Index) {
        // A member repeats its request for as long as this node is behind.
        if !self.asked.contains(&(from, index)) {
            self.asked.push((from, index));
        }
    }

    /// Records that member `from` has applied the entry at `index`.
    pub(crate) fn had(&mut self, from: NodeId, index: Index) {
        for change in self.spreading.iter_mut().filter(|change| change.index <= index) {
            change.missing.remove(&from);
        }
    }

    /// Publishes the applied users to the connections, and then sends the confirmations and client
    /// replies that are due. Returns true if a client got a reply.
    pub(crate) fn advance(&mut self, on: &mut ReplicaContext) -> bool {
        self.roster.follow(on.keyspace().users());
        if self.asked.is_empty() && self.spreading.is_empty() {
            return false;
        }
        // In a learner for a split's new shard, the confirmation also means that the learner is
        // ready for that shard's first election, so delay it until then. Only the latest request
        // needs a confirmation.
        if on.is_forking() && on.misses_learners() {
            self.asked.drain(..self.asked.len().saturating_sub(1));
            return false;
        }
        let (applied, now) = (on.applied(), on.now());
        let is_durable = on.log.borrow().is_durable(self.commit_write);
        for (node, index) in self.asked.extract_if(.., |(_, at)| is_durable && *at <= applied) {
            // Ignore a failure: the requester also notices that the link is down.
            on.send_frame(node, LinkKind::Control, &Frame::UsersHave { index });
        }
        let is_done = |change: &mut PendingAclChange| {
            (is_durable && change.missing.is_empty()) || now >= change.until
        };
        let done: Vec<_> = self.spreading.extract_if(.., is_done).collect();
        let any = !done.is_empty();
        for PendingAclChange { reply_handle, reply, mut missing, .. } in done {
            missing.extend((!is_durable).then(|| on.node()));
            if !missing.is_empty() {
                let members =
                    Vec::from_iter(missing.iter().map(|node| on.name_of(*node))).join(", ");
                tracing::warn!(
                    members,
                    ?missing,
                    "members have not applied a change of users in time"
                );
            }
            on.answer(reply_handle, Ok(reply));
        }
        any
    }

    /// Sends the delayed replies when this node stops. The changes are applied, so they succeed.
    pub(crate) fn end(&mut self, on: &mut ReplicaContext) {
        for PendingAclChange { reply_handle, reply, .. } in std::mem::take(&mut self.spreading) {
            on.answer(reply_handle, Ok(reply));
        }
    }

    /// Stops waiting for a member that has become unreachable, and drops its requests.
    pub(crate) fn member_lost(&mut self, node: NodeId) {
        self.asked.retain(|(member, _)| *member != node);
        for change in &mut self.spreading {
            change.missing.remove(&node);
        }
    }
}
