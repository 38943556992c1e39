//! Hands a session's queued commands back to the router if a shard split has moved their keys.
//!
//! Those commands are rejected all at once, without a log entry. Their client receives no reply
//! until the last of them is rejected, which would otherwise take as long as committing them.
//!
//! The router retries a command that a split has rejected, but has no copy of the commands that
//! were submitted before the router started. Such a command can be queued for seconds, because it
//! waits for admission and the steps of a split do not. If the command starts after the first split
//! was planned, the session therefore keeps its encoding until the router has collected the answer.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::audit::Sender;
use quorate_api::scope::{Request, Resubmission};
use quorate_api::{Consistency, Error, Idempotency, OwnedCall, Transaction};

use super::{CommandKind, ReplyHandle, SessionState, SharedSession};
use crate::encoding::entry::{Command, Part, PartDecoder};

/// The commands that one session keeps for resubmission by the router.
#[derive(Debug, Default)]
pub(super) struct ResubmitBuffer {
    by_number: BTreeMap<u64, ResubmitCommand>,
    /// A write of this session was rejected because a shard split moved its keys. The session's
    /// queued commands may access moved keys too.
    pub(super) has_moved_write: bool,
}

#[derive(Debug)]
struct ResubmitCommand {
    kind: CommandKind,
    part: Vec<u8>,
    sender: Option<Rc<Sender>>,
}

impl ResubmitBuffer {
    fn forget_before(&mut self, number: u64) {
        while self.by_number.first_key_value().is_some_and(|(first, _)| *first < number) {
            self.by_number.pop_first();
        }
    }
}

impl ReplyHandle {
    /// Saves `part`, the encoding of this command, in case a shard split moves its keys. Does
    /// nothing if the command has a scope (a data ownership condition): the router has then sent
    /// the command, and has its own copy.
    #[cold]
    pub(crate) fn keep_for_resubmission(&self, part: &[u8]) {
        if !has_scope(part) {
            self.session.0.borrow_mut().keep(self.number, self.kind, part.to_vec());
        }
    }
}

impl SessionState {
    fn keep(&mut self, number: u64, kind: CommandKind, part: Vec<u8>) {
        let command = ResubmitCommand { kind, part, sender: self.senders.of(number) };
        self.kept.forget_before(self.base);
        self.kept.by_number.insert(number, command);
    }
}

impl SharedSession {
    /// If a write of this session was rejected since the last call because a shard split moved its
    /// keys, also rejects the queued commands for which `has_moved` returns true. Returns whether
    /// there was such a write.
    pub(crate) fn reject_moved(&self, has_moved: impl Fn(&[u8]) -> bool) -> bool {
        let state = &mut *self.0.borrow_mut();
        if !std::mem::take(&mut state.kept.has_moved_write) {
            return false;
        }
        for held in std::mem::take(&mut state.held) {
            if !has_moved(&held.part) {
                state.held.push_back(held);
                continue;
            }
            state.fail_held(&held, Error::moved());
            if !has_scope(&held.part) {
                state.keep(held.number, held.kind, held.part);
            }
        }
        state.wait.is_suspended &= !state.held.is_empty();
        true
    }

    /// Implements [`quorate_api::scope::ScopedSession::take_resubmission`].
    pub fn take_resubmission(&self) -> Option<Resubmission> {
        let state = &mut *self.0.borrow_mut();
        let answered = state.base.checked_sub(1)?;
        state.kept.forget_before(answered);
        let command = state.kept.by_number.remove(&answered)?;
        Some(command.decode().expect("this node has encoded the command"))
    }
}

fn has_scope(part: &[u8]) -> bool {
    let mut parts = PartDecoder::bare(part, Vec::new());
    while let Ok(Some(Part::Once { .. })) = parts.next() {}
    parts.conditions().scope.is_some()
}

impl ResubmitCommand {
    fn decode(self) -> Option<Resubmission> {
        let mut parts = PartDecoder::bare(&self.part, Vec::new());
        let mut part = parts.next().ok()??;
        let mut idempotency = None;
        if let Part::Once { client, sequence, .. } = part {
            let client = Bytes::copy_from_slice(parts.client(client));
            idempotency = Some(Idempotency { client, sequence });
            part = parts.next().ok()??;
        }
        let to_call = |command: &Command| OwnedCall {
            spec: command.spec,
            db: command.db,
            args: parts.args(command).into(),
            consistency: Consistency::Configured,
            idempotency: None,
        };
        let request = match part {
            Part::Command(command) => {
                Request::Command(OwnedCall { idempotency, ..to_call(&command) })
            }
            Part::Transaction { watches, commands } => {
                let calls = commands.iter().map(to_call).collect();
                Request::Transaction(Transaction { watches, calls, idempotency })
            }
            _ => return None,
        };
        let consistency = match self.kind {
            CommandKind::Read(consistency, _) => Some(consistency),
            CommandKind::Write | CommandKind::Staged => None,
        };
        Some(Resubmission {
            request,
            consistency,
            acl_version: parts.conditions().acl_version,
            sender: self.sender.as_deref().cloned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use quorate_api::acl::AclVersion;
    use quorate_api::scope::FullScope;
    use quorate_api::{Reply, Watch};

    use super::*;
    use crate::context::admission::demand::WriteCostEstimate;
    use crate::context::session::{QueuedCommand, ScanReadCounter, StartDecision};
    use crate::encoding::entry::{self, AclPreconditions};

    const ACL_VERSION: AclVersion = AclVersion(7);

    /// Saves a write with an idempotency key for resubmission, rejects it as if a split had moved
    /// its keys, and returns the resubmission that the router would get.
    fn rejected(scope: Option<FullScope>, put: impl FnOnce(&mut Vec<u8>)) -> Option<Resubmission> {
        let mut part = Vec::new();
        entry::put_once(&mut part, b"client", 5, 0);
        AclPreconditions { acl_version: ACL_VERSION, scope }.put(&mut part);
        put(&mut part);
        let session = SharedSession::default();
        let StartDecision::Go(reply_handle) = session.enter(CommandKind::Write) else {
            panic!("it is held")
        };
        reply_handle.keep_for_resubmission(&part);
        reply_handle.answer(Err(Error::moved()), 0);
        assert!(session.take_resubmission().is_none(), "the answer is not collected yet");
        assert!(session.poll_answer(&mut Context::from_waker(Waker::noop())).is_ready());
        session.take_resubmission()
    }

    #[test]
    fn a_resubmitted_transaction_keeps_its_watches_permissions_and_idempotency_key() {
        let transaction = Transaction {
            watches: vec![Watch { db: 3, key: "k".into(), revision: 8, seen: 9 }],
            calls: vec![OwnedCall { db: 3, ..OwnedCall::new(["SET", "k", "v"]).unwrap() }],
            idempotency: None,
        };
        let kept = rejected(None, |out| entry::put_transaction(out, &transaction)).unwrap();
        assert_eq!(kept.acl_version, ACL_VERSION);
        let Request::Transaction(decoded) = kept.request else { panic!("{kept:?}") };
        assert_eq!(decoded.idempotency, Some(Idempotency { client: "client".into(), sequence: 5 }));
        assert_eq!(decoded.watches, transaction.watches);
        let [call] = &decoded.calls[..] else { panic!("{decoded:?}") };
        assert_eq!((call.db, call.args.as_args().at(2)), (3, &b"v"[..]));
    }

    #[test]
    fn after_one_rejected_write_the_held_commands_for_moved_keys_fail_at_once() {
        let encode = |key| {
            let mut part = Vec::new();
            entry::put_command(&mut part, &OwnedCall::new(["DEL", key]).unwrap().as_call());
            part
        };
        let has_moved = |part: &[u8]| part.ends_with(b"moved");
        let session = SharedSession::default();
        let StartDecision::Go(first) = session.enter(CommandKind::Staged) else {
            panic!("it is held")
        };
        for key in ["moved", "stays", "moved"] {
            let kind = CommandKind::Write;
            let StartDecision::Hold(number) = session.enter(kind) else { panic!("it has started") };
            session.hold(QueuedCommand {
                number,
                kind,
                part: encode(key),
                demand: WriteCostEstimate::default(),
            });
        }
        assert!(!session.reject_moved(has_moved));
        first.answer(Err(Error::moved()), 0);
        assert!(session.reject_moved(has_moved));

        let views = ScanReadCounter::default();
        let (reply_handle, part) = session.release(false, &views).unwrap();
        assert!(part == encode("stays") && session.release(false, &views).is_none());
        reply_handle.answer(Ok(Reply::Ok), 0);
        for (is_moved, is_kept) in [(true, false), (true, true), (false, false), (true, true)] {
            let answer = if is_moved { Err(Error::moved()) } else { Ok(Reply::Ok) };
            let polled = session.poll_answer(&mut Context::from_waker(Waker::noop()));
            assert_eq!(polled, Poll::Ready(answer));
            assert_eq!(session.take_resubmission().is_some(), is_kept);
        }
    }

    #[test]
    fn a_command_that_the_router_has_assigned_to_a_shard_is_not_saved_for_resubmission() {
        let call = OwnedCall::new(["SET", "k", "v"]).unwrap();
        let put = |out: &mut Vec<u8>| entry::put_command(out, &call.as_call());
        assert!(rejected(None, put).is_some());
        assert!(rejected(Some(FullScope::ROOT), put).is_none());
    }
}
