//! Tests the retry decision for every kind of failure, and the loop that applies the decision.

use std::cell::RefCell;
use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;
use crate::error::LEADER_SILENT;

const OPERATIONS: [RequestKind; 3] =
    [RequestKind::Read, RequestKind::IdempotentWrite, RequestKind::Write];

#[test]
fn retries_depend_on_the_error_the_request_kind_and_the_client_or_undo_policy() {
    // The columns are the `OPERATIONS`: first for a client, and then for an undo.
    let table = [
        (Error::not_applied("no leader is known"), [true, true, true], [true, true, true]),
        (Error::Overloaded { reason: "full".into() }, [true, true, true], [true, true, true]),
        (Error::not_applied(LEADER_SILENT), [false, false, false], [true, true, true]),
        (Error::unknown("lost"), [true, true, false], [true, true, false]),
        (Error::Stopped { reason: "ended".into() }, [false, false, false], [false, false, false]),
    ];
    for (error, for_client, for_undo) in table {
        let allowed = |policy: fn(_) -> RetryPolicy| OPERATIONS.map(|it| policy(it).allows(&error));
        assert_eq!(allowed(RetryPolicy::for_client), for_client, "{error}");
        assert_eq!(allowed(RetryPolicy::for_undo), for_undo, "{error}");
    }
}

/// Runs a request whose first attempts fail with `failures`, under a schedule that allows three
/// attempts. Returns the result, and the pauses in seconds.
fn run(operation: RequestKind, failures: &[Error]) -> (Result<(), Error>, Vec<u64>) {
    let pauses = RefCell::new(Vec::new());
    let schedule =
        |_: &Error, failed: u32| (failed < 3).then(|| Duration::from_secs(failed.into()));
    let sleep = |pause: Duration| {
        pauses.borrow_mut().push(pause.as_secs());
        ready(())
    };
    let mut failures = failures.iter().cloned();
    let attempt = async || failures.next().map_or(Ok(()), Err);
    let running = pin!(RetryPolicy::for_client(operation).run(schedule, sleep, attempt));
    let Poll::Ready(result) = running.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("no attempt or pause waits");
    };
    (result, pauses.take())
}

#[test]
fn the_schedule_determines_the_pauses_and_the_last_attempt() {
    let failures = ["first", "second", "third"].map(Error::not_applied);
    assert_eq!(run(RequestKind::Write, &failures[..2]), (Ok(()), vec![1, 2]));
    assert_eq!(run(RequestKind::Write, &failures), (Err(failures[2].clone()), vec![1, 2]));
}

#[test]
fn a_schedule_cannot_permit_an_unsafe_retry() {
    let failures = [Error::unknown("lost")];
    assert_eq!(run(RequestKind::Write, &failures), (Err(failures[0].clone()), vec![]));
}

#[test]
fn a_write_with_an_unknown_outcome_reports_that_error_even_if_retries_are_rejected() {
    let failures = [Error::unknown("lost"), Error::loading(), Error::moved()];
    assert_eq!(run(RequestKind::IdempotentWrite, &failures).0, Err(failures[0].clone()));
    assert_eq!(run(RequestKind::Read, &failures).0, Err(Error::moved()));
}
