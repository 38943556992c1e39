//! Typed calls on keys.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_api::limits::COMMAND_BYTES_MAX;
use quorate_api::{OwnedArgs, Reply};

use crate::error::Error;
use crate::scan::Scan;
use crate::store::Store;
use crate::transaction::Transaction;

/// The place of a write in the order of all writes of the cluster. A later write of any key has a
/// higher revision, on every node and after every failure. Used as a *fencing token*, it
/// distinguishes an earlier holder of a lock from the present one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl std::fmt::Display for Revision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A value, with its revision and expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Bytes,
    /// The revision of its last change.
    pub revision: Revision,
    /// When it expires.
    pub expires_at: Option<SystemTime>,
}

/// The condition on a key for [`Store::compare_and_swap`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The key does not exist.
    Absent,
    /// The key exists, with any value.
    Present,
    /// This write was its last change.
    Revision(Revision),
    /// It has this value.
    Value(Bytes),
}

impl From<Revision> for Expected {
    fn from(revision: Revision) -> Self {
        Self::Revision(revision)
    }
}

/// The result of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap {
    /// The write was done; this is the key's new revision.
    Done(Revision),
    /// The key did not meet the condition, and was not changed.
    Differs {
        /// The key's revision; `None` when it does not exist.
        current: Option<Revision>,
    },
}

impl Swap {
    /// The new revision, if the write was done.
    pub fn done(self) -> Option<Revision> {
        match self {
            Self::Done(revision) => Some(revision),
            Self::Differs { .. } => None,
        }
    }
}

/// A write of one key, with all options.
///
/// ```
/// # quorate::blocking::run(async {
/// # let node = quorate::Builder::new("n1").start().await?;
/// # let store = node.store();
/// use quorate::{Expected, Put};
/// let put = Put::new("job:7", "mine").expect(Expected::Absent).ttl(std::time::Duration::from_secs(30));
/// assert!(store.put(put.clone()).await?.done().is_some());
/// assert!(store.put(put).await?.done().is_none(), "somebody has it");
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    key: Bytes,
    value: Bytes,
    expected: Option<Expected>,
    ttl: Option<Duration>,
}

impl Put {
    /// Sets `key` without a condition.
    pub fn new(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let copy = Bytes::copy_from_slice;
        Self { key: copy(key.as_ref()), value: copy(value.as_ref()), expected: None, ttl: None }
    }

    /// Writes only if the key meets this condition.
    #[must_use]
    pub fn expect(self, expected: impl Into<Expected>) -> Self {
        Self { expected: Some(expected.into()), ..self }
    }

    /// Sets a time to live, exact to the millisecond. Without it the key never expires, even if it
    /// had a time to live before.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }
}

/// A time to live in milliseconds; it can't be zero.
pub(crate) fn ttl_ms(ttl: Duration) -> Result<u64, Error> {
    let ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    if ms == 0 { Err(Error::invalid("the TTL must be at least 1 ms")) } else { Ok(ms) }
}

fn condition(expected: Option<&Expected>) -> String {
    match expected {
        None | Some(Expected::Value(_)) => String::new(),
        Some(Expected::Absent) => "*".to_owned(),
        Some(Expected::Present) => "+".to_owned(),
        Some(Expected::Revision(revision)) => revision.to_string(),
    }
}

/// The error for a reply that its command can't have. Then the versions of this library and of the
/// cluster do not match.
pub(crate) fn odd(reply: &Reply) -> Error {
    Error::unknown(format!("unexpected reply from the cluster: {reply:?}"))
}

fn number(reply: &Reply) -> Result<i64, Error> {
    match reply {
        Reply::Int(number) => Ok(*number),
        other => Err(odd(other)),
    }
}

fn revision(reply: &Reply) -> Result<Revision, Error> {
    u64::try_from(number(reply)?).map(Revision).map_err(|_| odd(reply))
}

/// Whether the write was done, and the key's revision.
fn swap(reply: &Reply) -> Result<Swap, Error> {
    let Reply::Array(parts) = reply else { return Err(odd(reply)) };
    let [done, current] = parts.as_slice() else { return Err(odd(reply)) };
    let current = revision(current)?;
    Ok(match number(done)? {
        0 => Swap::Differs { current: Some(current).filter(|revision| revision.0 != 0) },
        _ => Swap::Done(current),
    })
}

fn entry(reply: Reply) -> Result<Option<Entry>, Error> {
    let parts = match reply {
        Reply::Nil => return Ok(None),
        Reply::Array(parts) => parts,
        other => return Err(odd(&other)),
    };
    match parts.as_slice() {
        [Reply::Bulk(value), at, expires] => {
            let expires_at = match expires {
                Reply::Nil => None,
                ms => {
                    let ms = u64::try_from(number(ms)?).map_err(|_| odd(ms))?;
                    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms))
                }
            };
            Ok(Some(Entry { value: value.clone(), revision: revision(at)?, expires_at }))
        }
        _ => Err(odd(&Reply::Array(parts))),
    }
}

impl Store {
    /// The key's value.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// assert_eq!(store.get("greeting").await?, None);
    /// store.set("greeting", "hello").await?;
    /// assert_eq!(store.get("greeting").await?.as_deref(), Some(&b"hello"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        match self.call(OwnedArgs::new([b"GET", key.as_ref()])).await? {
            Reply::Bulk(value) => Ok(Some(value)),
            Reply::Nil => Ok(None),
            other => Err(odd(&other)),
        }
    }

    /// The key's value, revision and expiry.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// let revision = store.set("greeting", "hello").await?;
    /// let entry = store.get_entry("greeting").await?.expect("just written");
    /// assert_eq!((&entry.value[..], entry.revision), (&b"hello"[..], revision));
    /// assert_eq!(entry.expires_at, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get_entry(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        entry(self.call(OwnedArgs::new([b"KV.GET", key.as_ref()])).await?)
    }

    /// Sets the key, without a time to live.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// let first = store.set("a", "1").await?;
    /// let second = store.set("b", [0, 255]).await?;
    /// assert!(second > first, "one order for all keys");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn set(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Revision, Error> {
        match self.put(Put::new(key, value)).await? {
            Swap::Done(revision) => Ok(revision),
            Swap::Differs { .. } => Err(Error::unknown(
                "unexpected reply: an unconditional write reported a failed condition",
            )),
        }
    }

    /// Sets the key if it meets the condition, atomically.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// use quorate::{Expected, Swap};
    /// let first = store.set("config", "v1").await?;
    /// let Swap::Done(second) = store.compare_and_swap("config", first, "v2").await? else { panic!() };
    /// // Somebody who still believes in the first version loses.
    /// let late = store.compare_and_swap("config", first, "v3").await?;
    /// assert_eq!(late, Swap::Differs { current: Some(second) });
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl Into<Expected>,
        value: impl AsRef<[u8]>,
    ) -> Result<Swap, Error> {
        self.put(Put::new(key, value).expect(expected)).await
    }

    /// Does the write.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// use quorate::{Expected, Put};
    /// use std::time::Duration;
    /// let lease = Put::new("lock", "me").expect(Expected::Absent).ttl(Duration::from_secs(30));
    /// assert!(store.put(lease.clone()).await?.done().is_some());
    /// assert!(store.put(lease).await?.done().is_none(), "somebody has it");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put(&self, put: Put) -> Result<Swap, Error> {
        let ttl = put.ttl.map(ttl_ms).transpose()?;
        if let Some(Expected::Value(wanted)) = &put.expected {
            return self.put_over(&put, wanted, ttl).await;
        }
        let (condition, ttl) = (condition(put.expected.as_ref()), ttl.unwrap_or(0).to_string());
        let parts =
            [b"KV.PUT".as_slice(), &put.key, &put.value, condition.as_bytes(), ttl.as_bytes()];
        swap(&self.call(OwnedArgs::new(parts)).await?)
    }

    /// Does the write if the key has the value `wanted`. All of it is in one transaction, which
    /// does not depend on the present data. If it read the value first and then sent a request with
    /// the result, a repeated call could send a different request, and its name would no longer
    /// match.
    async fn put_over(&self, put: &Put, wanted: &[u8], ttl: Option<u64>) -> Result<Swap, Error> {
        if put.value.len() + wanted.len() > COMMAND_BYTES_MAX {
            let text = "the new and the expected value together exceed the command size limit; \
                        use Expected::Revision instead of Expected::Value";
            return Err(Error::invalid(text));
        }
        let ttl = ttl.map(|ms| ms.to_string());
        let mut set = vec![b"SET".as_slice(), &put.key, &put.value, b"IFEQ", wanted];
        if let Some(ms) = &ttl {
            set.extend([b"PX", ms.as_bytes()]);
        }
        let multi = Transaction::new().command(set).command([b"REVISIONS".as_slice(), &put.key]);
        let replies = self.transaction(multi).await?.unwrap_or_default();
        let (set, current) = match replies.as_slice() {
            [Reply::Error(error), _] => return Err(Error::Rejected(error.clone())),
            [set, Reply::Array(revisions)] => match revisions.first() {
                Some(current) => (set, revision(current)?),
                None => return Err(odd(&Reply::Array(replies))),
            },
            _ => return Err(odd(&Reply::Array(replies))),
        };
        match set {
            Reply::Ok => Ok(Swap::Done(current)),
            Reply::Nil => {
                Ok(Swap::Differs { current: Some(current).filter(|revision| revision.0 != 0) })
            }
            other => Err(odd(other)),
        }
    }

    /// Deletes the key; true if it existed.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// store.set("a", "1").await?;
    /// assert!(store.delete("a").await?);
    /// assert!(!store.delete("a").await?, "it is gone already");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(&self.call(OwnedArgs::new([b"DEL", key.as_ref()])).await?)? == 1)
    }

    /// Deletes the key if this write was its last change; true if it was deleted.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// let mine = store.set("lock", "me").await?;
    /// let theirs = store.set("lock", "them").await?;
    /// assert!(!store.delete_if("lock", mine).await?);
    /// assert!(store.delete_if("lock", theirs).await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete_if(
        &self,
        key: impl AsRef<[u8]>,
        revision: Revision,
    ) -> Result<bool, Error> {
        let condition = revision.to_string();
        let parts = [b"KV.DELETE".as_slice(), key.as_ref(), condition.as_bytes()];
        Ok(swap(&self.call(OwnedArgs::new(parts)).await?)?.done().is_some())
    }

    /// Adds `by` to the number in the key (0 if there is none), and returns the sum.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// assert_eq!(store.increment("visits", 1).await?, 1);
    /// assert_eq!(store.increment("visits", 10).await?, 11);
    /// assert_eq!(store.increment("visits", -1).await?, 10);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Rejected`] when the value is not a number or the sum is too large, or another
    /// [`Error`].
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        let by = by.to_string();
        let parts = [b"INCRBY".as_slice(), key.as_ref(), by.as_bytes()];
        number(&self.call(OwnedArgs::new(parts)).await?)
    }

    /// Makes the key expire after `ttl`; false when it does not exist.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// use std::time::Duration;
    /// store.set("session", "alice").await?;
    /// assert!(store.expire("session", Duration::from_secs(60)).await?);
    /// assert!(store.get_entry("session").await?.is_some_and(|entry| entry.expires_at.is_some()));
    /// assert!(!store.expire("nobody", Duration::from_secs(60)).await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn expire(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Result<bool, Error> {
        let ms = ttl_ms(ttl)?.to_string();
        let parts = [b"PEXPIRE".as_slice(), key.as_ref(), ms.as_bytes()];
        Ok(number(&self.call(OwnedArgs::new(parts)).await?)? == 1)
    }

    /// Removes the key's time to live; false when it does not exist or has none.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// use std::time::Duration;
    /// store.set("session", "alice").await?;
    /// store.expire("session", Duration::from_secs(60)).await?;
    /// assert!(store.persist("session").await?);
    /// assert!(!store.persist("session").await?, "it stays already");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error`].
    pub async fn persist(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(&self.call(OwnedArgs::new([b"PERSIST", key.as_ref()])).await?)? == 1)
    }

    /// Goes through all keys that begin with `prefix`; an empty prefix means all keys.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").start().await?;
    /// # let store = node.store();
    /// store.set("user:1", "a").await?;
    /// store.set("user:2", "b").await?;
    /// store.set("group:1", "c").await?;
    /// let mut scan = store.scan("user:");
    /// let mut found = 0;
    /// while let Some(key) = scan.next().await? {
    ///     assert!(key.starts_with(b"user:"));
    ///     found += 1;
    /// }
    /// assert_eq!(found, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self.clone(), prefix.as_ref())
    }
}
