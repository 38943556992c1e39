//! Keeps ACL changes consistent: it tags commands with the ACL version that they were checked
//! against, notifies front-ends of changes, and delays the reply to a change until all members have
//! it (`docs/design/security.md`).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::Reply;
use quorate_api::acl::{AclVersion, DEFAULT_USER, Roster};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;
use xxhash_rust::xxh3::xxh3_64;

use crate::entry::Conditions;
use crate::frames::Frame;
use crate::local::Local;
use crate::session::{Pipeline, Waiter};

/// How long a change waits for reachable members to confirm that they have applied it.
const SPREAD_TIME: Duration = Duration::from_secs(5);

/// The user and rights with which a command is logged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub(crate) conditions: Conditions,
    /// The user: 0 for `default`, and for users without a record.
    pub(crate) user: u64,
}

impl Mark {
    /// The mark for the commands of this pipeline.
    pub(crate) fn of(keyspace: &Keyspace, pipeline: &Pipeline) -> Self {
        let (users, conditions) = (keyspace.users(), pipeline.conditions());
        match conditions.acl_version {
            // While `default` has no record, its commands need no mark.
            AclVersion::TRUSTED if !users.has_default() => {
                let acl_version = AclVersion::IMPLIED;
                Self { conditions: Conditions { acl_version, ..conditions }, user: 0 }
            }
            AclVersion::IMPLIED | AclVersion::TRUSTED => Self { conditions, user: 0 },
            acl_version => {
                // `default` keeps the id 0 when it gets a record, so that a repeated request is
                // still recognized as coming from the same user.
                let known =
                    users.of_acl_version(acl_version).filter(|known| known.name != DEFAULT_USER);
                let user = known.map_or(0, |known| xxh3_64(&known.name));
                Self { conditions, user }
            }
        }
    }
}

/// A change that this node's client has made, and not all members have applied.
#[derive(Debug)]
struct Spreading {
    waiter: Waiter,
    reply: Reply,
    index: Index,
    missing: BTreeSet<NodeId>,
    until: Mono,
}

/// Changes of users that are on their way to all members.
#[derive(Debug, Default)]
pub(crate) struct UserChanges {
    /// For this node's front-ends.
    pub(crate) roster: Rc<Roster>,
    spreading: Vec<Spreading>,
    /// Members that want to hear when this node has applied an entry.
    asked: Vec<(NodeId, Index)>,
}

impl UserChanges {
    /// Delays the answers to changes of users until all reachable members have applied them.
    /// `None`: the entry has changed no user.
    pub(crate) fn spread(
        &mut self,
        on: &mut Local,
        index: Index,
        changes: Option<Vec<(Waiter, Reply)>>,
    ) {
        let Some(changes) = changes else { return };
        // The others must hear of the commit at once, because the change waits for them.
        on.tell_commit_to_all(index);
        if changes.is_empty() {
            return;
        }
        let (ask, until) = (Frame::UsersAsk { index }, on.now() + SPREAD_TIME);
        let others = on.others().filter(|node| on.is_reachable(*node));
        let missing: BTreeSet<_> =
            others.filter(|node| on.send_frame(*node, LinkKind::Control, &ask)).collect();
        self.spreading.extend(changes.into_iter().map(|(waiter, reply)| Spreading {
            waiter,
            reply,
            index,
            missing: missing.clone(),
            until,
        }));
    }

    /// A member wants to hear when this node has applied the entry at `index`.
    pub(crate) fn asked(&mut self, from: NodeId, index: Index) {
        // A member repeats its question for as long as this node is behind.
        if !self.asked.contains(&(from, index)) {
            self.asked.push((from, index));
        }
    }

    /// A member has applied the entry at `index`.
    pub(crate) fn had(&mut self, from: NodeId, index: Index) {
        for change in self.spreading.iter_mut().filter(|change| change.index <= index) {
            change.missing.remove(&from);
        }
    }

    /// Publishes the applied users to the connections, and then answers those who wait for that.
    pub(crate) fn advance(&mut self, on: &mut Local) -> bool {
        self.roster.follow(on.keyspace().users());
        if self.asked.is_empty() && self.spreading.is_empty() {
            return false;
        }
        // The answer of a split's learner also says that it could fork now. Only the last question
        // still matters then.
        if on.is_forking() && on.misses_learners() {
            self.asked.drain(..self.asked.len().saturating_sub(1));
            return false;
        }
        let (applied, now) = (on.applied(), on.now());
        for (node, index) in
            self.asked.extract_if(.., |(_, index)| *index <= applied).collect::<Vec<_>>()
        {
            // The other side also notices if the link is down.
            on.send_frame(node, LinkKind::Control, &Frame::UsersHave { index });
        }
        let is_done = |change: &mut Spreading| change.missing.is_empty() || now >= change.until;
        let done: Vec<_> = self.spreading.extract_if(.., is_done).collect();
        let any = !done.is_empty();
        for Spreading { waiter, reply, missing, .. } in done {
            if !missing.is_empty() {
                let members =
                    Vec::from_iter(missing.iter().map(|node| on.name_of(*node))).join(", ");
                tracing::warn!(
                    members,
                    ?missing,
                    "members have not applied a change of users in time"
                );
            }
            on.answer(waiter, Ok(reply));
        }
        any
    }

    /// This node has stopped. The changes are applied, so their clients get their replies.
    pub(crate) fn end(&mut self, on: &mut Local) {
        for Spreading { waiter, reply, .. } in std::mem::take(&mut self.spreading) {
            on.answer(waiter, Ok(reply));
        }
    }

    /// Nobody waits for a member that can't be reached.
    pub(crate) fn member_lost(&mut self, node: NodeId) {
        self.asked.retain(|(asker, _)| *asker != node);
        for change in &mut self.spreading {
            change.missing.remove(&node);
        }
    }
}
