//! Records why an embedded node has stopped. The node's thread sets the reason once, and `Store`
//! handles include the reason in their errors.

use std::sync::{Arc, OnceLock};

/// A shared cell that holds the reason why the node stopped. Empty while the node runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedStopReason(Arc<OnceLock<String>>);

impl SharedStopReason {
    /// Records why the node stopped. Later calls have no effect.
    pub(crate) fn because(&self, reason: impl Into<String>) {
        self.0.get_or_init(|| reason.into());
    }

    /// Returns the recorded reason, or a generic message if none was recorded.
    pub(crate) fn reason(&self) -> String {
        self.0.get().cloned().unwrap_or_else(|| "this node has stopped".to_owned())
    }
}
