//! Implements the state machine, which applies committed entries to the keyspace and produces
//! replies. The result depends only on the state and the entry, so it is the same on every replica.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::shards::{Ownership, ShardMap};
use quorate_api::{Answer, CommandId, Error, Message, Reply};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{
    CommittedEntry, ConfigurationChange, EntryBody, Index, MemberChange, MembershipConfig, NodeId,
    Term,
};
use quorate_engine::{BackgroundOps, Engine, EngineError};
use quorate_keyspace::{
    EntryContext, FlushEvent, Keyspace, ListFormat, ReadBudget, ReadOutcome, blocked_on,
};

use crate::encoding::entry::{CleanupLimits, Command, Part, PartDecoder};
use crate::encoding::format::CARRIED_FORMAT;
use crate::encoding::members::{self, ConfChangeMetadata, Members};
use crate::encoding::presentation::TopologySettings;
use crate::encoding::shards::{GroupShardingRole, Layout};
use crate::encoding::split::{ShardSplitPhase, SplitConfChange};
use crate::encoding::taken_over::ReplacedClusters;
use crate::encoding::tickets;
use crate::state::carry;
use crate::state::catalog::Catalog;
use crate::state::error::ApplyError;
use crate::state::outcome::outcome_of;
use crate::state::placed::{BatchReads, InterleavedReadView, ReadCursor};
use crate::state::rights;

/// Identifies the session that receives the reply to one request of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyDestination {
    /// A session on the node that proposed the entry.
    Proposer,
    /// A session on `node`, which forwarded the request to the leader in the batch numbered
    /// `forward`.
    Origin { node: NodeId, forward: u64 },
    /// The session, on any node, whose blocked command has this ID.
    Ticket(u64),
}

/// A reply, or related information, that the state machine emits while it applies a request.
#[derive(Debug)]
pub(crate) enum ApplyOutput {
    Answer(Answer),
    /// A blocking command has found nothing, so its client blocks with the ID `ticket`. `part` is
    /// the command's byte range in the entry.
    Waits {
        ticket: u64,
        part: std::ops::Range<usize>,
    },
    /// A view of the state for a read of many keys. A worker thread computes the reply from it.
    View(Box<InterleavedReadView>),
    /// The reply to a change of ACL users or alarms. It is sent when the other members have applied
    /// the entry, too.
    Everywhere(Reply),
    /// The revisions written by the request that is answered next. Emitted only while the keyspace
    /// records all changes.
    Wrote(std::ops::Range<u64>),
    /// The database flushes (FLUSHDB, FLUSHALL) of the request that is answered next.
    Flushed(Vec<FlushEvent>),
    /// The messages of the forwarded request that is answered next. Its client's node publishes
    /// them.
    Published(Vec<Message>),
    /// Announces that the replies to a forwarded batch with this many writes follow.
    Batch(u64),
    /// How long a worker thread took to execute the request that is answered next.
    Took(std::time::Duration),
}

/// The members, the voters, the cluster format and the shard layout, as of one applied entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// The present and former members.
    pub members: Members,
    /// The voters and learners.
    pub configuration: MembershipConfig,
    /// The format version in which the cluster writes its data.
    pub format: u64,
    /// The shard layout. Only the root group of a sharded cluster has one.
    pub layout: Option<Arc<Layout>>,
    /// The keyspace notifications that are published.
    pub key_events: quorate_api::KeyEvents,
}

/// An entry whose client requests are applied, but which still awaits `StateMachine::finish`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartlyAppliedEntry {
    records_before: u64,
    housekeep: Option<CleanupLimits>,
}

/// A callback that receives the replies of an entry, in order.
pub(crate) type ReplySink<'a> = &'a mut dyn FnMut(ReplyDestination, ApplyOutput);

/// How many checkpoints of the state digest are kept for comparison with other members.
const CHECKPOINTS: usize = 1024;
/// The number of log entries between two checkpoints of the state digest.
const CHECKPOINT_ENTRIES: u64 = 64;

/// The replicated state of one group on this node.
#[derive(Debug)]
pub struct StateMachine {
    keyspace: Keyspace,
    catalog: Catalog,
    configuration: MembershipConfig,
    applied_term: Term,
    /// The Pub/Sub messages that the log entry contains for the request that is being applied.
    published: Vec<Message>,
    spans: Vec<quorate_api::Span>,
    checkpoints: VecDeque<(Index, u64)>,
    pub(crate) writes: u64,
    pub(crate) entries: u64,
    /// How many blocking commands have had a result, for the clients of any member.
    pub(crate) blocking_results: u64,
    /// The bytes of the entries applied since this state was loaded.
    pub(crate) entry_bytes: u64,
    /// The work that applying the last entry took, measured in records.
    pub(crate) last_records: u64,
    /// The last housekeeping round has left expired keys, garbage or indexing work for another
    /// round.
    pub(crate) more_to_clean: bool,
    /// A read between pipelined writes gets a new keyspace view only while the existing views pin
    /// no more than this many bytes. The limit has no effect on the replicated state.
    pub(crate) held_bytes_max: u64,
    /// The last entry that the leader executed speculatively on the event loop. Its records are in
    /// the CPU cache, so applying it needs no prefetch hints.
    pub(crate) tried_on_loop: Index,
}

/// The upper bound of [`StateMachine::held_bytes_max`], however high the memory limit is.
pub(crate) const HELD_BYTES_MAX: u64 = 64 * 1024 * 1024;

impl StateMachine {
    /// Opens the state machine whose state is stored in `engine`.
    pub fn open(engine: Box<dyn Engine>) -> Result<Self, ApplyError> {
        Self::of(Keyspace::open(engine)?)
    }

    /// Creates a state machine from a keyspace, such as one restored from a snapshot.
    pub fn of(keyspace: Keyspace) -> Result<Self, ApplyError> {
        let mut machine = Self {
            catalog: Catalog::load(&keyspace)?,
            keyspace,
            published: Vec::new(),
            configuration: MembershipConfig::default(),
            applied_term: Term(0),
            tried_on_loop: Index(0),
            spans: Vec::new(),
            checkpoints: VecDeque::new(),
            writes: 0,
            entries: 0,
            blocking_results: 0,
            entry_bytes: 0,
            last_records: 0,
            more_to_clean: false,
            held_bytes_max: HELD_BYTES_MAX,
        };

        machine.catalog.share_ownership(&mut machine.keyspace);
        if let Some(bytes) = machine.keyspace.system_get(members::CONFIGURATION)? {
            machine.configuration = MembershipConfig::decode(bytes)
                .map_err(|error| ApplyError::Record("configuration", error))?;
        }

        Ok(machine)
    }

    /// Returns a copy that serves reads while this state machine is on a worker thread, or `None`
    /// if the engine cannot provide one.
    pub(crate) fn read_only_copy(&self) -> Option<Self> {
        self.keyspace.read_only_copy().map(|keyspace| Self {
            tried_on_loop: Index(0),
            keyspace,
            catalog: self.catalog.clone(),
            configuration: self.configuration.clone(),
            spans: Vec::new(),
            published: Vec::new(),
            checkpoints: self.checkpoints.clone(),
            ..*self
        })
    }

    /// Returns the keyspace.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Consumes the state machine, and returns its keyspace.
    pub fn into_keyspace(self) -> Keyspace {
        self.keyspace
    }

    pub(crate) fn keyspace_mut(&mut self) -> &mut Keyspace {
        &mut self.keyspace
    }

    pub(crate) fn keyspace_and_catalog(&mut self) -> (&mut Keyspace, &Catalog) {
        (&mut self.keyspace, &self.catalog)
    }

    /// The engine's background work, if it has any.
    pub(crate) fn background(&mut self) -> Option<&mut dyn BackgroundOps> {
        self.keyspace.engine_mut().background_mut()
    }

    pub(crate) fn has_space(&self) -> bool {
        self.keyspace.engine().background().is_none_or(BackgroundOps::has_space)
    }

    /// Asks the engine to make everything applied so far durable.
    pub(crate) fn flush_soon(&mut self) {
        if let Some(background) = self.background() {
            background.checkpoint();
        }
    }

    /// The members and the format of the cluster, as of this state.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The voters and learners, as of this state.
    pub fn configuration(&self) -> &MembershipConfig {
        &self.configuration
    }

    /// Returns a copy of the cluster state, for comparison after a membership change.
    pub(crate) fn cluster_state(&self) -> ClusterState {
        ClusterState {
            members: self.catalog.members().clone(),
            configuration: self.configuration.clone(),
            format: self.catalog.format(),
            layout: self.catalog.layout().cloned(),
            key_events: self.keyspace.key_events(),
        }
    }

    /// The last entry that is applied.
    pub fn applied(&self) -> Index {
        Index(self.keyspace.applied())
    }

    /// The term of the last entry applied since startup, or 0 if none has been applied.
    pub(crate) fn applied_term(&self) -> Term {
        self.applied_term
    }

    /// Returns the log index and state digest of a recent checkpoint. `lately` is the number of
    /// recently applied entries. The index is rounded down to a multiple of a power of two that
    /// grows with `lately`, so that members choose the same checkpoint even under load.
    pub(crate) fn checkpoint(&self, lately: u64) -> Option<(Index, u64)> {
        let (newest, digest) = self.checkpoints.back().copied()?;
        let most = CHECKPOINT_ENTRIES * CHECKPOINTS as u64 / 2;
        let every = lately.clamp(CHECKPOINT_ENTRIES, most).next_power_of_two();
        let round = Index(newest.0 - newest.0 % every);
        Some(self.digest_at(round).map_or((newest, digest), |digest| (round, digest)))
    }

    /// Returns the state digest at `index`, if a checkpoint for that index is still stored.
    pub(crate) fn digest_at(&self, index: Index) -> Option<u64> {
        let found = self.checkpoints.binary_search_by_key(&index, |(at, _)| *at).ok()?;
        self.checkpoints.get(found).map(|(_, digest)| *digest)
    }

    /// Creates the initial state of a new cluster, in which all `initial_members` are voters. The
    /// state is the same on each member, and becomes the first snapshot rather than a log entry.
    pub fn bootstrap(
        &mut self,
        initial_members: &[(NodeId, members::Member)],
        format: u64,
        shards: Option<GroupShardingRole>,
        presentation: Option<TopologySettings>,
    ) -> Result<(), ApplyError> {
        self.keyspace.begin(EntryContext { index: 1, timestamp_ms: 0, seed: 0 });
        self.catalog.bootstrap(&mut self.keyspace, initial_members)?;
        let voters = initial_members.iter().map(|(node, _)| *node).collect();
        self.set_configuration(MembershipConfig { voters, ..MembershipConfig::default() })?;
        self.catalog.raise_format(&mut self.keyspace, format)?;
        if let Some(presentation) = presentation {
            self.catalog.store_presentation(&mut self.keyspace, presentation)?;
        }
        if let Some(record) = shards {
            self.catalog.set_shards(&mut self.keyspace, record)?;
        }
        self.keyspace.finish()?;
        Ok(())
    }

    /// Makes `node` the only member from entry `index` on, and returns its new ID. `note` describes
    /// the old cluster, and `taken_over` lists the clusters that must stop serving. If `node` had
    /// been removed, it is added again with the given member record.
    pub fn recover(
        &mut self,
        node: (NodeId, &members::Member),
        index: Index,
        note: Bytes,
        taken_over: Option<ReplacedClusters>,
        now_ms: u64,
    ) -> Result<Option<NodeId>, ApplyError> {
        self.begin_beyond(index);
        self.keyspace.skip_lost_revisions(now_ms)?;
        let successor = self.catalog.recover(&mut self.keyspace, node, taken_over)?;
        self.set_configuration(successor.map(MembershipConfig::of_one).unwrap_or_default())?;
        self.keyspace.system_put(members::RECOVERED, note)?;
        self.keyspace.finish()?;
        Ok(successor)
    }

    /// Turns another cluster's state into the initial state of a new single-node cluster. `index`
    /// is far above all old indexes. The old members are forgotten.
    pub fn bootstrap_beyond(
        &mut self,
        index: Index,
        node: NodeId,
        member: &members::Member,
        now_ms: u64,
    ) -> Result<(), ApplyError> {
        self.begin_beyond(index);
        self.keyspace.skip_lost_revisions(now_ms)?;
        self.catalog.bootstrap(&mut self.keyspace, &[(node, member.clone())])?;
        self.set_configuration(MembershipConfig::of_one(node))?;
        self.keyspace.finish()?;
        Ok(())
    }

    /// Prepares a shard for a restore or recovery: ends any split, and stores the ownership record
    /// `owner`. If that changes which keys the shard owns, the keys are recounted.
    ///
    /// # Errors
    /// The engine failed.
    pub fn settle_shard(&mut self, owner: &Ownership) -> Result<(), ApplyError> {
        self.begin_beyond(self.applied().next());
        self.catalog.settle(&mut self.keyspace, owner)?;
        self.keyspace.finish()?;
        Ok(())
    }

    /// Prepares a root group for a restore or recovery: stores the shard `map`, and discards the
    /// group's planned operations and shard placement.
    ///
    /// # Errors
    /// The engine failed.
    pub fn settle_root(&mut self, map: &ShardMap) -> Result<(), ApplyError> {
        if map.count() == 0 && self.catalog.layout().is_none() {
            return Ok(());
        }
        self.begin_beyond(self.applied().next());
        self.catalog.settle_root(&mut self.keyspace, map)?;
        self.keyspace.finish()?;
        Ok(())
    }

    /// Returns the FORK entry, whose [replay](StateMachine::replay) turns the parent shard's state
    /// into the child's. Returns `None` unless the last applied entry is a SPLIT, whose term is
    /// `term`.
    pub fn fork_entry(&self, term: Term) -> Option<CommittedEntry> {
        let ShardSplitPhase::Made { at, .. } = self.catalog.split()?.stage else { return None };
        let at = if planted::is(PlantedBug::ForkOneEntryLate) { at.next() } else { at };
        let steps = self.catalog.members().forking().map(|(node, _)| MemberChange::Fork(node));
        let change = ConfigurationChange {
            steps: steps.collect(),
            context: ConfChangeMetadata::OfSplit(SplitConfChange::Fork).encode(),
        };
        let body = EntryBody::Change { configuration: self.configuration.after(&change), change };
        (at == self.applied()).then(|| CommittedEntry {
            index: at.next(),
            term: term.of_fork(),
            body,
        })
    }

    /// Begins a write at `index` that is not a log entry, for a recovery or a restore.
    fn begin_beyond(&mut self, index: Index) {
        self.keyspace.begin_beyond(EntryContext { index: index.0, timestamp_ms: 0, seed: 0 });
    }

    fn set_configuration(&mut self, configuration: MembershipConfig) -> Result<(), EngineError> {
        self.configuration = configuration;
        self.keyspace.system_put(members::CONFIGURATION, self.configuration.encode().into())
    }

    /// Applies one entry, and discards its replies.
    pub fn replay(&mut self, entry: &CommittedEntry) -> Result<(), ApplyError> {
        self.apply(entry, &[], &mut |_, _| ())
    }

    /// Discards recorded changes and runs the engine's background work, so that a long replay needs
    /// no more memory than the state. Blocks on the disk.
    ///
    /// # Errors
    /// The engine failed.
    pub fn work_off(&mut self) -> Result<(), EngineError> {
        drop(self.keyspace.take_changes());
        quorate_keyspace::snapshot::work_off(self.keyspace.engine_mut())
    }

    /// Applies one entry, and answers the pipelined reads (`placed`) between its writes.
    pub(crate) fn apply(
        &mut self,
        entry: &CommittedEntry,
        placed: &[BatchReads],
        answers: ReplySink<'_>,
    ) -> Result<(), ApplyError> {
        let mut open =
            PartlyAppliedEntry { records_before: self.keyspace.spent().records, housekeep: None };
        match &entry.body {
            EntryBody::Empty => self.begin(entry, 0, 0),
            EntryBody::Normal(bytes) => {
                open.housekeep = self.apply_parts(entry, bytes, placed, answers)?;
            }
            EntryBody::Change { change, configuration } => {
                self.begin(entry, 0, 0);
                let note = ConfChangeMetadata::decode(change.context.clone());
                let note = note.map_err(|error| ApplyError::Record("change", error))?;
                self.catalog.apply(&mut self.keyspace, &note)?;
                self.set_configuration(configuration.clone())?;
            }
        }
        self.finish(entry, open)
    }

    /// Applies the client requests of an entry within a work budget. Returns `None`, with the state
    /// unchanged, if they exceed the budget or the engine has no savepoints. Otherwise the caller
    /// must call [`StateMachine::finish`].
    pub(crate) fn try_parts(
        &mut self,
        (entry, bytes): (&CommittedEntry, &Bytes),
        placed: &[BatchReads],
        answers: ReplySink<'_>,
    ) -> Result<Option<PartlyAppliedEntry>, ApplyError> {
        if !self.keyspace.set_savepoint() {
            return Ok(None);
        }
        let records_before = self.keyspace.spent().records;
        match self.apply_parts(entry, bytes, placed, answers) {
            Err(error) if error.is_deferred() => {
                self.keyspace.roll_back();
                if !planted::is(PlantedBug::RollbackKeepsMessages) {
                    self.published.clear();
                }
                Ok(None)
            }
            applied => {
                self.keyspace.release_savepoint();
                Ok(Some(PartlyAppliedEntry { records_before, housekeep: applied? }))
            }
        }
    }

    /// Runs the entry's housekeeping, which has its own limits, and completes the entry.
    pub(crate) fn finish(
        &mut self,
        entry: &CommittedEntry,
        open: PartlyAppliedEntry,
    ) -> Result<(), ApplyError> {
        if let Some(CleanupLimits { expire_max, clear_max, indexing }) = open.housekeep {
            self.more_to_clean = self.keyspace.housekeep(expire_max, clear_max)?.more;
            self.keyspace.update_indexes(indexing)?;
            self.more_to_clean |=
                indexing.records_max > 0 && self.keyspace.has_index_work(indexing);
        }
        self.keyspace.finish()?;
        self.last_records = self.keyspace.spent().records - open.records_before;
        self.entry_bytes += bytes_of(entry) as u64;
        self.entries += 1;
        self.applied_term = entry.term;
        if entry.index.0.is_multiple_of(CHECKPOINT_ENTRIES) {
            if self.checkpoints.len() == CHECKPOINTS {
                self.checkpoints.pop_front();
            }
            self.checkpoints.push_back((entry.index, self.keyspace.digest()));
        }
        Ok(())
    }

    fn begin(&mut self, entry: &CommittedEntry, timestamp_ms: u64, seed: u64) {
        self.keyspace.begin(EntryContext { index: entry.index.0, timestamp_ms, seed });
    }

    /// Applies the client requests of an entry. Returns the limits of the entry's housekeeping, if
    /// it has any, which the caller must run.
    fn apply_parts(
        &mut self,
        entry: &CommittedEntry,
        bytes: &Bytes,
        placed: &[BatchReads],
        answers: ReplySink<'_>,
    ) -> Result<Option<CleanupLimits>, ApplyError> {
        let spans = std::mem::take(&mut self.spans);
        let (timestamp_ms, seed, mut parts) = PartDecoder::of_entry(bytes, spans)?;
        self.begin(entry, timestamp_ms, seed);
        let mut reads = ReadCursor::new(placed);
        // The reply destinations of the next request, and of the pipelined reads that precede it.
        let (mut owner, mut reader) = (ReplyDestination::Proposer, ReplyDestination::Proposer);
        let mut owned = 0;
        let (mut name, mut housekeep) = (None, None);
        let tells_revisions = self.keyspace.listens_to_all();
        loop {
            self.hint(&mut parts);
            let start = parts.position();
            let Some(part) = parts.next()? else { break };
            // As in Redis, a blocked client is served before the next command of the client that
            // pushed, so no pipelined read runs before the retry of a blocked command.
            if !placed.is_empty() && !matches!(part, Part::Attempt { .. }) {
                self.look(&mut reads, reader, answers)?;
            }
            match part {
                Part::Origin { node, forward, parts } => {
                    owner = ReplyDestination::Origin { node, forward };
                    (owned, reader) = (parts, owner);
                    reads.enter(owner);
                    answers(owner, ApplyOutput::Batch(parts));
                    continue;
                }
                Part::Once { client, sequence, fingerprint } => {
                    name = Some((parts.client(client), sequence, fingerprint));
                    continue;
                }
                Part::Housekeep(limits) => {
                    if parts.position() < bytes.len() {
                        return Err(parts.wrong("a part after housekeeping").into());
                    }
                    housekeep = Some(limits);
                    continue;
                }
                Part::Attempt { ticket, command } => {
                    let answer = match self.check(&parts, &part) {
                        Ok(()) => Ok(self.attempt(&parts, &command)?),
                        Err(error) => Err(error),
                    };
                    answers(ReplyDestination::Ticket(ticket), ApplyOutput::Answer(answer));
                    continue;
                }
                // Check permissions first, so that an unauthorized user does not get the reply
                // stored for an idempotency key either.
                Part::Command(_) | Part::Transaction { .. } | Part::Tried { .. }
                    if let Err(error) = self.check(&parts, &part) =>
                {
                    name = None;
                    answers(owner, ApplyOutput::Answer(Err(error)));
                }
                Part::Command(_) | Part::Transaction { .. } | Part::Tried { .. } => {
                    let bytes = start..parts.position();
                    let first = tells_revisions.then(|| self.keyspace.position());
                    let told = self.apply_part((&parts, &part), name.take(), bytes)?;
                    self.tell_of_changes(first, owner, answers);
                    answers(owner, told);
                }
            }
            reads.pass();
            if owner != ReplyDestination::Proposer {
                owned -= 1;
                if owned == 0 {
                    owner = ReplyDestination::Proposer;
                }
            }
        }
        self.look(&mut reads, reader, answers)?;
        self.spans = parts.into_spans();
        self.writes += self.keyspace.position();
        Ok(housekeep)
    }

    #[inline]
    fn check(&self, parts: &PartDecoder<'_>, part: &Part) -> Result<(), Error> {
        if planted::is(PlantedBug::MisroutedWriteApplied) || planted::is(PlantedBug::NoCheckAtApply)
        {
            return Ok(());
        }
        rights::check(&self.keyspace, &self.catalog, parts, part)
    }

    /// Emits the last request's database flushes and Pub/Sub messages, and the revisions that it
    /// wrote from position `first` on.
    #[inline]
    fn tell_of_changes(
        &mut self,
        first: Option<u64>,
        owner: ReplyDestination,
        answers: ReplySink<'_>,
    ) {
        if let Some(first) = first {
            answers(owner, ApplyOutput::Wrote(self.keyspace.revisions_since(first)));
        }
        if let Some(flushes) = self.keyspace.take_flushes() {
            answers(owner, ApplyOutput::Flushed(flushes));
        }
        if !self.published.is_empty() {
            answers(owner, ApplyOutput::Published(std::mem::take(&mut self.published)));
        }
    }

    /// Applies the command of a blocked client again.
    fn attempt(
        &mut self,
        parts: &PartDecoder<'_>,
        command: &Command,
    ) -> Result<Reply, EngineError> {
        let reply = carry::command(&mut self.keyspace, parts, command)?;
        let call = (command.db, command.spec, parts.args(command));
        let waits_on = self.catalog.format() >= CARRIED_FORMAT
            && self.keyspace.is_wrong_type_without_supply(&reply, call)?;
        self.blocking_results += u64::from(!is_nothing(&reply));
        Ok(if waits_on { Reply::NilArray } else { reply })
    }

    /// Applies a client's request. `bytes` is its range within the entry.
    #[inline]
    fn apply_part(
        &mut self,
        (parts, part): (&PartDecoder<'_>, &Part),
        name: Option<carry::IdempotencyKey<'_>>,
        bytes: std::ops::Range<usize>,
    ) -> Result<ApplyOutput, ApplyError> {
        let apply =
            |keyspace: &mut Keyspace| carry::apply(keyspace, (parts, part), &mut self.published);
        let reply = carry::once(&mut self.keyspace, name, apply)?;
        // An idempotent request never blocks, because its stored reply is final.
        if let Part::Command(command) = part
            && command.spec.flags.has(Flags::BLOCKING)
            && name.is_none()
        {
            if !is_nothing(&reply) {
                self.blocking_results += 1;
            } else if blocked_on(command.spec, parts.args(command)).is_some() {
                return Ok(ApplyOutput::Waits {
                    ticket: tickets::of_logged(
                        self.keyspace.last_revision(),
                        self.catalog.format(),
                    ),
                    part: bytes,
                });
            }
        }
        Ok(if changes_users(part) && reply != Reply::Nil {
            ApplyOutput::Everywhere(reply)
        } else {
            ApplyOutput::Answer(Ok(reply))
        })
    }

    /// Answers the pipelined reads that must execute before the entry's next write.
    fn look(
        &self,
        reads: &mut ReadCursor<'_>,
        owner: ReplyDestination,
        answers: ReplySink<'_>,
    ) -> Result<(), ApplyError> {
        while let Some(part) = reads.next()? {
            if let Err(error) = self.check(reads.parts(), &part) {
                answers(owner, ApplyOutput::Answer(Err(error)));
                continue;
            }
            if let Some(view) = reads.view(&self.keyspace, self.held_bytes_max) {
                answers(owner, ApplyOutput::View(view));
                continue;
            }
            let look = |command: &Command| {
                let args = reads.parts().args(command);
                self.keyspace.look(command.db, command.spec, args).map(ReadOutcome::Reply)
            };
            match outcome_of(&part, &ReadBudget::of_an_entry(), ListFormat::Ordinary, look)? {
                ReadOutcome::Reply(reply) => answers(owner, ApplyOutput::Answer(Ok(reply))),
                ReadOutcome::NeedsTimestamp(_) => unreachable!("an entry has its timestamp"),
            }
        }
        Ok(())
    }

    /// Called before each request is decoded. Every few requests, gives the keyspace a prefetch
    /// hint for the upcoming commands.
    pub(crate) fn hint(&self, parts: &mut PartDecoder<'_>) {
        if self.tried_on_loop != self.applied().next() && parts.read_ahead() {
            self.keyspace.expect(parts.upcoming());
        }
    }
}

/// True for a command that changes ACL users, roles or alarms. Members use that state without
/// confirming a read index, so the reply waits until they have applied the change.
fn changes_users(part: &Part) -> bool {
    let Part::Command(command) = part else { return false };
    matches!(
        command.spec.id,
        CommandId::AclPut | CommandId::AclDelete | CommandId::AclRoles | CommandId::AlarmSet
    )
}

/// Returns whether `reply` means that a blocking command has found nothing.
pub(crate) fn is_nothing(reply: &Reply) -> bool {
    matches!(reply, Reply::Nil | Reply::NilArray)
}

/// Returns the payload size of a normal entry, and 0 for any other entry.
pub(crate) fn bytes_of(entry: &CommittedEntry) -> usize {
    match &entry.body {
        EntryBody::Normal(bytes) => bytes.len(),
        EntryBody::Empty | EntryBody::Change { .. } => 0,
    }
}
