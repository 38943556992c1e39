//! Compares the table of service states with the manual.

use super::*;

/// The name of each row of the manual's table, and the states that the row describes.
const ROWS: [(&str, &[ServiceState]); 10] = [
    ("Healthy, or the leader's disk is slow", &[ServiceState::Serving]),
    ("Election or leadership transfer", &[ServiceState::Delayed]),
    ("No leader for a second", &[ServiceState::Unavailable(OutageCause::NoLeader)]),
    (
        "Leader unreachable, or no data yet",
        &[
            ServiceState::Unavailable(OutageCause::LeaderUnreachable),
            ServiceState::Unavailable(OutageCause::CatchingUp),
        ],
    ),
    ("The leader or a majority is low on disk space", &[ServiceState::OnlyFreeingSpace]),
    ("The leader's disk is full", &[ServiceState::ReadOnly]),
    ("One voter is down, another is full", &[ServiceState::Unavailable(OutageCause::MajorityFull)]),
    ("This follower's disk is stalled", &[ServiceState::Relaying(DiskFault::Stalled)]),
    ("This follower is low on disk space", &[ServiceState::Relaying(DiskFault::LowOnSpace)]),
    ("This follower's disk is full", &[ServiceState::Relaying(DiskFault::Full)]),
];

fn row(name: &str, state: ServiceState) -> String {
    let classes = [
        CommandClass::Read,
        CommandClass::Renewal,
        CommandClass::FreeingWrite,
        CommandClass::GrowingWrite,
    ];
    let actions = classes.map(|class| match state.action(class) {
        Action::Execute => "runs",
        Action::Relay => "relayed",
        Action::Wait => "waits",
        Action::Reject => "fails",
    });
    let timeout = match state.timeout() {
        TimeoutClass::Election => "0.4 s",
        TimeoutClass::Short => "3 s",
        TimeoutClass::Long => "30 s",
    };
    format!("| {name} | {} | {timeout} |\n", actions.join(" | "))
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the manual is a file of the repository")]
fn guarantees_md_lists_the_action_and_timeout_of_every_service_state() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/start/guarantees.md");
    let page = std::fs::read_to_string(path).unwrap();
    for (name, states) in ROWS {
        for state in states {
            let row = row(name, *state);
            assert!(page.contains(&row), "{path} lacks this row for {state:?}:\n{row}");
        }
    }
}
