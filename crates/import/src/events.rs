//! Subscribes to a source server's keyspace events, and collects the modified keys that must be
//! copied again.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::{Connection, Endpoint, SILENCE_MAX, encoded, items, text};
use quorate_resp::Value;

use super::board::{ImportState, SourceShard, locked};

/// The memory limit of a set of key names, and the overhead of each name in bytes.
const NAMES_BYTES_MAX: usize = 1024 * 1024 * 1024;
const KEY_BYTES: usize = 64;
const PING_EVERY: Duration = Duration::from_millis(100);

/// A set of keys with their databases.
pub(crate) type DbKeySet = BTreeSet<(u64, Vec<u8>)>;

/// A set of key names, and its estimated memory usage in bytes.
#[derive(Debug, Default)]
pub(crate) struct KeyNames(DbKeySet, usize);

impl KeyNames {
    /// Adds a key. Returns false if the set now exceeds its memory limit.
    pub(crate) fn add(&mut self, (db, key): (u64, &[u8])) -> bool {
        if self.0.insert((db, key.to_vec())) {
            self.1 += key.len() + KEY_BYTES;
        }
        self.1 <= NAMES_BYTES_MAX
    }

    pub(crate) fn remove(&mut self, (db, key): (u64, &[u8])) {
        if self.0.remove(&(db, key.to_vec())) {
            self.1 -= key.len() + KEY_BYTES;
        }
    }

    pub(crate) fn has(&self, (db, key): (u64, &[u8])) -> bool {
        self.0.contains(&(db, key.to_vec()))
    }

    pub(crate) fn keys(&self) -> &DbKeySet {
        &self.0
    }

    pub(crate) fn into_keys(self) -> DbKeySet {
        self.0
    }
}

#[derive(Debug, Default)]
pub(crate) struct KeyEventTracker {
    changed: Mutex<KeyNames>,
    /// The streams seen so far. No keyspace event reports their groups' deliveries and
    /// acknowledgements.
    streams: Mutex<KeyNames>,
    /// The number of replies to PING. One PING is in flight at a time, and its reply follows all
    /// earlier events.
    pub(crate) pongs: AtomicU64,
}

impl KeyEventTracker {
    /// Subscribes to keyspace events. Adds a note if the server does not report whether they are
    /// enabled.
    pub(crate) fn subscribe(
        server: &Endpoint,
        shard: &Arc<SourceShard>,
        import_state: &Arc<ImportState>,
        notes: &mut Vec<String>,
    ) -> Outcome<Arc<Self>> {
        let mut connection = server.connect()?;
        let setting = connection.call(&["CONFIG", "GET", "notify-keyspace-events"])?;
        let channels = match items(&setting).get(1).and_then(text) {
            Some(classes) if classes.contains('A') && classes.contains('E') => "__keyevent@*",
            Some(classes) if classes.contains('A') && classes.contains('K') => "__keyspace@*",
            Some(classes) => {
                return Err(StepError::Failed(format!(
                    "{} does not publish keyspace events for all writes: notify-keyspace-events \
                     is {classes:?}; add the flags A and E to that setting to use --follow with \
                     --scan",
                    server.addr
                )));
            }
            None => {
                notes.push(format!(
                    "{} does not report its notify-keyspace-events setting; the import misses \
                     writes unless the setting includes the flags A and E",
                    server.addr
                ));
                "__key*@*"
            }
        };
        connection.demand(&["PSUBSCRIBE", channels])?;
        let (events, shard) = (Arc::new(Self::default()), Arc::clone(shard));
        let listening = Arc::clone(&events);
        import_state.spawn("events", move || {
            listening.listen(&mut connection, &shard).map_err(|halt| match halt {
                StepError::Broken(why) => {
                    StepError::Spoiled(format!("{why}; keyspace events are lost"))
                }
                other => other,
            })
        });
        Ok(events)
    }

    fn listen(&self, connection: &mut Connection, shard: &SourceShard) -> Outcome<()> {
        let (mut pinged_at, mut is_answered) = (Instant::now(), true);
        loop {
            while let Some(message) = connection.arrived()? {
                match items(&message) {
                    [_, _, Value::Bulk(channel), Value::Bulk(message)] => {
                        named(channel, message).map_or(Ok(()), |key| self.add(key, shard))?;
                    }
                    _ => {
                        is_answered = true;
                        self.pongs.fetch_add(1, SeqCst);
                    }
                }
            }
            if is_answered && pinged_at.elapsed() >= PING_EVERY {
                connection.send(&encoded(&["PING"]))?;
                (pinged_at, is_answered) = (Instant::now(), false);
            } else if pinged_at.elapsed() > SILENCE_MAX {
                return Err(connection.silent());
            }
            connection.fill(PING_EVERY)?;
        }
    }

    fn add(&self, key: (u64, &[u8]), shard: &SourceShard) -> Outcome<()> {
        let mut changed = locked(&self.changed);
        shard.receive(1);
        let why = || StepError::Spoiled("keys change faster than they can be copied".to_owned());
        changed.add(key).then_some(()).ok_or_else(why)
    }

    pub(crate) fn add_stream(&self, key: (u64, &[u8])) -> Outcome<()> {
        let why = || {
            StepError::Spoiled(
                "the source has too many streams for --scan with --follow".to_owned(),
            )
        };
        locked(&self.streams).add(key).then_some(()).ok_or_else(why)
    }

    /// Marks all streams seen so far as changed, so that they are copied again.
    pub(crate) fn change_streams(&self, shard: &SourceShard) {
        let mut changed = locked(&self.changed);
        changed.0.extend(std::mem::take(&mut *locked(&self.streams)).0);
        shard.receive(1);
    }

    /// The keys that have changed since the last call, and the number of events so far.
    pub(crate) fn take(&self, shard: &SourceShard) -> (DbKeySet, u64) {
        let mut changed = locked(&self.changed);
        (std::mem::take(&mut *changed).0, shard.received.load(SeqCst))
    }
}

/// The database and the key of an event.
fn named<'a>(channel: &'a [u8], message: &'a [u8]) -> Option<(u64, &'a [u8])> {
    let (kind, rest) = channel.split_at_checked("__keyspace@".len())?;
    let (db, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
    let (db, rest) = (str::from_utf8(db).ok()?.parse().ok()?, rest.strip_prefix(b"__:")?);
    match kind {
        b"__keyspace@" if message != b"keymiss" => Some((db, rest)),
        b"__keyevent@" if rest != b"keymiss" => Some((db, message)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_parsed_from_both_keyspace_and_keyevent_notifications() {
        assert_eq!(named(b"__keyspace@12__:a__:b", b"set"), Some((12, &b"a__:b"[..])));
        assert_eq!(named(b"__keyevent@0__:del", b"k"), Some((0, &b"k"[..])));
        assert_eq!(named(b"__keyevent@0__:keymiss", b"k"), None);
        assert_eq!(named(b"__keyboard@0__:x", b"k"), None);
    }
}
