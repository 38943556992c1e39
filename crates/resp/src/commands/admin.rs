//! Implements WAIT, WAITAOF and SCRIPT KILL, which are sent to the node as administrative requests,
//! and CLIENT UNBLOCK.

use quorate_api::api::Administering;
use quorate_api::{AdminRequest, Args, CommandId, Reply};

use crate::blocked::Blocked;
use crate::decode::integer;
use crate::error;
use crate::registry::Unblocked;
use crate::session::{Flow, Session};
use crate::words::is;

/// The first word of the error after CLIENT UNBLOCK ... ERROR.
const UNBLOCKED: &str = "UNBLOCKED";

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
    pub(crate) fn wait(&mut self, command: CommandId, args: Args<'_>) -> Flow {
        // Order matters: the index to wait for is that of the last write's answer.
        if !self.replies.all_answered() {
            return Flow::Later;
        }
        match parse(command, args) {
            Err(reply) => self.reply(reply),
            Ok(WaitArgs { replicas, timeout_ms }) => {
                let index = self.node.seen_index();
                let request = AdminRequest::Wait { index, replicas, timeout_ms };
                self.blocked = Blocked::Replicas {
                    command,
                    administering: self.server.api().administer(request),
                    muted: self.muted,
                    forever: timeout_ms == 0,
                };
                self.profile.blocked.set(true);
                self.profile.in_wait.set(true);
            }
        }
        Flow::Done
    }

    /// SCRIPT KILL.
    pub(crate) fn kill_script(&mut self) -> Flow {
        // Order matters: its reply is sent as soon as it is there.
        if !self.replies.all_answered() {
            return Flow::Later;
        }
        self.blocked = Blocked::Kill {
            administering: self.server.api().administer(AdminRequest::KillScript),
            muted: self.muted,
        };
        self.profile.blocked.set(true);
        Flow::Done
    }

    /// CLIENT UNBLOCK client-id [TIMEOUT | ERROR].
    pub(crate) fn unblock(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let how = match args.get(3) {
            _ if args.len() > 4 => return Err(Reply::syntax()),
            None => Unblocked::Timeout,
            Some(how) if is(how, "TIMEOUT") => Unblocked::Timeout,
            Some(how) if is(how, "ERROR") => Unblocked::Error,
            Some(_) => {
                return Err(Reply::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
            }
        };
        let id = integer(args.at(2)).ok_or_else(Reply::not_an_integer)?;
        self.server.shared.registry.check_id(id)?;
        let all = self.server.shared.registry.all();
        let waiting = all.iter().find(|it| it.id.cast_signed() == id && it.in_wait.replace(false));
        Ok(Reply::Int(waiting.map_or(0, |profile| {
            profile.unblocked.set(Some(how));
            profile.wake();
            1
        })))
    }

    /// Ends this connection's WAIT or blocking command. False if the reply is still to come.
    pub(crate) fn end_wait(&mut self, how: Unblocked) -> bool {
        if how == Unblocked::Close && matches!(self.blocked, Blocked::Replicas { .. }) {
            (self.blocked, self.ending) = (Blocked::No, true);
            return true;
        }
        // What was popped for a client would be lost with its connection.
        if how == Unblocked::Close && (!self.waits_for_element() || self.node.may_be_served()) {
            return false;
        }
        if let Blocked::Waiting { ended, .. } = &mut self.blocked {
            *ended = Some(how);
            self.node.cut_short();
            return false;
        }
        let Blocked::Replicas { command, muted, .. } = self.blocked else { return false };
        if how == Unblocked::Timeout {
            let administering = self.count_replicas();
            self.blocked = Blocked::Replicas { command, administering, muted, forever: false };
            return false;
        }
        self.blocked = Blocked::No;
        self.profile.blocked.set(false);
        self.muted = muted;
        self.tell_unblocked();
        true
    }

    /// Answers a command that CLIENT UNBLOCK has ended with an error.
    pub(crate) fn tell_unblocked(&mut self) {
        self.server.counters.count_error(UNBLOCKED);
        if !self.muted {
            let text = b"client unblocked via CLIENT UNBLOCK";
            self.replies.push_with(|out, _| error::put(out, UNBLOCKED, text));
        }
    }

    /// Asks the leader how many replicas have the writes right now. Within EXEC, WAIT does not
    /// wait, as in Redis.
    pub(crate) fn count_replicas(&self) -> Administering {
        let index = self.node.seen_index();
        self.server.api().administer(AdminRequest::Wait { index, replicas: 0, timeout_ms: 0 })
    }
}

/// The reply to a WAIT within EXEC.
pub(crate) fn counted(command: CommandId, args: Args<'_>, count: i64) -> Reply {
    match parse(command, args) {
        Err(reply) => reply,
        Ok(_) => shaped(command, Reply::Int(count)),
    }
}

/// The reply of `command` with this count of `replicas`. WAITAOF first says that the writes are on
/// the disk, which is true of every write that was answered.
pub(crate) fn shaped(command: CommandId, replicas: Reply) -> Reply {
    match (command, replicas) {
        (CommandId::Waitaof, count @ Reply::Int(_)) => Reply::Array(vec![Reply::Int(1), count]),
        (_, reply) => reply,
    }
}
