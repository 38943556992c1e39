//! A blocking command, which may have to go on at another member.

use std::time::Duration;

use quorate_api::command::Family;
use quorate_api::{Args, CommandId as Id, OwnedArgs, Spec};
use quorate_env::Mono;
use quorate_keyspace::{Patience, blocked_on};

use super::exchange::Waiting;

pub(super) struct Blocked {
    /// When its time is over, if ever.
    until: Option<Mono>,
    /// What a member has said of it last. Once it has waited, it is never `No` again.
    pub(super) waiting: Waiting,
    /// The IDs after which an XREAD waits.
    pub(super) ids: Option<OwnedArgs>,
    /// Its client wants it to end.
    pub(super) is_cut: bool,
    /// The router has ended it at its member, so its nil is no answer.
    pub(super) is_recalled: bool,
}

impl Blocked {
    pub(super) fn new(spec: &Spec, args: Args<'_>, now: Mono) -> Self {
        let patience = blocked_on(spec, args).map_or(Patience::Forever, |it| it.patience);
        let until = patience.ends(now.0).map(Mono);
        Self { until, waiting: Waiting::No, ids: None, is_cut: false, is_recalled: false }
    }

    /// True if it may end with nil, without another look at its keys.
    pub(super) fn is_over(&self, now: Mono) -> bool {
        self.is_cut || (self.waiting != Waiting::No && self.until.is_some_and(|it| it <= now))
    }

    /// Its arguments `args` with the time that is left, and with IDs in place of `$`.
    pub(super) fn args(&self, spec: &Spec, args: Args<'_>, now: Mono) -> OwnedArgs {
        let mut words = Vec::from_iter(args.iter_from(0));
        if let Some(ids) = self.ids.as_ref().map(OwnedArgs::as_args) {
            words.truncate(words.len().saturating_sub(ids.len()));
            words.extend(ids.iter_from(0));
        }
        let Some(until) = self.until else { return OwnedArgs::new(words) };
        // It is rounded up: 0 would mean for ever, and no wait may end early.
        let ms = until.since(now).max(Duration::from_nanos(1)).as_nanos().div_ceil(1_000_000);
        let (seconds, ms) = (format!("{}.{:03}", ms / 1000, ms % 1000), ms.to_string());
        let (at, time) = match spec.id {
            _ if spec.family == Family::Stream => (time_of_stream(args), &ms),
            Id::Blmpop | Id::Bzmpop => (Some(1), &seconds),
            _ => (Some(args.len() - 1), &seconds),
        };
        if let Some(word) = at.and_then(|at| words.get_mut(at)) {
            *word = time.as_bytes();
        }
        OwnedArgs::new(words)
    }
}

/// The position of the time after the last option BLOCK. A group may have the name of an option.
fn time_of_stream(args: Args<'_>) -> Option<usize> {
    let (mut at, mut found) = (1, None);
    loop {
        let is = |name: &str| args.at(at).eq_ignore_ascii_case(name.as_bytes());
        if at >= args.len() || is("STREAMS") {
            return found;
        }
        found = is("BLOCK").then_some(at + 1).or(found);
        at += if is("GROUP") { 3 } else { 1 };
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedCall;

    use super::*;

    #[test]
    fn a_command_goes_on_with_the_time_that_is_left_and_after_the_same_ids() {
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
            let mut blocked = Blocked::new(call.spec, call.args.as_args(), Mono::default());
            blocked.ids = ids.map(|ids| OwnedArgs::new(ids.split(' ')));
            let args =
                blocked.args(call.spec, call.args.as_args(), Mono(Duration::from_millis(1500)));
            assert_eq!(args, OwnedArgs::new(repeated.split(' ')), "{line}");
        }
    }
}
