//! Tests the parsing of a node's status report, and provides a sample report for the tests of other
//! commands.

use quorate_client::report::{Member, Report};

/// The report of a leader in a cluster of three.
pub(crate) const TEXT: &str = "# Raft\r\n\
    node_id:n1\r\n\
    node:1\r\n\
    addr:127.0.0.1:7400\r\n\
    cluster_id:ab\r\n\
    group:1\r\n\
    raft_role:leader\r\n\
    term:4\r\n\
    leader:1\r\n\
    leader_addr:127.0.0.1:7400\r\n\
    read_only:\r\n\
    stopped:\r\n\
    num_members:3\r\n\
    member0:node=1,id=n1,addr=127.0.0.1:7400,voter=1,leader=1,matched=90,lag=0,alive=1\r\n\
    member1:node=2,id=n2,addr=127.0.0.1:7401,voter=1,leader=0,matched=88,lag=2,alive=1\r\n\
    member2:node=3,id=n3,addr=127.0.0.1:7402,voter=0,leader=0,matched=0,lag=0,alive=0,new=1\r\n\
    ";

#[test]
fn a_status_report_is_parsed_into_node_term_leader_and_members() {
    let report = Report::parse(TEXT).unwrap();
    assert_eq!((report.id.as_str(), report.node, report.term), ("n1", 1, 4));
    assert!(report.is_leaders());
    assert_eq!(report.leading().unwrap().addr, "127.0.0.1:7400");
    let lagging = Member {
        node: 2,
        id: "n2".to_owned(),
        addr: "127.0.0.1:7401".to_owned(),
        voter: true,
        leader: false,
        matched: 88,
        lag: 2,
        alive: true,
        silent_ms: 0,
        ..Member::default()
    };
    assert_eq!(report.members[1], lagging);
    assert!(!report.members[2].voter && !report.members[2].alive);
}

#[test]
fn info_output_that_is_not_a_valid_quorate_report_is_rejected() {
    assert_eq!(Report::parse(""), None);
    assert_eq!(Report::parse("# Server\r\nredis_version:7.2.4\r\n"), None);
    assert_eq!(Report::parse("raft_role:leader\r\nterm:x\r\n"), None);
}
