//! Implements the library's transactions, which correspond to Redis `MULTI`, `EXEC` and `WATCH`.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::{ErrorCode, OwnedArgs, Reply, ReplyError, Watch};

use crate::error::Error;
use crate::kv::{Revision, odd, ttl_ms};
use crate::requests::CommandOrTransaction;
use crate::store::Store;
use crate::versioned::Lock;

/// A list of commands that execute atomically if all of the transaction's conditions hold. If any
/// condition fails, no command executes. Pass the transaction to [`Store::transaction`].
///
/// ```
/// # quorate::blocking::run(async {
/// # let node = quorate::Builder::new("n1").in_memory().start().await?;
/// # let store = node.store();
/// use quorate::Transaction;
/// store.increment("alice", 100).await?;
/// let alice = store.get_entry("alice").await?.expect("just written");
/// let transfer = Transaction::new()
///     .require("alice", alice.revision)
///     .increment("alice", -30)
///     .increment("bob", 30);
/// assert!(store.transaction(transfer.clone()).await?.is_some());
/// // The transfer changed the revision of "alice", so the condition now fails.
/// assert!(store.transaction(transfer).await?.is_none());
/// assert_eq!(store.get("bob").await?.as_deref(), Some(&b"30"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    watches: Vec<WatchCondition>,
    commands: Vec<OwnedArgs>,
    error: Option<Error>,
}

/// A condition on the revisions of keys or on a lock, which must hold for a transaction to execute.
#[derive(Clone, Debug)]
enum WatchCondition {
    Key { key: Bytes, revision: u64, seen: u64 },
    Watched(Watched),
    Lock { key: Bytes, token: i64 },
}

/// The revisions that a set of keys had when [`Store::watch`] was called. Pass this value to
/// [`Transaction::require_unchanged`].
#[derive(Clone, Debug)]
pub struct Watched {
    db: u8,
    keys: Vec<(Bytes, u64)>,
    seen: u64,
}

/// A value for `Watch::seen` (the revision at which a watched key was read) that is later than any
/// real revision. With this value, a transaction requires only that the key is absent when the
/// transaction executes, even if the key was created and deleted before.
///
/// The highest value is reserved: it makes the cluster check an import's progress, not the key.
const WHENEVER: u64 = Watch::OF_IMPORT - 1;

/// The error for a condition on a lock in a cluster that cannot evaluate the condition yet.
const LOCKS_NEED_UPGRADE: &str = "Transaction::require_held is unavailable until every member of \
    the cluster runs version 0.7.0 or later: upgrade the other members, and start any that are \
    stopped";

impl Transaction {
    /// Creates a transaction without commands or conditions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the condition that the current revision of `key` is `revision`.
    #[must_use]
    pub fn require(self, key: impl AsRef<[u8]>, revision: Revision) -> Self {
        self.requiring(key.as_ref(), revision.0, revision.0)
    }

    /// Adds the condition that `key` does not exist.
    #[must_use]
    pub fn require_absent(self, key: impl AsRef<[u8]>) -> Self {
        self.requiring(key.as_ref(), 0, WHENEVER)
    }

    /// Adds the condition that none of the `watched` keys has been modified since the call to
    /// [`Store::watch`]. A key counts as modified even if its old value was later restored.
    #[must_use]
    pub fn require_unchanged(mut self, watched: &Watched) -> Self {
        self.watches.push(WatchCondition::Watched(watched.clone()));
        self
    }

    /// Adds the condition that `lock`, which can also be the leadership of an election, is still
    /// held. The cluster evaluates the condition atomically with the commands, so a holder that was
    /// paused cannot write after its successor has acquired the lock.
    ///
    /// The condition is equivalent to [`Lock::is_held`], and works in every database. It becomes
    /// false permanently when the cluster deletes the holder's key, which can be later than
    /// [`Lock::lost`] completes. Acquiring the lock again does not make the old condition true.
    ///
    /// [`Store::transaction`] fails with [`Error::Rejected`] until every member of the cluster runs
    /// version 0.7.0 or later.
    #[must_use]
    pub fn require_held(mut self, lock: &Lock) -> Self {
        self.watches.push(WatchCondition::Lock { key: lock.key().clone(), token: lock.token() });
        self
    }

    fn requiring(mut self, key: &[u8], revision: u64, seen: u64) -> Self {
        let key = Bytes::copy_from_slice(key);
        self.watches.push(WatchCondition::Key { key, revision, seen });
        self
    }

    /// Queues a `SET` command that sets `key` to `value`.
    #[must_use]
    pub fn set(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.push([b"SET", key.as_ref(), value.as_ref()])
    }

    /// Queues a `DEL` command that deletes `key`.
    #[must_use]
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.push([b"DEL", key.as_ref()])
    }

    /// Queues an `INCRBY` command that adds `by` to the integer stored at `key`.
    #[must_use]
    pub fn increment(self, key: impl AsRef<[u8]>, by: i64) -> Self {
        self.push([b"INCRBY", key.as_ref(), by.to_string().as_bytes()])
    }

    /// Queues a `PEXPIRE` command that sets the time to live of `key`. `ttl` must be at least one
    /// millisecond.
    #[must_use]
    pub fn expire(mut self, key: impl AsRef<[u8]>, ttl: Duration) -> Self {
        match ttl_ms(ttl) {
            Ok(ms) => self.push([b"PEXPIRE", key.as_ref(), ms.to_string().as_bytes()]),
            Err(error) => {
                self.error.get_or_insert(error);
                self
            }
        }
    }

    /// Queues any Redis command that reads or writes keys. `parts` contains the command name
    /// followed by the arguments.
    #[must_use]
    pub fn command<I>(mut self, parts: I) -> Self
    where
        I: IntoIterator<Item: AsRef<[u8]>>,
    {
        self.commands.push(OwnedArgs::new(parts));
        self
    }

    fn push<const N: usize>(mut self, parts: [&[u8]; N]) -> Self {
        self.commands.push(OwnedArgs::new(parts));
        self
    }

    fn watches(&self, db: u8) -> Result<Vec<Watch>, Error> {
        let mut watches = Vec::new();
        for requirement in &self.watches {
            match requirement {
                WatchCondition::Key { key, revision, seen } => {
                    watches.push(Watch { db, key: key.clone(), revision: *revision, seen: *seen });
                }
                WatchCondition::Lock { key, token } => {
                    watches.push(Watch::of_lock(key.clone(), *token));
                }
                WatchCondition::Watched(watched) if watched.db != db => {
                    return Err(Error::invalid(
                        "the keys were watched in another database; use the same database for \
                         the watch and the transaction",
                    ));
                }
                WatchCondition::Watched(watched) => {
                    let watch = |(key, revision): &(Bytes, u64)| Watch {
                        db,
                        key: key.clone(),
                        revision: *revision,
                        seen: watched.seen,
                    };
                    watches.extend(watched.keys.iter().map(watch));
                }
            }
        }
        Ok(watches)
    }
}

impl Store {
    /// Executes `transaction` and returns one reply per command. If a condition fails, no command
    /// executes and the result is `None`.
    ///
    /// As in Redis, there is no rollback: a failing command produces a [`Reply::Error`], and the
    /// other commands still take effect.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn transaction(&self, transaction: Transaction) -> Result<Option<Vec<Reply>>, Error> {
        let watches = transaction.watches(self.db())?;
        if let Some(error) = transaction.error {
            return Err(error);
        }
        let calls = transaction.commands.into_iter().map(|args| self.owned(args));
        let calls: Vec<_> = calls.collect::<Result<_, _>>()?;
        if let Some(call) = calls.iter().find(|call| !(call.spec.is_read() || call.spec.is_write()))
        {
            let text = format!(
                "{} is not allowed in a transaction, because it does not read or write keys",
                call.spec.name
            );
            return Err(Error::invalid(text));
        }
        // With an older cluster format, the cluster would abort a transaction that has a lock
        // condition, as if the lock were lost.
        if watches.iter().any(|watch| watch.db == Watch::OF_LOCK)
            && !self.has_format(Watch::LOCK_FORMAT).await?
        {
            let message = LOCKS_NEED_UPGRADE.into();
            return Err(Error::Rejected(ReplyError { code: ErrorCode::Err, message }));
        }
        let multi = quorate_api::Transaction { watches, calls, idempotency: self.name()? };
        match self.execute(CommandOrTransaction::Transact(multi)).await? {
            Reply::Array(replies) => Ok(Some(replies)),
            Reply::NilArray => Ok(None),
            other => Err(odd(&other)),
        }
    }

    /// Records the current revisions of `keys`, like Redis `WATCH`. Pass the result to
    /// [`Transaction::require_unchanged`] to abort a transaction if any of the keys has changed.
    /// The keys do not have to exist.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let store = node.store();
    /// use quorate::Transaction;
    /// let watched = store.watch(["stock", "reserved"]).await?;
    /// store.set("reserved", "1").await?;
    /// let sell = Transaction::new().require_unchanged(&watched).increment("stock", -1);
    /// assert!(store.transaction(sell).await?.is_none(), "a watched key has changed");
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if `keys` is empty. See [`Error`] for other failures.
    pub async fn watch<I>(&self, keys: I) -> Result<Watched, Error>
    where
        I: IntoIterator<Item: AsRef<[u8]>>,
    {
        let keys: Vec<_> =
            keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        if keys.is_empty() {
            return Err(Error::invalid("watch requires at least one key"));
        }
        let name = Bytes::from_static(b"REVISIONS");
        let parts = std::iter::once(&name).chain(&keys);
        let reply = self.call(OwnedArgs::new(parts)).await?;
        let Reply::Array(numbers) = &reply else { return Err(odd(&reply)) };
        let number = |reply: &Reply| match reply {
            Reply::Int(number) => u64::try_from(*number).map_err(|_| odd(reply)),
            other => Err(odd(other)),
        };
        let numbers: Vec<u64> = numbers.iter().map(number).collect::<Result<_, _>>()?;
        match numbers.split_last() {
            Some((seen, revisions)) if revisions.len() == keys.len() => {
                let keys = keys.into_iter().zip(revisions.iter().copied()).collect();
                Ok(Watched { db: self.db(), keys, seen: *seen })
            }
            _ => Err(odd(&reply)),
        }
    }
}
