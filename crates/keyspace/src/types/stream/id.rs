//! Parses and encodes stream entry IDs and ID ranges. An ID consists of a Unix time in milliseconds
//! and a sequence number within that millisecond.

use quorate_api::Reply;

use crate::context::number::{self, IntegerText};
use crate::context::stop::EarlyExit;
use crate::layout::codec::Decoder;
use crate::layout::copies::ReplyArena;

/// The maximum length of an ID's text, as in Redis.
const TEXT_BYTES_MAX: usize = 127;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId {
    pub(super) ms: u64,
    pub(super) seq: u64,
}

/// The sequence number to use if an ID specifies only a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DefaultSeq {
    /// The first sequence number of the millisecond.
    First,
    /// The last sequence number of the millisecond.
    Last,
}

impl StreamId {
    /// The lowest ID. No entry has it.
    pub(super) const MIN: Self = Self { ms: 0, seq: 0 };
    /// The highest ID.
    pub(super) const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    /// `ms`, `ms-seq`, `-` or `+`.
    pub(super) fn parse(text: &[u8], missing: DefaultSeq) -> Result<Self, EarlyExit> {
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            text => Self::parse_strict(text, missing),
        }
    }

    /// `ms` or `ms-seq`.
    pub(super) fn parse_strict(text: &[u8], missing: DefaultSeq) -> Result<Self, EarlyExit> {
        let mut parts = text.splitn(2, |byte| *byte == b'-');
        let seq_if_missing = if missing == DefaultSeq::First { 0 } else { u64::MAX };
        let parsed = (|| {
            (text.len() <= TEXT_BYTES_MAX).then_some(())?;
            let ms = number::parse_u64(parts.next()?)?;
            let seq = parts.next().map_or(Some(seq_if_missing), number::parse_u64)?;
            Some(Self { ms, seq })
        })();
        parsed.ok_or_else(invalid)
    }

    /// Returns the next higher ID, if there is one.
    pub(super) fn next(self) -> Option<Self> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Self { seq, ..self }),
            None => self.ms.checked_add(1).map(|ms| Self { ms, seq: 0 }),
        }
    }

    /// Returns the next lower ID, if there is one.
    pub(super) fn previous(self) -> Option<Self> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Self { seq, ..self }),
            None => self.ms.checked_sub(1).map(|ms| Self { ms, seq: u64::MAX }),
        }
    }

    /// Encodes the ID as bytes that sort in ID order.
    pub(super) fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.ms) << 64) | u128::from(self.seq)).to_be_bytes()
    }

    /// The reverse of [`StreamId::to_bytes`].
    pub(super) fn take(decoder: &mut Decoder<'_>) -> Option<Self> {
        Some(Self { ms: decoder.u64()?, seq: decoder.u64()? })
    }

    /// Calls `take` with the ID as `ms-seq`, without an allocation.
    #[inline]
    pub(super) fn with_text<T>(self, take: impl FnOnce(&[u8]) -> T) -> T {
        let (mut text, mut len) = ([b'-'; 2 * 20 + 1], 0);
        for number in [self.ms, self.seq].map(IntegerText::unsigned) {
            let digits = number.as_bytes();
            text.split_at_mut(len).1.split_at_mut(digits.len()).0.copy_from_slice(digits);
            len += digits.len() + 1;
        }
        take(text.split_at(len - 1).0)
    }

    /// As [`StreamId::reply`], without an allocation of its own.
    pub(super) fn reply_in(self, copies: &ReplyArena) -> Reply {
        Reply::Bulk(self.with_text(|text| copies.copy(text)))
    }

    /// Formats the ID as an `ms-seq` reply.
    pub(super) fn reply(self) -> Reply {
        self.with_text(Reply::bulk)
    }
}

/// Redis' error for a text that is not an ID.
pub(super) fn invalid() -> EarlyExit {
    Reply::err("Invalid stream ID specified as stream command argument").into()
}

/// All IDs from the first to the last, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) first: StreamId,
    pub(super) last: StreamId,
}

impl Range {
    /// All IDs.
    pub(super) const ALL: Self = Self { first: StreamId::MIN, last: StreamId::MAX };

    /// All IDs after `id`.
    pub(super) fn behind(id: StreamId) -> Self {
        // No ID follows the highest ID, so the range is empty in that case.
        id.next().map_or(Self { first: StreamId::MAX, last: StreamId::MIN }, Self::from)
    }

    /// All IDs from `first` on.
    pub(super) fn from(first: StreamId) -> Self {
        Self { first, last: StreamId::MAX }
    }

    /// Only this ID.
    pub(super) fn only(id: StreamId) -> Self {
        Self { first: id, last: id }
    }

    /// Parses the limits of XRANGE: `(` in front excludes an ID.
    pub(super) fn parse(first: &[u8], last: &[u8]) -> Result<Self, EarlyExit> {
        Ok(Self { first: Self::parse_first(first)?, last: Self::parse_last(last)? })
    }

    /// Parses the first ID of a range.
    pub(super) fn parse_first(text: &[u8]) -> Result<StreamId, EarlyExit> {
        match text.strip_prefix(b"(").filter(|rest| !rest.is_empty()) {
            None => StreamId::parse(text, DefaultSeq::First),
            Some(text) => StreamId::parse_strict(text, DefaultSeq::First)?
                .next()
                .ok_or_else(|| Reply::err("invalid start ID for the interval").into()),
        }
    }

    fn parse_last(text: &[u8]) -> Result<StreamId, EarlyExit> {
        match text.strip_prefix(b"(").filter(|rest| !rest.is_empty()) {
            None => StreamId::parse(text, DefaultSeq::Last),
            Some(text) => StreamId::parse_strict(text, DefaultSeq::Last)?
                .previous()
                .ok_or_else(|| Reply::err("invalid end ID for the interval").into()),
        }
    }
}
