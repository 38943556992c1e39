//! Converts a command that stores a large collection into STAGE commands, which write the
//! collection in several smaller steps.
//!
//! The original command is executed in a dry run, and the records that it writes are split into
//! pieces. This module is therefore independent of how each data type stores its elements.
//!
//! A command is staged if it reads more than 8,192 elements. It runs as one long entry instead if
//! its result exceeds 512 MiB, if it has more than 1,024 arguments, or if it copies a stream that
//! has ever had a consumer group.

mod pieces;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_api::{Args, CommandId as Id, OwnedArgs, Reply, Spec, command};
use quorate_engine::engine::Visitor;
use quorate_engine::{
    DeferReason, EngineError, FetchJob, FoundValue, PrefetchRequest, RangeRedirect, Reader, View,
};

use crate::generic::transfer::{COPY_DESTINATION, CopyOptions};
use crate::keyspace::Keyspace;
use crate::layout::record::Record;
use crate::layout::revision::EntryContext;
use crate::layout::space;
use crate::plan::staging::pieces::CommandSplitter;
use crate::system::staging;
use crate::types::gathered::too_large;
use crate::types::sorted_set;

/// A command with more arguments is not staged, because its sources are checked before each piece.
const ARGS_MAX: usize = 1024;
/// The memory per short element of a result that is not staged, for both computing and storing it.
const ELEMENT_BYTES: u64 = 160;

/// The result of [`Keyspace::planner`].
#[derive(Debug)]
pub enum PlanResult {
    /// The command can be staged.
    Plan(Box<StagingPlan>),
    /// The command must be executed without staging, or planning was cancelled.
    AsItIs,
    /// The command would fail or change nothing, so executing it without staging needs no memory.
    StoresNothing,
    /// The command must not be executed, and receives this reply.
    Refused(Reply),
}

/// The commands that have the effect of one large command.
#[derive(Debug)]
pub struct StagingPlan {
    /// The arguments of each STAGE.PUT, in order.
    pub pieces: VecDeque<OwnedArgs>,
    /// The arguments of STAGE.PUBLISH.
    pub publish: OwnedArgs,
    /// The reply to the client, if STAGE.PUBLISH replies OK.
    pub reply: Reply,
}

/// The source keys of a command that can be staged: all its keys except the destination.
fn sources<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let destination = destination_at(spec);
    spec.key_positions(args).filter(move |at| *at != destination).map(move |at| args.at(at))
}

fn destination_at(spec: &Spec) -> usize {
    if spec.id == Id::Copy { COPY_DESTINATION } else { 1 }
}

impl Keyspace {
    /// Estimates how many elements a command reads, if the command can be staged. Returns 0 for
    /// other commands, and for sources that are only on disk.
    #[must_use]
    pub fn staged_elements(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> u64 {
        let sizes = || sources(spec, args).map(|key| self.element_records(db, key));
        match spec.id {
            _ if args.len() > ARGS_MAX => 0,
            Id::Copy | Id::Sunionstore | Id::Zunionstore => sizes().sum(),
            Id::Sinterstore | Id::Zinterstore => sizes().min().unwrap_or_default(),
            Id::Sdiffstore | Id::Zdiffstore => sizes().next().unwrap_or_default(),
            Id::Zrangestore => self
                .record_in_memory(db, args.at(2))
                .map_or(0, |record| sorted_set::reach(self.engine().resident(), &record, args)),
            _ => 0,
        }
    }

    /// The disk reads that [`Keyspace::staged_elements`] needs. Sources that are already known to
    /// be absent or small need none.
    pub fn fetch_sources(&mut self, db: u8, spec: &Spec, args: Args<'_>) -> Option<FetchJob> {
        use Id::{Copy, Sdiffstore, Sinterstore, Sunionstore};
        use Id::{Zdiffstore, Zinterstore, Zrangestore, Zunionstore};
        let is_of_sets = matches!(spec.id, Sunionstore | Sinterstore | Sdiffstore);
        let is_sorted = matches!(spec.id, Zunionstore | Zinterstore | Zdiffstore | Zrangestore);
        if !(is_of_sets || is_sorted || spec.id == Copy) || args.len() > ARGS_MAX {
            return None;
        }
        let physical = self.store.system.databases.get().row(db).physical;
        let record = |key| space::meta(physical, key).as_slice().to_vec();
        // `replaced_at_ms` skips records that are marked plain. They have no records of elements,
        // so their sizes do not matter.
        let need = |key| PrefetchRequest { key: record(key), replaced_at_ms: Some(0) };
        self.fetch(&sources(spec, args).map(need).collect::<Vec<_>>())
    }

    /// The error for a command that could be staged, if executing it without staging would probably
    /// take more memory than `bytes_max`.
    #[must_use]
    pub fn refusal_unstaged(
        &self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        bytes_max: u64,
    ) -> Option<Reply> {
        (self.staged_elements(db, spec, args).saturating_mul(ELEMENT_BYTES) > bytes_max)
            .then(too_large)
    }

    /// True if a source of the command is known to have been written after `revision`. This check
    /// only saves work: STAGE.PUBLISH checks the sources again.
    #[must_use]
    pub fn has_newer_source(&self, db: u8, spec: &Spec, args: Args<'_>, revision: u64) -> bool {
        let mut records = sources(spec, args).filter_map(|key| self.record_in_memory(db, key));
        records.any(|record| record.revision() > revision)
    }

    /// Returns a job for another thread that computes the [`StagingPlan`] of a command on the
    /// current state. `object` comes from STAGE.BEGIN. The job uses at most `bytes_max` of memory,
    /// and `cancelled` ends it early.
    ///
    /// # Panics
    /// Within an entry.
    pub fn planner(
        &self,
        object: u64,
        (db, spec, args): (u8, &'static Spec, OwnedArgs),
        bytes_max: u64,
        cancelled: Arc<AtomicBool>,
    ) -> impl FnOnce() -> Result<PlanResult, EngineError> + Send + use<> {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        // Computing the result may use a third of the memory, because a sorted set member needs
        // about twice as much memory in the STAGE.PUT pieces as during the computation.
        let gathered_bytes_max = if spec.id == Id::Copy { 0 } else { bytes_max / 3 };
        let splitter =
            Arc::new(Mutex::new(CommandSplitter::new(object, bytes_max - gathered_bytes_max)));
        let pieces = into_pieces(tried_object(self), Arc::clone(&splitter));
        let view = CancellableView { view: self.view(), cancelled };
        let dry_run = self.dry_run_on(Box::new(view), Some(pieces));
        move || {
            let (planned, _) = dry_run.run(|keyspace| {
                keyspace.store.gathered_bytes_max = gathered_bytes_max;
                // Record no key usage here, because STAGE.PUBLISH will count as the use of the
                // keys.
                keyspace.store.system.eviction.usage = None;
                plan(keyspace, &splitter, object, (db, spec, args.as_args()))
            });
            match planned {
                Err(EngineError::Deferred(DeferReason::OverMemory)) => {
                    Ok(PlanResult::Refused(too_large()))
                }
                Err(EngineError::Deferred(_)) => Ok(PlanResult::AsItIs),
                planned => planned,
            }
        }
    }
}

/// The object id that the first command of the next entry gives to a new collection.
fn tried_object(keyspace: &Keyspace) -> u64 {
    staging::staged_object(keyspace.applied() + 1)
}

/// Diverts the elements of `object` to `splitter`, with the object's prefix cut off their keys.
fn into_pieces(object: u64, splitter: Arc<Mutex<CommandSplitter>>) -> RangeRedirect {
    let all = space::sub(object, b"");
    let head = all.as_slice().len();
    let take = move |key: &[u8], value: &[u8]| {
        let mut splitter = splitter.lock().unwrap_or_else(PoisonError::into_inner);
        splitter.add(key.get(head..).unwrap_or_default(), value);
        splitter.overflow().map_or(Ok(()), |cause| Err(cause.into()))
    };
    RangeRedirect { range: all.as_slice().to_vec()..all.end(), take: Box::new(take) }
}

fn plan(
    keyspace: &mut Keyspace,
    splitter: &Mutex<CommandSplitter>,
    object: u64,
    (db, spec, args): (u8, &'static Spec, Args<'_>),
) -> Result<PlanResult, EngineError> {
    let (to_db, replaces) = match (spec.id == Id::Copy).then(|| CopyOptions::parse(args)) {
        None => (db, true),
        Some(Ok(options)) => (options.db.unwrap_or(db), options.replace),
        Some(Err(_)) => return Ok(PlanResult::StoresNothing),
    };
    let timestamp_ms = keyspace.timestamp_ms();
    // Read the versions before the command runs, because the destination may be one of the sources.
    let versions = staging::versions(&keyspace.store, db, timestamp_ms, sources(spec, args))?;
    let Some(versions) = versions else { return Ok(PlanResult::AsItIs) };
    keyspace.begin(EntryContext { index: keyspace.applied() + 1, timestamp_ms, seed: 0 });
    let reply = keyspace.apply(db, spec, args)?;
    if reply == too_large() {
        return Ok(PlanResult::Refused(reply));
    }
    if reply.is_error() || (spec.id == Id::Copy && reply == Reply::Int(0)) {
        return Ok(PlanResult::StoresNothing);
    }
    let destination = args.at(destination_at(spec));
    let record = keyspace.store.record(&keyspace.store.place(to_db, destination))?;
    let tried = record.as_ref().and_then(|record| record.brief().object());
    if tried.is_some_and(|object| object != tried_object(keyspace)) {
        return Ok(PlanResult::AsItIs);
    }
    let object = object.to_string();
    let pieces = splitter.lock().unwrap_or_else(PoisonError::into_inner).take();
    let record = record.map(Record::into_bytes).unwrap_or_default();
    let keys = sources(spec, args).count();
    let [count, to_db, keys] = [pieces.len(), to_db.into(), keys].map(|it| it.to_string());
    let words: [&[u8]; staging::SOURCES] = [
        command::spec(Id::StagePublish).name.as_bytes(),
        object.as_bytes(),
        count.as_bytes(),
        spec.name.as_bytes(),
        to_db.as_bytes(),
        if replaces { b"REPLACE" } else { b"" },
        &record,
        &versions,
        destination,
        keys.as_bytes(),
    ];
    let publish = OwnedArgs::new(words.into_iter().chain(sources(spec, args)));
    Ok(PlanResult::Plan(Box::new(StagingPlan { pieces, publish, reply })))
}

/// A view that returns [`DeferReason::Cancelled`] once the result is not needed any more. It keeps
/// no ranges for the engine's cache, because they are read only once.
struct CancellableView {
    view: Box<dyn View>,
    cancelled: Arc<AtomicBool>,
}

impl CancellableView {
    fn check(&self) -> Result<(), EngineError> {
        if self.cancelled.load(Ordering::Relaxed) {
            Err(DeferReason::Cancelled.into())
        } else {
            Ok(())
        }
    }

    fn visit_with(
        &self,
        visitor: Visitor<'_>,
        visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        visit(&mut |key, value| {
            if self.check().is_ok() { visitor(key, value) } else { ControlFlow::Break(()) }
        })?;
        self.check()
    }
}

impl Reader for CancellableView {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        self.check()?;
        self.view.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.view.visit(from, to, visitor))
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.visit_with(visitor, |visitor| self.view.visit_back(from, to, visitor))
    }
}

impl View for CancellableView {
    fn applied(&self) -> u64 {
        self.view.applied()
    }
}
