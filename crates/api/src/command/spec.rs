//! One row of the command table.

use super::{CommandId, Cost, Format};
use crate::args::Args;
use crate::reply::Reply;
use crate::versioned::parse;

/// Where a command belongs in the documentation and in `COMMAND LIST FILTERBY ACLCAT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Strings.
    String,
    /// Strings as rows of bits.
    Bitmap,
    /// HyperLogLogs.
    Hyperloglog,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Places on the earth, in sorted sets.
    Geo,
    /// Streams.
    Stream,
    /// Keys of any type.
    Generic,
    /// The versioned keys, which are in no database.
    Versioned,
    /// Scripts.
    Scripting,
    /// MULTI and its kin.
    Transaction,
    /// Messages between clients.
    PubSub,
    /// About the connection.
    Connection,
    /// About the server.
    Server,
    /// Used by Quorate's own front-ends; no client can send it over RESP.
    Internal,
}

/// Properties of a command, as a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u64);

impl Flags {
    /// Nothing special.
    pub const NONE: Self = Self(0);
    /// Goes through the log.
    pub const WRITE: Self = Self(1);
    /// Goes behind the read barrier.
    pub const READ: Self = Self(1 << 1);
    /// May grow the data: refused beyond the memory limit.
    pub const DENYOOM: Self = Self(1 << 2);
    /// Constant or logarithmic time.
    pub const FAST: Self = Self(1 << 3);
    /// For administrators.
    pub const ADMIN: Self = Self(1 << 4);
    /// Not inside MULTI.
    pub const NO_MULTI: Self = Self(1 << 5);
    /// Allowed before AUTH.
    pub const NO_AUTH: Self = Self(1 << 6);
    /// In Redis' category of dangerous commands: may take long, or hits everybody's data.
    pub const DANGEROUS: Self = Self(1 << 7);
    /// Never sent by clients.
    pub const INTERNAL: Self = Self(1 << 8);
    /// Uses random numbers, which are seeded so that all replicas give the same answer.
    pub const RANDOM: Self = Self(1 << 9);
    /// Acts on the connection at once, also inside MULTI's queueing (EXEC, DISCARD, RESET, QUIT
    /// ...).
    pub const NO_QUEUE: Self = Self(1 << 10);
    /// Needs no data. COMMAND reports this as Redis' flags `loading` and `stale`.
    pub const ANYTIME: Self = Self(1 << 11);
    /// Not from scripts.
    pub const NO_SCRIPT: Self = Self(1 << 12);
    /// Allowed while a script runs too long.
    pub const ALLOW_BUSY: Self = Self(1 << 13);
    /// Left out of the slow log, which lists the commands that it executes instead.
    pub const SKIP_SLOWLOG: Self = Self(1 << 14);
    /// In the category of administrators' commands without being flagged as one (ROLE).
    pub const ADMIN_CATEGORY: Self = Self(1 << 15);
    /// The front-end executes it through other commands, so the node never sees it. It is flagged
    /// as a read or a write for clients, but [`Spec::is_read`] and [`Spec::is_write`] return false.
    pub const TRANSLATED: Self = Self(1 << 16);
    /// A write that never removes a key, so the key's tombstone need not be read ahead for it.
    pub const KEEPS_KEYS: Self = Self(1 << 17);
    /// A write that answers with what is stored, whatever its size.
    pub const RETURNS_VALUES: Self = Self(1 << 18);
    /// A map in its reply is a list of pairs: flat in RESP2 as any map, a list of lists in RESP3.
    pub const PAIRS: Self = Self(1 << 19);
    /// A list of pairs in its reply is sent as a map in RESP3: the reverse of `PAIRS`.
    pub const NAMED: Self = Self(1 << 20);

    /// Its row states [`Cost::ByArguments`].
    const BY_ARGUMENTS: Self = Self(1 << 21);
    /// Its row states [`Cost::ByValues`].
    const BY_VALUES: Self = Self(1 << 22);
    /// Its row states a cost and a format: see [`Spec::data`].
    pub(super) const STATED: Self = Self(1 << 23);

    /// About messages between clients.
    pub const PUBSUB: Self = Self(1 << 24);
    /// Runs a script. The leader logs the script's writes in place of the command.
    pub const TRIED: Self = Self(1 << 25);

    /// Its cost is [`Cost::ByElements`].
    pub const WALKS: Self = Self(1 << 26);
    /// If it finds nothing, it may block until the timeout that its client has given.
    pub const BLOCKING: Self = Self(1 << 27);
    /// Reads keys whose names it derives from the data (SORT with BY or GET). As with a script, the
    /// leader runs it to find out what it writes.
    pub const SEEKS: Self = Self(1 << 28);
    /// Stores what it reads from other keys, so its arguments don't tell how much the data grows.
    pub const COPIES: Self = Self(1 << 29);
    /// Moves values to other keys or databases, so what was known of a key's size no longer holds.
    pub const RENAMES: Self = Self(1 << 30);
    /// May grow the data, but workers need it to take jobs from a queue. So a full store allows it
    /// as long as the reserve lasts.
    pub const DRAINS: Self = Self(1 << 31);

    /// True when any flag of `other` is in `self`.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Both sets together.
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl std::ops::BitOr for Flags {
    type Output = Self;
    fn bitor(self, rhs: Self) -> Self {
        self.with(rhs)
    }
}

/// Which arguments are keys. They can be at fixed positions (`first`, then every `step`th up to
/// `last`), after an argument that gives their number (`counted`), in the first half of the
/// arguments after a keyword (`behind`), or after STORE (`stored`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// Position of the first key; 0: no keys.
    pub first: i32,
    /// Position of the last key. A negative one counts from the end: -1 is the last argument.
    pub last: i32,
    /// Distance between keys.
    pub step: i32,
    /// Position of the number of keys which follow it (`numkeys`); 0: there is none. With a `step`
    /// of 2, each has a value behind it.
    pub counted: usize,
    /// The word in front of the keys, and the position from which on to look for it.
    pub behind: Option<(&'static str, usize)>,
    /// The first position at which the option STORE, whose argument is also a key, may appear; 0 if
    /// the command has no such option.
    pub stored: usize,
}

impl Keys {
    /// No keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, counted: 0, behind: None, stored: 0 };
}

/// A row of the command table.
#[derive(Debug)]
pub struct Spec {
    /// Its number in the log.
    pub id: CommandId,
    /// Its name in upper case.
    pub name: &'static str,
    /// The number of arguments, name included; negative: at least that many.
    pub arity: i32,
    /// Its properties.
    pub flags: Flags,
    /// Its keys.
    pub keys: Keys,
    /// What it does with its keys, in the words of Redis' key specifications (`RW access update`).
    /// There is one item for each key in turn, and the last one applies to all further keys.
    pub uses: &'static [&'static str],
    /// Its family.
    pub family: Family,
    /// The ACL categories that replace the one of its family.
    pub category: Option<&'static str>,
    /// What routing clients and proxies may rely on, in Redis' words.
    pub tips: &'static [&'static str],
    /// The Redis version that introduced it (ours where Redis has no such command).
    pub since: &'static str,
    /// Its cost.
    pub complexity: &'static str,
    /// What it does, one sentence.
    pub summary: &'static str,
    /// Its arguments, in Redis' notation.
    pub syntax: &'static str,
    /// Its subcommands' names, in upper case, where it has any.
    pub subcommands: &'static [&'static str],
    /// The first cluster format whose log may hold the command. Members of an older version stop at
    /// a command that they don't know.
    pub format: u64,
}

/// True when `count` arguments (name included) are what `arity` asks for (negative: at least that
/// many).
pub fn arity_fits(arity: i32, count: usize) -> bool {
    let Ok(count) = i32::try_from(count) else { return false };
    if arity >= 0 { count == arity } else { count >= -arity }
}

impl Spec {
    /// True for a write that an idle cluster sends itself.
    pub fn is_upkeep(&self) -> bool {
        use CommandId::{BackupRecord, MemoryLimit, VkvCompact, VkvForget, VkvTick};
        matches!(self.id, BackupRecord | MemoryLimit | VkvCompact | VkvForget | VkvTick)
    }

    /// A row without flags, keys and texts.
    pub const fn new(id: CommandId, name: &'static str, arity: i32, family: Family) -> Self {
        Self {
            id,
            name,
            arity,
            flags: Flags::NONE,
            keys: Keys::NONE,
            uses: &[],
            family,
            category: None,
            tips: &[],
            since: "1.0.0",
            complexity: "O(1)",
            summary: "",
            syntax: "",
            subcommands: &[],
            format: 1,
        }
    }

    /// A row for a command that reads or writes data. Such rows must be made here, or the table
    /// does not compile.
    pub(super) const fn data(
        id: CommandId,
        name: &'static str,
        arity: i32,
        family: Family,
        Format(format): Format,
        cost: Cost,
    ) -> Self {
        let row = Self::new(id, name, arity, family).from_format(format).flags(Flags::STATED);
        match cost {
            Cost::ByArguments => row.flags(Flags::BY_ARGUMENTS),
            Cost::ByValues => row.flags(Flags::BY_VALUES),
            Cost::ByElements => row.walks(),
        }
    }

    /// What its work depends on.
    #[inline]
    pub const fn cost(&self) -> Cost {
        if self.flags.has(Flags::BY_ARGUMENTS) {
            Cost::ByArguments
        } else if self.flags.has(Flags::BY_VALUES) {
            Cost::ByValues
        } else {
            Cost::ByElements
        }
    }

    /// True for a write that is refused while the memory or the disk is full.
    #[inline]
    pub const fn needs_free_space(&self) -> bool {
        self.flags.has(Flags::DENYOOM) && !self.flags.has(Flags::DRAINS)
    }

    /// Like `needs_free_space`, but for these arguments: a full store renews a lease, but does not
    /// grant one.
    pub fn needs_free_space_for(&'static self, args: Args<'_>) -> bool {
        self.needs_free_space()
            && (self.family != Family::Versioned || self.asked_for(args).needs_free_space())
    }

    /// True for a write that may add to the data, even if a full store allows it.
    pub fn may_grow(&self, args: Args<'_>) -> bool {
        let creates =
            |word: &[u8]| word.get(..6).is_some_and(|it| it.eq_ignore_ascii_case(b"CREATE"));
        self.flags.has(Flags::DENYOOM | Flags::DRAINS)
            && (self.id != CommandId::Xgroup || args.get(1).is_some_and(creates))
    }

    /// With these flags.
    pub const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// A read.
    pub const fn read(self) -> Self {
        self.flags(Flags::READ)
    }

    /// A write.
    pub const fn write(self) -> Self {
        self.flags(Flags::WRITE)
    }

    /// A write that may grow the data.
    pub const fn grow(self) -> Self {
        self.flags(Flags::WRITE).flags(Flags::DENYOOM)
    }

    /// Marks a write that never removes a key.
    pub const fn keeps_keys(self) -> Self {
        self.flags(Flags::KEEPS_KEYS)
    }

    /// Marks a command whose reply, a list of pairs, is a map in RESP3.
    pub const fn named(self) -> Self {
        self.flags(Flags::NAMED)
    }

    /// Marks a command whose reply, a map, is a list of pairs in RESP3.
    pub const fn pairs(self) -> Self {
        self.flags(Flags::PAIRS)
    }

    /// Marks a command that goes through the elements of its keys.
    pub const fn walks(self) -> Self {
        self.flags(Flags::WALKS)
    }

    /// Marks a command that stores what it reads from other keys.
    pub(super) const fn copies(self) -> Self {
        self.flags(Flags::COPIES)
    }

    /// Marks a command that moves values to other keys or databases.
    pub(super) const fn renames(self) -> Self {
        self.flags(Flags::RENAMES)
    }

    /// Marks a command that workers need to take jobs from a queue.
    pub(super) const fn drains(self) -> Self {
        self.flags(Flags::DRAINS)
    }

    /// Marks a command that may block.
    pub const fn blocking(self) -> Self {
        self.flags(Flags::BLOCKING)
    }

    /// Marks a write whose reply holds stored values.
    pub const fn returns_values(self) -> Self {
        self.flags(Flags::RETURNS_VALUES)
    }

    /// Marks a command that runs a script.
    pub const fn tried(self) -> Self {
        self.flags(Flags::TRIED)
    }

    /// Executed by the front-end, through other commands.
    pub const fn translated(self) -> Self {
        self.flags(Flags::TRANSLATED)
    }

    /// Fast.
    pub const fn fast(self) -> Self {
        self.flags(Flags::FAST)
    }

    /// With keys at `first`, ..., `last`.
    pub const fn keys(mut self, first: i32, last: i32, step: i32) -> Self {
        self.keys = Keys { first, last, step, ..self.keys };
        self
    }

    /// Argument `at` gives the number of keys that follow it.
    pub const fn counted_keys(mut self, at: usize) -> Self {
        self.keys.counted = at;
        self
    }

    /// Argument `at` gives the number of pairs of a key and a value that follow it.
    pub(super) const fn counted_pairs(self, at: usize) -> Self {
        self.keys(0, 0, 2).counted_keys(at)
    }

    /// The keys are the first half of the arguments after `word`, which is at `from` or later.
    pub const fn keys_behind(mut self, word: &'static str, from: usize) -> Self {
        self.keys.behind = Some((word, from));
        self
    }

    /// With another key behind the word STORE, which stands at `from` or later.
    pub const fn stored_key(mut self, from: usize) -> Self {
        self.keys.stored = from;
        self
    }

    /// Marks a command that reads keys that its arguments don't name.
    pub const fn seeks(self) -> Self {
        self.flags(Flags::SEEKS)
    }

    /// Sets the first cluster format whose log may hold the command.
    pub const fn from_format(mut self, format: u64) -> Self {
        self.format = format;
        self
    }

    /// Sets what the command does with its keys.
    pub const fn uses(mut self, uses: &'static [&'static str]) -> Self {
        self.uses = uses;
        self
    }

    /// In another ACL category than its family's.
    pub const fn category(mut self, category: &'static str) -> Self {
        self.category = Some(category);
        self
    }

    /// With these tips.
    pub const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    /// With its documentation.
    pub const fn doc(
        mut self,
        since: &'static str,
        complexity: &'static str,
        summary: &'static str,
        syntax: &'static str,
    ) -> Self {
        self.since = since;
        self.complexity = complexity;
        self.summary = summary;
        self.syntax = syntax;
        self
    }

    /// With subcommands.
    pub const fn sub(mut self, subcommands: &'static [&'static str]) -> Self {
        self.subcommands = subcommands;
        self
    }

    /// True when `count` arguments (name included) are a possible number.
    pub fn arity_fits(&self, count: usize) -> bool {
        arity_fits(self.arity, count)
    }

    /// Goes through the log.
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flags::WRITE) && !self.flags.has(Flags::TRANSLATED)
    }

    /// Goes behind the read barrier.
    pub const fn is_read(&self) -> bool {
        self.flags.has(Flags::READ) && !self.flags.has(Flags::TRANSLATED)
    }

    /// True for a call that may block. Commands on streams and versioned keys do so only with the
    /// option BLOCK.
    pub fn may_wait(&self, args: Args<'_>) -> bool {
        let is_block = |at| args.at(at).eq_ignore_ascii_case(b"BLOCK");
        self.flags.has(Flags::BLOCKING)
            && match self.family {
                Family::Stream => stream_options(args).any(is_block),
                Family::Versioned => parse::changes(args).is_ok_and(|it| it.block.is_some()),
                _ => true,
            }
    }

    /// Its reply as RESP3 has it.
    #[must_use]
    pub fn resp3(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Map(pairs) if self.flags.has(Flags::PAIRS) => {
                let pairs = pairs.into_iter().map(|(name, value)| Reply::Array(vec![name, value]));
                Reply::Array(pairs.collect())
            }
            Reply::Array(pairs) if self.flags.has(Flags::NAMED) => {
                let pair = |pair| match pair {
                    Reply::Array(pair) => <[Reply; 2]>::try_from(pair).ok().map(Into::into),
                    _ => None,
                };
                Reply::Map(pairs.into_iter().filter_map(pair).collect())
            }
            reply => reply,
        }
    }

    /// The row that fits these arguments. SORT and the GEORADIUS commands without STORE, and a
    /// BITFIELD that only gets, become their read-only variants. A SET that compares digests has
    /// its own row, because its cost differs.
    pub fn asked_for(&'static self, args: Args<'_>) -> &'static Self {
        let asked = match self.id {
            CommandId::Sort => CommandId::SortRo,
            CommandId::Georadius => CommandId::GeoradiusRo,
            CommandId::Georadiusbymember => CommandId::GeoradiusbymemberRo,
            CommandId::Bitfield if !changes_bits(args) => CommandId::BitfieldRo,
            CommandId::Set if args.len() > 4 && names_digest(args) => CommandId::SetDigest,
            CommandId::VkvTxn | CommandId::VkvLease | CommandId::VkvImport => {
                super::versioned::asked_for(self.id, args)
            }
            _ => return self,
        };
        if self.destination(args).is_none() { super::spec(asked) } else { self }
    }

    /// The position of the key after STORE or STOREDIST. The arguments of other options are
    /// skipped, even if they read `STORE`.
    pub fn destination(&self, args: Args<'_>) -> Option<usize> {
        let (mut at, mut found) = (self.keys.stored, None);
        while let Some(word) = args.get(at).filter(|_| self.keys.stored > 0) {
            let is = |names: &[&str]| {
                names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
            };
            let stores = is(&["STORE", "STOREDIST"]);
            if stores {
                found = args.get(at + 1).map(|_| at + 1).or(found);
            }
            at += if is(&["LIMIT"]) {
                3
            } else if stores || is(&["BY", "GET"]) {
                2
            } else {
                1
            };
        }
        found
    }

    /// Narrows `uses`, which are those of the command or its subcommand, to what it does with these
    /// `args`.
    pub fn uses_in(
        &self,
        uses: &'static [&'static str],
        args: Args<'_>,
    ) -> &'static [&'static str] {
        let returns = |arg: &[u8]| arg.eq_ignore_ascii_case(b"GET");
        match self.id {
            CommandId::Set if !args.iter_from(3).any(returns) => &["OW update"],
            CommandId::Bitfield if !changes_bits(args) => &["RO access"],
            _ => uses,
        }
    }

    /// The positions of the keys among `args`. A `numkeys` that is not a number, or exceeds the
    /// arguments, yields no keys; executing the command reports the error.
    #[inline]
    pub fn key_positions(&self, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let count = i32::try_from(args.len()).unwrap_or(i32::MAX);
        let last =
            if self.keys.last < 0 { count + self.keys.last } else { self.keys.last.min(count - 1) };
        let step = self.keys.step.max(1);
        let first = self.keys.first;
        let mut range = if first <= 0 { 1..1 } else { first..last + 1 };
        let more = match self.keys {
            Keys { stored: 1.., .. } => self.destination(args).map_or(0..0, |at| at..at + 1),
            Keys { counted: 0, behind: None, .. } => 0..0,
            Keys { counted: 0, behind: Some((word, _)), .. } => keys_behind(args, word),
            Keys { counted: at, step: 2, .. } => {
                let pairs = counted_keys(args, at, 2);
                range =
                    i32::try_from(pairs.start).unwrap_or(0)..i32::try_from(pairs.end).unwrap_or(0);
                0..0
            }
            Keys { counted: at, .. } => counted_keys(args, at, 1),
        };
        // Not `step_by`, which divides: this runs for every command.
        let (mut at, end) = (range.start, range.end);
        std::iter::from_fn(move || {
            let here = Some(at).filter(|at| *at < end)?;
            at = here.saturating_add(step);
            usize::try_from(here).ok()
        })
        .chain(more)
    }
}

/// The positions of the arguments that the number at `at` counts, with `each` arguments per key.
fn counted_keys(args: Args<'_>, at: usize, each: usize) -> std::ops::Range<usize> {
    let count = args.get(at).and_then(|count| std::str::from_utf8(count).ok()?.parse().ok());
    let end =
        count.and_then(|count: usize| at.checked_add(1)?.checked_add(count.checked_mul(each)?));
    end.filter(|end| *end <= args.len()).map_or(0..0, |end| at + 1..end)
}

/// The positions of the options of XREAD and XREADGROUP, in any order, up to STREAMS. Their
/// arguments are skipped, because a group or consumer named like an option would otherwise make
/// this report other keys than those that are read.
fn stream_options(args: Args<'_>) -> impl Iterator<Item = usize> {
    let mut next = Some(1);
    std::iter::from_fn(move || {
        let at = next?;
        let word = args.get(at)?;
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let arguments = if is("GROUP") { 2 } else { usize::from(is("BLOCK") || is("COUNT")) };
        next = (!is("STREAMS")).then_some(at + 1 + arguments);
        Some(at)
    })
}

/// The first half of the arguments after the option `word`. It is empty if the option is missing,
/// or an odd number of arguments follows.
fn keys_behind(args: Args<'_>, word: &str) -> std::ops::Range<usize> {
    let found = stream_options(args).find(|at| args.at(*at).eq_ignore_ascii_case(word.as_bytes()));
    let first = found.map_or(args.len(), |at| at + 1);
    let rest = args.len() - first;
    if rest.is_multiple_of(2) { first..first + rest / 2 } else { 0..0 }
}

/// True for a BITFIELD with an operation that writes.
fn changes_bits(args: Args<'_>) -> bool {
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    args.iter_from(2).any(|arg| is(arg, "SET") || is(arg, "INCRBY"))
}

/// True for a SET with IFDEQ or IFDNE. Also true if such a word is only the value to compare with.
fn names_digest(args: Args<'_>) -> bool {
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    args.iter_from(3).any(|arg| is(arg, "IFDEQ") || is(arg, "IFDNE"))
}
