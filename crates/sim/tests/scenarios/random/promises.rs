//! Tests scripts, consumer groups, pub/sub, eviction and backups concurrently under faults. Each
//! client checks the guarantee of one feature against the replies that it receives.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_engine::EngineKind;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_sim::resp::Frame;
use quorate_sim::world::Random;

use super::{SHARDS, Verdict, check_seeds, ensure, recover, strike};
use crate::memory::limited_with_shards;
use crate::queues::Connection;
use crate::sim::{Sim, ok};

const TRANSFER: &str =
    "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1])
    return redis.call('GET', KEYS[1]) + redis.call('GET', KEYS[2])";
/// Writes an evictable hash with two fields. About thirty such keys fill the store.
const CACHE: &str = "redis.call('HSET', KEYS[1], 'a', string.rep('v', 250000), 'b', 'v')
    return redis.call('EXPIRE', KEYS[1], 9000)";

#[derive(Debug, Default)]
struct CheckResults {
    wrong: Vec<String>,
    /// How often each kind of client has checked its guarantee.
    checked: BTreeMap<&'static str, u64>,
    names: u64,
    /// The acknowledged stream entries. `delivered` holds those that a consumer has received.
    added: BTreeSet<String>,
    delivered: BTreeSet<String>,
    /// The acknowledged cache keys. `evicted` holds those that were later found missing.
    cached: Vec<String>,
    evicted: BTreeSet<String>,
    /// The two keys of the transfers.
    accounts: [&'static str; 2],
    is_over: bool,
}

struct Client {
    env: Env,
    node: u64,
    connection: Connection,
    book: Rc<RefCell<CheckResults>>,
}

fn text(frame: &Frame) -> &str {
    let Frame::Bulk(text) = frame else { panic!("{frame:?}") };
    text
}

fn items(frame: &Frame) -> &[Frame] {
    let Frame::Array(items) = frame else { panic!("{frame:?}") };
    items
}

impl Client {
    /// Sends a command. Returns `None` after any failure, and the client then reconnects.
    async fn ask(&mut self, words: &[&str]) -> Option<Frame> {
        self.connection.ask(words).await.filter(|reply| !matches!(reply, Frame::Error(_)))
    }

    fn check(&self, promise: &'static str, holds: bool, seen: impl std::fmt::Debug) {
        let book = &mut *self.book.borrow_mut();
        *book.checked.entry(promise).or_default() += 1;
        book.wrong.extend((!holds).then(|| format!("{promise}: node {}: {seen:?}", self.node)));
    }

    fn name(&self) -> u64 {
        let book = &mut *self.book.borrow_mut();
        book.names += 1;
        book.names
    }

    async fn transfer(&mut self) -> Option<()> {
        let amount = self.name().to_string();
        let [debit, credit] = self.book.borrow().accounts;
        let sum = self.ask(&["EVAL", TRANSFER, "2", debit, credit, &amount]).await?;
        self.check("a script is atomic", sum == Frame::Int(0), sum);
        let both = self.ask(&["MGET", debit, credit]).await?;
        let sum: i64 = items(&both).iter().map(|it| text(it).parse::<i64>().unwrap()).sum();
        self.check("a script is atomic", sum == 0, both);
        Some(())
    }

    async fn add(&mut self) -> Option<()> {
        let id = self.ask(&["XADD", "stream", "*", "f", "v"]).await?;
        let is_new = self.book.borrow_mut().added.insert(text(&id).to_owned());
        self.check("an id is given once", is_new, id);
        Some(())
    }

    async fn consume(&mut self) -> Option<()> {
        let read = ["XREADGROUP", "GROUP", "g", "c", "BLOCK", "300", "STREAMS", "stream", ">"];
        let Frame::Array(streams) = self.ask(&read).await? else { return Some(()) };
        for entry in items(&items(&streams[0])[1]) {
            let id = text(&items(entry)[0]);
            let is_new = self.book.borrow_mut().delivered.insert(id.to_owned());
            self.check("a group delivers an entry once", is_new, id);
        }
        Some(())
    }

    async fn publish(&mut self) -> Option<()> {
        let name = self.name().to_string();
        self.connection.send(&["MULTI"]).await?;
        self.connection.send(&["SET", &name, "v"]).await?;
        self.connection.send(&["PUBLISH", "news", &format!("{} {name}", self.node)]).await?;
        self.connection.send(&["EXEC"]).await?;
        for _ in 0..4 {
            self.connection.hear().await.filter(|reply| !matches!(reply, Frame::Error(_)))?;
        }
        Some(())
    }

    async fn subscribe(&mut self, addr: &str) -> Option<()> {
        let mut subscriber = Connection::open(&self.env, addr).await;
        subscriber.ask(&["SUBSCRIBE", "news"]).await?;
        let mut last = BTreeMap::new();
        while let Frame::Array(message) = subscriber.hear().await? {
            let (node, name) = text(&message[2]).split_once(' ').unwrap();
            let number: u64 = name.parse().unwrap();
            let before = last.insert(node.to_owned(), number);
            self.check("messages of a node come once and in order", before < Some(number), name);
            let exists = self.ask(&["EXISTS", name]).await?;
            self.check("a message comes after its write", exists == Frame::Int(1), name);
        }
        None
    }

    async fn cache(&mut self) -> Option<()> {
        let key = format!("cached{}", self.name());
        self.ask(&["EVAL", CACHE, "1", &key]).await?;
        self.book.borrow_mut().cached.push(key);
        for _ in 0..4 {
            let count = self.book.borrow().cached.len() as u64;
            let nth = usize::try_from(self.env.rng.below(count)).unwrap();
            let key = self.book.borrow().cached[nth].clone();
            let was_gone = self.book.borrow().evicted.contains(&key);
            let fields = self.ask(&["HLEN", &key]).await?;
            if was_gone {
                self.check("an evicted key stays gone", fields == Frame::Int(0), key);
            } else if fields == Frame::Int(0) {
                self.book.borrow_mut().evicted.insert(key);
            } else {
                self.check("a key is evicted as a whole", fields == Frame::Int(2), key);
            }
        }
        self.env.clock.sleep(Duration::from_millis(100)).await;
        Some(())
    }
}

fn start_client(sim: &mut Sim, node: u64, kind: u64, book: Rc<RefCell<CheckResults>>) {
    let addr = sim.cluster.addresses()[usize::try_from(node - 1).unwrap()].clone();
    let host = sim.world.add_host("a client");
    sim.world.start(host, move |env| -> Task {
        Box::pin(async move {
            let connection = Connection::open(&env, &addr).await;
            let mut client = Client { env: env.clone(), node, connection, book };
            while !client.book.borrow().is_over {
                let done = match kind {
                    0 => client.transfer().await,
                    1 => client.add().await,
                    2 => client.consume().await,
                    3 => client.publish().await,
                    4 => client.subscribe(&addr).await,
                    _ => client.cache().await,
                };
                env.clock.sleep(Duration::from_millis(env.rng.below(100))).await;
                if done.is_none() {
                    client.connection = Connection::open(&env, &addr).await;
                }
            }
            std::future::pending::<()>().await;
        })
    });
}

fn play(seed: u64, shards: u16) -> Verdict {
    let mut random = Random::new(seed, "promises");
    let engine = if seed % 3 == 2 { EngineKind::Disk } else { EngineKind::Memory };
    let (mut sim, _) = limited_with_shards(engine, shards);
    assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]).0, ok());
    assert_eq!(sim.ask(1, &["XGROUP", "CREATE", "stream", "g", "$", "MKSTREAM"]).0, ok());
    let accounts = ["debit", if shards == 0 { "credit" } else { "{debit}credit" }];
    let book = Rc::new(RefCell::new(CheckResults { accounts, ..CheckResults::default() }));
    for (node, kind) in (1..=3).flat_map(|node| (0..6).map(move |kind| (node, kind))) {
        start_client(&mut sim, node, kind, Rc::clone(&book));
    }
    for round in 0..5 {
        // Target the leader of each Raft group in turn.
        sim.group = ShardId(round % (shards + 1));
        sim.run_for(random.duration(Duration::from_millis(600)..Duration::from_millis(1500)));
        let applied = sim.statuses().iter().map(|it| it.applied).max().unwrap();
        if shards == 0
            && let Ok(index) = sim.back_up(random.within(1..4))
        {
            ensure(index >= applied, || format!("a backup at {index} lacks entry {applied}"))?;
        }
        strike(&mut sim, &mut random, None);
    }
    book.borrow_mut().is_over = true;
    recover(&mut sim);
    let rest = sim.ask(2, &["XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">"]).0;
    ensure(!matches!(rest, Frame::Error(_)), || format!("{rest:?}"))?;
    let pending = sim.ask(2, &["XPENDING", "stream", "g", "-", "+", "60000"]).0;
    let pending = BTreeSet::from_iter(items(&pending).iter().map(|it| text(&items(it)[0])));
    let book = book.borrow();
    let lost = book.added.union(&book.delivered).find(|id| !pending.contains(id.as_str()));
    ensure(lost.is_none(), || format!("the group has lost {lost:?}"))?;
    ensure(book.wrong.is_empty(), || format!("{:#?}", book.wrong))?;
    ensure(book.checked.len() == 7, || format!("only these were checked: {:?}", book.checked))
}

#[test]
fn scripts_consumer_groups_pubsub_eviction_and_backups_stay_correct_under_faults() {
    check_seeds(6, |seed| play(seed, 0));
}

#[test]
fn with_shards_scripts_consumer_groups_pubsub_and_eviction_are_correct_under_faults() {
    check_seeds(2, |seed| play(seed, SHARDS));
}
