//! Routes imported keys and commands to the cluster's Raft groups (`docs/design/backups.md`).
//!
//! A route covers the keys that one transaction may contain. An unsharded cluster has a single
//! route for everything. In a sharded cluster, that route leads to the root group and carries only
//! functions. A whole namespace has one route, and a spread namespace has one for each slot range.
//! Databases 1 to 15 of a spread default namespace share another route, because a transaction
//! cannot use them together with database 0.

mod markers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_api::limits::DATABASES;
use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::scope::{DataAccess, FullScope, Scope};
use quorate_api::shards::{Ownership, ShardId, ShardMap};
use quorate_api::{Args, OwnedArgs, Reply, command};
use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::put_command;

use self::markers::MarkerKeys;
use super::commands::{self, is};
use super::record::{Position, ProgressRecord};
use super::translation::{self, LISTS_OF_KEYS};

/// The prefix of the import's own marker keys and temporary keys.
pub(crate) const OWN_PREFIX: &str = "quorate-import:";

/// Hash tags that map to the first slot and to the last slot.
pub(crate) const OUTER_TAGS: [&str; 2] = ["{3560}", "{39296}"];

/// A set of keys that one import transaction may access together.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    /// The route's index among all routes.
    pub(crate) at: usize,
    /// The route's shard, or 0 for the root group or an unsharded cluster.
    pub(crate) shard: usize,
    /// The index of the route's Raft group among the groups that the import writes to, each of
    /// which has its own sequence of steps. A shard that can hold no keys has no route and no
    /// index.
    pub(crate) chain: usize,
    /// The databases in which the route can have keys.
    pub(crate) databases: Vec<u64>,
    /// In a sharded cluster, the route's marker keys in each of its databases.
    markers: BTreeMap<u64, MarkerKeys>,
    namespace: NamespaceId,
    /// The route's hash slots, or `None` unless the route's keys are distributed among shards by
    /// slot.
    slots: Option<RangeInclusive<u16>>,
}

impl Route {
    /// Ends a transaction. Adds a read of the marker keys to direct the transaction to its shard,
    /// because the other commands may have no keys.
    pub(crate) fn put_exec(&self, out: &mut Vec<u8>) {
        if let Some((db, marker)) = self.markers.first_key_value() {
            put_command(out, &["SELECT", &db.to_string()]);
            let [first, last] = marker.keys();
            put_command(out, &[b"EXISTS".as_slice(), &first, &last]);
        }
        put_command(out, &["EXEC"]);
    }

    /// Returns the name of the temporary key of the import `run` in the database `db`.
    pub(crate) fn temporary_name(&self, run: u64, db: u64) -> Vec<u8> {
        let label = format!("{run:016x}");
        match self.markers.get(&db) {
            Some(marker) => marker.labeled_key(&label),
            None => format!("{OWN_PREFIX}{label}").into_bytes(),
        }
    }

    /// How many commands [`Route::put_exec`] adds before EXEC.
    pub(crate) fn added_commands(&self) -> usize {
        if self.shard == 0 { 0 } else { 2 }
    }

    /// Returns the name under which the route's group stores its position in the source shard
    /// `name`.
    pub(crate) fn position_name(&self, name: &str) -> String {
        match &self.slots {
            _ if self.shard == 0 => name.to_owned(),
            Some(slots) => format!("{name} to {}-{}", slots.start(), slots.end()),
            None => format!("{name} to {{databases}}"),
        }
    }

    /// Returns the ID of the source shard `name` and this route's position in it, from `record`.
    /// After a split, both halves inherit the position of the route from which they were split.
    pub(crate) fn position_in(
        &self,
        record: &ProgressRecord,
        name: &str,
    ) -> Option<(String, Position)> {
        let width = |stored: &str| {
            let (first, last) = stored.strip_prefix(name)?.strip_prefix(" to ")?.split_once('-')?;
            let (around, own) =
                (first.parse::<u16>().ok()?..=last.parse().ok()?, self.slots.as_ref()?);
            (around.contains(own.start()) && around.contains(own.end())).then(|| around.len())
        };
        let around = record.shards.iter().filter_map(|(stored, it)| Some((width(stored)?, it)));
        let narrowest = around.min_by_key(|(width, _)| *width).map(|(_, it)| it);
        let own = || record.shards.get(&self.position_name(name));
        narrowest.or_else(own).or_else(|| record.shards.get(name)).cloned()
    }
}

/// A route, a database, and the command to send there. `None` means the unchanged source command.
pub(crate) type RoutedCommand<'a> = (&'a Route, u64, Option<OwnedArgs>);

/// All routes to a cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Routes {
    root: Route,
    /// The routes of each shard, and then any route for databases 1 to 15 of the default namespace.
    others: Vec<Route>,
    namespaces: Arc<Namespaces>,
    shard_count: u16,
}

impl Default for Routes {
    fn default() -> Self {
        let root = Route { databases: (0..u64::from(DATABASES)).collect(), ..Route::default() };
        Self { root, others: Vec::new(), namespaces: Arc::default(), shard_count: 0 }
    }
}

impl Routes {
    /// Parses the fields `shard_slots` and `shard_namespaces` of INFO. Returns `None` unless every
    /// key has a shard.
    pub(crate) fn of_info(slots: &str, namespaces: &str) -> Option<Self> {
        let slots = slots.split(' ').map(|shard| shard.parse().ok()).collect::<Option<_>>()?;
        let byte = |at: usize| u8::from_str_radix(namespaces.get(at..at + 2)?, 16).ok();
        let encoded = (0..namespaces.len()).step_by(2).map(byte).collect::<Option<Vec<_>>>()?;
        Some(Self::of_map(&ShardMap::with_namespaces(slots, &encoded)?))
    }

    fn of_map(map: &ShardMap) -> Self {
        let mut routes = Self {
            root: Route::default(),
            others: Vec::new(),
            namespaces: Arc::clone(map.namespaces()),
            shard_count: map.count(),
        };
        for owner in map.owners() {
            if map.namespaces().is_spread(owner.namespace) {
                for slots in owner.slots.ranges() {
                    routes.add(owner, Some(slots.clone()));
                }
            } else {
                routes.add(owner, None);
            }
        }
        if let Some(first) = map.owner(ShardId::FIRST)
            && map.namespaces().is_spread(NamespaceId::DEFAULT)
        {
            routes.add(first, None);
        }
        routes
    }

    /// Adds the route for `slots` of the shard `owner` or, without `slots`, for the shard's keys
    /// that are not distributed by slot. Adds nothing if no such key can exist.
    fn add(&mut self, owner: &Ownership, slots: Option<RangeInclusive<u16>>) {
        let namespace = owner.namespace;
        let mut markers = BTreeMap::new();
        for db in 0..DATABASES {
            let scope = self.namespaces.scope_in(namespace, db, || 0).scope;
            if matches!(scope, Scope::Slots { .. }) == slots.is_some()
                && let Some(marker) =
                    MarkerKeys::find(&self.namespaces, (namespace, db), slots.as_ref())
            {
                markers.insert(u64::from(db), marker);
            }
        }
        if markers.is_empty() {
            return;
        }
        let shard = usize::from(owner.shard.0);
        let earlier = self.others.iter().find(|route| route.shard == shard);
        let chain = earlier.map_or_else(|| self.shards().count() + 1, |route| route.chain);
        let at = self.others.len() + 1;
        let databases = markers.keys().copied().collect();
        self.others.push(Route { at, shard, chain, databases, markers, namespace, slots });
    }

    pub(crate) fn has_namespaces(&self) -> bool {
        !self.namespaces.is_slots_only()
    }

    /// Returns the value for [`ProgressRecord::layout`].
    pub(crate) fn layout(&self) -> u64 {
        if self.has_namespaces() { self.shard_count.into() } else { 0 }
    }

    /// Fails if a cluster with namespaces has split since the import of `record` began. Marker keys
    /// cannot detect such a split, so a flush may have missed the new shard.
    pub(crate) fn check_layout(&self, record: &ProgressRecord) -> Outcome<()> {
        if self.layout() == record.layout {
            return Ok(());
        }
        let why = "a namespace was created or split during the import, so the new shard may have \
                   missed commands";
        Err(StepError::Spoiled(why.to_owned()))
    }

    pub(crate) fn has_shards(&self) -> bool {
        !self.others.is_empty()
    }

    /// The route to the group that has the import's record and the functions.
    pub(crate) fn root(&self) -> &Route {
        &self.root
    }

    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &Route> {
        std::iter::once(&self.root).chain(&self.others)
    }

    /// Returns the first route to each shard, ordered by the routes' `chain` indexes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Route> {
        self.others.iter().filter(|route| self.is_first(route))
    }

    /// True if no earlier route leads to the same group.
    pub(crate) fn is_first(&self, route: &Route) -> bool {
        self.all().take(route.at).all(|earlier| earlier.shard != route.shard)
    }

    /// True if no earlier route for the database `db` leads to the same group.
    fn is_first_of_database(&self, route: &Route, db: u64) -> bool {
        self.of_database(db).all(|other| other.at >= route.at || other.shard != route.shard)
    }

    /// True if some shard has several ranges of slots.
    pub(crate) fn has_scattered_shard(&self) -> bool {
        self.others.iter().any(|route| route.slots.is_some() && !self.is_first(route))
    }

    pub(crate) fn of_database(&self, db: u64) -> impl Iterator<Item = &Route> {
        self.all().filter(move |route| route.databases.contains(&db))
    }

    pub(crate) fn of_key(&self, db: u64, key: &[u8]) -> &Route {
        if !self.has_shards() {
            return &self.root;
        }
        self.of_scope(self.namespaces.scope_of_key(db.try_into().unwrap_or(u8::MAX), key))
    }

    fn of_scope(&self, FullScope { scope, namespace, .. }: FullScope) -> &Route {
        let mut routes = self.others.iter().filter(|route| route.namespace == namespace);
        let found = routes.find(|route| match (scope, &route.slots) {
            (Scope::Slots { first, .. }, Some(slots)) => slots.contains(&first),
            (Scope::Databases | Scope::Whole, None) => true,
            _ => false,
        });
        found.unwrap_or(&self.root)
    }

    /// Splits a command in the sharded cluster's `db` into the commands that each route receives.
    ///
    /// # Errors
    /// The command must access keys in different slots or namespaces atomically.
    pub(crate) fn divide(&self, db: u64, args: Args<'_>) -> Outcome<Vec<RoutedCommand<'_>>> {
        let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
        // A second flush of a shard would remove the keys that its first route has received since
        // the first flush. The shard's other routes only store their positions.
        let flush = |db| {
            self.of_database(db).map(move |route| {
                let name = if self.is_first_of_database(route, db) { "FLUSHDB" } else { "PING" };
                (route, db, Some(OwnedArgs::new([name])))
            })
        };
        let spec = match command::lookup(args.at(0)) {
            // Flush each database separately: FLUSHALL in shard 1 would affect the keys of two
            // routes, whose transactions are not ordered relative to each other.
            _ if is_any(&["FLUSHALL"]) => {
                return Ok((0..DATABASES.into()).flat_map(flush).collect());
            }
            _ if is_any(&["FLUSHDB"]) => return Ok(flush(db).collect()),
            Some(spec) if !is_any(&["FUNCTION"]) => spec,
            _ => return Ok(vec![(&self.root, db, None)]),
        };
        let why = match self.namespaces.need(db.try_into().unwrap_or(u8::MAX), spec, args) {
            Ok(DataAccess::One(scope)) => return Ok(vec![(self.of_scope(scope), db, None)]),
            Ok(DataAccess::SeveralSlots) if is_any(&LISTS_OF_KEYS) => {
                let of_key = |at| (at, self.of_key(db, args.at(at)).at);
                let places = BTreeMap::from_iter(spec.key_positions(args).map(of_key));
                let used = BTreeSet::from_iter(places.values());
                let routes = self.all().filter(|route| used.contains(&route.at));
                let part = |of| translation::with_keys(args, |at| places.get(&at) == Some(&of));
                return Ok(routes.map(|route| (route, db, part(route.at))).collect());
            }
            Err(Reply::Error(error)) => error.spelled().into_owned(),
            _ => "the command accesses keys in several slots or namespaces".to_owned(),
        };
        let what = commands::describe(db, args);
        Err(StepError::Spoiled(format!(
            "{what} can't be replayed in a cluster with shards ({why})"
        )))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::prefix::Prefix;
    use quorate_api::slot::{SLOTS, slot};

    use super::*;

    #[test]
    fn a_split_slot_range_resumes_from_the_progress_of_the_narrowest_enclosing_range() {
        let routes = Routes::of_info("0-99,200-8191 8192-16383 100-199", "").unwrap();
        let at = |offset| (String::new(), Position::Commands { offset, db: 0 });
        let stored = [("a", 1), ("a to 0-8191", 2), ("a to 0-99", 3), ("ab to 100-199", 4)];
        let shards = stored.map(|(name, offset)| (name.to_owned(), at(offset))).into();
        let record = ProgressRecord { shards, ..ProgressRecord::default() };
        let found = routes.all().map(|route| route.position_in(&record, "a").unwrap());
        assert_eq!(Vec::from_iter(found), [1, 3, 2, 1, 2, 1].map(at));
        assert_eq!(OUTER_TAGS.map(|tag| slot(tag.as_bytes())), [0, SLOTS - 1]);
    }

    #[test]
    fn a_replayed_command_is_routed_to_one_shard_split_by_key_or_rejected() {
        // The slots of a, b and c are 15495, 3300 and 7365.
        let routes = Routes::of_info("0-4095,15495-15495 4096-15494,15496-16383", "").unwrap();
        assert_eq!(Vec::from_iter(routes.shards().map(|route| route.at)), [1, 3]);
        assert_own_keys_are_on_their_routes(&routes);
        for (db, line, expected) in [
            (0, "RENAME a {a}1", "2/0"),
            (3, "RENAME a b", "5/3"),
            (0, "SWAPDB 1 2", "5/0"),
            (3, "FUNCTION FLUSH", "0/3"),
            (0, "DEL a b c b", "1/0 DEL b b, 2/0 DEL a, 3/0 DEL c"),
            (0, "MSETEX 2 a 1 b 2 PXAT 9", "1/0 MSETEX 1 b 2 PXAT 9, 2/0 MSETEX 1 a 1 PXAT 9"),
            (3, "FLUSHALL", "1/0 FLUSHDB, 2/0 PING, 3/0 FLUSHDB, 4/0 PING, 5/1 FLUSHDB, 5/2"),
            (0, "RENAME a b", "\"RENAME\" of key \"a\" of database 0 can't be replayed"),
            (1, "MOVE a 0", "\"MOVE\" of key \"a\" of database 1 can't be replayed"),
        ] {
            let found = divided(&routes, db, line);
            assert!(found.starts_with(expected), "{line}: {found}");
        }
        assert!(Routes::of_info(" ", "").is_none() && Routes::of_info("0-9", "").is_none());
    }

    #[test]
    fn commands_are_routed_by_namespace_and_flushdb_reaches_every_shard_of_its_database() {
        // The prefix "q" would capture the usual marker key of the default namespace.
        let routes = Routes::of_map(&with_namespaces(&[&[(0, "q")], &[(3, ""), (4, "")]]));
        assert_own_keys_are_on_their_routes(&routes);
        for (db, line, expected) in [
            (0, "RENAME a b", "1/0"),
            (0, "MOVE a 1", "1/0"),
            (3, "MOVE a 4", "3/3"),
            (0, "SWAPDB 3 4", "3/0"),
            (0, "MSET q1 1 a 2 q2 3", "1/0 MSET a 2, 2/0 MSET q1 1 q2 3"),
            (0, "FLUSHDB", "1/0 FLUSHDB, 2/0 FLUSHDB"),
            (3, "FLUSHDB", "3/3 FLUSHDB"),
        ] {
            assert_eq!(divided(&routes, db, line), expected);
        }
        for line in ["RENAME a q", "MOVE a 3", "SWAPDB 0 1"] {
            assert!(divided(&routes, 0, line).contains("can't be replayed"), "{line}");
        }
        assert!(
            routes.check_layout(&ProgressRecord { layout: 3, ..ProgressRecord::default() }).is_ok()
        );
        assert!(matches!(
            routes.check_layout(&ProgressRecord::default()),
            Err(StepError::Spoiled(_))
        ));
    }

    #[test]
    fn checkpoint_keys_reach_every_shard_of_a_sharded_prefix_even_with_braces_in_it() {
        // All keys of the last prefix are in slot 15495, so shard 2 needs no route.
        for (prefix, checkpoints) in [("p:", 3), ("p:{", 3), ("p:{}", 3), ("p:{a}", 2)] {
            let map = with_namespaces(&[&[(2, prefix)]]);
            let plan = map.plan_slots(ShardId(2), "15400-15500".parse().unwrap());
            let routes = Routes::of_map(&map.after(&plan).unwrap());
            assert_own_keys_are_on_their_routes(&routes);
            assert!(routes.shards().map(|route| route.chain).eq(1..=checkpoints), "{prefix}");
        }
    }

    fn with_namespaces(namespaces: &[&[(u8, &str)]]) -> ShardMap {
        let first = ShardMap::even(1).owners()[0].clone();
        let first = Ownership { namespaces: Namespaces::whole().into(), ..first };
        let mut map = ShardMap::of_owners(vec![first]).unwrap();
        for prefixes in namespaces {
            let prefixes = prefixes.iter().map(|(db, text)| Prefix::new(*db, *text).unwrap());
            map = map.after(&map.plan_namespace(&Vec::from_iter(prefixes)).unwrap()).unwrap();
        }
        map
    }

    #[track_caller]
    fn assert_own_keys_are_on_their_routes(routes: &Routes) {
        for route in routes.all() {
            for (db, marker) in &route.markers {
                for key in marker.keys().into_iter().chain([route.temporary_name(7, *db)]) {
                    assert_eq!(routes.of_key(*db, &key).at, route.at, "{}", key.escape_ascii());
                }
            }
        }
    }

    fn divided(routes: &Routes, db: u64, line: &str) -> String {
        let shown = |(route, db, other): RoutedCommand<'_>| {
            let words = other.iter().flat_map(|it| it.as_args().iter_from(0));
            let words = String::from_iter(words.map(|word| format!(" {}", word.escape_ascii())));
            format!("{}/{db}{words}", route.at)
        };
        match routes.divide(db, OwnedArgs::new(line.split(' ')).as_args()) {
            Ok(parts) => Vec::from_iter(parts.into_iter().map(shown)).join(", "),
            Err(halt) => halt.to_string(),
        }
    }
}
