//! Defines [`Spec`], the command table's description of one command, and locates the keys in a
//! command's arguments.

use std::ops::Range;

use super::{CommandId, Cost, Format, Routing, Timeout};
use crate::args::Args;
use crate::kind::Kind;
use crate::reply::Reply;
use crate::search;
use crate::versioned::parse;

/// The group under which a command is listed in the documentation and by
/// `COMMAND LIST FILTERBY ACLCAT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Strings.
    String,
    /// Bit operations on strings.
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
    /// Geospatial commands, which use sorted sets.
    Geo,
    /// Streams.
    Stream,
    /// JSON documents.
    Json,
    /// Search indexes.
    Search,
    /// Commands on keys of any type.
    Generic,
    /// Commands on the etcd-compatible versioned keys, which are separate from the Redis databases.
    Versioned,
    /// Lua scripts and functions.
    Scripting,
    /// MULTI, EXEC and related commands.
    Transaction,
    /// Pub/sub commands.
    PubSub,
    /// Connection management commands.
    Connection,
    /// Server management commands.
    Server,
    /// Commands that Quorate uses internally. Clients cannot send them over RESP.
    Internal,
}

/// A bit set of command properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u64);

impl Flags {
    /// The empty set of flags.
    pub const NONE: Self = Self(0);
    /// The command is a write, which is replicated through the Raft log.
    pub const WRITE: Self = Self(1);
    /// The command is a read, which executes after the read barrier.
    pub const READ: Self = Self(1 << 1);
    /// The command may add data, and is refused above the memory limit.
    pub const DENYOOM: Self = Self(1 << 2);
    /// The command runs in constant or logarithmic time.
    pub const FAST: Self = Self(1 << 3);
    /// The command is administrative.
    pub const ADMIN: Self = Self(1 << 4);
    /// The command is not allowed inside MULTI.
    pub const NO_MULTI: Self = Self(1 << 5);
    /// The command is allowed before authentication.
    pub const NO_AUTH: Self = Self(1 << 6);
    /// The command is in the `@dangerous` ACL category, because it may be slow or affects the data
    /// of all users.
    pub const DANGEROUS: Self = Self(1 << 7);
    /// The command is internal, and clients cannot send it.
    pub const INTERNAL: Self = Self(1 << 8);
    /// The command uses random numbers, which are seeded so that all replicas compute the same
    /// result.
    pub const RANDOM: Self = Self(1 << 9);
    /// The command executes immediately inside MULTI instead of being queued, like EXEC, DISCARD,
    /// RESET and QUIT.
    pub const NO_QUEUE: Self = Self(1 << 10);
    /// The command needs no stored data. COMMAND reports this as the Redis flags `loading` and
    /// `stale`.
    pub const ANYTIME: Self = Self(1 << 11);
    /// Scripts cannot call the command.
    pub const NO_SCRIPT: Self = Self(1 << 12);
    /// The command is allowed while a long-running script keeps the node busy.
    pub const ALLOW_BUSY: Self = Self(1 << 13);
    /// COMMAND reports the Redis flag `skip_slowlog`. The flag has no other effect.
    pub const SKIP_SLOWLOG: Self = Self(1 << 14);
    /// The command is in the `@admin` ACL category although it does not have the `ADMIN` flag. Used
    /// for ROLE.
    pub const ADMIN_CATEGORY: Self = Self(1 << 15);
    /// The front-end translates the command into other commands, so the node never receives it.
    /// Clients see the command flagged as a read or a write, but [`Spec::is_read`] and
    /// [`Spec::is_write`] return false.
    pub const TRANSLATED: Self = Self(1 << 16);
    /// The write never removes a key, so the key's tombstone does not need to be prefetched.
    pub const KEEPS_KEYS: Self = Self(1 << 17);
    /// The write's reply contains stored values, which can be of any size.
    pub const RETURNS_VALUES: Self = Self(1 << 18);
    /// A map reply is sent as an array of two-element arrays in RESP3. In RESP2 it is a flat array,
    /// like any map.
    pub const PAIRS: Self = Self(1 << 19);
    /// A reply that is an array of pairs is sent as a map in RESP3. This is the reverse of `PAIRS`.
    pub const NAMED: Self = Self(1 << 20);

    /// The command's row declares [`Cost::ByArguments`].
    const BY_ARGUMENTS: Self = Self(1 << 21);
    /// The command's row declares [`Cost::ByValues`].
    const BY_VALUES: Self = Self(1 << 22);
    /// The command's row declares a cost and a format: see [`Spec::data`].
    pub(super) const STATED: Self = Self(1 << 23);

    /// The command belongs to pub/sub.
    pub const PUBSUB: Self = Self(1 << 24);
    /// The command runs a script. The leader logs the script's writes instead of the command.
    pub const TRIED: Self = Self(1 << 25);

    /// The command may scan a whole value: its cost is [`Cost::ByElements`].
    pub const WALKS: Self = Self(1 << 26);
    /// If no data is available, the command may block until the timeout specified by the client.
    pub const BLOCKING: Self = Self(1 << 27);
    /// The command reads keys whose names it derives from stored data (SORT with BY or GET). As
    /// with a script, the leader runs the command to determine its writes.
    pub const SEEKS: Self = Self(1 << 28);
    /// The command stores data read from other keys, so its arguments do not bound the amount of
    /// data that it adds.
    pub const COPIES: Self = Self(1 << 29);
    /// The command moves values to other keys or databases, which invalidates earlier estimates of
    /// a key's size.
    pub const RENAMES: Self = Self(1 << 30);
    /// The command may add data, but queue consumers need it to take jobs. A node whose memory or
    /// disk is full therefore allows the command until the reserved space is exhausted.
    pub const DRAINS: Self = Self(1 << 31);
    /// The write builds a new version of a stored value, even if it changes only a few bytes.
    pub const REWRITES: Self = Self(1 << 32);

    /// True when any flag of `other` is in `self`.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns the union of the two sets.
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
    /// The argument index of the first key, or 0 if no key has a fixed position.
    pub first: i32,
    /// Position of the last key. A negative one counts from the end: -1 is the last argument.
    pub last: i32,
    /// Distance between keys.
    pub step: i32,
    /// The index of the `numkeys` argument, which is followed by the keys, or 0 if there is no such
    /// argument. If `step` is 2, a value follows each key.
    pub counted: usize,
    /// The keyword that precedes the keys, such as STREAMS, and the argument index at which the
    /// search for the keyword starts.
    pub behind: Option<(&'static str, usize)>,
    /// The first position at which the option STORE, whose argument is also a key, may appear; 0 if
    /// the command has no such option.
    pub stored: usize,
}

impl Keys {
    /// The key specification of a command without keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, counted: 0, behind: None, stored: 0 };
}

/// The description of one command in the command table.
#[derive(Debug)]
pub struct Spec {
    /// The numeric ID that identifies a command in the Raft log.
    pub id: CommandId,
    /// The command's name in upper case.
    pub name: &'static str,
    /// The number of arguments, including the command name. A negative value -N means at least N.
    pub arity: i32,
    /// The command's properties.
    pub flags: Flags,
    /// Specifies which arguments are keys.
    pub keys: Keys,
    /// Which Raft groups of a sharded cluster execute the command.
    pub routing: Routing,
    /// Where the command specifies its timeout, if it can block on Redis keys.
    pub timeout: Option<Timeout>,
    /// How the command accesses its keys, as Redis key specification flags such as
    /// `RW access update`. Each item describes one key, and the last item applies to all remaining
    /// keys.
    pub uses: &'static [&'static str],
    /// The group under which a command is listed in the documentation and by
    /// `COMMAND LIST FILTERBY ACLCAT`.
    pub family: Family,
    /// Space-separated ACL categories that override the category derived from the command's family.
    pub category: Option<&'static str>,
    /// The Redis command tips, which tell cluster clients and proxies how to route the command.
    pub tips: &'static [&'static str],
    /// The Redis version that introduced the command, or the Quorate version if Redis has no such
    /// command.
    pub since: &'static str,
    /// The time complexity, as shown in the documentation.
    pub complexity: &'static str,
    /// A short description for COMMAND DOCS.
    pub summary: &'static str,
    /// The argument syntax, in the notation of the Redis manual.
    pub syntax: &'static str,
    /// The names of the command's subcommands in upper case, if it has any.
    pub subcommands: &'static [&'static str],
    /// The first cluster format version whose log may contain the command. A member running an
    /// older version stops if it encounters an unknown command.
    pub format: u64,
}

/// Returns true if `count` arguments, including the command name, satisfy `arity`. A negative arity
/// -N means at least N.
pub fn arity_fits(arity: i32, count: usize) -> bool {
    let Ok(count) = i32::try_from(count) else { return false };
    if arity >= 0 { count == arity } else { count >= -arity }
}

impl Spec {
    /// Returns true for a housekeeping write, which the cluster generates even when clients are
    /// idle.
    pub fn is_upkeep(&self) -> bool {
        use CommandId::{BackupRecord, ClockOffset, MemoryLimit, VkvCompact, VkvForget, VkvTick};
        matches!(
            self.id,
            BackupRecord | ClockOffset | MemoryLimit | VkvCompact | VkvForget | VkvTick
        )
    }

    /// Creates a command description without flags, keys or documentation.
    pub const fn new(id: CommandId, name: &'static str, arity: i32, family: Family) -> Self {
        Self {
            id,
            name,
            arity,
            flags: Flags::NONE,
            keys: Keys::NONE,
            routing: Routing::None,
            timeout: None,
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

    /// Creates the row for a command that reads or writes data. The table does not compile if such
    /// a row is created in another way.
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

    /// Returns the factor that determines the command's execution cost.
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

    /// Like `needs_free_space`, but also considers the arguments. For example, a node whose memory
    /// or disk is full renews a lease but refuses to grant one.
    pub fn needs_free_space_for(&'static self, args: Args<'_>) -> bool {
        self.needs_free_space()
            && (self.family != Family::Versioned || self.asked_for(args).needs_free_space())
    }

    /// True for a write that may add data, including writes that are allowed while the memory or
    /// the disk is full.
    pub fn may_grow(&self, args: Args<'_>) -> bool {
        let creates =
            |word: &[u8]| word.get(..6).is_some_and(|it| it.eq_ignore_ascii_case(b"CREATE"));
        self.flags.has(Flags::DENYOOM | Flags::DRAINS)
            && (self.id != CommandId::Xgroup || args.get(1).is_some_and(creates))
    }

    /// Adds `flags` to the command.
    pub const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// Marks the command as a read.
    pub const fn read(self) -> Self {
        self.flags(Flags::READ)
    }

    /// Marks the command as a write.
    pub const fn write(self) -> Self {
        self.flags(Flags::WRITE)
    }

    /// Marks the command as a write that may add data.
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

    /// Marks a command that may scan all elements of a value.
    pub const fn walks(self) -> Self {
        self.flags(Flags::WALKS)
    }

    /// Marks a command that stores what it reads from other keys.
    pub(super) const fn copies(self) -> Self {
        self.flags(Flags::COPIES)
    }

    /// Marks a write that builds a new version of a stored value.
    pub(super) const fn rewrites(self) -> Self {
        self.flags(Flags::REWRITES)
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

    /// Marks a command that may block on Redis keys, for the time that `timeout` locates.
    pub(super) const fn blocks_for(mut self, timeout: Timeout) -> Self {
        self.timeout = Some(timeout);
        self.blocking()
    }

    /// Sets which Raft groups of a sharded cluster execute the command.
    pub(super) const fn routing(mut self, routing: Routing) -> Self {
        self.routing = routing;
        self
    }

    /// Routes the command by its keys, unless its row has already stated another routing.
    const fn routed_by_keys(self) -> Self {
        if matches!(self.routing, Routing::None) { self.routing(Routing::Keys) } else { self }
    }

    /// Marks a write whose reply holds stored values.
    pub const fn returns_values(self) -> Self {
        self.flags(Flags::RETURNS_VALUES)
    }

    /// Marks a command that runs a script.
    pub const fn tried(self) -> Self {
        self.flags(Flags::TRIED)
    }

    /// Marks a command that the front-end translates into other commands.
    pub const fn translated(self) -> Self {
        self.flags(Flags::TRANSLATED)
    }

    /// Marks a command that runs in constant or logarithmic time.
    pub const fn fast(self) -> Self {
        self.flags(Flags::FAST)
    }

    /// Declares that every `step`th argument from `first` to `last` is a key.
    pub const fn keys(mut self, first: i32, last: i32, step: i32) -> Self {
        self.keys = Keys { first, last, step, ..self.keys };
        self.routed_by_keys()
    }

    /// Declares that argument `at` is the number of keys that follow it.
    pub const fn counted_keys(mut self, at: usize) -> Self {
        self.keys.counted = at;
        self.routed_by_keys()
    }

    /// Declares that argument `at` is the number of key-value pairs that follow it.
    pub(super) const fn counted_pairs(self, at: usize) -> Self {
        self.keys(0, 0, 2).counted_keys(at)
    }

    /// Declares that the keys are the first half of the arguments after the keyword `word`, which
    /// is at index `from` or later.
    pub const fn keys_behind(mut self, word: &'static str, from: usize) -> Self {
        self.keys.behind = Some((word, from));
        self.routed_by_keys()
    }

    /// Declares an additional key after the STORE keyword, which is at index `from` or later.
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

    /// Overrides the ACL category derived from the command's family.
    pub const fn category(mut self, category: &'static str) -> Self {
        self.category = Some(category);
        self
    }

    /// Sets the command tips for cluster clients and proxies.
    pub const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    /// Sets the command's documentation.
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

    /// Sets the names of the command's subcommands.
    pub const fn sub(mut self, subcommands: &'static [&'static str]) -> Self {
        self.subcommands = subcommands;
        self
    }

    /// Returns true if the command accepts `count` arguments, including its name.
    pub fn arity_fits(&self, count: usize) -> bool {
        arity_fits(self.arity, count)
    }

    /// Returns true if the node executes the command as a write, through the Raft log.
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flags::WRITE) && !self.flags.has(Flags::TRANSLATED)
    }

    /// Returns true if the node executes the command as a read, after the read barrier.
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

    /// Returns the position of the timeout among the `args` of a command that can block on Redis
    /// keys, unless the call specifies no timeout.
    pub fn timeout_position(&self, args: Args<'_>) -> Option<usize> {
        let is_block = |at: &usize| args.at(*at).eq_ignore_ascii_case(b"BLOCK");
        match self.timeout? {
            Timeout::FirstArgument => Some(1),
            Timeout::LastArgument => Some(args.len() - 1),
            Timeout::BlockOption => stream_options(args).filter(is_block).last().map(|at| at + 1),
        }
    }

    /// Returns true if the command writes each of its keys independently of the other keys, so that
    /// the router may divide the command if the keys belong to a cache.
    pub const fn is_cache_write(&self) -> bool {
        self.is_write() && matches!(self.routing, Routing::CacheWrite | Routing::Divided(_))
    }

    /// Converts the command's reply to its RESP3 shape.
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
            Reply::Array(items) if self.id == CommandId::FtSearch => search::resp3::results(items),
            Reply::Map(pairs) if self.id == CommandId::FtInfo => search::resp3::info(pairs),
            reply => super::json::resp3(self.id, reply),
        }
    }

    /// Returns the variant of this command that `args` select. SORT and the GEORADIUS commands
    /// without STORE, and BITFIELD with only GET operations, map to their read-only variants. A SET
    /// that compares digests and a RESTORE-PIECE with a document have their own variants, because
    /// their costs and formats differ.
    #[inline]
    pub fn asked_for(&'static self, args: Args<'_>) -> &'static Self {
        if self.flags.has(Flags::WRITE) { self.variant_of_write(args) } else { self }
    }

    fn variant_of_write(&'static self, args: Args<'_>) -> &'static Self {
        let asked = match self.id {
            CommandId::Sort => CommandId::SortRo,
            CommandId::Georadius => CommandId::GeoradiusRo,
            CommandId::Georadiusbymember => CommandId::GeoradiusbymemberRo,
            CommandId::Bitfield if !changes_bits(args) => CommandId::BitfieldRo,
            CommandId::Set if args.len() > 4 && names_digest(args) => CommandId::SetDigest,
            CommandId::RestorePiece if args.at(4) == Kind::Json.name().as_bytes() => {
                CommandId::JsonRestore
            }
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

    /// Narrows `uses`, the key access flags of the command or its subcommand, to the access that
    /// these `args` require.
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
        let fixed = if first <= 0 { 1..1 } else { first..last + 1 };
        let (range, more) = match self.keys {
            Keys { stored: 0, counted: 0, behind: None, .. } => (fixed, 0..0),
            _ => self.with_movable_keys(args, fixed),
        };
        // Avoids `step_by`, which performs a division, because this code runs for every command.
        let (mut at, end) = (range.start, range.end);
        std::iter::from_fn(move || {
            let here = Some(at).filter(|at| *at < end)?;
            at = here.saturating_add(step);
            usize::try_from(here).ok()
        })
        .chain(more)
    }

    /// Returns the number of arguments from one key to the next, such as 2 for MSET.
    pub fn args_per_key(&self) -> usize {
        usize::try_from(self.keys.step).unwrap_or(1).max(1)
    }

    /// Returns true if the command's only key is its first argument, as for most commands. Hot
    /// paths use this check to avoid the loop over [`Spec::key_positions`].
    #[inline]
    pub fn has_single_key(&self) -> bool {
        matches!(self.keys, Keys { first: 1, last: 1, stored: 0, counted: 0, behind: None, .. })
    }

    /// Returns the key positions of a command whose arguments determine where its keys are: a range
    /// to traverse in steps, and a range of consecutive keys. This code stays out of line so that
    /// [`Spec::key_positions`], which runs several times per command, is small enough to inline.
    #[inline(never)]
    fn with_movable_keys(&self, args: Args<'_>, fixed: Range<i32>) -> (Range<i32>, Range<usize>) {
        let more = match self.keys {
            Keys { stored: 1.., .. } => self.destination(args).map_or(0..0, |at| at..at + 1),
            Keys { counted: 0, behind, .. } => {
                behind.map_or(0..0, |(word, _)| keys_behind(args, word))
            }
            Keys { counted: at, step: 2, .. } => {
                let pairs = counted_keys(args, at, 2);
                let start = i32::try_from(pairs.start).unwrap_or(0);
                let end = i32::try_from(pairs.end).unwrap_or(0);
                return (start..end, 0..0);
            }
            Keys { counted: at, .. } => counted_keys(args, at, 1),
        };
        (fixed, more)
    }
}

/// The positions of the arguments that the number at `at` counts, with `each` arguments per key.
fn counted_keys(args: Args<'_>, at: usize, each: usize) -> Range<usize> {
    let count = args.get(at).and_then(|count| std::str::from_utf8(count).ok()?.parse().ok());
    let end =
        count.and_then(|count: usize| at.checked_add(1)?.checked_add(count.checked_mul(each)?));
    end.filter(|end| *end <= args.len()).map_or(0..0, |end| at + 1..end)
}

/// The positions of the options of XREAD and XREADGROUP, in any order, up to STREAMS. Their
/// arguments are skipped, because a group or consumer named like an option would otherwise make
/// this report other keys than those that are read.
pub(crate) fn stream_options(args: Args<'_>) -> impl Iterator<Item = usize> {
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
fn keys_behind(args: Args<'_>, word: &str) -> Range<usize> {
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
