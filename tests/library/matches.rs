//! Lists the library's types that applications may match without a wildcard, or build field by
//! field. Adding a variant or field would break those applications. If a change makes this file
//! fail to compile, extend the library in another way (docs/use/library.md, "API stability"). The
//! code only has to compile.

#![expect(
    clippy::needless_pass_by_value,
    reason = "what is matched is all that this file is about"
)]

use quorate::recover::{RecoverError, Step};
use quorate::tls::Plain;
use quorate::versioned::{
    Compare, CompareOp, CompareTarget, EventKind, Op, OpResponse, Refusal, SortOrder, SortTarget,
};
use quorate::{
    Consistency, End, Entry, Expected, IdentityError, JoinMode, Listen, Pace, Protocol, Reply,
    Revision, Role, ServeError, ServerConfig, StartError, Swap, Wish,
};

/// Refers to the functions so that they count as used. They are never called.
const _: () = {
    let _ = (settings, answers, errors, states, records, ports, requests, refusals);
};

fn settings(
    consistency: Consistency,
    entrance: JoinMode,
    protocol: Protocol,
    config: ServerConfig,
) {
    match consistency {
        Consistency::Configured | Consistency::Linearizable | Consistency::Lease => {}
        Consistency::Stale { max_staleness: _ } => {}
    }
    match entrance {
        JoinMode::Wait | JoinMode::Bootstrap | JoinMode::Join(_) | JoinMode::Expect(_) => {}
    }
    match protocol {
        Protocol::Resp | Protocol::Http | Protocol::Peer => {}
    }
    let ServerConfig { node: _, listeners: _, password: _, connections_max: _, http_hosts: _ } =
        config;
}

fn ports(plain: Plain) {
    match plain {
        Plain::Refused | Plain::Allowed => {}
    }
}

fn answers(expected: Expected, swap: Swap, reply: Reply) {
    match expected {
        Expected::Absent | Expected::Present | Expected::Value(_) | Expected::Revision(_) => {}
    }
    match swap {
        Swap::Done(_) | Swap::Differs { current: _ } => {}
    }
    match reply {
        Reply::Ok | Reply::Nil | Reply::NilArray | Reply::Simple(_) | Reply::Error(_) => {}
        Reply::Int(_) | Reply::Bulk(_) | Reply::Array(_) | Reply::Map(_) | Reply::Set(_) => {}
        Reply::Double(_) | Reply::Bool(_) | Reply::Verbatim(..) => {}
    }
}

fn errors(serve: ServeError, recover: RecoverError) {
    let start = match serve {
        ServeError::Listen { addr: _, source: _ } => return,
        ServeError::Node(error) => error,
    };
    let of_start = match start {
        StartError::Identity(error) => Some(error),
        StartError::Log(_) | StartError::Snapshot(_) | StartError::AloneWithDamage(_) => None,
        StartError::Format(_) | StartError::Usage(_) | StartError::Io(_) => None,
    };
    let of_recovery = match recover {
        RecoverError::Identity(error) => Some(error),
        RecoverError::NoMember(_) | RecoverError::Unusable(_) | RecoverError::Io(_) => None,
    };
    match of_start.or(of_recovery) {
        Some(IdentityError::Io { .. } | IdentityError::Locked { .. }) | None => {}
        Some(IdentityError::File { .. } | IdentityError::Foreign { .. }) => {}
        Some(IdentityError::Newer { .. } | IdentityError::Damaged { .. }) => {}
        Some(IdentityError::OtherEngine { .. } | IdentityError::OtherName { .. }) => {}
        Some(IdentityError::Removed { .. }) => {}
    }
}

fn states(end: End, role: Role, wish: Wish, step: Step) {
    match end {
        End::ShutDown | End::Stopped(_) => {}
    }
    match role {
        Role::Leader | Role::Follower | Role::Candidate => {}
        Role::Waiting | Role::Learner | Role::Stopped => {}
    }
    match wish {
        Wish::Vote | Wish::StaysLearner | Wish::Replaces(_) => {}
    }
    match step {
        Step::Load { bytes: _, of: _ } | Step::Replay { entries: _, of: _ } => {}
        Step::Check { records: _ } | Step::Write { bytes: _ } => {}
    }
}

fn records(entry: Entry) -> (Listen, Pace) {
    let Entry { value: _, revision: Revision(_), expires_at: _ } = entry;
    let Pace { tick, election_ticks, heartbeat_ticks } = Pace::default();
    (
        Listen { addr: String::new(), protocols: Vec::new() },
        Pace { tick, election_ticks, heartbeat_ticks },
    )
}

fn requests(order: SortOrder, sorted: SortTarget, compare: &Compare, op: &Op, done: &OpResponse) {
    let (SortOrder::None | SortOrder::Ascend | SortOrder::Descend) = order;
    match sorted {
        SortTarget::Key | SortTarget::Version | SortTarget::Value => {}
        SortTarget::Create | SortTarget::Mod => {}
    }
    let (CompareOp::Equal | CompareOp::Greater | CompareOp::Less | CompareOp::NotEqual) =
        compare.op;
    match compare.target {
        CompareTarget::Version(_) | CompareTarget::Create(_) | CompareTarget::Mod(_) => {}
        CompareTarget::Value(_) | CompareTarget::Lease(_) => {}
    }
    let (Op::Range(_) | Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_)) = op;
    match done {
        OpResponse::Range(_) | OpResponse::Put(_) => {}
        OpResponse::DeleteRange(_) | OpResponse::Txn(_) => {}
    }
}

fn refusals(refusal: &Refusal, kind: EventKind) {
    let (EventKind::Put | EventKind::Delete) = kind;
    match refusal {
        Refusal::EmptyKey | Refusal::KeyTooLarge | Refusal::KeyNotFound => {}
        Refusal::ValueProvided | Refusal::LeaseProvided | Refusal::TooManyOps => {}
        Refusal::DuplicateKey | Refusal::Compacted { revision: _ } | Refusal::FutureRevision => {}
        Refusal::LeaseNotFound | Refusal::LeaseExists | Refusal::LeaseTtlTooLarge => {}
        Refusal::NotEmpty | Refusal::Importing | Refusal::NotImporting => {}
        Refusal::NoSpace(_) | Refusal::PermissionDenied(_) => {}
        Refusal::Other(_) | Refusal::UnexpectedReply => {}
    }
}
