//! Checks a user's permissions for commands on versioned keys (`docs/design/etcd.md`).

use std::cell::OnceCell;

use crate::command::{self, Family};
use crate::versioned::parse::{self, KeyRestriction, Lease, PermittedKeys};
use crate::versioned::{AccessSet, KeyRange, RangeAccess, RangeSet};
use crate::{Args, CommandId as Id, OwnedArgs, OwnedCall, Spec, glob};

use super::denied::AclDenial;
use super::selector::{Access, Selector};
use super::{Role, User};

const READ: Access = Access { reads: true, writes: false };
const WRITE: Access = Access { reads: false, writes: true };
/// The maximum total size of the user's permitted key ranges that are appended to a lease renewal.
/// The size is limited because each renewal writes those ranges to the log again.
const RENEWAL_BYTES_MAX: usize = 2048;

/// Maps an internal variant that the arguments have selected, such as VKV.TXN_RO, back to the
/// command that rules name.
fn named_in_rules(spec: &'static Spec) -> &'static Spec {
    command::spec(match spec.id {
        Id::VkvTxnRo | Id::VkvTxnDel => Id::VkvTxn,
        Id::VkvLeaseRo | Id::VkvLeaseKeep => Id::VkvLease,
        Id::VkvImportEnd => Id::VkvImport,
        id => id,
    })
}

/// Returns the access that a lease command needs to the lease's keys, and the key restriction that
/// the command's arguments specify. Returns `None` if the command needs no access to keys.
fn keys_of_lease(lease: Lease) -> Option<(Access, KeyRestriction)> {
    match lease {
        Lease::Revoke(_, within) | Lease::KeepAlive(_, within) => Some((WRITE, within)),
        Lease::TimeToLive(request, within) if request.keys => Some((READ, within)),
        _ => None,
    }
}

/// The keys that a user may access with one command, through its roles and through a selector that
/// allows the command.
struct AllowedKeys<'a> {
    user: &'a User,
    selector: Option<&'a Selector>,
    /// The union of all readable ranges, and that of all writable ones. They are built on demand,
    /// because one pattern or role covers most commands.
    merged: [OnceCell<RangeSet>; 2],
}

impl AllowedKeys<'_> {
    fn denial(&self, id: Id, args: Args<'_>) -> Option<AclDenial> {
        let is_allowed = match id {
            // A compaction discards the history of all keys.
            Id::VkvImport | Id::VkvCompact => self.covers(&KeyRange::all(), WRITE),
            Id::VkvLease => parse::lease(args).ok().is_none_or(|lease| self.allows(lease)),
            id => {
                let has = |RangeAccess { range, reads, writes }: &RangeAccess| {
                    (!reads || self.covers(range, READ)) && (!writes || self.covers(range, WRITE))
                };
                let denied = AccessSet::of(id, args).ranges.into_iter().find(|it| !has(it))?;
                let at = args.iter_from(0).position(|arg| arg == denied.range.key);
                return Some(AclDenial::Key(at.unwrap_or(1)));
            }
        };
        (!is_allowed).then_some(AclDenial::Key(args.len().min(3) - 1))
    }

    fn allows(&self, lease: Lease) -> bool {
        if matches!(lease, Lease::KeepAlive(..)) && self.renews_every_lease() {
            return true;
        }
        let Some((access, within)) = keys_of_lease(lease) else { return true };
        let is_own = |PermittedKeys { ranges, patterns }: PermittedKeys| {
            ranges.iter().all(|range| self.covers(range, access))
                && patterns.iter().all(|given| self.patterns(access).any(|own| own == given))
        };
        within.is_some_and(is_own) || self.covers(&KeyRange::all(), access)
    }

    /// True if the user may renew any lease: it has a pattern for writing, or the writable ranges
    /// of its roles would not fit in a renewal.
    fn renews_every_lease(&self) -> bool {
        let mut ranges = self.of_roles(WRITE).flat_map(RangeSet::iter);
        let add = |bytes: usize, range: KeyRange| {
            let bytes = bytes + "RANGE".len() + range.key.len() + range.range_end.len();
            (bytes <= RENEWAL_BYTES_MAX).then_some(bytes)
        };
        self.patterns(WRITE).next().is_some() || ranges.try_fold(0, add).is_none()
    }

    fn patterns(&self, access: Access) -> impl Iterator<Item = &[u8]> {
        self.selector.into_iter().flat_map(move |selector| selector.patterns(access))
    }

    fn of_roles(&self, access: Access) -> impl Iterator<Item = &RangeSet> {
        let ranges: fn(&Role) -> &RangeSet =
            if access.writes { |role| &role.writable } else { |role| &role.readable };
        self.user.held_roles().map(ranges)
    }

    /// True if the user has `access`, which is [`READ`] or [`WRITE`], to all of `range`.
    fn covers(&self, range: &KeyRange, access: Access) -> bool {
        let fits = |pattern| match glob::covered_prefix(pattern) {
            Some(prefix) => range.is_within(&prefix),
            None => range.is_single() && glob::matches(pattern, &range.key),
        };
        if self.patterns(access).any(fits) || self.of_roles(access).any(|it| it.covers(range)) {
            return true;
        }
        let [readable, writable] = &self.merged;
        let merge = || {
            let prefixes = self.patterns(access).filter_map(glob::covered_prefix);
            let prefixes = prefixes.map(|prefix| KeyRange::prefix(prefix.into_owned()));
            prefixes.chain(self.of_roles(access).flat_map(RangeSet::iter)).collect()
        };
        !range.is_single()
            && if access.writes { writable } else { readable }.get_or_init(merge).covers(range)
    }
}

impl User {
    fn reaches(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> impl Iterator<Item = AllowedKeys<'_>> {
        let selectors = self.selectors().filter(|it| it.allows_versioned(spec, args.get(1)));
        let of_roles = (!self.roles().is_empty()).then_some(None);
        let all = Vec::from_iter(selectors.map(Some).chain(of_roles));
        all.into_iter().map(|selector| AllowedKeys {
            user: self,
            selector,
            merged: Default::default(),
        })
    }

    /// As [`User::check`], for a command on versioned keys.
    pub(super) fn check_versioned(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<(), AclDenial> {
        if self.is_root() || self.is_unrestricted() {
            return Ok(());
        }
        let (spec, mut worst) = (named_in_rules(spec), AclDenial::Command);
        for reach in self.reaches(spec, args) {
            let Some(denial) = reach.denial(spec.id, args) else { return Ok(()) };
            worst = worst.max(denial);
        }
        Err(worst)
    }

    /// Appends the user's permitted key ranges and patterns to a call that revokes or renews a
    /// lease, or lists its keys. Only the state machine knows which keys are attached to a lease,
    /// so without these arguments the user would need access to all keys. Other calls are
    /// unchanged.
    pub fn confine(&self, call: &mut OwnedCall) {
        let (spec, args) = (named_in_rules(call.spec), call.args.as_args());
        if spec.family != Family::Versioned || spec.id != Id::VkvLease {
            return;
        }
        let Some((access, None)) = parse::lease(args).ok().and_then(keys_of_lease) else { return };
        let reach = self.reaches(spec, args).next().filter(|_| self.check(spec, args).is_err());
        let Some(reach) = reach else { return };
        let ranges = Vec::from_iter(reach.of_roles(access).flat_map(RangeSet::iter));
        let ranges = ranges.iter().flat_map(|it| [b"RANGE".as_slice(), &it.key, &it.range_end]);
        let words = args.iter_from(0).chain(ranges).chain([b"WITHIN".as_slice()]);
        call.args = OwnedArgs::new(words.chain(reach.patterns(access)));
    }
}
