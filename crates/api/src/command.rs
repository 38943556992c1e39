//! Defines the command table. Each command has one row, which determines its decoding, arity,
//! flags, key positions and routing, and its entries in COMMAND, COMMAND DOCS and
//! `docs/reference/commands.md`.
//!
//! Each command family has its own file. [`lookup`] finds a row by name, and [`by_id`] finds a row
//! by the numeric ID stored in the log.

mod bitmap;
mod category;
mod connection;
mod cost;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod id;
mod internal;
mod json;
mod list;
pub mod missing;
mod pubsub;
mod routing;
mod script;
mod search;
mod server;
mod set;
mod sorted_set;
mod spec;
mod stream;
mod string;
pub mod subcommand;
mod transaction;
mod upgrade;
mod versioned;

pub use category::{CATEGORIES, Categories};
pub use cost::Cost;
pub use id::CommandId;
pub use routing::{Merge, Routing, Timeout};
pub(crate) use spec::stream_options;
pub use spec::{Family, Flags, Keys, Spec, arity_fits};
pub use upgrade::{format_refusal, needs_upgrade};

/// The first cluster format whose log may hold a command. A new command needs a format higher than
/// any in `command/released.txt`, because a node of a released version stops at an unknown command.
struct Format(u64);

/// The highest cluster format version that any command requires.
pub const FORMAT_NEWEST: u64 = 7;

/// The families in the order of the documentation.
const FAMILIES: [&[Spec]; 19] = [
    string::COMMANDS,
    bitmap::COMMANDS,
    hyperloglog::COMMANDS,
    hash::COMMANDS,
    list::COMMANDS,
    set::COMMANDS,
    sorted_set::COMMANDS,
    geo::COMMANDS,
    stream::COMMANDS,
    json::COMMANDS,
    search::COMMANDS,
    generic::COMMANDS,
    versioned::COMMANDS,
    script::COMMANDS,
    transaction::COMMANDS,
    pubsub::COMMANDS,
    connection::COMMANDS,
    server::COMMANDS,
    internal::COMMANDS,
];

/// Every command a client may send, in the order of the documentation; internal ones are left out.
pub fn all() -> impl Iterator<Item = &'static Spec> {
    FAMILIES.into_iter().flatten().filter(|spec| !spec.flags.has(Flags::INTERNAL))
}

/// An exclusive upper bound for the numbers of commands.
pub(crate) const NUMBERS: usize = id::COUNT;

/// Buckets of the name index: a power of two well above the number of commands.
const BUCKETS: usize = 1024;
/// The maximum length of a command name.
const NAME_BYTES_MAX: usize = 24;

/// Name and id indexes, built by the compiler. An entry is (family + 1, row), 0 means empty.
const BY_NAME: [(u8, u8); BUCKETS] = index_by_name();
const BY_ID: [(u8, u8); id::COUNT] = index_by_id();

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which refuses a bad index")]
#[expect(clippy::cast_possible_truncation, reason = "families and rows are few; asserted")]
const fn index_by_name() -> [(u8, u8); BUCKETS] {
    let mut index = [(0, 0); BUCKETS];
    let mut family = 0;
    while family < FAMILIES.len() {
        let rows = FAMILIES[family];
        assert!(rows.len() < 256);
        let mut row = 0;
        while row < rows.len() {
            let name = rows[row].name.as_bytes();
            assert!(name.len() <= NAME_BYTES_MAX);
            let mut bucket = hash(name) % BUCKETS;
            while index[bucket].0 != 0 {
                bucket = (bucket + 1) % BUCKETS;
            }
            index[bucket] = (family as u8 + 1, row as u8);
            row += 1;
        }
        family += 1;
    }
    index
}

#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which refuses a bad index")]
#[expect(clippy::cast_possible_truncation, reason = "families and rows are few; asserted above")]
const fn index_by_id() -> [(u8, u8); id::COUNT] {
    let mut index = [(0, 0); id::COUNT];
    let mut family = 0;
    while family < FAMILIES.len() {
        let rows = FAMILIES[family];
        let mut row = 0;
        while row < rows.len() {
            let id = rows[row].id as usize;
            assert!(index[id].0 == 0, "two rows have the same id");
            assert!(rows[row].format <= FORMAT_NEWEST);
            let flags = rows[row].flags;
            assert!(
                flags.has(Flags::STATED) || !flags.has(Flags::READ.with(Flags::WRITE)),
                "a command on data must state its format and its cost: use Spec::data"
            );
            assert!(
                !matches!(rows[row].routing, Routing::None)
                    || !(rows[row].is_read() || rows[row].is_write()),
                "a command on data must declare keys or state its routing"
            );
            assert!(
                !flags.has(Flags::BLOCKING)
                    || rows[row].timeout.is_some()
                    || matches!(rows[row].routing, Routing::Root),
                "a command that blocks in a shard must locate its timeout: use Spec::blocks_for"
            );
            index[id] = (family as u8 + 1, row as u8);
            row += 1;
        }
        family += 1;
    }
    index
}

/// FNV-1a over the upper-cased name.
#[expect(clippy::indexing_slicing, reason = "bounded by the loop; const fn has no iterators")]
const fn hash(name: &[u8]) -> usize {
    let mut hash: u32 = 0x811c_9dc5;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ name[at].to_ascii_uppercase() as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    (hash ^ (hash >> 15)) as usize
}

#[inline]
fn row((family, row): (u8, u8)) -> Option<&'static Spec> {
    FAMILIES.get(usize::from(family).checked_sub(1)?)?.get(usize::from(row))
}

/// Looks up a command by name, ignoring case.
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut bucket = hash(name) % BUCKETS;
    loop {
        let spec = row(*BY_NAME.get(bucket)?)?;
        // Most clients send upper-case names, and an exact comparison is faster.
        if spec.name.as_bytes() == name || spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
}

/// Looks up a command by the numeric ID stored in the log. Returns `None` if this version does not
/// know the ID.
#[inline]
pub fn by_id(number: u16) -> Option<&'static Spec> {
    row(*BY_ID.get(usize::from(number))?)
}

/// Returns the command table's row for `id`.
///
/// # Panics
/// Never: a test checks that every ID has a row.
pub fn spec(id: CommandId) -> &'static Spec {
    by_id(id as u16).expect("every id has a row")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::OwnedArgs;

    #[test]
    fn keys_are_found_after_a_numkeys_argument() {
        let store =
            Spec::new(CommandId::Copy, "COPY", -4, Family::Generic).keys(1, 1, 1).counted_keys(2);
        let positions = |words: &[&str]| -> Vec<_> {
            store.key_positions(OwnedArgs::new(words).as_args()).collect()
        };
        assert_eq!(positions(&["COPY", "to", "2", "a", "b", "WEIGHTS", "1"]), [1, 3, 4]);
        assert_eq!(positions(&["COPY", "to", "0", "a"]), [1]);
        for wrong in ["3", "-1", "many", "18446744073709551615", ""] {
            assert_eq!(positions(&["COPY", "to", wrong, "a", "b"]), [1], "{wrong}");
        }
    }

    #[test]
    fn the_keys_of_msetex_are_counted_and_each_is_followed_by_a_value() {
        for (line, expected) in [
            ("MSETEX 2 a 1 b 2 EX 9", &[2, 4][..]),
            ("MSETEX 1 a 1 b 2", &[2]),
            ("MSETEX 2 a 1 b", &[]),
            ("MSETEX 9223372036854775808 a 1", &[]),
        ] {
            let args = OwnedArgs::new(line.split(' '));
            let found: Vec<_> = spec(CommandId::Msetex).key_positions(args.as_args()).collect();
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn sort_has_a_second_key_after_store_and_is_a_read_without_store() {
        let sort = spec(CommandId::Sort);
        let cases: [(&[&str], &[usize]); 7] = [
            (&["l"], &[1]),
            (&["l", "STORE"], &[1]),
            (&["l", "store", "to"], &[1, 3]),
            (&["l", "BY", "STORE", "GET", "STORE"], &[1]),
            (&["l", "LIMIT", "STORE", "1", "DESC", "STORE", "to"], &[1, 7]),
            (&["l", "STORE", "a", "STORE", "b"], &[1, 5]),
            (&["l", "STORE", "a", "STORE"], &[1, 3]),
        ];
        for (words, expected) in cases {
            let args = OwnedArgs::new([&["SORT"], words].concat());
            let found: Vec<_> = sort.key_positions(args.as_args()).collect();
            assert_eq!(found, expected, "{words:?}");
            let stores = sort.asked_for(args.as_args()).is_write();
            assert_eq!(stores, expected.len() == 2, "{words:?}");
        }
    }

    #[test]
    fn a_geo_search_that_stores_its_result_has_a_second_key() {
        for (line, expected) in [
            ("GEORADIUS g 1 2 3 m ASC", &[1][..]),
            ("GEORADIUS g 1 2 3 m COUNT 3 STOREDIST to", &[1, 9]),
            ("GEORADIUSBYMEMBER g STORE 3 m", &[1]),
            ("GEORADIUSBYMEMBER g STORE 3 m store to", &[1, 6]),
        ] {
            let args = OwnedArgs::new(line.split(' '));
            let search = lookup(args.as_args().at(0)).unwrap();
            let found: Vec<_> = search.key_positions(args.as_args()).collect();
            assert_eq!(found, expected, "{line}");
            let stores = search.asked_for(args.as_args()).is_write();
            assert_eq!(stores, expected.len() == 2, "{line}");
        }
    }

    #[test]
    fn xread_and_xreadgroup_keys_are_found_even_if_names_equal_keywords() {
        for (line, expected, may_wait) in [
            ("XREADGROUP GROUP g c STREAMS a b > >", &[5, 6][..], false),
            ("XREADGROUP COUNT 1 GROUP g streams STREAMS a >", &[7], false),
            ("XREADGROUP NOACK GROUP streams block BLOCK 0 STREAMS a >", &[8], true),
            ("XREADGROUP GROUP block c STREAMS a >", &[5], false),
            ("XREADGROUP GROUP g c STREAMS a b >", &[], false),
            ("XREAD COUNT 1 BLOCK 0 STREAMS streams 0", &[6], true),
            ("XREAD STREAMS block 0", &[2], false),
        ] {
            let args = OwnedArgs::new(line.split(' '));
            let read = lookup(args.as_args().at(0)).unwrap();
            let found: Vec<_> = read.key_positions(args.as_args()).collect();
            assert_eq!(found, expected, "{line}");
            assert_eq!(read.may_wait(args.as_args()), may_wait, "{line}");
        }
    }

    #[test]
    fn a_bitfield_that_only_gets_is_a_read() {
        let bitfield = spec(CommandId::Bitfield);
        for (line, writes) in [
            ("BITFIELD k", false),
            ("BITFIELD k GET u8 0 OVERFLOW SAT", false),
            ("BITFIELD k GET u8 0 set u8 0 1", true),
            ("BITFIELD k INCRBY u8 0 1", true),
        ] {
            let args = OwnedArgs::new(line.split(' '));
            assert_eq!(bitfield.asked_for(args.as_args()).is_write(), writes, "{line}");
        }
    }

    #[test]
    fn every_command_is_found_by_name_in_any_case_and_by_id() {
        for spec in FAMILIES.into_iter().flatten() {
            for name in [spec.name.to_owned(), spec.name.to_lowercase()] {
                assert_eq!(lookup(name.as_bytes()).map(|found| found.id), Some(spec.id), "{name}");
            }
            assert_eq!(by_id(spec.id as u16).map(|found| found.name), Some(spec.name));
        }
    }

    /// The file lists the commands that the logs of released versions may contain. Its lines never
    /// change; a release adds the commands of its format.
    #[test]
    fn released_commands_keep_their_ids_and_new_commands_need_a_newer_cluster_format() {
        let released: Vec<&str> = include_str!("command/released.txt").lines().collect();
        let format_of = |line: &&str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        let newest = released.iter().map(format_of).max().unwrap();
        let rows = FAMILIES.into_iter().flatten().filter(|spec| spec.flags.has(Flags::STATED));
        let mut rows: Vec<_> = rows.filter(|spec| spec.format <= newest).collect();
        rows.sort_by_key(|spec| spec.id as u16);
        let line = |spec: &&Spec| format!("{} {} {}", spec.id as u16, spec.name, spec.format);
        assert_eq!(rows.iter().map(line).collect::<Vec<_>>(), released);
    }

    #[test]
    fn an_unknown_name_or_number_is_not_found() {
        assert!(lookup(b"NOSUCH").is_none());
        assert!(lookup(b"").is_none());
        assert!(lookup(&[b'A'; 4096]).is_none());
        assert!(by_id(u16::MAX).is_none());
        assert!(by_id(0).is_none());
    }

    #[test]
    fn key_access_flags_are_declared_once_for_all_keys_or_for_each_key() {
        for spec in FAMILIES.into_iter().flatten() {
            let fewest = usize::try_from(spec.arity.abs()).unwrap();
            let args = OwnedArgs::new(vec!["1"; fewest.max(1 + spec.uses.len())]);
            let keys = spec.key_positions(args.as_args()).count();
            assert_eq!(
                spec.uses.is_empty(),
                spec.keys == Keys::NONE || spec.id == CommandId::Object
            );
            let keys = keys + usize::from(spec.keys.stored > 0);
            assert!(spec.uses.len() < 2 || spec.uses.len() == keys, "{}", spec.name);
            for word in spec.uses.iter().map(|uses| uses.split(' ').next().unwrap()) {
                let is_channel = spec.family == Family::PubSub && word == "not_key";
                let known: &[&str] =
                    if spec.flags.has(Flags::WRITE) { &["RW", "OW", "RM", "RO"] } else { &["RO"] };
                assert!(is_channel || known.contains(&word), "{}: {word}", spec.name);
            }
        }
    }

    #[test]
    fn a_data_command_is_either_a_read_or_a_write() {
        for spec in FAMILIES.into_iter().flatten() {
            let kinds = u8::from(spec.is_read()) + u8::from(spec.is_write());
            let local = matches!(
                spec.family,
                Family::Connection | Family::Server | Family::Transaction | Family::PubSub
            );
            assert_eq!(
                kinds,
                u8::from(
                    !spec.flags.has(Flags::TRANSLATED)
                        && (!local || spec.flags.has(Flags::WRITE | Flags::READ))
                ),
                "{}",
                spec.name
            );
        }
    }
}
