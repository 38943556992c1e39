//! Runs clients that treat each namespace like a single Redis server, and checks their replies.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_sim::check::linearizable;
use quorate_sim::check::queue::{self, PushOutcome, QueueHistory};
use quorate_sim::client::connection::outcome;
use quorate_sim::client::within;
use quorate_sim::history::{ClientId, Command, History, Key, Outcome};
use quorate_sim::resp::Frame;
use quorate_sim::shards::{database, in_database};
use quorate_sim::world::{Random, TrueClock};

use super::{FaultMode, Prefix};
use crate::memory::send;
use crate::namespaces::{SECOND, text};
use crate::queues::Connection;
use crate::random::{Verdict, ensure};
use crate::sim::Sim;

/// Only one client uses this database, so that client can predict SCAN and DBSIZE.
pub(super) const FLUSHED_DB: u8 = 7;
/// Executes each argument as a command whose words are separated by commas. Requests are split at
/// spaces, so the script uses tabs.
const SCRIPT: &str = "local\tall={};for\ti,line\tin\tipairs(ARGV)\tdo\tlocal\twords={};\
    for\tword\tin\tstring.gmatch(line,'[^,]+')\tdo\twords[#words+1]=word\tend;\
    all[i]=redis.call(unpack(words))\tend;return\tall";

/// Keys that stay on one shard together, so that a request may combine them. Their names include
/// the database, as in a [`History`].
#[derive(Clone)]
pub(super) struct KeyGroup {
    registers: Vec<Key>,
    /// Two lists in one database.
    lists: [Key; 2],
}

impl KeyGroup {
    pub(super) fn new(prefixes: &[Prefix], tag: &str) -> Self {
        let key = |(db, prefix): Prefix, name: &str| {
            Key::from(in_database(db.into(), &format!("{prefix}{tag}{name}")))
        };
        let mut registers = Vec::from_iter(prefixes.iter().map(|prefix| key(*prefix, "x")));
        registers.push(key(prefixes[0], "y"));
        Self { registers, lists: ["high", "low"].map(|name| key(prefixes[0], name)) }
    }
}

fn select(key: &str) -> String {
    format!("SELECT {}", database(key))
}

fn name(key: &str) -> &str {
    key.split_once(':').unwrap().1
}

/// Returns the requests for one operation. Several commands become a transaction, or a script that
/// declares only the first key.
fn requests(commands: &[Command], random: &mut Random) -> Vec<String> {
    let mut lines = Vec::new();
    for command in commands {
        let key: &str = command.key();
        lines.extend([select(key), command.to_string().replacen(key, name(key), 1)]);
    }
    if commands.len() == 1 {
        return lines;
    }
    if random.one_in(2) {
        return [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat();
    }
    let first = commands[0].key();
    let arguments = Vec::from_iter(lines.iter().map(|line| line.replace(' ', ","))).join(" ");
    vec![select(first), format!("EVAL {SCRIPT} 1 {} {arguments}", name(first))]
}

/// What all clients have observed.
#[derive(Default)]
struct Observations {
    history: RefCell<History>,
    queues: RefCell<QueueHistory>,
    /// Errors that only a fault may cause.
    failures: RefCell<Vec<String>>,
    /// Replies that no fault excuses.
    wrong: RefCell<Vec<String>>,
    /// The number of times that the cluster has recovered from all faults.
    recoveries: Cell<u64>,
    scans: Cell<u64>,
    running: Cell<u32>,
    is_stopping: Cell<bool>,
}

enum ClientRole {
    Registers(Vec<Key>),
    Producer([Key; 2]),
    Consumer([Key; 2]),
    Scanner,
}

struct Client {
    env: Env,
    now: TrueClock,
    random: Random,
    address: String,
    connection: Option<Connection>,
    client_id: ClientId,
    records: Rc<Observations>,
}

impl Client {
    async fn run(mut self, role: ClientRole) {
        while !self.records.is_stopping.get() {
            if self.connection.is_none() {
                self.connection = Some(Connection::open(&self.env, &self.address).await);
                self.client_id.connection += 1;
            }
            match &role {
                ClientRole::Registers(keys) => {
                    let length = self.random.within(1..4);
                    let operations = Vec::from_iter((0..length).map(|_| self.draw(keys)));
                    self.pipeline(operations).await;
                }
                ClientRole::Producer(lists) => self.push(lists).await,
                ClientRole::Consumer(lists) => self.pop(lists).await,
                ClientRole::Scanner => {
                    if let Err(Outcome::Unknown(_)) = self.flush_fill_and_scan().await {
                        self.await_recovery().await;
                    }
                }
            }
            self.env.clock.sleep(self.random.duration(Duration::ZERO..SECOND / 8)).await;
        }
        if let ClientRole::Registers(keys) = role {
            // Because this read uses all keys, the checker treats the keys as one object.
            self.pipeline(vec![keys.into_iter().map(Command::Get).collect()]).await;
        }
        self.records.running.update(|count| count - 1);
    }

    async fn send(&mut self, lines: &[String]) {
        for line in lines {
            let Some(connection) = &mut self.connection else { return };
            if connection.send(&Vec::from_iter(line.split(' '))).await.is_none() {
                self.connection = None;
            }
        }
    }

    /// Reads the replies to `lines`. Returns the last reply, or the outcome that an error implies.
    async fn receive(&mut self, lines: &[String]) -> Result<Frame, Outcome> {
        let mut last = None;
        for _ in lines {
            let Some(connection) = &mut self.connection else { break };
            last = within(&self.env, 20 * SECOND, connection.hear()).await.flatten();
            if last.is_none() {
                self.connection = None;
            }
        }
        let failure = match last {
            Some(error @ Frame::Error(_)) => outcome(&[], vec![error]),
            Some(reply) => return Ok(reply),
            None => Outcome::Unknown("no reply".into()),
        };
        let is_wrong = match &failure {
            Outcome::Done(_) => true,
            Outcome::NotApplied(why) | Outcome::Unknown(why) => why.contains("CROSSSLOT"),
        };
        let list = if is_wrong { &self.records.wrong } else { &self.records.failures };
        list.borrow_mut().push(self.describe(&format!("{lines:?} got {failure:?}")));
        Err(failure)
    }

    fn describe(&self, event: &str) -> String {
        format!("{:?} at {}: {event}", self.now.get(), self.address)
    }

    async fn ask(&mut self, db: u8, line: &str) -> Result<String, Outcome> {
        let lines = [format!("SELECT {db}"), line.to_owned()];
        self.send(&lines).await;
        Ok(text(&self.receive(&lines).await?))
    }

    fn unique_value(&mut self) -> String {
        format!("v{:x}", self.random.bits())
    }

    fn draw(&mut self, keys: &[Key]) -> Vec<Command> {
        let mut commands = Vec::new();
        for _ in 0..self.random.within(1..4) {
            let key = Rc::clone(self.random.pick(keys).unwrap());
            commands.push(if self.random.one_in(2) {
                Command::Get(key)
            } else {
                Command::Set(key, self.unique_value().into())
            });
        }
        commands
    }

    /// Sends all `operations` before reading any reply. The checker requires them to take effect in
    /// this order.
    async fn pipeline(&mut self, operations: Vec<Vec<Command>>) {
        let mut pending = Vec::new();
        for commands in operations {
            let (lines, now) = (requests(&commands, &mut self.random), self.now.get());
            let id = self.records.history.borrow_mut().call(now, self.client_id, commands.clone());
            self.send(&lines).await;
            pending.push((id, commands, lines));
        }
        for (id, commands, lines) in pending {
            let result = match self.receive(&lines).await {
                Ok(Frame::Array(replies)) => {
                    let without_selects = replies.into_iter().skip(1).step_by(2).collect();
                    outcome(&commands, vec![Frame::Array(without_selects)])
                }
                Ok(reply) => outcome(&commands, vec![reply]),
                Err(failure) => failure,
            };
            self.records.history.borrow_mut().finish(self.now.get(), id, result);
        }
    }

    async fn push(&mut self, lists: &[Key; 2]) {
        let (list, element) = (&lists[self.random.index(2)], self.unique_value());
        let request = format!("RPUSH {} {element}", name(list));
        let pushed = match self.ask(database(list), &request).await {
            Ok(_) => PushOutcome::Done,
            Err(Outcome::NotApplied(_)) => PushOutcome::Refused,
            Err(_) => PushOutcome::Unknown,
        };
        self.records.queues.borrow_mut().pushed.insert(element, pushed);
        // The consumer must be faster than the producer, or BLPOP would never block.
        self.env.clock.sleep(SECOND / 5).await;
    }

    async fn pop(&mut self, [high, low]: &[Key; 2]) {
        let request = format!("BLPOP {} {} 1", name(high), name(low));
        let reply = self.ask(database(high), &request).await;
        let mut queues = self.records.queues.borrow_mut();
        match reply {
            Ok(reply) => queues.popped.extend(reply.split(' ').nth(1).map(str::to_owned)),
            Err(Outcome::NotApplied(_)) => {}
            // Any node may have died, at a time that this client does not know.
            Err(_) => queues.interrupted_at.push(quorate_sim::world::SimTime(u64::MAX)),
        }
    }

    /// Each round writes new keys, so a key that FLUSHDB has missed appears in SCAN and DBSIZE.
    async fn flush_fill_and_scan(&mut self) -> Result<(), Outcome> {
        self.ask(FLUSHED_DB, "FLUSHDB").await?;
        let (mut written, mut found) = (BTreeSet::new(), BTreeSet::new());
        for prefix in ["", "a:", "a:b:"].repeat(3) {
            let key = format!("{prefix}{}", self.unique_value());
            self.ask(FLUSHED_DB, &format!("SET {key} v")).await?;
            written.insert(key);
        }
        let mut cursor = "0".to_owned();
        for _ in 0..1_000 {
            let page = self.ask(FLUSHED_DB, &format!("SCAN {cursor} COUNT 2")).await?;
            let mut words = page.split_whitespace().map(str::to_owned);
            cursor = words.next().unwrap();
            found.extend(words);
            if cursor == "0" {
                break;
            }
        }
        let size = self.ask(FLUSHED_DB, "DBSIZE").await?;
        if cursor != "0" || found != written || size.parse::<usize>() != Ok(written.len()) {
            self.records.wrong.borrow_mut().push(self.describe(&format!(
                "after FLUSHDB and SET of {written:?}, DBSIZE is {size}, and SCAN finds {found:?} \
                 up to cursor {cursor}"
            )));
        }
        self.records.scans.update(|count| count + 1);
        Ok(())
    }

    /// Waits until a write with an unknown outcome can no longer take effect.
    async fn await_recovery(&self) {
        let before = self.records.recoveries.get();
        while self.records.recoveries.get() == before && !self.records.is_stopping.get() {
            self.env.clock.sleep(SECOND / 10).await;
        }
    }
}

/// All clients of a run.
pub(super) struct Clients {
    records: Rc<Observations>,
    applications: Vec<KeyGroup>,
}

impl Clients {
    pub(super) fn start(sim: &mut Sim, applications: Vec<KeyGroup>) -> Self {
        let (records, mut roles) = (Rc::<Observations>::default(), vec![ClientRole::Scanner]);
        for KeyGroup { registers, lists } in applications.iter().cloned() {
            roles.extend([
                ClientRole::Registers(registers.clone()),
                ClientRole::Registers(registers),
            ]);
            roles.extend([ClientRole::Producer(lists.clone()), ClientRole::Consumer(lists)]);
        }
        for (session, role) in (1_u32..).zip(roles) {
            let label = format!("client {session}");
            let (host, mut random) = (sim.world.add_host(&label), sim.world.random(&label));
            let address = sim.cluster.addresses().swap_remove(random.index(3));
            let (now, records) = (sim.world.clock(), Rc::clone(&records));
            let client_id = ClientId { session, ..ClientId::default() };
            records.running.update(|count| count + 1);
            sim.world.start(host, move |env| -> Task {
                let client =
                    Client { env, now, random, address, connection: None, client_id, records };
                Box::pin(client.run(role))
            });
        }
        Self { records, applications }
    }

    pub(super) fn note_recovery(&self) {
        self.records.recoveries.update(|count| count + 1);
    }

    /// Stops the clients, and checks everything that they have observed.
    pub(super) fn finish(self, sim: &mut Sim, faults: FaultMode) -> Verdict {
        let Self { records, applications } = self;
        sim.run_for(SECOND);
        records.is_stopping.set(true);
        sim.until("all clients have stopped", |_| records.running.get() == 0);
        let mut wrong = records.wrong.take();
        if faults == FaultMode::None {
            wrong.extend(records.failures.take());
        }
        wrong.truncate(10);
        ensure(wrong.is_empty(), || format!("unexpected replies:\n{}", wrong.join("\n")))?;

        let (history, mut queues) = (records.history.take(), records.queues.take());
        for list in applications.iter().flat_map(|application| &application.lists) {
            let replies = send(sim, 1, [select(list), format!("LRANGE {} 0 -1", name(list))]);
            let Frame::Array(left) = &replies[1] else { panic!("LRANGE {list}: {replies:?}") };
            queues.left.extend(left.iter().map(text));
        }
        let judgement = linearizable::check(&history);
        let all = [judgement.violations, queue::check(&queues), sim.cluster.watch().violations()];
        let all = Vec::from_iter(all.iter().flatten().map(ToString::to_string));
        ensure(all.is_empty(), || all.join("\n"))?;
        let (done, _, unknown) = history.outcomes();
        ensure(judgement.undecided == 0, || {
            format!("the search for an order was abandoned; {unknown} outcomes are unknown")
        })?;
        let (pops, scans) = (queues.popped.len(), records.scans.get());
        ensure(done > 100 && pops > 5 && scans > 1, || {
            format!("only {done} operations, {pops} pops and {scans} scans have succeeded")
        })
    }
}
