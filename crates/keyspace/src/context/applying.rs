//! Provides the context of a write command, through which the handler reads and modifies keys at
//! the timestamp of its log entry.

use quorate_api::Kind;
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::reply::ReplyCause;
use quorate_engine::EngineError;

use crate::context::expiry::CommandTime;
use crate::context::stop::EarlyExit;
use crate::layout::copies::ReplyArena;
use crate::layout::record::{Encoding, Record, RecordHeader, RecordSummary};
use crate::store::chance;
use crate::store::event::KeyspaceEvent;
use crate::store::{ElementCleanup, KeyLocation, Store};

/// The context of a write command.
#[derive(Debug)]
pub(crate) struct WriteContext<'a> {
    /// The store that the command reads and modifies.
    pub(crate) store: &'a mut Store,
    /// The buffer into which small parts of the reply are copied.
    pub(crate) copies: &'a ReplyArena,
    /// The database the command runs in.
    pub(crate) db: u8,
    /// The command's revision, given to every record it writes.
    pub(crate) revision: u64,
    /// The entry's timestamp.
    pub(crate) now_ms: u64,
    /// The command's name, for error texts.
    pub(crate) name: &'static str,
    /// The random seed of the entry.
    pub(crate) seed: u64,
}

/// The lifetime of a string that is being set.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StringExpiry {
    Endless,
    /// The string keeps the expiry of the value that it replaces.
    Kept,
    /// The string expires at this time, in Unix milliseconds.
    Until(u64),
}

impl WriteContext<'_> {
    /// Returns the command's random number, which is the same in every call and on every replica.
    pub(crate) fn random(&self) -> u64 {
        chance::seed_of_write(self.seed, self.revision)
    }

    #[inline]
    pub(crate) fn now(&self) -> CommandTime {
        CommandTime { log_ms: self.now_ms, offset: self.store.system.databases.get().clock_offset }
    }

    /// The time against which deadlines are checked: a deadline at or before it has expired. It is
    /// [`WriteContext::now_ms`], unless an import has suspended expiry.
    #[inline]
    pub(crate) fn expiry_clock(&self) -> u64 {
        self.store.system.databases.get().expiry_clock(self.now_ms)
    }

    /// Returns the storage location of `key` in the command's database.
    pub(crate) fn place<'k>(&self, key: &'k [u8]) -> KeyLocation<'k> {
        self.store.place(self.db, key)
    }

    /// Returns the record at `place`. Removes an expired record and returns `None` for it.
    pub(crate) fn find(
        &mut self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<Record<'static>>, EngineError> {
        match self.store.record(place)?.map(Record::into_owned) {
            Some(record) if record.expired_at(self.expiry_clock()) => {
                self.store.remove_expired(place, record.brief(), record.revision())?;
                Ok(None)
            }
            found => Ok(found),
        }
    }

    /// Calls `take` on the record of the collection at `place`, which must be of this `kind`, and
    /// returns the result. Unlike [`WriteContext::find`], this does not copy the record.
    #[inline]
    pub(crate) fn find_collection<T>(
        &mut self,
        place: &KeyLocation<'_>,
        kind: Kind,
        take: impl FnOnce(&Record<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<(RecordSummary, RecordHeader, T)>, EarlyExit> {
        let Some(record) = self.store.record(place)? else { return Ok(None) };
        let brief = *record.brief();
        if brief.expired_at(self.expiry_clock()) {
            let revision = record.revision();
            self.store.remove_expired(place, &brief, revision)?;
            return Ok(None);
        }
        if record.kind() != kind {
            return Err(crate::context::stop::wrong_type());
        }
        Ok(Some((brief, *record.head(), take(&record)?)))
    }

    /// As [`WriteContext::find`], for a command that does not need the payload.
    pub(crate) fn find_brief(
        &mut self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<RecordSummary>, EngineError> {
        match self.store.brief(place)? {
            Some(brief) if brief.expired_at(self.expiry_clock()) => {
                self.find_revision(place).map(|found| found.map(|(brief, _)| brief))
            }
            found => Ok(found),
        }
    }

    /// As [`WriteContext::find_brief`], with the record's revision.
    pub(crate) fn find_revision(
        &mut self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<(RecordSummary, u64)>, EngineError> {
        let found = self.store.record(place)?.map(|record| (*record.brief(), record.revision()));
        match found {
            Some((brief, revision)) if brief.expired_at(self.expiry_clock()) => {
                self.store.remove_expired(place, &brief, revision)?;
                Ok(None)
            }
            found => Ok(found),
        }
    }

    /// The record at `place` if it is a string; the WRONGTYPE error if it is something else.
    pub(crate) fn find_string(
        &mut self,
        place: &KeyLocation<'_>,
    ) -> Result<Option<Record<'static>>, EarlyExit> {
        match self.find(place)? {
            Some(record) if record.kind() != Kind::String => {
                Err(crate::context::stop::wrong_type())
            }
            found => Ok(found),
        }
    }

    /// Writes `record` at `place`, replacing `old`. If `record` has already expired, this only
    /// removes `old`.
    pub(crate) fn write(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        record: Record<'_>,
    ) -> Result<(), EngineError> {
        if !record.expired_at(self.expiry_clock()) {
            return self.store.write(place, old, record);
        }
        old.map_or(Ok(()), |old| self.remove(place, old))
    }

    /// Sets or clears the expiry of the record `old` at `place`, or removes the key if the new time
    /// has passed. Emits the event `expire`, `persist` or `del`.
    pub(crate) fn set_expiry(
        &mut self,
        place: &KeyLocation<'_>,
        old: Record<'static>,
        expire_ms: Option<u64>,
    ) -> Result<(), EngineError> {
        let head = RecordHeader { expire_ms, revision: self.revision, ..*old.head() };
        if RecordSummary::of_whole(head).expired_at(self.expiry_clock()) {
            return self.remove(place, old.brief());
        }
        if self.store.can_replace_head(&old, &head) {
            self.store.splice(place, old, head, &[])?;
        } else {
            self.store.write(place, Some(old.brief()), old.with_head(head))?;
        }
        self.notify(
            place,
            if expire_ms.is_some() { KeyspaceEvent::EXPIRE } else { KeyspaceEvent::PERSIST },
        );
        Ok(())
    }

    /// As [`WriteContext::write_string`], with the events of SET. A key that merely keeps its
    /// expiry gets no `expire`.
    #[inline]
    pub(crate) fn set_string(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        expiry: StringExpiry,
        value: &[u8],
    ) -> Result<(), EngineError> {
        let expire_ms = match expiry {
            StringExpiry::Endless => None,
            StringExpiry::Kept => old.and_then(RecordSummary::expire_ms),
            StringExpiry::Until(expire_ms) => Some(expire_ms),
        };
        if !self.store.tells_any() || expire_ms.is_some_and(|time| time <= self.expiry_clock()) {
            return self.write_string(place, old, expire_ms, value);
        }
        let replaced = self.replaced(place, old, Kind::String)?;
        self.write_string(place, old, expire_ms, value)?;
        self.notify_replacing(place, replaced, KeyspaceEvent::string("set"));
        if let StringExpiry::Until(_) = expiry {
            self.notify(place, KeyspaceEvent::EXPIRE);
        }
        Ok(())
    }

    /// Puts a string at `place`, and replaces `old`.
    pub(crate) fn write_string(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        expire_ms: Option<u64>,
        value: &[u8],
    ) -> Result<(), EngineError> {
        self.write_string_as(place, old, self.string_head(Encoding::Auto, expire_ms), value)
    }

    /// As [`WriteContext::write_string`], but with the given record header.
    pub(crate) fn write_string_as(
        &mut self,
        place: &KeyLocation<'_>,
        old: Option<&RecordSummary>,
        head: RecordHeader,
        value: &[u8],
    ) -> Result<(), EngineError> {
        if RecordSummary::of_whole(head).expired_at(self.expiry_clock()) {
            return old.map_or(Ok(()), |old| self.remove(place, old));
        }
        let head = self.store.head_for(head, value.len());
        self.store.write_whole(place, old, head, value)
    }

    /// Returns the record header for a string that this command writes.
    pub(crate) fn string_head(&self, encoding: Encoding, expire_ms: Option<u64>) -> RecordHeader {
        RecordHeader { encoding, expire_ms, ..RecordHeader::new(Kind::String, self.revision) }
    }

    /// Removes `old` from `place`, with the event `del`.
    pub(crate) fn remove(
        &mut self,
        place: &KeyLocation<'_>,
        old: &RecordSummary,
    ) -> Result<(), EngineError> {
        self.notify(place, KeyspaceEvent::DEL);
        self.store.remove(place, old, ElementCleanup::Drop, self.revision)
    }

    /// Refuses a string that would be longer than a value may be.
    pub(crate) fn check_length(bytes: usize) -> Result<(), EarlyExit> {
        if bytes <= VALUE_BYTES_MAX {
            return Ok(());
        }
        Err(ReplyCause::StringTooLarge.reply().into())
    }
}
