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
        pub enum Planted {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Planted {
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
    /// A leader reads without asking the other members.
    ReadWithoutQuorum,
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
    /// The timestamps of a new leader are ahead of its clock.
    TimestampsAhead,
    /// A client that waited too long is told that nothing was applied.
    TimeoutIsNotApplied,
    /// A read is ordered among its session's writes although those writes were already sent.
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
    /// A watch "from now" starts at the revision of its node, which may be behind.
    WatchWithoutBarrier,
    /// A watcher silently skips changes that were compacted.
    WatchSkipsCompacted,
    /// A watcher gets only the first change of a revision.
    WatchSplitsRevisions,
    /// A watcher that catches up gets no previous values.
    PassWithoutPrevKv,
    /// A requested progress notification is sent while a watcher is still behind.
    ProgressBeforeEvents,
    /// A lagging node sends a progress notification below a watcher's start revision.
    ProgressBelowStart,
    /// A step of the lease clock counts the time of the steps before it again.
    LeaseClockCountsAgain,
    /// A leader answers any member's read index request immediately, even if the two members do not
    /// form a quorum.
    AnyAskerConfirms,
    /// The answer to a read request also serves the requests that were sent after it.
    AnswerServesLaterReads,
    /// A follower commits up to the announced index without checking the term of its entry there.
    CommitWithoutTerm,
    /// A read of many keys between pipelined writes sees the state after their whole entry.
    ViewTakenLate,
    /// A blocked client's pop that shares an entry with the push is not marked as in progress.
    CarriedTwice,
    /// Blocked clients' pops are added without a trial run after a push that may leave no element.
    PushInDoubtIsSure,
    /// Blocked clients' pops are added without a trial run after several writes in a transaction.
    TransactionIsSure,
    /// The next entry overtakes blocked clients whose pops did not fit into the entry of the push.
    LeftClientsOvertaken,
    /// A blocked client's pop is refused because earlier requests in its entry used up the memory.
    AttemptRefusedBehindPush,
    /// An entry can't end within a forwarded batch.
    BatchCannotEnd,
    /// A request may grow the data beyond the hard memory limit.
    CeilingIgnored,
    /// A member treats the remainder of a partly applied forwarded batch as lost.
    RestOfBatchLost,
    /// Delayed appends to a slower follower wait for the heartbeat, although a commit is overdue.
    OverdueBundleWaits,
    /// A follower that the quorum does not need also writes its log on the event loop.
    SpareWritesOnLoop,
    /// A reused script VM runs a cached function although the function was replaced.
    KeptVmRunsOldFunction,
    /// A snapshot resumes after the pieces that were sent, not after those that have arrived.
    ResumeSkipsLostPieces,
    /// One membership change demotes a voter, and a separate change promotes its replacement.
    SwapInTwoSteps,
    /// An archive file extends to the end of the log, including uncommitted entries.
    UncommittedArchived,
    /// The log is compacted before its entries are archived.
    LogCutBeforeArchive,
    /// A restore ends early where a file of the archive is missing.
    MissingFileIgnored,
    /// A restored cluster's revision jump starts at the restore target, not at the archive's end.
    JumpFromTarget,
    /// The router sends some commands to the wrong shard. That alone must do no harm.
    Misroutes,
    /// The router misroutes commands, and a shard applies writes to slots that it does not own.
    MisroutedWriteApplied,
    /// The router misroutes commands, and a shard serves reads of slots that it does not own.
    MisroutedReadAnswered,
    /// A lost shard directory is recreated with the instance ID of the node's root group member.
    LostShardKeepsInstance,
    /// The root group removes a node that is still a voter in a shard.
    RemovalIgnoresShards,
    /// The root group removes a node based on a shard member's possibly stale view.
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
    /// A multi-shard write is reported as not applied although only one part was rejected.
    PartIsNotApplied,
    /// A group applies writes without checking that it owns their slots, even after SPLIT.
    NoCheckAtApply,
    /// A read does not wait for an earlier membership change, which may be a shard split.
    ReadOvertakesSplit,
    /// The learners of a split take one more entry of the parent before they fork.
    ForkOneEntryLate,
    /// The parent takes its slots back when the child takes long to begin.
    SlotsBackAfterTimeout,
    /// The parent removes the child's keys before the split has ended.
    RemovalBeforeSplitEnds,
    /// A member that has a node number but no snapshot never repeats its join request.
    NoCheckInWithoutTable,
    /// The learner of a split that has not forked ignores the reply that it was removed.
    UnforkedIgnoresRemoval,
    /// A shard promotes its new voter first, and demotes the old voter in a later change.
    ShardPromotesFirst,
    /// No node checks that every group has a member with the archive's location.
    CoverageUnchecked,
    /// A shard that has given a namespace away accepts requests with an older version.
    OldVersionAccepted,
    /// A script may access an undeclared key of another namespace.
    ScriptLeavesNamespace,
    /// The removal of foreign keys assigns each key to its shortest prefix instead of its longest.
    RemovalByShortestPrefix,
    /// A SCAN of several namespaces continues at the highest of their cursors.
    ScanTakesHighestCursor,
    /// In a whole namespace, the router does not order a retried request with other requests.
    RetryOvertakesInNamespace,
    /// EVICT deletes a key that is no longer in the list of caches.
    EvictIgnoresCacheList,
    /// Recovery leaves the keys of a prefix in both the parent and the child of a split.
    RecoveryKeepsPrefixTwice,
    /// RENAME does not update the search indexes.
    RenameBypassesIndexes,
    /// The leader pops for a blocked client without asking whether the client is still connected.
    PopsUnconfirmed,
    /// A blocking pop that is not committed yet times out like any other write.
    PopTimesOutEarly,
    /// An element whose reply was never written is not returned to its key.
    ElementNotReturned,
    /// An element whose reply was never written is returned twice.
    ElementReturnedTwice,
    /// A write that fails, as in an election, keeps its part of the admission window.
    PermitLeaksAtElection,
    /// A read starts although an earlier write of its session still waits for admission.
    ReadOvertakesWaitingWrite,
}

thread_local! {
    static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) };
    static NOW: Cell<Mono> = const { Cell::new(Mono(std::time::Duration::ZERO)) };
}

/// Switches on a bug for everything that runs on this thread, or switches all bugs off.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<Planted>) {
    PLANTED.set(bug);
}

/// True when `bug` is switched on.
#[inline(always)]
pub fn is(bug: Planted) -> bool {
    cfg!(feature = "planted-bugs") && PLANTED.get() == Some(bug)
}

/// Records when the latest Raft message arrived, for the bug `LeaseFromReceiveTimes`.
pub(crate) fn note_time(now: Mono) {
    if is(Planted::LeaseFromReceiveTimes) {
        NOW.set(now);
    }
}

/// Returns when the latest Raft message arrived, for the bug `LeaseFromReceiveTimes`.
pub(crate) fn noted_time() -> Mono {
    NOW.get()
}
