//! Implements the etcd methods for the member list, member status, leadership transfer and health
//! checks.

use quorate_api::audit::{Category, Record};
use quorate_api::status::{MemberStatus, Role};
use quorate_api::{AdminReply, AdminRequest, Error};

use super::{alarms, at, done};
use crate::call::Call;
use crate::messages::{
    DowngradeInfo, Empty, HealthCheckResponse, Member, MemberListRequest, MemberListResponse,
    MoveLeaderRequest, ServingStatus, StatusResponse,
};
use crate::server::{Server, header_of};
use crate::status::{Code, Status};
use crate::wire::CallTransport;
use crate::{ETCD_CLUSTER_VERSION, ETCD_VERSION};

/// Lists the members. The peer addresses are hidden from an unauthenticated client.
pub(super) async fn members(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let MemberListRequest { linearizable } = call.request(wire).await?;
    let server = &call.server;
    if linearizable {
        server.api.catch_up().await?;
    }
    let status = server.api.status();
    let scheme = if call.peer.origin.is_encrypted { "https" } else { "http" };
    let member = |member: &MemberStatus| {
        let client_addr = http_addr(&member.addr, server.http_port);
        let peer_addr = (!call.is_stranger()).then(|| member.peer_addr.clone());
        let urls = |scheme, addr: Option<String>| {
            Vec::from_iter(addr.filter(|it| !it.is_empty()).map(|it| format!("{scheme}://{it}")))
        };
        Member {
            id: member.node,
            name: member.id.clone(),
            peer_urls: urls("quorate", peer_addr),
            client_urls: urls(scheme, client_addr),
            is_learner: !member.voter,
        }
    };
    // Like etcd's, this header has no revision.
    let header = Some(header_of(&status));
    call.send(
        wire,
        &MemberListResponse { header, members: status.members.iter().map(member).collect() },
    )
}

/// Returns the HTTP address of the member with the client address `addr`. Members do not publish a
/// separate HTTP port, so all are assumed to use the same port as this node.
fn http_addr(addr: &str, http_port: Option<u16>) -> Option<String> {
    let Some(port) = http_port else { return Some(addr.to_owned()) };
    addr.rsplit_once(':').map(|(host, _)| format!("{host}:{port}"))
}

pub(super) async fn status(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    let status = call.server.api.status();
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let is_in_memory = status.engine == "memory";
    let size = status.data_bytes();
    let no_leader = (status.leader == 0).then(|| Status::NO_LEADER.to_string());
    let alarms = alarms::members(&status).into_iter();
    let alarms = alarms.map(|member| format!("memberID:{member} alarm:NOSPACE "));
    let response = StatusResponse {
        header: at(header_of(&status), call.server.revision()),
        version: ETCD_VERSION.to_owned(),
        // Report at least 1, because etcdctl divides by the size.
        db_size: signed(size.max(1)),
        db_size_in_use: signed(size.max(1)),
        db_size_quota: if is_in_memory { signed(status.max_memory_bytes) } else { 0 },
        leader: status.leader,
        raft_index: status.commit,
        raft_term: status.term,
        raft_applied_index: status.applied,
        is_learner: status.role == Role::Learner,
        errors: no_leader.into_iter().chain(alarms).chain(status.trouble).collect(),
        storage_version: ETCD_CLUSTER_VERSION.to_owned(),
        downgrade_info: Some(DowngradeInfo::default()),
    };
    call.send(wire, &response)
}

/// Transfers leadership. Any member accepts this request, whereas in etcd only the leader does.
pub(super) async fn move_leader(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let MoveLeaderRequest { target_id } = call.request(wire).await?;
    let members = call.server.api.status().members;
    let target = members.into_iter().find(|member| member.node == target_id && member.voter);
    let to = target
        .ok_or_else(|| Status::BAD_TRANSFEREE.because("no voter has the specified member ID"))?
        .id;
    let record = Record::new(Category::Members, "transfer").on([&to]);
    let transfer = async {
        match call.server.api.administer(AdminRequest::Transfer { to: Some(to) }).await {
            Ok(AdminReply::Refused(why)) => Err(Status::BAD_TRANSFEREE.because(why)),
            Ok(_) => Ok(()),
            // The usual translation is "no leader", which would hide why the transfer failed.
            Err(error @ Error::NotApplied { .. }) if call.server.api.status().leader != 0 => {
                Err(Status::new(Code::Unavailable, error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    };
    call.administer(record, transfer).await?;
    done(call, wire)
}

/// Does nothing, because both storage engines reclaim space automatically.
pub(super) async fn defragment(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    done(call, wire)
}

pub(super) async fn health_check(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    let status = match health(&call.server, HealthCriteria { leader: true, space: false }).await {
        Ok(()) => ServingStatus::SERVING,
        Err(_) => ServingStatus::NOT_SERVING,
    };
    call.send(wire, &HealthCheckResponse { status })
}

/// The conditions that a health check requires in addition to a running node.
#[derive(Clone, Copy)]
pub(crate) struct HealthCriteria {
    pub(crate) leader: bool,
    pub(crate) space: bool,
}

/// Checks this node's health. The error is the reason, in etcd's wording. Needs no authentication.
pub(crate) async fn health(server: &Server, needs: HealthCriteria) -> Result<(), &'static str> {
    let status = server.api.status();
    if status.loading || status.stopped.is_some() {
        Err("NOT RUNNING")
    } else if needs.space && !alarms::members(&status).is_empty() {
        Err("ALARM NOSPACE")
    } else if !needs.leader {
        Ok(())
    } else if status.leader == 0 || status.is_cut_off {
        Err("RAFT NO LEADER")
    } else {
        server.api.catch_up().await.map_err(|_| "RANGE ERROR")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_address_uses_the_separate_http_port_if_one_is_configured() {
        assert_eq!(http_addr("[::1]:7400", Some(2379)).unwrap(), "[::1]:2379");
        assert_eq!(http_addr("n1:7400", None).unwrap(), "n1:7400");
        assert_eq!(http_addr("", Some(2379)), None);
    }
}
