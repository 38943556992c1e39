//! Determines the scope of a request in a sharded cluster, which is the part of the data that the
//! request accesses (`docs/decisions/0071`).
//!
//! The router uses the scope to select a Raft group, and a script's calls are checked against the
//! script's scope. The rules follow Redis Cluster and do not depend on the shard map, so a request
//! that works with two shards works with any number.

mod refused;

pub use self::refused::{CrossSlot, may_refuse, refuses, refuses_together};
use crate::command::{Family, Keys};
use crate::limits::DATABASES;
use crate::slot::{SLOTS, slot, tagged_slot};
use crate::{
    Args, CommandId as Id, ErrorCode, OwnedArgs, Reply, ReplyError, Session, Spec, Transaction,
    Watch,
};

/// The data that a single Raft group must own completely in order to execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// An inclusive range of hash slots in database 0.
    Slots {
        /// The first slot of the range.
        first: u16,
        /// The last slot of the range.
        last: u16,
    },
    /// All data of a shard, provided that the shard owns exactly `slots` slots. A split changes
    /// that count, so a request sent to all shards can neither miss a new shard nor process its
    /// keys twice.
    Shard {
        /// The number of slots that the shard is expected to own.
        slots: u16,
    },
    /// The databases 1 to 15.
    Databases,
    /// The data of the root group: versioned keys, users, functions and settings.
    Root,
}

/// A session on a member of one Raft group in a sharded cluster.
pub trait ScopedSession: Session {
    /// Sets the scope of subsequent submissions. The Raft group refuses them unless it owns the
    /// data in `scope`.
    fn act_in(&mut self, scope: Scope);
    /// Clears the scope for subsequent submissions. A new session also has no scope.
    fn forget_scope(&mut self);
    /// If an XREAD is blocked, returns for each stream the ID after which the command awaits
    /// entries. Any `$` has been resolved to an actual ID.
    fn awaited_ids(&self) -> Option<OwnedArgs>;
    /// Wakes the task that is waiting for the session's next reply.
    fn wake(&mut self);
}

/// The data that a command accesses, which determines how it is routed to shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The call accesses no data. The command may accept keys, but this call specifies none.
    Nothing,
    /// The command accesses a single scope.
    One(Scope),
    /// The command's keys hash to several slots.
    SeveralSlots,
    /// The command must run on every shard.
    AllShards,
}

/// How the need of a command is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// By the keys that it names.
    Keys,
    /// By its keys, and by another database that it may name.
    KeysAndDatabase,
    /// By its keys, and by the patterns from which it makes more.
    KeysAndPatterns,
    /// It works on a whole database.
    Database,
    TwoDatabases,
    /// Its first argument is a slot.
    Slot,
    AllShards,
    Root,
    Refused(&'static str),
}

const CROSS_SLOT: &str = "CROSSSLOT";

/// `None` for a command that nobody has decided on.
#[inline]
fn rule(spec: &Spec) -> Option<Rule> {
    Some(match spec.id {
        Id::Move | Id::Copy => Rule::KeysAndDatabase,
        Id::Sort | Id::SortRo => Rule::KeysAndPatterns,
        Id::Dbsize | Id::Keys | Id::Scan | Id::Randomkey | Id::Flushdb | Id::KvList => {
            Rule::Database
        }
        Id::Swapdb => Rule::TwoDatabases,
        Id::SlotCount | Id::SlotKeys => Rule::Slot,
        Id::Flushall | Id::ScriptLoad | Id::ScriptExists | Id::ScriptFlush => Rule::AllShards,
        Id::FunctionList | Id::FunctionDump | Id::FunctionStats => Rule::Root,
        Id::AlarmSet | Id::BackupRecord => Rule::Root,
        Id::ImportStatus | Id::ImportStep => Rule::Root,
        Id::ImportEnd => Rule::AllShards,
        Id::StageBegin | Id::StagePut | Id::StagePublish | Id::StageDrop => OF_MEMBERS,
        Id::ScriptKeep | Id::ScriptUsed | Id::FunctionPut | Id::AttemptRefused => OF_MEMBERS,
        Id::MemoryLimit | Id::Evict => OF_MEMBERS,
        Id::SharedList | Id::SharedDiff | Id::SharedCopy => OF_MEMBERS,
        id if changes_shared(id) || spec.family == Family::Versioned => Rule::Root,
        _ if spec.keys != Keys::NONE => Rule::Keys,
        _ => return None,
    })
}

const OF_MEMBERS: Rule = Rule::Refused("only a member sends it, to its own group");

/// Returns true if the command changes state that shards copy from the root group: users,
/// functions, and the settings for eviction and keyspace notifications.
#[inline]
pub fn changes_shared(id: Id) -> bool {
    matches!(id, Id::AclPut | Id::AclDelete | Id::AclRoles | Id::KeyEvents | Id::EvictionSet)
        || matches!(
            id,
            Id::FunctionLoad | Id::FunctionRestore | Id::FunctionDelete | Id::FunctionFlush
        )
}

/// Returns true if the command accesses keys in the Redis databases. Intended only for commands
/// that [`Need::of`] rejects.
pub fn reaches_keys(spec: &Spec) -> bool {
    spec.keys != Keys::NONE || matches!(spec.id, Id::Swapdb | Id::StagePublish)
}

/// Returns true if the router splits the command into parts when its keys hash to several slots.
#[inline]
pub fn is_divided(id: Id) -> bool {
    matches!(id, Id::Mget | Id::Exists | Id::Touch | Id::Del | Id::Unlink)
}

/// True for a command that makes its transaction a block of an import.
fn is_of_import(id: Id) -> bool {
    matches!(id, Id::ImportStep | Id::ImportStatus)
}

/// Returns true if `error` is a CROSSSLOT error, which rejects a request that needs more than one
/// scope.
pub fn is_cross_slot(error: &ReplyError) -> bool {
    error.code == ErrorCode::Own && error.message.starts_with(CROSS_SLOT)
}

fn cross_slot(text: &str) -> Reply {
    Reply::Error(ReplyError::own(format!("{CROSS_SLOT} {text}")))
}

/// Returns Redis Cluster's error reply for keys that hash to different slots.
pub fn several_slots() -> Reply {
    cross_slot("Keys in request don't hash to the same slot")
}

fn two_databases() -> Reply {
    cross_slot("With shards, no request can use both database 0 and another database")
}

impl Scope {
    /// Returns the scope that consists of one hash slot.
    pub fn slot(slot: u16) -> Self {
        Self::Slots { first: slot, last: slot }
    }

    /// The scope of `key` in the database `db`.
    pub fn of_key(db: u8, key: &[u8]) -> Self {
        if db == 0 { Self::slot(slot(key)) } else { Self::Databases }
    }

    /// Returns the common scope of a transaction's commands and watched keys, or [`Scope::Root`] if
    /// they access no data.
    ///
    /// # Errors
    /// Returns the error reply if there is no common scope.
    pub fn of_transaction(transaction: &Transaction) -> Result<Self, Reply> {
        let calls = transaction.calls.iter();
        if calls.clone().any(|call| is_of_import(call.spec.id)) {
            return Self::of_import(transaction);
        }
        let calls = calls.map(|call| (call.db, call.spec, call.args.as_args()));
        Self::of_all(calls, &transaction.watches)
    }

    #[expect(single_use_lifetimes, reason = "a lifetime can't be left out within `impl Trait`")]
    fn of_all<'a>(
        calls: impl Iterator<Item = (u8, &'static Spec, Args<'a>)>,
        watches: &[Watch],
    ) -> Result<Self, Reply> {
        let calls = calls.map(|(db, spec, args)| Self::of_part(db, spec, args));
        let watches = watches.iter().map(|it| Ok(Some(Self::of_key(it.db, &it.key))));
        let mut found = None;
        for scope in calls.chain(watches).filter_map(Result::transpose) {
            let scope = scope?;
            let first = *found.get_or_insert(scope);
            if first != scope {
                return Err(first.excludes(scope));
            }
        }
        Ok(found.unwrap_or(Self::Root))
    }

    /// The scope of a block of an import: all slots between those of its keys. The import knows the
    /// map, and a block for each slot would cost a commit for every few keys. The commands of the
    /// import and the flushes apply only to the group that has these keys.
    fn of_import(transaction: &Transaction) -> Result<Self, Reply> {
        let watches = transaction.watches.iter().filter(|it| it.seen != Watch::OF_IMPORT);
        let mut scopes = Vec::from_iter(watches.map(|it| Self::of_key(it.db, &it.key)));
        for call in transaction.calls.iter().filter(|call| !is_of_import(call.spec.id)) {
            let (db, spec, args) = (call.db, call.spec, call.args.as_args());
            match Need::of(db, spec, args)? {
                Need::One(scope) => scopes.push(scope),
                Need::SeveralSlots => {
                    scopes.extend(spec.key_positions(args).map(|at| Self::of_key(db, args.at(at))));
                }
                Need::Nothing | Need::AllShards => {}
            }
        }
        let first = scopes.pop().unwrap_or(Self::Root);
        scopes
            .into_iter()
            .try_fold(first, |all, one| all.with(one).ok_or_else(|| all.excludes(one)))
    }

    /// The smallest scope that has both.
    fn with(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Slots { first, last }, Self::Slots { first: from, last: to }) => {
                Some(Self::Slots { first: first.min(from), last: last.max(to) })
            }
            _ => (self == other).then_some(self),
        }
    }

    /// Checks that a script running in this scope may call the given command.
    ///
    /// # Errors
    /// Returns the error reply for a call outside the scope.
    pub fn admit_call(self, db: u8, spec: &Spec, args: Args<'_>) -> Result<(), Reply> {
        match (self, Self::of_part(db, spec, args)?) {
            (_, None) => Ok(()),
            (own, Some(other)) if own.with(other) == Some(own) => Ok(()),
            (Self::Slots { .. }, Some(Self::Slots { .. })) => {
                Err(cross_slot("Script attempted to access keys that do not hash to the same slot"))
            }
            (Self::Root, _) => Err(cross_slot(
                "Script attempted to access a key, but was called without keys: with shards, pass \
                 it a key of the same slot",
            )),
            (own, Some(other)) => Err(own.excludes(other)),
        }
    }

    /// The scope of a command that is part of a transaction or a script.
    fn of_part(db: u8, spec: &Spec, args: Args<'_>) -> Result<Option<Self>, Reply> {
        match Need::of(db, spec, args)? {
            Need::Nothing => Ok(None),
            Need::One(scope) => Ok(Some(scope)),
            Need::SeveralSlots => Err(several_slots()),
            Need::AllShards => Err(cross_slot(&format!(
                "{} works on all shards, so it can't be part of a transaction or a script",
                spec.name.replace('.', " ")
            ))),
        }
    }

    /// The error for a request that needs both this scope and `other`.
    fn excludes(self, other: Self) -> Reply {
        match (self, other) {
            (Self::Root, _) | (_, Self::Root) => cross_slot(
                "With shards, versioned keys and FUNCTION can't be in one request with other keys",
            ),
            (Self::Databases, _) | (_, Self::Databases) => two_databases(),
            (Self::Slots { .. } | Self::Shard { .. }, _) => several_slots(),
        }
    }
}

impl Need {
    /// Determines the data that a command accesses when executed in the database `db`.
    ///
    /// # Errors
    /// Returns the error reply if a sharded cluster does not support the call.
    #[inline]
    pub fn of(db: u8, spec: &Spec, args: Args<'_>) -> Result<Self, Reply> {
        match rule(spec) {
            Some(Rule::Keys) => Ok(Self::of_keys(db, spec, args)),
            rule => {
                Self::by(rule.unwrap_or(Rule::Refused("it is no command on data")), db, spec, args)
            }
        }
    }

    #[inline]
    fn of_keys(db: u8, spec: &Spec, args: Args<'_>) -> Self {
        if db != 0 {
            return Self::One(Scope::Databases);
        }
        let mut slots = spec.key_positions(args).map(|at| slot(args.at(at)));
        match slots.next() {
            None => Self::Nothing,
            Some(first) if slots.all(|other| other == first) => Self::One(Scope::slot(first)),
            Some(_) => Self::SeveralSlots,
        }
    }

    #[inline(never)]
    fn by(rule: Rule, db: u8, spec: &Spec, args: Args<'_>) -> Result<Self, Reply> {
        Ok(match rule {
            Rule::KeysAndDatabase => {
                let other = destination(spec, args).and_then(database);
                if other.is_some_and(|other| (other == 0) != (db == 0)) {
                    return Err(two_databases());
                }
                Self::of_keys(db, spec, args)
            }
            Rule::KeysAndPatterns if db == 0 => {
                check_patterns(args)?;
                Self::of_keys(db, spec, args)
            }
            Rule::Keys | Rule::KeysAndPatterns => Self::of_keys(db, spec, args),
            Rule::TwoDatabases => match [1, 2].map(|at| database(args.at(at))) {
                [Some(0), Some(1..)] | [Some(1..), Some(0)] => return Err(two_databases()),
                _ => Self::One(Scope::Databases),
            },
            Rule::Database | Rule::Slot if db != 0 => Self::One(Scope::Databases),
            Rule::Database | Rule::AllShards => Self::AllShards,
            // Any group can tell the client that this is no slot.
            Rule::Slot => number(args.at(1))
                .filter(|slot| *slot < SLOTS)
                .map_or(Self::Nothing, |slot| Self::One(Scope::slot(slot))),
            Rule::Root => Self::One(Scope::Root),
            Rule::Refused(why) => {
                let name = spec.name.replace('.', " ");
                return Err(Reply::err(format!("{name} does not work with shards: {why}")));
            }
        })
    }
}

fn number(word: &[u8]) -> Option<u16> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// `None` for a word that the command itself refuses.
fn database(word: &[u8]) -> Option<u16> {
    number(word).filter(|db| *db < DATABASES.into())
}

/// The argument of MOVE or COPY that names a database. Of several, the last one counts.
fn destination<'a>(spec: &Spec, args: Args<'a>) -> Option<&'a [u8]> {
    if spec.id == Id::Move {
        return args.get(2);
    }
    args.get((3..args.len()).rfind(|at| args.at(*at).eq_ignore_ascii_case(b"DB"))? + 1)
}

/// Refuses a SORT whose patterns may name keys outside of the slot of its key.
fn check_patterns(args: Args<'_>) -> Result<(), Reply> {
    let mut at = 2;
    while let Some(word) = args.get(at) {
        let is = |name: &&str| word.eq_ignore_ascii_case(name.as_bytes());
        let option = ["BY", "GET"].into_iter().find(is);
        let pattern = args.at(at + 1);
        // A pattern without `*` reads no key.
        if let Some(option) = option
            && let Some(star) = pattern.iter().position(|byte| *byte == b'*')
            && pattern.get(..star).and_then(tagged_slot) != Some(slot(args.at(1)))
        {
            return Err(Reply::err(format!(
                "{option} option of SORT denied in Cluster mode when keys formed by the pattern \
                 may be in different slots."
            )));
        }
        at += if is(&"LIMIT") { 3 } else { 1 + usize::from(option.is_some() || is(&"STORE")) };
    }
    Ok(())
}

#[cfg(test)]
mod tests;
