//! Tests that a command which returns to its session is retried only if that keeps the session's
//! order.

use std::task::{Context, Poll, Waker};

use quorate_api::{Answer, Consistency, Error, OwnedCall, Reply};
use quorate_consensus::NodeId;

use super::cluster::Cluster;
use super::world::{ReplicaFixture, ReplicaSetup};
use crate::context::disk_state::DiskState;
use crate::context::session::{
    CommandKind, ReadSizeClass, ReplyHandle, SharedSession, StartDecision,
};
use crate::encoding::entry;

const READ: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);

/// Starts a command in `session`, and returns it as a batch would hold it.
fn start(session: &SharedSession, kind: CommandKind, line: &str) -> (ReplyHandle, Vec<u8>) {
    let StartDecision::Go(reply_handle) = session.enter(kind) else { panic!("{line} is held") };
    let mut part = Vec::new();
    entry::put_command(&mut part, &OwnedCall::new(line.split(' ')).unwrap().as_call());
    (reply_handle, part)
}

fn leader() -> (ReplicaFixture, SharedSession) {
    let mut world = ReplicaFixture::new();
    world.pass_ms(60);
    let session = world.replica.open_session();
    (world, session)
}

fn answers(world: &mut ReplicaFixture, session: &SharedSession) -> Vec<Answer> {
    world.work_off();
    let cx = &mut Context::from_waker(Waker::noop());
    let next = || match session.poll_answer(cx) {
        Poll::Ready(answer) => Some(answer),
        Poll::Pending => None,
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn retried_writes_keep_their_order_even_if_the_later_write_is_rejected_first() {
    let (mut world, session) = leader();
    let [first, second] =
        ["RPUSH l a", "RPUSH l b c"].map(|it| start(&session, CommandKind::Write, it));
    let now = world.replica.now();
    world.replica.local.take_back(vec![second], now);
    assert_eq!(answers(&mut world, &session), [], "the first write is still in flight");
    world.replica.local.take_back(vec![first], now);
    assert_eq!(answers(&mut world, &session), [Ok(Reply::Int(1)), Ok(Reply::Int(3))]);
}

#[test]
fn a_rejected_command_is_retried_unless_a_later_command_may_have_taken_effect() {
    let later_answers = [
        (Ok(Reply::Ok), false),
        (Err(Error::unknown("timed out")), false),
        (Err(Error::not_applied("full")), true),
    ];
    for (kind, line) in [(CommandKind::Write, "INCR n"), (READ, "GET n")] {
        for (later_answer, is_retried) in later_answers.clone() {
            let (mut world, session) = leader();
            let (first, (later, _)) = (start(&session, kind, line), start(&session, kind, line));
            let now = world.replica.now();
            world.replica.local.take_back(vec![first], now);
            assert_eq!(answers(&mut world, &session), [], "the later command is in progress");
            world.replica.local.answer(later, later_answer.clone());
            let first = answers(&mut world, &session).remove(0);
            let is_refused = matches!(first, Err(Error::NotApplied { .. }));
            assert_eq!((first.is_ok(), is_refused), (is_retried, !is_retried), "{later_answer:?}");
        }
    }
}

#[test]
fn a_pipeline_that_has_made_progress_gets_a_new_timeout() {
    let (mut world, session) = leader();
    let writes = ["INCR n", "INCR n"].map(|it| start(&session, CommandKind::Write, it));
    let now = world.replica.now();
    world.replica.local.take_back(writes.into(), now);
    assert!(session.may_proceed(&world.replica.local));
    let [first, second] =
        [(); 2].map(|()| session.release(false, &world.replica.reads.views).unwrap());
    world.replica.local.answer(first.0, Ok(Reply::Ok));
    world.pass_ms(31_000);
    let now = world.replica.now();
    world.replica.local.take_back(vec![second], now);
    assert_eq!(answers(&mut world, &session), [Ok(Reply::Ok), Ok(Reply::Int(1))]);
}

#[test]
fn a_write_whose_client_has_timed_out_is_not_retried() {
    let (mut world, session) = leader();
    let mut write = start(&session, CommandKind::Write, "INCR n");
    world.replica.local.answer(write.0.detach(), Err(Error::unknown("timed out")));
    let (now, applied) = (world.replica.now(), world.replica.applied());
    world.replica.local.take_back(vec![write], now);
    assert_eq!(answers(&mut world, &session), [Err(Error::unknown("timed out"))]);
    assert_eq!(world.replica.applied(), applied);
}

#[test]
fn a_deletion_from_a_rejected_batch_succeeds_although_a_later_batch_is_applied_first() {
    let mut cluster = Cluster::default();
    cluster.start((0..3).map(|_| ReplicaSetup::new(3)).collect());
    cluster.nodes[0].command("SET old 1");
    cluster.settle();
    cluster.nodes[0].replica.set_cluster_limits(
        u64::MAX,
        [2, 3].map(|node| (NodeId(node), DiskState::LowOnSpace)).into(),
    );
    for (client, lines) in [("first", ["SET new 1", "DEL old"]), ("second", ["DEL a", "DEL b"])] {
        cluster.nodes[2].speak_as(client);
        lines.into_iter().for_each(|line| cluster.nodes[2].command(line));
        cluster.nodes[2].turn();
    }
    cluster.pass(100);
    let replies = cluster.shown.lines().filter_map(|line| line.strip_prefix("n3: first < "));
    let replies = Vec::from_iter(replies);
    assert!(matches!(*replies, [set, "1"] if set.contains("disk")), "{}", cluster.shown);
}
