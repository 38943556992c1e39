//! Compares lists with a reference model under random commands, before and after the upgrade to
//! cluster format 7, on both engines.

use std::collections::VecDeque;

use quorate_api::Reply;
use quorate_engine::MemoryEngine;
use quorate_engine::testing::MirrorEngine;

use super::super::ListEnd;
use super::disk;
use crate::testing::{TestKeyspace, TestRng, audit, show, words};

const STEPS: u64 = 900;
/// For each run, the element lengths from which it chooses. They lie around the limits of chunks
/// and of small lists.
const LENGTHS: [&[usize]; 6] = [
    &[0, 1, 2],
    &[5, 8, 12, 30],
    &[10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 120, 253],
    &[100, 200, 251, 252],
    &[1, 40, 252, 253, 256, 1100],
    &[253, 300],
];

struct ModelTest {
    play: TestKeyspace,
    lists: [VecDeque<String>; 2],
    rng: TestRng,
    lengths: &'static [usize],
}

fn bulk(element: Option<&String>) -> Reply {
    element.map_or(Reply::Nil, |element| Reply::bulk(element.as_bytes()))
}

fn array<'a>(elements: impl IntoIterator<Item = &'a String>) -> Reply {
    Reply::Array(elements.into_iter().map(|element| bulk(Some(element))).collect())
}

fn int(number: usize) -> Reply {
    Reply::Int(number.try_into().unwrap())
}

fn pop(list: &mut VecDeque<String>, end: ListEnd) -> Option<String> {
    if end == ListEnd::Left { list.pop_front() } else { list.pop_back() }
}

fn push(list: &mut VecDeque<String>, end: ListEnd, element: String) {
    list.insert(end.pick(0, list.len()), element);
}

/// The indexes of the elements that equal `wanted`, starting at `end`.
fn matches(list: &VecDeque<String>, end: ListEnd, wanted: &str) -> Vec<usize> {
    let mut found = Vec::from_iter((0..list.len()).filter(|at| list[*at] == wanted));
    if end == ListEnd::Right {
        found.reverse();
    }
    found
}

impl ModelTest {
    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap()
    }

    /// A number of elements: mostly a few, and sometimes several chunks.
    fn count(&mut self) -> usize {
        let bound = self.rng.pick(&[1, 1, 4, 20, 300]);
        1 + self.below(bound)
    }

    fn element(&mut self) -> String {
        let (length, number) = (self.rng.pick(self.lengths), self.below(150));
        let padded = format!("{number:0>length$}");
        padded[padded.len() - length..].to_owned()
    }

    fn check(&mut self, line: &str, expected: &Reply) {
        let reply = self.play.apply(&words(line));
        assert!(
            reply == *expected,
            "{line:.200}: {:.900}, not {:.900}",
            show(&reply),
            show(expected)
        );
    }

    /// Runs a command that adds or removes elements at an end of the list `key`.
    fn change_end(&mut self, key: usize, end: ListEnd, grows: bool) {
        let (side, count, len) = (end.pick("L", "R"), self.count(), self.lists[key].len());
        let (line, expected) = match self.below(if grows { 8 } else { 5 }) {
            0 => (format!("{side}POP {key}"), bulk(pop(&mut self.lists[key], end).as_ref())),
            1 if len > 0 => {
                let popped = (0..count).map_while(|_| pop(&mut self.lists[key], end));
                (format!("{side}POP {key} {count}"), array(&Vec::from_iter(popped)))
            }
            2 => {
                let (other, to) = (self.below(2), self.rng.pick(&[ListEnd::Left, ListEnd::Right]));
                let moved = pop(&mut self.lists[key], end);
                moved.iter().for_each(|it| push(&mut self.lists[other], to, it.clone()));
                let [from, to] = [end, to].map(|it| it.pick("LEFT", "RIGHT"));
                (format!("LMOVE {key} {other} {from} {to}"), bulk(moved.as_ref()))
            }
            3 => {
                let (left, right) = end.pick((count, self.below(3)), (self.below(3), count));
                self.lists[key].truncate(len.saturating_sub(right));
                (0..left).for_each(|_| drop(self.lists[key].pop_front()));
                (format!("LTRIM {key} {left} -{}", right + 1), Reply::Ok)
            }
            _ => {
                let elements = Vec::from_iter((0..count).map(|_| self.element()));
                elements.iter().for_each(|it| push(&mut self.lists[key], end, it.clone()));
                (format!("{side}PUSH {key} \"{}\"", elements.join("\" \"")), int(len + count))
            }
        };
        self.check(&line, &expected);
    }

    /// Runs a command that reads or changes any element of the list `key`, which is not empty.
    fn use_element(&mut self, key: usize, end: ListEnd) {
        let len = self.lists[key].len();
        let near = self.count().min(len);
        let choices = [self.below(len), near - 1, len - near];
        let at = self.rng.pick(&choices);
        let (old, new, count) = (self.lists[key][at].clone(), self.element(), self.count());
        let (choice, sign) = (self.below(8), end.pick("", "-"));
        let list = &mut self.lists[key];
        let (line, expected) = match choice {
            0 => (format!("LINDEX {key} {at}"), bulk(Some(&old))),
            1 => {
                let line = format!("LRANGE {key} {at} {}", at + count - 1);
                (line, array(list.iter().skip(at).take(count)))
            }
            2 => {
                let is_near = |index: &usize| end.pick(*index, len - 1 - index) < count;
                let found = matches(list, end, &old).into_iter().filter(is_near).map(int);
                let line = format!("LPOS {key} \"{old}\" RANK {sign}1 COUNT 0 MAXLEN {count}");
                (line, Reply::Array(found.collect()))
            }
            3 | 4 => {
                list[at].clone_from(&new);
                (format!("LSET {key} {at} \"{new}\""), Reply::Ok)
            }
            5 => {
                list.insert(matches(list, ListEnd::Left, &old)[0] + end.pick(0, 1), new.clone());
                let side = end.pick("BEFORE", "AFTER");
                (format!("LINSERT {key} {side} \"{old}\" \"{new}\""), int(len + 1))
            }
            _ => {
                let mut found = Vec::from_iter(matches(list, end, &old).into_iter().take(count));
                found.sort_unstable();
                found.iter().rev().for_each(|index| drop(list.remove(*index)));
                (format!("LREM {key} {sign}{count} \"{old}\""), int(found.len()))
            }
        };
        self.check(&line, &expected);
    }

    /// Compares all elements through each command that reads a whole list, and through a copy.
    fn check_all(&mut self, key: usize) {
        let all = array(&self.lists[key]);
        for line in [format!("COPY {key} copy"), "RENAME copy renamed".to_owned()] {
            self.play.run(&line);
        }
        for line in [format!("LRANGE {key} 0 -1"), "SORT_RO renamed BY nosort".to_owned()] {
            self.check(&line, &all);
        }
        let mut sorted = Vec::from(self.lists[key].clone());
        sorted.sort();
        self.check(&format!("SORT_RO {key} ALPHA"), &array(&sorted));
        audit(&self.play.keyspace);
        self.play.run("DEL renamed");
        self.play.entry(|keyspace| keyspace.housekeep(0, usize::MAX).unwrap());
    }
}

#[test]
fn lists_match_a_model_across_the_upgrade_to_chunks_on_both_engines() {
    let first = std::env::var("QUORATE_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    for (seed, lengths) in (first..).zip(LENGTHS) {
        println!("QUORATE_TEST_SEED={first}: seed {seed}, lengths {lengths:?}");
        let dir = tempfile::tempdir().unwrap();
        let engine = MirrorEngine::new(disk(dir.path()), MemoryEngine::new());
        let play = TestKeyspace::on(Box::new(engine), 6);
        let mut run = ModelTest { play, lists: Default::default(), rng: TestRng(seed), lengths };
        for step in 0..STEPS {
            if step == STEPS / 4 {
                run.play.set_format(7);
            }
            let (key, end) = (run.below(2), run.rng.pick(&[ListEnd::Left, ListEnd::Right]));
            if run.lists[key].is_empty() || run.below(2) == 0 {
                // The second list stays short, so it is often small or empty.
                let grows = run.lists[key].len() < [700, 20][key];
                run.change_end(key, end, grows);
            } else {
                run.use_element(key, end);
            }
            if step % 60 == 59 {
                run.check_all(key);
            }
        }
    }
}
