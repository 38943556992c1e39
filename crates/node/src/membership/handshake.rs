//! Checks what a peer says in its handshake.

use quorate_consensus::peers::{Hello, NodeInfo};
use quorate_replica::Replica;

use crate::local::LocalNode;
use crate::membership::Membership;
use crate::membership::formats::check_format;
use crate::membership::splits::check_caller;
use crate::outcome::{ANOTHER_MEMBER, REMOVED};
use crate::registration::{Registered, Registration};

/// The decision about a peer that is not refused.
pub(crate) enum Decision {
    In,
    /// This node is about to become a member: ask again then.
    Wait(Registered),
}

impl Membership {
    pub(crate) fn admit(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        registration: &mut Registration,
        hello: &Hello,
    ) -> Result<Decision, String> {
        let info = &hello.info;
        if let Some(reason) = replica.stopped() {
            return Err(format!("this node has stopped: {reason}"));
        }
        if info.cluster.0 == 0 || info.node.0 == 0 {
            return Err("the caller is in no cluster; it must join first".to_owned());
        }
        check_caller(local, replica, info)?;
        let is_ours = local.identity.cluster == info.cluster || local.is_parent(info);
        if local.identity.cluster.0 != 0 && !is_ours {
            return Err(format!(
                "this node belongs to cluster {}, the caller to {}: one of them has the wrong \
                 address",
                local.identity.cluster, info.cluster
            ));
        }
        if replica.node().0 == 0 {
            return registration.become_member(local, hello).map(Decision::Wait);
        }
        // Check for removal before checking whom the caller wants. All members that it knew may
        // have been replaced at their addresses, and then it can learn of its removal only here.
        if self.is_gone(replica, info.node) {
            return Err(REMOVED.to_owned());
        }
        if hello.to != replica.node() {
            return Err(format!("{ANOTHER_MEMBER} {}, not {}", replica.node(), hello.to));
        }
        // The children of two plans for one shard have one cluster, and may have the same numbers.
        if local.is_shard() && hello.to_instance != local.identity.instance {
            return Err(format!("{ANOTHER_MEMBER} {} with another directory", replica.node()));
        }
        let member = replica.members().get(info.node);
        if member.is_some_and(|member| member.instance != info.instance) {
            let name = replica.name_of(info.node);
            return Err(format!("the member {name} has another data directory than the caller"));
        }
        self.processes.check_duplicate(info.node, info)?;
        self.check_log(replica, info)?;
        check_format(replica, info)?;
        self.reported(replica, info);
        self.addresses.found(local, replica, info);
        self.addresses.note_unlisted(local, replica, info);
        Ok(Decision::In)
    }

    /// Refuses a peer whose log is shorter than what it has acknowledged: its lost entries would
    /// count towards a majority. A process that was admitted before is not checked, because it may
    /// have acknowledged more on its other link during this handshake.
    pub(crate) fn check_log(
        &mut self,
        replica: &mut Replica,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let Some(group) = replica.group() else { return Ok(()) };
        if self.processes.knows_process(info) {
            return Ok(());
        }
        let seen = group.progress().into_iter().find(|progress| progress.node == info.node);
        match seen {
            Some(seen) if info.last.0 < seen.matched && !info.in_doubt => Err(format!(
                "{0} has acknowledged entries up to {1}, but its log ends at {2}: its disk has \
                 gone back. Empty its data directory, start it, and run: \
                 `quorate member replace {0}`",
                info.name, seen.matched, info.last.0
            )),
            _ => {
                if self.processes.let_in(info) {
                    replica.dispel_doubts();
                }
                Ok(())
            }
        }
    }

    /// Takes in the facts of a handshake, whichever side began it.
    pub(crate) fn reported(&mut self, replica: &mut Replica, info: &NodeInfo) {
        replica.reported(info.node, info.last);
        self.formats.note_formats(info);
        let known = replica.members().get(info.node);
        let moved = known.is_some_and(|member| {
            member.peer_addr != info.peer_addr || member.client_addr != info.client_addr
        });
        if moved {
            self.addresses.moved(info);
        } else {
            self.addresses.came_back(info.node);
        }
    }
}
