//! Types of the library that programs may match without a wildcard, or build field by field: one
//! more variant or field would break them. Where this file no longer compiles, the library has to
//! grow in another way (docs/use/library.md, "API stability"). There is nothing to run.

#![expect(
    clippy::needless_pass_by_value,
    reason = "what is matched is all that this file is about"
)]

use quorate::address::Address;
use quorate::api::status::{Role, Wish};
use quorate::recover::{RecoverError, Step};
use quorate::tls::Plain;
use quorate::{
    Consistency, End, Entrance, Entry, Expected, Formats, IdentityError, Listen, Pace, Protocol,
    Reply, Revision, ServeError, ServerConfig, StartError, Swap,
};

/// Used, and never called.
const _: () = {
    let _ = (settings, answers, errors, states, records, ports);
};

fn settings(
    consistency: Consistency,
    entrance: Entrance,
    protocol: Protocol,
    config: ServerConfig,
) {
    match consistency {
        Consistency::Configured | Consistency::Linearizable | Consistency::Lease => {}
        Consistency::Stale { max_staleness: _ } => {}
    }
    match entrance {
        Entrance::Wait | Entrance::Bootstrap | Entrance::Join(_) | Entrance::Expect(_) => {}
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

fn records(entry: Entry) -> (Address, Listen, Pace, Formats) {
    let Entry { value: _, revision: Revision(_), expires_at: _ } = entry;
    let Pace { tick, election_ticks, heartbeat_ticks } = Pace::default();
    (
        Address { host: String::new(), port: 1 },
        Listen { addr: String::new(), protocols: Vec::new() },
        Pace { tick, election_ticks, heartbeat_ticks },
        Formats { lowest: 1, highest: 1 },
    )
}
