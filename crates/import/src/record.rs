//! Defines the progress record that an import stores in the cluster with each transaction, so that
//! another process can resume the import.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::mapping::Mapping;

/// The progress of the copy of one source shard. Anything written beyond this position is part of a
/// single key. A resumed import replaces that key when it writes the key's first chunk again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Position {
    #[default]
    Start,
    /// The first `items` items of the snapshot taken at the offset `base` have been copied.
    Snapshot { base: u64, items: u64 },
    /// The commands before `offset` have been applied, and `db` is selected at that offset.
    Commands { offset: u64, db: u64 },
    /// Like `Commands`, but the import has stopped replaying commands. The cluster's keys may be
    /// newer than `offset`, so the import must use later commands only to learn which keys to copy
    /// again.
    Changes { offset: u64, db: u64 },
    /// The cut-over was recopying keys, one of which may be partially written. The import can't
    /// resume from this position.
    Again,
    /// The keys before this SCAN cursor in `db` have been copied.
    Scan { db: u64, cursor: u64 },
    /// All keys have been copied, and so have the keys named by the first `count` keyspace events.
    Events { count: u64 },
}

impl Position {
    /// Returns the replication offset or the event count up to which the source shard's changes are
    /// applied, or `None` while its keys are still being copied.
    pub(crate) fn reached(self) -> Option<u64> {
        match self {
            Self::Commands { offset, .. } | Self::Changes { offset, .. } => Some(offset),
            Self::Events { count } => Some(count),
            Self::Start | Self::Snapshot { .. } | Self::Again | Self::Scan { .. } => None,
        }
    }

    /// Returns the same position for an import that no longer replays commands.
    pub(crate) fn without_replay(self) -> Self {
        match self {
            Self::Commands { offset, db } => Self::Changes { offset, db },
            other => other,
        }
    }

    /// Returns the position from which to restart if this position has been reached for only some
    /// of the cluster's keys (only some of the import's routes).
    pub(crate) fn beginning(self) -> Self {
        match self {
            Self::Snapshot { base, .. }
            | Self::Commands { offset: base, .. }
            | Self::Changes { offset: base, .. } => Self::Snapshot { base, items: 0 },
            Self::Again => Self::Again,
            Self::Start | Self::Scan { .. } | Self::Events { .. } => Self::Start,
        }
    }

    fn parts(self) -> (&'static str, u64, u64) {
        match self {
            Self::Start => ("start", 0, 0),
            Self::Snapshot { base, items } => ("snapshot", base, items),
            Self::Commands { offset, db } => ("commands", offset, db),
            Self::Changes { offset, db } => ("changes", offset, db),
            Self::Again => ("again", 0, 0),
            Self::Scan { db, cursor } => ("scan", db, cursor),
            Self::Events { count } => ("events", count, 0),
        }
    }

    fn of_parts(name: &str, first: u64, second: u64) -> Option<Self> {
        Some(match name {
            "start" => Self::Start,
            "snapshot" => Self::Snapshot { base: first, items: second },
            "commands" => Self::Commands { offset: first, db: second },
            "changes" => Self::Changes { offset: first, db: second },
            "again" => Self::Again,
            "scan" => Self::Scan { db: first, cursor: second },
            "events" => Self::Events { count: first },
            _ => return None,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProgressRecord {
    /// The import's random run ID, which also names its spool directory.
    pub(crate) run: u64,
    /// Identifies the source and the options. Only an import with the same value can resume.
    pub(crate) source: String,
    /// The import's destination in the cluster.
    pub(crate) mapping: Mapping,
    /// True if the import merges with keys that the cluster already had (`--merge`).
    pub(crate) merges: bool,
    /// The number of shards when the import began, if the cluster had namespaces; otherwise 0.
    pub(crate) layout: u64,
    /// The reason why the import can't be resumed, if any.
    pub(crate) spoiled: Option<String>,
    /// The [`super::board::SourceShard::id`] and position of each source shard, by the shard's
    /// name.
    pub(crate) shards: BTreeMap<String, (String, Position)>,
}

impl ProgressRecord {
    pub(crate) fn position(&self, shard: &str) -> (&str, Position) {
        self.shards.get(shard).map_or(("", Position::Start), |(id, position)| (id, *position))
    }

    pub(crate) fn encode(&self) -> String {
        let shards = self.shards.iter().map(|(name, (id, position))| {
            let (stage, first, second) = position.parts();
            json!([name, id, stage, first, second])
        });
        let Self { run, source, mapping, merges, layout, spoiled, .. } = self;
        let shards: Vec<_> = shards.collect();
        let record = json!({
            "run": run,
            "source": source,
            // Version 0.3.0 ignores the mapping. Report a partial mapping as a merge, or that
            // version's --restart would flush all keys.
            "merges": *merges || !mapping.is_whole(),
            "mapping": { "of": mapping.encode(), "merges": merges },
            "layout": layout,
            "spoiled": spoiled,
            "shards": shards,
        });
        record.to_string()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let record: Value = serde_json::from_slice(bytes).ok()?;
        let shard = |shard: &Value| {
            let [name, id, stage, first, second] = shard.as_array()?.as_slice() else {
                return None;
            };
            let position = Position::of_parts(stage.as_str()?, first.as_u64()?, second.as_u64()?)?;
            Some((name.as_str()?.to_owned(), (id.as_str()?.to_owned(), position)))
        };
        let (mapping, merges) = match record.get("mapping") {
            Some(mapping) => (Mapping::decode(mapping.get("of")?)?, mapping.get("merges")?),
            None => (Mapping::default(), record.get("merges")?),
        };
        Some(Self {
            run: record.get("run")?.as_u64()?,
            source: record.get("source")?.as_str()?.to_owned(),
            mapping,
            merges: merges.as_bool()?,
            layout: record.get("layout").map_or(Some(0), Value::as_u64)?,
            spoiled: record.get("spoiled")?.as_str().map(str::to_owned),
            shards: record.get("shards")?.as_array()?.iter().map(shard).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_progress_record_round_trips_with_every_kind_of_position() {
        let positions = [
            Position::Start,
            Position::Snapshot { base: 1, items: 2 },
            Position::Commands { offset: 3, db: 4 },
            Position::Changes { offset: 8, db: 9 },
            Position::Again,
            Position::Scan { db: 5, cursor: u64::MAX },
            Position::Events { count: 7 },
        ];
        let shards = positions.map(|position| (format!("{position:?}"), ("id".into(), position)));
        let (source, spoiled) = ("a \"file\"".to_owned(), Some("why".to_owned()));
        let (databases, matches) = ([(20, 3)].into(), vec!["a*".to_owned()]);
        let mapping = Mapping { databases, matches, prefix: "p:".to_owned() };
        let record = ProgressRecord {
            run: 9,
            source,
            mapping,
            merges: false,
            layout: 3,
            spoiled,
            shards: shards.into(),
        };
        assert_eq!(ProgressRecord::decode(record.encode().as_bytes()).as_ref(), Some(&record));
        assert!(record.encode().contains(r#""merges":true"#));
        let released = br#"{"run":9,"source":"","merges":true,"spoiled":null,"shards":[]}"#;
        assert_eq!(
            ProgressRecord::decode(released),
            Some(ProgressRecord { run: 9, merges: true, ..ProgressRecord::default() })
        );
        assert_eq!(ProgressRecord::decode(b"somebody else's"), None);
    }
}
