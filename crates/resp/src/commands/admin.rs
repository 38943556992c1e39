//! Implements WAIT, WAITAOF and SCRIPT KILL, which are sent to the node as administrative requests,
//! and CLIENT UNBLOCK.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::api::AdminFuture;
use quorate_api::{AdminRequest, Args, CommandId, Reply};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::decode::integer;
use crate::error;
use crate::registry::{ClientInfo, UnblockMode};
use crate::session::{DispatchResult, Session};
use crate::words::is;

/// The first word of the error after CLIENT UNBLOCK ... ERROR.
const UNBLOCKED: &str = "UNBLOCKED";

/// How long CLIENT UNBLOCK waits for the target's command to either return or block, and how often
/// it checks.
const FIRST_ATTEMPT_WAIT_MAX: Duration = Duration::from_secs(30);
const FIRST_ATTEMPT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Ends the wait of `target`, if that client is blocked. Returns the reply to CLIENT UNBLOCK.
fn unblock(target: &ClientInfo, how: UnblockMode) -> Reply {
    if !target.in_wait.replace(false) {
        return Reply::Int(0);
    }
    target.unblocked.set(Some(how));
    target.wake();
    Reply::Int(1)
}

/// The arguments of WAIT.
struct WaitArgs {
    replicas: u64,
    timeout_ms: u64,
}

fn parse(command: CommandId, args: Args<'_>) -> Result<WaitArgs, Reply> {
    let is_aof = command == CommandId::Waitaof;
    if is_aof && !matches!(integer(args.at(1)).ok_or_else(Reply::not_an_integer)?, 0 | 1) {
        return Err(Reply::err("value is out of range, value must between 0 and 1"));
    }
    let replicas = integer(args.at(args.len() - 2)).ok_or_else(Reply::not_an_integer)?;
    if is_aof && replicas < 0 {
        return Err(Reply::err("value is out of range, must be positive"));
    }
    let timeout = integer(args.at(args.len() - 1))
        .ok_or_else(|| Reply::err("timeout is not an integer or out of range"))?;
    let timeout_ms = u64::try_from(timeout).map_err(|_| Reply::err("timeout is negative"))?;
    Ok(WaitArgs { replicas: u64::try_from(replicas).unwrap_or_default(), timeout_ms })
}

impl Session {
    pub(crate) fn wait(&mut self, command: CommandId, args: Args<'_>) -> DispatchResult {
        // Order matters: WAIT needs the log index from the response to the connection's last write.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        match parse(command, args) {
            Err(reply) => self.reply(reply),
            Ok(WaitArgs { replicas, timeout_ms }) => {
                let index = self.node.seen_index();
                let request = AdminRequest::Wait { index, replicas, timeout_ms };
                self.blocked = StallReason::Replicas {
                    command,
                    administering: self.server.api().administer(request),
                    muted: self.muted,
                    forever: timeout_ms == 0,
                };
                self.profile.blocked.set(true);
                self.profile.in_wait.set(true);
            }
        }
        DispatchResult::Done
    }

    /// Executes SCRIPT KILL or FUNCTION KILL.
    pub(crate) fn kill_script(&mut self) -> DispatchResult {
        // Order matters: the reply bypasses the reply queue, so earlier commands must complete
        // first.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        self.blocked = StallReason::Kill {
            administering: self.server.api().administer(AdminRequest::KillScript),
            muted: self.muted,
        };
        self.profile.blocked.set(true);
        DispatchResult::Done
    }

    /// Runs CLIENT UNBLOCK inside a transaction, where the command cannot wait.
    pub(crate) fn unblock(&self, args: Args<'_>) -> Result<Reply, Reply> {
        Ok(self.parse_unblock(args)?.map_or(Reply::Int(0), |(target, how)| unblock(&target, how)))
    }

    /// Runs CLIENT UNBLOCK once the target's blocking command has either returned or blocked.
    ///
    /// A blocking command first looks for an element, which takes a commit. In Redis that attempt
    /// is instantaneous, so an application that has sent BLPOP expects one CLIENT UNBLOCK to work.
    pub(crate) fn unblock_after_first_attempt(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let (target, how) = match self.parse_unblock(args) {
            Ok(Some(request)) => request,
            Ok(None) => return self.reply(Reply::Int(0)),
            Err(error) => return self.reply(error),
        };
        let attempt = target.first_attempt.get();
        if attempt == 0 {
            return self.reply(unblock(&target, how));
        }
        let clock = Arc::clone(&self.server.env.clock);
        // Keep only a weak reference, because a target connection that closes drops its
        // `ClientInfo` without clearing `first_attempt`.
        let target = Arc::downgrade(&target);
        let unblocking = async move {
            let deadline = clock.now() + FIRST_ATTEMPT_WAIT_MAX;
            loop {
                clock.sleep(FIRST_ATTEMPT_POLL_INTERVAL).await;
                let Some(target) = target.upgrade() else { return Ok(Reply::Int(0)) };
                if target.first_attempt.get() != attempt || clock.now() >= deadline {
                    return Ok(unblock(&target, how));
                }
            }
        };
        self.replies.await_told((Box::pin(unblocking), of, self.muted));
        self.blocked = StallReason::Answers;
    }

    /// Parses CLIENT UNBLOCK client-id [TIMEOUT | ERROR]. Returns `None` if no client has that ID.
    fn parse_unblock(
        &self,
        args: Args<'_>,
    ) -> Result<Option<(Arc<ClientInfo>, UnblockMode)>, Reply> {
        let how = match args.get(3) {
            _ if args.len() > 4 => return Err(Reply::syntax()),
            None => UnblockMode::Timeout,
            Some(how) if is(how, "TIMEOUT") => UnblockMode::Timeout,
            Some(how) if is(how, "ERROR") => UnblockMode::Error,
            Some(_) => {
                return Err(Reply::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
            }
        };
        let id = integer(args.at(2)).ok_or_else(Reply::not_an_integer)?;
        self.server.shared.registry.check_id(id)?;
        let mut profiles = self.server.shared.registry.all().into_iter();
        Ok(profiles.find(|it| it.id.cast_signed() == id).map(|target| (target, how)))
    }

    /// Interrupts this connection's WAIT or blocking command. Returns true if the command has
    /// ended, and false if its reply is still pending.
    pub(crate) fn end_wait(&mut self, how: UnblockMode) -> bool {
        if how == UnblockMode::Close && matches!(self.blocked, StallReason::Replicas { .. }) {
            (self.blocked, self.ending) = (StallReason::No, true);
            return true;
        }
        // Don't close while the node may have popped an element for the client, or it would be
        // lost.
        if how == UnblockMode::Close && (!self.waits_for_element() || self.node.may_be_served()) {
            return false;
        }
        if let StallReason::Waiting { ended, .. } = &mut self.blocked {
            *ended = Some(how);
            self.node.cut_short();
            return false;
        }
        let StallReason::Replicas { command, muted, .. } = self.blocked else { return false };
        if how == UnblockMode::Timeout {
            let administering = self.count_replicas();
            self.blocked = StallReason::Replicas { command, administering, muted, forever: false };
            return false;
        }
        self.blocked = StallReason::No;
        self.profile.blocked.set(false);
        self.muted = muted;
        self.tell_unblocked();
        true
    }

    /// Sends the error reply for a command that CLIENT UNBLOCK ... ERROR has interrupted.
    pub(crate) fn tell_unblocked(&mut self) {
        self.server.counters.count_error(UNBLOCKED);
        if !self.muted {
            let text = b"client unblocked via CLIENT UNBLOCK";
            self.replies.push_with(|out, _| error::put(out, UNBLOCKED, text));
        }
    }

    /// Asks the leader how many replicas have this connection's writes right now. Within EXEC, WAIT
    /// does not block, as in Redis.
    pub(crate) fn count_replicas(&self) -> AdminFuture {
        let index = self.node.seen_index();
        self.server.api().administer(AdminRequest::Wait { index, replicas: 0, timeout_ms: 0 })
    }
}

/// Builds the reply to a WAIT or WAITAOF within EXEC from the replica `count`.
pub(crate) fn counted(command: CommandId, args: Args<'_>, count: i64) -> Reply {
    match parse(command, args) {
        Err(reply) => reply,
        Ok(_) => shaped(command, Reply::Int(count)),
    }
}

/// Builds the reply to WAIT or WAITAOF from the count of `replicas`. The first element for WAITAOF
/// is always 1, because every acknowledged write is on disk.
pub(crate) fn shaped(command: CommandId, replicas: Reply) -> Reply {
    match (command, replicas) {
        (CommandId::Waitaof, count @ Reply::Int(_)) => Reply::Array(vec![Reply::Int(1), count]),
        (_, reply) => reply,
    }
}
