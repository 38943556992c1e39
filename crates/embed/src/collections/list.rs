//! Implements the typed methods of [`Store`] for lists.

use std::time::Duration;

use bytes::Bytes;

use super::CommandArgs;
use crate::{Error, Store};

impl CommandArgs {
    /// Appends the timeout argument to a `BLPOP` or `BRPOP` command, and executes the command.
    async fn wait_for_element(
        self,
        store: &Store,
        timeout: Option<Duration>,
    ) -> Result<Option<(Bytes, Bytes)>, Error> {
        // Round up to 1 ms, because the command treats a timeout of 0 as "wait indefinitely".
        let timeout = timeout.map_or(Duration::ZERO, |time| time.max(Duration::from_millis(1)));
        let popped: Option<[Bytes; 2]> = self.number(timeout.as_secs_f64()).run(store).await?;
        Ok(popped.map(|[key, element]| (key, element)))
    }
}

impl Store {
    /// Inserts each element at the head of a list, so the last of `elements` becomes the head.
    /// Returns the new length.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `elements` is empty. See [`Error`] for other failures.
    pub async fn lpush(
        &self,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("LPUSH").arg(key).args(elements).run(self).await
    }

    /// Appends elements to a list. Returns the new length.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `elements` is empty. See [`Error`] for other failures.
    pub async fn rpush(
        &self,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("RPUSH").arg(key).args(elements).run(self).await
    }

    /// Removes and returns the first element of a list, or returns `None` if the list is empty.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn lpop(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        CommandArgs::new("LPOP").arg(key).run(self).await
    }

    /// Removes and returns the last element of a list, or returns `None` if the list is empty.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn rpop(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        CommandArgs::new("RPOP").arg(key).run(self).await
    }

    /// Waits until one of the lists has an element, and removes the first element of that list.
    /// Returns `(key, element)`, or `None` when `timeout` expires. Without a timeout, the method
    /// waits indefinitely, regardless of [`Store::timeout`].
    ///
    /// If you drop the future, or the call fails because no majority responds, the node pushes an
    /// element that it has already removed back to the list. The element is lost only if the node
    /// stops first. If you set [`Store::idempotency_key`], the method returns without waiting.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if a key holds another type. Returns [`Error::Invalid`] if
    /// `keys` is empty. See [`Error`] for other failures.
    pub async fn blpop(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        timeout: Option<Duration>,
    ) -> Result<Option<(Bytes, Bytes)>, Error> {
        CommandArgs::new("BLPOP").args(keys).wait_for_element(self, timeout).await
    }

    /// Works like [`Store::blpop`], but removes the last element of the list.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if a key holds another type. Returns [`Error::Invalid`] if
    /// `keys` is empty. See [`Error`] for other failures.
    pub async fn brpop(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        timeout: Option<Duration>,
    ) -> Result<Option<(Bytes, Bytes)>, Error> {
        CommandArgs::new("BRPOP").args(keys).wait_for_element(self, timeout).await
    }

    /// Returns the length of a list.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn llen(&self, key: impl AsRef<[u8]>) -> Result<usize, Error> {
        CommandArgs::new("LLEN").arg(key).run(self).await
    }

    /// Returns the list element at `index`, or `None` if the index is out of range. The first
    /// element has index 0, and the last has index -1.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn lindex(&self, key: impl AsRef<[u8]>, index: i64) -> Result<Option<Bytes>, Error> {
        CommandArgs::new("LINDEX").arg(key).number(index).run(self).await
    }

    /// Returns the list elements from `start` to `stop`, inclusive. Negative indexes count from the
    /// end, so `0, -1` selects the whole list.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn lrange(
        &self,
        key: impl AsRef<[u8]>,
        start: i64,
        stop: i64,
    ) -> Result<Vec<Bytes>, Error> {
        CommandArgs::new("LRANGE").arg(key).number(start).number(stop).run(self).await
    }

    /// Replaces the list element at `index`. Negative indexes count from the end.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if the list has no such
    /// element. See [`Error`] for other failures.
    pub async fn lset(
        &self,
        key: impl AsRef<[u8]>,
        index: i64,
        element: impl AsRef<[u8]>,
    ) -> Result<(), Error> {
        CommandArgs::new("LSET").arg(key).number(index).arg(element).run(self).await
    }

    /// Removes the first `count` occurrences of `element` from a list. A negative count searches
    /// from the end, and 0 removes all occurrences. Returns the number of removed elements.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn lrem(
        &self,
        key: impl AsRef<[u8]>,
        count: i64,
        element: impl AsRef<[u8]>,
    ) -> Result<usize, Error> {
        CommandArgs::new("LREM").arg(key).number(count).arg(element).run(self).await
    }

    /// Keeps only the list elements from `start` to `stop`, inclusive. Negative indexes count from
    /// the end.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn ltrim(&self, key: impl AsRef<[u8]>, start: i64, stop: i64) -> Result<(), Error> {
        CommandArgs::new("LTRIM").arg(key).number(start).number(stop).run(self).await
    }
}
