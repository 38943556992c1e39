//! The contents of a data directory, for tools that work on a stopped node.

use std::io;
use std::path::Path;

use quorate_env::Env;

pub use crate::config::{ENGINE_DIR, GROUP, factory_of};
pub use crate::open::{clear_away, clear_engine, stand};
pub use quorate_replica::describe::{entry as describe, logged};
pub use quorate_replica::members::{DesiredRole, Member, Members};
pub use quorate_replica::snapshots::{Restored, note_of, read_telling};
pub use quorate_replica::split::SplitRecord;
pub use quorate_replica::taken_over::OldCluster;
pub use quorate_replica::{ApplyError, Machine};

/// Where a recovery builds the new state. With an identity in it, that state is complete.
pub const WORKSHOP: &str = "recovering";

/// True when a recovery of `dir` was interrupted after the new state was complete: it must take the
/// old one's place before a node can start.
///
/// # Errors
/// The device failed.
pub fn is_recovering(env: &Env, dir: &Path) -> io::Result<bool> {
    env.disk.exists(&dir.join(WORKSHOP).join(crate::identity::FILE))
}

/// Why a node can't start from `dir`: a recovery there was interrupted in the middle.
pub(crate) fn unfinished(env: &Env, dir: &Path) -> Option<String> {
    let there = is_recovering(env, dir).unwrap_or_default();
    there.then(|| {
        format!(
            "a recovery of {0} was interrupted; finish it: `quorate recover --data-dir {0} --yes`",
            dir.display()
        )
    })
}
