//! Routes imported keys and commands to the cluster's Raft groups (`docs/decisions/0035`).
//!
//! A route covers the keys that one transaction may contain. An unsharded cluster has a single
//! route for everything. In a sharded cluster, that route leads to the root group and carries only
//! functions. Each slot range has its own route. Databases 1 to 15 share another route, because a
//! transaction cannot use them together with database 0.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::LazyLock;

use quorate_api::limits::DATABASES;
use quorate_api::scope::{Need, Scope};
use quorate_api::slot::{SLOTS, slot};
use quorate_api::{Args, OwnedArgs, Reply, command};
use quorate_client::halt::{Halt, Outcome};
use quorate_client::redis::connection::put_command;

use super::commands::{self, is};
use super::record::{Position, Record};
use super::translation::{self, LISTS_OF_KEYS};

/// The beginning of the names that an import uses for itself.
pub(crate) const OWN_PREFIX: &str = "quorate-import:";

/// For each slot, the lowest number that is in it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut lowest = BTreeMap::new();
    for number in 0_u32.. {
        lowest.entry(slot(number.to_string().as_bytes())).or_insert(number);
        if lowest.len() == usize::from(SLOTS) {
            break;
        }
    }
    lowest.into_values().collect()
});

/// Two hash tags, of the first slot and of the last.
pub(crate) const OUTER_TAGS: [&str; 2] = ["{3560}", "{39296}"];

/// Keys that one transaction of an import may have together.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    /// Its place among the routes.
    pub(crate) at: usize,
    /// Its shard; 0 for the root, or the only group.
    pub(crate) shard: usize,
    pub(crate) databases: Range<u64>,
    /// With shards: a hash tag that puts a key on this route.
    pub(crate) tag: String,
    /// One for its last slot. With both, a block is refused once a split has divided the route.
    last_tag: String,
    /// `None` unless it is for a part of database 0.
    slots: Option<RangeInclusive<u16>>,
}

impl Route {
    /// Ends a transaction. A shard is named by a key, because the others may have none.
    pub(crate) fn put_exec(&self, out: &mut Vec<u8>) {
        if self.shard != 0 {
            put_command(out, &["SELECT", &self.databases.start.to_string()]);
            let [first, last] = [&self.tag, &self.last_tag].map(|it| format!("{OWN_PREFIX}{it}"));
            put_command(out, &["EXISTS", &first, &last]);
        }
        put_command(out, &["EXEC"]);
    }

    /// How many commands [`Route::put_exec`] adds before EXEC.
    pub(crate) fn added_commands(&self) -> usize {
        if self.shard == 0 { 0 } else { 2 }
    }

    /// The name under which its group keeps its position in the source's shard `name`.
    pub(crate) fn position_name(&self, name: &str) -> String {
        match &self.slots {
            _ if self.shard == 0 => name.to_owned(),
            Some(slots) => format!("{name} to {}-{}", slots.start(), slots.end()),
            None => format!("{name} to {}", self.tag),
        }
    }

    /// That position in `record`, with the id of the source's shard. After a split, both sides have
    /// the position of the route from which theirs were cut.
    pub(crate) fn position_in(&self, record: &Record, name: &str) -> Option<(String, Position)> {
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

/// A command for a route and a database. `None`: the source's command, as it is.
pub(crate) type Routed<'a> = (&'a Route, u64, Option<OwnedArgs>);

/// All routes to a cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Routes {
    root: Route,
    /// Those for slots, by their shards, and then the one for the other databases.
    others: Vec<Route>,
}

impl Default for Routes {
    fn default() -> Self {
        let root = Route { databases: 0..DATABASES.into(), ..Route::default() };
        Self { root, others: Vec::new() }
    }
}

impl Routes {
    /// Of the field `shard_slots` of INFO. `None` unless it has all slots.
    pub(crate) fn of_shards(field: &str) -> Option<Self> {
        let (mut others, mut count) = (Vec::new(), 0);
        let tag_of = |slot: u16| TAGS.get(usize::from(slot)).map(|number| format!("{{{number}}}"));
        for (shard, ranges) in (1..).zip(field.split(' ')) {
            for range in ranges.split(',') {
                let (first, last) = range.split_once('-')?;
                let slots = first.parse().ok()?..=last.parse::<u16>().ok()?;
                let (tag, last_tag) = (tag_of(*slots.start())?, tag_of(*slots.end())?);
                count += slots.len();
                let (at, slots) = (others.len() + 1, Some(slots));
                others.push(Route { at, shard, databases: 0..1, tag, last_tag, slots });
            }
        }
        let (at, databases, tag) =
            (others.len() + 1, 1..DATABASES.into(), "{databases}".to_owned());
        others.push(Route {
            at,
            shard: 1,
            databases,
            last_tag: String::clone(&tag),
            tag,
            slots: None,
        });
        (count == usize::from(SLOTS)).then(|| Self { root: Route::default(), others })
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

    /// The first route to each shard, in the order of the shards.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Route> {
        self.others.iter().filter(|route| self.is_first(route))
    }

    /// True if no earlier route leads to the same group.
    pub(crate) fn is_first(&self, route: &Route) -> bool {
        self.all().take(route.at).all(|earlier| earlier.shard != route.shard)
    }

    /// The same among the routes for database 0, or true.
    fn is_first_of_database(&self, route: &Route) -> bool {
        route.slots.is_none() || self.is_first(route)
    }

    /// True if some shard has several ranges of slots.
    pub(crate) fn has_scattered_shard(&self) -> bool {
        !self.others.iter().all(|route| self.is_first_of_database(route))
    }

    pub(crate) fn of_database(&self, db: u64) -> impl Iterator<Item = &Route> {
        self.all().filter(move |route| route.databases.contains(&db))
    }

    pub(crate) fn of_key(&self, db: u64, key: &[u8]) -> &Route {
        if !self.has_shards() {
            return &self.root;
        }
        self.of_scope(Scope::of_key(db.min(1).try_into().unwrap_or(1), key))
    }

    fn of_scope(&self, scope: Scope) -> &Route {
        let found = self.others.iter().find(|route| match (scope, &route.slots) {
            (Scope::Slots { first, .. }, Some(slots)) => slots.contains(&first),
            (scope, slots) => scope == Scope::Databases && slots.is_none(),
        });
        found.unwrap_or(&self.root)
    }

    /// With shards: what each route gets of a command in the cluster's `db`.
    ///
    /// # Errors
    /// It needs keys of different slots together.
    pub(crate) fn divide(&self, db: u64, args: Args<'_>) -> Outcome<Vec<Routed<'_>>> {
        let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
        // A second flush of one shard would remove what its first route has got since. The later
        // routes only store their positions.
        let flush = |db| {
            self.of_database(db).map(move |route| {
                let name = if self.is_first_of_database(route) { "FLUSHDB" } else { "PING" };
                (route, db, Some(OwnedArgs::new([name])))
            })
        };
        let spec = match command::lookup(args.at(0)) {
            // FLUSHALL in shard 1 would hit two routes, which have no common order.
            _ if is_any(&["FLUSHALL"]) => {
                return Ok((0..DATABASES.into()).flat_map(flush).collect());
            }
            _ if is_any(&["FLUSHDB"]) => return Ok(flush(db).collect()),
            Some(spec) if !is_any(&["FUNCTION"]) => spec,
            _ => return Ok(vec![(&self.root, db, None)]),
        };
        let why = match Need::of(db.try_into().unwrap_or(u8::MAX), spec, args) {
            Ok(Need::One(scope)) => return Ok(vec![(self.of_scope(scope), db, None)]),
            Ok(Need::SeveralSlots) if is_any(&LISTS_OF_KEYS) => {
                let of_key = |at| (at, self.of_key(db, args.at(at)).at);
                let places = BTreeMap::from_iter(spec.key_positions(args).map(of_key));
                let used = BTreeSet::from_iter(places.values());
                let routes = self.all().filter(|route| used.contains(&route.at));
                let part = |of| translation::with_keys(args, |at| places.get(&at) == Some(&of));
                return Ok(routes.map(|route| (route, db, part(route.at))).collect());
            }
            Err(Reply::Error(error)) => error.spelled().into_owned(),
            _ => "the command accesses keys in several slots".to_owned(),
        };
        let what = commands::describe(db, args);
        Err(Halt::Spoiled(format!("{what} can't be replayed in a cluster with shards ({why})")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_splits_a_route_has_the_position_of_the_narrowest_one_around_it() {
        let routes = Routes::of_shards("0-99,200-8191 8192-16383 100-199").unwrap();
        let at = |offset| (String::new(), Position::Commands { offset, db: 0 });
        let stored = [("a", 1), ("a to 0-8191", 2), ("a to 0-99", 3), ("ab to 100-199", 4)];
        let shards = stored.map(|(name, offset)| (name.to_owned(), at(offset))).into();
        let record = Record { shards, ..Record::default() };
        let found = routes.all().map(|route| route.position_in(&record, "a").unwrap());
        assert_eq!(Vec::from_iter(found), [1, 3, 2, 1, 2, 1].map(at));
        assert_eq!(OUTER_TAGS.map(|tag| slot(tag.as_bytes())), [0, SLOTS - 1]);
    }

    #[test]
    fn a_command_goes_to_its_route_or_is_divided_or_refused() {
        // The slots of a, b and c are 15495, 3300 and 7365.
        let routes = Routes::of_shards("0-4095,15495-15495 4096-15494,15496-16383").unwrap();
        assert_eq!(Vec::from_iter(routes.shards().map(|route| route.at)), [1, 3]);
        for route in routes.all().skip(1) {
            assert_eq!(routes.of_key(route.databases.start, route.tag.as_bytes()).at, route.at);
        }
        let shown = |(route, db, other): Routed<'_>| {
            let words = other.iter().flat_map(|it| it.as_args().iter_from(0));
            let words = String::from_iter(words.map(|word| format!(" {}", word.escape_ascii())));
            format!("{}/{db}{words}", route.at)
        };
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
            let found = match routes.divide(db, OwnedArgs::new(line.split(' ')).as_args()) {
                Ok(parts) => Vec::from_iter(parts.into_iter().map(shown)).join(", "),
                Err(halt) => halt.to_string(),
            };
            assert!(found.starts_with(expected), "{line}: {found}");
        }
        assert!(Routes::of_shards(" ").is_none() && Routes::of_shards("0-9").is_none());
    }
}
