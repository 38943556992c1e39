//! Stores the state digests that members have reported, and the verdict on whether this node has
//! diverged.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_api::Error;
use quorate_consensus::{Configuration, Index, NodeId};
use quorate_env::disk::{read_file, replace_file};
use quorate_env::{Disk, Mono};

/// Older reports do not count.
pub const FRESH: Duration = Duration::from_secs(5);

pub(super) const DISPUTED: &str = "this node's state differs from another member's at the same \
    index, and neither state has a majority. This node rejects client requests until a majority \
    agrees with its state; if that is impossible, remove the member that you trust less \
    (`quorate member remove NAME`)";

/// The file of the verdict.
const FILE: &str = "differs";

/// The verdict on a state, saved for the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A majority of the voters agrees on a different state.
    Outvoted,
    /// Another member has a different state, and nobody can tell which is right.
    Disputed,
}

impl Verdict {
    const ALL: [(&str, Self); 2] = [("outvoted", Self::Outvoted), ("disputed", Self::Disputed)];

    /// The verdict in `dir`. An unreadable one counts as a dispute, which discards no data.
    pub fn noted(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let file = dir.join(FILE);
        if !disk.exists(&file)? {
            return Ok(None);
        }
        let bytes = read_file(disk, &file)?;
        let known = Self::ALL.iter().find(|(word, _)| bytes == format!("{word}\n").as_bytes());
        Ok(Some(known.map_or(Self::Disputed, |(_, verdict)| *verdict)))
    }

    /// Notes this in `dir`.
    ///
    /// # Errors
    /// The device failed.
    pub fn note(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let word =
            Self::ALL.iter().find(|(_, verdict)| *verdict == self).map_or("", |(word, _)| word);
        replace_file(disk, &dir.join(FILE), format!("{word}\n").as_bytes())
    }

    /// Removes the verdict: its state has been replaced, or is right.
    pub fn forget(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let file = dir.join(FILE);
        if disk.exists(&file)? {
            disk.remove(&file)?;
            disk.sync_dir(dir)?;
        }
        Ok(())
    }
}

/// A member's reports about its state.
#[derive(Debug, Default)]
pub(super) struct StateReport {
    pub(super) at: Mono,
    /// Its most recent digests, each with its index.
    pub(super) digests: VecDeque<(Index, u64)>,
    /// Whether its digest was ours, at the last index both knew.
    pub(super) agrees: Option<bool>,
    /// Its hash over all records, and at which index: see the scrub.
    pub(super) content: Option<(Index, u64)>,
}

impl StateReport {
    /// Whether its state equals ours, given our content hash and its index.
    pub(super) fn verdict(&self, ours: Option<(Index, u64)>) -> Option<bool> {
        let same = match (self.content, ours) {
            (Some((at, theirs)), Some((index, ours))) if at == index => Some(theirs == ours),
            _ => None,
        };
        if same == Some(false) { same } else { self.agrees.or(same) }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Divergence {
    pub(super) told: BTreeMap<NodeId, StateReport>,
    /// Since when it is known that a member has another state.
    pub(super) since: Option<Mono>,
    /// At least as many voters differ from this node as agree with it, counting the node itself.
    pub(super) is_odd: bool,
    /// The last run of this node ended in a dispute, which is not settled.
    pub(super) disputed: bool,
    /// Since when a verdict is on its way to the disk; the node ends when it is there.
    pub(super) noting: Option<Mono>,
    /// The applied index at our last report.
    pub(super) told_up_to: Index,
}

impl Divergence {
    /// Starts with the verdict that was found on the disk.
    pub(crate) fn new(noted: Option<Verdict>) -> Self {
        Self { disputed: noted.is_some(), ..Self::default() }
    }

    /// Why this node's state can't be shown to anybody at the moment.
    pub(crate) fn trouble(&self) -> Option<&'static str> {
        (self.disputed || self.is_odd).then_some(DISPUTED)
    }

    /// The reason from `trouble`, as an error for clients.
    pub(crate) fn refusal(&self) -> Option<Error> {
        self.trouble().map(Error::not_applied)
    }

    /// For each other voter with a recent report: whether its state equals ours.
    pub(super) fn verdicts(
        &self,
        own: NodeId,
        configuration: &Configuration,
        content: Option<(Index, u64)>,
        now: Mono,
    ) -> BTreeMap<NodeId, bool> {
        let others = self.told.iter().filter(|(node, told)| {
            **node != own && configuration.is_voter(**node) && now.since(told.at) < FRESH
        });
        others.filter_map(|(node, told)| Some((*node, told.verdict(content)?))).collect()
    }
}
