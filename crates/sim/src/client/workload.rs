//! Generates the workload, in which each session runs random operations on a few keys that all
//! sessions share.
//!
//! Most keys are replaced by new ones every few seconds. Their short histories keep the
//! linearizability search cheap, and limit how long a write with an unknown outcome must be
//! considered. Other keys are used for the whole run, because replies reveal the order of their
//! writes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::slot::slot;
use quorate_env::tasks::Task;
use quorate_env::{Env, Mono};

use super::connection::{Connection, WatchedTxn};
use super::{ClientContext, ReadLevel};
use crate::check::model::EXPIRES;
use crate::check::witness;
use crate::history::{Command, Key, OperationId, Outcome, Reply, Value};
use crate::shards::{in_database, tags};

/// How long the keys of a round are used.
const ROUND: Duration = Duration::from_secs(4);
/// The most operations in one pipeline.
const PIPELINE_MAX: u64 = 4;

/// The most commands in one transaction.
const BLOCK_MAX: u64 = 4;

/// The maximum number of bursts in a mixed pipeline. `APART_MS` lists the pauses between bursts,
/// some shorter and some longer than it takes to commit an entry.
const BURSTS_MAX: u64 = 3;
const APART_MS: [u64; 4] = [1, 10, 60, 400];

/// Absolute deadlines are moved back by this much, so that some of them are in the past.
const DEADLINE_SHIFT_MS: u64 = 300;

/// The number of registers that are checked by their revisions.
const REGISTERS: u64 = 3;
/// The number of counters that exist for the whole run.
const COUNTERS: u64 = 2;

/// In a sharded cluster, one in this many operations spans several slots. One in `ELSEWHERE_ONE_IN`
/// keys is in a database other than 0.
const DIVIDED_ONE_IN: u64 = 8;
const ELSEWHERE_ONE_IN: u64 = 6;

/// Picks one of the registers that both Redis and HTTP sessions use. In a sharded cluster, these
/// registers are in one slot of the first shard and one slot of the last shard.
pub(super) fn register(clients: &ClientContext, env: &Env) -> Key {
    let tag = match clients.has_shards() && env.rng.below(2) == 0 {
        true => clients.tags.last(),
        false => clients.tags.first(),
    };
    let tag = tag.map_or("", String::as_str);
    format!("{}{tag}{}", witness::REGISTERS, env.rng.below(REGISTERS)).into()
}

/// In a growing cluster, clients use the hash tags of an even map with this many shards. The tags
/// stay the same when the actual shard map changes.
pub const TAGS_IN_GROWTH: u16 = 4;

/// Returns the slots of the keys that a growing cluster's clients use for the whole run.
pub fn busy_slots() -> Vec<u16> {
    let tags = tags(TAGS_IN_GROWTH);
    let counters = (0..COUNTERS).map(|number| format!("{}{number}", witness::COUNTERS));
    let keys = tags.first().into_iter().chain(tags.last()).cloned().chain(counters);
    keys.map(|key| slot(key.as_bytes())).collect()
}

#[derive(Debug)]
struct Session {
    number: u32,
    read_level: ReadLevel,
    clients: ClientContext,
    env: Env,
    since: Mono,
    values: u64,
    /// The last value seen for each key, which compare-and-set uses.
    seen: BTreeMap<Key, Value>,
}

/// The main task of session `number`.
pub fn session(clients: ClientContext, number: u32, read_level: ReadLevel, env: Env) -> Task {
    let since = env.clock.now();
    let session =
        Session { number, read_level, clients, env, since, values: 0, seen: BTreeMap::new() };
    Box::pin(session.run())
}

impl Session {
    async fn run(mut self) {
        let mut node = self.env.rng.below(self.clients.addresses().len().max(1) as u64);
        while !self.clients.stopping.get() {
            node = (node + 1) % self.clients.addresses().len().max(1) as u64;
            let index = usize::try_from(node).unwrap_or(0);
            let Some(addr) = self.clients.addresses().get(index).cloned() else { return };
            if let Some(connection) =
                Connection::open(&self.env, &addr, self.number, self.read_level).await
            {
                self.talk(connection).await;
            }
            self.pause(20..200).await;
        }
        std::future::pending::<()>().await;
    }

    async fn pause(&self, ms: std::ops::Range<u64>) {
        let ms = ms.start + self.env.rng.below(ms.end - ms.start);
        self.env.clock.sleep(Duration::from_millis(ms)).await;
    }

    /// Sends operations until the connection breaks, the node refuses one, or the session randomly
    /// decides to disconnect.
    async fn talk(&mut self, mut connection: Connection) {
        while !self.clients.stopping.get() && self.env.rng.below(60) > 0 {
            if self.env.rng.below(12) == 0 {
                let watched = self.watched();
                let set = connection.watch_and_set(&self.env, &self.clients, watched).await;
                if set.is_none() {
                    return;
                }
            }
            let bursts = if self.env.rng.below(6) == 0 {
                self.mixed()
            } else {
                let count =
                    if self.env.rng.below(4) == 0 { self.env.rng.below(PIPELINE_MAX) } else { 0 };
                vec![(Duration::ZERO, (0..=count).map(|_| self.draw()).collect())]
            };
            let asked = connection.ask_in_bursts(&self.env, &self.clients, bursts).await;
            let (outcomes, goes_on) = asked;
            let mut refused = false;
            for (id, outcome) in outcomes {
                refused |= matches!(outcome, Outcome::NotApplied(_));
                self.learn(id, &outcome);
            }
            if goes_on.is_none() || refused && self.env.rng.below(2) == 0 {
                return;
            }
            self.pause(5..120).await;
        }
    }

    fn learn(&mut self, id: OperationId, outcome: &Outcome) {
        let Outcome::Done(replies) = outcome else { return };
        let history = self.clients.history.borrow();
        let Some(operation) = history.operations.get(id) else { return };
        for (command, reply) in operation.commands.iter().zip(replies) {
            let value = match (command, reply) {
                (Command::Get(_), Reply::Value(value)) => Some(value),
                (_, Reply::Ok) => command.written(),
                _ => None,
            };
            if let Some(value) = value {
                self.seen.insert(Rc::clone(command.key()), Rc::clone(value));
            }
        }
    }

    fn next(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    fn value(&mut self) -> Value {
        let next = self.next();
        format!("{}s{}.{next}", self.clients.padding, self.number).into()
    }

    fn round(&self) -> u128 {
        self.env.clock.now().since(self.since).as_millis() / ROUND.as_millis()
    }

    /// Picks a key of the current round. In a sharded cluster, the key has a hash tag unless its
    /// database needs none, so that a second key, formed by appending a suffix, can be in the same
    /// transaction.
    fn key(&self, kind: &str, count: u64) -> Key {
        let key = format!("{kind}{}.{}", self.round(), self.env.rng.below(count));
        match self.clients.has_shards().then(|| self.env.rng.below(ELSEWHERE_ONE_IN * 2)) {
            None => key.into(),
            Some(db @ (1 | 2)) => in_database(db, &key).into(),
            Some(_) => format!("{{{key}}}").into(),
        }
    }

    /// Generates an MGET or DEL of registers in several slots, which the router splits.
    fn divided(&self) -> Vec<Command> {
        let command = if self.env.rng.below(3) == 0 { Command::Del } else { Command::Get };
        let (round, first) = (self.round(), self.env.rng.below(3));
        let key = |nth| format!("{{r{round}.{}}}", (first + nth) % 3).into();
        (0..2 + self.env.rng.below(2)).map(key).map(command).collect()
    }

    fn draw(&mut self) -> Vec<Command> {
        if self.clients.has_shards() && self.env.rng.below(DIVIDED_ONE_IN) == 0 {
            return self.divided();
        }
        let register = self.key("r", 3);
        let counter: Key = format!("{}{}", witness::COUNTERS, self.env.rng.below(COUNTERS)).into();
        vec![match self.env.rng.below(30) {
            0..=4 => Command::Get(register),
            5..=7 => Command::Set(register, self.value()),
            8 | 9 => match self.seen.get(&register).cloned() {
                Some(expected) => Command::SetIfEq { key: register, expected, value: self.value() },
                None => Command::Get(register),
            },
            10 => Command::Del(register),
            11 | 12 => Command::Incr(self.key("c", 2)),
            13 => Command::Get(self.key("c", 2)),
            14 => {
                let next = self.next();
                let token = format!("s{}.{next};", self.number);
                Command::Append(self.key("a", 1), token.into())
            }
            15 => Command::Get(self.key("a", 1)),
            16 => self.expiring(),
            17 | 18 => Command::Get(self.key("t", 2)),
            19 => Command::Set(self.watched().write, self.value()),
            20 | 21 => Command::Get(self::register(&self.clients, &self.env)),
            22 => Command::Set(self::register(&self.clients, &self.env), self.value()),
            23 | 24 => Command::Incr(counter),
            25 => Command::Get(counter),
            26 => return self.pair(|session, key| Command::Set(key, session.value())),
            27 => return self.pair(|_, key| Command::Get(key)),
            _ => return self.multi(),
        }]
    }

    /// Generates a SET with a TTL or an absolute deadline. Some deadlines have already passed.
    fn expiring(&mut self) -> Command {
        let ms = 100 + self.env.rng.below(1_500);
        // The mark tells the checks that the value may expire.
        let value = format!("{}{EXPIRES}", self.value()).into();
        let key = self.key("t", 2);
        if ms.is_multiple_of(2) {
            return Command::SetPx(key, value, ms);
        }
        Command::SetPxAt(key, value, self.env.clock.wall_ms() + ms - DEADLINE_SHIFT_MS)
    }

    /// Generates bursts of mixed writes and reads of one key. Some reads are sent together with the
    /// preceding write, and some while that write is in flight.
    fn mixed(&mut self) -> Vec<(Duration, Vec<Vec<Command>>)> {
        let key = self.key("r", 3);
        let mut bursts = Vec::new();
        for _ in 0..2 + self.env.rng.below(BURSTS_MAX - 1) {
            let apart = usize::try_from(self.env.rng.below(APART_MS.len() as u64)).unwrap_or(0);
            let longest = APART_MS.get(apart).copied().unwrap_or(1);
            let pause = Duration::from_millis(self.env.rng.below(longest));
            let count = self.env.rng.below(PIPELINE_MAX);
            let draw = |_| match self.env.rng.below(8) {
                0..=2 => vec![Command::Set(Rc::clone(&key), self.value())],
                3..=6 => vec![Command::Get(Rc::clone(&key))],
                _ => self.draw(),
            };
            bursts.push((pause, (0..=count).map(draw).collect()));
        }
        bursts
    }

    /// Chooses the keys of a WATCH transaction: either one key, or two keys of which one is only
    /// read. With two keys, two sessions may each read the key that the other writes.
    fn watched(&mut self) -> WatchedTxn {
        let one = self.key("w", 1);
        let other = format!("{one}b").into();
        let (write, guard) = match self.env.rng.below(4) {
            0 => (one, None),
            1 => (other, None),
            2 => (one, Some(other)),
            _ => (other, Some(one)),
        };
        WatchedTxn { write, value: self.value(), guard }
    }

    /// A transaction of random commands, on the same keys as [`Self::pair`] and a counter.
    fn multi(&mut self) -> Vec<Command> {
        let one = self.key("p", 1);
        let (two, count): (Key, Key) = (format!("{one}b").into(), format!("{one}n").into());
        let length = 2 + self.env.rng.below(BLOCK_MAX - 1);
        let mut draw = |_| match self.env.rng.below(7) {
            0 => Command::Get(Rc::clone(&one)),
            1 => Command::Get(Rc::clone(&two)),
            2 => Command::Get(Rc::clone(&count)),
            3 => Command::Set(Rc::clone(&one), self.value()),
            4 => Command::Set(Rc::clone(&two), self.value()),
            5 => Command::Del(Rc::clone(&one)),
            _ => Command::Incr(Rc::clone(&count)),
        };
        (0..length).map(&mut draw).collect()
    }

    /// A transaction on two keys.
    fn pair(&mut self, make: impl Fn(&mut Self, Key) -> Command) -> Vec<Command> {
        let one = self.key("p", 1);
        let two = format!("{one}b").into();
        vec![make(self, one), make(self, two)]
    }
}
