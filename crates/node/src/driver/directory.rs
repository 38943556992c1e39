//! Exposes the contents of a data directory to tools that work on a stopped node.

use std::io;
use std::path::Path;

use quorate_env::Env;

pub use crate::context::config::{ENGINE_DIR, GROUP, factory_of};
pub use crate::driver::open::{clear_away, clear_engine, stand};
pub use quorate_replica::describe::{entry as describe, logged};
pub use quorate_replica::members::{DesiredRole, Member, Members};
pub use quorate_replica::snapshots::{RestoredState, note_of, read_telling};
pub use quorate_replica::split::LatestShardSplit;
pub use quorate_replica::taken_over::TakenOverCluster;
pub use quorate_replica::{ApplyError, StateMachine};

/// The subdirectory in which `quorate recover` builds the new state. The state is complete once the
/// subdirectory contains an identity file.
pub const WORKSHOP: &str = "recovering";

/// Returns true if a recovery of `dir` was interrupted after the new state was complete. The new
/// state must replace the old state before a node can start.
///
/// # Errors
/// A disk operation failed.
pub fn is_recovering(env: &Env, dir: &Path) -> io::Result<bool> {
    env.disk.exists(&dir.join(WORKSHOP).join(crate::context::identity::FILE))
}

/// Returns the startup error message if `dir` contains an interrupted recovery.
pub(crate) fn interrupted_recovery(env: &Env, dir: &Path) -> Option<String> {
    let is_interrupted = is_recovering(env, dir).unwrap_or_default();
    is_interrupted.then(|| {
        format!(
            "a recovery of {0} was interrupted; finish it: `quorate recover --data-dir {0} --yes`",
            dir.display()
        )
    })
}
