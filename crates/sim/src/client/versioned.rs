//! Implements the clients of versioned keys. They run inside each node's process, like an
//! application that embeds the node, and stop with that process.
//!
//! Watchers are not tied to a node: any idle client can take over a watcher and resume it from its
//! last position.

mod fencing;
mod leasing;
mod watching;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::versioned::watch::{WatchRequest, WatchStream};
use quorate_api::versioned::{
    self, Client as _, Compact, DeleteRange, Event, EventKind, Failure, KeyRange, KeyValue, Op,
    OpResponse, Put, RangeRequest, Refusal, Request, Txn,
};
use quorate_api::{Answer, Api, OwnedCall};
use quorate_env::Env;
use quorate_env::tasks::Task;

use self::watching::Cursors;
use crate::check::Violation;
use crate::check::versioned::{Observations, PagedList};
use crate::world::TrueClock;

/// The writers' keys are `a0` to `c3`.
const PREFIXES: [&str; 3] = ["a", "b", "c"];
const KEYS_PER_PREFIX: u64 = 4;

/// The state that all clients of versioned keys share in a run.
#[derive(Debug)]
pub struct SharedState {
    now: TrueClock,
    stopping: Rc<Cell<bool>>,
    /// The responses and events that the clients have received.
    pub record: RefCell<Observations>,
    /// The watch streams that are currently not open on any node.
    free: RefCell<Vec<Cursors>>,
    values: Cell<u64>,
}

impl SharedState {
    /// The clients stop when `stopping` becomes true.
    pub fn new(now: TrueClock, stopping: Rc<Cell<bool>>) -> Rc<Self> {
        let (record, free) = (RefCell::default(), RefCell::new(Cursors::first()));
        Rc::new(Self { now, stopping, record, free, values: Cell::new(0) })
    }

    /// Starts the clients of one process.
    pub fn start(self: &Rc<Self>, env: &Env, api: &Rc<dyn Api>) {
        let client = || Client { env: env.clone(), api: Rc::clone(api), shared: Rc::clone(self) };
        env.tasks.spawn(Box::pin(client().write()));
        env.tasks.spawn(Box::pin(client().list()));
        env.tasks.spawn(Box::pin(client().follow()));
        env.tasks.spawn(Box::pin(client().lease()));
        env.tasks.spawn(Box::pin(client().lock()));
    }
}

/// One client task, which uses the API of its own node.
#[derive(Clone)]
struct Client {
    env: Env,
    api: Rc<dyn Api>,
    shared: Rc<SharedState>,
}

impl Client {
    fn below(&self, limit: u64) -> u64 {
        self.env.rng.below(limit)
    }

    fn millis(&self, millis: Range<u64>) -> Duration {
        Duration::from_millis(millis.start + self.below(millis.end - millis.start))
    }

    /// Sleeps for a random time in `millis`. Returns false if the clients must stop.
    async fn goes_on_after(&self, millis: Range<u64>) -> bool {
        self.env.clock.sleep(self.millis(millis)).await;
        !self.shared.stopping.get()
    }

    fn record<T>(&self, change: impl FnOnce(&mut Observations) -> T) -> T {
        change(&mut self.shared.record.borrow_mut())
    }

    fn violation(&self, property: &'static str, evidence: String) {
        self.shared.now.tell(&format!("{property}: {evidence}"));
        self.record(|record| record.violations.push(Violation::new(property, evidence)));
    }

    fn highest(&self) -> i64 {
        self.record(|record| record.highest)
    }

    /// Records the revision of a response, and checks that it is not below `before`, the highest
    /// revision known when the request was sent.
    fn saw(&self, revision: i64, before: i64) {
        if revision < before {
            self.violation("revisions", format!("{revision} was told after {before}"));
        }
        self.record(|record| record.highest = record.highest.max(revision));
    }

    /// Sends `request`. Returns `None` if the node failed to respond.
    async fn ask<R: Request>(&self, request: &R) -> Option<Result<R::Response, Refusal>> {
        self.call(request.call()).await.ok().map(R::parse)
    }

    fn prefix(&self) -> &'static str {
        let at = usize::try_from(self.below(PREFIXES.len() as u64)).unwrap_or(0);
        PREFIXES.get(at).unwrap_or(&"")
    }

    /// Generates a transaction with at most one operation per prefix, so that no key is written
    /// twice.
    fn transaction(&self) -> Txn {
        let first = self.prefix();
        let prefixes = PREFIXES.into_iter().filter(|it| *it == first || self.below(3) == 0);
        let operation = |prefix: &'static str| {
            let key = format!("{prefix}{}", self.below(KEYS_PER_PREFIX));
            let delete = |range| Op::DeleteRange(DeleteRange { range, prev_kv: true });
            self.shared.values.update(|values| values + 1);
            match self.below(12) {
                0 => delete(KeyRange::prefix(prefix)),
                1 | 2 => delete(KeyRange::key(key)),
                _ => Op::Put(Put {
                    prev_kv: true,
                    ..Put::new(key, self.shared.values.get().to_string())
                }),
            }
        };
        Txn { success: prefixes.map(operation).collect(), ..Txn::default() }
    }

    async fn write(self) {
        while self.goes_on_after(5..250).await {
            let (txn, before) = (self.transaction(), self.highest());
            if let Some(Ok(response)) = self.ask(&txn).await {
                let done = txn.success.iter().zip(response.responses);
                let events: Vec<_> =
                    done.flat_map(|(op, done)| events_of(op, done, response.revision)).collect();
                self.saw(response.revision, before + i64::from(!events.is_empty()));
                self.record(|record| record.writes.push(events));
            }
            if self.below(150) == 0 {
                let revision = self.highest() - self.below(30).cast_signed();
                // Ignore the result, because the watchers observe whether the compaction succeeded.
                drop(self.ask(&Compact { revision }).await);
            }
        }
    }

    async fn list(self) {
        while self.goes_on_after(100..900).await {
            let range =
                if self.below(2) == 0 { KeyRange::all() } else { KeyRange::prefix(self.prefix()) };
            if let Some(list) = self.pages(range).await {
                if list.pages.len() > 1 {
                    self.shared.now.count("a list had several pages");
                }
                self.record(|record| record.lists.push(list));
            }
        }
    }

    /// Reads a list as Kubernetes does: at the revision of the first page, or at a given one.
    async fn pages(&self, range: KeyRange) -> Option<PagedList> {
        let limit = 1 + self.below(4).cast_signed();
        let mut request = RangeRequest { limit, ..RangeRequest::new(range.clone()) };
        if self.below(3) == 0 {
            request.revision = (self.highest() - self.below(20).cast_signed()).max(0);
        }
        let mut pages = Vec::new();
        loop {
            let before = self.highest();
            let page = match self.ask(&request).await? {
                Ok(page) => page,
                Err(Refusal::FutureRevision) => {
                    self.violation("revisions", format!("{} is called future", request.revision));
                    return None;
                }
                Err(_) => return None,
            };
            self.saw(page.revision, before);
            if request.revision == 0 {
                request.revision = page.revision;
            }
            let next = page.kvs.last().map(|last| [&*last.key, b"\0"].concat());
            pages.push((page.count, page.kvs));
            let Some(next) = next.filter(|_| page.more) else {
                return Some(PagedList { range, revision: request.revision, pages });
            };
            request.range.key = next.into();
            self.goes_on_after(0..120).await;
        }
    }
}

impl versioned::Client for Client {
    type Watcher = Box<dyn WatchStream>;

    async fn call(&self, call: OwnedCall) -> Answer {
        let mut session = self.api.open();
        session.submit(call.as_call());
        poll_fn(|cx| session.poll_answer(cx)).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<Self::Watcher, Failure> {
        let mut stream = self.api.watch(AclVersion::TRUSTED)?;
        stream.create(None, request).expect("a right request");
        Ok(stream)
    }

    async fn sleep(&self, duration: Duration) {
        self.env.clock.sleep(duration).await;
    }

    fn spawn(&self, task: Task) {
        self.env.tasks.spawn(task);
    }

    fn random(&self) -> u64 {
        self.env.rng.next_u64()
    }
}

/// Returns the events that an acknowledged operation must have produced.
fn events_of(op: &Op, response: OpResponse, revision: i64) -> Vec<Event> {
    match (op, response) {
        (Op::Put(put), OpResponse::Put(done)) => {
            let prev_kv = done.prev_kv;
            let kv = KeyValue {
                key: put.key.clone(),
                value: put.value.clone(),
                create_revision: prev_kv.as_ref().map_or(revision, |prev| prev.create_revision),
                mod_revision: revision,
                version: prev_kv.as_ref().map_or(0, |prev| prev.version) + 1,
                lease: put.lease,
            };
            vec![Event { kind: EventKind::Put, kv, prev_kv }]
        }
        (_, OpResponse::DeleteRange(done)) => {
            let deletion = |prev: KeyValue| {
                let kv = KeyValue {
                    key: prev.key.clone(),
                    mod_revision: revision,
                    ..KeyValue::default()
                };
                Event { kind: EventKind::Delete, kv, prev_kv: Some(prev) }
            };
            done.prev_kvs.into_iter().map(deletion).collect()
        }
        (op, response) => panic!("{response:?} is no response to {op:?}"),
    }
}
