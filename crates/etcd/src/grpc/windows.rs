//! Sizes the HTTP/2 receive windows of a connection whose requests wait for memory.
//!
//! A waiting request withholds its flow control credit, which stops its stream. However, all
//! streams also share the connection's window. If waiting requests filled that window, neither
//! lease renewals nor the requests that already have their memory could arrive. So when half of the
//! window is withheld, the node narrows the window of every stream, and then extends the
//! connection's window by the withheld amount. Each further waiting request costs one narrow
//! window.

use std::cell::Cell;
use std::task::Context;

use super::Connection;

/// The number of bytes that a client may send on one stream before the node has read them.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The number of unread bytes that a client may send on all streams together.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 16 * STREAM_WINDOW_BYTES;
/// The window of each stream while many requests wait for memory.
const NARROW_WINDOW_BYTES: u32 = 16 * 1024;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WindowState {
    #[default]
    Wide,
    /// The client has not acknowledged the narrow windows yet.
    Narrowing,
    Narrow,
}

/// The flow control state that the calls of one connection share.
#[derive(Default)]
pub(super) struct FlowControl {
    /// The number of bytes received for requests that are waiting for memory.
    pub(super) withheld: Cell<usize>,
    /// The total size of the requests that have their memory, but have not arrived completely.
    pub(super) incomplete: Cell<usize>,
    width: Cell<WindowState>,
    extension: Cell<u32>,
}

impl FlowControl {
    /// Updates the windows after calls have run or frames have arrived.
    pub(super) fn adjust(&self, cx: &Context<'_>, connection: &mut Connection) {
        let withheld = u32::try_from(self.withheld.get()).expect("a window has 31 bits");
        // This fails until the client acknowledges the previous settings, which wakes the task.
        let mut announce = |bytes| connection.set_initial_window_size(bytes).is_ok();
        let is_crowded = withheld >= CONNECTION_WINDOW_BYTES / 2;
        let width = match self.width.get() {
            WindowState::Wide if is_crowded && announce(NARROW_WINDOW_BYTES) => {
                WindowState::Narrowing
            }
            WindowState::Narrowing | WindowState::Narrow
                if withheld == 0 && announce(STREAM_WINDOW_BYTES) =>
            {
                WindowState::Wide
            }
            // Repeating the setting is the only way to learn of the acknowledgement from `h2`.
            WindowState::Narrowing if announce(NARROW_WINDOW_BYTES) => WindowState::Narrow,
            unchanged => unchanged,
        };
        if self.width.replace(width) != width {
            cx.waker().wake_by_ref();
        }
        let extension = if width == WindowState::Narrow { withheld } else { 0 };
        if self.extension.replace(extension) != extension {
            connection.set_target_window_size(CONNECTION_WINDOW_BYTES + extension);
        }
    }
}
