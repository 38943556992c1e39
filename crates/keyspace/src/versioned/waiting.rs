//! Tracks the progress of a blocking VKV.CHANGES, the read command behind etcd watches. The replica
//! repeats the read whenever there is a new revision.

use quorate_api::command::Family;
use quorate_api::versioned::{Changes, ChangesResponse, Request as _, Response as _, parse};
use quorate_api::{Args, OwnedArgs, Reply, Spec};

use crate::context::patience::BlockTimeout;

/// In the stream of changes, this database and key stand for all versioned keys.
pub const VERSIONED_KEYS: (u8, &[u8]) = (u8::MAX, b"");

/// The progress of a waiting VKV.CHANGES.
#[derive(Debug)]
pub(crate) struct ChangesCursor {
    /// The command's timeout.
    pub(crate) patience: BlockTimeout,
    request: Changes,
    revision: i64,
}

impl ChangesCursor {
    /// Returns `None` unless the command is a VKV.CHANGES with BLOCK.
    pub(crate) fn of(spec: &Spec, args: Args<'_>) -> Option<Self> {
        let mut request = (spec.family == Family::Versioned).then(|| parse::changes(args))?.ok()?;
        let block = request.block.take()?;
        let patience =
            if block.is_zero() { BlockTimeout::Forever } else { BlockTimeout::For(block) };
        Some(Self { patience, request, revision: 0 })
    }

    /// The next read, which does not wait.
    pub(crate) fn args(&self) -> OwnedArgs {
        self.request.args()
    }

    /// If `reply` has no events, moves the next read past it and returns true. Returns false for
    /// any other reply, which is then the client's reply.
    pub(crate) fn pass(&mut self, reply: &Reply) -> bool {
        let Reply::Map(fields) = reply else { return false };
        let is_empty =
            matches!(fields.last(), Some((_, Reply::Array(events))) if events.is_empty());
        let Some(response) = is_empty.then(|| ChangesResponse::from_reply(reply.clone())).flatten()
        else {
            return false;
        };
        (self.revision, self.request.start_revision) = (response.revision, response.next_revision);
        true
    }

    /// True if the last read has not examined all of the history.
    pub(crate) fn is_behind(&self) -> bool {
        self.request.start_revision <= self.revision
    }

    /// The reply when the wait times out. It tells the client at which revision to continue.
    pub(crate) fn nothing(&self) -> Reply {
        let (revision, next_revision) = (self.revision, self.request.start_revision);
        ChangesResponse { revision, next_revision, events: Vec::new() }.into_reply()
    }
}
