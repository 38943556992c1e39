//! Emits keyspace events with the same names and in the same order as Redis.
//!
//! A command handler emits its event when it modifies the key, either by calling
//! [`WriteContext::notify`] or by closing a collection with `close_as`. Three events are automatic:
//! the store emits `new` and `expired`, and [`WriteContext::remove`] emits `del`.
//!
//! Each replica notifies its own subscribers, so events are not written to the log. A cluster-wide
//! setting, stored in a system record, selects the event classes to publish.

use quorate_api::key_events::Class;
use quorate_api::{Args, CommandId as Id, KeyEvents, Kind, Reply};
use quorate_engine::EngineError;

use crate::context::applying::WriteContext;
use crate::context::stop::CommandResult;
use crate::layout::record::RecordSummary;
use crate::layout::system_space;
use crate::store::KeyLocation;
use crate::store::event::KeyspaceEvent;

#[cfg(test)]
mod tests;

impl KeyspaceEvent {
    /// The event of a command that stores a result under a key. It is the same whether the result
    /// is written at once or staged.
    fn of_result(id: Id) -> Option<Self> {
        Some(match id {
            Id::Copy => Self::generic("copy_to"),
            Id::Sinterstore => Self::set("sinterstore"),
            Id::Sunionstore => Self::set("sunionstore"),
            Id::Sdiffstore => Self::set("sdiffstore"),
            Id::Zinterstore => Self::sorted_set("zinterstore"),
            Id::Zunionstore => Self::sorted_set("zunionstore"),
            Id::Zdiffstore => Self::sorted_set("zdiffstore"),
            Id::Zrangestore => Self::sorted_set("zrangestore"),
            Id::Geosearchstore => Self::sorted_set("geosearchstore"),
            Id::Georadius | Id::Georadiusbymember => Self::sorted_set("georadiusstore"),
            Id::Sort => Self::list("sortstore"),
            Id::Restore => Self::generic("restore"),
            _ => return None,
        })
    }
}

/// What a new value replaces, which determines the keyspace events to emit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldValue {
    Nothing,
    /// A value of the same type, or of any type while `type_changed` events are off.
    Value,
    OtherType,
}

impl OldValue {
    fn events(self) -> &'static [KeyspaceEvent] {
        match self {
            Self::Nothing => &[],
            Self::Value => &[KeyspaceEvent::OVERWRITTEN],
            Self::OtherType => &[KeyspaceEvent::OVERWRITTEN, KeyspaceEvent::TYPE_CHANGED],
        }
    }
}

impl WriteContext<'_> {
    /// Emits the keyspace event `event`. Call this after the write, because the `new` event must
    /// come first.
    #[inline]
    pub(crate) fn notify(&mut self, place: &KeyLocation<'_>, event: KeyspaceEvent) {
        self.store.notify(place.db, place.key, event);
    }

    /// Determines what a value of this `kind` would replace at `place`, whose current record is
    /// `old`. Call this before the write.
    pub(crate) fn replaced(
        &self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        kind: Kind,
    ) -> Result<OldValue, EngineError> {
        if old.is_none() {
            return Ok(OldValue::Nothing);
        }
        // Look up the old type only if `type_changed` events are on: a blind write does not know
        // it, and the lookup may read the disk.
        let is_other = self.store.tells(Class::TypeChanged)
            && self.store.record(place)?.is_some_and(|old| old.kind() != kind);
        Ok(if is_other { OldValue::OtherType } else { OldValue::Value })
    }

    /// Emits the keyspace events for `event`, which has stored a whole value at `place`.
    pub(crate) fn notify_replacing(
        &mut self,
        place: &KeyLocation<'_>,
        replaced: OldValue,
        event: KeyspaceEvent,
    ) {
        // For RENAME, COPY and RESTORE, Redis deletes the old key and adds a new one.
        if event.0 == Class::Generic {
            self.notify_recreated(place, replaced);
            self.notify(place, event);
            self.notify_overwritten(place, replaced);
        } else {
            self.notify_overwritten(place, replaced);
            self.notify(place, event);
        }
    }

    /// As `notify_replacing`, with the event of the command `id`, which has stored its result at
    /// `place`.
    pub(crate) fn notify_result(&mut self, place: &KeyLocation<'_>, replaced: OldValue, id: Id) {
        if let Some(event) = KeyspaceEvent::of_result(id) {
            self.notify_replacing(place, replaced, event);
        }
    }

    /// Emits the event `new` if the key has replaced an existing key. For a key that did not exist,
    /// the store has already emitted that event.
    pub(crate) fn notify_recreated(&mut self, place: &KeyLocation<'_>, replaced: OldValue) {
        if replaced != OldValue::Nothing {
            self.notify(place, KeyspaceEvent::NEW);
        }
    }

    /// Emits the `overwritten` and `type_changed` events that apply to `replaced`.
    pub(crate) fn notify_overwritten(&mut self, place: &KeyLocation<'_>, replaced: OldValue) {
        replaced.events().iter().for_each(|event| self.notify(place, *event));
    }
}

/// KEY.EVENTS classes: selects the classes of keyspace events to publish.
pub(crate) fn choose(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    // Refuse classes that are newer than the cluster format. Older members refuse them, and all
    // members must reach the same state.
    let events = KeyEvents::parse(args.at(1)).filter(|it| it.format() <= on.store.format().max(2));
    let Some(events) = events else { return Ok(Reply::syntax()) };
    if events != on.store.key_events() {
        on.store.put(system_space::key_events_key().as_slice(), events.to_string().into())?;
        on.store.set_key_events(events);
    }
    Ok(Reply::Ok)
}
