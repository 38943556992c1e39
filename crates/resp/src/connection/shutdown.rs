//! Ends a connection at a graceful shutdown so that the client can tell which commands have run.
//!
//! The client receives the reply of every executed command, and then the end of the stream. A bulk
//! loader is still sending at that time. The connection discards that input until the client
//! closes, because a socket with unread input sends a reset, which destroys the unread replies.

use std::io;
use std::task::Context;

use super::{Connection, PollBudget};
use crate::blocked::StallReason;
use crate::session::ReplyMode;

impl Connection {
    /// During a shutdown, starts to discard the input once the connection will execute no more
    /// commands.
    #[cold]
    pub(super) fn end_for_shutdown(
        &mut self,
        cx: &mut Context<'_>,
        budget: &mut PollBudget,
    ) -> io::Result<()> {
        self.server.follow_controls();
        if !self.server.is_draining() || self.session.replies.has_last_words {
            return Ok(());
        }
        // Don't wait for a full output buffer to drain. A client that writes its whole pipeline
        // before reading would never make space for more replies.
        let is_paused = self.session.replies.is_output_full()
            && matches!(self.session.blocked, StallReason::No | StallReason::Answers);
        if !is_paused && !self.is_done() {
            return Ok(());
        }
        self.session.ending = true;
        let has_unexecuted = !self.input.unread().is_empty();
        self.throw_away(cx, budget)?;
        // Wait for the client to close only if it is still sending. An idle client would not notice
        // the end of the stream, and would delay the shutdown.
        let is_sending = has_unexecuted || self.thrown_away > 0;
        // Don't wait for a client with CLIENT REPLY OFF. It never reads, so only a TCP reset tells
        // it that its commands are discarded.
        let reads_replies = !matches!(self.session.replying, ReplyMode::Off);
        self.session.replies.has_last_words = is_sending && reads_replies;
        Ok(())
    }
}
