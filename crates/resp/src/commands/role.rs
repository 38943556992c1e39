//! Implements ROLE (as in Redis) and LEADER (as in hraftd), which tell a client which node is the
//! leader.

use quorate_api::status::{MemberStatus, Role};
use quorate_api::{Reply, Status};

use crate::server::PerThreadServer;

/// Splits `host:port`. Redis shows IPv6 addresses without brackets.
pub(crate) fn host_and_port(addr: &str) -> (&str, &str) {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, "0"));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

/// The leader, if one is known.
pub(crate) fn leading(status: &Status) -> Option<&MemberStatus> {
    status
        .members
        .iter()
        .find(|member| member.leader || member.node == status.leader)
        .filter(|_| status.leader != 0)
}

/// True if this node follows a leader, and is far behind it.
pub(crate) fn is_syncing(status: &Status) -> bool {
    let own = status.members.iter().find(|member| member.node == status.node);
    status.leader != 0 && own.is_none_or(|own| own.is_catching_up)
}

fn bulk(text: &str) -> Reply {
    Reply::bulk(text.as_bytes())
}

fn offset(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

impl PerThreadServer {
    /// Returns the replicas to report, or `None` if this node does not report itself as a master.
    /// In cluster mode, every node with shards is a master without replicas, as is a node that
    /// always reports itself as a primary.
    pub(crate) fn replicas<'a>(
        &self,
        status: &'a Status,
    ) -> Option<impl Iterator<Item = &'a MemberStatus> + use<'a>> {
        let is_alone =
            status.is_always_primary || (self.is_cluster_mode && !status.shards.is_empty());
        let others = status.members.iter().filter(move |it| it.node != status.node && !is_alone);
        (is_alone || status.role == Role::Leader).then_some(others)
    }
}

/// Builds the reply to ROLE.
pub(crate) fn role(server: &PerThreadServer) -> Reply {
    let status = &server.api().status();
    if let Some(others) = server.replicas(status) {
        // As in Redis, a replica is listed only after it has caught up.
        let others = others.filter(|member| !member.is_catching_up);
        let replica = |member: &MemberStatus| {
            let (host, port) = host_and_port(&member.addr);
            Reply::Array(vec![bulk(host), bulk(port), bulk(&member.matched.to_string())])
        };
        return Reply::Array(vec![
            bulk("master"),
            Reply::Int(offset(status.applied)),
            Reply::Array(others.map(replica).collect()),
        ]);
    }
    let leader = leading(status);
    let (host, port) = leader.map_or(("", "0"), |leader| host_and_port(&leader.addr));
    let link = match leader {
        _ if is_syncing(status) => "sync",
        Some(_) => "connected",
        None => "connect",
    };
    Reply::Array(vec![
        bulk("slave"),
        bulk(host),
        Reply::Int(port.parse().unwrap_or_default()),
        bulk(link),
        Reply::Int(offset(status.applied)),
    ])
}

/// Builds the reply to LEADER: the leader's address, or an empty string if no leader is known.
pub(crate) fn leader(status: &Status) -> Reply {
    bulk(leading(status).map_or("", |leader| &leader.addr))
}
