//! Reads the keys of a running server with SCAN and DUMP. The reader tolerates servers that reject
//! optional commands such as INFO, PEXPIRETIME and FUNCTION LIST.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;

use quorate_api::limits::DATABASES;
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_client::redis::connection::{
    Connection, Endpoint, Info, field, items, put_command, text,
};
use quorate_rdb::{Kind, document};
use quorate_resp::Value;

use super::board::{ImportState, OutageRetry};
use super::events::{DbKeySet, KeyEventTracker};
use super::job::now_ms;
use super::mapping::KeyFilter;
use super::record::Position;
use super::sink::{self, Sink};

/// The number of keys requested per batch. The server buffers their dumps until they are read.
const PAGE_KEYS: usize = 256;
/// The COUNT for a SCAN with `TYPE stream`. It is large because few keys are streams.
const SEARCHED_KEYS: &str = "10000";
/// The errors of XINFO for a key that is not a stream on this server.
const NO_STREAM: [&str; 3] = ["WRONGTYPE", "ERR no such key", "MOVED"];

pub(crate) struct DumpFetcher<'a> {
    server: &'a Endpoint,
    selection: &'a KeyFilter,
    connection: Connection,
    db: u64,
    /// True if the server supports PEXPIRETIME. With PTTL, an expiry time is off by the latency.
    pub(crate) is_exact: bool,
    /// If set, each stream that is read is registered here.
    pub(crate) events: Option<&'a KeyEventTracker>,
}

impl<'a> DumpFetcher<'a> {
    pub(crate) fn open(server: &'a Endpoint, selection: &'a KeyFilter) -> Outcome<Self> {
        let mut connection = server.connect()?;
        let is_exact = match connection.call(&["PEXPIRETIME", "quorate"])? {
            Value::Error(why) => why.starts_with("MOVED") || why.starts_with("ASK"),
            _ => true,
        };
        Ok(Self { server, selection, connection, db: 0, is_exact, events: None })
    }

    /// Runs `work` with `db` selected, and retries on a new connection if the connection breaks.
    fn retry<T>(&mut self, db: u64, mut work: impl FnMut(&mut Self) -> Outcome<T>) -> Outcome<T> {
        let mut is_broken = false;
        OutageRetry::run(|| {
            if std::mem::replace(&mut is_broken, true) {
                (self.connection, self.db) = (self.server.connect()?, 0);
            }
            if self.db != db {
                self.connection.demand(&["SELECT", &db.to_string()])?;
                self.db = db;
            }
            work(self)
        })
    }

    /// Returns the reply to INFO keyspace, or `None` if the server does not provide that section.
    pub(crate) fn keyspace(&mut self) -> Outcome<Option<Info>> {
        let info = self.retry(0, |it| it.connection.info("keyspace"))?;
        Ok(Some(info).filter(|info| info.0.contains("# Keyspace")))
    }

    /// Returns the selected databases that may contain keys, each with its key count if known.
    pub(crate) fn databases(&mut self) -> Outcome<BTreeMap<u64, Option<u64>>> {
        let mapping = &self.selection.mapping;
        let is_copied = |db: &u64| mapping.database(*db).is_some();
        if let Some(info) = self.keyspace()? {
            return Ok(info
                .databases("keys=")
                .filter(|(db, _)| is_copied(db))
                .map(|(db, keys)| (db, Some(keys)))
                .collect());
        }
        let mut databases = BTreeMap::new();
        // Also probe databases that Quorate does not have, so that their keys are reported.
        for db in (0..u64::from(DATABASES) * 16).filter(is_copied) {
            match self.retry(db, |it| it.connection.call(&["DBSIZE"])) {
                Ok(Value::Int(keys)) => databases.insert(db, Some(keys.unsigned_abs())),
                Ok(_) => databases.insert(db, None),
                Err(halt) if halt.is_refusal_of("SELECT") => break,
                Err(halt) => return Err(halt),
            };
        }
        Ok(databases)
    }

    /// Passes the function libraries to `sink`. Returns false if the server does not list them.
    pub(crate) fn libraries(&mut self, sink: &mut dyn Sink) -> Outcome<bool> {
        let listed = self.retry(0, |it| it.connection.call(&["FUNCTION", "LIST", "WITHCODE"]))?;
        for library in items(&listed) {
            if let Value::Bulk(code) = field(library, "library_code") {
                sink.library(code.to_vec())?;
            }
        }
        Ok(matches!(listed, Value::Array(_)))
    }

    /// Passes all keys to `sink`, starting at the database and SCAN cursor in `from`.
    pub(crate) fn scan(
        &mut self,
        from: [u64; 2],
        import_state: &ImportState,
        sink: &mut dyn Sink,
    ) -> Outcome<()> {
        for db in self.databases()?.into_keys().filter(|db| *db >= from[0]) {
            let mut cursor = if db == from[0] { from[1] } else { 0 };
            while sink::wants(sink, self.selection, db) {
                let (next, mut keys) =
                    self.retry(db, |it| page(&mut it.connection, cursor, &[]))?;
                import_state.done.fetch_add(keys.len() as u64, SeqCst);
                keys.retain(|key| !self.selection.passes_over((db, key)));
                self.fetch(db, &keys, sink)?;
                cursor = next;
                sink.reach(Position::Scan { db: db + u64::from(cursor == 0), cursor });
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Passes all streams that may have consumer groups to `take`, one page at a time.
    pub(crate) fn streams_with_groups(
        &mut self,
        mut take: impl FnMut(&mut Self, DbKeySet) -> Outcome<()>,
    ) -> Outcome<()> {
        let filter = ["COUNT", SEARCHED_KEYS, "TYPE", "stream"];
        for db in self.databases()?.into_keys() {
            let mut cursor = 0;
            loop {
                let (next, mut keys) =
                    self.retry(db, |it| page(&mut it.connection, cursor, &filter))?;
                keys.retain(|key| !self.selection.leaves_out((db, key)));
                let streams = self.with_groups(keys.into_iter().map(|key| (db, key)).collect())?;
                take(self, streams)?;
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns `keys`, except the keys for which the server reports no consumer group.
    pub(crate) fn with_groups(&mut self, keys: DbKeySet) -> Outcome<DbKeySet> {
        let mut streams = DbKeySet::new();
        for (db, page) in pages(keys) {
            let replies = self.ask_of_each(db, &["XINFO", "GROUPS"], &page)?;
            for (key, reply) in page.into_iter().zip(replies) {
                let has_none = match reply {
                    Value::Array(groups) => groups.is_empty(),
                    Value::Error(why) => NO_STREAM.iter().any(|start| why.starts_with(start)),
                    _ => false,
                };
                if !has_none {
                    streams.insert((db, key));
                }
            }
        }
        Ok(streams)
    }

    /// Passes each selected key in `keys` that exists to `sink`. For each selected key that does
    /// not exist, calls `gone` with the key's database and name in the cluster.
    pub(crate) fn fetch_all<S: Sink>(
        &mut self,
        mut keys: DbKeySet,
        sink: &mut S,
        gone: impl Fn(&mut S, u64, &[u8]) -> Outcome<()>,
    ) -> Outcome<()> {
        keys.retain(|(db, key)| !self.selection.leaves_out((*db, key)));
        let mapping = &self.selection.mapping;
        for (db, page) in pages(keys) {
            let Some(to) = mapping.database(db) else { continue };
            self.fetch(db, &page, sink)?
                .into_iter()
                .try_for_each(|key| gone(sink, to, &mapping.name(key)))?;
        }
        Ok(())
    }

    /// Passes each existing key in `keys` to `sink`, and returns the keys that do not exist.
    pub(crate) fn fetch<'k>(
        &mut self,
        db: u64,
        keys: &'k [Vec<u8>],
        sink: &mut dyn Sink,
    ) -> Outcome<Vec<&'k [u8]>> {
        let (mut rest, mut gone) = (keys, Vec::new());
        let mut documents = Vec::new();
        let time: &[u8] = if self.is_exact { b"PEXPIRETIME" } else { b"PTTL" };
        self.retry(db, |it| {
            let mut commands = Vec::new();
            for key in rest {
                put_command(&mut commands, &[b"DUMP", key.as_slice()]);
                put_command(&mut commands, &[time, key]);
            }
            // PTTL is relative to when the commands are sent, not to when the replies are read.
            let from_ms = if it.is_exact { 0 } else { now_ms() };
            it.connection.send(&commands)?;
            while let [key, others @ ..] = rest {
                match (it.connection.answer()?, it.connection.answer()?) {
                    (Value::Nil, _) | (Value::Bulk(_), Value::Int(-2)) => gone.push(key.as_slice()),
                    (Value::Bulk(payload), Value::Int(ms))
                        if sink::wants(sink, it.selection, db) =>
                    {
                        let deadline_ms = u64::try_from(ms).ok().map(|ms| ms + from_ms);
                        let kind = if document::has_unknown_encoding(&payload) {
                            documents.push((key, deadline_ms));
                            None
                        } else {
                            sink::dump((db, key), deadline_ms, &payload, it.selection, sink)?
                        };
                        if let Some(events) = it.events.filter(|_| kind == Some(Kind::Stream)) {
                            events.add_stream((db, key))?;
                        }
                    }
                    (Value::Bulk(_), Value::Int(_)) => {}
                    (Value::Error(why), _) | (_, Value::Error(why)) => {
                        return Err(StepError::Failed(why).within(key_name(db, key)));
                    }
                    _ => return Err(it.connection.broken("unexpected reply to DUMP")),
                }
                rest = others;
            }
            Ok(())
        })?;
        for (key, deadline_ms) in documents {
            if !self.fetch_document((db, key), deadline_ms, sink)? {
                gone.push(key);
            }
        }
        Ok(gone)
    }

    /// Uses JSON.GET to fetch a JSON document whose DUMP payload can't be decoded, and passes the
    /// document to `sink`. Returns false if the key no longer exists.
    fn fetch_document(
        &mut self,
        (db, key): (u64, &[u8]),
        deadline_ms: Option<u64>,
        sink: &mut dyn Sink,
    ) -> Outcome<bool> {
        let text = match self.ask_of_each(db, &["JSON.GET"], &[key.to_vec()])?.pop() {
            Some(Value::Bulk(text)) => text,
            Some(Value::Nil) => return Ok(false),
            Some(Value::Error(why)) => return Err(StepError::Failed(why).within(key_name(db, key))),
            _ => return Err(self.connection.broken("unexpected reply to JSON.GET")),
        };
        match document::parse(&text) {
            Ok(piece) => {
                let payload = quorate_rdb::dump(&[piece]);
                sink::dump((db, key), deadline_ms, &payload, self.selection, sink)?;
            }
            Err(cause) => sink.unfit(format!("{}: {cause}", key_name(db, key)))?,
        }
        Ok(true)
    }

    /// Removes the keys that exist on the server from `keys`, and returns them.
    pub(crate) fn take_present(
        &mut self,
        db: u64,
        keys: &mut Vec<Vec<u8>>,
    ) -> Outcome<Vec<Vec<u8>>> {
        let time = if self.is_exact { "PEXPIRETIME" } else { "PTTL" };
        let mut replies = self.ask_of_each(db, &[time], keys)?.into_iter();
        // A key of another shard gets a MOVED reply, and stays in `keys`.
        Ok(keys.extract_if(.., |_| matches!(replies.next(), Some(Value::Int(-1..)))).collect())
    }

    /// The reply to `command` for each of `keys`.
    fn ask_of_each(&mut self, db: u64, command: &[&str], keys: &[Vec<u8>]) -> Outcome<Vec<Value>> {
        let mut commands = Vec::new();
        for key in keys {
            let words = command.iter().map(|word| word.as_bytes()).chain([key.as_slice()]);
            put_command(&mut commands, &Vec::from_iter(words));
        }
        self.retry(db, |it| {
            it.connection.send(&commands)?;
            keys.iter().map(|_| it.connection.answer()).collect()
        })
    }
}

/// Divides `keys` into pages that can be requested at once, each with its database.
pub(crate) fn pages(keys: DbKeySet) -> impl Iterator<Item = (u64, Vec<Vec<u8>>)> {
    let mut keys = keys.into_iter().peekable();
    std::iter::from_fn(move || {
        let db = keys.peek()?.0;
        let same_database = std::iter::from_fn(|| keys.next_if(|(next, _)| *next == db));
        Some((db, same_database.take(PAGE_KEYS).map(|(_, key)| key).collect()))
    })
}

/// Runs one SCAN from `cursor` with `options`, and returns the next cursor and the keys.
pub(crate) fn page(
    connection: &mut Connection,
    cursor: u64,
    options: &[&str],
) -> Outcome<(u64, Vec<Vec<u8>>)> {
    let (cursor, count) = (cursor.to_string(), PAGE_KEYS.to_string());
    let options = if options.is_empty() { &["COUNT", &count][..] } else { options };
    let reply = connection.demand(&[&["SCAN", &cursor], options].concat())?;
    let key = |key: &Value| if let Value::Bulk(key) = key { Some(key.to_vec()) } else { None };
    let page = match items(&reply) {
        [next, Value::Array(keys)] => {
            text(next).and_then(|next| next.parse().ok()).zip(keys.iter().map(key).collect())
        }
        _ => None,
    };
    page.ok_or_else(|| {
        StepError::Failed(format!("{} sent an unexpected reply to SCAN", connection.addr))
    })
}
