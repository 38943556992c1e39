//! The wire format of administrative requests and responses between members: `tag u8 | fields`.
//!
//! Members send only the requests that the leader must execute.

use bytes::Bytes;
use quorate_api::placement::LayoutStatus;
use quorate_api::status::{MemberStatus, Role, Wish};
use quorate_api::{AdminReply, AdminRequest, Error, QuorumCheck, Status};
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_replica::failure;
use quorate_replica::members::policy::{put_policy, read_policy};

use crate::cluster::reports::codec::{put_load, read_load};
use crate::context::outcome::AdminResult;

fn put_option(out: &mut Vec<u8>, text: Option<&str>) {
    out.push(u8::from(text.is_some()));
    put_bytes(out, text.unwrap_or_default().as_bytes());
}

fn read_option(reader: &mut WireReader) -> Result<Option<String>, DecodeError> {
    let some = reader.bool()?;
    let text = reader.text()?;
    Ok(some.then_some(text))
}

fn read_quorum_check(reader: &mut WireReader) -> Result<QuorumCheck, DecodeError> {
    Ok(if reader.bool()? { QuorumCheck::Force } else { QuorumCheck::KeepMajority })
}

/// Encodes an administrative request for forwarding to another member.
pub fn encode_request(request: &AdminRequest) -> Bytes {
    let mut out = Vec::new();
    match request {
        AdminRequest::Leave { member, quorum_check } => {
            out.push(1);
            put_bytes(&mut out, member.as_bytes());
            out.push(u8::from(*quorum_check == QuorumCheck::Force));
        }
        AdminRequest::Promote { member } => {
            out.push(4);
            put_bytes(&mut out, member.as_bytes());
        }
        AdminRequest::Demote { member, quorum_check } => {
            out.push(5);
            put_bytes(&mut out, member.as_bytes());
            out.push(u8::from(*quorum_check == QuorumCheck::Force));
        }
        AdminRequest::Transfer { to } => {
            out.push(2);
            put_option(&mut out, to.as_deref());
        }
        AdminRequest::ClusterStatus => out.push(3),
        AdminRequest::KillScript => out.push(6),
        AdminRequest::SetPolicy(policy) => {
            out.push(7);
            put_policy(&mut out, policy.as_ref());
        }
        AdminRequest::SetLayout(layout) => {
            out.push(8);
            put_bytes(&mut out, layout);
        }
        AdminRequest::CheckFirstSplit { is_forced } => out.extend([9, u8::from(*is_forced)]),
        // The node that receives these requests from a client executes them, and never forwards
        // them.
        AdminRequest::Join { .. }
        | AdminRequest::Balance { .. }
        | AdminRequest::Shards(_)
        | AdminRequest::Events { .. }
        | AdminRequest::ReadLog { .. }
        | AdminRequest::ListLog { .. }
        | AdminRequest::ListShardLog { .. }
        | AdminRequest::Wait { .. } => {
            out.push(0);
        }
    }
    out.into()
}

/// Decodes an administrative request. Returns `None` if the request is malformed.
pub fn decode_request(bytes: Bytes) -> Option<AdminRequest> {
    let mut reader = WireReader::new(bytes);
    let request = match reader.u8().ok()? {
        1 => AdminRequest::Leave {
            member: reader.text().ok()?,
            quorum_check: read_quorum_check(&mut reader).ok()?,
        },
        2 => AdminRequest::Transfer { to: read_option(&mut reader).ok()? },
        3 => AdminRequest::ClusterStatus,
        6 => AdminRequest::KillScript,
        7 => AdminRequest::SetPolicy(read_policy(&mut reader).ok()?),
        8 => AdminRequest::SetLayout(reader.bytes().ok()?),
        9 => AdminRequest::CheckFirstSplit { is_forced: reader.bool().ok()? },
        4 => AdminRequest::Promote { member: reader.text().ok()? },
        5 => AdminRequest::Demote {
            member: reader.text().ok()?,
            quorum_check: read_quorum_check(&mut reader).ok()?,
        },
        _ => return None,
    };
    reader.end().ok().map(|()| request)
}

/// Encodes the response to a forwarded administrative request.
pub fn encode_outcome(outcome: &Result<AdminReply, Error>) -> Bytes {
    let mut out = Vec::new();
    match outcome {
        Ok(AdminReply::Done) => out.push(1),
        Ok(AdminReply::Refused(text)) => {
            out.push(2);
            put_bytes(&mut out, text.as_bytes());
        }
        Ok(AdminReply::Status(status)) => {
            out.push(3);
            put_status(&mut out, status);
        }
        // The only layout sent between members is the response to `CheckFirstSplit`, which sets
        // only `loads`.
        Ok(AdminReply::Layout(layout)) => {
            out.push(4);
            put_varint(&mut out, layout.loads.len() as u64);
            for load in &layout.loads {
                put_load(&mut out, load);
            }
        }
        Ok(
            AdminReply::LogEntry { .. }
            | AdminReply::Log(_)
            | AdminReply::Replicas(_)
            | AdminReply::Moves(_)
            | AdminReply::Events { .. },
        ) => {
            out.push(0);
        }
        Err(error) => failure::encode(error, &mut out),
    }
    out.into()
}

/// Decodes the response to a forwarded request. A malformed response becomes an "outcome unknown"
/// error.
pub fn decode_outcome(bytes: Bytes) -> Result<AdminReply, Error> {
    read_outcome(bytes)
        .unwrap_or_else(|_| Err(Error::unknown("the leader's response can't be decoded")))
}

fn read_outcome(bytes: Bytes) -> Result<AdminResult, DecodeError> {
    let mut reader = WireReader::new(bytes);
    let tag = reader.u8()?;
    Ok(match tag {
        1 => Ok(AdminReply::Done),
        2 => Ok(AdminReply::Refused(reader.text()?)),
        3 => Ok(AdminReply::Status(Box::new(read_status(&mut reader)?))),
        4 => {
            let loads = (0..reader.count(8)?).map(|_| read_load(&mut reader));
            let loads = loads.collect::<Result<_, _>>()?;
            Ok(AdminReply::Layout(Box::new(LayoutStatus { loads, ..LayoutStatus::default() })))
        }
        other => Err(failure::decode(other, &mut reader)?),
    })
}

pub(crate) const ROLES: [Role; 6] =
    [Role::Waiting, Role::Learner, Role::Follower, Role::Candidate, Role::Leader, Role::Stopped];

/// Encodes the status fields that describe the cluster, and omits per-node metrics.
fn put_status(out: &mut Vec<u8>, status: &Status) {
    for text in [&status.id, &status.addr, &status.cluster] {
        put_bytes(out, text.as_bytes());
    }
    let role = ROLES.iter().position(|role| *role == status.role).unwrap_or_default();
    for number in [
        role as u64,
        status.node,
        status.group,
        status.term,
        status.leader,
        status.commit,
        status.applied,
        status.log_first,
        status.log_last,
        status.stamp_ms,
        status.format,
        status.members.len() as u64,
    ] {
        put_varint(out, number);
    }
    for member in &status.members {
        put_varint(out, member.node);
        put_bytes(out, member.id.as_bytes());
        put_bytes(out, member.addr.as_bytes());
        put_bytes(out, member.peer_addr.as_bytes());
        let flags = [member.voter, member.leader, member.alive, member.wish == Wish::StaysLearner];
        out.extend(flags.map(u8::from));
        let replaces = member.wish.replaces().unwrap_or_default();
        for number in [member.matched, member.lag, member.silent_ms, replaces] {
            put_varint(out, number);
        }
    }
    if status.policy.is_some() || status.members.iter().any(|member| !member.zone.is_empty()) {
        for member in &status.members {
            put_bytes(out, member.zone.as_bytes());
            out.push(u8::from(member.is_spare));
        }
        put_policy(out, status.policy.as_ref());
    }
}

fn read_status(reader: &mut WireReader) -> Result<Status, DecodeError> {
    let mut status = Status {
        id: reader.text()?,
        addr: reader.text()?,
        cluster: reader.text()?,
        ..Status::default()
    };
    let role = usize::try_from(reader.varint()?).map_err(|_| DecodeError::Range)?;
    status.role = *ROLES.get(role).ok_or(DecodeError::Range)?;
    for field in [
        &mut status.node,
        &mut status.group,
        &mut status.term,
        &mut status.leader,
        &mut status.commit,
        &mut status.applied,
        &mut status.log_first,
        &mut status.log_last,
        &mut status.stamp_ms,
        &mut status.format,
    ] {
        *field = reader.varint()?;
    }
    for _ in 0..reader.count(11)? {
        let mut member = MemberStatus {
            node: reader.varint()?,
            id: reader.text()?,
            addr: reader.text()?,
            peer_addr: reader.text()?,
            voter: reader.bool()?,
            leader: reader.bool()?,
            // This field is not transmitted, because each node computes it for its own clients.
            is_catching_up: false,
            alive: reader.bool()?,
            wish: if reader.bool()? { Wish::StaysLearner } else { Wish::Vote },
            matched: reader.varint()?,
            lag: reader.varint()?,
            silent_ms: reader.varint()?,
            ..MemberStatus::default()
        };
        let replaces = reader.varint()?;
        if replaces != 0 {
            member.wish = Wish::Replaces(replaces);
        }
        status.members.push(member);
    }
    if reader.left() > 0 {
        for member in &mut status.members {
            member.zone = reader.text()?;
            member.is_spare = reader.bool()?;
        }
        status.policy = read_policy(reader)?;
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_round_trips() {
        let member = MemberStatus {
            node: 2,
            id: "n2".to_owned(),
            addr: "h:1".to_owned(),
            peer_addr: "h:2".to_owned(),
            voter: true,
            leader: false,
            is_catching_up: false,
            matched: 900,
            lag: 4,
            alive: true,
            silent_ms: 12_000,
            wish: Wish::Replaces(1),
            zone: "a".to_owned(),
            is_spare: true,
        };
        let status = Status {
            id: "n1".to_owned(),
            role: Role::Leader,
            term: 300,
            members: vec![member],
            policy: Some(quorate_api::MemberPolicy::default()),
            ..Status::default()
        };
        let outcome = Ok(AdminReply::Status(Box::new(status)));
        assert_eq!(decode_outcome(encode_outcome(&outcome)), outcome);
    }

    #[test]
    fn requests_and_failures_round_trip() {
        for request in [
            AdminRequest::Leave { member: "n3".to_owned(), quorum_check: QuorumCheck::Force },
            AdminRequest::Promote { member: "n3".to_owned() },
            AdminRequest::Demote {
                member: "n3".to_owned(),
                quorum_check: QuorumCheck::KeepMajority,
            },
            AdminRequest::Transfer { to: None },
            AdminRequest::Transfer { to: Some("n2".to_owned()) },
            AdminRequest::ClusterStatus,
            AdminRequest::KillScript,
            AdminRequest::SetPolicy(None),
            AdminRequest::CheckFirstSplit { is_forced: true },
            AdminRequest::SetLayout(Bytes::from_static(b"layout")),
            AdminRequest::SetPolicy(Some(quorate_api::MemberPolicy::default())),
        ] {
            assert_eq!(decode_request(encode_request(&request)), Some(request));
        }
        let outcome: AdminResult = Err(Error::not_applied("busy"));
        assert_eq!(decode_outcome(encode_outcome(&outcome)), outcome);
        assert!(matches!(decode_outcome(Bytes::new()), Err(Error::Unknown { .. })));
    }
}
