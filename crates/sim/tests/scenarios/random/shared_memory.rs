//! Tests a cache whose shards share each node's memory (`docs/design/memory.md`). While the cache
//! is filled unevenly, emptied, split, moved and restarted, it may evict keys or reject writes only
//! when a node is full.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_engine::EngineKind;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Random};

use super::{Verdict, check_seeds, ensure, strike};
use crate::growth_faults::comes_to_rest_with;
use crate::healing::{in_zones, join, order};
use crate::memory::{RESERVE, is_oom, send};
use crate::sim::{Sim, ok};

const SECOND: Duration = Duration::from_secs(1);
const LIMIT: u64 = 16 << 20;
const VALUE_BYTES: usize = 64 << 10;
/// The number of values that would use all of [`LIMIT`].
const FULL: usize = 256;
/// The number of values that still leaves a tenth of the memory free, as the manual recommends.
const ROOMY: usize = FULL * 85 / 100;
/// The minimum number of values that remain after eviction. A split may leave half as many.
const KEPT_MIN: usize = FULL * 2 / 3;
const LASTING_MAX: usize = FULL * 5 / 8;
/// The number of small keys, which outnumber the values but use almost no memory.
const SMALL_KEYS: usize = 3_000;
/// The pause between two writes. A faster writer may have to wait until other shards have evicted.
const PAUSE: Duration = Duration::from_millis(10);
const TAGS: usize = 6;
const STEPS: usize = 24;

struct CacheCluster {
    sim: Sim,
    random: Random,
    shards: u16,
    machines: u64,
    /// The node that is down or partitioned.
    away: Option<u64>,
    /// Whether the eviction policy is a `volatile` one, which spares keys without a TTL.
    spares_lasting: bool,
    /// The keys that existed after the last step, and those written since.
    keys: BTreeSet<String>,
    /// The subset of `keys` without a TTL.
    lasting: BTreeSet<String>,
    written: usize,
}

impl CacheCluster {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "cache");
        let (shards, on_disk) = ([1, 2, 4][random.index(3)], random.within(1..10));
        let look = move |spec: &mut NodeSpec| {
            (spec.shards, spec.may_grow) = (shards, true);
            spec.engine =
                if spec.number == on_disk { EngineKind::Disk } else { EngineKind::Memory };
        };
        let mut sim = in_zones(seed, 1, look, |_, config| {
            (config.max_memory_bytes, config.scrub_every) = (LIMIT, Duration::from_hours(24));
            (config.segment_bytes, config.snapshot_log_bytes) = (16 << 20, 16 << 20);
        });
        sim.cluster.watch().set_hashing(HashFrequency::Never);
        let spares_lasting = random.one_in(2);
        let policy = if spares_lasting { "volatile-lru" } else { "allkeys-lru" };
        assert_eq!(sim.ask(1, &["CONFIG", "SET", "maxmemory-policy", policy]).0, ok());
        assert_eq!(order(&mut sim, "BALANCE"), Frame::Array(Vec::new()));
        let (keys, lasting) = Default::default();
        Self {
            sim,
            random,
            shards,
            machines: 3,
            away: None,
            spares_lasting,
            keys,
            lasting,
            written: 0,
        }
    }

    /// Some of the keys of one hash tag.
    fn some_keys(&mut self) -> Vec<String> {
        let (tag, count) = (format!("{{{}}}", self.random.index(TAGS)), self.random.index(FULL));
        self.keys.iter().filter(|key| key.starts_with(&tag)).take(count).cloned().collect()
    }

    /// Picks a node that is neither down nor partitioned.
    fn some_machine(&mut self) -> u64 {
        let near = Vec::from_iter((1..=self.machines).filter(|it| self.away != Some(*it)));
        near[self.random.index(near.len())]
    }

    /// Writes keys with one hash tag, one at a time. A full cache may refuse one write, because a
    /// late memory report can keep the other shards from evicting in time.
    fn write(&mut self) -> Verdict {
        let (tag, count) = (self.random.index(TAGS), 1 + self.random.index(FULL * 3 / 4));
        let (number, value) = (self.some_machine(), "x".repeat(VALUE_BYTES));
        let lasting_in_four = [0, 0, 3, 4][self.random.index(4)];
        let mut was_refused = false;
        for _ in 0..count {
            self.written += 1;
            let key = format!("{{{tag}}}{}", self.written);
            let lasts = self.random.below(4) < lasting_in_four && self.lasting.len() < LASTING_MAX;
            let words = &["SET", &key, &value, "EX", "99999"][..if lasts { 3 } else { 5 }];
            let mut reply = self.sim.ask(number, words).0;
            if is_oom(&reply)
                && self.keys.len() > ROOMY
                && !std::mem::replace(&mut was_refused, true)
            {
                self.sim.run_for(SECOND);
                reply = self.sim.ask(number, words).0;
            }
            ensure(reply == ok(), || format!("{key} beside {} keys: {reply:?}", self.keys.len()))?;
            self.lasting.extend(lasts.then(|| key.clone()));
            self.keys.insert(key);
            self.sim.run_for(PAUSE);
        }
        Ok(())
    }

    /// Sends `command` for up to `count` keys of one hash tag, and returns those keys.
    fn change(&mut self, command: &str, count: usize) -> Vec<String> {
        let (mut keys, number) = (self.some_keys(), self.some_machine());
        keys.truncate(count);
        let lines = keys.iter().map(|key| command.replace("KEY", key));
        let replies = send(&mut self.sim, number, lines);
        assert!(replies.iter().all(|it| matches!(it, Frame::Int(_))), "{replies:?}");
        keys
    }

    /// Overwrites keys without a TTL. That needs no additional memory, so no write may be refused.
    fn overwrite(&mut self) -> Verdict {
        let (number, value) = (self.some_machine(), "y".repeat(VALUE_BYTES));
        // Any policy that is not `volatile` may evict these keys meanwhile.
        let keys = self.lasting.iter().filter(|_| self.spares_lasting);
        keys.cycle().take(FULL / 2).try_for_each(|key| {
            self.sim.run_for(PAUSE);
            let reply = self.sim.ask(number, &["SET", key, &value]).0;
            ensure(reply == ok(), || format!("{key} again: {reply:?}"))
        })
    }

    fn flush(&mut self) {
        let number = self.some_machine();
        assert_eq!(self.sim.ask(number, &["FLUSHALL"]).0, ok());
        (self.keys, self.lasting) = Default::default();
    }

    /// Cuts `victim` off in `groups`, and in no others.
    fn cut(&self, victim: u64, groups: &[u16]) {
        let (wire, victim) = (self.sim.world.wire(), self.sim.host(victim));
        wire.heal_all();
        for (group, other) in groups.iter().flat_map(|it| (1..=4).map(move |other| (*it, other))) {
            wire.cut_for(Some(group), victim, self.sim.host(other));
            wire.cut_for(Some(group), self.sim.host(other), victim);
        }
    }

    /// Changes the data while a node is down or partitioned, and then reconnects its replicas one
    /// by one.
    fn miss_writes(&mut self) -> Verdict {
        let (victim, mut groups) = (self.some_machine(), Vec::from_iter(0..=self.shards));
        self.away = Some(victim);
        self.cut(victim, &groups);
        if self.random.one_in(2) {
            self.sim.stop(victim, KillMode::Power);
        }
        // A missing node's last reported memory usage counts for 30 seconds.
        self.sim.run_for(35 * SECOND);
        if !self.random.one_in(4) {
            self.flush();
        }
        self.write()?;
        self.sim.cluster.start_all(&mut self.sim.world);
        while !groups.is_empty() {
            groups.swap_remove(self.random.index(groups.len()));
            self.cut(victim, &groups);
            self.sim.run_for(self.random.duration(Duration::ZERO..4 * SECOND));
        }
        self.away = None;
        Ok(())
    }

    /// Performs a random step. Returns its name, and how many copies of the keys it may have
    /// needed.
    fn step(&mut self) -> Result<(&'static str, usize), String> {
        match self.random.below(20) {
            0 => {
                for key in self.change("DEL KEY", FULL) {
                    self.keys.remove(&key);
                    self.lasting.remove(&key);
                }
                Ok(("a deletion", 1))
            }
            1 => {
                let keys = self.change("PERSIST KEY", LASTING_MAX - self.lasting.len());
                self.lasting.extend(keys);
                Ok(("PERSIST", 1))
            }
            2 | 3 => {
                for key in self.change("EXPIRE KEY 99999", FULL) {
                    self.lasting.remove(&key);
                }
                // The keys may still count as keys without a TTL for ten seconds.
                self.sim.run_for(10 * SECOND);
                Ok(("EXPIRE", 1))
            }
            4 => {
                self.flush();
                Ok(("FLUSHALL", 1))
            }
            5 => {
                send(&mut self.sim, 1, (0..SMALL_KEYS).map(|it| format!("SET small{it} 1")));
                Ok(("small keys without a TTL", 1))
            }
            6 => {
                strike(&mut self.sim, &mut self.random, None);
                Ok(("a fault", 1))
            }
            7 => {
                let all = 1..=self.machines;
                all.clone().for_each(|number| self.sim.stop(number, KillMode::Power));
                all.for_each(|number| self.sim.start(number));
                Ok(("a restart of all", 1))
            }
            8 | 9 => self.miss_writes().map(|()| ("writes that a machine misses", 1)),
            // A split without enough memory for its copy may evict keys or refuse writes.
            10 | 11 if self.lasting.len() < FULL / 8 => {
                let answer = order(&mut self.sim, &format!("GROW {}", self.shards + 1));
                self.shards += u16::from(answer == ok());
                self.write().map(|()| ("writes in a split", 2))
            }
            12 if self.machines == 3 => {
                join(&mut self.sim, 4);
                self.machines = 4;
                self.sim.until("it has reported", |sim| sim.node(1).table().loads.len() == 4);
                order(&mut self.sim, "BALANCE");
                self.write().map(|()| ("writes while a fourth machine is filled", 1))
            }
            13 | 14 => self.overwrite().map(|()| ("the same keys again", 1)),
            _ => self.write().map(|()| ("writes", 1)),
        }
    }

    /// Checks which keys remain after a step that needed `copies` copies of the keys.
    fn check(&mut self, copies: usize) -> Verdict {
        self.sim.run_for(SECOND);
        comes_to_rest_with(&mut self.sim, self.shards);
        self.sim.run_for(2 * SECOND);
        let found = match self.sim.ask(1, &["KEYS", "{*"]).0 {
            Frame::Array(found) => found,
            other => return Err(format!("KEYS: {other:?}")),
        };
        let before = self.keys.len();
        self.keys.retain(|key| found.contains(&Frame::Bulk(key.clone())));
        let after = self.keys.len();
        ensure(after == found.len(), || "a key has come back".to_owned())?;
        ensure(after == before || (before * copies > ROOMY && after * copies >= KEPT_MIN), || {
            format!("{after} of {before} keys are left, and {FULL} fit")
        })?;
        ensure(!self.spares_lasting || self.lasting.is_subset(&self.keys), || {
            "a key without a TTL is gone".to_owned()
        })?;
        self.lasting.retain(|key| self.keys.contains(key));
        let members = self.sim.cluster.watch().members();
        (1..=self.machines).map(|number| self.sim.host(number)).try_for_each(|host| {
            let statuses = members.iter().filter(|it| it.0 == host).map(|it| it.2.status());
            let in_memory = statuses.filter(|status| status.engine_disk_bytes == 0);
            let held: u64 = in_memory.map(|status| status.engine_payload_bytes).sum();
            ensure(held <= LIMIT + RESERVE, || format!("{host:?} holds {held} bytes"))
        })
    }
}

fn play(seed: u64) -> Verdict {
    let mut cache = CacheCluster::new(seed);
    for nth in 0..STEPS {
        cache.sim.world.forget_steps();
        let (what, copies) = cache.step().map_err(|wrong| format!("step {nth}: {wrong}"))?;
        eprintln!("{what}: {} keys, {} shards", cache.keys.len(), cache.shards);
        cache.check(copies).map_err(|wrong| format!("step {nth}, {what}: {wrong}"))?;
    }
    Ok(())
}

#[test]
fn a_cache_with_shards_evicts_and_refuses_only_when_a_machine_is_full() {
    check_seeds(2, play);
}
