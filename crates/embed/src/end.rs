//! Records why an embedded node has stopped. The node's thread sets the reason once, and `Store`
//! handles include the reason in their errors.

use std::sync::{Arc, OnceLock};

/// The reason, once there is one.
#[derive(Clone, Debug, Default)]
pub(crate) struct StopReason(Arc<OnceLock<String>>);

impl StopReason {
    /// Sets the reason. Only the first one counts.
    pub(crate) fn because(&self, reason: impl Into<String>) {
        self.0.get_or_init(|| reason.into());
    }

    /// The reason.
    pub(crate) fn reason(&self) -> String {
        self.0.get().cloned().unwrap_or_else(|| "this node has stopped".to_owned())
    }
}
