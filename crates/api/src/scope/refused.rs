//! Detects requests to an unsharded cluster that would be refused after sharding.

use super::compound::TransactionRef;
use super::decision::decide_transaction;
use super::{ClientRequest, decide};
use crate::command::{self, Keys, Routing};
use crate::namespace::SLOTS_ONLY;
use crate::prefix::PrefixSet;
use crate::{Args, Call, CommandId as Id, Consistency, Spec, Watch};

/// Each member sends its list of request names to all other members once a second, so the list and
/// the names must be short.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Statistics about requests that a sharded cluster would have refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrossSlotReport {
    /// The number of cross-slot requests. Above a few hundred requests of one kind, the count is an
    /// estimate.
    pub count: u64,
    /// The time of the last cross-slot request, in Unix milliseconds.
    pub last_ms: u64,
    /// A few recent kinds of cross-slot requests. Each is a command name, `MULTI`, `script` with a
    /// SHA1, or `function` with a name.
    pub names: Vec<String>,
}

impl CrossSlotReport {
    /// The command under whose name cross-slot transactions are reported.
    pub const TRANSACTION: Id = Id::Multi;

    /// Returns the client-visible name of the command `id`.
    pub fn name_of(id: Id) -> &'static str {
        if id == Id::Revisions { "WATCH" } else { command::spec(id).name }
    }

    /// Adds `count` requests of the kind `name`.
    pub fn note(&mut self, name: &str, count: u64, at_ms: u64) {
        (self.count, self.last_ms) = (self.count + count, self.last_ms.max(at_ms));
        let name = || name.chars().filter(|it| !it.is_control()).take(NAME_CHARS_MAX);
        if self.names.len() < NAMES_MAX && !self.names.iter().any(|known| known.chars().eq(name()))
        {
            self.names.push(name().collect());
        }
    }
}

/// Returns false if [`refuses`] is false for this command regardless of its arguments.
#[inline]
pub fn may_refuse(spec: &Spec) -> bool {
    match spec.keys {
        Keys { first, last, counted: 0, behind: None, stored: 0, .. } if first == last => {
            matches!(
                spec.routing,
                Routing::KeysAndDatabase | Routing::KeysAndPatterns | Routing::TwoDatabases
            )
        }
        _ => !matches!(spec.routing, Routing::Divided(_)),
    }
}

/// Returns true if clients can send the command. Members send their internal commands to their own
/// group, with any keys.
fn is_of_clients(spec: &Spec) -> bool {
    !matches!(spec.routing, Routing::None | Routing::OwnGroup)
}

/// Returns true if a cluster that is sharded by slots, and has no cache list, would refuse this
/// command outside a transaction.
pub fn refuses(db: u8, spec: &Spec, args: Args<'_>) -> bool {
    let spec = command::spec(spec.id);
    let call = Call { spec, db, args, consistency: Consistency::Configured, idempotency: None };
    is_of_clients(spec)
        && decide(&SLOTS_ONLY, || PrefixSet::EMPTY, ClientRequest::Command(call)).may_be_refused()
}

/// Like [`refuses`], for these commands as one transaction. The transactions of an import are
/// exempt, because an import groups its commands differently for a sharded cluster.
pub fn refuses_together<'a>(
    calls: impl Iterator<Item = (u8, &'static Spec, Args<'a>)> + Clone,
    watches: &[Watch],
) -> bool {
    let calls = calls.filter(|(_, spec, _)| is_of_clients(spec));
    let queued = TransactionRef { calls, watches, has_idempotency_key: false };
    decide_transaction(&SLOTS_ONLY, || PrefixSet::EMPTY, &queued).may_be_refused()
        && !queued.is_of_import()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OwnedArgs, command};

    #[test]
    fn no_command_is_refused_when_may_refuse_returns_false() {
        for words in
            [["a", "b", "c", "d", "e"], ["0", "1", "BY", "*", "b"], ["a", "BY", "*", "b", "c"]]
        {
            let args = OwnedArgs::new(["name"].iter().chain(&words));
            // FT.CREATE is exempt, because the check before a split examines the existing indexes
            // instead of counting past FT.CREATE commands.
            for spec in command::all().filter(|spec| !may_refuse(spec) && spec.id != Id::FtCreate) {
                assert!(!refuses(0, spec, args.as_args()), "{}", spec.name);
            }
        }
    }

    #[test]
    fn the_cross_slot_report_keeps_a_limited_number_of_short_printable_request_names() {
        let mut found = CrossSlotReport::default();
        (0..20).for_each(|n| found.note(&format!("{}\r\n{}", n / 2, "x".repeat(99)), 2, 20 - n));
        assert_eq!((found.count, found.last_ms, found.names.len()), (40, 20, NAMES_MAX));
        assert_eq!(found.names[7], format!("7{}", "x".repeat(63)));
    }
}
