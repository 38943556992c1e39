//! Computes an upper bound for the memory that a command will need, before the leader proposes the
//! command.
//!
//! The bound only determines whether the leader performs a dry run, which measures the memory
//! exactly. An overestimate therefore costs only time. The default bound is the size of the data
//! stored at the command's keys.

use quorate_api::command::{Cost, Family, Flags};
use quorate_api::limits::{OUTPUT_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_api::{Args, CommandId as Id, Spec};
use quorate_rdb::PieceSize;

use crate::context::number;
use crate::keyspace::Keyspace;
use crate::system::eviction;
use crate::types::{json, stream};
use crate::versioned;

/// The memory for a short element that a command returns, or removes from disk.
const ELEMENT_BYTES: u64 = 256;
/// The maximum memory for the replies of a transaction: see
/// [`crate::layout::reply_size::transaction_reply`].
const REPLIES_BYTES_MAX: u64 = 2 * OUTPUT_BYTES_MAX as u64;
/// The bound of a command whose memory can't be estimated.
const UNKNOWN: u64 = u64::MAX;
/// The maximum number of keys of one command whose sizes are looked up, because the event loop
/// can't pause within a command.
const KEYS_MAX: usize = 8 * 1024;

/// What is known about the sizes of a command's keys at the time when the command will be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySizes {
    /// The command's keys have their current sizes, plus at most this many bytes from earlier
    /// commands.
    GrownBy(u64),
    /// An earlier command may replace the values of the command's keys.
    Unknown,
}

impl KeySizes {
    /// `Unknown` if the command has too many keys to look up on the event loop; otherwise `self`.
    fn of(self, spec: &Spec, args: Args<'_>) -> Self {
        let has_many = args.len() > KEYS_MAX && spec.key_positions(args).nth(KEYS_MAX).is_some();
        if has_many { Self::Unknown } else { self }
    }
}

/// Returns the maximum number of elements that a write removes, if its arguments specify that
/// number.
fn elements_asked(spec: &Spec, args: Args<'_>) -> Option<u64> {
    use Id::{Blmpop, Bzmpop, Lmpop, Lpop, Rpop, Spop, Zmpop, Zpopmax, Zpopmin};
    match spec.id {
        Lpop | Rpop | Lmpop | Blmpop | Spop | Zpopmin | Zpopmax | Zmpop | Bzmpop => {
            let count = number::parse_u64(args.at(args.len() - 1)).filter(|_| args.len() > 2);
            Some(count.unwrap_or(1))
        }
        Id::Hgetex | Id::Hgetdel => Some(args.len() as u64),
        _ if spec.family == Family::Stream => stream::entries_asked(spec.id, args),
        _ => None,
    }
}

/// The length to which an offset in a write's arguments extends its string; `None` if the write has
/// no offset.
fn length_asked(id: Id, args: Args<'_>) -> Option<u64> {
    let end_of_field = |offset: &[u8]| match offset.strip_prefix(b"#") {
        Some(nth) => number::parse_u64(nth).map(|nth| nth.saturating_add(1).saturating_mul(8)),
        None => number::parse_u64(offset).map(|bit| bit / 8 + 9),
    };
    match id {
        Id::Setrange => number::parse_u64(args.at(2)),
        Id::Setbit => number::parse_u64(args.at(2)).map(|bit| bit / 8 + 1),
        Id::Bitfield => {
            let is = |at, word: &str| args.at(at).eq_ignore_ascii_case(word.as_bytes());
            let writes = (2..args.len()).filter(|at| is(*at, "SET") || is(*at, "INCRBY"));
            writes.filter_map(|at| end_of_field(args.get(at + 2)?)).max()
        }
        _ => None,
    }
}

impl Keyspace {
    /// Returns an upper bound for the memory that a command needs in addition to its arguments: for
    /// the data that it adds, for its reply, and for the data that it removes from disk.
    ///
    /// # Panics
    /// For a read within an entry.
    #[must_use]
    pub fn memory_bound(
        &self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
        sizes: KeySizes,
    ) -> u64 {
        let sizes = sizes.of(spec, args);
        let is_known = sizes != KeySizes::Unknown;
        match spec.cost() {
            Cost::ByArguments => 0,
            _ if spec.id == Id::KvUsed => eviction::restoring(args)
                .map_or(0, |(spec, args)| self.memory_bound(db, spec, args, sizes)),
            _ if spec.id == Id::KvLoad => {
                // A field that expires has three records, each with its name.
                let elements = (args.len() * PieceSize::ELEMENTS_MAX) as u64;
                3 * (elements * ELEMENT_BYTES + args.payload_bytes() as u64)
            }
            _ if spec.is_read() && is_known && self.is_quick(db, spec, args) => 0,
            _ if spec.is_read() => REPLIES_BYTES_MAX,
            _ if spec.family == Family::Versioned => {
                versioned::read_set::memory_bound(&self.store, spec.id, args)
            }
            _ if spec.family == Family::Json => {
                json::memory_bound(spec.id, args, self.document_bytes(db, spec, args, sizes))
            }
            _ if spec.flags.has(Flags::COPIES) => self.copied(db, spec, args, sizes),
            Cost::ByValues => self.extension(db, spec, args, sizes),
            _ if !spec.flags.has(Flags::RETURNS_VALUES) && self.engine().background().is_none() => {
                0
            }
            _ => {
                // Up to this many elements, looking up the keys would take longer than applying the
                // command.
                const FEW: u64 = 16;
                let asked = elements_asked(spec, args).unwrap_or(UNKNOWN);
                let size = |at| match self.record_in_memory(db, args.at(at)) {
                    Some(record) => record.elements_in_records(),
                    None if self.knows(db, args.at(at)) => 0,
                    None => UNKNOWN,
                };
                let sizes = spec.key_positions(args).map(size);
                let there = if is_known && asked > FEW { sizes.max() } else { None };
                asked.min(there.unwrap_or(UNKNOWN)).saturating_mul(ELEMENT_BYTES)
            }
        }
    }

    /// Returns an upper bound for the bytes of long values that a write loads from disk and keeps
    /// until its entry is applied: strings that it changes, and elements that it returns or moves.
    #[must_use]
    pub fn load_bound(&self, db: u8, spec: &Spec, args: Args<'_>, sizes: KeySizes) -> u64 {
        if spec.cost() == Cost::ByArguments || spec.is_read() {
            return 0;
        }
        if spec.family == Family::Versioned {
            return versioned::read_set::load_bound(&self.store, spec.id, args);
        }
        let moves = spec.family == Family::List && spec.cost() == Cost::ByElements;
        let elements = if spec.flags.has(Flags::RETURNS_VALUES) || moves {
            let by_cost = if spec.cost() == Cost::ByValues { 1 } else { UNKNOWN };
            elements_asked(spec, args).unwrap_or(by_cost)
        } else {
            0
        };
        if sizes.of(spec, args) == KeySizes::Unknown {
            let values = elements.max(1).saturating_mul(spec.key_positions(args).count() as u64);
            return values.saturating_mul(VALUE_BYTES_MAX as u64);
        }
        let values = |at| match self.record_in_memory(db, args.at(at)) {
            Some(record) => elements.min(record.elements_in_records()),
            None if self.knows(db, args.at(at)) => 0,
            None => elements.max(1),
        };
        let values = spec.key_positions(args).map(values).fold(0, u64::saturating_add);
        values.saturating_mul(VALUE_BYTES_MAX as u64)
    }

    /// Returns an upper bound on the memory for the result that a command builds from its source
    /// keys. It is unknown for a large collection, whose record does not say how long the elements
    /// are.
    fn copied(&self, db: u8, spec: &Spec, args: Args<'_>, sizes: KeySizes) -> u64 {
        // The allowance for each source key: in the result, a small collection may become a large
        // one, and a short string a dense HyperLogLog.
        const SMALL_BYTES: u64 = 32 * 1024;
        let KeySizes::GrownBy(added) = sizes else { return UNKNOWN };
        let size = |at| match self.record_in_memory(db, args.at(at)) {
            Some(record) if record.brief().object().is_some() => UNKNOWN,
            Some(record) => SMALL_BYTES + record.payload_len() as u64,
            None if self.knows(db, args.at(at)) => 0,
            None => UNKNOWN,
        };
        spec.key_positions(args).map(size).fold(added.saturating_mul(2), u64::saturating_add)
    }

    /// The total size of the documents that a write will copy. Documents that are only on disk are
    /// left to [`Keyspace::load_bound`].
    fn document_bytes(&self, db: u8, spec: &Spec, args: Args<'_>, sizes: KeySizes) -> u64 {
        let size = |at| match sizes {
            KeySizes::Unknown => VALUE_BYTES_MAX,
            KeySizes::GrownBy(_) => {
                self.record_in_memory(db, args.at(at)).map_or(0, |it| it.payload_len())
            }
        };
        spec.key_positions(args).map(|at| size(at) as u64).sum()
    }

    /// How much longer a write makes its string because of an offset in its arguments.
    #[must_use]
    pub fn extension(&self, db: u8, spec: &Spec, args: Args<'_>, sizes: KeySizes) -> u64 {
        let Some(asked) = length_asked(spec.id, args) else { return 0 };
        // The command will fail for such a length, so it takes no memory.
        if asked > VALUE_BYTES_MAX as u64 + 9 {
            return 0;
        }
        let record = self.record_in_memory(db, args.at(1)).filter(|_| sizes != KeySizes::Unknown);
        asked.saturating_sub(record.map_or(0, |record| record.payload_len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, command};

    use super::*;
    use crate::testing::TestKeyspace;

    #[test]
    fn the_memory_bound_is_unknown_for_a_command_with_too_many_keys() {
        let play = TestKeyspace::default();
        for (keys, expected) in [(KEYS_MAX - 1, 0), (KEYS_MAX, UNKNOWN)] {
            let args = OwnedArgs::new([vec!["SUNIONSTORE", "d"], vec!["s"; keys]].concat());
            let spec = command::spec(Id::Sunionstore);
            let bound = play.keyspace.memory_bound(0, spec, args.as_args(), KeySizes::GrownBy(0));
            assert_eq!(bound, expected);
        }
    }

    #[test]
    fn the_memory_bound_of_a_command_comes_from_its_arguments_or_else_from_key_sizes() {
        let mut play = TestKeyspace::default();
        let all: Vec<_> = (0..1000).map(|n| n.to_string()).collect();
        play.run(&format!("RPUSH l {}", all.join(" ")));
        (1..=1000).for_each(|n| drop(play.run(&format!("XADD x {n}-1 f v"))));
        play.run("SETRANGE long 99999 x");
        let elements = |count: u64| count * ELEMENT_BYTES;
        for (line, now, after_a_rename) in [
            ("SET k v", 0, 0),
            ("SETBIT new 7999999 1", 1_000_000, 1_000_000),
            ("SETRANGE long 60000 x", 0, 60_000),
            ("SETRANGE long 160000 x", 60_000, 160_000),
            ("SETRANGE long 9999999999 x", 0, 0),
            ("BITFIELD new GET u8 99999 SET u8 800 1 INCRBY u8 #99 1", 800, 800),
            ("COPY l other", UNKNOWN, UNKNOWN),
            ("COPY long other", 100_000 + 32 * 1024 + 14, UNKNOWN),
            ("LPOP l", elements(1), elements(1)),
            ("LPOP l 5000", elements(1000), elements(5000)),
            ("LMPOP 2 none l LEFT COUNT 600", elements(600), elements(600)),
            ("XREADGROUP GROUP g c COUNT 10 STREAMS x >", elements(10), elements(10)),
            ("XREADGROUP GROUP COUNT 1 STREAMS x >", elements(1000), UNKNOWN),
            ("LTRIM l 0 9", 0, 0),
            ("JSON.ARRPOP new $[0,0]", UNKNOWN, UNKNOWN),
            ("LRANGE l 0 9", 0, REPLIES_BYTES_MAX),
            ("LRANGE l 0 -1", REPLIES_BYTES_MAX, REPLIES_BYTES_MAX),
        ] {
            let args = OwnedArgs::new(line.split(' '));
            let spec = command::lookup(args.as_args().at(0)).unwrap();
            let bound = |sizes| play.keyspace.memory_bound(0, spec, args.as_args(), sizes);
            assert_eq!(
                [KeySizes::GrownBy(7), KeySizes::Unknown].map(bound),
                [now, after_a_rename],
                "{line}"
            );
        }
    }
}
