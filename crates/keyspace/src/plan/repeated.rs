//! Represents XREAD or VKV.CHANGES with BLOCK as a non-blocking read that the node repeats until it
//! returns data or times out.
//!
//! In XREAD, the ID `$` refers to the stream's last entry at the time of the original call. The
//! node therefore first reads the last ID of each such stream and substitutes it for `$`.

use bytes::Bytes;
use quorate_api::{Args, Call, CommandId, Consistency, OwnedArgs, OwnedCall, Reply, command};

use crate::context::patience::BlockTimeout;
use crate::plan::blocking::blocked_on;
use crate::store::changes::DbKey;
use crate::versioned::{ChangesCursor, VERSIONED_KEYS};

/// The ID that means the last entry.
const LAST: &[u8] = b"$";

/// An ID before all entries.
const BEFORE_ALL: &[u8] = b"0-0";

/// A blocking command that only reads.
#[derive(Debug)]
pub struct BlockingRead {
    /// The read without BLOCK, so that it replies immediately.
    pub call: OwnedCall,
    /// How long the read is repeated before it times out.
    pub patience: BlockTimeout,
    /// Set if the command reads versioned keys instead of streams.
    changes: Option<ChangesCursor>,
}

impl BlockingRead {
    /// Returns `None` unless `call` is an XREAD or VKV.CHANGES with BLOCK.
    #[inline]
    pub fn of(call: &Call<'_>) -> Option<Self> {
        let Call { spec, db, args, consistency, .. } = *call;
        let changes = ChangesCursor::of(spec, args);
        let (patience, args) = match &changes {
            Some(changes) => (changes.patience, changes.args()),
            None if spec.id != CommandId::Xread => return None,
            None => (blocked_on(spec, args)?.patience, without_patience(args)),
        };
        let call = OwnedCall { spec, db, args, consistency, idempotency: None };
        Some(Self { call, patience, changes })
    }

    /// The keys whose changes trigger another read.
    pub fn keys(&self) -> Vec<DbKey> {
        let Call { spec, db, args, .. } = self.call.as_call();
        let keys = spec.key_positions(args).map(|at| (db, args.at(at)));
        let keys = keys.chain(self.changes.is_some().then_some(VERSIONED_KEYS));
        keys.map(|(db, key)| (db, key.into())).collect()
    }

    /// True if `reply` is empty, so the read must be repeated. The next read continues where this
    /// one ended.
    pub fn goes_on(&mut self, reply: &Reply) -> bool {
        let Some(changes) = &mut self.changes else { return matches!(reply, Reply::NilArray) };
        let goes_on = changes.pass(reply);
        self.call.args = changes.args();
        goes_on
    }

    /// True if the last read left changes unread, so the next one need not wait.
    pub fn is_behind(&self) -> bool {
        self.changes.as_ref().is_some_and(ChangesCursor::is_behind)
    }

    /// The reply when the wait times out.
    pub fn nothing(&self) -> Reply {
        self.changes.as_ref().map_or(Reply::NilArray, ChangesCursor::nothing)
    }

    /// The reads that resolve each `$`, to be run first as one transaction. Usually there are none.
    pub fn questions(&self) -> Vec<OwnedCall> {
        let call = self.call.as_call();
        let wanted = ids(&call).into_iter().filter(|(at, _)| call.args.at(*at) == LAST);
        wanted.map(|(_, key)| last_entry(call.db, call.args.at(key))).collect()
    }

    /// Substitutes the IDs in the replies to [`BlockingRead::questions`] for each `$`.
    ///
    /// # Errors
    /// Returns a reply that contains no ID. That reply becomes the command's reply.
    pub fn resolve(&mut self, replies: Vec<Reply>) -> Result<(), Reply> {
        let found = replies.into_iter().map(|reply| last_id(&reply).ok_or(reply));
        let mut found = found.collect::<Result<Vec<_>, _>>()?.into_iter();
        let first_id = ids(&self.call.as_call()).first().map_or(usize::MAX, |(at, _)| *at);
        let args = self.call.args.as_args().iter_from(0).enumerate().map(|(at, arg)| match arg {
            LAST if at >= first_id => found.next().unwrap_or_default(),
            arg => Bytes::copy_from_slice(arg),
        });
        self.call.args = OwnedArgs::new(args.collect::<Vec<_>>());
        Ok(())
    }
}

/// The same XREAD without BLOCK. Blocking reads are refused when too many wait, but this one is
/// already counted as waiting, so its repeats must not be refused.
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

/// The ID in the reply to [`last_entry`].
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
    fn the_block_option_is_stripped_from_a_retried_xread() {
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
