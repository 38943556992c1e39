//! The reads that show whether the cluster has a value, and the replies that they must get.
//!
//! They are ordinary commands, a few for each piece. So a value of any size is compared in little
//! memory, and without the code that has written it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_rdb::{Field, Group, Id, Key, Kind, Piece};
use quorate_resp::Value;

use crate::redis::connection::{field, items};

/// One read.
pub(super) struct Probe {
    pub(super) words: Vec<Vec<u8>>,
    /// Takes from the reply what is compared.
    pub(super) shape: fn(Value) -> Value,
    pub(super) expected: Value,
    /// What differs if the reply does.
    pub(super) what: &'static str,
    /// How many of the last words name the items of the reply.
    pub(super) named: usize,
    /// The first deadline that would change the reply.
    pub(super) deadline_ms: Option<u64>,
}

/// What the pieces of a stream's group add up to.
#[derive(Default)]
struct GroupSummary {
    last: Id,
    pending: u64,
}

/// Makes the probes of one key.
pub(super) struct Probes<'a> {
    key: &'a Key,
    /// Fields with a deadline before this may be gone on either side.
    settled_ms: u64,
    length: u64,
    first_field_deadline_ms: Option<u64>,
    groups: BTreeMap<Vec<u8>, GroupSummary>,
    out: Vec<Probe>,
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

/// A HyperLogLog caches its count in its header whenever somebody asks for it.
fn string(reply: Value) -> Value {
    match &reply {
        Value::Bulk(bytes) if bytes.starts_with(b"HYLL") && bytes.len() >= 16 => {
            Value::Array(vec![Value::Bulk(bytes.slice(..8)), Value::Bulk(bytes.slice(16..))])
        }
        _ => reply,
    }
}

fn scores(reply: Value) -> Value {
    let score = |it: &Value| crate::redis::connection::text(it)?.parse().ok();
    let Value::Array(scores) = reply else { return reply };
    array(scores, |it| score(&it).map_or(it, Value::Double))
}

/// The first item of each item. How often an entry was delivered is left out: Redis does not tell
/// its replicas of every delivery.
fn ids(reply: Value) -> Value {
    let Value::Array(entries) = reply else { return reply };
    array(entries, |entry| items(&entry).first().cloned().unwrap_or(Value::Nil))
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

impl<'a> Probes<'a> {
    pub(super) fn new(key: &'a Key, settled_ms: u64) -> Self {
        let (groups, out) = Default::default();
        Self { key, settled_ms, length: 0, first_field_deadline_ms: None, groups, out }
    }

    fn add(
        &mut self,
        command: &[&str],
        more: Vec<Vec<u8>>,
        what: &'static str,
        expected: Value,
    ) -> &mut Probe {
        let command = command.iter().map(|word| word.as_bytes().to_vec());
        let words = command.chain([self.key.name.clone()]).chain(more).collect();
        let deadline_ms = self.key.deadline_ms;
        self.out.push_mut(Probe { words, shape: |it| it, expected, what, named: 0, deadline_ms })
    }

    /// The probes for the next piece.
    pub(super) fn of(&mut self, piece: Piece) -> Vec<Probe> {
        let (from, count) = (self.length, piece.elements());
        if !matches!(piece, Piece::Group(_)) {
            self.length += count as u64;
        }
        match piece {
            Piece::String(value) => {
                self.add(&["GET"], Vec::new(), "value", string(bulk(value))).shape = string;
            }
            Piece::List(elements) => {
                let range = vec![word(from), word(self.length.saturating_sub(1))];
                self.add(&["LRANGE"], range, "elements", array(elements, bulk));
            }
            Piece::Set(members) => {
                let all = array(0..count, |_| Value::Int(1));
                self.add(&["SMISMEMBER"], members, "member", all).named = count;
            }
            Piece::Zset(members) => {
                let (names, expected): (Vec<_>, Vec<_>) = members.into_iter().unzip();
                let probe = self.add(&["ZMSCORE"], names, "member", array(expected, Value::Double));
                (probe.shape, probe.named) = (scores, count);
            }
            Piece::Hash(fields) => self.fields(fields),
            Piece::Entries(entries) => {
                let ends = [entries.first(), entries.last()].into_iter().flatten();
                let range = ends.map(|entry| word(entry.id)).collect();
                let expected = array(entries, |entry| {
                    Value::Array(vec![bulk(word(entry.id)), array(entry.fields, bulk)])
                });
                self.add(&["XRANGE"], range, "entries", expected);
            }
            Piece::Counters(counters) => {
                self.add(&["XINFO", "STREAM"], Vec::new(), "last ID", bulk(word(counters.last)))
                    .shape = |reply| field(&reply, "last-generated-id").clone();
            }
            Piece::Group(group) => self.group(group),
            Piece::Producers(_) => {}
        }
        std::mem::take(&mut self.out)
    }

    fn fields(&mut self, mut fields: Vec<Field>) {
        let first = |fields: &[Field]| fields.iter().filter_map(|it| it.deadline_ms).min();
        self.first_field_deadline_ms = earlier(self.first_field_deadline_ms, first(&fields));
        fields.retain(|it| it.deadline_ms.is_none_or(|ms| ms > self.settled_ms));
        let (count, deadline_ms) = (fields.len(), earlier(self.key.deadline_ms, first(&fields)));
        if count == 0 {
            return;
        }
        let deadlines = array(&fields, |it| deadline(it.deadline_ms));
        let (names, values): (Vec<_>, Vec<_>) =
            fields.into_iter().map(|it| (it.name, it.value)).unzip();
        let listed = [word("FIELDS"), word(count)].into_iter().chain(names.clone()).collect();
        let probe = self.add(&["HMGET"], names, "field", array(values, bulk));
        (probe.named, probe.deadline_ms) = (count, deadline_ms);
        let probe = self.add(&["HPEXPIRETIME"], listed, "deadline of the field", deadlines);
        (probe.named, probe.deadline_ms) = (count, deadline_ms);
    }

    /// Consumers without pending entries are left out: Redis does not tell its replicas of all.
    fn group(&mut self, group: Group) {
        let mut known = self.groups.remove(&group.name).unwrap_or_default();
        known.last = group.last;
        for consumer in group.consumers {
            let pending: BTreeSet<_> = consumer.pending.iter().map(|it| it.id).collect();
            if let Some((first, last)) = pending.first().zip(pending.last()) {
                let (name, count) = (group.name.clone(), word(pending.len()));
                let more = vec![name, word(first), word(last), count, consumer.name.clone()];
                let expected = array(&pending, |id| bulk(word(id)));
                self.add(&["XPENDING"], more, "pending entries", expected).shape = ids;
            }
            known.pending += pending.len() as u64;
        }
        self.groups.insert(group.name, known);
    }

    /// The probes for the key as a whole, after its last piece.
    pub(super) fn finish(mut self) -> Vec<Probe> {
        let length = match self.key.kind {
            Kind::String => None,
            Kind::List => Some("LLEN"),
            Kind::Set => Some("SCARD"),
            Kind::Zset => Some("ZCARD"),
            Kind::Hash => Some("HLEN"),
            Kind::Stream => Some("XLEN"),
        };
        // A hash goes with its last field.
        let first_ms = earlier(self.key.deadline_ms, self.first_field_deadline_ms);
        if let Some(command) = length {
            let expected = Value::Int(self.length.cast_signed());
            self.add(&[command], Vec::new(), "length", expected).deadline_ms = first_ms;
        }
        let expected = deadline(self.key.deadline_ms);
        self.add(&["PEXPIRETIME"], Vec::new(), DEADLINE, expected).deadline_ms = first_ms;
        if self.key.kind == Kind::Stream {
            let groups = std::mem::take(&mut self.groups);
            let expected = array(&groups, |(name, GroupSummary { last, pending })| {
                let pending = Value::Int(pending.cast_signed());
                Value::Array(vec![bulk(name.clone()), bulk(word(last)), pending])
            });
            self.add(&["XINFO", "GROUPS"], Vec::new(), "groups", expected).shape =
                |reply| by_name(reply, &["name", "last-delivered-id", "pending"]);
        }
        self.out
    }
}

/// [`Probe::what`] of a key's deadline.
pub(super) const DEADLINE: &str = "deadline";
