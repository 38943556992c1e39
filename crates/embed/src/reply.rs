//! Converts the replies of Redis commands to Rust types.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use bytes::Bytes;
use quorate_api::Reply;

use crate::error::Error;
use crate::store::Store;

/// A type to which a [`Reply`] can be converted. [`Store::query`] uses this trait, and you can
/// implement it for your own types.
///
/// | Type | Accepted replies |
/// | --- | --- |
/// | `()` | `OK` |
/// | `i64`, `u64`, `usize`, `f64` | a number in the type's range, or a string that contains one |
/// | `bool` | a boolean, or an integer, which is true unless it is 0 |
/// | [`Bytes`], `String` | a string or a status; `String` requires UTF-8 |
/// | `Option<T>` | nil, or a reply that `T` accepts |
/// | `Vec<T>`, `BTreeSet<T>`, `[T; N]` | an array or a set |
/// | `BTreeMap<K, V>`, `Vec<(K, V)>` | a map, such as the reply to `HGETALL` |
///
/// ```
/// use quorate::{FromReply, Reply};
/// let reply = Reply::Array(vec![Reply::bulk(b"7"), Reply::Nil]);
/// assert_eq!(Vec::<Option<u64>>::from_reply(&reply), Some(vec![Some(7), None]));
/// assert_eq!(String::from_reply(&reply), None);
/// ```
pub trait FromReply: Sized {
    /// Converts `reply`. Returns `None` if the reply does not match this type.
    fn from_reply(reply: &Reply) -> Option<Self>;
}

impl Store {
    /// Executes a Redis command like [`Store::command`], and converts the reply to `T`.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let length: usize = store.query(["APPEND", "log", "line"]).await?;
    /// let texts: Vec<Option<String>> = store.query(["MGET", "log", "missing"]).await?;
    /// assert_eq!((length, texts), (4, vec![Some("line".to_owned()), None]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Mismatch`] if the command was executed, but its reply does not match `T`.
    /// Otherwise fails like [`Store::command`].
    pub async fn query<T: FromReply>(
        &self,
        parts: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<T, Error> {
        let reply = self.command(parts).await?;
        T::from_reply(&reply).ok_or_else(|| Error::Mismatch {
            expected: std::any::type_name::<T>(),
            found: describe(&reply),
        })
    }
}

/// Names the type of `reply`. The value is omitted, because it may be large or confidential.
fn describe(reply: &Reply) -> &'static str {
    match reply {
        Reply::Ok | Reply::Simple(_) => "a status",
        Reply::Error(_) => "an error",
        Reply::Int(_) => "an integer",
        Reply::Bulk(_) | Reply::Verbatim(..) => "a string",
        Reply::Nil | Reply::NilArray => "nil",
        Reply::Array(_) => "an array",
        Reply::Map(_) => "a map",
        Reply::Set(_) => "a set",
        Reply::Double(_) => "a floating point number",
        Reply::Bool(_) => "a boolean",
    }
}

/// Converts an integer or a numeric string. Commands such as `GET` return numbers as strings.
fn number<T: FromStr>(reply: &Reply) -> Option<T> {
    match reply {
        Reply::Int(number) => number.to_string().parse().ok(),
        Reply::Bulk(bytes) => str::from_utf8(bytes).ok()?.parse().ok(),
        _ => None,
    }
}

fn items<T: FromReply, C: FromIterator<T>>(reply: &Reply) -> Option<C> {
    let (Reply::Array(items) | Reply::Set(items)) = reply else { return None };
    items.iter().map(T::from_reply).collect()
}

fn pairs<K: FromReply, V: FromReply, C: FromIterator<(K, V)>>(reply: &Reply) -> Option<C> {
    let Reply::Map(pairs) = reply else { return None };
    pairs.iter().map(|(key, value)| K::from_reply(key).zip(V::from_reply(value))).collect()
}

impl FromReply for Reply {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Some(reply.clone())
    }
}

impl FromReply for () {
    fn from_reply(reply: &Reply) -> Option<Self> {
        matches!(reply, Reply::Ok).then_some(())
    }
}

impl FromReply for i64 {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Int(number) => Some(*number),
            other => number(other),
        }
    }
}

impl FromReply for u64 {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Int(number) => Self::try_from(*number).ok(),
            other => number(other),
        }
    }
}

impl FromReply for usize {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Self::try_from(u64::from_reply(reply)?).ok()
    }
}

impl FromReply for f64 {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Double(number) => Some(*number),
            other => number(other),
        }
    }
}

impl FromReply for bool {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Bool(truth) => Some(*truth),
            Reply::Int(number) => Some(*number != 0),
            _ => None,
        }
    }
}

impl FromReply for Bytes {
    fn from_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => Some(bytes.clone()),
            Reply::Simple(status) => Some(Self::copy_from_slice(status.as_bytes())),
            Reply::Ok => Some(Self::from_static(b"OK")),
            _ => None,
        }
    }
}

impl FromReply for String {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Self::from_utf8(Bytes::from_reply(reply)?.into()).ok()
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
        items::<T, _>(reply)
    }
}

impl<T: FromReply + Ord> FromReply for BTreeSet<T> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        items::<T, _>(reply)
    }
}

impl<T: FromReply, const N: usize> FromReply for [T; N] {
    fn from_reply(reply: &Reply) -> Option<Self> {
        Vec::<T>::from_reply(reply)?.try_into().ok()
    }
}

/// Preserves the order of a map, such as the members of a sorted set with their scores.
impl<K: FromReply, V: FromReply> FromReply for Vec<(K, V)> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        pairs::<K, V, _>(reply)
    }
}

impl<K: FromReply + Ord, V: FromReply> FromReply for BTreeMap<K, V> {
    fn from_reply(reply: &Reply) -> Option<Self> {
        pairs::<K, V, _>(reply)
    }
}
