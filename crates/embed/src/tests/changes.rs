//! Tests when the library retries a membership change, using a fake node that returns scripted
//! replies.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::stub::Stub;
use quorate_api::{AdminReply, AdminRequest, api::AdminFuture};
use tokio::sync::oneshot;

use super::LONG;
use crate::Error;
use crate::requests::{self, MembershipChange, StoreRequest};
use crate::versioned::local::InProcessClient;

type AdminResult = Result<AdminReply, quorate_api::Error>;

/// The replies that the fake node returns in order, and the requests that it has received.
#[derive(Default)]
struct ScriptedAdminReplies {
    answers: RefCell<VecDeque<AdminResult>>,
    asked: RefCell<Vec<AdminRequest>>,
}

/// Requests a promotion from a fake node that returns `answers`. Returns the caller's result and
/// the number of attempts.
fn told(
    answers: impl Into<VecDeque<AdminResult>>,
    patience: Duration,
) -> (Result<AdminReply, Error>, usize) {
    let script = Rc::new(ScriptedAdminReplies {
        answers: RefCell::new(answers.into()),
        ..ScriptedAdminReplies::default()
    });
    let asked = Rc::clone(&script);
    let administer = move |request| -> AdminFuture {
        asked.asked.borrow_mut().push(request);
        let answer = asked.answers.borrow_mut().pop_front();
        match answer {
            Some(answer) => Box::pin(std::future::ready(answer)),
            None => Box::pin(std::future::pending()),
        }
    };
    let node = Rc::new(Stub { administer: Box::new(administer), ..Stub::default() });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let answer = tokio::task::LocalSet::new().block_on(&runtime, async move {
        let (requests, asked) = requests::channel();
        let env = quorate_env::real::env();
        let tasks = std::sync::Arc::clone(&env.tasks);
        let local = InProcessClient { env, handle: quorate_api::handle::channel().0 };
        tasks.spawn(Box::pin(requests::serve(
            local,
            node,
            std::rc::Weak::new(),
            Duration::ZERO,
            asked,
        )));
        let change = MembershipChange {
            request: AdminRequest::Promote { member: "n2".to_owned() },
            until: Box::new(|_| true),
        };
        let (answer, answered) = oneshot::channel();
        drop(requests.send(StoreRequest::Administer(change, patience, answer)).await);
        answered.await.expect("every request is answered")
    });
    let asked = script.asked.borrow();
    let promote = AdminRequest::Promote { member: "n2".to_owned() };
    assert!(asked.iter().all(|request| *request == promote), "{asked:?}");
    (answer, asked.len())
}

fn not_applied() -> AdminResult {
    Err(quorate_api::Error::not_applied("no leader is known"))
}

#[test]
fn an_admin_request_that_was_not_applied_is_retried_until_it_succeeds() {
    let full = Err(quorate_api::Error::Overloaded { reason: "full".into() });
    let (answer, asked) = told([not_applied(), full, not_applied(), Ok(AdminReply::Done)], LONG);
    assert_eq!((answer, asked), (Ok(AdminReply::Done), 4));
}

#[test]
fn an_admin_request_is_not_retried_after_a_rejection_or_an_unknown_outcome() {
    let doubt = Err(quorate_api::Error::unknown("the answer was lost"));
    let (answer, asked) = told([not_applied(), doubt], LONG);
    assert_eq!((answer, asked), (Err(Error::unknown("the answer was lost")), 2));
    let refused = || AdminReply::Refused("it has a vote".to_owned());
    assert_eq!(told([Ok(refused())], LONG), (Ok(refused()), 1));
}

#[test]
fn a_request_that_the_node_never_answers_ends_at_the_timeout() {
    let (answer, asked) = told(VecDeque::new(), Duration::from_millis(1));
    assert!(matches!(answer, Err(Error::Unknown { .. })) && asked == 1, "{answer:?}");
}

#[test]
fn without_time_for_another_attempt_the_caller_is_told_that_nothing_was_applied() {
    let (answer, asked) = told([not_applied()], Duration::from_millis(1));
    assert!(matches!(answer, Err(Error::NotApplied { .. })) && asked == 1, "{answer:?}");
}
