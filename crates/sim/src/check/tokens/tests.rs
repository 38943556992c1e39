//! Tests that the token checks accept correct ledgers and reject each kind of violation.

use super::{LossCauses, check};
use crate::ledger::{
    ClientConnection, Container, ContainerKind, ContainerOp, Request, RequestLog, RequestOutcome,
    UniqueToken,
};
use crate::world::SimTime;

/// A ledger of requests for one container.
struct Case {
    ledger: RequestLog,
    container: Container,
    incidents: LossCauses,
}

fn done(tokens: &[UniqueToken]) -> RequestOutcome {
    RequestOutcome::Done { tokens: tokens.to_vec(), number: None }
}

fn number(number: i64) -> RequestOutcome {
    RequestOutcome::Done { tokens: Vec::new(), number: Some(number) }
}

fn unknown() -> RequestOutcome {
    RequestOutcome::Unknown("timeout".into())
}

impl Case {
    fn new(shape: ContainerKind) -> (Self, [UniqueToken; 2]) {
        let mut ledger = RequestLog::default();
        let tokens = [ledger.token(), ledger.token()];
        let container = Container { name: "key".into(), shape };
        (Self { ledger, container, incidents: LossCauses::default() }, tokens)
    }

    /// Sends all `requests` before replying to any. Each request specifies its connection.
    fn overlap(&mut self, requests: &[(&str, &[ContainerOp], RequestOutcome)]) {
        let (first, at) = (self.ledger.records.len(), SimTime::from_ms(5));
        for (client, effects, _) in requests {
            let with =
                |request: Request, effect: &ContainerOp| request.with(&self.container, *effect);
            let request = effects.iter().fold(Request::new(&["COMMAND"]), with);
            self.ledger.send(
                at,
                ClientConnection { client: (*client).into(), node: "n1".into() },
                request,
            );
        }
        for (index, (.., answer)) in (first..).zip(requests) {
            self.ledger.answer(at, index, answer.clone());
        }
    }

    fn ask(&mut self, client: &str, effect: ContainerOp, answer: RequestOutcome) {
        self.overlap(&[(client, &[effect], answer)]);
    }

    /// Returns the violated properties if the container finally holds `tokens`.
    fn violated(&self, tokens: &[UniqueToken]) -> Vec<&'static str> {
        let (ledger, container) = (self.ledger.clone(), self.container.clone());
        let mut case = Self { ledger, container, incidents: LossCauses::default() };
        case.ask("probe", ContainerOp::ReadLast, done(tokens));
        check(&case.ledger, &self.incidents).iter().map(|it| it.property).collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_refused_write_must_not_appear_and_an_indeterminate_write_may_appear_once() {
    let (mut case, [a, b]) = Case::new(ContainerKind::Log);
    case.ask("c1", ContainerOp::Put(a), RequestOutcome::Refused("TRYAGAIN".into()));
    case.ask("c1", ContainerOp::Put(b), unknown());
    assert_eq!(case.violated(&[]), NONE);
    assert_eq!(case.violated(&[b]), NONE);
    assert_eq!(case.violated(&[a]), ["honest"]);
    assert_eq!(case.violated(&[b, b]), ["once"]);
}

#[test]
fn a_write_with_an_unknown_outcome_is_still_atomic() {
    let (mut case, [a, b]) = Case::new(ContainerKind::Log);
    case.overlap(&[("c1", &[ContainerOp::Put(a), ContainerOp::Put(b)], unknown())]);
    assert_eq!(case.violated(&[a, b]), NONE);
    assert_eq!(case.violated(&[b]), ["durable"]);
}

#[test]
fn only_concurrent_writes_of_different_connections_or_unknown_writes_may_swap() {
    for (second, first_answer, expected) in
        [("c1", done(&[]), &["order"][..]), ("c2", done(&[]), &[]), ("c1", unknown(), &[])]
    {
        let (mut case, [a, b]) = Case::new(ContainerKind::Log);
        case.overlap(&[
            ("c1", &[ContainerOp::Put(a)], first_answer),
            (second, &[ContainerOp::Put(b)], done(&[])),
        ]);
        assert_eq!(case.violated(&[a, b]), NONE);
        assert_eq!(case.violated(&[b, a]), expected);
    }
    let (mut case, [a, b]) = Case::new(ContainerKind::Log);
    case.ask("c1", ContainerOp::Put(a), done(&[]));
    case.ask("c2", ContainerOp::Put(b), done(&[]));
    assert_eq!(case.violated(&[b, a]), ["order"]);
}

#[test]
fn reported_lengths_must_match_the_final_log() {
    for (pushed, counted, expected) in
        [(1, 1, &[][..]), (2, 1, &["order"]), (1, 0, &["order"]), (1, 2, &["durable"])]
    {
        let (mut case, [a, _]) = Case::new(ContainerKind::Log);
        case.ask("c1", ContainerOp::Put(a), number(pushed));
        case.ask("c2", ContainerOp::Count, number(counted));
        assert_eq!(case.violated(&[a]), expected);
    }
}

#[test]
fn a_delivered_token_leaves_a_queue_but_stays_in_a_stream() {
    for (shape, if_left, if_gone) in
        [(ContainerKind::Queue, &["once"][..], &[][..]), (ContainerKind::Stream, &[], &["durable"])]
    {
        let (mut case, [a, _]) = Case::new(shape);
        case.ask("c1", ContainerOp::Put(a), done(&[]));
        case.ask("c2", ContainerOp::BlockingTake(1), done(&[a]));
        assert_eq!(case.violated(&[a]), if_left);
        assert_eq!(case.violated(&[]), if_gone);
        case.ask("c3", ContainerOp::BlockingTake(1), done(&[a]));
        assert!(case.violated(&[a]).contains(&"once"));
    }
}

#[test]
fn a_blocking_pop_may_lose_a_token_only_after_a_crash_log_loss_or_an_unread_reply() {
    let (mut case, [a, b]) = Case::new(ContainerKind::Queue);
    case.ask("c1", ContainerOp::Put(a), done(&[]));
    case.ask("c1", ContainerOp::Put(b), done(&[]));
    case.ask("c2", ContainerOp::BlockingTake(1), unknown());
    for (node, ms, expected) in
        [("n1", 1, &["durable"][..]), ("n2", 9, &["durable"]), ("n1", 9, &[])]
    {
        case.incidents.deaths = [(node.to_owned(), SimTime::from_ms(ms))].into();
        assert_eq!(case.violated(&[b]), expected);
    }
    assert_eq!(case.violated(&[]), ["durable"; 2], "one pop excuses one token");
    for (installed_ms, lost_ms, expected) in
        [(9, 9, &[][..]), (1, 9, &["durable"]), (9, 1, &["durable"])]
    {
        case.incidents = LossCauses {
            installs: [("n1".to_owned(), SimTime::from_ms(installed_ms))].into(),
            log_lost_until: SimTime::from_ms(lost_ms),
            ..LossCauses::default()
        };
        assert_eq!(case.violated(&[b]), expected, "a snapshot alone excuses nothing");
    }
    case.incidents = LossCauses::default();
    case.incidents.written.insert("c2".to_owned(), format!("$2\r\n{a}\r\n").into_bytes());
    assert_eq!(case.violated(&[b]), NONE);
    assert_eq!(case.violated(&[a]), ["durable"]);
}

#[test]
fn a_subscriber_receives_no_message_twice_or_out_of_order() {
    let (_, [a, b]) = Case::new(ContainerKind::Channel);
    for (heard, expected) in [(&[b][..], &[][..]), (&[b, a], &["order"]), (&[a, a], &["once"])] {
        let (mut case, _) = Case::new(ContainerKind::Channel);
        case.ask("c1", ContainerOp::Put(a), done(&[]));
        case.ask("c1", ContainerOp::Put(b), done(&[]));
        case.ask("c2", ContainerOp::Listen, done(heard));
        let found = check(&case.ledger, &case.incidents);
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.property)), expected);
    }
}

#[test]
fn a_blocked_xread_may_start_late_but_skips_no_entry_after_its_first() {
    let (mut case, [a, b]) = Case::new(ContainerKind::Stream);
    let c = case.ledger.token();
    let listen = Request::new(&["XREAD"]).with(&case.container, ContainerOp::Listen);
    let read = case.ledger.send(SimTime::ZERO, ClientConnection::default(), listen);
    for token in [a, b, c] {
        case.ask("c1", ContainerOp::Put(token), done(&[]));
    }
    for (returned, expected) in [(&[c][..], &[][..]), (&[b, c], &[]), (&[a, c], &["delivered"])] {
        case.ledger.answer(SimTime::ZERO, read, done(returned));
        assert_eq!(case.violated(&[a, b, c]), expected);
    }
}

#[test]
fn a_message_that_a_later_one_of_its_connection_has_overtaken_is_reported() {
    let (mut case, [a, b]) = Case::new(ContainerKind::Channel);
    let listen = Request::new(&["messages"]).with(&case.container, ContainerOp::Listen);
    let subscription = case.ledger.send(SimTime::ZERO, ClientConnection::default(), listen);
    case.ask("c1", ContainerOp::Put(a), done(&[]));
    case.ask("c1", ContainerOp::Put(b), done(&[]));
    for (heard, expected) in [(a, &[][..]), (b, &["delivered"])] {
        case.ledger.answer(SimTime::ZERO, subscription, done(&[heard]));
        let found = check(&case.ledger, &case.incidents);
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.property)), expected);
    }
}

#[test]
fn a_search_finds_every_acknowledged_document_and_no_refused_one() {
    let (_, [a, _]) = Case::new(ContainerKind::Index);
    let refused = RequestOutcome::Refused("full".into());
    for (stored, found, left, expected) in [
        (done(&[]), &[a][..], &[a][..], &[][..]),
        (done(&[]), &[], &[a], &["order"]),
        (unknown(), &[], &[a], &[]),
        (refused, &[a], &[], &["honest", "durable"]),
    ] {
        let (mut case, _) = Case::new(ContainerKind::Index);
        case.ask("c1", ContainerOp::Put(a), stored);
        case.ask("c2", ContainerOp::Find(a), done(found));
        assert_eq!(case.violated(left), expected);
    }
}
