//! Enforces a node-wide memory limit on replies that clients have not read yet.
//!
//! Each connection has a small allowance that does not count towards the limit. At the limit, a
//! read returns an error instead of its result. A write has already taken effect when its response
//! arrives, so its reply is always sent. Writes that return values are therefore refused before
//! they are submitted. Queued replies are dropped only if their client reads nothing while other
//! clients are being refused.
//!
//! A client may send a whole pipeline before it reads the first reply, so waiting for the client to
//! read would deadlock. Its commands are executed up to the limit, and refused beyond it.

use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_api::limits::{
    UNREAD_BYTES_EASY, UNREAD_BYTES_FREE, UNREAD_BYTES_MAX, UNREAD_STALL_MS_MAX, VALUE_BYTES_MAX,
};
use quorate_api::{Args, CommandId, Error, Spec, command::Flags};
use quorate_env::Mono;

use crate::atomic::AtomicTime;
use crate::server::Server;

/// The shortest time between two searches for stalled clients. A search visits every connection.
const LOOK_MS_MIN: u64 = 1_000;

/// The unread replies of all connections.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    bytes: AtomicUsize,
    /// The time of the last search for stalled clients.
    looked: AtomicTime,
}

impl Unread {
    /// The bytes that count against the limit.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// True when a client that leaves more than a little unread has to read before more is
    /// answered.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.bytes() > UNREAD_BYTES_EASY
    }

    /// True when there is not even memory for errors.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= UNREAD_BYTES_MAX
    }

    /// True when one more value might be too much.
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.bytes() > UNREAD_BYTES_MAX - VALUE_BYTES_MAX
    }
}

impl Server {
    /// True if there is memory for a reply of this size. If not, stalled clients are closed.
    pub(crate) fn has_memory_to_answer(&self, bytes: usize) -> bool {
        let fits =
            bytes <= UNREAD_BYTES_FREE || self.shared.unread.bytes() + bytes <= UNREAD_BYTES_MAX;
        if !fits {
            self.close_stalled();
        }
        fits
    }

    /// Closes clients that have read nothing for a long time.
    pub(crate) fn close_stalled(&self) {
        let now = self.env.clock.now();
        let millis = |since: Mono| now.since(since).as_millis();
        if self.shared.unread.looked.get().is_some_and(|at| millis(at) < LOOK_MS_MIN.into()) {
            return;
        }
        self.shared.unread.looked.set(Some(now));
        for profile in self.shared.registry.all() {
            let stalled = profile.stalled.get();
            if profile.output_bytes.get() > UNREAD_BYTES_FREE
                && stalled.is_some_and(|since| millis(since) >= UNREAD_STALL_MS_MAX.into())
            {
                let bytes = profile.output_bytes.get();
                tracing::warn!(addr = %profile.addr, bytes,
                    "closed: the client does not read its replies, and other clients need the \
                     memory");
                profile.kill();
            }
        }
    }
}

/// The error when there is no memory for a reply.
pub(crate) fn overloaded() -> Error {
    let reason = "replies that clients have not read fill the memory which this node has for them";
    Error::Overloaded { reason: reason.into() }
}

/// True for a command that returns stored values, which may be large.
pub(crate) fn returns_values(spec: &Spec, args: Args<'_>) -> bool {
    match spec.id {
        // With an option, which may be GET.
        CommandId::Set => args.len() > 3,
        _ => spec.flags.has(Flags::READ | Flags::RETURNS_VALUES),
    }
}

/// One connection's part of what is unread.
pub(crate) struct Share {
    server: Rc<Server>,
    bytes: usize,
}

impl Share {
    pub(crate) fn new(server: Rc<Server>) -> Self {
        Self { server, bytes: 0 }
    }

    /// Sets the bytes that count.
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let all = &self.server.shared.unread.bytes;
            all.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}
