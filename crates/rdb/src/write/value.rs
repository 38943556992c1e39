//! Encodes a value in two passes over its pieces. The first pass counts the elements, because the
//! RDB format stores each count before the elements.

use super::listpack::Listpack;
use super::stream::{self, GroupPart, put_id};
use super::{Target, put_number, put_string};
use crate::document;
use crate::format::{UNKNOWN, form, module};
use crate::piece::{Entry, EntryId, Field, Group, Kind, ValuePiece};

/// Redis keeps the deadline of a field in 48 bits, and refuses a file with a later one.
const REDIS_FIELD_MS_MAX: u64 = (1 << 48) - 1;

/// The counts and properties of a value that must be known before its first piece is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueSummary {
    kind: Option<Kind>,
    /// The number of elements or, for a stream, entries.
    elements: u64,
    /// The earliest and the latest deadline of a field.
    earliest_ms: Option<u64>,
    latest_ms: Option<u64>,
    nodes: u64,
    first: Option<EntryId>,
    groups: u64,
    last_group: Option<Vec<u8>>,
    is_disputed: bool,
}

impl ValueSummary {
    /// Returns the summary of a value with `elements` elements that is not a stream and has no
    /// field with a TTL.
    #[must_use]
    pub fn plain(kind: Kind, elements: u64) -> Self {
        Self { kind: Some(kind), elements, ..Self::default() }
    }

    /// Counts the next piece.
    pub fn add(&mut self, piece: &ValuePiece) {
        self.kind = Some(piece.kind());
        match piece {
            ValuePiece::Hash(fields) => {
                let deadlines = fields.iter().filter_map(|field| field.deadline_ms);
                self.latest_ms = deadlines.clone().chain(self.latest_ms).max();
                self.earliest_ms = deadlines.chain(self.earliest_ms).min();
            }
            ValuePiece::Entries(entries) => {
                self.nodes += stream::nodes(entries).count() as u64;
                self.first = self.first.or(entries.first().map(|entry| entry.id));
                self.is_disputed |= entries.iter().any(Entry::has_disputed_length);
            }
            ValuePiece::Group(group) => {
                if self.last_group.as_ref() != Some(&group.name) {
                    self.groups += 1;
                    self.last_group = Some(group.name.clone());
                }
                return;
            }
            _ => {}
        }
        self.elements += piece.elements() as u64;
    }

    /// Counts the next part of a group.
    pub fn add_group_part(&mut self, part: &GroupPart) {
        self.groups += u64::from(matches!(part, GroupPart::Head(..)));
    }

    /// True if no piece has been counted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kind.is_none()
    }

    /// Describes the feature of the value that `target` can't load, if there is one.
    pub(super) fn lacks_form(&self, target: Target) -> Option<&'static str> {
        match target {
            Target::Any | Target::Redis7 if self.earliest_ms.is_some() => {
                Some("fields with a TTL, which Redis 7.0 and 7.2 do not support")
            }
            Target::Redis if self.latest_ms > Some(REDIS_FIELD_MS_MAX) => Some(
                "a field that expires after the year 10889, which only Valkey allows (HPERSIST \
                 removes its TTL)",
            ),
            Target::Any if self.is_disputed => Some(
                "a stream entry of a length whose encoding changed incompatibly in Redis 8.8 and \
                 Valkey 9.1",
            ),
            _ => None,
        }
    }
}

/// Writes the pieces that a [`ValueSummary`] has counted.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) value_summary: ValueSummary,
    target: Target,
    /// The group being collected. It is buffered because its pending entries precede its consumers.
    group: Option<Group>,
}

impl Encoder {
    pub(super) fn new(value_summary: ValueSummary, target: Target) -> Self {
        Self { value_summary, target, group: None }
    }

    pub(super) fn form(&self) -> u8 {
        match (self.value_summary.kind.unwrap_or(Kind::String), self.target) {
            (Kind::String, _) => form::STRING,
            (Kind::List, _) => form::LIST,
            (Kind::Set, _) => form::SET,
            (Kind::Zset, _) => form::ZSET,
            (Kind::Hash, _) if self.value_summary.earliest_ms.is_none() => form::HASH,
            (Kind::Hash, Target::Valkey) => form::VALKEY_HASH_WITH_DEADLINES,
            (Kind::Hash, _) => form::HASH_WITH_DEADLINES,
            (Kind::Stream, Target::Any | Target::Redis7) => form::STREAM_2,
            (Kind::Stream, _) => form::STREAM_3,
            (Kind::Json, _) => form::MODULE,
        }
    }

    pub(super) fn begin(&self, out: &mut Vec<u8>) {
        match self.form() {
            form::STRING => {}
            form::MODULE => put_number(out, module::JSON_TEXT),
            form::STREAM_2 | form::STREAM_3 => put_number(out, self.value_summary.nodes),
            form::HASH_WITH_DEADLINES => {
                out.extend(self.value_summary.earliest_ms.unwrap_or_default().to_le_bytes());
                put_number(out, self.value_summary.elements);
            }
            _ => put_number(out, self.value_summary.elements),
        }
    }

    pub(super) fn piece(&mut self, piece: &ValuePiece, out: &mut Vec<u8>) {
        match piece {
            ValuePiece::String(value) => put_string(out, value),
            ValuePiece::List(all) | ValuePiece::Set(all) => {
                all.iter().for_each(|it| put_string(out, it));
            }
            ValuePiece::Zset(members) => members.iter().for_each(|(member, score)| {
                put_string(out, member);
                out.extend(score.to_le_bytes());
            }),
            ValuePiece::Hash(fields) => fields.iter().for_each(|field| self.field(field, out)),
            ValuePiece::Entries(entries) => stream::nodes(entries).for_each(|node| {
                let mut pack = Listpack::default();
                pack.pads = self.target == Target::Redis7;
                stream::put_node(out, node, pack);
            }),
            ValuePiece::Counters(counters) => {
                put_number(out, self.value_summary.elements);
                put_id(out, counters.last);
                put_id(out, self.value_summary.first.unwrap_or_default());
                put_id(out, counters.deleted);
                put_number(out, counters.added);
                put_number(out, self.value_summary.groups);
            }
            ValuePiece::Group(piece) => {
                if let Some(group) = self.group.as_mut().filter(|it| it.name == piece.name) {
                    return stream::merge(group, piece);
                }
                self.end(out);
                self.group = Some(piece.clone());
            }
            ValuePiece::Json(json) => {
                put_number(out, module::STRING);
                put_string(out, &document::text(json));
                put_number(out, module::END);
            }
            ValuePiece::Producers(_) => {}
        }
    }

    pub(super) fn end(&mut self, out: &mut Vec<u8>) {
        if let Some(group) = self.group.take() {
            stream::put_group(out, group, self.form());
        }
    }

    fn field(&self, field: &Field, out: &mut Vec<u8>) {
        let form = self.form();
        if form == form::HASH_WITH_DEADLINES {
            let both = field.deadline_ms.zip(self.value_summary.earliest_ms);
            put_number(out, both.map_or(0, |(ms, earliest)| ms.saturating_sub(earliest) + 1));
        }
        put_string(out, &field.name);
        put_string(out, &field.value);
        if form == form::VALKEY_HASH_WITH_DEADLINES {
            out.extend(field.deadline_ms.unwrap_or(UNKNOWN).to_le_bytes());
        }
    }
}
