//! Defines an ACL user, which consists of passwords and one or more selectors (sets of rules). A
//! command is allowed if at least one selector allows it.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::command::subcommand::Subcommand;
use crate::command::{self, Family, Flags, subcommand};
use crate::{Args, CommandId, OwnedArgs, Spec};

use super::denied::AclDenial;
use super::roles::{ROOT, Role, Roles};
use super::selector::{Access, RuleError, Selector};

/// The prefix of a rule that grants a role.
const ROLE: &[u8] = b"role:";
/// The number of hexadecimal digits in a SHA-256 hash.
const DIGEST_DIGITS: usize = 64;

/// A password's SHA-256, in hexadecimal.
pub fn digest(password: &[u8]) -> String {
    let digits = Sha256::digest(password).into_iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// An ACL user's passwords and permissions. A user without rules is disabled and has no
/// permissions. Cloning must be cheap, because each change to a role copies all users that hold any
/// role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct User {
    is_on: bool,
    /// The `nopass` flag: any password is accepted.
    has_no_password: bool,
    /// Redis' `skip-sanitize-payload`. It has no effect: RESTORE always checks its payload.
    skips_checks: bool,
    digests: Arc<Vec<String>>,
    root: Arc<Selector>,
    others: Arc<Vec<Selector>>,
    /// The sorted names of the user's roles.
    roles: Arc<Vec<Bytes>>,
    /// The definitions of the roles. This field and the next don't come from rules:
    /// [`super::Users`] sets them.
    pub(super) all_roles: Option<Arc<Roles>>,
    pub(super) is_guest: bool,
}

/// The rules of one ACL selector, formatted for ACL GETUSER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The command rules, such as `-@all +get`.
    pub commands: Vec<u8>,
    /// The key patterns, such as `~app:* %R~shared:*`.
    pub keys: Vec<u8>,
    /// The channel patterns, such as `&news:*`.
    pub channels: Vec<u8>,
}

impl From<&Selector> for Rules {
    fn from(selector: &Selector) -> Self {
        Self { commands: selector.commands(), keys: selector.keys(), channels: selector.channels() }
    }
}

/// Converts ACL SETUSER arguments into rules, joining each parenthesized selector that spans
/// several arguments.
///
/// # Errors
/// Returns the argument that contains an unmatched opening parenthesis.
pub fn merge<'a>(args: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, &'a [u8]> {
    let mut rules = Vec::new();
    let mut open: Option<(&[u8], Vec<u8>)> = None;
    for arg in args {
        let closes = arg.ends_with(b")");
        match &mut open {
            Some((_, rule)) => {
                rule.push(b' ');
                rule.extend_from_slice(arg);
                if closes {
                    rules.extend(open.take().map(|(_, rule)| rule));
                }
            }
            None if arg.starts_with(b"(") && !closes => open = Some((arg, arg.to_vec())),
            None => rules.push(arg.to_vec()),
        }
    }
    open.map_or(Ok(rules), |(first, _)| Err(first))
}

/// Methods that apply ACL rules.
impl User {
    /// Creates the implicit `default` user, which applies until rules are stored for `default`. The
    /// user has all permissions, and requires `password` if one is given.
    pub fn implied(password: Option<&[u8]>) -> Self {
        let mut user = Self { is_on: true, has_no_password: password.is_none(), ..Self::default() };
        user.digests = Arc::new(Vec::from_iter(password.map(digest)));
        for rule in [b"~*".as_slice(), b"&*", b"+@all"] {
            if user.set(rule).is_err() {
                unreachable!("rules that are always right");
            }
        }
        user
    }

    /// Applies one rule of ACL SETUSER.
    ///
    /// # Errors
    /// The rule is invalid. The user is left unchanged.
    pub fn set(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let word = rule.to_ascii_lowercase();
        match (word.as_slice(), rule) {
            (b"", _) => {}
            (b"on", _) => self.is_on = true,
            (b"off", _) => self.is_on = false,
            (b"skip-sanitize-payload", _) => self.skips_checks = true,
            (b"sanitize-payload", _) => self.skips_checks = false,
            (b"nopass", _) => (self.has_no_password, self.digests) = (true, Arc::default()),
            (b"resetpass", _) => (self.has_no_password, self.digests) = (false, Arc::default()),
            (b"clearselectors", _) => self.others = Arc::default(),
            (b"resetroles", _) => self.roles = Arc::default(),
            (b"reset", _) => *self = Self::default(),
            (_, [b'>', password @ ..]) => self.add_password(digest(password)),
            (_, [b'#', digits @ ..]) => self.add_password(checked(digits)?),
            (_, [b'<', password @ ..]) => self.remove_password(&digest(password))?,
            (_, [b'!', digits @ ..]) => self.remove_password(&checked(digits)?)?,
            (_, [b'(', rules @ .., b')']) => {
                let mut selector = Selector::default();
                for rule in rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
                    selector.set(rule)?;
                }
                Arc::make_mut(&mut self.others).push(selector);
            }
            _ if word.starts_with(ROLE) => {
                let name = rule.get(ROLE.len()..).filter(|it| !it.is_empty() && super::is_name(it));
                self.set_role(name.ok_or(RuleError::Syntax)?, true);
            }
            _ => Arc::make_mut(&mut self.root).set(rule)?,
        }
        Ok(())
    }

    /// Grants the role `name` to the user if `is_held` is true, and revokes the role otherwise.
    pub fn set_role(&mut self, name: &[u8], is_held: bool) {
        let roles = Arc::make_mut(&mut self.roles);
        match (roles.binary_search_by(|role| (**role).cmp(name)), is_held) {
            (Err(at), true) => roles.insert(at, Bytes::copy_from_slice(name)),
            (Ok(at), false) => drop(roles.remove(at)),
            _ => {}
        }
    }

    /// Builds the internal ACL.PUT command that changes the rules of the user `name` from `before`
    /// to `self`. The command has no effect if the user was modified after the revision `changed`.
    pub fn in_place_of(&self, before: &Self, name: &[u8], changed: u64) -> OwnedArgs {
        let command = command::spec(CommandId::AclPut).name.as_bytes();
        let keeps: &[u8] = if self.covers(before) { b"1" } else { b"0" };
        OwnedArgs::new([command, name, changed.to_string().as_bytes(), keeps, &self.encode()])
    }

    /// Adds the commands, keys and channels that the rules of `other` allow.
    pub(super) fn add_selectors_of(&mut self, other: &Self) {
        Arc::make_mut(&mut self.others).extend(other.selectors().cloned());
    }

    /// Replaces the passwords and the flag `nopass` with those of `other`.
    pub(super) fn copy_passwords_of(&mut self, other: &Self) {
        self.has_no_password = other.has_no_password;
        self.digests = Arc::clone(&other.digests);
    }

    fn add_password(&mut self, digest: String) {
        self.has_no_password = false;
        if !self.digests.contains(&digest) {
            Arc::make_mut(&mut self.digests).push(digest);
        }
    }

    fn remove_password(&mut self, digest: &str) -> Result<(), RuleError> {
        let at = self.digests.iter().position(|known| known == digest);
        Arc::make_mut(&mut self.digests).remove(at.ok_or(RuleError::NoSuchPassword)?);
        Ok(())
    }
}

fn checked(digits: &[u8]) -> Result<String, RuleError> {
    let is_digit = |digit: &u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    let text = std::str::from_utf8(digits).ok();
    text.filter(|text| text.len() == DIGEST_DIGITS && digits.iter().all(is_digit))
        .map(str::to_owned)
        .ok_or(RuleError::BadDigest)
}

/// Methods that format and parse a user.
impl User {
    /// Returns the user's flags for ACL GETUSER, such as `on` and `nopass`.
    pub fn flags(&self) -> impl Iterator<Item = &'static str> {
        let is_on = if self.is_on { "on" } else { "off" };
        let checks = if self.skips_checks { "skip-sanitize-payload" } else { "sanitize-payload" };
        [Some(is_on), self.has_no_password.then_some("nopass"), Some(checks)].into_iter().flatten()
    }

    /// Returns the SHA-256 hashes of the user's passwords.
    pub fn digests(&self) -> &[String] {
        &self.digests
    }

    /// Returns the sorted names of the user's roles, which can include roles that have since been
    /// deleted.
    pub fn roles(&self) -> &[Bytes] {
        &self.roles
    }

    /// Returns a command or category in the rules that members of a cluster in this `format` may
    /// not know. Such a member would drop the rule when it next changes the user.
    pub(crate) fn rule_newer_than(&self, format: u64) -> Option<&[u8]> {
        self.selectors().find_map(|selector| selector.rule_newer_than(format))
    }

    /// Returns the rules of each selector, starting with the root selector (the rules outside
    /// parentheses).
    pub fn rules(&self) -> impl Iterator<Item = Rules> {
        self.selectors().map(Rules::from)
    }

    /// Formats the user's rules for ACL LIST.
    pub fn text(&self) -> Vec<u8> {
        self.text_with([b" (", b")"])
    }

    /// Encodes the user for [`User::decode`]. Unlike in ACL LIST, the parentheses around selectors
    /// are separate tokens, because patterns can contain parentheses.
    pub fn encode(&self) -> Vec<u8> {
        self.text_with([b" ( ", b" )"])
    }

    fn text_with(&self, [open, close]: [&[u8]; 2]) -> Vec<u8> {
        let mut text = Vec::new();
        for flag in self.flags() {
            text.extend_from_slice(flag.as_bytes());
            text.push(b' ');
        }
        for digest in self.digests() {
            text.extend_from_slice(&[b"#", digest.as_bytes(), b" "].concat());
        }
        text.extend_from_slice(&self.root.text());
        for selector in self.others.iter() {
            text.extend_from_slice(&[open, &selector.text(), close].concat());
        }
        for role in self.roles() {
            text.extend_from_slice(&[b" ", ROLE, role].concat());
        }
        text
    }

    /// Parses a text from [`User::encode`], which a later version may have written. Unknown rules
    /// are skipped: they are about commands that this version does not have.
    pub fn decode(text: &[u8]) -> Self {
        let mut user = Self::default();
        let mut open: Option<Selector> = None;
        for rule in text.split(|byte| *byte == b' ') {
            match (rule, &mut open) {
                (b"(", _) => open = Some(Selector::default()),
                (b")", _) => Arc::make_mut(&mut user.others).extend(open.take()),
                (rule, Some(selector)) => {
                    let _unknown = selector.set(rule);
                }
                (rule, None) => {
                    let _unknown = user.set(rule);
                }
            }
        }
        user
    }
}

/// Methods that check permissions.
impl User {
    pub(super) fn selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&*self.root).chain(self.others.iter())
    }

    pub(super) fn held_roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.iter().filter_map(|name| self.all_roles.as_ref()?.get(name).map(Arc::as_ref))
    }

    /// Returns true if the user has been granted `role`.
    pub fn holds(&self, role: &[u8]) -> bool {
        self.roles.binary_search_by(|name| (**name).cmp(role)).is_ok()
    }

    /// Returns true if the user holds etcd's `root` role, which allows accessing all versioned keys
    /// and managing etcd users.
    pub fn is_root(&self) -> bool {
        self.holds(ROOT)
    }

    /// Returns true if this is the `default` user, it has no password, and etcd authentication is
    /// enabled. Nobody can log in as such a user. Its rules still apply to the requests that
    /// reach the leader through a member of 0.6.0.
    pub fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// Returns true if the user's ACL rules allow no command, so that any permissions come from
    /// roles. This is the case for users created through the etcd API.
    pub fn has_only_roles(&self) -> bool {
        self.selectors().all(|selector| selector.allowed.are_none())
    }

    /// Returns true if the user's rules allow no commands other than the commands on versioned
    /// keys.
    pub fn has_only_versioned_keys(&self) -> bool {
        self.selectors().all(|selector| selector.allowed.are_only_versioned())
    }

    /// Returns true if the user is enabled, so that clients can log in.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns true if the user has the `nopass` flag.
    pub fn has_no_password(&self) -> bool {
        self.has_no_password
    }

    /// True if the user is on and accepts `password`. The time taken does not reveal where a wrong
    /// password differs.
    pub fn accepts(&self, password: &[u8]) -> bool {
        let given = digest(password);
        let is_same = |known: &String| {
            let pairs = known.bytes().zip(given.bytes());
            pairs.fold(0, |difference, (a, b)| black_box(difference | (a ^ b))) == 0
        };
        let is_right = self.digests.iter().fold(false, |found, known| found | is_same(known));
        self.is_on && (self.has_no_password || is_right)
    }

    /// Returns true if the user has all permissions, so that ACL checks can be skipped.
    pub fn is_unrestricted(&self) -> bool {
        !self.is_guest && self.selectors().any(Selector::is_unrestricted)
    }

    /// Returns true if one of the user's selectors allows reading all keys.
    pub fn reads_all_keys(&self) -> bool {
        self.selectors().any(Selector::reads_all_keys)
    }

    /// Returns true if the user may download a backup, which contains all keys and all users.
    pub fn may_back_up(&self) -> bool {
        self.is_unrestricted() || !self.is_guest && self.selectors().any(Selector::allows_backups)
    }

    /// Returns true if the user may run ACL SETUSER, and can therefore obtain every permission.
    pub(super) fn may_set_users(&self) -> bool {
        let args = OwnedArgs::new(["ACL", "SETUSER", "default"]);
        self.check(command::spec(CommandId::Acl), args.as_args()).is_ok()
    }

    /// Returns true if Redis would let the user run `command`, one of its administrative commands
    /// without keys that is not in the command table, such as SAVE or SHUTDOWN.
    pub fn may_administer_with(&self, command: &str) -> bool {
        !self.is_guest && self.selectors().any(|selector| selector.allows_by_name(command))
    }

    /// Checks that the user may run the command `args`. The caller must already have validated the
    /// arity.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check(&self, spec: &'static Spec, args: Args<'_>) -> Result<(), AclDenial> {
        let row = args.get(1).and_then(|name| subcommand::find(spec.id, name));
        let is_versioned = spec.family == Family::Versioned;
        let is_for_admins = || {
            let flags = row.map_or(spec.flags, |row| row.flags);
            flags.has(Flags::ADMIN) && spec.id != CommandId::Sentinel
        };
        if self.is_guest && (is_versioned || is_for_admins()) {
            return Err(AclDenial::Command);
        } else if is_versioned {
            return self.check_versioned(spec, args);
        }
        let mut worst = AclDenial::Command;
        let sought = spec.flags.has(Flags::SEEKS).then(|| sought(spec, args)).flatten();
        for selector in self.selectors() {
            let denial = match (selector.denial(spec, row, args), sought) {
                (None, Some(option)) if !selector.reads_all_keys() => AclDenial::AllKeys(option),
                (None, _) if exposes_any_key(spec, row) && !selector.reads_all_keys() => {
                    AclDenial::AllData
                }
                (None, _) => return Ok(()),
                (Some(denial), _) => denial,
            };
            worst = worst.max(denial);
        }
        Err(worst)
    }

    /// Returns the prefixes under which the user may access every key with a search command.
    /// Creating or dropping an index requires write permission in addition to read permission.
    pub fn searchable_prefixes(&self, spec: &'static Spec, args: Args<'_>) -> Vec<&[u8]> {
        let access = Access { reads: true, writes: spec.is_write() };
        let selectors = self.selectors().filter(|it| it.denial(spec, None, args).is_none());
        selectors.flat_map(|selector| selector.prefixes(access)).collect()
    }

    /// Returns true if the user may subscribe to `channel`, which is a pattern if `is_pattern` is
    /// true.
    pub fn may_hear(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.selectors().any(|selector| selector.has_channel(channel, is_pattern))
    }

    /// Returns true if the user may be told the name of `key`, which requires a read pattern that
    /// matches `key`.
    pub fn may_know(&self, key: &[u8]) -> bool {
        self.selectors().any(|selector| selector.reads_key(key))
    }

    /// True if this user may do everything that `other` may. Patterns are compared by their text,
    /// so the result may be false even though one pattern includes another.
    pub fn covers(&self, other: &Self) -> bool {
        other.selectors().all(|theirs| self.selectors().any(|ours| ours.covers(theirs)))
            && other.roles.iter().all(|role| self.holds(role))
    }
}

/// Returns true if the command can return any key's name or value, and its reply can't be
/// [filtered](super::ReadableKeys).
fn exposes_any_key(spec: &Spec, row: Option<&Subcommand>) -> bool {
    match spec.id {
        CommandId::Sync | CommandId::Monitor | CommandId::Randomkey => true,
        CommandId::Cluster => row.is_some_and(|it| it.name.eq_ignore_ascii_case("GETKEYSINSLOT")),
        _ => false,
    }
}

/// Returns the name of the first option (BY or GET) that lets a SORT command read arbitrary keys,
/// if there is one.
#[must_use]
pub fn sought(spec: &Spec, args: Args<'_>) -> Option<&'static str> {
    if !matches!(spec.id, CommandId::Sort | CommandId::SortRo) {
        return Some("an");
    }
    let mut at = 2;
    while let Some(word) = args.get(at) {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let pattern = args.get(at + 1);
        match pattern {
            // Without a `*`, BY names the same key for all elements, and SORT does not read it.
            Some(pattern) if is("BY") && pattern.contains(&b'*') => return Some("BY"),
            Some(_) if is("GET") => return Some("GET"),
            _ => {}
        }
        at += if is("LIMIT") { 3 } else { 1 + usize::from(is("BY") || is("STORE")) };
    }
    None
}
