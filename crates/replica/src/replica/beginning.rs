//! Initializes a replica: it creates the initial state of a new cluster, and starts the replica's
//! member of the Raft group.

use std::rc::Rc;

use quorate_consensus::log::{HardState, Log, LogBatch, SubmitError};
use quorate_consensus::{Group, GroupId, GroupInit, Index, NodeId, SnapshotMetadata, Term};
use quorate_env::Mono;

use crate::context::effects::FatalError;
use crate::context::observer::SimulationObserver;
use crate::encoding::members::Member;
use crate::encoding::presentation::TopologySettings;
use crate::encoding::shards::GroupShardingRole;
use crate::replica::Replica;

/// Resets `log` to continue after the snapshot `mark`, unless the log contains the snapshot's last
/// entry. This is needed after a crash between the arrival of a snapshot and the log's reset.
///
/// # Errors
/// The log did not accept the reset ([`SubmitError`]).
pub fn fit_log(log: &mut Log, group: GroupId, mark: &SnapshotMetadata) -> Result<(), SubmitError> {
    let (first, last) = (log.first_index(group), log.last_index(group));
    let known = log.term(group, mark.index);
    let fits = mark.index.next() >= first && mark.index <= last && known == Some(mark.term);
    if fits {
        return Ok(());
    }
    let reset_to = Some((mark.index, mark.term));
    let batch = LogBatch { group, reset_to, sync: true, ..LogBatch::default() };
    log.submit(batch).map(drop)
}

impl Replica {
    /// Creates and saves the initial state of a new cluster, identical on all initial members.
    ///
    /// # Errors
    /// The state can't be created or saved.
    pub fn bootstrap(
        &mut self,
        initial_members: &[(NodeId, Member)],
        format: u64,
        shards: Option<GroupShardingRole>,
        presentation: Option<TopologySettings>,
    ) -> Result<(), String> {
        let made = self.local.machine.bootstrap(initial_members, format, shards, presentation);
        made.map_err(|error| error.to_string())?;
        let configuration = self.local.machine.configuration().clone();
        let mark = SnapshotMetadata { index: Index(1), term: Term(1), configuration };
        self.durability.save_first(&mut self.local, &mark)?;
        fit_log(&mut self.local.log.borrow_mut(), self.local.id, &mark)
            .map_err(|error| error.to_string())?;
        self.found_state = (HardState { term: Term(1), ..HardState::default() }, None);
        self.found_snapshot = Some(mark);
        Ok(())
    }

    /// The term of the state that was loaded at startup, or 0 if there was no state.
    pub fn found_term(&self) -> Term {
        self.found_snapshot.as_ref().map_or(Term(0), |mark| mark.term)
    }

    /// Starts this replica's Raft instance. No other process may have acted as this member after
    /// `since`. `seed` randomizes the election timeouts.
    ///
    /// # Errors
    /// The log can't be used.
    pub fn join(&mut self, seed: u64, since: Mono) -> Result<(), FatalError> {
        let (hard_state, doubt) = self.found_state;
        let start = GroupInit {
            group: self.local.id,
            node: self.local.node,
            pace: self.local.settings.pace,
            hard_state,
            configuration: self.local.machine.configuration().clone(),
            applied: self.applied(),
            snapshot: self.found_snapshot.clone(),
            doubt,
            seed,
            since,
            now: self.now(),
        };
        let group = Group::start(&start, Rc::clone(&self.local.log));
        let group = self.local.group.insert(group.map_err(|error| FatalError(error.to_string()))?);
        if let Some(observer) = &self.local.observer {
            group.observe(Rc::<dyn SimulationObserver>::clone(observer));
            let machine = &self.local.machine;
            observer.has_catalog(self.local.node, machine.catalog(), machine.configuration());
            observer.stood(self.local.node, machine.keyspace());
        }
        self.await_fork()
    }
}
