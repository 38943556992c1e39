//! Implements COMMAND, which returns the command table in the format that client libraries and
//! redis-cli expect.

use quorate_api::command::{self, Categories, Flags, Keys};
use quorate_api::{Args, OwnedArgs, Reply, Spec};

use crate::commands::subcommands::{self, Subcommand};
use crate::commands::{help, syntax};
use crate::family;
use crate::words::{fits_name, is};

/// Executes COMMAND. The caller has validated the subcommand and the argument count.
pub(crate) fn command(args: Args<'_>) -> Reply {
    let name = args.at(1).to_ascii_uppercase();
    match name.as_slice() {
        b"" => Reply::Array(command::all().map(|spec| CommandInfo::of(spec).info()).collect()),
        b"COUNT" => Reply::Int(i64::try_from(command::all().count()).unwrap_or(i64::MAX)),
        b"INFO" if args.len() == 2 => {
            Reply::Array(command::all().map(|spec| CommandInfo::of(spec).info()).collect())
        }
        b"INFO" => Reply::Array(args.iter_from(2).map(info_by_name).collect()),
        b"DOCS" => docs(args),
        b"LIST" => list(args).unwrap_or_else(|reply| reply),
        b"GETKEYS" => keys(args, |key, _| key).unwrap_or_else(|reply| reply),
        b"GETKEYSANDFLAGS" => {
            let with_flags = |key, uses: &'static str| {
                // Omit `variable_flags`, because the actual arguments determine the key's flags
                // here.
                Reply::Array(vec![key, key_flags(uses.trim_end_matches(" variable_flags"))])
            };
            keys(args, with_flags).unwrap_or_else(|reply| reply)
        }
        _ => help::help("COMMAND"),
    }
}

fn bulk(text: &str) -> Reply {
    Reply::bulk(text.as_bytes())
}

fn simple(text: impl Into<std::borrow::Cow<'static, str>>) -> Reply {
    Reply::Simple(text.into())
}

/// Looks up a command by name, excluding internal commands.
fn public(name: &[u8]) -> Option<&'static Spec> {
    command::lookup(name).filter(|spec| !spec.flags.has(Flags::INTERNAL))
}

/// Looks up a subcommand by its full name, such as `config|get`.
fn subcommand(name: &[u8]) -> Option<&'static Subcommand> {
    let bar = name.iter().position(|byte| *byte == b'|')?;
    let spec = public(name.get(..bar)?)?;
    let name = name.get(bar + 1..)?;
    subcommands::of(spec.id).find(|row| is(name, row.name))
}

fn info_by_name(name: &[u8]) -> Reply {
    if let Some(row) = subcommand(name) {
        return CommandInfo::of_subcommand(row).info();
    }
    public(name).map_or(Reply::Nil, |spec| CommandInfo::of(spec).info())
}

/// The description of a command or subcommand.
struct CommandInfo {
    name: String,
    arity: i32,
    flags: Flags,
    categories: Categories,
    tips: &'static [&'static str],
    keys: Keys,
    uses: &'static [&'static str],
    subcommands: Vec<Self>,
}

impl CommandInfo {
    fn of(spec: &'static Spec) -> Self {
        let subcommands: Vec<_> = subcommands::of(spec.id).map(Self::of_subcommand).collect();
        let whole = Self {
            name: spec.name.to_ascii_lowercase(),
            arity: spec.arity,
            flags: spec.flags,
            categories: Categories::of(spec),
            tips: spec.tips,
            keys: spec.keys,
            uses: spec.uses,
            subcommands,
        };
        if !subcommands::is_container(spec) {
            return whole;
        }
        Self { flags: Flags::NONE, tips: &[], keys: Keys::NONE, uses: &[], ..whole }
    }

    fn of_subcommand(row: &'static Subcommand) -> Self {
        Self {
            name: row.full_name(),
            arity: row.arity,
            flags: row.flags,
            categories: Categories::of_subcommand(row),
            tips: row.tips,
            keys: row.keys,
            uses: row.uses,
            subcommands: Vec::new(),
        }
    }

    fn flags(&self) -> impl Iterator<Item = &'static str> {
        let Keys { counted, behind, stored, .. } = self.keys;
        let is_movable = counted > 0 || behind.is_some() || stored > 0;
        let is_movable = is_movable || self.flags.has(Flags::SEEKS);
        let movable = is_movable.then_some("movablekeys");
        flags(self.flags).chain(movable)
    }

    /// Builds the ten fields that COMMAND INFO returns for this command.
    fn info(&self) -> Reply {
        let number = |number: i32| Reply::Int(i64::from(number));
        Reply::Array(vec![
            bulk(&self.name),
            number(self.arity),
            Reply::Set(self.flags().map(simple).collect()),
            number(self.keys.first),
            number(self.keys.last),
            number(self.keys.step),
            Reply::Set(self.categories.names().map(|name| simple(format!("@{name}"))).collect()),
            Reply::Set(self.tips.iter().map(|tip| bulk(tip)).collect()),
            Reply::Set(self.key_specs()),
            Reply::Set(self.subcommands.iter().map(Self::info).collect()),
        ])
    }

    fn key_specs(&self) -> Vec<Reply> {
        let Keys { first, step, counted, .. } = self.keys;
        let one = |at| Keys { first: at, last: at, step, ..Keys::NONE };
        let behind = Keys { counted, ..Keys::NONE };
        match self.uses {
            [] => Vec::new(),
            [uses, rest @ ..] if self.flags.has(Flags::SEEKS) => {
                // SORT also reads keys that it derives from BY and GET patterns, and its STORE key
                // has no fixed position.
                let found = std::iter::once(unknown_key_spec("RO access"));
                let stored = rest.iter().map(|uses| unknown_key_spec(uses));
                std::iter::once(key_spec(one(first), uses)).chain(found).chain(stored).collect()
            }
            [uses, stores] if self.keys.stored > 0 => {
                let stored = self.keys.stored;
                let behind =
                    |word| Keys { behind: Some((word, stored)), stored, step, ..Keys::NONE };
                let stores = ["STORE", "STOREDIST"].map(|word| key_spec(behind(word), stores));
                std::iter::once(key_spec(one(first), uses)).chain(stores).collect()
            }
            [uses] => vec![key_spec(self.keys, uses)],
            [uses, others] if counted > 0 => {
                vec![key_spec(one(first), uses), key_spec(behind, others)]
            }
            uses => {
                // `uses` lists the flags of each key in order. Its last item covers all remaining
                // keys.
                let others = uses.len() - 1;
                let keys = |nth| if nth == others { self.keys.last } else { 0 };
                let spec = |(nth, (at, uses)): (usize, (i32, &&'static str))| {
                    let last = if keys(nth) < 0 { keys(nth) } else { at };
                    key_spec(Keys { last, ..one(at) }, uses)
                };
                (first..).zip(uses).enumerate().map(spec).collect()
            }
        }
    }
}

fn flags(flags: Flags) -> impl Iterator<Item = &'static str> {
    // A command that runs a script does not report `write`; the commands that the script calls do.
    let writes = if flags.has(Flags::TRIED) { Flags::NONE } else { Flags::WRITE };
    let names = [
        (writes, "write"),
        (Flags::READ, "readonly"),
        (Flags::DENYOOM, "denyoom"),
        (Flags::ADMIN, "admin"),
        (Flags::PUBSUB, "pubsub"),
        (Flags::NO_SCRIPT, "noscript"),
        (Flags::BLOCKING, "blocking"),
        (Flags::ANYTIME, "loading"),
        (Flags::ANYTIME, "stale"),
        (Flags::TRIED, "stale"),
        (Flags::TRIED, "skip_monitor"),
        (Flags::TRIED, "no_mandatory_keys"),
        (Flags::SKIP_SLOWLOG, "skip_slowlog"),
        (Flags::FAST, "fast"),
        (Flags::NO_AUTH, "no_auth"),
        (Flags::NO_MULTI, "no_multi"),
        (Flags::ALLOW_BUSY, "allow_busy"),
    ];
    names.into_iter().filter(move |(flag, _)| flags.has(*flag)).map(|(_, name)| name)
}

/// Converts key specification flags, such as `RW access update`, into a set reply.
fn key_flags(uses: &'static str) -> Reply {
    Reply::Set(uses.split(' ').map(simple).collect())
}

fn key_spec(keys: Keys, uses: &'static str) -> Reply {
    let numbers = |fields: &[(&str, i64)]| {
        Reply::Map(fields.iter().map(|(name, number)| (bulk(name), Reply::Int(*number))).collect())
    };
    let (begin, kind, find) = if keys.counted > 0 {
        let step = i64::from(keys.step.max(1));
        let find = numbers(&[("keynumidx", 0), ("firstkey", 1), ("keystep", step)]);
        (i64::try_from(keys.counted).unwrap_or(i64::MAX), "keynum", find)
    } else if keys.behind.is_some() && keys.stored == 0 {
        (0, "range", numbers(&[("lastkey", -1), ("keystep", 1), ("limit", 2)]))
    } else {
        let last = if keys.last < 0 { keys.last } else { keys.last - keys.first };
        let (last, step) = (i64::from(last), i64::from(keys.step));
        (keys.first.into(), "range", numbers(&[("lastkey", last), ("keystep", step), ("limit", 0)]))
    };
    let typed = |kind: &str, spec: Reply| {
        Reply::Map(vec![(bulk("type"), bulk(kind)), (bulk("spec"), spec)])
    };
    let begin = match keys.behind {
        None => typed("index", numbers(&[("index", begin)])),
        Some((word, from)) => {
            let from = Reply::Int(i64::try_from(from).unwrap_or(i64::MAX));
            let spec = vec![(bulk("keyword"), bulk(word)), (bulk("startfrom"), from)];
            typed("keyword", Reply::Map(spec))
        }
    };
    Reply::Map(vec![
        (bulk("flags"), key_flags(uses)),
        (bulk("begin_search"), begin),
        (bulk("find_keys"), typed(kind, find)),
    ])
}

/// The specification of a key without a fixed position.
fn unknown_key_spec(uses: &'static str) -> Reply {
    let unknown = || {
        Reply::Map(vec![(bulk("type"), bulk("unknown")), (bulk("spec"), Reply::Map(Vec::new()))])
    };
    Reply::Map(vec![
        (bulk("flags"), key_flags(uses)),
        (bulk("begin_search"), unknown()),
        (bulk("find_keys"), unknown()),
    ])
}

fn docs(args: Args<'_>) -> Reply {
    if args.len() == 2 {
        return Reply::Map(command::all().map(doc).collect());
    }
    let by_name = |name| match subcommand(name) {
        Some(row) => Some(subcommand_doc(row)),
        None => public(name).map(doc),
    };
    Reply::Map(args.iter_from(2).filter_map(by_name).collect())
}

/// Returns a command's name and its documentation map for COMMAND DOCS.
fn doc(spec: &'static Spec) -> (Reply, Reply) {
    let mut map = doc_fields(spec, spec.summary, spec.since, spec.syntax);
    let rows: Vec<_> = subcommands::of(spec.id).map(subcommand_doc).collect();
    if !rows.is_empty() {
        // Only the subcommands have a useful syntax.
        map.retain(|(name, _)| *name != bulk("arguments"));
        map.push((bulk("subcommands"), Reply::Map(rows)));
    }
    (bulk(&spec.name.to_ascii_lowercase()), Reply::Map(map))
}

fn subcommand_doc(row: &'static Subcommand) -> (Reply, Reply) {
    let spec = command::spec(row.container);
    let map = doc_fields(spec, row.summary, row.since, row.syntax);
    (bulk(&row.full_name()), Reply::Map(map))
}

fn doc_fields(spec: &Spec, summary: &str, since: &str, syntax: &str) -> Vec<(Reply, Reply)> {
    let mut map = vec![
        (bulk("summary"), bulk(summary)),
        (bulk("since"), bulk(since)),
        (bulk("group"), bulk(&family::group(spec))),
        (bulk("complexity"), bulk(spec.complexity)),
    ];
    let arguments = syntax::parse(syntax);
    if !arguments.is_empty() {
        let mut writer = syntax::ArgumentDocsWriter::new(spec);
        let arguments = arguments.iter().map(|it| writer.reply(it)).collect();
        map.push((bulk("arguments"), Reply::Array(arguments)));
    }
    map
}

/// The filter of COMMAND LIST.
enum CommandListFilter<'a> {
    /// No filter, so every command matches.
    None,
    Pattern(&'a [u8]),
    Category(&'a [u8]),
    /// Matches nothing, because no command belongs to a module.
    Module,
}

impl CommandListFilter<'_> {
    fn matches(&self, entry: &CommandInfo) -> bool {
        match self {
            Self::Pattern(pattern) => fits_name(pattern, &entry.name),
            Self::Category(wanted) => entry.categories.names().any(|it| is(wanted, it)),
            Self::None => true,
            Self::Module => false,
        }
    }
}

fn list(args: Args<'_>) -> Result<Reply, Reply> {
    let filter = match (args.len(), args.at(3)) {
        (2, _) => CommandListFilter::None,
        (5, _) if !is(args.at(2), "FILTERBY") => return Err(Reply::syntax()),
        (5, kind) if is(kind, "PATTERN") => CommandListFilter::Pattern(args.at(4)),
        (5, kind) if is(kind, "ACLCAT") => CommandListFilter::Category(args.at(4)),
        (5, kind) if is(kind, "MODULE") => CommandListFilter::Module,
        _ => return Err(Reply::syntax()),
    };
    let mut found = Vec::new();
    for mut entry in command::all().map(CommandInfo::of) {
        let rows = std::mem::take(&mut entry.subcommands);
        let matching = std::iter::once(entry).chain(rows).filter(|entry| filter.matches(entry));
        found.extend(matching.map(|entry| bulk(&entry.name)));
    }
    Ok(Reply::Array(found))
}

/// Implements COMMAND GETKEYS and GETKEYSANDFLAGS for the command that begins at argument 2. `one`
/// builds the reply element for a key and its flags.
fn keys(args: Args<'_>, one: impl Fn(Reply, &'static str) -> Reply) -> Result<Reply, Reply> {
    let spec = public(args.at(2)).ok_or_else(|| Reply::err("Invalid command specified"))?;
    let words = OwnedArgs::new(args.iter_from(2));
    let words = words.as_args();
    let row = args.get(3).and_then(|name| subcommands::find(spec.id, name));
    let (uses, arity) = match row {
        Some(row) => (row.uses, row.arity),
        None => (spec.uses, spec.arity),
    };
    if uses.is_empty() {
        return Err(Reply::err("The command has no key arguments"));
    }
    if !command::arity_fits(arity, words.len()) {
        return Err(Reply::err("Invalid number of arguments specified for command"));
    }
    let uses = spec.uses_in(uses, words);
    let keys = spec.key_positions(words).filter_map(|at| words.get(at)).enumerate();
    let reply = |(at, key)| {
        one(Reply::bulk(key), uses.get(at).or(uses.last()).copied().unwrap_or_default())
    };
    Ok(Reply::Array(keys.map(reply).collect()))
}
