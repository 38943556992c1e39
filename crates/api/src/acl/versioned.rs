//! Rights on versioned keys (`docs/decisions/0045`).

use crate::command::{self, Family};
use crate::versioned::parse::{self, Lease, Within};
use crate::versioned::{Footprint, KeyRange, UsedRange};
use crate::{Args, CommandId as Id, OwnedArgs, OwnedCall, Spec, glob};

use super::User;
use super::denied::Denied;
use super::selector::{Access, Selector};

/// The command that rules name, where the arguments have chosen another row of it.
fn named_in_rules(spec: &'static Spec) -> &'static Spec {
    command::spec(match spec.id {
        Id::VkvTxnRo | Id::VkvTxnDel => Id::VkvTxn,
        Id::VkvLeaseRo | Id::VkvLeaseKeep => Id::VkvLease,
        Id::VkvImportEnd => Id::VkvImport,
        id => id,
    })
}

/// What a command on a lease does with its keys, and the patterns to which it is confined.
fn keys_of_lease(args: Args<'_>) -> Option<(Access, Within)> {
    match parse::lease(args).ok()? {
        Lease::Revoke(_, within) => Some((Access { reads: false, writes: true }, within)),
        Lease::TimeToLive(request, within) if request.keys => {
            Some((Access { reads: true, writes: false }, within))
        }
        _ => None,
    }
}

fn changes_lease(args: Args<'_>) -> bool {
    matches!(parse::lease(args), Ok(Lease::Grant(_) | Lease::KeepAlive(_) | Lease::Revoke(..)))
}

impl Selector {
    /// As [`Selector::denial`].
    pub(super) fn versioned_denial(&self, spec: &'static Spec, args: Args<'_>) -> Option<Denied> {
        let spec = named_in_rules(spec);
        if !self.allows_versioned(spec, args.get(1)) {
            return Some(Denied::Command);
        }
        let has_all = |access| self.patterns(access).any(|pattern| pattern == b"*");
        let writes_nothing =
            || self.patterns(Access { reads: false, writes: true }).next().is_none();
        let is_allowed = match spec.id {
            Id::VkvLease if changes_lease(args) && writes_nothing() => false,
            // A compaction takes the history of all keys.
            Id::VkvImport | Id::VkvCompact => has_all(Access { reads: false, writes: true }),
            Id::VkvLease => keys_of_lease(args).is_none_or(|(access, within)| {
                let is_own = |given: &bytes::Bytes| self.patterns(access).any(|own| own == given);
                has_all(access) || within.is_some_and(|within| within.iter().all(is_own))
            }),
            id => {
                let denied = Footprint::of(id, args).ranges.into_iter().find(|it| !self.has(it))?;
                let at = args.iter_from(0).position(|arg| arg == denied.range.key);
                return Some(Denied::Key(at.unwrap_or(1)));
            }
        };
        (!is_allowed).then_some(Denied::Key(args.len().min(3) - 1))
    }

    /// A range must lie within one pattern of the form `prefix*`.
    fn has(&self, UsedRange { range, reads, writes }: &UsedRange) -> bool {
        self.patterns(Access { reads: *reads, writes: *writes })
            .any(|pattern| covers(pattern, range))
    }
}

fn covers(pattern: &[u8], range: &KeyRange) -> bool {
    if range.is_single() {
        return glob::matches(pattern, &range.key);
    }
    let is_plain = |prefix: &&[u8]| !prefix.iter().any(|byte| b"*?[\\".contains(byte));
    pattern.strip_suffix(b"*").filter(is_plain).is_some_and(|prefix| range.is_within(prefix))
}

impl User {
    /// Confines a call that revokes a lease, or lists its keys, to the keys that this user has.
    /// Only the state knows the keys of a lease, so without this the user needs all keys. Other
    /// calls stay as they are.
    pub fn confine(&self, call: &mut OwnedCall) {
        let (spec, args) = (call.spec, call.args.as_args());
        if spec.family != Family::Versioned || named_in_rules(spec).id != Id::VkvLease {
            return;
        }
        let Some((access, None)) = keys_of_lease(args) else { return };
        let lease = named_in_rules(spec);
        let selector = self.selectors().find(|it| it.allows_versioned(lease, args.get(1)));
        if let Some(selector) = selector.filter(|_| self.check(spec, args).is_err()) {
            let words = args.iter_from(0).chain([b"WITHIN".as_slice()]);
            call.args = OwnedArgs::new(words.chain(selector.patterns(access)));
        }
    }
}
