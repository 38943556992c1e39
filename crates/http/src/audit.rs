//! Converts administrative requests into audit log records.

use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::growth::Order;
use quorate_api::prefix::Prefix;
use quorate_api::{AdminReply, AdminRequest, Error, Place, QuorumCheck, size};

/// Returns the audit record for a request, or `None` if it changes nothing and reveals no data.
pub(crate) fn record(request: &AdminRequest) -> Option<Record> {
    let change =
        |action, member: Option<&String>| Record::new(Category::Members, action).on(member);
    let forced = |record: Record, quorum_check| match quorum_check {
        QuorumCheck::Force => record.with("forced"),
        QuorumCheck::KeepMajority => record,
    };
    Some(match request {
        AdminRequest::Join { id, addr, place } => change("join", id.as_ref()).with(match place {
            Place::AsItWishes => format!("at {addr}"),
            Place::Learner => format!("at {addr}, as a learner"),
            Place::Of(old) => format!("at {addr}, in place of {old}"),
        }),
        AdminRequest::Leave { member, quorum_check } => {
            forced(change("leave", Some(member)), *quorum_check)
        }
        AdminRequest::Promote { member } => change("promote", Some(member)),
        AdminRequest::Demote { member, quorum_check } => {
            forced(change("demote", Some(member)), *quorum_check)
        }
        AdminRequest::Transfer { to } => change("transfer", to.as_ref()),
        AdminRequest::SetPolicy(Some(policy)) => change("policy", None).with(policy.to_string()),
        AdminRequest::SetPolicy(None) => change("policy", None).with("removed"),
        AdminRequest::SetLayout(_) => change("shards", None),
        AdminRequest::Balance { dry_run: false } => change("shards", None).with("balance"),
        AdminRequest::Shards(Order::Quota { prefixes, bytes }) => {
            let record = change("quota", None).on(prefixes.iter().map(Prefix::to_string));
            record.with(bytes.map_or_else(|| "removed".to_owned(), size::show))
        }
        AdminRequest::Shards(order) => change("shards", None).with(match order {
            Order::Grow { shards, is_forced: false } => format!("grow to {shards}"),
            Order::Grow { shards, is_forced: true } => format!("grow to {shards}, forced"),
            Order::Split(slots) => format!("split {slots}"),
            Order::Cancel => "cancel".to_owned(),
            Order::Adopt => "adopt".to_owned(),
            Order::Namespace { prefixes, shards, is_forced, is_dry_run: false } => {
                let forced = if *is_forced { ", forced" } else { "" };
                format!("grow {} to {shards}{forced}", Prefix::describe_all(prefixes))
            }
            Order::Show
            | Order::Quota { .. }
            | Order::CheckGrow { .. }
            | Order::CheckSplit(_)
            | Order::Namespace { is_dry_run: true, .. } => return None,
        }),
        AdminRequest::ReadLog { index } => {
            Record::new(Category::Backup, "read-log").on([index.to_string()])
        }
        AdminRequest::ListLog { before, limit } => {
            Record::new(Category::Backup, "read-log").with(match *before {
                u64::MAX => format!("the newest {limit}"),
                before => format!("{limit} before {before}"),
            })
        }
        &AdminRequest::ListShardLog { shard, before, limit } => {
            record(&AdminRequest::ListLog { before, limit })?.on([format!("shard {shard}")])
        }
        AdminRequest::Wait { .. }
        | AdminRequest::KillScript
        | AdminRequest::ClusterStatus
        | AdminRequest::CheckFirstSplit { .. }
        | AdminRequest::Balance { dry_run: true }
        | AdminRequest::Events { .. } => return None,
    })
}

/// Converts the result of an administrative request to its audit outcome.
pub(crate) fn outcome(answer: &Result<AdminReply, Error>) -> Outcome {
    match answer {
        Ok(AdminReply::Refused(_)) => Outcome::Failed,
        Ok(_) => Outcome::Ok,
        Err(error) => Outcome::of_error(error),
    }
}
