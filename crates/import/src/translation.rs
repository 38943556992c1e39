//! Rewrites the key names and database numbers in a source command to their values in the cluster.
//! A command is rejected if it would modify a key outside the import's destination, or depends on a
//! key that is not copied.
//!
//! A command that writes only excluded keys is skipped, and DEL and MSET apply to the selected keys
//! only. A key that is renamed or moved out of the selection is deleted. A flush stops an import
//! that shares its databases with other keys. SWAPDB is replayed only if both databases are
//! imported whole, and is skipped if neither is imported.

use quorate_api::{Args, OwnedArgs, command};
use quorate_client::halt::{Outcome, StepError};
use quorate_rdb::QuotedName;

use super::commands::{self, CommandAction, is, is_beyond, number};
use super::mapping::{KeyFilter, Mapping};

/// The commands that accept any number of keys, and treat each key independently.
pub(crate) const LISTS_OF_KEYS: [&str; 6] =
    ["DEL", "UNLINK", "MSET", "MSETNX", "MSETEX", "JSON.MSET"];

/// The commands with which a source replicates the definitions of its search indexes.
/// Outside Redis Enterprise, Redis 8 adds a leading underscore.
const INDEX_COMMANDS: [&str; 17] = [
    "FT.CREATE",
    "FT._CREATEIFNX",
    "FT.ALTER",
    "FT._ALTERIFNX",
    "FT.DROPINDEX",
    "FT._DROPINDEXIFX",
    "FT.DROP",
    "FT._DROPIFX",
    "FT.ALIASADD",
    "FT._ALIASADDIFNX",
    "FT.ALIASDEL",
    "FT._ALIASDELIFX",
    "FT.ALIASUPDATE",
    "FT.SYNUPDATE",
    "FT.DICTADD",
    "FT.DICTDEL",
    "FT.INTERNAL_UPDATE",
];

/// Returns the entry of [`INDEX_COMMANDS`] for a command, if there is one.
pub(crate) fn index_command(args: Args<'_>) -> Option<&'static str> {
    let name = args.at(0).strip_prefix(b"_").unwrap_or(args.at(0));
    INDEX_COMMANDS.into_iter().find(|known| is(name, known))
}

/// Skips a command on a search index, unless it deletes documents; `None` for other commands.
fn of_indexes(args: Args<'_>) -> Outcome<Option<CommandAction>> {
    let option = args.at(2);
    let deletes_keys = match index_command(args) {
        None => return Ok(None),
        Some("FT.DROPINDEX" | "FT._DROPINDEXIFX") => is(option, "DD"),
        Some("FT.DROP" | "FT._DROPIFX") => !is(option, "KEEPDOCS") && !is(option, "_FORCEKEEPDOCS"),
        Some(_) => false,
    };
    if deletes_keys {
        let why = "search indexes are not copied, so the deleted keys are unknown";
        return Err(unfollowable(args, why));
    }
    Ok(Some(CommandAction::Nothing))
}

/// Translates the command `args`, which ran in the source's `db`.
pub(crate) fn of(db: u64, args: Args<'_>, selection: &KeyFilter) -> Outcome<CommandAction> {
    if let Some(meaning) = of_databases(db, args, selection)? {
        return Ok(meaning);
    }
    let mapping = &selection.mapping;
    if mapping.is_whole() && !selection.has_patterns() {
        return Ok(CommandAction::Same);
    }
    let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
    let unfit = |why: &str| StepError::Unfit(format!("{}: {why}", commands::describe(db, args)));
    let flushes = is(args.at(1), "FLUSH") || is(args.at(1), "RESTORE") && is(args.at(3), "FLUSH");
    if !mapping.is_whole() && is_any(&["FUNCTION"]) && flushes {
        return Err(unfollowable(args, "it would remove all libraries of the cluster"));
    } else if !mapping.is_whole() && is_any(&["EVAL", "EVALSHA", "FCALL"]) {
        return Err(unfollowable(args, "a script can access any key in any database"));
    }
    let is_left_out = |key: &(u64, &[u8])| selection.leaves_out(*key);
    let (written, read) = (commands::written(db, args), commands::read(db, args));
    if !written.is_empty() && written.iter().all(is_left_out) {
        return Ok(CommandAction::Nothing);
    }
    let some =
        "--db, --match or --skip excludes only some of its keys, so the command can't be replayed";
    let part = match written.iter().chain(&read).any(is_left_out) {
        true => {
            let part = part_of(db, args, selection).or_else(|| eviction(db, &written, selection));
            Some(part.ok_or_else(|| unfit(some))?)
        }
        false => None,
    };
    if !sort_patterns(args).is_empty() {
        if !mapping.matches.is_empty() {
            return Err(unfit("the BY or GET pattern may read keys that --match excludes"));
        } else if mapping.prefix.contains('*') {
            return Err(unfit(
                "the BY or GET pattern would treat the * in --add-prefix as its placeholder",
            ));
        }
    }
    let renamed = renamed(part.as_ref().map_or(args, OwnedArgs::as_args), mapping);
    Ok(renamed.or(part).map_or(CommandAction::Same, CommandAction::Instead))
}

/// Returns the failure for a command that can't be followed with any combination of flags.
pub(crate) fn unfollowable(args: Args<'_>, why: &str) -> StepError {
    let name = args.at(0).to_ascii_uppercase();
    StepError::Spoiled(format!(
        "the source's {} command can't be followed: {why}",
        QuotedName(&name)
    ))
}

/// The same as [`of`] for FLUSHALL, FLUSHDB, SWAPDB and the commands on search indexes, which name
/// no keys; `None` for other commands.
pub(crate) fn of_databases(
    db: u64,
    args: Args<'_>,
    selection: &KeyFilter,
) -> Outcome<Option<CommandAction>> {
    let (name, mapping) = (args.at(0), &selection.mapping);
    // Keys in a database that Quorate does not have were never copied.
    let copied = |db| mapping.database(db).filter(|db| !is_beyond(*db));
    let meaning = if is(name, "FLUSHALL") {
        match mapping.databases.is_empty() {
            true => CommandAction::Same,
            false => CommandAction::Flush(mapping.databases.values().copied().collect()),
        }
    } else if is(name, "FLUSHDB") {
        copied(db).map_or(CommandAction::Nothing, |db| CommandAction::Flush(vec![db]))
    } else if is(name, "SWAPDB") {
        let mut both = commands::other_databases(args);
        match (both.next(), both.next()) {
            (Some(one), Some(other)) if one == other || copied(one).or(copied(other)).is_none() => {
                CommandAction::Nothing
            }
            (Some(one), Some(other))
                if mapping.database(one).and(mapping.database(other)).is_none() =>
            {
                return Err(unfollowable(args, "--db selects only one of its two databases"));
            }
            _ => renamed(args, mapping).map_or(CommandAction::Same, CommandAction::Instead),
        }
    } else {
        return of_indexes(args);
    };
    if !matches!(meaning, CommandAction::Nothing)
        && (selection.merges || !mapping.has_whole_databases())
    {
        let why = "with --add-prefix, --match or --merge, the command would also affect the \
                 cluster's other keys";
        return Err(unfollowable(args, why));
    }
    Ok(Some(meaning))
}

/// Reduces a command to its effect on the selected keys, if that effect is independent of the
/// excluded keys. This relies on the source replicating only commands that succeeded.
fn part_of(db: u64, args: Args<'_>, selection: &KeyFilter) -> Option<OwnedArgs> {
    let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
    let is_left_out = |at: &usize| selection.leaves_out((db, args.at(*at)));
    if is_any(&["MOVE", "RENAME", "RENAMENX"]) && !is_left_out(&1) {
        return Some(OwnedArgs::new([b"DEL", args.at(1)]));
    } else if !is_any(&LISTS_OF_KEYS) {
        return None;
    }
    with_keys(args, |at| !is_left_out(&at))
}

/// Returns a DEL of the `written` keys, whose new values depend on a key that was not copied.
/// Applies only if the import copies a random sample of a cache.
fn eviction(db: u64, written: &[(u64, &[u8])], selection: &KeyFilter) -> Option<OwnedArgs> {
    let is_in_db = !written.is_empty() && written.iter().all(|(other, _)| *other == db);
    let words = [b"DEL".as_slice()].into_iter().chain(written.iter().map(|(_, key)| *key));
    (selection.is_sample() && is_in_db).then(|| OwnedArgs::new(words))
}

/// Rebuilds a command of [`LISTS_OF_KEYS`] with only the keys whose positions satisfy `is_kept`.
pub(crate) fn with_keys(args: Args<'_>, is_kept: impl Fn(usize) -> bool) -> Option<OwnedArgs> {
    let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
    let spec = command::lookup(args.at(0))?;
    let keys = Vec::from_iter(spec.key_positions(args));
    let width = usize::try_from(spec.keys.step).ok()?;
    let kept = Vec::from_iter(keys.iter().copied().filter(|at| is_kept(*at)));
    let count = kept.len().to_string();
    let head = [args.at(0)].into_iter().chain(is_any(&["MSETEX"]).then_some(count.as_bytes()));
    let rest = kept.iter().flat_map(|at| *at..at + width).chain(keys.last()? + width..args.len());
    Some(OwnedArgs::new(head.chain(rest.map(|at| args.at(at)))))
}

/// `args` with the cluster's names and databases; `None` if those are the same.
fn renamed(args: Args<'_>, mapping: &Mapping) -> Option<OwnedArgs> {
    // The key of a RESTORE is mapped later, when its payload is decoded.
    let spec = command::lookup(args.at(0)).filter(|_| !is(args.at(0), "RESTORE"))?;
    let mut changes = Vec::new();
    if !mapping.prefix.is_empty() {
        let names = spec.key_positions(args).chain(sort_patterns(args));
        changes.extend(names.map(|at| (at, mapping.name(args.at(at)))));
    }
    for at in commands::database_places(args).filter(|_| !mapping.databases.is_empty()) {
        let db = number(args.at(at)).and_then(|db| mapping.database(db));
        changes.extend(db.map(|db| (at, db.to_string().into_bytes())));
    }
    if changes.is_empty() {
        return None;
    }
    let mut words = Vec::from_iter(args.iter_from(0));
    for (at, new) in &changes {
        words.get_mut(*at).into_iter().for_each(|word| *word = new.as_slice());
    }
    Some(OwnedArgs::new(words))
}

/// Returns the positions of SORT's BY and GET patterns. A pattern without `*` reads no other key.
fn sort_patterns(args: Args<'_>) -> Vec<usize> {
    let (mut places, mut at) = (Vec::new(), 2);
    while let Some(word) = args.get(at).filter(|_| is(args.at(0), "SORT")) {
        let is_pattern = is(word, "BY") || is(word, "GET");
        places.extend((is_pattern && args.at(at + 1).contains(&b'*')).then_some(at + 1));
        at += 1 + usize::from(is_pattern || is(word, "STORE"));
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(db: u64, line: &str, mapping: &Mapping) -> String {
        let selection = KeyFilter::new(mapping.clone(), vec!["tmp*".to_owned()], false);
        match of(db, OwnedArgs::new(line.split(' ')).as_args(), &selection) {
            Ok(CommandAction::Instead(other)) => {
                String::from_utf8(Vec::from_iter(other.as_args().iter_from(0)).join(&b' ')).unwrap()
            }
            Ok(other) => format!("{other:?}"),
            Err(halt) => format!("refused: {halt}"),
        }
    }

    fn assert_all(mapping: &Mapping, cases: &[(u64, &str, &str)]) {
        for (db, line, expected) in cases {
            let found = translated(*db, line, mapping);
            let is_refused = found.starts_with("refused") && found.contains(expected);
            assert!(found == *expected || is_refused, "{line} in {db}: {found}");
        }
    }

    #[test]
    fn a_sampled_import_deletes_a_key_whose_value_depends_on_an_omitted_key() {
        let selection = KeyFilter::sample(50);
        let [kept, omitted] = [false, true].map(|is_omitted| {
            let mut names = (0..100).map(|number| format!("k{number}"));
            names.find(|name| selection.leaves_out((0, name.as_bytes())) == is_omitted).unwrap()
        });
        let command = OwnedArgs::new(["SUNIONSTORE", &kept, &omitted]);
        let Ok(CommandAction::Instead(other)) = of(0, command.as_args(), &selection) else {
            panic!()
        };
        assert_eq!(Vec::from_iter(other.as_args().iter_from(0)), [b"DEL", kept.as_bytes()]);
    }

    #[test]
    fn database_numbers_are_mapped_and_unmapped_databases_are_never_written() {
        let mapping = Mapping { databases: [(0, 3), (20, 0)].into(), ..Mapping::default() };
        let cases = [
            (0, "INCR n", "Same"),
            (3, "INCR n", "Nothing"),
            (0, "MOVE k 20", "MOVE k 0"),
            (0, "MOVE k 3", "DEL k"),
            (3, "MOVE k 0", "only some of its keys"),
            (20, "COPY a 0 DB 0 REPLACE", "COPY a 0 DB 3 REPLACE"),
            (0, "COPY a a DB 3", "Nothing"),
            (3, "COPY a a DB 0", "only some of its keys"),
            (3, "SWAPDB 0 20", "SWAPDB 3 0"),
            (0, "SWAPDB 3 4", "Nothing"),
            (0, "SWAPDB 0 3", "only one of its two databases"),
            (3, "FLUSHDB", "Nothing"),
            (20, "FLUSHDB ASYNC", "Flush([0])"),
            (3, "FLUSHALL", "Flush([3, 0])"),
            (3, "FUNCTION LOAD code", "Same"),
            (3, "FUNCTION FLUSH", "all libraries"),
            (3, "EVAL code 0", "any key"),
        ];
        assert_all(&mapping, &cases);
    }

    #[test]
    fn the_prefix_is_added_to_every_key_argument_and_to_no_other_argument() {
        let mapping = Mapping { prefix: "p:".to_owned(), ..Mapping::default() };
        let cases = [
            (0, "MSET a b tmp c d tmp", "MSET p:a b p:d tmp"),
            (0, "MSETEX 3 tmp 1 a 2 tmp2 3 PXAT 9", "MSETEX 1 p:a 2 PXAT 9"),
            (0, "UNLINK tmp a", "UNLINK p:a"),
            (0, "FT._CREATEIFNX i SCHEMA f TAG", "Nothing"),
            (0, "FT.DROPINDEX i DD", "the deleted keys are unknown"),
            (0, "_FT._CREATEIFNX i SCHEMA f TAG", "Nothing"),
            (0, "_FT._DROPINDEXIFX i _FORCEKEEPDOCS", "Nothing"),
            (0, "_FT._ALIASADDIFNX alias DD", "Nothing"),
            (0, "FT._DROPIFX i KEEPDOCS", "Nothing"),
            (0, "_FT._DROPIFX i", "the deleted keys are unknown"),
            (0, "RENAME a tmp", "DEL p:a"),
            (0, "RENAME tmp a", "only some of its keys"),
            (0, "XGROUP CREATE s g 0", "XGROUP CREATE p:s g 0"),
            (0, "BITOP AND to a b", "BITOP AND p:to p:a p:b"),
            (0, "ZUNIONSTORE to 2 a b WEIGHTS 1 2", "ZUNIONSTORE p:to 2 p:a p:b WEIGHTS 1 2"),
            (
                0,
                "SORT l BY w* GET # GET h*->f STORE *",
                "SORT p:l BY p:w* GET # GET p:h*->f STORE p:*",
            ),
            (0, "FLUSHDB", "other keys"),
            (0, "FLUSHALL", "other keys"),
            (0, "SWAPDB 0 1", "other keys"),
        ];
        assert_all(&mapping, &cases);
    }

    #[test]
    fn a_write_that_depends_on_a_key_outside_the_match_patterns_is_refused() {
        let mapping = Mapping { matches: vec!["a*".to_owned()], ..Mapping::default() };
        let cases = [
            (0, "SUNIONSTORE b a", "Nothing"),
            (0, "SUNIONSTORE a b", "only some of its keys"),
            (0, "LMOVE b a LEFT LEFT", "only some of its keys"),
            (0, "SORT a BY w* STORE a2", "BY or GET"),
            (0, "SORT a BY nosort STORE a2", "Same"),
        ];
        assert_all(&mapping, &cases);
    }
}
