//! Generates the read commands that verify an imported value, together with their expected replies.
//!
//! Each piece (a bounded chunk of a value) is checked by a few ordinary Redis commands. The
//! comparison therefore needs little memory for a value of any size, and is independent of the code
//! that wrote the value.

use std::collections::BTreeMap;

use quorate_client::redis::connection::{field, items};
use quorate_rdb::{
    EntryId, Field, Group, KeyMeta, Kind, PendingEntry, StreamMeta, ValuePiece, document,
};
use quorate_resp::Value;

use super::sketch;

/// A read command, and the reply that it should produce.
pub(crate) struct ReadCheck {
    pub(crate) words: Vec<Vec<u8>>,
    /// Extracts the part of the reply that is compared.
    pub(crate) shape: fn(Value) -> Value,
    pub(crate) expected: Value,
    pub(crate) rule: MatchRule,
    /// The name of the checked property, for the message about a difference.
    pub(crate) what: &'static str,
    /// The number of trailing arguments that name the items of the reply, such as set members.
    pub(crate) named: usize,
    /// The earliest expiry time that would change the reply.
    pub(crate) deadline_ms: Option<u64>,
}

/// How a reply is compared with the expected value.
#[derive(Clone, Copy)]
pub(crate) enum MatchRule {
    Equal,
    /// The reply is an expiry time, which some sources report only approximately.
    Deadline,
    /// The reply lists the expiry times of hash fields, which may have expired.
    EqualOrGone,
    /// The reply is a length, which expired fields may have reduced to this minimum.
    DownTo(u64),
    /// The reply lists the milliseconds elapsed since each of the expected times.
    Since,
}

/// The state of a consumer group, accumulated over the pieces of its stream.
#[derive(Default)]
struct GroupSummary {
    last: EntryId,
    read: Option<u64>,
    /// How many pending entries each consumer has.
    consumers: BTreeMap<Vec<u8>, u64>,
}

/// Builds the read commands that verify one key, with their expected replies.
pub(crate) struct CheckBuilder<'a> {
    key: &'a KeyMeta,
    /// Hash fields that expire before this time may be missing from the source or the cluster.
    settled_ms: u64,
    length: u64,
    /// The number of fields that may have expired, and the earliest expiry time of the other
    /// fields.
    expired: u64,
    first_field_deadline_ms: Option<u64>,
    /// When the last field expires, which deletes the hash, or `u64::MAX` if it never does.
    last_field_deadline_ms: Option<u64>,
    groups: BTreeMap<Vec<u8>, GroupSummary>,
    out: Vec<ReadCheck>,
}

fn bulk(bytes: impl Into<Vec<u8>>) -> Value {
    Value::Bulk(bytes.into().into())
}

fn array<T>(items: impl IntoIterator<Item = T>, value: impl FnMut(T) -> Value) -> Value {
    Value::Array(items.into_iter().map(value).collect())
}

fn word(it: impl std::fmt::Display) -> Vec<u8> {
    it.to_string().into_bytes()
}

fn deadline(ms: Option<u64>) -> Value {
    Value::Int(ms.map_or(-1, u64::cast_signed))
}

fn earlier(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

fn int(number: u64) -> Value {
    Value::Int(number.cast_signed())
}

fn string(reply: Value) -> Value {
    let registers = if let Value::Bulk(bytes) = &reply { sketch::registers(bytes) } else { None };
    registers.map_or(reply, |registers| Value::Array(vec![bulk(registers)]))
}

/// Sorts the members of all objects in JSON text. Deleting a member reorders the other members in
/// Redis, but not in Quorate. Text that is too deep for the parser is compared unchanged.
fn sorted_members(reply: Value) -> Value {
    let Value::Bulk(text) = &reply else { return reply };
    let Ok(mut json) = serde_json::from_slice::<serde_json::Value>(text) else { return reply };
    json.sort_all_objects();
    bulk(json.to_string())
}

fn counters(reply: Value) -> Value {
    let names = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
    if items(&reply).is_empty() { reply } else { array(names, |it| field(&reply, it).clone()) }
}

fn scores(reply: Value) -> Value {
    let score = |it: &Value| quorate_client::redis::connection::text(it)?.parse().ok();
    let Value::Array(scores) = reply else { return reply };
    array(scores, |it| score(&it).map_or(it, Value::Double))
}

/// Keeps only the columns at the indexes `places` in each row of `reply`.
fn columns(reply: Value, places: &[usize]) -> Value {
    let Value::Array(rows) = reply else { return reply };
    array(rows, |row| array(places, |at| items(&row).get(*at).cloned().unwrap_or(Value::Nil)))
}

/// Normalizes a reply of XINFO CONSUMERS. The consumer with the empty name holds the entries that
/// XNACK has released. Quorate keeps that consumer when it has no entries, so it is ignored then.
fn consumers(reply: Value) -> Value {
    let mut all = by_name(reply, &["name", "pending"]);
    if let Value::Array(all) = &mut all {
        all.retain(|one| items(one) != [bulk(""), int(0)]);
    }
    all
}

/// The `fields` of each item of a reply of XINFO, in the order of their names.
fn by_name(reply: Value, fields: &[&str]) -> Value {
    let Value::Array(all) = reply else { return reply };
    let row = |one: &Value| match field(one, "name") {
        Value::Bulk(name) => Some((name.clone(), array(fields, |it| field(one, it).clone()))),
        _ => None,
    };
    Value::Array(all.iter().filter_map(row).collect::<BTreeMap<_, _>>().into_values().collect())
}

impl<'a> CheckBuilder<'a> {
    pub(crate) fn new(key: &'a KeyMeta, settled_ms: u64) -> Self {
        let (groups, out) = Default::default();
        let (length, expired, first_field_deadline_ms, last_field_deadline_ms) = Default::default();
        Self {
            key,
            settled_ms,
            length,
            expired,
            first_field_deadline_ms,
            last_field_deadline_ms,
            groups,
            out,
        }
    }

    fn add(
        &mut self,
        command: &[&str],
        more: Vec<Vec<u8>>,
        what: &'static str,
        expected: Value,
    ) -> &mut ReadCheck {
        let command = command.iter().map(|word| word.as_bytes().to_vec());
        let words = command.chain([self.key.name.clone()]).chain(more).collect();
        let (rule, deadline_ms) = (MatchRule::Equal, self.key.deadline_ms);
        self.out.push_mut(ReadCheck {
            words,
            shape: |it| it,
            expected,
            rule,
            what,
            named: 0,
            deadline_ms,
        })
    }

    /// Adds a TYPE check, which distinguishes a missing key from a key with a different value. The
    /// check applies even if the key may have expired.
    pub(crate) fn add_type(&mut self) {
        let kind = Value::Simple(self.key.kind.name().to_owned());
        self.add(&["TYPE"], Vec::new(), "type", kind).deadline_ms = None;
    }

    /// Returns the reads that verify `piece`, which is the next chunk of the key's value.
    pub(crate) fn of(&mut self, piece: ValuePiece) -> Vec<ReadCheck> {
        let (from, count) = (self.length, piece.elements());
        if !matches!(piece, ValuePiece::Group(_)) {
            self.length += count as u64;
        }
        match piece {
            ValuePiece::String(value) => {
                self.add(&["GET"], Vec::new(), "value", string(bulk(value))).shape = string;
            }
            ValuePiece::Json(json) => {
                let expected = sorted_members(bulk(document::text(&json)));
                self.add(&["JSON.GET"], Vec::new(), "document", expected).shape = sorted_members;
            }
            ValuePiece::List(elements) => {
                let range = vec![word(from), word(self.length.saturating_sub(1))];
                self.add(&["LRANGE"], range, "elements", array(elements, bulk));
            }
            ValuePiece::Set(members) => {
                let all = array(0..count, |_| Value::Int(1));
                self.add(&["SMISMEMBER"], members, "member", all).named = count;
            }
            ValuePiece::Zset(members) => {
                let (names, expected): (Vec<_>, Vec<_>) = members.into_iter().unzip();
                let probe = self.add(&["ZMSCORE"], names, "member", array(expected, Value::Double));
                (probe.shape, probe.named) = (scores, count);
            }
            ValuePiece::Hash(fields) => self.fields(fields),
            ValuePiece::Entries(entries) => {
                let ends = [entries.first(), entries.last()].into_iter().flatten();
                let range = ends.map(|entry| word(entry.id)).collect();
                let expected = array(entries, |entry| {
                    Value::Array(vec![bulk(word(entry.id)), array(entry.fields, bulk)])
                });
                self.add(&["XRANGE"], range, "entries", expected);
            }
            ValuePiece::Counters(StreamMeta { last, deleted, added }) => {
                let expected =
                    Value::Array(vec![bulk(word(last)), bulk(word(deleted)), int(added)]);
                let what = "last ID, highest deleted ID or count of added entries";
                self.add(&["XINFO", "STREAM"], Vec::new(), what, expected).shape = counters;
            }
            ValuePiece::Group(group) => self.group(group),
            ValuePiece::Producers(_) => {}
        }
        std::mem::take(&mut self.out)
    }

    fn fields(&mut self, fields: Vec<Field>) {
        let last = fields.iter().map(|it| it.deadline_ms.unwrap_or(u64::MAX)).max();
        self.last_field_deadline_ms = self.last_field_deadline_ms.max(last);
        let is_settled = |it: &Field| it.deadline_ms.is_some_and(|ms| ms <= self.settled_ms);
        let (expired, fields): (Vec<_>, Vec<_>) = fields.into_iter().partition(is_settled);
        self.expired += expired.len() as u64;
        if !expired.is_empty() {
            self.field_deadlines(&expired).rule = MatchRule::EqualOrGone;
        }
        if fields.is_empty() {
            return;
        }
        let first = fields.iter().filter_map(|it| it.deadline_ms).min();
        self.first_field_deadline_ms = earlier(self.first_field_deadline_ms, first);
        let (count, deadline_ms) = (fields.len(), earlier(self.key.deadline_ms, first));
        let names = fields.iter().map(|it| it.name.clone()).collect();
        let probe = self.add(&["HMGET"], names, "field", array(&fields, |it| bulk(&*it.value)));
        (probe.named, probe.deadline_ms) = (count, deadline_ms);
        self.field_deadlines(&fields).deadline_ms = deadline_ms;
    }

    fn field_deadlines(&mut self, fields: &[Field]) -> &mut ReadCheck {
        let names = fields.iter().map(|it| it.name.clone());
        let listed = [word("FIELDS"), word(fields.len())].into_iter().chain(names).collect();
        let expected = array(fields, |it| deadline(it.deadline_ms));
        let probe = self.add(&["HPEXPIRETIME"], listed, "deadline of the field", expected);
        probe.named = fields.len();
        probe
    }

    /// Adds the reads that verify a consumer group. Ignores when a consumer was last seen, because
    /// every poll changes that time.
    fn group(&mut self, group: Group) {
        let mut known = self.groups.remove(&group.name).unwrap_or_default();
        (known.last, known.read) = (group.last, group.read);
        for mut consumer in group.consumers {
            consumer.pending.sort_unstable_by_key(|it| it.id);
            self.pending([&group.name, &consumer.name], &consumer.pending);
            *known.consumers.entry(consumer.name).or_default() += consumer.pending.len() as u64;
        }
        self.groups.insert(group.name, known);
    }

    /// Adds the reads that verify one consumer's pending entries. For each entry, XPENDING returns
    /// the ID, the consumer, the idle time and the delivery count.
    fn pending(&mut self, [group, consumer]: [&[u8]; 2], all: &[PendingEntry]) {
        let Some((first, last)) = all.first().zip(all.last()) else { return };
        let more =
            vec![group.into(), word(first.id), word(last.id), word(all.len()), consumer.into()];
        let expected = array(all, |it| {
            Value::Array(vec![bulk(word(it.id)), int(it.count.min(i64::MAX.unsigned_abs()))])
        });
        let what = "pending entries, or in how often they were delivered";
        self.add(&["XPENDING"], more.clone(), what, expected).shape = |it| columns(it, &[0, 3]);
        let times = array(all, |it| int(it.delivered_ms));
        let probe = self.add(&["XPENDING"], more, "idle times of pending entries", times);
        (probe.shape, probe.rule) = (|it| columns(it, &[2]), MatchRule::Since);
    }

    /// Returns the reads that verify the key as a whole, such as its length. Call this after the
    /// last chunk of the value.
    pub(crate) fn finish(mut self) -> Vec<ReadCheck> {
        let length = match self.key.kind {
            Kind::String | Kind::Json => None,
            Kind::List => Some("LLEN"),
            Kind::Set => Some("SCARD"),
            Kind::Zset => Some("ZCARD"),
            Kind::Hash => Some("HLEN"),
            Kind::Stream => Some("XLEN"),
        };
        if let Some(command) = length {
            let first_ms = earlier(self.key.deadline_ms, self.first_field_deadline_ms);
            let rule = MatchRule::DownTo(self.length - self.expired);
            let probe = self.add(&[command], Vec::new(), "length", int(self.length));
            (probe.rule, probe.deadline_ms) = (rule, first_ms);
        }
        let end_ms = earlier(self.key.deadline_ms, self.last_field_deadline_ms);
        let probe =
            self.add(&["PEXPIRETIME"], Vec::new(), "deadline", deadline(self.key.deadline_ms));
        (probe.rule, probe.deadline_ms) = (MatchRule::Deadline, end_ms);
        if self.key.kind == Kind::Stream {
            self.all_groups();
        }
        self.out
    }

    /// Adds the reads that verify the list of consumer groups. The lag needs no check, because it
    /// follows from the groups' other values and the stream's counters.
    fn all_groups(&mut self) {
        let groups = std::mem::take(&mut self.groups);
        let expected = array(&groups, |(name, GroupSummary { last, read, consumers })| {
            let (read, pending) = (read.map_or(Value::Nil, int), int(consumers.values().sum()));
            Value::Array(vec![bulk(name.clone()), bulk(word(last)), read, pending])
        });
        self.add(&["XINFO", "GROUPS"], Vec::new(), "groups", expected).shape =
            |reply| by_name(reply, &["name", "last-delivered-id", "entries-read", "pending"]);
        for (name, group) in groups {
            let all = group.consumers.into_iter().filter(|it| !it.0.is_empty() || it.1 > 0);
            let expected =
                array(all, |(name, pending)| Value::Array(vec![bulk(name), int(pending)]));
            self.add(&["XINFO", "CONSUMERS"], vec![name], "consumers", expected).shape = consumers;
        }
    }
}
