//! Encodes and decodes common field types of the messages between nodes: lists, options, durations
//! and consistency levels.

use std::time::Duration;

use quorate_api::Consistency;
use quorate_node::shards::links::{DecodeError, WireReader, put_varint};

pub(crate) fn put_list<I>(out: &mut Vec<u8>, items: I, mut put: impl FnMut(&mut Vec<u8>, I::Item))
where
    I: IntoIterator<IntoIter: ExactSizeIterator>,
{
    let items = items.into_iter();
    put_varint(out, items.len() as u64);
    items.for_each(|item| put(out, item));
}

/// Decodes a list that is prefixed with its length. The length is untrusted, so memory is allocated
/// only for items that have been decoded.
pub(crate) fn read_list<T>(
    reader: &mut WireReader,
    mut read: impl FnMut(&mut WireReader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..reader.count(1)?).map(|_| read(reader)).collect()
}

pub(crate) fn put_option<T>(out: &mut Vec<u8>, item: Option<T>, put: impl FnMut(&mut Vec<u8>, T)) {
    put_list(out, item, put);
}

pub(crate) fn read_option<T>(
    reader: &mut WireReader,
    read: impl FnOnce(&mut WireReader) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    reader.bool()?.then(|| read(reader)).transpose()
}

/// Encodes a duration as a number of microseconds.
pub(crate) fn put_time(out: &mut Vec<u8>, time: Duration) {
    put_varint(out, u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
}

pub(crate) fn read_time(reader: &mut WireReader) -> Result<Duration, DecodeError> {
    reader.varint().map(Duration::from_micros)
}

pub(crate) fn read_size<T: TryFrom<u64>>(reader: &mut WireReader) -> Result<T, DecodeError> {
    T::try_from(reader.varint()?).map_err(|_| DecodeError::Range)
}

/// Decodes a string and returns the matching entry of `words`. Returns `"unknown"` for any other
/// string, which a peer with a newer version may send.
pub(crate) fn read_word(
    reader: &mut WireReader,
    words: &[&'static str],
) -> Result<&'static str, DecodeError> {
    let text = reader.bytes()?;
    Ok(words.iter().copied().find(|word| word.as_bytes() == text).unwrap_or("unknown"))
}

pub(crate) fn put_consistency(out: &mut Vec<u8>, consistency: Consistency) {
    match consistency {
        Consistency::Configured => out.push(0),
        Consistency::Linearizable => out.push(1),
        Consistency::Lease => out.push(2),
        Consistency::Stale { max_staleness } => {
            out.push(3);
            put_option(out, max_staleness, put_time);
        }
    }
}

pub(crate) fn read_consistency(reader: &mut WireReader) -> Result<Consistency, DecodeError> {
    Ok(match reader.u8()? {
        0 => Consistency::Configured,
        1 => Consistency::Linearizable,
        2 => Consistency::Lease,
        3 => Consistency::Stale { max_staleness: read_option(reader, read_time)? },
        tag => return Err(DecodeError::Tag(tag.into())),
    })
}
