//! Authorizes each HTTP request by checking the user's permissions for the equivalent Redis
//! commands and keys.
//!
//! Handlers reach the node only through the [`Client`](crate::client::Client), which runs these
//! checks. No route can therefore skip authorization, and HTTP needs no separate permission model.

use quorate_api::acl::StoredUser;
use quorate_api::audit::{Category, Record};
use quorate_api::growth::Order;
use quorate_api::{AdminRequest, Args, CommandId, Kind, OwnedArgs, command};

use crate::audit;
use crate::error::{Problem, ProblemKind};

/// A failed permission check.
pub(crate) struct Denial {
    /// The error for the client.
    pub(crate) problem: Problem,
    /// The record for the audit log.
    pub(crate) record: Record,
}

/// The result of a check.
pub(crate) type Verdict = Result<(), Box<Denial>>;

/// Checks that `known` may execute `args`. This front-end's internal commands are checked as the
/// equivalent Redis commands.
pub(crate) fn check(known: &StoredUser, id: CommandId, args: Args<'_>) -> Verdict {
    // Omit the value, which the check does not need, and which may be large.
    match id {
        CommandId::KvGet => check_as(known, CommandId::Get, &[args.at(1)]),
        CommandId::KvPut => check_as(known, CommandId::Set, &[args.at(1), b""]),
        CommandId::KvDelete => check_as(known, CommandId::Del, &[args.at(1)]),
        CommandId::KvDescribe => check_as(known, CommandId::Type, &[args.at(1)]),
        CommandId::KvList => check_as(known, CommandId::Scan, &[b"0"]),
        CommandId::CacheList => check_as(known, CommandId::Config, &[b"GET", b"caches"]),
        CommandId::CacheAdd | CommandId::CacheRemove => {
            check_as(known, CommandId::Config, &[b"SET", b"caches", b""])
        }
        CommandId::Revisions => {
            check_as(known, CommandId::Watch, &args.iter_from(1).collect::<Vec<_>>())
        }
        _ => {
            let spec = command::spec(id);
            known.user.check(spec, args).map_err(|denied| {
                let why = denied.brief(&known.name, spec, args);
                let problem =
                    Problem::new(ProblemKind::Forbidden, format!("Nothing was changed: {why}."));
                Box::new(Denial { problem, record: Record::of_denial(denied, spec, args) })
            })
        }
    }
}

/// Checks that `known` may execute the command `id` with these arguments.
pub(crate) fn check_as(known: &StoredUser, id: CommandId, arguments: &[&[u8]]) -> Verdict {
    let name = [command::spec(id).name.as_bytes()];
    check(known, id, OwnedArgs::new(name.iter().chain(arguments)).as_args())
}

/// Checks that `known` may use the database `db`.
pub(crate) fn check_db(known: &StoredUser, db: u8) -> Verdict {
    if db == 0 { Ok(()) } else { check_as(known, CommandId::Select, &[db.to_string().as_bytes()]) }
}

/// Checks the permission to see the type, revision, expiry and size of a key of type `kind`. The
/// user must be allowed to read the key, and to run the commands that reveal the same data.
pub(crate) fn check_details(known: &StoredUser, kind: &str, key: &[u8]) -> Verdict {
    use CommandId as Id;
    if known.user.is_unrestricted() {
        return Ok(());
    }
    let Some(kind) = Kind::from_name(kind.as_bytes()) else {
        let detail =
            "This node does not support the key's type. Use a node that runs a newer version.";
        return demand(false, "describe", "all rights", detail);
    };
    let commands = [kind.content_command(), kind.length_command(), Id::Type, Id::Pttl];
    commands.into_iter().try_for_each(|id| check_as(known, id, &[key]))
}

/// Checks the permission to see the node's status: `/v1/node`, `/v1/cluster` and `/metrics`.
pub(crate) fn check_look(known: &StoredUser) -> Verdict {
    check_as(known, CommandId::Info, &[])
}

/// Checks the permission to see the names of other users.
pub(crate) fn check_user_names(known: &StoredUser) -> Verdict {
    check_as(known, CommandId::Acl, &[b"USERS"])
        .or_else(|_| check_as(known, CommandId::Acl, &[b"LIST"]))
}

/// Checks an administrator's request.
pub(crate) fn check_request(known: &StoredUser, request: &AdminRequest) -> Verdict {
    match request {
        AdminRequest::ClusterStatus => check_look(known),
        AdminRequest::ReadLog { .. }
        | AdminRequest::ListLog { .. }
        | AdminRequest::ListShardLog { .. } => check_all(known),
        // A user who may change the membership may also see the results.
        AdminRequest::Events { .. } | AdminRequest::Shards(Order::Show) => {
            check_members(known).or_else(|_| check_look(known))
        }
        _ => {
            check_members(known).map_err(|mut denial| {
                // The audit log names the request, not its equivalent Redis command.
                if let Some(Record { action, targets, .. }) = audit::record(request) {
                    (denial.record.action, denial.record.targets) = (action, targets);
                }
                denial
            })
        }
    }
}

fn check_members(known: &StoredUser) -> Verdict {
    check_as(known, CommandId::Config, &[b"SET", b"members", b""])
}

/// Checks the permission to read the Raft log, which contains the commands of all users.
fn check_all(known: &StoredUser) -> Verdict {
    let detail = "The Raft log contains the data of all users, so reading it requires all \
                  permissions (~* &* +@all).";
    demand(known.user.is_unrestricted(), "read-log", "all rights", detail)
}

/// Checks the permission to watch traffic. As with MONITOR, seeing keys requires access to all
/// keys.
pub(crate) fn check_traffic(known: &StoredUser) -> Verdict {
    check_as(known, CommandId::Monitor, &[])?;
    let detail = "A plan names the keys of all users, so it requires the ACL rules +monitor %R~*.";
    demand(known.user.reads_all_keys(), "shard-plan", "monitor on all keys", detail)
}

/// Checks a request for a backup.
pub(crate) fn check_backup(known: &StoredUser) -> Verdict {
    let detail = "A backup contains the data of all users, so it requires the ACL rules +sync \
                  %R~*, or all permissions.";
    demand(known.user.may_back_up(), "backup", "sync on all keys", detail)
}

fn demand(has_right: bool, action: &str, right: &'static str, detail: &'static str) -> Verdict {
    if has_right {
        return Ok(());
    }
    let record = Record::new(Category::Denial, action).with(right);
    Err(Box::new(Denial { problem: Problem::new(ProblemKind::Forbidden, detail), record }))
}
