//! Builds the commands and decodes the replies of the typed methods for hashes, lists, sets and
//! sorted sets.
//!
//! Each method sends exactly one command, so the method is atomic and needs one idempotency key.

mod hash;
mod list;
mod set;
mod sorted_set;

use bytes::Bytes;
use quorate_api::{OwnedArgs, Reply};

use crate::kv::odd;
use crate::{Error, Store};

/// A command name, followed by the arguments.
struct CommandArgs(Vec<Vec<u8>>);

impl CommandArgs {
    fn new(name: &str) -> Self {
        Self(vec![name.as_bytes().to_vec()])
    }

    fn arg(mut self, argument: impl AsRef<[u8]>) -> Self {
        self.0.push(argument.as_ref().to_vec());
        self
    }

    fn args(self, arguments: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        arguments.into_iter().fold(self, Self::arg)
    }

    /// Appends a number. An `f64` is formatted without loss of precision.
    fn number(self, number: impl ToString + Copy) -> Self {
        self.arg(number.to_string())
    }

    async fn run<T: FromReply>(self, store: &Store) -> Result<T, Error> {
        let reply = store.call(OwnedArgs::new(self.0)).await?;
        T::from_reply(&reply).ok_or_else(|| odd(&reply))
    }
}

/// Converts a command's reply to the result of a typed method such as `hget`.
trait FromReply: Sized {
    /// Decodes `reply`. Returns `None` if the reply's type does not match `Self`.
    fn from_reply(reply: &Reply) -> Option<Self>;
}

impl FromReply for () {
    fn from_reply(reply: &Reply) -> Option<Self> {
        matches!(reply, Reply::Ok).then_some(())
    }
}

impl FromReply for i64 {
    fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Int(number) = reply else { return None };
        Some(*number)
    }
}

impl FromReply for usize {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Self::try_from(i64::from_reply(reply)?).ok()
    }
}

impl FromReply for bool {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Some(i64::from_reply(reply)? != 0)
    }
}

impl FromReply for f64 {
    fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Double(number) = reply else { return None };
        Some(*number)
    }
}

impl FromReply for Bytes {
    fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Bulk(bytes) = reply else { return None };
        Some(bytes.clone())
    }
}

impl<T: FromReply> FromReply for Option<T> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Nil | Reply::NilArray => Some(None),
            other => T::from_reply(other).map(Some),
        }
    }
}

impl<T: FromReply> FromReply for Vec<T> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        let (Reply::Array(items) | Reply::Set(items)) = reply else { return None };
        items.iter().map(T::from_reply).collect()
    }
}

/// Decodes hash fields with their values, or sorted set members with their scores.
impl<T: FromReply> FromReply for Vec<(Bytes, T)> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Map(pairs) = reply else { return None };
        pairs
            .iter()
            .map(|(name, value)| Bytes::from_reply(name).zip(T::from_reply(value)))
            .collect()
    }
}

/// Decodes the key and the element in the reply to a blocking pop.
impl FromReply for [Bytes; 2] {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Vec::<Bytes>::from_reply(reply)?.try_into().ok()
    }
}
