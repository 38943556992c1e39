//! Defines deliberate bugs that can be enabled one at a time to verify that the simulator detects
//! them.
//!
//! Only the simulator's own tests use the feature `planted-bugs`. Without it no bug can be switched
//! on: [`is`] is constantly false, and the compiler drops the code behind it.

use std::cell::Cell;

use quorate_env::Mono;

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Planted {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Planted {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

bugs! {
    /// Things count as durable before they are.
    ReplyBeforeFsync,
    /// A vote is not written to the disk.
    VoteNotPersisted,
    /// The lease is that of raft-rs, which counts ticks.
    LeaseByTicks,
    /// The lease is counted from the arrival of a quorum's answers.
    LeaseFromReceiveTimes,
    /// The lease is kept while leadership is transferred.
    LeaseKeptDuringTransfer,
    /// A new leader reads before an entry of its own term is committed.
    ReadBeforeOwnTermCommit,
    /// A leader reads without asking the other members.
    ReadWithoutQuorum,
    /// A follower takes everything in its log for committed.
    ApplyBeforeCommit,
    /// The records of a snapshot are added to the old state instead of replacing it.
    SnapshotOverlays,
    /// A restored snapshot gets the wrong index.
    SnapshotWithoutIndex,
    /// The log is cut before the snapshot is durable.
    LogCutTooEarly,
    /// A batch is sent again if the leader did not answer in time.
    ForwardRetried,
    /// A read does not wait until everything up to its index is applied.
    ReadBeforeApplied,
    /// Keys from a snapshot have no revisions.
    WatchNotRestored,
    /// Several members get their votes at once, without a joint configuration.
    MembersWithoutJoint,
    /// A record that was torn in the middle counts as complete.
    TornTailAccepted,
    /// A log that was cut in doubt does not limit votes.
    DoubtIgnored,
    /// A node that loses leadership tells its clients that nothing was applied.
    LostLeadIsNotApplied,
    /// The timestamps of a new leader are ahead of its clock.
    TimestampsAhead,
    /// A client that waited too long is told that nothing was applied.
    TimeoutIsNotApplied,
    /// A read is placed between its session's writes although they have already been sent.
    ReadPlacedTooLate,
    /// A node hands its waiting clients to a new leader before it knows what the old one has popped
    /// for them.
    TicketsHandedInEarly,
    /// Entries and scripts run on the loop to their end, however much work they are.
    NoBudget,
    /// Clients keep their caches when their node installs a snapshot.
    SnapshotKeepsCaches,
    /// Clients keep their caches while their node hears of no writes.
    CutOffKeepsCaches,
    /// A watch "from now" starts at the revision of its node, which may be behind.
    WatchWithoutBarrier,
    /// A watcher whose next changes were compacted goes on after them.
    WatchSkipsCompacted,
    /// A watcher gets only the first change of a revision.
    WatchSplitsRevisions,
    /// A watcher that catches up gets no previous values.
    PassWithoutPrevKv,
    /// Requested progress is sent while a watcher is still behind.
    ProgressBeforeEvents,
    /// A node that is behind sends progress below the start of a watcher.
    ProgressBelowStart,
    /// A step of the lease clock counts the time of the steps before it again.
    LeaseClockCountsAgain,
    /// A leader answers any member's read request at once, even if the two are no quorum.
    AnyAskerConfirms,
    /// The answer to a read request also serves the requests that were sent after it.
    AnswerServesLaterReads,
    /// A follower commits up to the index that it is told, whatever its log has there.
    CommitWithoutTerm,
    /// A wide read between writes gets the state after their entry.
    ViewTakenLate,
    /// An attempt in the entry of its push does not count as under way.
    CarriedTwice,
    /// A push that may leave nothing gets its attempts without a trial.
    PushInDoubtIsSure,
    /// So does a transaction that writes awaited keys several times.
    TransactionIsSure,
    /// The next entry does not wait for the clients that had no space behind their push.
    LeftClientsOvertaken,
    /// An attempt is refused for the memory that the parts before it have taken.
    AttemptRefusedBehindPush,
    /// An entry can't end within a forwarded batch.
    BatchCannotEnd,
    /// A part may take the data beyond the ceiling.
    CeilingIgnored,
    /// A member answers the rest of a batch that was applied in part as if it was lost.
    RestOfBatchLost,
    /// A bundle waits for the heartbeat, although a commit is overdue.
    OverdueBundleWaits,
    /// A spare follower writes its log on the loop, too.
    SpareWritesOnLoop,
    /// A VM that is kept finds a compiled function by its name, also after it was replaced.
    KeptVmRunsOldFunction,
    /// A snapshot resumes after the pieces that were sent, not after those that have arrived.
    ResumeSkipsLostPieces,
    /// A voter gives up its vote in one change of members, and a spare gets it in the next.
    SwapInTwoSteps,
    /// A file of the archive goes on to the end of the log, which may not be committed.
    UncommittedArchived,
    /// The log is cut although the archive still lacks its entries.
    LogCutBeforeArchive,
    /// A restore ends early where a file of the archive is missing.
    MissingFileIgnored,
    /// The revisions of a restored cluster jump from its target, not from the end of the archive.
    JumpFromTarget,
    /// The router sends some commands to the wrong shard. That alone must do no harm.
    Misroutes,
    /// The same, and a shard applies writes to slots that it does not own.
    MisroutedWriteApplied,
    /// The same, and a shard answers reads of slots that it does not own.
    MisroutedReadAnswered,
    /// A shard's directory that was lost is made again with the instance of the root.
    LostShardKeepsInstance,
    /// The root removes a machine that still votes in a shard.
    RemovalIgnoresShards,
    /// The root removes a machine by what a member of a shard knows, which may be behind.
    RemovalOnStaleShard,
    /// A shard's leader changes its members by a root that may be behind.
    RemovalOnStaleRoot,
    /// A machine that has lost its vote in the root keeps it in the shards.
    ShardsKeepVotes,
    /// A machine deletes its member as soon as the root wants it elsewhere.
    DropsOnRootsWish,
    /// A shard that moves takes a vote away before it has given one.
    MoveTakesVoteFirst,
    /// The root's leader replaces the members of a machine that only itself can't reach.
    HealsOnOwnWord,
    /// No machine gives the lead of a shard away.
    LeadsStay,
    /// Only the machine whose client has changed a user copies that into the shards.
    LeaderCopiesNothing,
    /// A change of a user is answered before the shards have it.
    AnsweredBeforeCopy,
    /// The router passes on the answer of whichever shard has one.
    AnswersOvertake,
    /// Two SETs of one session change places on the way to their shard.
    SetsChangePlaces,
    /// A command that the router repeats passes an earlier one of its session and slot.
    RepeatOvertakes,
    /// A divided write of which a part is refused counts as not applied.
    PartIsNotApplied,
    /// A group applies writes without a look at its slots, also behind SPLIT.
    NoCheckAtApply,
    /// A read overtakes a change of members, and so a split.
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

/// Notes the time of the last message.
pub(crate) fn note_time(now: Mono) {
    if is(Planted::LeaseFromReceiveTimes) {
        NOW.set(now);
    }
}

/// The time of the last message.
pub(crate) fn noted_time() -> Mono {
    NOW.get()
}
