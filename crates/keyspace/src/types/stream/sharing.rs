//! Modifies a consumer group during a write command. The handler opens the group by name, changes
//! it, and closes it, which writes the records of the group and of the affected consumers once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_api::Reply;
use quorate_engine::EngineError;

use super::editing::StreamEditor;
use super::group::{Consumer, Group, Groups, PendingEntry};
use super::id::StreamId;
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::codec::Decoder;
use crate::layout::space::damaged;
use crate::store::changes::KeyChange;
use crate::store::event::KeyspaceEvent;

/// The number of the first group.
const FIRST_NUMBER: u32 = 1;

pub(super) struct GroupEditor<'a> {
    pub(super) object: u64,
    /// The stream's key, for reporting changes; `None` for a new group, whose creator reports it.
    key: Option<&'a [u8]>,
    name: &'a [u8],
    pub(super) group: Group,
    /// The consumer that was read first. Most commands read no other consumer, and so avoid the map
    /// `others`.
    first: Option<Consumer>,
    /// The other consumers that were read, by number.
    others: BTreeMap<u32, Consumer>,
}

impl<'a> GroupEditor<'a> {
    /// The group called `name` of the stream at `key`, whose records are those of `object`.
    pub(super) fn open(
        on: &WriteContext<'_>,
        (key, object): (&'a [u8], u64),
        name: &'a [u8],
    ) -> Result<Option<Self>, EngineError> {
        let found = Groups { reader: on.store.engine(), object }.find(name)?;
        let key = Some(key);
        Ok(found.map(|group| Self {
            object,
            key,
            name,
            group,
            first: None,
            others: BTreeMap::new(),
        }))
    }

    /// A new group.
    pub(super) fn create(
        on: &mut WriteContext<'_>,
        object: u64,
        name: &'a [u8],
        last: StreamId,
        read: Option<u64>,
    ) -> Result<Self, EarlyExit> {
        let number = next_number(on, object)?;
        let group = Group { number, last, read, pending: 0, consumers: 0 };
        Ok(Self { object, key: None, name, group, first: None, others: BTreeMap::new() })
    }

    /// A reader for the stream's groups.
    pub(super) fn groups<'r>(&self, on: &'r WriteContext<'_>) -> Groups<'r> {
        Groups { reader: on.store.engine(), object: self.object }
    }

    /// The consumer called `name`, if there is one.
    pub(super) fn find(
        &mut self,
        on: &WriteContext<'_>,
        name: &[u8],
    ) -> Result<Option<&mut Consumer>, EngineError> {
        match self.groups(on).number_of(self.group.number, name)? {
            Some(number) => self.consumer(on, number).map(Some),
            None => Ok(None),
        }
    }

    /// The number of the consumer called `name`, which is created if necessary. Notes that it was
    /// seen now.
    pub(super) fn see(&mut self, on: &mut WriteContext<'_>, name: &[u8]) -> Result<u32, EarlyExit> {
        let now_ms = on.now().wall_ms();
        if let Some(consumer) = self.find(on, name)? {
            consumer.seen_ms = now_ms;
            return Ok(consumer.number);
        }
        let number = next_number(on, self.object)?;
        let key = Groups::name_key(self.object, self.group.number, name);
        on.store.put_copy(key.as_slice(), &number.to_be_bytes())?;
        self.group.consumers += 1;
        if let Some(key) = self.key {
            on.store.notify(on.db, key, KeyspaceEvent::stream("xgroup-createconsumer"));
        }
        let name = name.to_vec();
        let consumer = Consumer { number, seen_ms: now_ms, active_ms: None, pending: 0, name };
        self.others.insert(number, consumer);
        Ok(number)
    }

    /// As [`GroupEditor::see`], but emits no keyspace event for a new consumer.
    pub(super) fn see_quietly(
        &mut self,
        on: &mut WriteContext<'_>,
        name: &[u8],
    ) -> Result<u32, EarlyExit> {
        let key = self.key.take();
        let number = self.see(on, name);
        self.key = key;
        number
    }

    /// The consumer with this number, which must exist.
    pub(super) fn consumer(
        &mut self,
        on: &WriteContext<'_>,
        number: u32,
    ) -> Result<&mut Consumer, EngineError> {
        let groups = self.groups(on);
        if self.first.is_none() && self.others.is_empty() {
            self.first = Some(groups.consumer(number)?);
        }
        if let Some(first) = self.first.as_mut().filter(|first| first.number == number) {
            return Ok(first);
        }
        Ok(match self.others.entry(number) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(groups.consumer(number)?),
        })
    }

    /// The pending entry with this ID.
    pub(super) fn pending(
        &self,
        on: &WriteContext<'_>,
        id: StreamId,
    ) -> Result<Option<PendingEntry>, EngineError> {
        self.groups(on).pending(self.group.number, id)
    }

    /// Records `id` as pending with the state `new`. `old` is its previous state, if it was
    /// pending.
    pub(super) fn give(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
        old: Option<PendingEntry>,
        new: PendingEntry,
    ) -> Result<(), EngineError> {
        let key = Groups::pending_key(self.object, self.group.number, id);
        on.store.put_with(key.as_slice(), |out| new.encode(out))?;
        let before = old.map(|old| old.consumer);
        if before == Some(new.consumer) {
            return Ok(());
        }
        match before {
            Some(before) => self.take_from(on, id, before)?,
            None => self.group.pending += 1,
        }
        let key = Groups::of_consumer_key(self.object, new.consumer, id);
        on.store.put_copy(key.as_slice(), b"")?;
        self.consumer(on, new.consumer)?.pending += 1;
        Ok(())
    }

    fn take_from(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
        consumer: u32,
    ) -> Result<(), EngineError> {
        on.store.delete(Groups::of_consumer_key(self.object, consumer, id).as_slice())?;
        self.consumer(on, consumer)?.pending -= 1;
        Ok(())
    }

    /// Removes `id`, which was `pending`, from the pending entries.
    pub(super) fn forget(
        &mut self,
        on: &mut WriteContext<'_>,
        id: StreamId,
        pending: PendingEntry,
    ) -> Result<(), EngineError> {
        let key = Groups::pending_key(self.object, self.group.number, id);
        on.store.delete(key.as_slice())?;
        self.group.pending -= 1;
        self.take_from(on, id, pending.consumer)
    }

    /// Removes `ids` from the pending entries, and closes the group; returns for each ID whether it
    /// was pending.
    pub(super) fn acknowledge(
        mut self,
        on: &mut WriteContext<'_>,
        ids: &[StreamId],
    ) -> Result<Vec<bool>, EngineError> {
        let mut were_pending = Vec::with_capacity(ids.len());
        for &id in ids {
            let pending = self.pending(on, id)?;
            pending.map_or(Ok(()), |pending| self.forget(on, id, pending))?;
            were_pending.push(pending.is_some());
        }
        if were_pending.contains(&true) {
            self.close(on)?;
        }
        Ok(were_pending)
    }

    /// Removes a consumer without pending entries.
    pub(super) fn remove(
        &mut self,
        on: &mut WriteContext<'_>,
        consumer: &Consumer,
    ) -> Result<(), EngineError> {
        let name = Groups::name_key(self.object, self.group.number, &consumer.name);
        on.store.delete(name.as_slice())?;
        on.store.delete(Groups::consumer_key(self.object, consumer.number).as_slice())?;
        self.first.take_if(|first| first.number == consumer.number);
        self.others.remove(&consumer.number);
        self.group.consumers -= 1;
        Ok(())
    }

    /// Removes the group. Housekeeping removes its pending entries later.
    pub(super) fn destroy(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        let consumers = self.groups(on).consumers(self.group.number)?;
        for consumer in &consumers {
            on.store.delete(Groups::consumer_key(self.object, consumer.number).as_slice())?;
        }
        for part in Groups::leftovers(self.group.number, &consumers) {
            on.store.abandon_part(self.object, &part)?;
        }
        on.store.delete(Groups::key(self.object, self.name).as_slice())
    }

    /// Writes the records of the group, and of the consumers that were read.
    pub(super) fn close(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        if let Some(key) = self.key {
            on.store.changes.key(on.db, key, KeyChange::Groups);
        }
        // Write the consumers in the order of their numbers, because the digest depends on the
        // order of writes.
        let split = self.first.as_ref().map_or(0, |first| first.number);
        let [lower, higher] = [self.others.range(..split), self.others.range(split..)]
            .map(|some| some.map(|(_, consumer)| consumer));
        for consumer in lower.chain(&self.first).chain(higher) {
            let key = Groups::consumer_key(self.object, consumer.number);
            on.store.put_with(key.as_slice(), |out| consumer.encode(out))?;
        }
        on.store
            .put_with(Groups::key(self.object, self.name).as_slice(), |out| self.group.encode(out))
    }
}

/// Returns the object ID under which the groups of `stream` are stored, and assigns one if
/// necessary.
pub(super) fn place(
    on: &mut WriteContext<'_>,
    stream: &mut StreamEditor<'_>,
) -> Result<u64, EngineError> {
    if let Some(object) = stream.object() {
        return Ok(object);
    }
    let object = stream.make_spread(on)?;
    // Write the counter of group numbers now, so that no command has to search the disk for it.
    on.store.put_copy(Groups::next_key(object).as_slice(), &FIRST_NUMBER.to_be_bytes())?;
    Ok(object)
}

/// A number that no group and no consumer of the stream has ever had.
fn next_number(on: &mut WriteContext<'_>, object: u64) -> Result<u32, EarlyExit> {
    let key = Groups::next_key(object);
    let found = on.store.engine().get(key.as_slice())?;
    let number = match found {
        Some(bytes) => Decoder::new(&bytes).u32().ok_or_else(|| damaged("number of a group"))?,
        None => FIRST_NUMBER,
    };
    let Some(next) = number.checked_add(1) else {
        return Err(Reply::err("this stream has had too many groups and consumers").into());
    };
    on.store.put_copy(key.as_slice(), &next.to_be_bytes())?;
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::copies::ReplyArena;
    use crate::testing::TestKeyspace;

    /// The digest after a command that changes these consumers, in this order.
    fn digest_after(consumers: &[&str]) -> u64 {
        let mut play = TestKeyspace::default();
        play.run("XGROUP CREATE s g 0 MKSTREAM");
        for name in ["a", "b", "c"] {
            play.run(&format!("XGROUP CREATECONSUMER s g {name}"));
        }
        play.entry(|keyspace| {
            let (store, copies) = (&mut keyspace.store, &ReplyArena::default());
            let on = &mut WriteContext {
                store,
                copies,
                db: 0,
                revision: 0,
                now_ms: 0,
                name: "",
                seed: 0,
            };
            let object = StreamEditor::open(on, b"s").unwrap().object().unwrap();
            let mut sharing = GroupEditor::open(on, (b"s", object), b"g").unwrap().unwrap();
            for name in consumers {
                sharing.find(on, name.as_bytes()).unwrap().unwrap().seen_ms += 1;
            }
            sharing.close(on).unwrap();
        });
        play.keyspace.digest()
    }

    #[test]
    fn the_digest_does_not_depend_on_the_order_in_which_consumers_are_updated() {
        let expected = digest_after(&["a", "a", "b", "b", "c"]);
        assert_eq!(digest_after(&["b", "c", "a", "b", "a"]), expected);
        assert_eq!(digest_after(&["c", "b", "b", "a", "a"]), expected);
        assert_ne!(digest_after(&["a", "b", "b", "c"]), expected);
    }
}
