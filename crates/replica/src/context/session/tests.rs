//! Tests the order in which a session's commands are executed, held and answered.

use super::*;
use quorate_api::Reply;
use quorate_api::limits::BUFFER_POOL_BYTES_MIN;
use std::task::Waker;

const READ: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);
const WIDE: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Wide);
const ALONE: CommandKind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Alone);

fn answers(session: &SharedSession) -> Vec<Reply> {
    let mut cx = Context::from_waker(Waker::noop());
    let mut out = Vec::new();
    while let Poll::Ready(answer) = session.poll_answer(&mut cx) {
        out.push(answer.unwrap());
    }
    out
}

fn go(session: &SharedSession, kind: CommandKind) -> ReplyHandle {
    let StartDecision::Go(reply_handle) = session.enter(kind) else { panic!("held") };
    reply_handle
}

fn hold(session: &SharedSession, kind: CommandKind) {
    let StartDecision::Hold(number) = session.enter(kind) else { panic!("not held") };
    let demand = WriteCostEstimate::default();
    session.hold(QueuedCommand { number, kind, part: number.to_le_bytes().to_vec(), demand });
}

#[test]
fn answers_come_in_the_order_of_submission_whatever_finishes_first() {
    let session = SharedSession::default();
    let (first, second) = (go(&session, CommandKind::Write), go(&session, CommandKind::Write));
    assert!(second.answer(Ok(Reply::Int(2)), 7).is_none());
    assert_eq!(answers(&session), []);
    assert!(first.answer(Ok(Reply::Int(1)), 6).is_none());
    assert_eq!(answers(&session), [Reply::Int(1), Reply::Int(2)]);
    assert_eq!((session.outstanding(), session.seen()), (0, 7));
}

#[test]
fn later_writes_of_a_session_wait_for_an_etcd_keepalive_that_runs_alone() {
    let session = SharedSession::default();
    let (first, second) = (go(&session, CommandKind::Write), go(&session, CommandKind::Write));
    let mut renewal = Vec::new();
    let call = quorate_api::OwnedCall::new(["VKV.LEASE", "KEEPALIVE", "1"]).unwrap();
    crate::encoding::entry::put_command(&mut renewal, &call.as_call());
    assert!(!first.is_lone_renewal(&renewal) && !second.is_lone_renewal(&renewal));
    assert!(first.answer(Ok(Reply::Int(1)), 1).is_none());
    assert!(second.is_lone_renewal(&renewal));
    second.run_alone();
    hold(&session, CommandKind::Write);
    assert!(second.answer(Ok(Reply::Int(2)), 2).is_some());
    assert!(session.release(false, &ScanReadCounter::default()).is_some());
}

#[test]
fn dropping_the_reply_handle_of_a_write_reports_an_unknown_outcome() {
    let session = SharedSession::default();
    drop(go(&session, CommandKind::Write));
    let answer = session.poll_answer(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(answer, Poll::Ready(Err(Error::Unknown { .. }))));
}

#[test]
fn commands_queued_behind_a_dropped_reply_handle_also_get_replies() {
    let session = SharedSession::default();
    let write = go(&session, CommandKind::Write);
    hold(&session, READ);
    drop(write);
    let mut cx = Context::from_waker(Waker::noop());
    for _ in 0..2 {
        assert!(matches!(session.poll_answer(&mut cx), Poll::Ready(Err(_))));
    }
    assert_eq!(session.outstanding(), 0);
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
    let session = SharedSession::weighing(Pool::default(), ReplyOwnership::Remade);
    let reads = [(); 4].map(|()| go(&session, READ));
    let [first, second, third, last] = reads;
    let list = Ok(Reply::Array(vec![Reply::Nil; WEIGHED_BYTES_MIN]));
    // The client can't collect the second reply before the first, so the first read must not wait
    // for the second reply's memory.
    drop(second.answer(list, 1));
    assert!(!first.is_behind() && third.is_behind());
    drop((first.answer(Ok(Reply::Nil), 1), third.answer(Ok(Reply::Nil), 1)));
    let mut cx = Context::from_waker(Waker::noop());
    for is_behind in [true, true, false] {
        assert_eq!(last.is_behind(), is_behind);
        assert!(session.poll_answer(&mut cx).is_ready());
    }
}

#[test]
fn a_full_buffer_pool_holds_back_only_large_replies_that_own_their_memory() {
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
fn read_replies_count_against_the_buffer_pool_while_pipelined_writes_copy_the_value() {
    let pool = Pool::with_limit(BUFFER_POOL_BYTES_MIN);
    let session = SharedSession::weighing(pool.clone(), ReplyOwnership::Remade);
    let stored = bytes::Bytes::from(vec![0; pool.ceiling() * 2 / 5]);
    let value = || Ok(Reply::Bulk(stored.clone()));
    drop(go(&session, READ).answer(value(), 1));
    assert_eq!(pool.used(), 0, "the engine has it, too");
    session.remakes();
    let pairs: Vec<_> =
        (0..4).map(|_| (go(&session, CommandKind::Write), place(&session))).collect();
    for (write, read) in pairs {
        drop(write.answer(Ok(Reply::Int(1)), 2));
        drop(read.answer(value(), 2));
    }
    let mut cx = Context::from_waker(Waker::noop());
    let refused = std::iter::from_fn(|| match session.poll_answer(&mut cx) {
        Poll::Ready(answer) => Some(answer.is_err()),
        Poll::Pending => None,
    });
    assert_eq!(refused.filter(|refused| *refused).count(), 1);
    drop(go(&session, READ).answer(value(), 3));
    assert_eq!(pool.used(), 0, "those writes are over");
}

#[test]
fn a_read_waits_for_earlier_writes_and_delays_later_commands() {
    let session = SharedSession::default();
    let write = go(&session, CommandKind::Write);
    hold(&session, READ);
    hold(&session, CommandKind::Write);
    assert!(session.release(false, &ScanReadCounter::default()).is_none());
    let session = write.answer(Ok(Reply::Ok), 1).unwrap();
    let (read, _) = session.release(false, &ScanReadCounter::default()).unwrap();
    assert_eq!(read.kind(), READ);
    assert!(
        session.release(false, &ScanReadCounter::default()).is_none(),
        "the write behind it waits for the read"
    );
    let session = read.answer(Ok(Reply::Nil), 1).unwrap();
    let (write, _) = session.release(false, &ScanReadCounter::default()).unwrap();
    assert!(write.kind().is_write());
    assert!(write.answer(Ok(Reply::Ok), 2).is_none());
    assert_eq!(answers(&session), [Reply::Ok, Reply::Nil, Reply::Ok]);
}

/// Queues a read in the session, and immediately starts it as a read that joins an unsent write
/// batch.
fn place(session: &SharedSession) -> ReplyHandle {
    hold(session, READ);
    session.release(true, &ScanReadCounter::default()).unwrap().0
}

#[test]
fn scan_reads_in_write_batches_are_limited_across_all_sessions_of_a_node() {
    let (views, [one, other]) = (ScanReadCounter::default(), <[SharedSession; 2]>::default());
    let place_wide = |session: &SharedSession| {
        hold(session, WIDE);
        session.release(true, &views).map(|(reply_handle, _)| reply_handle)
    };
    let _writes = [&one, &other].map(|session| go(session, CommandKind::Write));
    let mut placed: Vec<_> = (0..VIEWS_MAX).map(|_| place_wide(&one).unwrap()).collect();
    assert!(placed.iter().all(ReplyHandle::is_placed));
    assert!(place_wide(&other).is_none());
    placed.pop().unwrap().answer(Ok(Reply::Nil), 1);
    assert!(other.release(true, &views).unwrap().0.is_placed(), "an answered one makes space");
}

#[test]
fn a_read_behind_an_unsent_write_joins_its_batch_and_delays_no_command() {
    let session = SharedSession::default();
    let first = go(&session, CommandKind::Write);
    let read = place(&session);
    let second = go(&session, CommandKind::Write);
    assert!(read.is_placed() && !first.is_placed());
    hold(&session, ALONE);
    assert!(session.release(true, &ScanReadCounter::default()).is_none(), "this one runs a script");
    hold(&session, READ);
    assert!(
        session.release(true, &ScanReadCounter::default()).is_none(),
        "nobody goes before what is held"
    );
    for (reply_handle, reply) in [(first, Reply::Ok), (read, Reply::Nil)] {
        assert!(reply_handle.answer(Ok(reply), 1).is_none());
    }
    let session = second.answer(Ok(Reply::Ok), 1).unwrap();
    assert_eq!(answers(&session), [Reply::Ok, Reply::Nil, Reply::Ok]);
    let released = [
        session.release(true, &ScanReadCounter::default()).unwrap().0,
        session.release(true, &ScanReadCounter::default()).unwrap().0,
    ];
    assert!(
        released.iter().all(|read| !read.is_placed()),
        "with nothing to go with, each goes by itself"
    );
}

#[test]
fn reads_held_behind_a_sent_write_join_the_batch_of_the_next_write() {
    let session = SharedSession::default();
    let gone = go(&session, CommandKind::Write);
    for kind in [READ, READ, CommandKind::Write] {
        assert!(session.release_with_reads(&ScanReadCounter::default()).is_none());
        hold(&session, kind);
    }
    let (reads, write) = session.release_with_reads(&ScanReadCounter::default()).unwrap();
    assert_eq!(reads.iter().map(|(_, part)| part[0]).collect::<Vec<_>>(), [1, 2]);
    assert!(reads.iter().all(|(read, _)| read.is_placed()) && write.0.kind().is_write());
    // The session's queue is empty, so a new write starts at once.
    drop((reads, write, gone, go(&session, CommandKind::Write)));
    let writes: Vec<_> = (0..2).map(|_| go(&session, CommandKind::Write)).collect();
    for kind in [READ, ALONE, CommandKind::Write] {
        hold(&session, kind);
    }
    assert!(
        session.release_with_reads(&ScanReadCounter::default()).is_none(),
        "one of them can't be placed"
    );
    drop(writes);
}

#[test]
fn a_write_does_not_overtake_a_read_that_runs_outside_a_batch() {
    let session = SharedSession::default();
    let read = go(&session, READ);
    hold(&session, CommandKind::Write);
    assert!(session.release_with_reads(&ScanReadCounter::default()).is_none());
    assert!(session.release(true, &ScanReadCounter::default()).is_none());
    drop(read);
}

#[test]
fn repeating_a_read_also_repeats_the_later_reads_of_its_session() {
    let session = SharedSession::default();
    let [before, cold, hot, other_cold, last] = [(); 5].map(|()| go(&session, READ));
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
    assert_eq!(answers(&session), [0, 1, 2].map(Reply::Int));

    assert_eq!(other_cold.must_wait(), Some(0), "its result is from the older state");
    assert!(other_cold.park(0).is_empty());
    assert_eq!([&other_cold, &last].map(ReplyHandle::must_wait), [None, Some(0)]);
}

#[test]
fn the_cost_of_a_script_is_unknown_until_one_of_its_calls_has_completed() {
    let session = SharedSession::default();
    session.set_window(Rc::default());
    let call = quorate_api::OwnedCall::new(["EVAL", "return 1", "0"]).unwrap();
    let demand = WriteCostEstimate::of_command(call.spec, call.args.as_args());
    let lost = Err(Error::unknown("no leader"));
    for (is_unmeasured, answer) in [(true, lost), (true, Ok(Reply::Ok)), (false, Ok(Reply::Ok))] {
        let StartDecision::Go(reply_handle) = session.enter_with(CommandKind::Write, demand) else {
            panic!()
        };
        assert_eq!(reply_handle.is_unmeasured(), is_unmeasured);
        drop(reply_handle.answer(answer, 1));
    }
}

#[test]
fn no_write_starts_while_the_client_has_not_collected_large_replies() {
    let session = SharedSession::weighing(Pool::default(), ReplyOwnership::Remade);
    session.set_window(Rc::default());
    let large = Reply::Bulk(vec![0; quorate_api::limits::PIPELINE_BYTES_MAX].into());
    drop(go(&session, CommandKind::Write).answer(Ok(large), 1));
    hold(&session, CommandKind::Write);
    assert!(session.join_queue(&ScanReadCounter::default()).is_none());
    assert!(session.release(false, &ScanReadCounter::default()).is_none());
    assert_eq!(answers(&session).len(), 1);
    assert!(session.release(false, &ScanReadCounter::default()).is_some());
}
