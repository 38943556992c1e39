//! Stores the state digests that members have reported, and the verdict on whether this node has
//! diverged.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_consensus::{Index, MembershipConfig, NodeId};
use quorate_env::disk::{read_file, replace_file};
use quorate_env::{Disk, Mono};

/// A member's digest report is ignored once it is this old.
pub const FRESH: Duration = Duration::from_secs(5);

pub(crate) const DISPUTED: &str = "this node's state differs from another member's at the same \
    index, and neither state has a majority. This node rejects client requests until a majority \
    agrees with its state; if that is impossible, remove the member that you trust less \
    (`quorate member remove NAME`)";

/// The name of the file that stores the verdict.
const FILE: &str = "differs";

/// The finding that this node's state has diverged, which is saved for the next startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DivergenceVerdict {
    /// A majority of the voters agrees on a different state.
    Outvoted,
    /// Another member has a different state, and neither state has a majority.
    Disputed,
}

impl DivergenceVerdict {
    const ALL: [(&str, Self); 2] = [("outvoted", Self::Outvoted), ("disputed", Self::Disputed)];

    /// Reads the verdict saved in `dir`. Unknown content counts as `Disputed`, which discards no
    /// data.
    pub fn noted(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let file = dir.join(FILE);
        if !disk.exists(&file)? {
            return Ok(None);
        }
        let bytes = read_file(disk, &file)?;
        let known = Self::ALL.iter().find(|(word, _)| bytes == format!("{word}\n").as_bytes());
        Ok(Some(known.map_or(Self::Disputed, |(_, verdict)| *verdict)))
    }

    /// Saves this verdict in `dir`.
    ///
    /// # Errors
    /// The file could not be written.
    pub fn note(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let word =
            Self::ALL.iter().find(|(_, verdict)| *verdict == self).map_or("", |(word, _)| word);
        replace_file(disk, &dir.join(FILE), format!("{word}\n").as_bytes())
    }

    /// Removes the saved verdict, after the node's state has been replaced or found to be correct.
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
pub(crate) struct DigestReports {
    pub(crate) at: Mono,
    /// The member's most recent state digests, each with its log index.
    pub(crate) digests: VecDeque<(Index, u64)>,
    /// Whether the member's digest matched this node's, at the last index for which both had one.
    pub(crate) agrees: Option<bool>,
    /// The log index of the member's last scrub, and the hash that it computed over all records.
    pub(crate) content: Option<(Index, u64)>,
}

impl DigestReports {
    /// Returns whether the member's state equals this node's, or `None` if that is unknown. `ours`
    /// is the index and content hash of this node's last scrub.
    pub(crate) fn verdict(&self, ours: Option<(Index, u64)>) -> Option<bool> {
        let same = match (self.content, ours) {
            (Some((at, theirs)), Some((index, ours))) if at == index => Some(theirs == ours),
            _ => None,
        };
        if same == Some(false) { same } else { self.agrees.or(same) }
    }
}

#[derive(Debug, Default)]
pub(crate) struct DivergenceDetector {
    pub(crate) told: BTreeMap<NodeId, DigestReports>,
    /// When this node first found that another member's state differs from its own.
    pub(crate) since: Option<Mono>,
    /// True if at least as many voters differ from this node as agree with it. The node counts as
    /// agreeing with itself.
    pub(crate) is_odd: bool,
    /// True if the node started with a saved divergence verdict, and no majority has agreed with
    /// its state since.
    pub(crate) disputed: bool,
    /// When this node began to save a verdict. The node exits once the verdict is on disk.
    pub(crate) noting: Option<Mono>,
    /// The applied index when this node last reported its digests.
    pub(crate) told_up_to: Index,
}

impl DivergenceDetector {
    /// Creates the detector with the verdict that an earlier run saved on disk, if any.
    pub(crate) fn new(noted: Option<DivergenceVerdict>) -> Self {
        Self { disputed: noted.is_some(), ..Self::default() }
    }

    /// Returns the reason why this node must not serve its state at the moment, if there is one.
    pub(crate) fn trouble(&self) -> Option<&'static str> {
        (self.disputed || self.is_odd).then_some(DISPUTED)
    }

    /// Returns, for each other voter with a recent report, whether its state equals this node's.
    pub(crate) fn verdicts(
        &self,
        own: NodeId,
        configuration: &MembershipConfig,
        content: Option<(Index, u64)>,
        now: Mono,
    ) -> BTreeMap<NodeId, bool> {
        let others = self.told.iter().filter(|(node, told)| {
            **node != own && configuration.is_voter(**node) && now.since(told.at) < FRESH
        });
        others.filter_map(|(node, told)| Some((*node, told.verdict(content)?))).collect()
    }
}
