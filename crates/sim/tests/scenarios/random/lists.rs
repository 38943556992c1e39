//! Tests random list pushes and moves, transactions, scripts and blocked clients at the memory
//! limit, through the leader and its followers.
//!
//! Every reply must match [the model](Model). The model does not predict out-of-memory rejections,
//! so the test takes them from the cluster and checks separately that each is justified.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::Random;

use super::model::{BlockingCommand, Command, Element, Key, Model, plain};
use super::{Verdict, check_seeds, ensure};
use crate::memory::{LIMIT, RESERVE, is_oom, limited};
use crate::sim::{PendingReplies, Sim};

const ROUNDS: usize = 25;
/// The maximum time for a reply of several megabytes.
const PATIENCE: Duration = Duration::from_secs(5);
const LISTS: [Key; 4] = ["a", "b", "c", "d"];
const STRINGS: [Key; 4] = ["s", "t", "u", "v"];
/// The sizes of large elements. They are just below allocator size classes, so that the model's
/// byte count is close to the engine's.
const LARGE: [u64; 3] = [250_000, 500_000, 1_000_000];
/// The allowed difference between the model's and the engine's byte counts.
const SLACK: u64 = 800_000;
/// Runs the commands in its arguments, each preceded by its number of words.
const SCRIPT: &str = "local replies, at = {}, 1
    while ARGV[at] do
        replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
        at = at + ARGV[at] + 1
    end
    return replies";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Alone,
    Transaction,
    /// A transaction that `WATCH` aborts.
    Aborted,
    Script,
}

#[derive(Debug)]
struct Request(RequestKind, Vec<Command>);

impl Request {
    /// Returns the commands to send. The last command's reply is the reply to the request.
    fn lines(&self) -> Vec<Vec<String>> {
        let line = |line: &str| Vec::from_iter(line.split(' ').map(String::from));
        let each = self.1.iter().map(Command::words);
        let head: &[&str] = match self.0 {
            RequestKind::Alone => return each.collect(),
            RequestKind::Script => {
                let counted = each.flat_map(|it| [it.len().to_string()].into_iter().chain(it));
                let head = ["EVAL", SCRIPT, "0"].map(String::from);
                return vec![head.into_iter().chain(counted).collect()];
            }
            RequestKind::Transaction => &["MULTI"],
            RequestKind::Aborted => &["WATCH watched", "PEXPIRE watched 900000000", "MULTI"],
        };
        head.iter().copied().map(line).chain(each).chain([line("EXEC")]).collect()
    }
}

struct Fixture {
    sim: Sim,
    random: Random,
    model: Model,
    /// The blocked clients without a reply yet, by their numbers in the model.
    blocked: BTreeMap<usize, PendingReplies>,
    /// The number of elements and clients created so far, which makes their names unique.
    names: usize,
    /// The model's peak size in this round. Memory that a write frees counts as free only from the
    /// next entry on. The memory of a whole deleted list counts as free only after background
    /// cleanup has removed the list.
    peak: u64,
    /// The part of the model's dropped bytes that stems from the previous round. Cleanup starts at
    /// the leader's next tick, which can be later than the start of the next round.
    carried: u64,
    /// The model's minimum size in this round.
    low: u64,
    /// The size at which the reserve begins. This is the memory limit, unless a single entry may
    /// have taken the size from there to beyond the limit plus the reserve.
    reserve_from: u64,
    /// One in this many elements is large. With `None`, no element is, and the store stays far
    /// below its memory limit.
    large_in: Option<u64>,
    /// The kinds of commands in this round. With all kinds, nearly every entry would be executed
    /// speculatively first.
    kinds: Vec<u64>,
    forms: Vec<RequestKind>,
    /// Whether clients block in moves. Moves write to keys that others wait for, so few pushes then
    /// avoid speculative execution.
    has_moves: bool,
    /// A leader with the disk engine also counts deleted data, so it may refuse any growth.
    counts_files: bool,
}

impl Fixture {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.random.pick(items).unwrap()
    }

    fn two_lists(&mut self) -> (Key, Key) {
        let from = self.random.index(LISTS.len());
        (LISTS[from], LISTS[(from + 1 + self.random.index(LISTS.len() - 1)) % LISTS.len()])
    }

    fn element(&mut self) -> Element {
        self.names += 1;
        let is_large = self.large_in.is_some_and(|large_in| self.random.one_in(large_in));
        let len = if is_large { self.pick(&LARGE) } else { 8 };
        Element(format!("e{}", self.names), len)
    }

    /// Generates a command, usually on the list `near`, so that the commands of a round interact.
    fn command(&mut self, form: RequestKind, near: Key) -> Command {
        let (from, to) = self.two_lists();
        let (key, other) = if self.random.one_in(3) { (from, to) } else { (near, to) };
        let other = if other == key { from } else { other };
        match self.pick(&self.kinds.clone()) {
            0..6 => {
                Command::Push(key, (0..=self.random.below(3)).map(|_| self.element()).collect())
            }
            6 | 7 => Command::PushIfExists(key, self.element()),
            8 | 9 => Command::Move(other, key),
            // A failing RENAME would abort a script.
            10 if form != RequestKind::Script => Command::Rename(other, key),
            11 => Command::Copy(other, key),
            12 | 13 if self.large_in.is_some() => {
                Command::Fill(self.pick(&STRINGS), self.pick(&[1, 2, 4, 4, 14]) * 1_000_000)
            }
            14 => Command::Delete(self.pick(&STRINGS)),
            15 => Command::Delete(from),
            _ => Command::Pop(key),
        }
    }

    fn request(&mut self, near: Key) -> Request {
        let form = self.pick(&self.forms.clone());
        let count = if form == RequestKind::Alone { 1 } else { self.random.within(1..5) };
        Request(form, (0..count).map(|_| self.command(form, near)).collect())
    }

    /// Starts a blocking command on a new client, which waits behind all other blocked clients.
    fn block(&mut self, kinds: Range<u64>) -> Verdict {
        let (from, to) = self.two_lists();
        let wait = match self.random.within(kinds) {
            0 => BlockingCommand::Pop(vec![from]),
            1 => BlockingCommand::Pop(vec![from, to]),
            2 => BlockingCommand::PopMany(from, 2),
            _ => BlockingCommand::Move(from, to),
        };
        let (node, line) = (self.random.within(1..4), wait.line());
        self.names += 1;
        let asked = self.sim.begin(node, &[&["PING"], &Vec::from_iter(line.split(' '))]);
        self.sim.until("it has arrived", |_| !asked.so_far().is_empty());
        self.blocked.insert(self.names, asked);
        self.model.waiting.insert(self.names, wait);
        self.judge(&[], &[]).map_err(|wrong| format!("{line} at node {node}: {wrong}"))
    }

    fn round(&mut self) -> Verdict {
        // Block so many chained moves that they do not all fit into the log entry of their push.
        if self.has_moves && self.random.one_in(5) {
            let deletions =
                LISTS.map(|key| Request(RequestKind::Alone, vec![Command::Delete(key)]));
            self.send(&deletions)?;
            (0..16).try_for_each(|_| self.block(3..6))?;
        }
        for _ in 0..self.random.below(6) {
            self.block(0..if self.has_moves { 6 } else { 3 })?;
        }
        self.kinds = (0..20).filter(|kind| *kind < 2 || self.random.one_in(3)).collect();
        let others = [
            RequestKind::Transaction,
            RequestKind::Transaction,
            RequestKind::Aborted,
            RequestKind::Script,
        ];
        self.forms = others.into_iter().filter(|_| self.random.one_in(3)).collect();
        self.forms.extend([RequestKind::Alone; 2]);
        let near = self.pick(&LISTS);
        let requests = Vec::from_iter((0..=self.random.below(8)).map(|_| self.request(near)));
        self.send(&requests)
    }

    /// Sends `requests` as one pipeline to some node.
    fn send(&mut self, requests: &[Request]) -> Verdict {
        let node = self.random.within(1..4);
        let lines = Vec::from_iter(requests.iter().map(Request::lines));
        let words = lines.iter().flatten().map(|line| line.iter().map(String::as_str).collect());
        let words: Vec<Vec<&str>> = words.collect();
        let answers = self.sim.ask_all(node, &Vec::from_iter(words.iter().map(Vec::as_slice)));
        let mut answers = answers.into_iter().map(|(frame, _)| frame);
        let replies = Vec::from_iter(lines.iter().map(|it| answers.nth(it.len() - 1).unwrap()));
        let before = self.model.clone();
        self.judge(requests, &replies).map_err(|wrong| {
            let replies = Vec::from_iter(replies.iter().map(plain));
            format!("{wrong}\nnode {node} got {requests:?}\nand said {replies:?}\nin {before:?}")
        })
    }

    /// Applies `requests` to the model and checks their replies, and those of the blocked clients
    /// that each request unblocks.
    fn judge(&mut self, requests: &[Request], replies: &[Frame]) -> Verdict {
        self.sim.run_for(Duration::from_millis(60));
        let mut requests = requests.iter().zip(replies);
        self.carried = self.model.dropped - self.carried;
        (self.peak, self.low, self.model.dropped) = (0, u64::MAX, self.carried);
        loop {
            let (used, written) = (self.model.used(), self.model.written);
            self.note(used + self.model.dropped);
            if let Some((number, expected)) = self.model.serve() {
                let reply = self.reply_to(number);
                if reply.as_ref().is_some_and(is_oom) {
                    self.judge_refusal(used, self.model.written - written, false)?;
                    // From here on, other writes interleave with the blocked clients, so reload the
                    // model.
                    return self.read_the_model();
                }
                let reply = reply.as_ref().map(plain);
                ensure(reply.as_ref() == Some(&expected), || {
                    format!("client {number} got {reply:?}, not {expected:?}")
                })?;
            } else if let Some((request, reply)) = requests.next() {
                self.judge_request(request, reply)
                    .map_err(|wrong| format!("{request:?} {wrong}"))?;
            } else {
                let served = self.blocked.iter().find(|(_, asked)| asked.is_answered());
                return served.map_or(Ok(()), |(number, _)| Err(format!("{number} was served")));
            }
        }
    }

    fn note(&mut self, used: u64) {
        if self.low == u64::MAX {
            self.reserve_from = self.reserve_from.min(used).max(LIMIT);
        }
        (self.peak, self.low) = (self.peak.max(used), self.low.min(used));
        if self.low < LIMIT + SLACK && used + SLACK > LIMIT + RESERVE {
            self.reserve_from = self.reserve_from.max(used);
        }
    }

    fn judge_request(&mut self, Request(form, commands): &Request, reply: &Frame) -> Verdict {
        let mut after = self.model.clone();
        let mut results = Vec::from_iter(commands.iter().map(|command| after.run(command)));
        let (used, grows) = (self.model.used(), commands.iter().any(Command::needs_free_space));
        if is_oom(reply) {
            return self.judge_refusal(used, after.written - self.model.written, grows);
        }
        let expected = match form {
            RequestKind::Aborted => {
                return ensure(*reply == Frame::Nil, || "was not aborted".into());
            }
            RequestKind::Alone => results.remove(0),
            RequestKind::Transaction | RequestKind::Script => Frame::Array(results),
        };
        ensure(plain(reply) == expected, || format!("should get {expected:?}"))?;
        let is_full = used > LIMIT + SLACK && !self.counts_files;
        ensure(!(is_full && grows && *form != RequestKind::Script), || {
            format!("ran at {used} bytes")
        })?;
        let own = if is_full { 0 } else { commands.iter().map(|it| 2 * it.size()).sum() };
        let most = used.max(self.reserve_from + RESERVE + own) + SLACK;
        self.model = after;
        ensure(self.model.used() <= most, || format!("leaves {} bytes", self.model.used()))
    }

    /// Checks that an OOM error is justified. A request that fits on its own must not be refused,
    /// regardless of what was sent with it.
    fn judge_refusal(&self, used: u64, written: u64, needs_free_space: bool) -> Verdict {
        let fits = used + self.model.dropped + written + SLACK < LIMIT + RESERVE
            && (self.peak + SLACK < LIMIT || !needs_free_space);
        ensure(!fits || self.counts_files, || format!("is refused: {written} bytes beside {used}"))
    }

    /// Waits for the reply to a blocked client.
    fn reply_to(&mut self, number: usize) -> Option<Frame> {
        let (asked, limit) = (self.blocked.remove(&number)?, self.sim.world.now() + PATIENCE);
        while !asked.is_answered() && self.sim.world.now() < limit {
            self.sim.run_for(Duration::from_millis(5));
        }
        asked.so_far().into_iter().nth(1)
    }

    fn read_the_model(&mut self) -> Verdict {
        self.sim.run_for(PATIENCE);
        self.blocked.retain(|_, asked| !asked.is_answered());
        self.model.waiting.retain(|number, _| self.blocked.contains_key(number));
        (self.model.lists, self.model.strings) = self.read();
        ensure(self.model.clone().serve().is_none(), || "a client waits beside an element".into())
    }

    fn read(&mut self) -> (BTreeMap<Key, VecDeque<Element>>, BTreeMap<Key, u64>) {
        let element = |frame: Frame| match (plain(&frame), frame) {
            (Frame::Bulk(name), Frame::Bulk(whole)) => Element(name, whole.len() as u64),
            other => panic!("{other:?}"),
        };
        let lists = LISTS.map(|key| match self.sim.ask(1, &["LRANGE", key, "0", "-1"]).0 {
            Frame::Array(all) if all.is_empty() => None,
            Frame::Array(all) => Some((key, all.into_iter().map(element).collect())),
            other => panic!("{other:?}"),
        });
        let strings = STRINGS.map(|key| match self.sim.ask(1, &["STRLEN", key]).0 {
            Frame::Int(len) => (len > 0).then_some((key, len.unsigned_abs())),
            other => panic!("{other:?}"),
        });
        (lists.into_iter().flatten().collect(), strings.into_iter().flatten().collect())
    }
}

fn play(seed: u64) -> Verdict {
    let mut random = Random::new(seed, "lists");
    let counts_files = seed % 8 >= 6;
    let (mut sim, _) = limited(if counts_files { EngineKind::Disk } else { EngineKind::Memory });
    // Use fixed latencies, so that a blocked client is registered before the next round.
    for one in 1..=3 {
        sim.world.wire().set_distance(
            sim.host(one),
            sim.host(one % 3 + 1),
            Duration::from_millis(1),
        );
    }
    sim.ask(1, &["SET", "watched", "v"]);
    let large_in = random.pick(&[1, 1, 3]).copied().filter(|_| seed % 2 == 1);
    let has_moves = !seed.is_multiple_of(4);
    let (model, blocked, kinds, forms) = Default::default();
    let mut play = Fixture {
        has_moves,
        sim,
        random,
        model,
        blocked,
        names: 0,
        peak: 0,
        carried: 0,
        low: 0,
        reserve_from: LIMIT,
        large_in,
        kinds,
        forms,
        counts_files,
    };
    (0..ROUNDS).try_for_each(|nth| play.round().map_err(|it| format!("round {nth}: {it}")))?;
    let stored = play.read();
    let Model { lists, strings, .. } = play.model;
    ensure(stored == (lists, strings), || format!("the model does not end with {stored:?}"))
}

#[test]
fn list_commands_at_the_memory_limit_match_a_model_and_get_no_needless_oom_error() {
    check_seeds(12, play);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_in_building_log_entries_are_found() {
    use quorate_consensus::planted::PlantedBug;

    // `plain` are the seeds without blocked moves, and `full` the seeds that run at the memory
    // limit.
    let (plain, full) = ((0..160).step_by(4), (1..80).step_by(2));
    let bugs = [
        (PlantedBug::PushInDoubtIsSure, &plain),
        (PlantedBug::TransactionIsSure, &plain),
        (PlantedBug::BatchCannotEnd, &full),
        (PlantedBug::CeilingIgnored, &full),
        (PlantedBug::RestOfBatchLost, &full),
    ];
    let is_missed = |(bug, seeds)| (!super::finds(bug, Clone::clone(seeds), play)).then_some(bug);
    assert_eq!(Vec::from_iter(bugs.into_iter().filter_map(is_missed)), []);
}
