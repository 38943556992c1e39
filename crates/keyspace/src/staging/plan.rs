//! Turns a command that stores a large collection into the commands that stage it.
//!
//! The command itself is executed on a frozen state, and the records that it writes are cut into
//! pieces. So nothing here knows how a type lays out its elements.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::{Args, CommandId as Id, OwnedArgs, Reply, Spec, command};
use quorate_engine::engine::Visitor;
use quorate_engine::{EngineError, Found, Reader, View};

use crate::codec::put_slice;
use crate::frozen::Rehearsal;
use crate::generic::transfer::{COPY_DESTINATION, CopyOptions};
use crate::keyspace::Keyspace;
use crate::record::Record;
use crate::revision::Moment;
use crate::space;

/// A piece ends at this many records or bytes, so that applying it takes about a millisecond.
const PIECE_RECORDS: usize = 1024;
const PIECE_BYTES: usize = 256 * 1024;
/// A larger result is not staged: all its pieces are in memory at once.
const PLAN_BYTES_MAX: usize = 512 * 1024 * 1024;
/// A command with more arguments is not staged: its sources are checked before each piece.
const ARGS_MAX: usize = 1024;

/// The commands that have the effect of one large command.
#[derive(Debug)]
pub struct Plan {
    /// The arguments of each STAGE.PUT, in order.
    pub pieces: VecDeque<OwnedArgs>,
    /// The arguments of STAGE.PUBLISH.
    pub publish: OwnedArgs,
    /// The reply to the client, if STAGE.PUBLISH answers OK.
    pub reply: Reply,
}

/// The keys that a command which can be staged only reads.
fn sources<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let destination = destination_at(spec);
    spec.key_positions(args).filter(move |at| *at != destination).map(move |at| args.at(at))
}

fn destination_at(spec: &Spec) -> usize {
    if spec.id == Id::Copy { COPY_DESTINATION } else { 1 }
}

impl Keyspace {
    /// About how many elements a command reads, if it can be staged. 0 for other commands, and for
    /// sources that only the disk knows.
    #[must_use]
    pub fn staged_reach(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> u64 {
        let sizes = || sources(spec, args).map(|key| self.elements_in_records(db, key));
        match spec.id {
            _ if args.len() > ARGS_MAX => 0,
            Id::Copy | Id::Sunionstore | Id::Zunionstore => sizes().sum(),
            Id::Sinterstore | Id::Zinterstore => sizes().min().unwrap_or_default(),
            Id::Sdiffstore | Id::Zdiffstore => sizes().next().unwrap_or_default(),
            Id::Zrangestore => self.reach(db, spec, args),
            _ => 0,
        }
    }

    /// True if a source of the command is known to be written after `revision`. This only saves
    /// work: STAGE.PUBLISH decides.
    #[must_use]
    pub fn has_newer_source(&self, db: u8, spec: &Spec, args: Args<'_>, revision: u64) -> bool {
        let mut records = sources(spec, args).filter_map(|key| self.record_in_memory(db, key));
        records.any(|record| record.revision() > revision)
    }

    /// The present state, to make a [`Plan`] on another thread. `cancelled` ends that early.
    ///
    /// # Panics
    /// Within an entry.
    pub fn planner(&self, cancelled: Arc<AtomicBool>) -> Planner {
        Planner(Rehearsal::new(Box::new(Cancellable { view: self.view(), cancelled })))
    }
}

/// See [`Keyspace::planner`].
#[derive(Debug)]
pub struct Planner(Rehearsal);

impl Planner {
    /// The plan for a command, with the `object` from STAGE.BEGIN. `None` if the command must be
    /// executed as it is, or the work was cancelled.
    ///
    /// # Errors
    /// The engine failed.
    pub fn plan(
        self,
        object: u64,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Option<Plan>, EngineError> {
        match self.0.on(|keyspace| plan(keyspace, object, db, spec, args)).0 {
            Err(EngineError::Cold) => Ok(None),
            planned => planned,
        }
    }
}

fn plan(
    keyspace: &mut Keyspace,
    object: u64,
    db: u8,
    spec: &'static Spec,
    args: Args<'_>,
) -> Result<Option<Plan>, EngineError> {
    let (to_db, replaces) = match (spec.id == Id::Copy).then(|| CopyOptions::parse(args)) {
        None => (db, true),
        Some(Ok(options)) => (options.db.unwrap_or(db), options.replace),
        Some(Err(_)) => return Ok(None),
    };
    let stamp_ms = keyspace.stamp_ms();
    // Order matters: the destination may be one of the sources.
    let versions = super::versions(&keyspace.store, db, stamp_ms, sources(spec, args))?;
    let Some(versions) = versions else { return Ok(None) };
    keyspace.begin(Moment { index: keyspace.applied() + 1, stamp_ms, seed: 0 });
    let reply = keyspace.apply(db, spec, args)?;
    if reply.is_error() || (spec.id == Id::Copy && reply == Reply::Int(0)) {
        return Ok(None);
    }
    let destination = args.at(destination_at(spec));
    let record = keyspace.store.record(&keyspace.store.place(to_db, destination))?;
    let object = object.to_string();
    let pieces = match record.as_ref().and_then(|record| record.brief().object()) {
        Some(tried) => cut(keyspace.engine(), tried, &object)?,
        None => Some(VecDeque::new()),
    };
    let Some(pieces) = pieces else { return Ok(None) };
    let record = record.map(Record::into_bytes).unwrap_or_default();
    let keys = sources(spec, args).count();
    let [count, to_db, keys] = [pieces.len(), to_db.into(), keys].map(|it| it.to_string());
    let words: [&[u8]; super::SOURCES] = [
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
    Ok(Some(Plan { pieces, publish, reply }))
}

/// The elements of `tried` as pieces for `object`; `None` if they are too large.
fn cut(
    reader: &dyn Reader,
    tried: u64,
    object: &str,
) -> Result<Option<VecDeque<OwnedArgs>>, EngineError> {
    let (all, name) = (space::sub(tried, b""), command::spec(Id::StagePut).name);
    let mut pieces = VecDeque::new();
    let mut close = |records: &[u8]| {
        let number = pieces.len().to_string();
        let words = [name.as_bytes(), object.as_bytes(), number.as_bytes(), records];
        pieces.push_back(OwnedArgs::new(words));
    };
    let (mut records, mut count, mut closed_bytes, mut fits) = (Vec::new(), 0, 0, true);
    reader.visit(all.as_slice(), &all.end(), &mut |key, value| {
        if count == PIECE_RECORDS || records.len() >= PIECE_BYTES {
            close(&records);
            (count, closed_bytes) = (0, closed_bytes + records.len());
            records.clear();
        }
        put_slice(&mut records, key.get(all.as_slice().len()..).unwrap_or_default());
        put_slice(&mut records, value);
        count += 1;
        fits = records.len() <= VALUE_BYTES_MAX && closed_bytes + records.len() <= PLAN_BYTES_MAX;
        if fits { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    close(&records);
    Ok(fits.then_some(pieces))
}

/// A view that answers [`EngineError::Cold`] once nobody wants the result. It keeps no ranges for
/// the engine's cache, because they are read only once.
struct Cancellable {
    view: Box<dyn View>,
    cancelled: Arc<AtomicBool>,
}

impl Cancellable {
    fn check(&self) -> Result<(), EngineError> {
        if self.cancelled.load(Ordering::Relaxed) { Err(EngineError::Cold) } else { Ok(()) }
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

impl Reader for Cancellable {
    fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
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

impl View for Cancellable {
    fn applied(&self) -> u64 {
        self.view.applied()
    }
}
