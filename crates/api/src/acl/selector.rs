//! Implements an ACL selector: a set of allowed commands, together with the keys and channels that
//! these commands may access.

use crate::command::subcommand::{self, Subcommand};
use crate::command::{self, Categories, Flags};
use crate::{Args, CommandId, Kind, Spec, glob};

use super::allowed::{AllowedCommands, RuleTarget, named, place};
use super::denied::AclDenial;

/// The reason why an ACL rule is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The rule names an unknown command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// The text is not a valid rule.
    #[error("Syntax error")]
    Syntax,
    /// The rule adds a key pattern although `~*` already allows all keys.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    BehindAllKeys,
    /// The rule adds a channel pattern although `&*` already allows all channels.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    BehindAllChannels,
    /// The rule removes a password that the user does not have.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The text after `#` or `!` is not a SHA-256 hash.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    BadDigest,
    /// The rule restricts the first argument of a subcommand, as in `+config|get|x`.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgOfSubcommand,
    /// The rule contains whitespace or a null byte, as when `+select|0 +set` is sent as one
    /// argument.
    #[error(
        "A rule can't contain spaces or null characters; send each rule as a separate argument"
    )]
    Spaces,
}

/// The access that a command needs to a key, or that a pattern grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) reads: bool,
    pub(super) writes: bool,
}

impl Access {
    pub(super) const READ: Self = Self { reads: true, writes: false };

    /// Parses the flags of a key specification (`RW access update`). Asking whether a key exists
    /// counts as neither reading nor writing.
    fn of(uses: &str) -> Self {
        let writes = |word| matches!(word, "insert" | "update" | "delete");
        Self {
            reads: uses.split(' ').any(|word| word == "access"),
            writes: uses.split(' ').any(writes),
        }
    }

    fn covers(self, other: Self) -> bool {
        (self.reads || !other.reads) && (self.writes || !other.writes)
    }
}

/// A key or channel pattern, with the access that it grants.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    access: Access,
    pattern: Vec<u8>,
    /// The prefix of the matching keys, if the pattern matches all keys with that prefix.
    prefix: Option<Vec<u8>>,
}

/// Distinct patterns, in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns {
    all: Vec<KeyPattern>,
    /// Indexes into `all`, sorted by pattern, so that finding a pattern takes a binary search.
    sorted: Vec<usize>,
}

impl Patterns {
    fn search(&self, pattern: &[u8]) -> Result<usize, usize> {
        let text = |at: &usize| self.all.get(*at).map(|it| it.pattern.as_slice());
        let nth = self.sorted.binary_search_by_key(&Some(pattern), text)?;
        self.sorted.get(nth).copied().ok_or(nth)
    }

    fn add(&mut self, access: Access, pattern: &[u8]) {
        match self.search(pattern).map(|at| self.all.get_mut(at)) {
            Ok(known) => known.into_iter().for_each(|known| {
                known.access.reads |= access.reads;
                known.access.writes |= access.writes;
            }),
            Err(nth) => {
                self.sorted.insert(nth, self.all.len());
                let prefix = glob::covered_prefix(pattern).map(Vec::from);
                self.all.push(KeyPattern { access, pattern: pattern.to_vec(), prefix });
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = &KeyPattern> {
        self.all.iter()
    }

    fn cover(&self, other: &Self) -> bool {
        other.iter().all(|wanted| {
            let own = self.search(&wanted.pattern).ok().and_then(|at| self.all.get(at));
            own.is_some_and(|own| own.access.covers(wanted.access))
        })
    }
}

/// One set of ACL rules. An empty selector allows nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selector {
    /// All keys are allowed, and `keys` is ignored.
    all_keys: bool,
    keys: Patterns,
    all_channels: bool,
    channels: Patterns,
    pub(super) allowed: AllowedCommands,
    /// The commands on versioned keys that the rules allow by name or through `@versioned`. `+@all`
    /// does not count, because it may have been granted before versioned keys existed.
    versioned: AllowedCommands,
    /// The rules start from `+@all`, so commands of later versions are allowed, too.
    is_open: bool,
    /// The rules applied since the last `+@all` or `-@all`, in order: `+get`, `-@write`.
    rules: Vec<(bool, Vec<u8>)>,
}

impl Default for Selector {
    fn default() -> Self {
        Self {
            all_keys: false,
            keys: Patterns::default(),
            all_channels: false,
            channels: Patterns::default(),
            allowed: AllowedCommands::all_or_none(false),
            versioned: AllowedCommands::all_or_none(false),
            is_open: false,
            rules: Vec::new(),
        }
    }
}

fn is(rule: &[u8], names: [&str; 2]) -> bool {
    names.iter().any(|name| rule.eq_ignore_ascii_case(name.as_bytes()))
}

/// True if `text` can't be in a rule, because it would look like the start of the next one.
pub(super) fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b))
}

/// Methods that apply ACL rules.
impl Selector {
    /// Applies one rule.
    pub(super) fn set(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match rule {
            _ if is(rule, ["allkeys", "~*"]) => {
                (self.all_keys, self.keys) = (true, Patterns::default());
            }
            _ if is(rule, ["resetkeys", "resetkeys"]) => {
                (self.all_keys, self.keys) = (false, Patterns::default());
            }
            _ if is(rule, ["allchannels", "&*"]) => {
                (self.all_channels, self.channels) = (true, Patterns::default());
            }
            _ if is(rule, ["resetchannels", "resetchannels"]) => {
                (self.all_channels, self.channels) = (false, Patterns::default());
            }
            _ if is(rule, ["allcommands", "+@all"]) => self.begin_with(true),
            _ if is(rule, ["nocommands", "-@all"]) => self.begin_with(false),
            [b'~', pattern @ ..] => self.add_key(Access { reads: true, writes: true }, pattern)?,
            [b'%', rest @ ..] => {
                let (access, pattern) = access(rest)?;
                self.add_key(access, pattern)?;
            }
            [b'&', pattern @ ..] => self.add_channel(pattern)?,
            [sign @ (b'+' | b'-'), name @ ..] => self.change_commands(*sign == b'+', name)?,
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn begin_with(&mut self, all: bool) {
        (self.allowed, self.is_open) = (AllowedCommands::all_or_none(all), all);
        self.versioned = AllowedCommands::all_or_none(false);
        self.rules.clear();
    }

    fn add_key(&mut self, access: Access, pattern: &[u8]) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::BehindAllKeys);
        }
        if has_spaces(pattern) {
            return Err(RuleError::Syntax);
        }
        self.keys.add(access, pattern);
        Ok(())
    }

    fn add_channel(&mut self, pattern: &[u8]) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::BehindAllChannels);
        }
        if has_spaces(pattern) {
            return Err(RuleError::Syntax);
        }
        self.channels.add(Access { reads: true, writes: true }, pattern);
        Ok(())
    }

    fn change_commands(&mut self, allow: bool, name: &[u8]) -> Result<(), RuleError> {
        // Rules are stored as text, and anything may follow a `|`. Text with spaces would be read
        // back as several rules.
        if name.contains(&b'|') && has_spaces(name) {
            return Err(RuleError::Spaces);
        }
        change(&mut self.allowed, allow, name)?;
        let name = name.to_ascii_lowercase();
        if name == b"@versioned" || name.starts_with(b"vkv.") {
            change(&mut self.versioned, allow, &name)?;
        }
        self.note(allow, name);
        Ok(())
    }

    /// Returns a command or category in the rules that is newer than the cluster `format`.
    pub(super) fn rule_newer_than(&self, format: u64) -> Option<&[u8]> {
        // Released versions accept rules for their own commands in every cluster format.
        const UNCHECKED_FORMAT: u64 = 4;
        let mut names = self.rules.iter().map(|(_, name)| name.as_slice());
        names.find(|name| format_of(name) > format.max(UNCHECKED_FORMAT))
    }

    /// Records a rule, and drops earlier ones for the same name or its subcommands.
    fn note(&mut self, allow: bool, name: Vec<u8>) {
        self.rules.retain(|(_, known)| match known.strip_prefix(name.as_slice()) {
            None => true,
            Some(rest) => !(rest.is_empty() || rest.starts_with(b"|")),
        });
        self.rules.push((allow, name));
    }
}

/// Returns the cluster format that a rule for this command or category requires.
fn format_of(name: &[u8]) -> u64 {
    if matches!(name, b"@json" | b"@search") {
        return Kind::Json.format();
    }
    let container = name.split(|byte| *byte == b'|').next();
    container.and_then(command::lookup).map_or(1, |spec| spec.format)
}

/// Allows or forbids the command or the category that a rule names.
fn change(allowed: &mut AllowedCommands, allow: bool, name: &[u8]) -> Result<(), RuleError> {
    if let [b'@', category @ ..] = name {
        allowed.change_category(Categories::named(category).ok_or(RuleError::Unknown)?, allow);
    } else if let Some(what) = named(name) {
        allowed.change(what, allow);
    } else if let Some(at) = name.iter().rposition(|byte| *byte == b'|').filter(|_| allow) {
        let (container, first) = name.split_at(at);
        match (named(container), first) {
            (None, _) => return Err(RuleError::Unknown),
            (Some(RuleTarget::Subcommand(_)), _) => return Err(RuleError::FirstArgOfSubcommand),
            (Some(_), [_]) => return Err(RuleError::Syntax),
            // The command has subcommands, and the word after the `|` is not one of them.
            (Some(RuleTarget::Command(spec)), _) if subcommand::of(spec.id).next().is_some() => {
                return Err(RuleError::Unknown);
            }
            (Some(RuleTarget::Command(spec)), [_, first @ ..]) => allowed.allow_with(spec, first),
            (Some(RuleTarget::Command(_) | RuleTarget::Missing), _) => {}
        }
    } else {
        return Err(RuleError::Unknown);
    }
    Ok(())
}

/// Parses `RW~pattern`, `R~pattern` or `W~pattern`.
fn access(rule: &[u8]) -> Result<(Access, &[u8]), RuleError> {
    let end = rule.iter().position(|byte| *byte == b'~').ok_or(RuleError::Syntax)?;
    let (letters, pattern) = rule.split_at(end);
    let mut access = Access { reads: false, writes: false };
    for letter in letters {
        match letter.to_ascii_uppercase() {
            b'R' if !access.reads => access.reads = true,
            b'W' if !access.writes => access.writes = true,
            _ => return Err(RuleError::Syntax),
        }
    }
    // Without `R` or `W` the pattern would allow nothing, which must be a typo.
    if letters.is_empty() {
        return Err(RuleError::Syntax);
    }
    Ok((access, pattern.get(1..).unwrap_or_default()))
}

/// Methods that format the rules.
impl Selector {
    /// The command rules, as ACL GETUSER shows them.
    pub(super) fn commands(&self) -> Vec<u8> {
        let mut text = if self.is_open { b"+@all".to_vec() } else { b"-@all".to_vec() };
        for (allow, name) in &self.rules {
            text.extend_from_slice(if *allow { b" +" } else { b" -" });
            text.extend_from_slice(name);
        }
        text
    }

    /// The rules for keys, as ACL GETUSER shows them.
    pub(super) fn keys(&self) -> Vec<u8> {
        let one = |key: &KeyPattern| {
            let prefix: &[u8] = match key.access {
                Access { reads: true, writes: true } => b"~",
                Access { writes: false, .. } => b"%R~",
                Access { reads: false, .. } => b"%W~",
            };
            [prefix, &key.pattern].concat()
        };
        if self.all_keys {
            return b"~*".to_vec();
        }
        self.keys.iter().map(one).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules for channels, as ACL GETUSER shows them.
    pub(super) fn channels(&self) -> Vec<u8> {
        let one = |channel: &Vec<u8>| [b"&", channel.as_slice()].concat();
        if self.all_channels {
            return b"&*".to_vec();
        }
        self.channels.iter().map(|it| one(&it.pattern)).collect::<Vec<_>>().join(&b' ')
    }

    /// All rules, as ACL LIST shows them.
    pub(super) fn text(&self) -> Vec<u8> {
        let reset: &[u8] = if self.all_channels { b"" } else { b"resetchannels" };
        let parts = [self.keys(), reset.to_vec(), self.channels(), self.commands()];
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(&b' ')
    }
}

/// Methods that check permissions.
impl Selector {
    /// True if the selector allows all keys, channels and commands, including future commands.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.all_keys && self.all_channels && self.is_open && self.allowed.are_all()
    }

    /// True if the selector can read all keys and allows SYNC or PSYNC by name, the commands with
    /// which Redis sends all its data. A category is not enough: `+@all` is often granted to users
    /// who must not see the passwords.
    pub(super) fn allows_backups(&self) -> bool {
        let names = |command: &[u8]| {
            let decides = |name: &[u8]| {
                name == command || matches!(name, b"@admin" | b"@dangerous" | b"@slow")
            };
            let mut rules = self.rules.iter().rev().filter(|(_, name)| decides(name));
            let last = rules.find(|(allow, name)| !allow || name == command);
            last.is_some_and(|(allow, _)| *allow)
        };
        self.reads_all_keys() && (names(b"sync") || names(b"psync"))
    }

    /// Evaluates the rules for an administrative `command` of Redis that has no permission bit.
    pub(super) fn allows_by_name(&self, command: &str) -> bool {
        let speed = if command.eq_ignore_ascii_case("lastsave") { "@fast" } else { "@slow" };
        let applies =
            |name: &[u8]| is(name, [command, speed]) || is(name, ["@admin", "@dangerous"]);
        self.rules.iter().rfind(|(_, name)| applies(name)).map_or(self.is_open, |(allow, _)| *allow)
    }

    /// Returns why the command is denied, or `None` if it is allowed. Does not handle commands on
    /// versioned keys.
    pub(super) fn denial(
        &self,
        spec: &'static Spec,
        row: Option<&'static Subcommand>,
        args: Args<'_>,
    ) -> Option<AclDenial> {
        // Commands such as AUTH need no permission. Otherwise a client could not log in as another
        // user. SENTINEL, which only reads, needs none either, because rules that were written for
        // Redis never name it.
        let is_free = spec.flags.has(Flags::NO_AUTH) || spec.id == CommandId::Sentinel;
        if !is_free && !self.allowed.allows(place(spec, row), args.get(1)) {
            return Some(AclDenial::Command);
        }
        if !self.all_keys
            && let Some(key) = self.denied_key(spec, row, args)
        {
            return Some(key);
        }
        if self.all_channels {
            return None;
        }
        let channels = match spec.id {
            CommandId::Publish | CommandId::Spublish => 1..2,
            CommandId::Subscribe | CommandId::Ssubscribe | CommandId::Psubscribe => 1..args.len(),
            _ => return None,
        };
        let is_pattern = spec.id == CommandId::Psubscribe;
        let mut channels = channels.filter(|at| !self.has_channel(args.at(*at), is_pattern));
        channels.next().map(AclDenial::Channel)
    }

    fn denied_key(
        &self,
        spec: &'static Spec,
        row: Option<&'static Subcommand>,
        args: Args<'_>,
    ) -> Option<AclDenial> {
        let uses = spec.uses_in(row.map_or(spec.uses, |row| row.uses), args);
        for (nth, at) in spec.key_positions(args).enumerate() {
            let uses = uses.get(nth).or(uses.last()).copied().unwrap_or_default();
            if uses != "not_key" && !self.has_key(args.at(at), Access::of(uses)) {
                return Some(AclDenial::Key(at));
            }
        }
        None
    }

    fn has_key(&self, key: &[u8], access: Access) -> bool {
        let fits = |it: &KeyPattern| it.access.covers(access) && glob::matches(&it.pattern, key);
        self.all_keys || self.keys.iter().any(fits)
    }

    /// True if this command on versioned keys is allowed with this first argument. An unrestricted
    /// selector allows them all, because its user could grant itself that permission anyway.
    pub(super) fn allows_versioned(&self, spec: &Spec, first: Option<&[u8]>) -> bool {
        self.is_unrestricted() || self.versioned.allows(place(spec, None), first)
    }

    /// Returns the key patterns that grant `access`.
    pub(super) fn patterns(&self, access: Access) -> impl Iterator<Item = &[u8]> {
        let some = self.keys.iter().filter(move |it| it.access.covers(access));
        self.all_keys.then_some(b"*".as_slice()).into_iter().chain(some.map(|it| &*it.pattern))
    }

    /// Returns the prefixes under which one pattern grants `access` to every key.
    pub(super) fn prefixes(&self, access: Access) -> impl Iterator<Item = &[u8]> {
        let some = self.keys.iter().filter(move |it| it.access.covers(access));
        let some = some.filter_map(|it| it.prefix.as_deref());
        self.all_keys.then_some(b"".as_slice()).into_iter().chain(some)
    }

    pub(super) fn reads_key(&self, key: &[u8]) -> bool {
        self.has_key(key, Access::READ)
    }

    /// True when any key may be read, whatever its name.
    pub(super) fn reads_all_keys(&self) -> bool {
        self.all_keys || self.keys.iter().any(|it| it.access.reads && it.pattern == b"*")
    }

    /// True if a pattern in the rules matches `channel`. If `channel` is itself a pattern, the
    /// rules must contain exactly that pattern, or allow all channels.
    pub(super) fn has_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let fits = |known: &Vec<u8>| {
            if is_pattern { known == channel } else { glob::matches(known, channel) }
        };
        self.all_channels || self.channels.iter().any(|it| fits(&it.pattern))
    }

    /// True if this selector allows everything that `other` does. Patterns are compared by their
    /// text, not by what they match.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let keys = self.all_keys || (!other.all_keys && self.keys.cover(&other.keys));
        let channels =
            self.all_channels || (!other.all_channels && self.channels.cover(&other.channels));
        let versioned = self.is_unrestricted() || self.versioned.cover(&other.versioned);
        keys && channels && versioned && self.allowed.cover(&other.allowed)
    }
}
