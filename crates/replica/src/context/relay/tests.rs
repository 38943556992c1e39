//! Tests the queue of relayed commands and the encoding of their replies and errors, including
//! malformed input.

use quorate_api::{Consistency, Reply};

use super::*;
use crate::context::session::{CommandKind, ReadSizeClass, StartDecision};
use crate::encoding::entry;

#[test]
fn sessions_take_turns_and_each_has_one_read_in_flight() {
    let (mut relay, sessions) =
        (RelayQueues::default(), [(); 3].map(|()| SharedSession::default()));
    let kind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);
    for (number, session) in (0..).zip(&sessions) {
        for nth in 0..3 {
            let StartDecision::Go(reply_handle) = session.enter(kind) else {
                panic!("a read is held")
            };
            relay.push(reply_handle, vec![number, nth], Mono::default());
        }
    }
    for nth in 0..3 {
        let out = [(); 3].map(|()| relay.reads.take_next().unwrap());
        assert_eq!(out.each_ref().map(|read| read.part.to_vec()), [[0, nth], [1, nth], [2, nth]]);
        assert!(relay.reads.take_next().is_none());
        for read in out {
            drop(read.reply_handle.answer(Ok(Reply::Nil), 0));
        }
    }
    assert!(relay.reads.is_empty());
}

#[test]
fn relayed_replies_and_errors_round_trip() {
    let answers = [
        Ok(Reply::Nil),
        Ok(Reply::bulk(b"\r\n\0\xff".as_slice())),
        Ok(Reply::Array(vec![Reply::Int(-1), Reply::err("wrong")])),
        Err(Error::not_applied("why")),
        Err(Error::unknown("why")),
        Err(Error::Overloaded { reason: "why".into() }),
        Err(Error::Stopped { reason: "why".into() }),
    ];
    for answer in answers {
        assert_eq!(decode_answer(encode_answer(&answer)), Ok(answer));
    }
}

#[test]
fn a_reply_too_large_for_a_frame_becomes_an_error_that_says_to_ask_the_leader() {
    let large = Reply::Bulk(vec![b'x'; ANSWER_BYTES_MAX / 2].into());
    let answer = decode_answer(encode_answer(&Ok(Reply::Array(vec![large.clone(), large]))));
    let Ok(Err(Error::NotApplied { reason, .. })) = answer else { panic!("{answer:?}") };
    assert!(reason.contains("too large") && reason.contains("ask the leader"), "{reason}");
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
        drop(decode_answer(bytes.clone().into()));
        proptest::prop_assert!(entry::check_passed(&bytes).is_err() || bytes.len() > 4);
    }
}
