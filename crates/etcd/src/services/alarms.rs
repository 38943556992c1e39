//! Implements etcd's NOSPACE alarm. The alarm is active while Quorate reports insufficient memory
//! or disk space, in which case it clears automatically, or after an operator has raised it.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::alarm::{Alarm, AlarmKind, AlarmScope};
use quorate_api::audit::{Category, Record};
use quorate_api::versioned::Refusal;
use quorate_api::{CommandId, Reply};

use super::internal;
use crate::call::Call;
use crate::messages::{AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use crate::status::{Code, Status};
use crate::wire::CallTransport;

/// How long disarming waits for Quorate's own alarm to clear. etcdctl times out after 5 seconds.
const DISARM_TIME: Duration = Duration::from_millis(3500);
const DISARM_PAUSE: Duration = Duration::from_millis(100);

/// Returns true if the memory is full for versioned keys, and not only for Redis keys.
fn is_out_of_memory(status: &quorate_api::Status) -> bool {
    status.is_over_memory() && !status.has_versioned_reserve
}

/// Returns the members that are out of memory or disk space, if that makes this node reject writes.
fn without_space(status: &quorate_api::Status) -> BTreeSet<u64> {
    let is_of_space = |alarm: &&Alarm| {
        let is_of_memory = alarm.kind == AlarmKind::MemoryFull && !status.has_versioned_reserve;
        (is_of_memory || alarm.kind == AlarmKind::DiskFull)
            && alarm.scope != AlarmScope::OtherNodes
            && alarm.is_in_root()
    };
    let names = Vec::from_iter(status.alarms.iter().filter(is_of_space).flat_map(|it| &it.members));
    let members = status.members.iter().filter(|member| names.contains(&&member.id));
    let mut members = BTreeSet::from_iter(members.map(|member| member.node));
    // An alarm is raised shortly after its cause, so also check this node's own state.
    if members.is_empty() && (is_out_of_memory(status) || status.read_only.is_some()) {
        members.insert(status.node);
    }
    members
}

/// Returns the IDs of the members with an alarm. The ID 0 means all members.
pub(super) fn members(status: &quorate_api::Status) -> BTreeSet<u64> {
    without_space(status).into_iter().chain(status.raised_alarms.iter().copied()).collect()
}

pub(super) async fn serve(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let AlarmRequest { action, member_id, alarm } = call.request(wire).await?;
    let status = call.server.api.status();
    let members = match (action, alarm) {
        (AlarmAction::GET, AlarmType::NONE | AlarmType::NOSPACE) => members(&status),
        (AlarmAction::ACTIVATE, AlarmType::NOSPACE) => {
            set(call, member_id, true).await?;
            [member_id].into()
        }
        (AlarmAction::ACTIVATE, AlarmType::CORRUPT) => {
            let text = "only NOSPACE can be raised: there is no CORRUPT alarm, because a node \
                        with corrupt data stops automatically";
            return Err(Status::invalid(text));
        }
        (AlarmAction::DEACTIVATE, AlarmType::NOSPACE) => disarm(call, &status, member_id).await?,
        (AlarmAction::GET | AlarmAction::ACTIVATE | AlarmAction::DEACTIVATE, _) => BTreeSet::new(),
        _ => return Err(Status::invalid("the alarm request specifies an unknown action")),
    };
    let no_space = |member_id| AlarmMember { member_id, alarm: AlarmType::NOSPACE };
    let header = Some(call.server.header(call.server.revision()));
    call.send(wire, &AlarmResponse { header, alarms: members.into_iter().map(no_space).collect() })
}

async fn disarm(
    call: &Call,
    status: &quorate_api::Status,
    member: u64,
) -> Result<BTreeSet<u64>, Status> {
    if status.raised_alarms.contains(&member) {
        return set(call, member, false).await.map(|()| [member].into());
    }
    if !without_space(status).contains(&member) {
        return Ok(BTreeSet::new());
    }
    // The operator has usually just deleted keys, and Quorate's alarm takes some seconds to clear.
    let clock = &call.server.env.clock;
    let (end, mut status) = (clock.now() + DISARM_TIME, call.server.api.status());
    while without_space(&status).contains(&member) && clock.now() < end {
        clock.sleep(DISARM_PAUSE).await;
        status = call.server.api.status();
    }
    let is_still_full = |alarm: &Alarm| alarm.kind == AlarmKind::DiskFull;
    if is_out_of_memory(&status) || status.alarms.iter().any(is_still_full) {
        let text = "the NOSPACE alarm clears automatically when space is available: delete keys \
                    and compact, or raise the memory limit";
        return Err(Status::new(Code::FailedPrecondition, text));
    }
    Ok([member].into())
}

async fn set(call: &Call, member: u64, is_raised: bool) -> Result<(), Status> {
    let (action, word) = if is_raised { ("alarm|raise", b"1") } else { ("alarm|disarm", b"0") };
    let member = member.to_string();
    let command = internal(CommandId::AlarmSet, &[member.as_bytes(), word]);
    let attempt =
        async || Ok(call.server.execute(call.check_admin()?, Some(call.sender()), &command).await);
    let setting = async {
        match call.through_elections(attempt).await?? {
            Reply::Error(error) => Err(Refusal::from(error).into()),
            _ => Ok(()),
        }
    };
    call.administer(Record::new(Category::Settings, action).on([&member]), setting).await
}
