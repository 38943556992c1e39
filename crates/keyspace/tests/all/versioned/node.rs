//! Provides a test harness that executes requests on a keyspace in the same way as a replica.

use std::ops::ControlFlow;

use quorate_api::versioned::{Refusal, Request};
use quorate_api::{CommandId, OwnedArgs, OwnedCall, Reply, command};
use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, Engine, EngineFactory as _, MemoryEngine};
use quorate_keyspace::snapshot::{SnapshotRestorer, export};
use quorate_keyspace::{
    CLUSTER_FORMAT, EntryContext, Keyspace, ReadBudget, ReadOutcome, RecordAccess,
};
use tempfile::TempDir;

/// Buffers so small that most records are only on the disk.
const SMALL: DiskOptions = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 64 * 1024 };

pub(crate) struct Node {
    pub(crate) keyspace: Keyspace,
    _dir: Option<TempDir>,
}

/// The timestamp of an entry is its index, in seconds.
fn begin(keyspace: &mut Keyspace) {
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 1000 * index, seed: index });
}

/// The call of a command line.
pub(crate) fn call(line: &str) -> OwnedCall {
    let call = OwnedCall::new(line.split(' ')).unwrap();
    OwnedCall { spec: call.spec.asked_for(call.args.as_args()), ..call }
}

impl Node {
    fn on(engine: Box<dyn Engine>, dir: Option<TempDir>) -> Self {
        let mut node = Self { keyspace: Keyspace::open(engine).unwrap(), _dir: dir };
        node.entry(|keyspace| keyspace.system_put(CLUSTER_FORMAT, vec![3].into()).unwrap());
        node
    }

    pub(crate) fn in_memory() -> Self {
        Self::on(Box::new(MemoryEngine::new()), None)
    }

    pub(crate) fn on_disk() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = DiskFactory::new(SMALL).fresh(dir.path()).unwrap();
        disk.seal(b"").unwrap();
        Self::on(Box::new(ThreadedEngine::inline(disk)), Some(dir))
    }

    pub(crate) fn entry<T>(&mut self, work: impl FnOnce(&mut Keyspace) -> T) -> T {
        begin(&mut self.keyspace);
        let result = work(&mut self.keyspace);
        self.keyspace.finish().unwrap();
        result
    }

    pub(crate) fn run<R: Request>(&mut self, request: &R) -> Result<R::Response, Refusal> {
        R::parse(self.execute(&request.call()))
    }

    pub(crate) fn say(&mut self, line: &str) -> Reply {
        self.execute(&call(line))
    }

    pub(crate) fn execute(&mut self, call: &OwnedCall) -> Reply {
        let (spec, args) = (call.spec, call.args.as_args());
        if spec.is_write() {
            return self.entry(|keyspace| keyspace.apply(0, spec, args).unwrap());
        }
        let read = self.keyspace.read(&ReadBudget::of_a_turn(), 0, 0, spec, args);
        let on_a_lane =
            |_| self.keyspace.freeze().read(&ReadBudget::of_an_entry(), 0, 0, spec, args);
        let Ok(ReadOutcome::Reply(reply)) = read.or_else(on_a_lane) else { panic!("{call:?}") };
        reply
    }

    /// Prefetches the records that a write will read. Returns true if that required a dry run.
    pub(crate) fn read_ahead(&mut self, call: &OwnedCall) -> bool {
        let (spec, args) = (call.spec, call.args.as_args());
        let mut needs = Vec::new();
        self.keyspace.add_needs_of(
            &RecordAccess::Internal { command: spec.id, args },
            0,
            &mut needs,
        );
        if let Some(fetch) = self.keyspace.fetch(&needs) {
            assert!(self.keyspace.hold(fetch.run().into()).unwrap());
        }
        let needs_dry_run = self.keyspace.reads_unnamed_records(spec.id, args);
        if needs_dry_run {
            let (reply, fetched) = self.keyspace.dry_run().run(|keyspace| {
                begin(keyspace);
                keyspace.apply(0, spec, args)
            });
            reply.unwrap();
            assert!(self.keyspace.hold(fetched).unwrap());
        }
        needs_dry_run
    }

    /// Advances the lease clock, and returns how many leases have ended.
    pub(crate) fn tick(&mut self, to_ms: u64) -> Reply {
        let spec = command::spec(CommandId::VkvTick);
        let args = OwnedArgs::new([spec.name, &to_ms.to_string()]);
        self.entry(|keyspace| keyspace.apply(0, spec, args.as_args()).unwrap())
    }

    /// One round of housekeeping; true if more is left.
    pub(crate) fn housekeep(&mut self, records: usize) -> bool {
        self.entry(|keyspace| keyspace.housekeep(0, records).unwrap().more)
    }

    /// Writes all records to the disk, if there is one.
    pub(crate) fn flush(&mut self) {
        let Some(background) = self.keyspace.engine_mut().background_mut() else { return };
        background.checkpoint();
        while let Some(work) = background.take_work() {
            work.run();
            background.settle().unwrap();
        }
    }

    /// Returns a copy of this node on the memory engine, made by exporting and restoring a
    /// snapshot.
    pub(crate) fn restored(&self) -> Self {
        let mut restore = SnapshotRestorer::new(Box::new(MemoryEngine::new()));
        export(&*self.keyspace.view(), &mut |piece| {
            restore.feed(piece).unwrap();
            ControlFlow::Continue(())
        })
        .unwrap();
        Self { keyspace: restore.finish().unwrap(), _dir: None }
    }

    /// Counts the engine records whose first key byte is in `from..to`.
    pub(crate) fn records(&self, from: u8, to: u8) -> u64 {
        self.keyspace.engine().count(&[from], &[to], &mut || Ok(())).unwrap()
    }
}
