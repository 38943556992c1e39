//! Implements the typed key-value methods of [`Store`], such as `get`, `set` and
//! `compare_and_swap`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_api::limits::COMMAND_BYTES_MAX;
use quorate_api::{OwnedArgs, Reply};

use crate::error::Error;
use crate::scan::Scan;
use crate::store::Store;
use crate::transaction::Transaction;

/// The position of a write in the cluster-wide order of writes.
///
/// A later write to any key has a higher revision, on every node and across failures. You can
/// therefore use a revision as a fencing token, to distinguish the current holder of a lock from an
/// earlier holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl std::fmt::Display for Revision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A key's value and metadata, as returned by [`Store::get_entry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key's value.
    pub value: Bytes,
    /// The revision of the last write to the key.
    pub revision: Revision,
    /// The time at which the key expires, or `None` if the key has no TTL.
    pub expires_at: Option<SystemTime>,
}

/// The condition that a key must meet for [`Store::compare_and_swap`] or a conditional [`Put`] to
/// succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The key must not exist.
    Absent,
    /// The key must exist, and may have any value.
    Present,
    /// The last write to the key must have this revision.
    Revision(Revision),
    /// The key must have exactly this value.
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
    /// The write succeeded. Contains the key's new revision.
    Done(Revision),
    /// The key did not meet the condition, and was not changed.
    Differs {
        /// The key's current revision, or `None` if the key does not exist.
        current: Option<Revision>,
    },
}

impl Swap {
    /// Returns the key's new revision, or `None` if the key did not meet the condition.
    pub fn done(self) -> Option<Revision> {
        match self {
            Self::Done(revision) => Some(revision),
            Self::Differs { .. } => None,
        }
    }
}

/// A write to one key, with an optional condition and an optional TTL. Execute it with
/// [`Store::put`].
///
/// ```
/// # quorate::blocking::run(async {
/// # let node = quorate::Builder::new("n1").in_memory().start().await?;
/// # let store = node.store();
/// use quorate::{Expected, Put};
/// let put = Put::new("job:7", "mine").expect(Expected::Absent).ttl(std::time::Duration::from_secs(30));
/// assert!(store.put(put.clone()).await?.done().is_some());
/// assert!(store.put(put).await?.done().is_none(), "the key already exists");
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
    /// Creates a write that sets `key` to `value`, without a condition or a TTL.
    pub fn new(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        let copy = Bytes::copy_from_slice;
        Self { key: copy(key.as_ref()), value: copy(value.as_ref()), expected: None, ttl: None }
    }

    /// Makes the write conditional: it takes effect only if the key matches `expected`.
    #[must_use]
    pub fn expect(self, expected: impl Into<Expected>) -> Self {
        Self { expected: Some(expected.into()), ..self }
    }

    /// Sets the key's time to live, with millisecond precision. A write without a TTL removes any
    /// existing TTL from the key.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }
}

/// Converts a TTL to whole milliseconds. Fails if the TTL is shorter than one millisecond.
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

/// Returns the error for a reply whose type does not fit the command, which indicates a version
/// mismatch between this library and the cluster.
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

/// Decodes the reply to a conditional write: a success flag, followed by the key's revision.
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
    /// Returns the value of `key`, or `None` if the key does not exist.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// assert_eq!(store.get("greeting").await?, None);
    /// store.set("greeting", "hello").await?;
    /// assert_eq!(store.get("greeting").await?.as_deref(), Some(&b"hello"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        match self.call(OwnedArgs::new([b"GET", key.as_ref()])).await? {
            Reply::Bulk(value) => Ok(Some(value)),
            Reply::Nil => Ok(None),
            other => Err(odd(&other)),
        }
    }

    /// Returns the value, revision and expiry time of `key`, or `None` if the key does not exist.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let revision = store.set("greeting", "hello").await?;
    /// let entry = store.get_entry("greeting").await?.expect("just written");
    /// assert_eq!((&entry.value[..], entry.revision), (&b"hello"[..], revision));
    /// assert_eq!(entry.expires_at, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn get_entry(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        entry(self.call(OwnedArgs::new([b"KV.GET", key.as_ref()])).await?)
    }

    /// Sets `key` to `value` and removes any existing TTL. Returns the revision of the write.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let first = store.set("a", "1").await?;
    /// let second = store.set("b", [0, 255]).await?;
    /// assert!(second > first, "revisions increase across all keys");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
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

    /// Atomically sets `key` to `value` if the key matches `expected`, which is a [`Revision`] or
    /// another [`Expected`] condition. Otherwise, returns [`Swap::Differs`] and leaves the key
    /// unchanged.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use quorate::{Expected, Swap};
    /// let first = store.set("config", "v1").await?;
    /// let Swap::Done(second) = store.compare_and_swap("config", first, "v2").await? else { panic!() };
    /// // A write that still expects the first revision fails.
    /// let late = store.compare_and_swap("config", first, "v3").await?;
    /// assert_eq!(late, Swap::Differs { current: Some(second) });
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl Into<Expected>,
        value: impl AsRef<[u8]>,
    ) -> Result<Swap, Error> {
        self.put(Put::new(key, value).expect(expected)).await
    }

    /// Writes a key with the condition and TTL specified in `put`. Returns [`Swap::Differs`] if the
    /// key does not meet the condition.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use quorate::{Expected, Put};
    /// use std::time::Duration;
    /// let lease = Put::new("lock", "me").expect(Expected::Absent).ttl(Duration::from_secs(30));
    /// assert!(store.put(lease.clone()).await?.done().is_some());
    /// assert!(store.put(lease).await?.done().is_none(), "the key already exists");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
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

    /// Executes `put` if the key's value is `wanted`. The comparison and the write are one
    /// transaction (`SET ... IFEQ`). If this method read the value first and built the write from
    /// the result, a repeated call could send a different request under the same idempotency key.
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
            [Reply::Error(error), _] => return Err(Error::rejected(error.clone())),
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

    /// Deletes `key`. Returns true if the key existed.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// store.set("a", "1").await?;
    /// assert!(store.delete("a").await?);
    /// assert!(!store.delete("a").await?, "the key no longer exists");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(&self.call(OwnedArgs::new([b"DEL", key.as_ref()])).await?)? == 1)
    }

    /// Deletes `key` only if its current revision is `revision`. Returns true if the key was
    /// deleted.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// let mine = store.set("lock", "me").await?;
    /// let theirs = store.set("lock", "them").await?;
    /// assert!(!store.delete_if("lock", mine).await?);
    /// assert!(store.delete_if("lock", theirs).await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn delete_if(
        &self,
        key: impl AsRef<[u8]>,
        revision: Revision,
    ) -> Result<bool, Error> {
        let condition = revision.to_string();
        let parts = [b"KV.DELETE".as_slice(), key.as_ref(), condition.as_bytes()];
        Ok(swap(&self.call(OwnedArgs::new(parts)).await?)?.done().is_some())
    }

    /// Atomically adds `by` to the integer stored at `key`, and returns the new value. A missing
    /// key counts as 0.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// assert_eq!(store.increment("visits", 1).await?, 1);
    /// assert_eq!(store.increment("visits", 10).await?, 11);
    /// assert_eq!(store.increment("visits", -1).await?, 10);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the value is not an integer or the result would overflow. See
    /// [`Error`] for other failures.
    pub async fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        let by = by.to_string();
        let parts = [b"INCRBY".as_slice(), key.as_ref(), by.as_bytes()];
        number(&self.call(OwnedArgs::new(parts)).await?)
    }

    /// Sets the time to live of `key`. Returns false if the key does not exist.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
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
    /// Returns [`Error::Invalid`] if `ttl` is shorter than one millisecond. See [`Error`] for other
    /// failures.
    pub async fn expire(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Result<bool, Error> {
        let ms = ttl_ms(ttl)?.to_string();
        let parts = [b"PEXPIRE".as_slice(), key.as_ref(), ms.as_bytes()];
        Ok(number(&self.call(OwnedArgs::new(parts)).await?)? == 1)
    }

    /// Removes the time to live of `key`. Returns false if the key does not exist or has no TTL.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use std::time::Duration;
    /// store.set("session", "alice").await?;
    /// store.expire("session", Duration::from_secs(60)).await?;
    /// assert!(store.persist("session").await?);
    /// assert!(!store.persist("session").await?, "the key no longer has a TTL");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn persist(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(number(&self.call(OwnedArgs::new([b"PERSIST", key.as_ref()])).await?)? == 1)
    }

    /// Returns a cursor over all keys that start with `prefix`. An empty prefix matches every key
    /// in this handle's database.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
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
