//! Tests the order in which a session's commands are executed, held and answered.

use super::*;
use quorate_api::Reply;
use quorate_api::limits::BUFFER_POOL_BYTES_MIN;
use std::task::Waker;

const READ: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);
const WIDE: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Wide);
const ALONE: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Alone);

fn answers(shared_session: &SharedSession) -> Vec<Reply> {
    let mut cx = Context::from_waker(Waker::noop());
    let mut out = Vec::new();
    while let Poll::Ready(answer) = shared_session.poll_answer(&mut cx) {
        out.push(answer.unwrap());
    }
    out
}

fn go(shared_session: &SharedSession, kind: CommandKind) -> ReplyHandle {
    let StartDecision::Go(reply_handle) = shared_session.enter(kind) else { panic!("held") };
    reply_handle
}

fn hold(shared_session: &SharedSession, kind: CommandKind) {
    let StartDecision::Hold(number) = shared_session.enter(kind) else { panic!("not held") };
    let demand = WriteDemand::default();
    shared_session.hold(QueuedCommand {
        number,
        kind,
        part: number.to_le_bytes().to_vec(),
        demand,
    });
}

#[test]
fn answers_come_in_the_order_of_submission_whatever_finishes_first() {
    let shared_session = SharedSession::default();
    let (first, second) =
        (go(&shared_session, CommandKind::Write), go(&shared_session, CommandKind::Write));
    assert!(second.answer(Ok(Reply::Int(2)), 7).is_none());
    assert_eq!(answers(&shared_session), []);
    assert!(first.answer(Ok(Reply::Int(1)), 6).is_none());
    assert_eq!(answers(&shared_session), [Reply::Int(1), Reply::Int(2)]);
    assert_eq!((shared_session.outstanding(), shared_session.seen()), (0, 7));
}

#[test]
fn later_writes_wait_for_a_write_that_runs_alone() {
    let shared_session = SharedSession::default();
    let (first, second) =
        (go(&shared_session, CommandKind::Write), go(&shared_session, CommandKind::Write));
    let mut renewal = Vec::new();
    let call = quorate_api::OwnedCall::new(["VKV.LEASE", "KEEPALIVE", "1"]).unwrap();
    crate::encoding::entry::put_command(&mut renewal, &call.as_call());
    assert!(!first.is_lone_renewal(&renewal) && !second.is_lone_renewal(&renewal));
    assert!(first.answer(Ok(Reply::Int(1)), 1).is_none());
    assert!(second.is_lone_renewal(&renewal));
    second.run_alone();
    hold(&shared_session, CommandKind::Write);
    assert!(second.answer(Ok(Reply::Int(2)), 2).is_some());
    assert!(shared_session.release(false, &WideReadCounter::default()).is_some());
}

#[test]
fn a_waiter_that_is_forgotten_says_that_the_outcome_is_unknown() {
    let shared_session = SharedSession::default();
    drop(go(&shared_session, CommandKind::Write));
    let answer = shared_session.poll_answer(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(answer, Poll::Ready(Err(Error::Unknown { .. }))));
}

#[test]
fn commands_queued_behind_a_dropped_reply_handle_also_get_replies() {
    let shared_session = SharedSession::default();
    let write = go(&shared_session, CommandKind::Write);
    hold(&shared_session, READ);
    drop(write);
    let mut cx = Context::from_waker(Waker::noop());
    for _ in 0..2 {
        assert!(matches!(shared_session.poll_answer(&mut cx), Poll::Ready(Err(_))));
    }
    assert_eq!(shared_session.outstanding(), 0);
}

#[test]
fn uncollected_replies_that_own_their_memory_are_bounded() {
    let pool = Pool::with_limit(BUFFER_POOL_BYTES_MIN);
    let pipelines = [(); 2].map(|()| SharedSession::weighing(pool.clone(), ReplyOwnership::All));
    // The replies share one value, so that the test itself uses little memory.
    let value = bytes::Bytes::from(vec![0; pool.ceiling() * 2 / 5]);
    let reply = || {
        let pair = (Reply::bulk(b"field"), Reply::Bulk(value.clone()));
        Ok(Reply::Array(vec![Reply::Map(vec![pair])]))
    };
    let read = |at: usize| drop(go(&pipelines[at], READ).answer(reply(), 1));
    (0..3).for_each(|_| read(0));
    read(1);
    let mut cx = Context::from_waker(Waker::noop());
    let refused = pipelines[1].poll_answer(&mut cx);
    assert!(matches!(refused, Poll::Ready(Err(Error::Overloaded { .. }))), "{refused:?}");
    // A write's reply is never dropped, because the write took effect. Small replies are not
    // charged.
    drop(go(&pipelines[1], CommandKind::Write).answer(reply(), 1));
    drop(go(&pipelines[1], READ).answer(Ok(Reply::bulk(b"v")), 1));
    assert_eq!(answers(&pipelines[1]).len(), 2);
    // A reply releases its memory when it is collected, or when its connection closes.
    assert!(pipelines[0].poll_answer(&mut cx).is_ready());
    read(1);
    assert_eq!(answers(&pipelines[1]).len(), 1);
    drop(pipelines);
    assert_eq!(pool.used(), 0);
}

#[test]
fn an_uncollected_large_reply_delays_only_the_later_reads_of_its_session() {
    let shared_session = SharedSession::weighing(Pool::default(), ReplyOwnership::Remade);
    let reads = [(); 4].map(|()| go(&shared_session, READ));
    let [first, second, third, last] = reads;
    let list = Ok(Reply::Array(vec![Reply::Nil; WEIGHED_BYTES_MIN]));
    // The client can't collect this reply before the first, which must therefore not wait for it.
    drop(second.answer(list, 1));
    assert!(!first.is_behind() && third.is_behind());
    drop((first.answer(Ok(Reply::Nil), 1), third.answer(Ok(Reply::Nil), 1)));
    let mut cx = Context::from_waker(Waker::noop());
    for is_behind in [true, true, false] {
        assert_eq!(last.is_behind(), is_behind);
        assert!(shared_session.poll_answer(&mut cx).is_ready());
    }
}

#[test]
fn a_read_lacks_space_only_for_a_large_reply_that_owns_its_memory() {
    let pool = Pool::with_limit(BUFFER_POOL_BYTES_MIN);
    let _others = pool.account().charge(2 * pool.limit());
    let read = go(&SharedSession::weighing(pool.clone(), ReplyOwnership::Remade), READ);
    let copy = |bytes| Reply::Bulk(vec![0; bytes].into());
    let stored = copy(pool.limit());
    assert!(read.lacks_space_for(&stored) && read.is_behind());
    let shared = stored.clone();
    assert!(!read.lacks_space_for(&shared) && !read.lacks_space_for(&stored));
    assert!(!read.lacks_space_for(&copy(2 << 20)));
}

#[test]
fn answers_between_writes_that_make_a_value_anew_are_bounded_in_memory_too() {
    let pool = Pool::with_limit(BUFFER_POOL_BYTES_MIN);
    let shared_session = SharedSession::weighing(pool.clone(), ReplyOwnership::Remade);
    let stored = bytes::Bytes::from(vec![0; pool.ceiling() * 2 / 5]);
    let value = || Ok(Reply::Bulk(stored.clone()));
    drop(go(&shared_session, READ).answer(value(), 1));
    assert_eq!(pool.used(), 0, "the engine has it, too");
    shared_session.remakes();
    let pairs: Vec<_> =
        (0..4).map(|_| (go(&shared_session, CommandKind::Write), place(&shared_session))).collect();
    for (write, read) in pairs {
        drop(write.answer(Ok(Reply::Int(1)), 2));
        drop(read.answer(value(), 2));
    }
    let mut cx = Context::from_waker(Waker::noop());
    let refused = std::iter::from_fn(|| match shared_session.poll_answer(&mut cx) {
        Poll::Ready(answer) => Some(answer.is_err()),
        Poll::Pending => None,
    });
    assert_eq!(refused.filter(|refused| *refused).count(), 1);
    drop(go(&shared_session, READ).answer(value(), 3));
    assert_eq!(pool.used(), 0, "those writes are over");
}

#[test]
fn a_read_waits_for_earlier_writes_and_delays_later_commands() {
    let shared_session = SharedSession::default();
    let write = go(&shared_session, CommandKind::Write);
    hold(&shared_session, READ);
    hold(&shared_session, CommandKind::Write);
    assert!(shared_session.release(false, &WideReadCounter::default()).is_none());
    let shared_session = write.answer(Ok(Reply::Ok), 1).unwrap();
    let (read, _) = shared_session.release(false, &WideReadCounter::default()).unwrap();
    assert_eq!(read.kind(), READ);
    assert!(
        shared_session.release(false, &WideReadCounter::default()).is_none(),
        "the write behind it waits for the read"
    );
    let shared_session = read.answer(Ok(Reply::Nil), 1).unwrap();
    let (write, _) = shared_session.release(false, &WideReadCounter::default()).unwrap();
    assert!(write.kind().is_write());
    assert!(write.answer(Ok(Reply::Ok), 2).is_none());
    assert_eq!(answers(&shared_session), [Reply::Ok, Reply::Nil, Reply::Ok]);
}

/// Holds a read, and immediately places it between writes, as an unsent write batch allows.
fn place(shared_session: &SharedSession) -> ReplyHandle {
    hold(shared_session, READ);
    shared_session.release(true, &WideReadCounter::default()).unwrap().0
}

#[test]
fn all_sessions_of_a_node_together_place_a_limited_number_of_wide_reads() {
    let (views, [one, other]) = (WideReadCounter::default(), <[SharedSession; 2]>::default());
    let place_wide = |shared_session: &SharedSession| {
        hold(shared_session, WIDE);
        shared_session.release(true, &views).map(|(reply_handle, _)| reply_handle)
    };
    let _writes = [&one, &other].map(|shared_session| go(shared_session, CommandKind::Write));
    let mut placed: Vec<_> = (0..VIEWS_MAX).map(|_| place_wide(&one).unwrap()).collect();
    assert!(placed.iter().all(ReplyHandle::is_placed));
    assert!(place_wide(&other).is_none());
    placed.pop().unwrap().answer(Ok(Reply::Nil), 1);
    assert!(other.release(true, &views).unwrap().0.is_placed(), "an answered one makes space");
}

#[test]
fn a_read_behind_an_unsent_write_joins_its_batch_and_delays_no_command() {
    let shared_session = SharedSession::default();
    let first = go(&shared_session, CommandKind::Write);
    let read = place(&shared_session);
    let second = go(&shared_session, CommandKind::Write);
    assert!(read.is_placed() && !first.is_placed());
    hold(&shared_session, ALONE);
    assert!(
        shared_session.release(true, &WideReadCounter::default()).is_none(),
        "this one runs a script"
    );
    hold(&shared_session, READ);
    assert!(
        shared_session.release(true, &WideReadCounter::default()).is_none(),
        "nobody goes before what is held"
    );
    for (reply_handle, reply) in [(first, Reply::Ok), (read, Reply::Nil)] {
        assert!(reply_handle.answer(Ok(reply), 1).is_none());
    }
    let shared_session = second.answer(Ok(Reply::Ok), 1).unwrap();
    assert_eq!(answers(&shared_session), [Reply::Ok, Reply::Nil, Reply::Ok]);
    let released = [
        shared_session.release(true, &WideReadCounter::default()).unwrap().0,
        shared_session.release(true, &WideReadCounter::default()).unwrap().0,
    ];
    assert!(
        released.iter().all(|read| !read.is_placed()),
        "with nothing to go with, each goes by itself"
    );
}

#[test]
fn a_write_takes_along_the_reads_that_wait_for_what_has_left() {
    let shared_session = SharedSession::default();
    let gone = go(&shared_session, CommandKind::Write);
    for kind in [READ, READ, CommandKind::Write] {
        assert!(shared_session.release_with_reads(&WideReadCounter::default()).is_none());
        hold(&shared_session, kind);
    }
    let (reads, write) = shared_session.release_with_reads(&WideReadCounter::default()).unwrap();
    assert_eq!(reads.iter().map(|(_, part)| part[0]).collect::<Vec<_>>(), [1, 2]);
    assert!(reads.iter().all(|(read, _)| read.is_placed()) && write.0.kind().is_write());
    // Nothing is held any more.
    drop((reads, write, gone, go(&shared_session, CommandKind::Write)));
    let writes: Vec<_> = (0..2).map(|_| go(&shared_session, CommandKind::Write)).collect();
    for kind in [READ, ALONE, CommandKind::Write] {
        hold(&shared_session, kind);
    }
    assert!(
        shared_session.release_with_reads(&WideReadCounter::default()).is_none(),
        "one of them can't be placed"
    );
    drop(writes);
}

#[test]
fn a_write_does_not_overtake_a_read_that_runs_outside_a_batch() {
    let shared_session = SharedSession::default();
    let read = go(&shared_session, READ);
    hold(&shared_session, CommandKind::Write);
    assert!(shared_session.release_with_reads(&WideReadCounter::default()).is_none());
    assert!(shared_session.release(true, &WideReadCounter::default()).is_none());
    drop(read);
}

#[test]
fn reads_behind_one_that_is_executed_again_are_executed_again() {
    let shared_session = SharedSession::default();
    let [before, cold, hot, other_cold, last] = [(); 5].map(|()| go(&shared_session, READ));
    [&before, &cold, &other_cold].into_iter().for_each(ReplyHandle::leave_for_lane);
    hot.keep_part(7, b"hot");
    assert!(hot.answer(Ok(Reply::Int(-1)), 1).is_none());

    let mut retracted = cold.park(40);
    let hot = retracted.pop().unwrap();
    assert_eq!((hot.now_ms, &hot.part[..], retracted.len()), (7, &b"hot"[..], 0));
    assert!(hot.reply_handle.park(40).is_empty());
    assert_eq!([&before, &cold, &last].map(ReplyHandle::must_wait), [None, None, Some(40)]);
    for (number, reply_handle) in (0..).zip([before, cold, hot.reply_handle]) {
        assert_eq!(reply_handle.must_wait(), None);
        assert!(reply_handle.answer(Ok(Reply::Int(number)), 2).is_none());
    }
    assert_eq!(answers(&shared_session), [0, 1, 2].map(Reply::Int));

    assert_eq!(other_cold.must_wait(), Some(0), "its result is from the older state");
    assert!(other_cold.park(0).is_empty());
    assert_eq!([&other_cold, &last].map(ReplyHandle::must_wait), [None, Some(0)]);
}

#[test]
fn a_script_is_unmeasured_until_one_of_its_calls_has_completed() {
    let shared_session = SharedSession::default();
    shared_session.set_window(Rc::default());
    let call = quorate_api::OwnedCall::new(["EVAL", "return 1", "0"]).unwrap();
    let demand = WriteDemand::of_command(call.spec, call.args.as_args());
    let lost = Err(Error::unknown("no leader"));
    for (is_unmeasured, answer) in [(true, lost), (true, Ok(Reply::Ok)), (false, Ok(Reply::Ok))] {
        let StartDecision::Go(reply_handle) = shared_session.enter_with(CommandKind::Write, demand)
        else {
            panic!()
        };
        assert_eq!(reply_handle.is_unmeasured(), is_unmeasured);
        drop(reply_handle.answer(answer, 1));
    }
}

#[test]
fn no_write_starts_while_the_client_has_not_collected_large_replies() {
    let shared_session = SharedSession::weighing(Pool::default(), ReplyOwnership::Remade);
    shared_session.set_window(Rc::default());
    let large = Reply::Bulk(vec![0; quorate_api::limits::PIPELINE_BYTES_MAX].into());
    drop(go(&shared_session, CommandKind::Write).answer(Ok(large), 1));
    hold(&shared_session, CommandKind::Write);
    assert!(shared_session.join_queue(&WideReadCounter::default()).is_none());
    assert!(shared_session.release(false, &WideReadCounter::default()).is_none());
    assert_eq!(answers(&shared_session).len(), 1);
    assert!(shared_session.release(false, &WideReadCounter::default()).is_some());
}
