//! How a replica begins: with the first state of a new cluster, and as a member of its group.

use std::rc::Rc;

use quorate_consensus::log::{HardState, Log, LogBatch, SubmitError};
use quorate_consensus::{Group, GroupId, GroupStart, Index, NodeId, SnapshotMark, Term};
use quorate_env::Mono;

use crate::members::Member;
use crate::observer::Observer;
use crate::replica::{Replica, Stop};
use crate::snapshots;

/// Resets `log` to continue after `mark`, unless it contains that entry. This is needed after a
/// crash between the arrival of a snapshot and the reset of the log.
///
/// # Errors
/// [`SubmitError`].
pub fn fit_log(log: &mut Log, group: GroupId, mark: &SnapshotMark) -> Result<(), SubmitError> {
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
    /// Makes and saves the first state of a new cluster. It is the same on all founders.
    ///
    /// # Errors
    /// The state can't be made or saved.
    pub fn bootstrap(
        &mut self,
        initial_members: &[(NodeId, Member)],
        format: u64,
    ) -> Result<(), String> {
        self.machine.bootstrap(initial_members, format).map_err(|error| error.to_string())?;
        let configuration = self.machine.configuration().clone();
        let mark = SnapshotMark { index: Index(1), term: Term(1), configuration };
        if self.settings.is_on_disk() {
            let sealed = self.machine.keyspace_mut().engine_mut().seal(&snapshots::note_of(&mark));
            sealed.map_err(|error| error.to_string())?;
        } else {
            let view = self.machine.keyspace().view();
            snapshots::write(&self.snapshots.store, &mark, &*view)
                .map_err(|error| error.to_string())?;
        }
        fit_log(&mut self.log.borrow_mut(), self.id, &mark).map_err(|error| error.to_string())?;
        self.found_state = (HardState { term: Term(1), ..HardState::default() }, None);
        self.found_snapshot = Some(mark);
        Ok(())
    }

    /// The term of the state that was found at start; 0: there was none.
    pub fn found_term(&self) -> Term {
        self.found_snapshot.as_ref().map_or(Term(0), |mark| mark.term)
    }

    /// Starts as a member of the group. No other process has acted as this member after `since`.
    /// `seed` is for the election timeouts.
    ///
    /// # Errors
    /// The log can't be used.
    pub fn join(&mut self, seed: u64, since: Mono) -> Result<(), Stop> {
        let (hard_state, doubt) = self.found_state;
        let start = GroupStart {
            group: self.id,
            node: self.node,
            pace: self.settings.pace,
            hard_state,
            configuration: self.machine.configuration().clone(),
            applied: self.machine.applied(),
            snapshot: self.found_snapshot.clone(),
            doubt,
            seed,
            since,
            now: self.now(),
        };
        let group = Group::start(&start, Rc::clone(&self.log));
        let group = self.group.insert(group.map_err(|error| Stop(error.to_string()))?);
        if let Some(observer) = &self.observer {
            group.observe(Rc::<dyn Observer>::clone(observer));
            observer.stood(self.node, self.machine.keyspace());
        }
        Ok(())
    }
}
