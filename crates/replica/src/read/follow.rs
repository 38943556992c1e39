//! XREAD with BLOCK: a read that finds nothing is repeated when its streams change.
//!
//! No other member is involved, because this node sees the changes when it applies them. The first
//! read has the session's consistency. Repetitions use this node's own state, which is never older
//! than what the session has seen.
//!
//! `$` means the last entry at the time of the call. So the last IDs are read first, and replace
//! it.

pub(crate) mod state;

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_api::acl::AclVersion;
use quorate_api::{
    Answer, Args, Call, CommandId, Consistency, ErrorCode, OwnedArgs, OwnedCall, Reply,
    Transaction, command,
};
use quorate_env::clock::Sleep;
use quorate_keyspace::{DbKey, Patience, blocked_on};

use crate::availability::shutting_down;
use crate::read::follow::state::{Bell, Follower};
use crate::replica::Replica;
use crate::session::Pipeline;
use crate::users::state::rights_changed;

/// The ID that means the last entry.
const LAST: &[u8] = b"$";
/// An ID before all entries.
const BEFORE_ALL: &[u8] = b"0-0";

/// The step that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Streams are asked for their last entries.
    Asking,
    Reading,
    /// There was nothing.
    Waiting,
}

/// One such read, which its session holds.
pub struct Follow {
    call: OwnedCall,
    number: u64,
    bell: Rc<Bell>,
    stage: Stage,
    /// Answers to earlier commands of the session, which come first.
    ahead: usize,
    /// Rings when its time is over.
    alarm: Option<Sleep>,
    /// It has found nothing at first.
    has_waited: bool,
    /// It is to wait no more.
    is_over: bool,
    /// The rights under which it was checked.
    acl_version: AclVersion,
}

impl std::fmt::Debug for Follow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Follow").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl Follow {
    /// Takes in a call of XREAD that may wait; `None` for any other one, and for one that is
    /// refused.
    pub fn begin(replica: &mut Replica, pipeline: &Pipeline, call: &Call<'_>) -> Option<Self> {
        if call.spec.id != CommandId::Xread {
            return None;
        }
        let until = match blocked_on(call.spec, call.args)?.patience {
            Patience::Forever => None,
            Patience::For(time) => replica.now().0.checked_add(time).map(quorate_env::Mono),
        };
        let keys = call.spec.key_positions(call.args).count();
        if replica.tickets.clients.refusal(call.args.payload_bytes(), keys).is_some() {
            return None;
        }
        let args = without_patience(call.args);
        let call = &Call { args: args.as_args(), ..*call };
        let (ids, ahead) = (ids(call), pipeline.outstanding());
        let last_of = |(at, key): (usize, usize)| {
            (call.args.at(at) == LAST).then(|| last_entry(call.db, call.args.at(key)))
        };
        let calls: Vec<_> = ids.iter().copied().filter_map(last_of).collect();
        let stage = if calls.is_empty() {
            replica.submit(pipeline, call);
            Stage::Reading
        } else {
            replica.submit_transaction(pipeline, &Transaction { calls, ..Transaction::default() });
            Stage::Asking
        };
        let keys: Vec<DbKey> =
            ids.iter().map(|(_, key)| (call.db, call.args.at(*key).into())).collect();
        let bell = Rc::<Bell>::default();
        let _load = replica.tickets.clients.put(call.args.payload_bytes(), keys.len());
        let follower = Follower { keys, bell: Rc::clone(&bell), _load };
        let number =
            replica.tickets.clients.followers.enter(follower, replica.machine.keyspace_mut());
        let (db, consistency) = (call.db, call.consistency);
        let call = OwnedCall { spec: call.spec, db, args, consistency, idempotency: None };
        let alarm = until.map(|until| replica.env.clock.sleep_until(until));
        let (has_waited, is_over) = (false, false);
        let acl_version = pipeline.acl_version();
        Some(Self { call, number, bell, stage, ahead, alarm, has_waited, is_over, acl_version })
    }

    /// The next answer of its session, and whether it is that of this read.
    pub fn poll(
        &mut self,
        replica: &mut Replica,
        pipeline: &Pipeline,
        cx: &mut Context<'_>,
    ) -> Poll<(Answer, bool)> {
        if self.ahead > 0 {
            let answer = ready!(pipeline.poll_answer(cx));
            self.ahead -= 1;
            return Poll::Ready((answer, false));
        }
        loop {
            match self.stage {
                Stage::Asking => {
                    let placed = self.place(ready!(pipeline.poll_answer(cx)));
                    if let Err(answer) = placed.and_then(|()| self.read(replica, pipeline)) {
                        return Poll::Ready((answer, true));
                    }
                }
                Stage::Reading => match ready!(pipeline.poll_answer(cx)) {
                    Ok(Reply::NilArray) => {
                        (self.stage, self.has_waited) = (Stage::Waiting, true);
                        // The connection may need to know that it waits.
                        cx.waker().wake_by_ref();
                    }
                    // It was a stream, or nothing, when the wait began, and may be one again.
                    Ok(Reply::Error(error))
                        if self.has_waited && error.code == ErrorCode::WrongType =>
                    {
                        self.stage = Stage::Waiting;
                    }
                    answer => return Poll::Ready((answer, true)),
                },
                Stage::Waiting => {
                    if replica.is_ending() {
                        return Poll::Ready((Err(shutting_down()), true));
                    }
                    let is_late =
                        self.alarm.as_mut().is_some_and(|alarm| alarm.as_mut().poll(cx).is_ready());
                    if self.is_over || is_late {
                        return Poll::Ready((Ok(Reply::NilArray), true));
                    }
                    if !self.bell.has_rung.get() {
                        self.bell.waker.replace(Some(cx.waker().clone()));
                        return Poll::Pending;
                    }
                    self.call.consistency = Consistency::Stale { max_staleness: None };
                    if let Err(answer) = self.read(replica, pipeline) {
                        return Poll::Ready((answer, true));
                    }
                }
            }
        }
    }

    /// Repeats the read; `Err` is the answer if that is not allowed. The session's rights may have
    /// changed since the read was checked.
    fn read(&mut self, replica: &mut Replica, pipeline: &Pipeline) -> Result<(), Answer> {
        if pipeline.acl_version() != self.acl_version {
            return Err(Err(rights_changed()));
        }
        // Order matters: a change from now on must cause another read.
        self.bell.has_rung.set(false);
        self.stage = Stage::Reading;
        replica.submit(pipeline, &self.call.as_call());
        Ok(())
    }

    /// Replaces each `$` with the stream's last ID. A reply that has no ID becomes the answer.
    fn place(&mut self, answer: Answer) -> Result<(), Answer> {
        let Ok(Reply::Array(replies)) = answer else { return Err(answer) };
        let mut found = Vec::new();
        for reply in replies {
            match last_id(&reply) {
                Some(id) => found.push(id),
                None => return Err(Ok(reply)),
            }
        }
        let first_id = ids(&self.call.as_call()).first().map_or(usize::MAX, |(at, _)| *at);
        let (args, mut found) = (self.call.args.as_args(), found.into_iter());
        let placed = args.iter_from(0).enumerate().map(|(at, arg)| match arg {
            LAST if at >= first_id => found.next().unwrap_or_default(),
            arg => Bytes::copy_from_slice(arg),
        });
        self.call.args = OwnedArgs::new(placed.collect::<Vec<_>>());
        Ok(())
    }

    /// True while it asks for nothing.
    pub fn is_at_rest(&self) -> bool {
        self.stage == Stage::Waiting
    }

    /// True when it is blocked, also while the read is being repeated.
    pub fn is_waiting(&self) -> bool {
        self.has_waited
    }

    /// Ends it as if its time were over.
    pub fn cut_short(&mut self) {
        self.is_over = true;
        self.bell.ring();
    }

    /// Nobody waits for it any more.
    pub fn end(&self, replica: &mut Replica) {
        replica.tickets.clients.followers.leave(self.number, replica.machine.keyspace_mut());
    }
}

/// The same XREAD without BLOCK. Blocking reads are refused when too many wait, but this one is
/// counted already and must not be refused.
fn without_patience(args: Args<'_>) -> OwnedArgs {
    let (mut kept, mut all) = (Vec::with_capacity(args.len()), args.iter_from(0));
    while let Some(arg) = all.next() {
        if arg.eq_ignore_ascii_case(b"BLOCK") {
            all.next();
            continue;
        }
        kept.push(arg);
        if arg.eq_ignore_ascii_case(b"STREAMS") {
            kept.extend(all);
            break;
        }
    }
    OwnedArgs::new(kept)
}

/// The positions of the IDs of XREAD, each with the position of its key.
fn ids(call: &Call<'_>) -> Vec<(usize, usize)> {
    let keys: Vec<_> = call.spec.key_positions(call.args).collect();
    keys.iter().map(|key| (key + keys.len(), *key)).collect()
}

/// Asks for the last entry of a stream.
fn last_entry(db: u8, key: &[u8]) -> OwnedCall {
    let spec = command::spec(CommandId::Xrevrange);
    let args = OwnedArgs::new([spec.name.as_bytes(), key, b"+", b"-", b"COUNT", b"1"]);
    OwnedCall { spec, db, args, consistency: Consistency::Configured, idempotency: None }
}

/// The ID in the answer to [`last_entry`].
fn last_id(reply: &Reply) -> Option<Bytes> {
    let Reply::Array(entries) = reply else { return None };
    match entries.first() {
        None => Some(Bytes::from_static(BEFORE_ALL)),
        Some(Reply::Array(entry)) => match entry.first() {
            Some(Reply::Bulk(id)) => Some(id.clone()),
            _ => None,
        },
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_has_its_place_among_those_that_wait_is_not_refused_for_want_of_one() {
        let spec = command::spec(CommandId::Xread);
        for (words, left) in [
            ("XREAD BLOCK 5 STREAMS s 0", "XREAD STREAMS s 0"),
            ("XREAD count 2 block 5 streams block 0", "XREAD count 2 streams block 0"),
        ] {
            let args = OwnedArgs::new(words.split(' '));
            assert!(spec.may_wait(args.as_args()));
            let args = without_patience(args.as_args());
            assert!(!spec.may_wait(args.as_args()));
            assert_eq!(args, OwnedArgs::new(left.split(' ')));
        }
    }
}
