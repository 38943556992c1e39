//! Defines deliberate bugs that can be enabled one at a time to verify that the simulator detects
//! them.
//!
//! Only the simulator's own tests use the feature `planted-bugs`. Without it no bug can be switched
//! on: [`is`] is constantly false, and the compiler drops the code behind it.

use std::cell::Cell;

use quorate_env::Mono;

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A deliberate bug that a simulator test can enable, to check that the bug is detected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum PlantedBug {
            $($(#[doc = $doc])+ $name,)+
        }

        impl PlantedBug {
            /// All deliberate bugs.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

bugs! {
    /// A member treats log writes as durable before the fsync completes.
    ReplyBeforeFsync,
    /// A vote is not written to the disk.
    VoteNotPersisted,
    /// The leader relies on the lease of raft-rs, which counts ticks instead of reading a clock.
    LeaseByTicks,
    /// The leader's lease starts when a quorum's responses arrive, not when the heartbeat was sent.
    LeaseFromReceiveTimes,
    /// The lease is kept while leadership is transferred.
    LeaseKeptDuringTransfer,
    /// A new leader reads before an entry of its own term is committed.
    ReadBeforeOwnTermCommit,
    /// A leader serves reads without confirming its leadership with a quorum.
    ReadWithoutQuorum,
    /// A write that changes nothing is answered from the local state, without a read index.
    RehearsalSkipsBarrier,
    /// A follower treats every entry in its log as committed.
    ApplyBeforeCommit,
    /// The records of a snapshot are added to the old state instead of replacing it.
    SnapshotOverlays,
    /// A restored snapshot gets the wrong index.
    SnapshotWithoutIndex,
    /// The log is compacted before the snapshot is durable.
    LogCutTooEarly,
    /// A member forwards a batch of writes again if the leader does not respond in time.
    ForwardRetried,
    /// A read does not wait until everything up to its index is applied.
    ReadBeforeApplied,
    /// A node delivers a pub/sub message although earlier messages of its sender are missing.
    GapIgnored,
    /// Keys lose their revisions when they are restored from a snapshot.
    WatchNotRestored,
    /// Several members are promoted to voters at once, without joint consensus.
    MembersWithoutJoint,
    /// A record that was torn in the middle counts as complete.
    TornTailAccepted,
    /// A member votes normally although recovery truncated entries that it may have acknowledged.
    DoubtIgnored,
    /// A node that loses leadership tells its clients that nothing was applied.
    LostLeadIsNotApplied,
    /// A deposed leader forwards newer writes before the writes of its unproposed entry, and
    /// considers those older writes lost when the newer writes are applied.
    DeposedLeaderForwardsFirst,
    /// The timestamps of a new leader are ahead of its clock.
    TimestampsAhead,
    /// A client that waited too long is told that nothing was applied.
    TimeoutIsNotApplied,
    /// A pipelined read is attached to a batch of its session's writes although those writes were
    /// already sent.
    ReadPlacedTooLate,
    /// A node registers its blocked clients with a new leader before it knows which elements the
    /// old leader popped for them.
    TicketsHandedInEarly,
    /// Entries and scripts run to completion on the event loop, without a work budget.
    NoBudget,
    /// Clients keep their caches when their node installs a snapshot.
    SnapshotKeepsCaches,
    /// Clients keep their caches although their node is cut off and may have missed writes.
    CutOffKeepsCaches,
    /// An etcd watch without a start revision starts at its node's local revision, which may be
    /// behind the cluster's.
    WatchWithoutBarrier,
    /// A watcher silently skips changes that were compacted.
    WatchSkipsCompacted,
    /// A watcher gets only the first change of a revision.
    WatchSplitsRevisions,
    /// An etcd watcher that catches up on past events gets them without their previous values.
    PassWithoutPrevKv,
    /// A requested progress notification is sent while a watcher is still behind.
    ProgressBeforeEvents,
    /// A lagging node sends a progress notification below a watcher's start revision.
    ProgressBelowStart,
    /// When the leader advances the clock that expires etcd leases, it adds time that earlier
    /// advances have already counted.
    LeaseClockCountsAgain,
    /// A leader answers any member's read index request immediately, even if the two members do not
    /// form a quorum.
    AnyAskerConfirms,
    /// A follower uses the response to one read index request also for the requests that it sent
    /// later.
    AnswerServesLaterReads,
    /// A follower commits up to the announced index without checking the term of its entry there.
    CommitWithoutTerm,
    /// A read of many keys between pipelined writes sees the state after the whole log entry,
    /// including the writes that follow the read.
    ViewTakenLate,
    /// A blocked client's pop that is in the same log entry as the push is not marked as in
    /// progress, so the leader can propose the pop again.
    CarriedTwice,
    /// The leader adds blocked clients' pops to a log entry after a push that may leave no element,
    /// without first executing the push to check.
    PushInDoubtIsSure,
    /// The leader adds blocked clients' pops to a log entry after a transaction with several writes
    /// to their keys, without first executing the transaction to check that an element remains.
    TransactionIsSure,
    /// New requests overtake the blocked clients whose pops did not fit into the log entry of the
    /// push.
    LeftClientsOvertaken,
    /// A blocked client's pop is refused because earlier requests in its entry used up the memory.
    AttemptRefusedBehindPush,
    /// The leader never splits a batch of writes that a follower has forwarded across log entries.
    BatchCannotEnd,
    /// A request may grow the data beyond the hard memory limit.
    CeilingIgnored,
    /// If only the first part of a batch of writes that a follower forwarded is applied, the
    /// follower treats the rest as lost.
    RestOfBatchLost,
    /// The leader keeps delaying appends to a slower follower until the next heartbeat, although a
    /// commit is overdue.
    OverdueBundleWaits,
    /// A follower that the quorum does not need also writes its log on the event loop.
    SpareWritesOnLoop,
    /// A reused Lua VM runs its cached copy of a function although the function was replaced.
    KeptVmRunsOldFunction,
    /// An interrupted snapshot transfer resumes after the pieces that were sent, not after the
    /// pieces that have arrived.
    ResumeSkipsLostPieces,
    /// One membership change demotes a voter, and a separate change promotes its replacement.
    SwapInTwoSteps,
    /// An archive file extends to the end of the log, including uncommitted entries.
    UncommittedArchived,
    /// The log is compacted before its entries are archived.
    LogCutBeforeArchive,
    /// A restore ends early where a file of the archive is missing.
    MissingFileIgnored,
    /// A restore computes the cluster's new, higher revision from the restore target instead of the
    /// archive's end, so revisions may be reused.
    JumpFromTarget,
    /// The router sends some commands to the wrong shard. The shards must reject those commands, so
    /// that clients see no wrong result.
    Misroutes,
    /// The router misroutes commands, and a shard applies writes to slots that it does not own.
    MisroutedWriteApplied,
    /// The router misroutes commands, and a shard serves reads of slots that it does not own.
    MisroutedReadAnswered,
    /// A lost shard directory is recreated with the instance ID of the node's root group member.
    LostShardKeepsInstance,
    /// The root group removes a node that is still a voter in a shard.
    RemovalIgnoresShards,
    /// The root group removes a node based on a possibly stale list of a shard's voters, without
    /// confirmation from the shard's leader.
    RemovalOnStaleShard,
    /// A shard's leader changes its membership based on a possibly stale view of the root group.
    RemovalOnStaleRoot,
    /// A node that the root group has demoted remains a voter in its shards.
    ShardsKeepVotes,
    /// A node deletes its voting replica as soon as the root group assigns the replica elsewhere.
    DropsOnRootsWish,
    /// A shard move demotes the old voter before it promotes the new voter.
    MoveTakesVoteFirst,
    /// The root group's leader replaces the replicas of a node that only this leader can't reach.
    HealsOnOwnWord,
    /// No node transfers the leadership of a shard.
    LeadsStay,
    /// The shards' leaders do not copy ACL user changes to their shards. Only the node whose client
    /// made the change copies it.
    LeaderCopiesNothing,
    /// The router acknowledges an ACL user change before it has been copied to the shards.
    AnsweredBeforeCopy,
    /// The router returns responses from different shards out of request order.
    AnswersOvertake,
    /// Two SETs of one session are reordered before they reach their shard.
    SetsChangePlaces,
    /// A command that the router retries overtakes an earlier command of its session and slot.
    RepeatOvertakes,
    /// A multi-shard write is reported as not applied although only one of its shards rejected it.
    PartIsNotApplied,
    /// A group applies writes without checking that it owns their slots, even after a shard split.
    NoCheckAtApply,
    /// A read does not wait for an earlier membership change, which may be a shard split.
    ReadOvertakesSplit,
    /// The learners of a shard split accept one more entry from the parent group before they start
    /// the child group.
    ForkOneEntryLate,
    /// In a shard split, the parent group takes its hash slots back if the child group is slow to
    /// start.
    SlotsBackAfterTimeout,
    /// In a shard split, the parent group deletes its copy of the child's keys before the split has
    /// ended.
    RemovalBeforeSplitEnds,
    /// A member that has a node ID, but has not received a snapshot with the member list, never
    /// repeats its join request.
    NoCheckInWithoutTable,
    /// A learner in a shard split that has not switched to the child group yet ignores the reply
    /// that it was removed.
    UnforkedIgnoresRemoval,
    /// A shard promotes its new voter first, and demotes the old voter in a later change.
    ShardPromotesFirst,
    /// No node checks that every Raft group has a member on which the archive location is
    /// configured.
    CoverageUnchecked,
    /// A shard that has handed a namespace to another shard accepts requests that were routed with
    /// an older ownership version.
    OldVersionAccepted,
    /// A script may access an undeclared key of another namespace.
    ScriptLeavesNamespace,
    /// When a shard deletes the keys that it no longer owns, it determines each key's namespace by
    /// the shortest matching prefix instead of the longest.
    RemovalByShortestPrefix,
    /// A SCAN of several namespaces continues at the highest of their cursors.
    ScanTakesHighestCursor,
    /// In a namespace that is stored on a single shard, the router lets a retried request and other
    /// requests overtake each other.
    RetryOvertakesInNamespace,
    /// EVICT deletes a key that is no longer configured as evictable cache data.
    EvictIgnoresCacheList,
    /// Recovery leaves the keys of a prefix in both the parent and the child of a split.
    RecoveryKeepsPrefixTwice,
    /// RENAME does not update the search indexes.
    RenameBypassesIndexes,
    /// The leader pops for a blocked client without asking whether the client is still connected.
    PopsUnconfirmed,
    /// A blocking pop that is not committed yet times out like any other write.
    PopTimesOutEarly,
    /// An element that was popped for a blocked client, but never sent to that client, is not
    /// pushed back to its key.
    ElementNotReturned,
    /// An element that was popped for a blocked client, but never sent to that client, is pushed
    /// back twice.
    ElementReturnedTwice,
    /// A write that fails, for example during an election, never releases its permit, and so keeps
    /// counting against the limit on writes in progress.
    PermitLeaksAtElection,
    /// A read starts although an earlier write of its session still waits for admission.
    ReadOvertakesWaitingWrite,
    /// An entry that exceeds the event loop's budget is rolled back, but its scripts' messages are
    /// kept, so that the second attempt publishes them twice.
    RollbackKeepsMessages,
    /// The leader never replicates a step of the wall clock, so absolute times follow the log's
    /// timestamps instead of the wall clock.
    ClockStepNotReplicated,
}

thread_local! {
    static PLANTED: Cell<Option<PlantedBug>> = const { Cell::new(None) };
    static NOW: Cell<Mono> = const { Cell::new(Mono(std::time::Duration::ZERO)) };
}

/// Switches on a bug for everything that runs on this thread, or switches all bugs off.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<PlantedBug>) {
    PLANTED.set(bug);
}

/// True when `bug` is switched on.
#[inline(always)]
pub fn is(bug: PlantedBug) -> bool {
    cfg!(feature = "planted-bugs") && PLANTED.get() == Some(bug)
}

/// Records when the latest Raft message arrived, for the bug `LeaseFromReceiveTimes`.
pub(crate) fn note_time(now: Mono) {
    if is(PlantedBug::LeaseFromReceiveTimes) {
        NOW.set(now);
    }
}

/// Returns when the latest Raft message arrived, for the bug `LeaseFromReceiveTimes`.
pub(crate) fn noted_time() -> Mono {
    NOW.get()
}
