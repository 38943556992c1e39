//! Determines the scope of a single command from its keys, databases and patterns.

use super::derived_keys::sort_patterns;
use super::{DataAccess, FullScope, Scope};
use crate::command::{Family, Routing};
use crate::glob::literal_prefix;
use crate::limits::DATABASES;
use crate::namespace::{NamespaceId, Namespaces};
use crate::search::declared_prefixes;
use crate::slot::{SLOTS, slot, tagged_slot};
use crate::{Args, CommandId as Id, Reply, Spec};

const SPREAD_INDEX: &str = "the keys of an index must be on one shard: use prefixes of one \
    namespace that is not spread (see `quorate shard list`), use prefixes with the same hash tag, \
    or select a database other than 0 for the application";

impl Namespaces {
    /// Returns the scope of `key` in the database `db`.
    #[inline]
    pub fn scope_of_key(&self, db: u8, key: &[u8]) -> FullScope {
        if db == 0 && self.is_slots_only() {
            return Scope::slot(slot(key)).into();
        }
        self.scope_in(self.of_key(db, key), db, || slot(key))
    }

    /// Returns the scope of the keys of `namespace` in the database `db` that hash to `slot`. The
    /// slot is computed only if those keys are spread.
    #[inline]
    pub fn scope_in(
        &self,
        namespace: NamespaceId,
        db: u8,
        slot: impl FnOnce() -> u16,
    ) -> FullScope {
        let scope = self.undivided(namespace, db).unwrap_or_else(|| Scope::slot(slot()));
        scope.within(namespace)
    }

    /// Returns the common scope of all keys of `namespace` in `db`, unless those keys are spread.
    #[inline]
    fn undivided(&self, namespace: NamespaceId, db: u8) -> Option<Scope> {
        if self.is_spread(namespace) {
            (db != 0 && namespace == NamespaceId::DEFAULT).then_some(Scope::Databases)
        } else {
            Some(Scope::Whole)
        }
    }

    /// Returns the scope of a script that declares no keys: the namespace of the database's empty
    /// prefix, or the root group if the database is spread.
    pub fn scope_without_keys(&self, db: u8) -> FullScope {
        let namespace = self.of_key(db, b"");
        self.undivided(namespace, db).map_or(FullScope::ROOT, |scope| scope.within(namespace))
    }

    /// Returns the common scope of all keys in `db` that begin with `start`, if there is one.
    pub fn scope_under(&self, db: u8, start: &[u8]) -> Option<FullScope> {
        let namespace = self.only_under(db, start)?;
        let scope = self.undivided(namespace, db).or_else(|| tagged_slot(start).map(Scope::slot));
        Some(scope?.within(namespace))
    }

    /// Returns the common scope of all keys of `db` that a search index with these `prefixes` can
    /// cover.
    pub fn scope_of_index(&self, db: u8, prefixes: &[impl AsRef<[u8]>]) -> Option<FullScope> {
        match common(prefixes.iter().map(|prefix| self.scope_under(db, prefix.as_ref()))) {
            DataAccess::One(scope) => scope,
            _ => None,
        }
    }

    fn only_under(&self, db: u8, start: &[u8]) -> Option<NamespaceId> {
        let mut found = self.under(db, start);
        if found.len() == 1 { found.pop_first() } else { None }
    }

    /// Determines the data that a command accesses when executed in the database `db`.
    ///
    /// # Errors
    /// Returns the error reply if a cluster with these namespaces does not support the call.
    #[inline]
    pub fn need(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<DataAccess<FullScope>, Reply> {
        if is_scoped_by_first_key(spec)
            && let Some(key) = args.get(1)
        {
            return Ok(DataAccess::One(self.scope_of_key(db, key)));
        }
        self.need_by_routing(db, spec, args)
    }

    #[inline]
    pub(super) fn need_of_keys(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> DataAccess<FullScope> {
        if !self.is_slots_only() {
            return self.need_of_prefixed_keys(db, spec, args);
        }
        if db != 0 {
            return DataAccess::One(Scope::Databases.into());
        }
        let slots = spec.key_positions(args).map(|at| slot(args.at(at)));
        common(slots).map(|slot| Scope::slot(slot).into())
    }

    #[inline(never)]
    fn need_of_prefixed_keys(&self, db: u8, spec: &Spec, args: Args<'_>) -> DataAccess<FullScope> {
        common(routing_keys(spec, args).map(|key| self.scope_of_key(db, key)))
    }

    #[inline(never)]
    fn need_by_routing(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<DataAccess<FullScope>, Reply> {
        Ok(match spec.routing {
            Routing::Keys | Routing::CacheWrite | Routing::Divided(_) => {
                self.need_of_keys(db, spec, args)
            }
            Routing::KeysAndDatabase => self.need_of_transfer(db, spec, args)?,
            Routing::KeysAndPatterns => {
                self.check_patterns(db, args)?;
                self.need_of_keys(db, spec, args)
            }
            Routing::NewIndex => {
                let scope = self.scope_of_index(db, &declared_prefixes(args));
                DataAccess::One(scope.ok_or_else(|| Reply::err(SPREAD_INDEX))?)
            }
            Routing::TwoDatabases => DataAccess::One(self.scope_of_swap(args)?),
            Routing::Database(_) => self
                .scope_under(db, matched_start(spec, args))
                .map_or(DataAccess::AllShards, DataAccess::One),
            Routing::Index | Routing::AllShards(_) | Routing::AllGroups(_) => DataAccess::AllShards,
            Routing::Slot(_) => {
                let slot = number(args.at(1)).filter(|slot| *slot < SLOTS);
                match (self.scope_under(db, b""), self.only_under(db, b""), slot) {
                    (Some(scope), _, _) => DataAccess::One(scope),
                    // Any group can tell the client that the slot is invalid.
                    (_, _, None) => DataAccess::Nothing,
                    (_, Some(only), Some(slot)) => DataAccess::One(Scope::slot(slot).within(only)),
                    (_, None, Some(_)) => DataAccess::AllShards,
                }
            }
            Routing::Root | Routing::Shared => DataAccess::One(FullScope::ROOT),
            Routing::OwnGroup => {
                return Err(unsupported(spec, "only a member sends it, to its own group"));
            }
            Routing::None => return Err(unsupported(spec, "it is no command on data")),
        })
    }

    /// Handles MOVE and COPY, whose destination can be in another database.
    fn need_of_transfer(
        &self,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) -> Result<DataAccess<FullScope>, Reply> {
        let keys = transfer_keys(db, spec, args);
        match keys.map(|(db, key)| self.scope_of_key(db, key)) {
            [from, to] if from == to => Ok(DataAccess::One(from)),
            [from, to] if from.with(to).is_some() => Ok(DataAccess::SeveralSlots),
            scopes => Err(self.conflict(scopes, &keys)),
        }
    }

    fn scope_of_swap(&self, args: Args<'_>) -> Result<FullScope, Reply> {
        match [1, 2].map(|at| database(args.at(at))) {
            [Some(one), Some(other)] if one != other => {
                match [one, other].map(|db| self.scope_under(db, b"")) {
                    [Some(first), Some(second)] if first == second => Ok(first),
                    _ => Err(self.separate_databases(one, other)),
                }
            }
            // The command fails or has no effect, so any shard can execute it.
            _ => Ok(self.scope_in(NamespaceId::DEFAULT, 1, || 0)),
        }
    }
}

#[cold]
fn unsupported(spec: &Spec, why: &str) -> Reply {
    let name = spec.name.replace('.', " ");
    Reply::err(format!("{name} does not work with shards: {why}"))
}

/// Returns true if the scope of the command is always the scope of its first argument.
#[inline]
pub fn is_scoped_by_first_key(spec: &Spec) -> bool {
    spec.has_single_key() && matches!(spec.routing, Routing::Keys | Routing::CacheWrite)
}

#[inline]
fn common<T: PartialEq>(mut scopes: impl Iterator<Item = T>) -> DataAccess<T> {
    match scopes.next() {
        None => DataAccess::Nothing,
        Some(first) if scopes.all(|other| other == first) => DataAccess::One(first),
        Some(_) => DataAccess::SeveralSlots,
    }
}

/// Returns the keys that select a command's namespace. If a script declares other keys, an empty
/// key is a placeholder for an optional key, as in `BullMQ`, and is omitted.
#[inline]
fn routing_keys<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let keeps_empty = spec.family != Family::Scripting
        || spec.key_positions(args).all(|at| args.at(at).is_empty());
    let keys = spec.key_positions(args).map(move |at| args.at(at));
    keys.filter(move |key| keeps_empty || !key.is_empty())
}

/// Returns the keys that a command names, each with its database, without a script's placeholders.
pub fn named_keys<'a>(db: u8, spec: &Spec, args: Args<'a>) -> Vec<(u8, &'a [u8])> {
    if spec.routing == Routing::KeysAndDatabase {
        return transfer_keys(db, spec, args).into();
    }
    routing_keys(spec, args).map(|key| (db, key)).collect()
}

/// Returns the prefixes, each with its database, under which a command can access any key without
/// naming the key. Examples are the pattern of KEYS, and the empty prefix for FLUSHDB.
pub fn searched_prefixes<'a>(db: u8, spec: &Spec, args: Args<'a>) -> Vec<(u8, &'a [u8])> {
    match spec.routing {
        Routing::Database(_) | Routing::Slot(_) => vec![(db, matched_start(spec, args))],
        Routing::KeysAndPatterns => {
            sort_patterns(args).into_iter().map(|(_, start)| (db, start)).collect()
        }
        Routing::NewIndex => declared_prefixes(args).into_iter().map(|start| (db, start)).collect(),
        Routing::TwoDatabases => {
            args.iter_from(1).filter_map(database).map(|db| (db, &b""[..])).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the bytes with which every key in the reply of KEYS or SCAN begins. The result is empty
/// for other commands.
pub fn matched_start<'a>(spec: &Spec, args: Args<'a>) -> &'a [u8] {
    let pattern = match spec.id {
        Id::Keys => args.get(1),
        // Every option of SCAN has one value, and the last MATCH wins.
        Id::Scan => (2..args.len())
            .step_by(2)
            .rfind(|at| args.at(*at).eq_ignore_ascii_case(b"MATCH"))
            .and_then(|at| args.get(at + 1)),
        _ => None,
    };
    literal_prefix(pattern.unwrap_or_default())
}

fn number(word: &[u8]) -> Option<u16> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Returns `None` for an argument that the command itself rejects.
fn database(word: &[u8]) -> Option<u8> {
    u8::try_from(number(word)?).ok().filter(|db| *db < DATABASES)
}

/// Returns the source and the destination of MOVE or COPY. The last DB option of COPY wins.
fn transfer_keys<'a>(db: u8, spec: &Spec, args: Args<'a>) -> [(u8, &'a [u8]); 2] {
    let database_at = |at| args.get(at).and_then(database).unwrap_or(db);
    let source = (db, args.at(1));
    if spec.id == Id::Move {
        return [source, (database_at(2), args.at(1))];
    }
    let option = (3..args.len()).rfind(|at| args.at(*at).eq_ignore_ascii_case(b"DB"));
    [source, (option.map_or(db, |at| database_at(at + 1)), args.at(2))]
}
