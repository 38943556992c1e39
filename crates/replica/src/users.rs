//! Users on this node: commands name the rights under which they were checked, front-ends hear of
//! changes, and a change is answered when all members have it (`docs/decisions/0025`).

pub(crate) mod state;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::Reply;
use quorate_api::acl::{AclVersion, DEFAULT_USER, Roster};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{GroupRole, Index, NodeId};
use quorate_keyspace::Keyspace;
use xxhash_rust::xxh3::xxh3_64;

use crate::frames::Frame;
use crate::replica::Replica;
use crate::session::{Pipeline, Waiter};
use crate::users::state::Spreading;

/// How long a change waits for reachable members to confirm that they have applied it.
const SPREAD_TIME: Duration = Duration::from_secs(5);

/// The user and rights with which a command is logged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// The rights under which it was checked.
    pub(crate) acl_version: AclVersion,
    /// The user: 0 for `default`, and for users without a record.
    pub(crate) user: u64,
}

impl Mark {
    /// The mark for the commands of this pipeline.
    pub(crate) fn of(keyspace: &Keyspace, pipeline: &Pipeline) -> Self {
        let (users, acl_version) = (keyspace.users(), pipeline.acl_version());
        match acl_version {
            // While `default` has no record, its commands need no mark.
            AclVersion::TRUSTED if !users.has_default() => {
                Self { acl_version: AclVersion::IMPLIED, user: 0 }
            }
            AclVersion::IMPLIED | AclVersion::TRUSTED => Self { acl_version, user: 0 },
            acl_version => {
                // For repeated requests, `default` must be the same user before and after it gets a
                // record.
                let known =
                    users.of_acl_version(acl_version).filter(|known| known.name != DEFAULT_USER);
                let user = known.map_or(0, |known| xxh3_64(&known.name));
                Self { acl_version, user }
            }
        }
    }
}

impl Replica {
    /// The users as they are applied by now.
    pub fn roster(&self) -> Rc<Roster> {
        self.users.roster.follow(self.machine.keyspace().users());
        Rc::clone(&self.users.roster)
    }

    /// Delays the answers to changes of users until all reachable members have applied them.
    /// `None`: the entry has changed no user.
    pub(crate) fn spread_users(&mut self, index: Index, changes: Option<Vec<(Waiter, Reply)>>) {
        let Some(changes) = changes else { return };
        self.hurry_users(index);
        if changes.is_empty() {
            return;
        }
        let (own, until) = (self.node, self.now() + SPREAD_TIME);
        let ask = Frame::UsersAsk { index };
        let members = self.machine.catalog().members().iter().map(|(node, _)| node);
        let others = members.filter(|node| *node != own && self.is_reachable(*node));
        let missing: BTreeSet<_> =
            others.filter(|node| self.send_frame(*node, LinkKind::Control, &ask)).collect();
        self.users.spreading.extend(changes.into_iter().map(|(waiter, reply)| Spreading {
            waiter,
            reply,
            index,
            missing: missing.clone(),
            until,
        }));
    }

    /// Tells the others at once that `index` is committed, because a change waits for them.
    fn hurry_users(&mut self, index: Index) {
        if self.group.as_ref().is_some_and(|group| group.role() == GroupRole::Leader) {
            let own = self.node;
            let others = self.machine.catalog().members().iter().map(|(node, _)| node);
            others.filter(|node| *node != own).for_each(|node| self.links.owe_commit(node, index));
        }
    }

    /// A member wants to hear when this node has applied the entry at `index`.
    pub(crate) fn users_asked(&mut self, from: NodeId, index: Index) {
        self.users.asked.push((from, index));
    }

    /// A member has applied it.
    pub(crate) fn users_had(&mut self, from: NodeId, index: Index) {
        for change in self.users.spreading.iter_mut().filter(|change| change.index <= index) {
            change.missing.remove(&from);
        }
    }

    /// Publishes the applied users to the connections, and then answers those who wait for that.
    pub fn advance_users(&mut self) -> bool {
        self.users.roster.follow(self.machine.keyspace().users());
        if self.users.asked.is_empty() && self.users.spreading.is_empty() {
            return false;
        }
        let (applied, now) = (self.machine.applied(), self.now());
        for (node, index) in
            self.users.asked.extract_if(.., |(_, index)| *index <= applied).collect::<Vec<_>>()
        {
            // The other side also notices if the link is down.
            self.send_frame(node, LinkKind::Control, &Frame::UsersHave { index });
        }
        let is_done = |change: &mut Spreading| change.missing.is_empty() || now >= change.until;
        let done: Vec<_> = self.users.spreading.extract_if(.., is_done).collect();
        let any = !done.is_empty();
        for Spreading { waiter, reply, missing, .. } in done {
            if !missing.is_empty() {
                tracing::warn!(?missing, "members have not applied a change of users in time");
            }
            self.answer(waiter, Ok(reply));
        }
        any
    }

    /// This node has stopped. The changes are applied, so their clients get their replies.
    pub(crate) fn end_users(&mut self) {
        for Spreading { waiter, reply, .. } in std::mem::take(&mut self.users.spreading) {
            self.answer(waiter, Ok(reply));
        }
    }

    /// Nobody waits for a member that can't be reached.
    pub(crate) fn users_without(&mut self, node: NodeId) {
        self.users.asked.retain(|(asker, _)| *asker != node);
        for change in &mut self.users.spreading {
            change.missing.remove(&node);
        }
    }
}
