//! Declares the `VKV.*` commands. Versioned keys are separate from the Redis databases, so these
//! commands declare no key positions.

use super::{CommandId as Id, Cost, Family, Flags, Format, Routing, Spec};
use crate::Args;
use crate::versioned::TxnLimits;
use crate::versioned::parse::{self, Lease};

const fn row(id: Id, name: &'static str, arity: i32) -> Spec {
    Spec::data(id, name, arity, Family::Versioned, Format(3), Cost::ByElements)
        .flags(Flags::NO_SCRIPT)
        .routing(Routing::Root)
}

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    row(Id::VkvRange, "VKV.RANGE", -2).read().doc(
        "0.3.0",
        "O(N) where N is the number of keys returned, or of the whole range if it is sorted by \
         anything but the key.",
        "Returns and counts versioned keys at the current or a given revision.",
        "key [TO end | PREFIX] [LIMIT limit] [REV revision] \
         [SORTBY <KEY | VERSION | CREATE | MOD | VALUE>] [ASC | DESC] [KEYSONLY] [COUNTONLY] \
         [MINMOD revision] [MAXMOD revision] [MINCREATE revision] [MAXCREATE revision]",
    ),
    row(Id::VkvPut, "VKV.PUT", -3).grow().returns_values().doc(
        "0.3.0",
        "O(1)",
        "Writes a versioned key.",
        "key value [LEASE id] [PREVKV] [IGNOREVALUE] [IGNORELEASE]",
    ),
    row(Id::VkvDel, "VKV.DEL", -2).write().returns_values().doc(
        "0.3.0",
        "O(N) where N is the number of keys deleted.",
        "Deletes versioned keys, in one revision.",
        "key [TO end | PREFIX] [PREVKV]",
    ),
    row(Id::VkvTxn, "VKV.TXN", -1).grow().returns_values().doc(
        "0.3.0",
        "Depends on the conditions and operations.",
        "Evaluates conditions on versioned keys, then atomically executes the THEN or ELSE \
         operations.",
        "[IF condition [IF condition ...]] [THEN operation [THEN operation ...]] \
         [ELSE operation [ELSE operation ...]]",
    ),
    row(Id::VkvCompact, "VKV.COMPACT", 2).write().doc(
        "0.3.0",
        "O(1)",
        "Discards the history before a revision.",
        "revision",
    ),
    row(Id::VkvLease, "VKV.LEASE", -2).grow().doc(
        "0.3.0",
        "O(N) where N is the number of keys or leases that it deletes or returns.",
        "Grants, renews, revokes or shows leases.",
        "<GRANT seconds [ID id] | KEEPALIVE id | REVOKE id | TTL id [KEYS] | LIST> \
         [RANGE key end [RANGE key end ...]] [WITHIN [pattern [pattern ...]]]",
    ),
    row(Id::VkvChanges, "VKV.CHANGES", -2).read().blocking().doc(
        "0.3.0",
        "O(N) where N is the number of changes scanned.",
        "Returns changes to versioned keys, starting at a revision. Can block until a change \
         occurs.",
        "key [TO end | PREFIX] [FROM revision] [LIMIT limit] [PREVKV] [BLOCK milliseconds]",
    ),
    row(Id::VkvImport, "VKV.IMPORT", -2).grow().doc(
        "0.3.0",
        "O(N) where N is the number of keys added or discarded.",
        "Imports the versioned keys of another cluster, with their revisions.",
        "<BEGIN revision | ADD revision item [item ...] | END revision | ABORT>",
    ),
    internal(Id::VkvTxnRo, "VKV.TXN_RO", -1, "VKV.TXN without writes.").read(),
    internal(Id::VkvTxnDel, "VKV.TXN_DEL", -1, "VKV.TXN without puts.").write().returns_values(),
    internal(Id::VkvLeaseRo, "VKV.LEASE_RO", -2, "VKV.LEASE TTL and LIST.").read(),
    internal(Id::VkvLeaseKeep, "VKV.LEASE_KEEP", -2, "VKV.LEASE KEEPALIVE and REVOKE.").write(),
    internal(Id::VkvTick, "VKV.TICK", 2, "Advances the lease clock, and ends leases.").write(),
    internal(Id::VkvForget, "VKV.FORGET", 2, "Compacts, also the changes of that revision.")
        .write(),
    internal(Id::VkvHistory, "VKV.HISTORY", 3, "How far to compact for an age and a size.").read(),
    internal(Id::VkvImportEnd, "VKV.IMPORT_END", -2, "VKV.IMPORT END and ABORT.").write(),
];

const fn internal(id: Id, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    row(id, name, arity).flags(Flags::INTERNAL).doc("0.3.0", "O(N)", summary, "")
}

impl Spec {
    /// Returns whether the command renews a lease.
    pub fn renews_lease(&self, args: Args<'_>) -> bool {
        matches!(self.id, Id::VkvLease | Id::VkvLeaseKeep)
            && matches!(parse::lease(args), Ok(Lease::KeepAlive(..)))
    }
}

/// Returns the variant of VKV.TXN, VKV.LEASE or VKV.IMPORT for these arguments: a read, a write
/// that is allowed while the memory or the disk is full, or the command itself. A VKV.TXN or
/// VKV.LEASE with malformed arguments becomes a read, which reports the error.
pub(super) fn asked_for(id: Id, args: Args<'_>) -> Id {
    if id == Id::VkvTxn {
        return match parse::shape(args, TxnLimits::HIGHEST) {
            Ok(shape) if shape.has_puts => Id::VkvTxn,
            Ok(shape) if shape.has_deletes => Id::VkvTxnDel,
            _ => Id::VkvTxnRo,
        };
    }
    if id == Id::VkvImport {
        let is = |name: &str| args.at(1).eq_ignore_ascii_case(name.as_bytes());
        return if is("END") || is("ABORT") { Id::VkvImportEnd } else { id };
    }
    match parse::lease(args) {
        Ok(Lease::Grant(_)) => Id::VkvLease,
        Ok(Lease::KeepAlive(..) | Lease::Revoke(..)) => Id::VkvLeaseKeep,
        Ok(Lease::TimeToLive(..) | Lease::List) | Err(_) => Id::VkvLeaseRo,
    }
}
