//! Packs consecutive messages of a feed into a *batch*, which is stored and sent as a unit.
//!
//! A packed message is `is_new_topic u8 | topic, if it is new | payload`. The first message of a
//! batch always has a new topic.

use bytes::Bytes;
use quorate_api::{Message, Topic};
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes};
use quorate_replica::frames::{MessageBatch, put_topic, read_topic};

use super::ZERO_COPY_BYTES_MIN;

/// A batch ends once its messages have this [weight](Message::weight).
const BATCH_WEIGHT: usize = 64 * 1024;

/// A batch to which messages are still being added.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    packed: Vec<u8>,
    last_topic: Option<Topic>,
    large: Option<Box<Message>>,
    pub(super) count: u64,
    pub(super) weight: usize,
}

impl OpenBatch {
    /// Appends `message`. Returns true if the batch is now full, and must be taken.
    #[inline]
    pub(super) fn push(&mut self, message: &Message) -> bool {
        self.count += 1;
        self.weight += message.weight();
        if message.payload.len() >= ZERO_COPY_BYTES_MIN {
            self.large = Some(Box::new(message.clone()));
            return true;
        }
        let is_new_topic = self.last_topic.as_ref() != Some(&message.topic);
        self.packed.push(is_new_topic.into());
        if is_new_topic {
            put_topic(&mut self.packed, &message.topic);
            self.last_topic = Some(message.topic.clone());
        }
        put_bytes(&mut self.packed, &message.payload);
        self.weight >= BATCH_WEIGHT
    }

    /// Returns the messages, and starts a new batch in the same buffer.
    pub(super) fn take(&mut self) -> MessageBatch {
        let packed = Bytes::copy_from_slice(&self.packed);
        self.packed.clear();
        self.packed.shrink_to(2 * BATCH_WEIGHT);
        (self.last_topic, self.count, self.weight) = (None, 0, 0);
        MessageBatch { packed, large: self.large.take() }
    }
}

/// Returns the messages of `batch`. A malformed message ends the batch. Packed messages are copied,
/// because a slice would keep the whole receive buffer in memory.
pub(super) fn unpack(batch: MessageBatch) -> impl Iterator<Item = Message> {
    let (mut reader, mut large, mut topic) = (WireReader::new(batch.packed), batch.large, None);
    std::iter::from_fn(move || {
        if reader.left() == 0 {
            return large.take().map(|message| *message);
        }
        let message = read_packed(&mut reader, &mut topic);
        message.inspect_err(|error| tracing::warn!(%error, "malformed pub/sub frame")).ok()
    })
    .fuse()
}

fn read_packed(reader: &mut WireReader, topic: &mut Option<Topic>) -> Result<Message, DecodeError> {
    if reader.bool()? {
        *topic = Some(read_topic(reader)?);
    }
    let topic = topic.clone().ok_or(DecodeError::Short)?;
    Ok(Message { topic, payload: Bytes::copy_from_slice(&reader.bytes()?) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::pubsub::tests::message;

    #[test]
    fn a_packed_batch_of_messages_unpacks_in_order() {
        let mut open = OpenBatch::default();
        let messages = [message("a", "1"), message("a", ""), message("", "3"), message("a", "4")];
        for _ in 0..2 {
            assert!(!messages.iter().any(|message| open.push(message)));
            assert_eq!(open.count, 4);
            assert_eq!(Vec::from_iter(unpack(open.take())), messages);
        }
    }

    #[test]
    fn a_large_message_closes_its_batch_and_is_not_copied() {
        let mut open = OpenBatch::default();
        let messages = [message("a", "1"), message("a", vec![0; ZERO_COPY_BYTES_MIN])];
        assert_eq!(messages.each_ref().map(|message| open.push(message)), [false, true]);
        let unpacked = Vec::from_iter(unpack(open.take()));
        assert_eq!(unpacked, messages);
        assert_eq!(unpacked[1].payload.as_ptr(), messages[1].payload.as_ptr());
    }

    #[test]
    fn a_batch_of_empty_messages_closes_within_1024_messages() {
        let mut open = OpenBatch::default();
        assert!((0..1024).any(|_| open.push(&message("", ""))));
    }

    #[test]
    fn unpacking_a_batch_stops_at_the_first_malformed_message() {
        let mut open = OpenBatch::default();
        for payload in [vec![1], vec![2], vec![0; ZERO_COPY_BYTES_MIN]] {
            open.push(&message("a", payload));
        }
        let mut batch = open.take();
        batch.packed.truncate(batch.packed.len() - 1);
        assert_eq!(Vec::from_iter(unpack(batch)), [message("a", vec![1])]);
    }
}
