//! Tests that both engines return the same responses as the reference model for random requests on
//! versioned keys.

use bytes::Bytes;
use quorate_api::Reply;
use quorate_api::versioned::{
    Changes, Compact, Compare, CompareOp, CompareTarget, DeleteRange, Event, KeyRange, LeaseGrant,
    LeaseKeepAlive, LeaseList, LeaseRevoke, LeaseTimeToLive, Op, Put, RangeRequest, Refusal,
    Request, SortOrder, SortTarget, Txn, parse,
};

use crate::versioned::model::Model;
use crate::versioned::node::Node;

const STEPS: usize = 2500;

struct Fixture {
    seed: u64,
    model: Model,
    nodes: [Node; 2],
    clock_ms: i64,
    /// The number of writes that had a dry run, and how many of them still waited for the disk.
    dry_runs: [u64; 2],
}

/// Methods that generate random requests.
impl Fixture {
    fn below(&mut self, bound: i64) -> i64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.seed ^ (self.seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        ((mixed ^ (mixed >> 27)) >> 8).cast_signed() % bound
    }

    fn once_in(&mut self, times: i64) -> bool {
        self.below(times) == 0
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len().try_into().unwrap())).unwrap()].clone()
    }

    /// Short keys are few, so they get long histories. Zero bytes are escaped in the history.
    fn key(&mut self) -> Bytes {
        (0..=self.below(4)).map(|_| self.pick(&[0, 1, b'a', 0xff])).collect()
    }

    fn keys(&mut self) -> KeyRange {
        match self.below(8) {
            0..2 => KeyRange::key(self.key()),
            2..4 => KeyRange::prefix(self.key()),
            4..6 => KeyRange { key: self.key(), range_end: self.key() },
            6 => KeyRange { key: self.key(), range_end: vec![0].into() },
            _ => KeyRange::all(),
        }
    }

    /// Usually returns 0, and otherwise a revision in or near the retained history.
    fn revision(&mut self, once_in: i64) -> i64 {
        let oldest = (self.model.compacted - 2).max(0);
        let chosen = oldest + self.below(self.model.revision() + 3 - oldest);
        if self.once_in(once_in) { chosen } else { 0 }
    }

    fn value(&mut self) -> Bytes {
        vec![self.pick(b"xyz"); self.pick(&[0, 1, 1, 200, 3000])].into()
    }

    fn range(&mut self) -> RangeRequest {
        use SortTarget::{Create, Key, Mod, Value, Version};
        RangeRequest {
            range: self.keys(),
            limit: self.pick(&[0, 0, 1, 2, 5, 40]),
            revision: self.revision(2),
            sort_order: self.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            sort_target: self.pick(&[Key, Key, Key, Key, Version, Create, Mod, Value]),
            keys_only: self.once_in(4),
            count_only: self.once_in(6),
            min_mod_revision: self.revision(10),
            max_mod_revision: self.revision(10),
            min_create_revision: self.revision(10),
            max_create_revision: self.revision(10),
        }
    }

    fn put(&mut self) -> Put {
        let (ignore_value, ignore_lease) = (self.once_in(20), self.once_in(20));
        let value = if ignore_value { Bytes::new() } else { self.value() };
        let lease = if !ignore_lease && self.once_in(6) { self.lease() } else { 0 };
        Put { key: self.key(), value, lease, prev_kv: self.once_in(2), ignore_value, ignore_lease }
    }

    fn lease(&mut self) -> i64 {
        self.pick(&[-7, 1, 2, 3])
    }

    fn compare(&mut self) -> Compare {
        use CompareOp::{Equal, Greater, Less, NotEqual};
        let target = match self.below(5) {
            0 => CompareTarget::Version(self.below(3)),
            1 => CompareTarget::Create(self.revision(2)),
            2 => CompareTarget::Mod(self.revision(2)),
            3 => CompareTarget::Lease(self.below(2)),
            _ => CompareTarget::Value(self.value()),
        };
        Compare { range: self.keys(), target, op: self.pick(&[Equal, NotEqual, Less, Greater]) }
    }

    fn op(&mut self) -> Op {
        match self.below(40) {
            0..24 => Op::Put(self.put()),
            24..31 => Op::Range(self.range()),
            31..36 => Op::Txn(self.txn()),
            number => {
                let range = if number == 39 { self.keys() } else { KeyRange::key(self.key()) };
                Op::DeleteRange(DeleteRange { range, prev_kv: self.once_in(2) })
            }
        }
    }

    fn txn(&mut self) -> Txn {
        Txn {
            compare: (0..self.below(3)).map(|_| self.compare()).collect(),
            success: (0..self.below(5)).map(|_| self.op()).collect(),
            failure: (0..self.below(5)).map(|_| self.op()).collect(),
        }
    }
}

/// Methods that execute the steps of the test.
impl Fixture {
    /// Executes `request` on both nodes, and returns their identical response. Asserts that a
    /// request waits for the disk only if it is a write that needed a dry run to prefetch its
    /// records.
    fn run<R: Request>(&mut self, request: &R) -> Result<R::Response, Refusal> {
        let call = request.call();
        let [in_memory, on_disk] = self.nodes.each_mut().map(|node| {
            let had_dry_run = call.spec.is_write() && node.read_ahead(&call);
            let waited = node.keyspace.engine().stats().waited_reads;
            let reply = node.execute(&call);
            let has_waited = node.keyspace.engine().stats().waited_reads > waited;
            assert!(had_dry_run || !has_waited, "{:?}", call.args);
            self.dry_runs[0] +=
                u64::from(had_dry_run && node.keyspace.engine().background().is_some());
            self.dry_runs[1] += u64::from(has_waited);
            node.keyspace.release();
            reply
        });
        assert_eq!(in_memory, on_disk, "{call:?}");
        R::parse(in_memory)
    }

    fn transact(&mut self) {
        let txn = self.txn();
        let expected = parse::txn(txn.args().as_args()).and_then(|txn| self.model.txn(&txn));
        assert_eq!(self.run(&txn), expected, "{txn:?}");
    }

    fn read(&mut self) {
        let request = self.range();
        assert_eq!(self.run(&request), self.model.range(&request), "{request:?}");
    }

    fn watch(&mut self) {
        let (range, start_revision) = (self.keys(), self.revision(1).max(1));
        let (limit, prev_kv) = (self.pick(&[0, 1, 30]), self.once_in(2));
        let request = Changes { range, start_revision, limit, prev_kv, block: None };
        let response = self.run(&request);
        if start_revision < self.model.compacted {
            return assert_eq!(
                response,
                Err(Refusal::Compacted { revision: self.model.compacted })
            );
        }
        let response = response.unwrap();
        assert!(response.next_revision > start_revision.min(self.model.revision()), "{request:?}");
        let events = (start_revision..response.next_revision).flat_map(|it| self.model.events(it));
        let shown =
            |it: &Event| Event { prev_kv: it.prev_kv.clone().filter(|_| prev_kv), ..it.clone() };
        let events = events.filter(|event| request.range.contains(&event.kv.key)).map(shown);
        assert_eq!(response.events, events.collect::<Vec<_>>(), "{request:?}");
    }

    fn compact(&mut self) {
        let revision = self.revision(1);
        let expected = match revision {
            _ if revision <= self.model.compacted => {
                Err(Refusal::Compacted { revision: self.model.compacted })
            }
            _ if revision > self.model.revision() => Err(Refusal::FutureRevision),
            _ => Ok(self.model.revision()),
        };
        assert_eq!(self.run(&Compact { revision }).map(|it| it.revision), expected);
        self.model.compacted = if expected.is_ok() { revision } else { self.model.compacted };
    }

    fn use_lease(&mut self) {
        let id = self.lease();
        let known = self.model.leases.get(&id).map(|(ttl, _)| *ttl);
        let started = |ttl, clock_ms| (ttl, clock_ms + 1000 * ttl + 500);
        match self.below(8) {
            0..4 => {
                let ttl = self.below(9);
                let expected = known.map_or(Ok(ttl.max(2)), |_| Err(Refusal::LeaseExists));
                assert_eq!(self.run(&LeaseGrant { ttl, id }).map(|it| it.ttl), expected);
                self.model.leases.entry(id).or_insert(started(ttl.max(2), self.clock_ms));
            }
            4..6 => {
                assert_eq!(self.run(&LeaseKeepAlive { id }).unwrap().ttl, known.unwrap_or(0));
                self.model.leases.extend(known.map(|ttl| (id, started(ttl, self.clock_ms))));
            }
            6 => {
                let expected = self.model.revoke(id).map(|()| self.model.revision());
                assert_eq!(self.run(&LeaseRevoke { id }).map(|it| it.revision), expected);
            }
            _ => {
                let found = self.run(&LeaseTimeToLive { id, keys: true }).unwrap();
                let keys = self.model.present().values().filter(|kv| kv.lease == id);
                assert_eq!(found.keys, keys.map(|kv| kv.key.clone()).collect::<Vec<_>>());
                assert_eq!(
                    (found.granted_ttl, found.ttl < 0),
                    (known.unwrap_or(0), known.is_none())
                );
                assert_eq!(self.run(&LeaseList).unwrap().leases.len(), self.model.leases.len());
            }
        }
    }

    fn tick(&mut self) {
        let to_ms = (self.clock_ms + self.below(900) - 100).max(0);
        self.clock_ms = to_ms.clamp(self.clock_ms, self.clock_ms + 500);
        let due = self.model.leases.iter().filter(|(_, (_, deadline))| *deadline <= self.clock_ms);
        let mut due: Vec<_> =
            due.map(|(id, (_, deadline))| (*deadline, id.cast_unsigned())).collect();
        due.sort_unstable();
        due.iter().for_each(|(_, id)| self.model.revoke(id.cast_signed()).unwrap());
        for node in &mut self.nodes {
            assert_eq!(node.tick(to_ms.cast_unsigned()), Reply::Int(due.len().try_into().unwrap()));
        }
    }

    fn step(&mut self) {
        match self.below(200) {
            0..80 => self.transact(),
            80..145 => self.read(),
            145..160 => self.watch(),
            160..175 => self.use_lease(),
            175..187 => self.tick(),
            187 => self.compact(),
            188..196 => self.nodes.iter_mut().for_each(|node| _ = node.housekeep(30)),
            196..199 => self.nodes[1].flush(),
            _ => self.nodes[0] = self.nodes[1].restored(),
        }
        let [one, other] = self.nodes.each_ref().map(|node| node.keyspace.digest());
        assert_eq!(one, other);
        let figures = self.nodes[0].keyspace.versioned();
        let expected = (self.model.revision(), self.model.present().len() as u64);
        assert_eq!((figures.revision, figures.keys), expected);
    }
}

#[test]
fn random_etcd_requests_match_a_model_and_cleanup_leaves_no_stale_records() {
    let given = std::env::var("QUORATE_TEST_SEED").ok().map(|seed| seed.parse().unwrap());
    let seed = given.unwrap_or(1);
    println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-keyspace --test all versioned random");
    let nodes = [Node::in_memory(), Node::on_disk()];
    let mut world = Fixture { seed, model: Model::new(), nodes, clock_ms: 0, dry_runs: [0; 2] };
    (0..STEPS).for_each(|_| world.step());
    // A scan that ends among deleted records may read slightly further than its dry run did, so a
    // few writes still wait for the disk.
    let [dry_runs, waited] = world.dry_runs;
    println!("{waited} of {dry_runs} writes with a dry run have waited");
    assert!(waited < dry_runs / 10);
    for id in world.model.leases.clone().into_keys() {
        world.run(&LeaseRevoke { id }).unwrap();
    }
    world.run(&DeleteRange { range: KeyRange::all(), prev_kv: false }).unwrap();
    let revision = world.run(&Put::new("last", "")).unwrap().revision;
    world.run(&Compact { revision }).unwrap();
    for node in &mut world.nodes {
        while node.housekeep(1000) {}
        assert_eq!(node.records(7, 13), 3, "the last key, its change, and its absence before");
        assert!(node.keyspace.versioned().history_bytes < 200);
    }
}
