//! Tests that the checks accept valid histories and reject invalid ones, using both fixed and
//! randomly generated histories.

mod healing;
mod members;
mod monotonic;
mod witness;

use super::linearizable;
use super::*;
use crate::history::{ClientId, Command, Condition, Outcome, RepeatedWrite, Reply};
use crate::world::{Random, SimTime};

fn client_id(session: u32) -> ClientId {
    ClientId { session, ..ClientId::default() }
}

/// Parses a history with one operation per line: session, call time, return time and command, as in
/// `0 1 4 SET x a -> OK`. `?` means an unknown outcome, and `!` not applied. The prefix `last`
/// marks a final read, and `stale` marks a session with stale reads.
fn history(lines: &[&str]) -> History {
    let mut events = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        let (last, line) = line.strip_prefix("last ").map_or((false, *line), |line| (true, line));
        let (stale, line) = line.strip_prefix("stale ").map_or((false, line), |line| (true, line));
        let words: Vec<&str> = line.split_whitespace().collect();
        let times: Vec<u64> = words[..3].iter().map(|word| word.parse().unwrap()).collect();
        let session = u32::try_from(times[0]).unwrap();
        let client_id = ClientId { session, stale, connection: 1, ..ClientId::default() };
        events.push((times[1], number, true, last, client_id, words[3..].to_vec()));
        events.push((times[2], number, false, last, client_id, words[3..].to_vec()));
    }
    events.sort_by_key(|event| event.0);
    let mut history = History::default();
    let mut ids = vec![0; lines.len()];
    for (at, number, is_call, last, client_id, words) in events {
        let split = words.iter().position(|word| ["->", "?", "!"].contains(word)).unwrap();
        if is_call {
            ids[number] = history.call(SimTime(at), client_id, vec![command(&words[..split])]);
        } else {
            history.finish(SimTime(at), ids[number], outcome(words[split], words.get(split + 1)));
        }
        if last {
            history.mark_last(ids[number]);
        }
    }
    history
}

fn command(words: &[&str]) -> Command {
    match words {
        ["GET", key] => Command::Get((*key).into()),
        ["SET", key, value] => Command::Set((*key).into(), (*value).into()),
        ["SET", key, value, "IFEQ", expected] => Command::SetIfEq {
            key: (*key).into(),
            expected: (*expected).into(),
            value: (*value).into(),
        },
        ["DEL", key] => Command::Del((*key).into()),
        ["SET", key, value, "PX", ms] => {
            Command::SetPx((*key).into(), (*value).into(), ms.parse().unwrap())
        }
        ["SET", key, value, "PXAT", ms] => {
            Command::SetPxAt((*key).into(), (*value).into(), ms.parse().unwrap())
        }
        ["APPEND", key, token] => Command::Append((*key).into(), (*token).into()),
        ["INCR", key] => Command::Incr((*key).into()),
        ["READ", key] => Command::Read((*key).into()),
        ["PUT", key, value, rest @ ..] => {
            let (key, value) = ((*key).into(), (*value).into());
            let condition = match rest {
                ["NEW"] => Condition::Absent,
                ["AT", revision] => Condition::At(revision.parse().unwrap()),
                _ => Condition::None,
            };
            Command::Put { key, value, condition, name: None }
        }
        ["REMOVE", key, revision] => Command::Remove((*key).into(), revision.parse().unwrap()),
        _ => panic!("{words:?}"),
    }
}

fn outcome(mark: &str, word: Option<&&str>) -> Outcome {
    match (mark, word) {
        ("?", _) => Outcome::Unknown("test".into()),
        ("!", _) => Outcome::NotApplied("test".into()),
        (_, Some(&"OK")) => Outcome::Done(vec![Reply::Ok]),
        (_, Some(&"nil")) => Outcome::Done(vec![Reply::Nil]),
        (_, Some(&"refused")) => Outcome::Done(vec![Reply::Refused]),
        (_, Some(word)) if word.contains('@') => Outcome::Done(vec![match word.split_once('@') {
            Some(("", revision)) => Reply::Revision(revision.parse().unwrap()),
            Some((value, revision)) => Reply::At(value.into(), revision.parse().unwrap()),
            None => panic!("{word}"),
        }]),
        (_, Some(word)) => Outcome::Done(vec![match word.strip_prefix(':') {
            Some(number) => Reply::Int(number.parse().unwrap()),
            None => Reply::Value((*word).into()),
        }]),
        (_, None) => panic!("no reply"),
    }
}

#[track_caller]
fn broken(lines: &[&str], properties: &[&str]) {
    let judgement = judge(&history(lines));
    let mut found: Vec<&str> = judgement.violations.iter().map(|it| it.property).collect();
    found.dedup();
    assert_eq!(found, properties, "{:#?}", judgement.violations);
    assert_eq!(judgement.undecided, 0);
}

#[test]
fn a_sequential_history_passes_the_checks() {
    broken(
        &[
            "0 1 2 GET x -> nil",
            "0 3 4 SET x a -> OK",
            "0 5 6 SET x b IFEQ a -> OK",
            "0 7 8 SET x c IFEQ a -> nil",
            "0 9 10 GET x -> b",
            "0 11 12 DEL x -> :1",
            "0 13 14 DEL x -> :0",
            "0 15 16 INCR n -> :1",
            "last 0 17 18 GET x -> nil",
            "last 0 19 20 GET n -> 1",
        ],
        &[],
    );
}

#[test]
fn concurrent_operations_may_take_effect_in_any_order() {
    broken(&["0 1 10 SET x a -> OK", "1 2 9 SET x b -> OK", "2 11 12 GET x -> a"], &[]);
    broken(&["0 1 10 SET x a -> OK", "1 2 9 SET x b -> OK", "2 11 12 GET x -> b"], &[]);
}

#[test]
fn stale_read_is_found() {
    let lines = ["0 1 2 SET x a -> OK", "0 3 4 SET x b -> OK", "1 5 6 GET x -> a"];
    broken(&lines, &["linearizable"]);
}

#[test]
fn lost_update_is_found() {
    let lines = ["0 1 4 INCR n -> :1", "1 2 3 INCR n -> :1", "last 2 5 6 GET n -> 1"];
    broken(&lines, &["linearizable", "durable"]);
}

#[test]
fn both_winners_of_a_compare_and_set_are_found() {
    let lines = ["0 1 2 SET x a -> OK", "0 3 6 SET x b IFEQ a -> OK", "1 4 5 SET x c IFEQ a -> OK"];
    broken(&lines, &["linearizable"]);
}

#[test]
fn lost_write_is_found() {
    broken(
        &["0 1 2 SET x a -> OK", "0 3 4 SET x b -> OK", "last 1 5 6 GET x -> a"],
        &["linearizable", "durable"],
    );
    broken(&["0 1 2 SET x a -> OK", "last 1 5 6 GET x -> nil"], &["linearizable", "durable"]);
}

#[test]
fn resurrected_write_is_found() {
    let lines =
        ["0 1 2 SET x a -> OK", "0 3 4 DEL x -> :1", "1 5 6 GET x -> nil", "1 7 8 GET x -> a"];
    broken(&lines, &["linearizable"]);
}

#[test]
fn refused_write_that_took_effect_is_found() {
    broken(&["0 1 2 SET x a !", "1 3 4 GET x -> a"], &["linearizable", "honest"]);
    broken(&["0 1 2 INCR n !", "last 1 3 4 GET n -> 1"], &["linearizable", "durable"]);
}

#[test]
fn unknown_write_may_take_effect_late_or_never() {
    broken(&["0 1 2 SET x a ?", "1 3 4 GET x -> nil", "1 5 6 GET x -> a"], &[]);
    broken(&["0 1 2 SET x a ?", "last 1 3 4 GET x -> nil"], &[]);
    let lines = ["0 1 2 SET x a ?", "1 3 4 GET x -> a", "1 5 6 GET x -> nil"];
    broken(&lines, &["linearizable", "monotonic"]);
}

#[test]
fn commands_of_a_pipeline_that_overtake_each_other_are_found() {
    let between = |session: u32, read: &str| {
        let read = format!("{session} 2 8 GET x -> {read}");
        let lines = ["0 1 7 SET x a -> OK", &read, "0 3 9 SET x b -> OK"];
        linearizable::check(&history(&lines)).violations.len()
    };
    assert_eq!(["a", "b", "nil"].map(|read| between(0, read)), [0, 1, 1]);
    assert_eq!(["a", "b", "nil"].map(|read| between(1, read)), [0, 0, 0], "by somebody else");
    let writes = ["0 1 7 SET x a -> OK", "0 2 8 SET x b -> OK", "1 9 10 GET x -> a"];
    assert_eq!(linearizable::check(&history(&writes)).violations.len(), 1);
    // The witness check finds the same error from revisions and from counter values.
    let early = ["0 1 7 PUT v.x a -> @5", "0 2 8 READ v.x -> nil", "1 9 10 READ v.x -> a@5"];
    assert_eq!(super::witness::check(&history(&early)).violations.len(), 1);
    let late = ["0 1 7 GET n.x -> 1", "0 2 8 INCR n.x -> :1"];
    assert_eq!(super::witness::check(&history(&late)).violations.len(), 1);
}

#[test]
fn non_monotonic_read_is_found() {
    let lines =
        ["0 1 2 SET x a -> OK", "0 3 9 SET x b -> OK", "1 4 5 GET x -> b", "1 6 7 GET x -> a"];
    broken(&lines, &["linearizable", "monotonic"]);
}

#[test]
fn appended_value_that_appears_twice_or_despite_a_refusal_is_found() {
    let twice = ["0 1 2 APPEND l a; -> :2", "1 3 4 GET l -> a;a;"];
    broken(&twice, &["linearizable", "once"]);
    broken(&["0 1 2 APPEND l a; !", "1 3 4 GET l -> a;"], &["linearizable", "once"]);
    let order = ["0 1 4 APPEND l a; -> :4", "1 2 5 APPEND l b; -> :2", "1 6 7 GET l -> b;a;"];
    broken(&order, &[]);
}

#[test]
fn value_with_a_ttl_may_expire_but_not_reappear() {
    let gone = ["0 1 2 SET t a~ PX 5 -> OK", "1 3 4 GET t -> a~", "1 5 6 GET t -> nil"];
    broken(&gone, &[]);
    let back = [gone[0], gone[1], gone[2], "1 7 8 GET t -> a~"];
    broken(&back, &["linearizable", "monotonic", "expiry"]);
    broken(&["0 1 2 SET t a -> OK", "1 5 6 GET t -> nil"], &["linearizable"]);
    broken(&[gone[0], "last 1 9 10 GET t -> nil"], &[]);
}

#[test]
fn unexpected_reply_is_found() {
    broken(&["0 1 2 GET x -> :1"], &["linearizable", "replies"]);
}

#[test]
fn transactions_are_checked_atomically() {
    let multi = |value: &str| ["x", "y"].map(|key| Command::Set(key.into(), value.into())).to_vec();
    let mut history = History::default();
    let write = history.call(SimTime(1), client_id(0), multi("a"));
    history.finish(SimTime(2), write, Outcome::Done(vec![Reply::Ok, Reply::Ok]));
    let write = history.call(SimTime(3), client_id(0), multi("b"));
    let read = history.call(
        SimTime(4),
        client_id(1),
        ["x", "y"].map(|key| Command::Get(key.into())).to_vec(),
    );
    let (a, b) = (Reply::Value("a".into()), Reply::Value("b".into()));
    history.finish(SimTime(5), read, Outcome::Done(vec![b.clone(), a]));
    history.finish(SimTime(6), write, Outcome::Done(vec![Reply::Ok, Reply::Ok]));
    assert_eq!(linearizable::check(&history).violations.len(), 1);
    history.operations[read].outcome = Outcome::Done(vec![b.clone(), b]);
    assert_eq!(linearizable::check(&history).violations.len(), 0);
}

#[test]
fn write_skew_between_watched_transactions_is_found() {
    // Two transactions watch the same two keys, and each writes one of them. They can't both have
    // been committed.
    let guarded = |write: &str, value: &str, guard: &str| {
        let (key, expected, value) = (write.into(), format!("{write}0").into(), value.into());
        vec![Command::SetIfEq { key, expected, value }, Command::Get(guard.into())]
    };
    let setup = ["0 1 2 SET x x0 -> OK", "0 3 4 SET y y0 -> OK"];
    let mut both = history(&setup);
    let committed =
        |guard: &str| Outcome::Done(vec![Reply::Ok, Reply::Value(format!("{guard}0").into())]);
    let one = both.call(SimTime(5), client_id(1), guarded("x", "x1", "y"));
    let two = both.call(SimTime(6), client_id(2), guarded("y", "y1", "x"));
    both.finish(SimTime(7), one, committed("y"));
    both.finish(SimTime(8), two, Outcome::NotApplied("aborted".into()));
    assert_eq!(linearizable::check(&both).violations.len(), 0);
    both.operations[two].outcome = committed("x");
    assert_eq!(linearizable::check(&both).violations.len(), 1);
}

#[test]
fn transactions_of_mixed_commands_are_checked_atomically() {
    let multi = |replies: [Reply; 4]| {
        let mut history = history(&["0 1 2 SET x a -> OK"]);
        let commands = vec![
            Command::Incr("n".into()),
            Command::Del("x".into()),
            Command::Get("x".into()),
            Command::Incr("n".into()),
        ];
        let id = history.call(SimTime(3), client_id(1), commands);
        history.finish(SimTime(4), id, Outcome::Done(replies.to_vec()));
        linearizable::check(&history).violations.len()
    };
    let int = Reply::Int;
    assert_eq!(multi([int(1), int(1), Reply::Nil, int(2)]), 0);
    assert_eq!(multi([int(1), int(1), Reply::Value("a".into()), int(2)]), 1, "not deleted");
    assert_eq!(multi([int(1), int(1), Reply::Nil, int(1)]), 1, "counted once");
}

/// Generates a history of a correct server: each operation takes effect atomically between its call
/// and its return. An operation with an unknown outcome may also take effect later or never.
fn correct(seed: u64, length: u64) -> History {
    let mut random = Random::new(seed, "history");
    let mut model = model::Model::new(2);
    let keys: [crate::history::Key; 2] = ["x".into(), "n".into()];
    let mut history = History::default();
    // Each session's pending operation, and its replies once it has taken effect.
    let mut open: Vec<Option<(usize, Option<Vec<Reply>>)>> = vec![None; 5];
    let mut late: Vec<usize> = Vec::new();
    for now in 1..length {
        let session = random.index(open.len());
        match open[session].take() {
            None => {
                let number = u32::try_from(session).unwrap();
                let command = draw(&mut random, now);
                open[session] =
                    Some((history.call(SimTime(now), client_id(number), vec![command]), None));
            }
            Some((id, None)) if random.one_in(12) => {
                history.finish(SimTime(now), id, Outcome::Unknown("lost".into()));
                late.push(id);
            }
            Some((id, None)) if random.one_in(12) => {
                history.finish(SimTime(now), id, Outcome::NotApplied("refused".into()));
            }
            Some((id, None)) => {
                let reply = model.execute(&keys, &history.operations[id].commands[0]);
                open[session] = Some((id, Some(vec![reply])));
            }
            Some((id, Some(replies))) => history.finish(SimTime(now), id, Outcome::Done(replies)),
        }
        if random.one_in(10) && !late.is_empty() {
            let id = late.swap_remove(random.index(late.len()));
            model.execute(&keys, &history.operations[id].commands[0]);
        }
    }
    history
}

fn draw(random: &mut Random, now: u64) -> Command {
    let x = || "x".into();
    match random.below(8) {
        0..=2 => Command::Get(if random.one_in(3) { "n".into() } else { x() }),
        3 | 4 => Command::Set(x(), format!("v{now}").into()),
        5 => Command::SetIfEq {
            key: x(),
            expected: format!("v{}", now.saturating_sub(random.below(30))).into(),
            value: format!("v{now}").into(),
        },
        6 if random.one_in(3) => Command::Del(x()),
        _ => Command::Incr("n".into()),
    }
}

#[test]
fn correct_server_always_passes() {
    for seed in 0..150 {
        let judgement = judge(&correct(seed, 900));
        assert_eq!(judgement, CheckResult::default(), "seed {seed}");
    }
}

#[test]
fn changed_reply_is_found() {
    let (mut changed, mut found) = (0, 0);
    for seed in 0..100 {
        let mut history = correct(seed, 900);
        let mut random = Random::new(seed, "mutation");
        let reads: Vec<usize> = (0..history.operations.len())
            .filter(|id| matches!(history.operations[*id].commands[0], Command::Get(_)))
            .filter(|id| matches!(history.operations[*id].replies(), Some([Reply::Value(_)])))
            .collect();
        // Replace the reply of a read with that of a much earlier read.
        let (one, two) = (*random.pick(&reads).unwrap(), *random.pick(&reads).unwrap());
        let (early, late) = (one.min(two), one.max(two));
        let (old, new) = (&history.operations[early], &history.operations[late]);
        if old.outcome == new.outcome || old.commands != new.commands || late < early + 60 {
            continue;
        }
        changed += 1;
        history.operations[late].outcome = history.operations[early].outcome.clone();
        found += usize::from(!judge(&history).violations.is_empty());
    }
    assert!(changed >= 20, "{changed}");
    assert_eq!(found, changed);
}

#[test]
fn many_unknown_increments_do_not_stop_the_search() {
    let mut lines: Vec<String> =
        (0..60).map(|n| format!("{n} {} {} INCR n ?", 1 + n, 100 + n)).collect();
    lines.push("99 200 201 GET n -> 30".to_owned());
    lines.push("99 202 203 GET n -> 61".to_owned());
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    broken(&lines, &["linearizable"]);
}

#[test]
fn key_must_exist_until_its_ttl_elapses_and_no_longer() {
    use crate::fault::FaultKind;
    use crate::fault::kind::FaultCounts;
    let ms = |ms: u64| ms * 1_000_000;
    let judged = |from: u64, to: u64, reply: &str, wrong: Option<FaultKind>| {
        let mut fault_counts = FaultCounts::default();
        wrong.into_iter().for_each(|kind| fault_counts.add(kind));
        let read = format!("1 {} {} GET t -> {reply}", ms(from), ms(to));
        let write = format!("0 {} {} SET t a~ PX 100 -> OK", ms(10), ms(20));
        lifetime::check(&fault_counts, &history(&[write.as_str(), read.as_str()])).len()
    };
    assert_eq!(judged(30, 40, "nil", None), 1, "gone, and set to last until 110 at the least");
    assert_eq!(judged(30, 111, "nil", None), 0, "its time may have come");
    assert_eq!(judged(115, 116, "a~", None), 0, "its time may not have come");
    assert_eq!(judged(130, 140, "a~", None), 1, "there, and set to last until 120 at the most");
    assert_eq!(judged(130, 140, "a~", Some(FaultKind::ClockDrift)), 0, "by another clock");
    assert_eq!(judged(130, 140, "a~", Some(FaultKind::Kill)), 1);
}

#[test]
fn key_must_expire_at_its_absolute_deadline() {
    let ms = |ms: u64| ms * 1_000_000;
    let judged = |deadline: u64, from: u64, reply: &str| {
        let deadline = crate::world::EPOCH_MS + deadline;
        let write = format!("0 {} {} SET t a~ PXAT {deadline} -> OK", ms(10), ms(50));
        let read = format!("1 {} {} GET t -> {reply}", ms(from), ms(from + 1));
        let fault_counts = crate::fault::kind::FaultCounts::default();
        lifetime::check(&fault_counts, &history(&[write.as_str(), read.as_str()])).len()
    };
    assert_eq!((judged(100, 90, "a~"), judged(100, 90, "nil")), (0, 1), "before the deadline");
    assert_eq!((judged(100, 110, "a~"), judged(100, 110, "nil")), (1, 0), "after the deadline");
    assert_eq!((judged(5, 60, "a~"), judged(5, 60, "nil")), (1, 0), "passed before the write");
}
