//! The state that the router needs to resume a blocking command, such as `BLPOP`, on another member
//! after a shard splits or moves.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::command::Timeout;
use quorate_api::delivery::Recipient;
use quorate_api::{Args, OwnedArgs, Spec};
use quorate_env::Mono;
use quorate_keyspace::{BlockTimeout, blocked_on};

use super::exchange::WaitState;

pub(super) struct BlockedCommand {
    /// When the blocking command times out, or `None` if it waits indefinitely.
    deadline: Option<Mono>,
    /// The last wait status that a member reported for the command. Once the command has blocked,
    /// the status never returns to `No`.
    pub(super) waiting: WaitState,
    /// For `XREAD`: the stream IDs after which the command waits, with `$` resolved to a concrete
    /// ID.
    pub(super) ids: Option<OwnedArgs>,
    /// The client's front-end has asked to end the wait early, as if the command had timed out.
    pub(super) is_cancelled: bool,
    /// The router has withdrawn the command from its member in order to send it again. The
    /// resulting nil reply triggers that retry, and is not passed to the client.
    pub(super) is_recalled: bool,
    /// The client that receives the popped elements, if the blocking command consumes data.
    pub(super) recipient: Option<Arc<dyn Recipient>>,
}

impl BlockedCommand {
    pub(super) fn new(spec: &Spec, args: Args<'_>, now: Mono) -> Self {
        let patience = blocked_on(spec, args).map_or(BlockTimeout::Forever, |it| it.patience);
        let deadline = patience.ends(now.0).map(Mono);
        Self {
            deadline,
            waiting: WaitState::No,
            ids: None,
            is_cancelled: false,
            is_recalled: false,
            recipient: None,
        }
    }

    /// Returns whether the router may reply with nil without checking the command's keys again:
    /// either the command was cancelled, or it has already blocked once and its deadline has
    /// passed.
    pub(super) fn has_expired(&self, now: Mono) -> bool {
        self.is_cancelled
            || (self.waiting != WaitState::No
                && self.deadline.is_some_and(|deadline| deadline <= now))
    }

    /// Returns a copy of `args` in which the timeout is replaced by the remaining time, and each
    /// `$` by its resolved stream ID, if known.
    pub(super) fn args(&self, spec: &Spec, args: Args<'_>, now: Mono) -> OwnedArgs {
        let mut words = Vec::from_iter(args.iter_from(0));
        if let Some(ids) = self.ids.as_ref().map(OwnedArgs::as_args) {
            words.truncate(words.len().saturating_sub(ids.len()));
            words.extend(ids.iter_from(0));
        }
        let Some(deadline) = self.deadline else { return OwnedArgs::new(words) };
        // Round the remaining time up to at least 1 ms: a timeout of 0 would block indefinitely,
        // and the command must not time out early.
        let ms = deadline.since(now).max(Duration::from_nanos(1)).as_nanos().div_ceil(1_000_000);
        let time = if spec.timeout == Some(Timeout::BlockOption) {
            ms.to_string()
        } else {
            format!("{}.{:03}", ms / 1000, ms % 1000)
        };
        if let Some(word) = spec.timeout_position(args).and_then(|at| words.get_mut(at)) {
            *word = time.as_bytes();
        }
        OwnedArgs::new(words)
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedCall;

    use super::*;

    #[test]
    fn a_command_resumes_with_its_remaining_timeout_and_the_same_stream_ids() {
        for (line, ids, repeated) in [
            ("BLPOP 5 b 5", None, "BLPOP 5 b 3.500"),
            ("BLMOVE a b LEFT RIGHT 1", None, "BLMOVE a b LEFT RIGHT 0.001"),
            ("BZMPOP 2.25 1 z MIN COUNT 7", None, "BZMPOP 0.750 1 z MIN COUNT 7"),
            ("BRPOP a 0", None, "BRPOP a 0"),
            ("BRPOP a soon", None, "BRPOP a soon"),
            ("XREAD BLOCK 0 STREAMS $ b $ 7", Some("3-1 7"), "XREAD BLOCK 0 STREAMS $ b 3-1 7"),
            (
                "XREADGROUP block 2000 GROUP block streams STREAMS block >",
                None,
                "XREADGROUP block 500 GROUP block streams STREAMS block >",
            ),
        ] {
            let call = OwnedCall::new(line.split(' ')).unwrap();
            let mut blocked = BlockedCommand::new(call.spec, call.args.as_args(), Mono::default());
            blocked.ids = ids.map(|ids| OwnedArgs::new(ids.split(' ')));
            let args =
                blocked.args(call.spec, call.args.as_args(), Mono(Duration::from_millis(1500)));
            assert_eq!(args, OwnedArgs::new(repeated.split(' ')), "{line}");
        }
    }
}
