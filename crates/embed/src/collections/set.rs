//! Implements the typed methods of [`Store`] for sets.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::CommandArgs;
use crate::{Error, Store};

impl Store {
    /// Adds members to a set. Returns the number of new members.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `members` is empty. See [`Error`] for other failures.
    pub async fn sadd(
        &self,
        key: impl AsRef<[u8]>,
        members: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("SADD").arg(key).args(members).run(self).await
    }

    /// Removes members from a set. Returns the number of removed members.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `members` is empty. See [`Error`] for other failures.
    pub async fn srem(
        &self,
        key: impl AsRef<[u8]>,
        members: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("SREM").arg(key).args(members).run(self).await
    }

    /// Removes and returns a random member of a set, or returns `None` if the set is empty.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn spop(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        CommandArgs::new("SPOP").arg(key).run(self).await
    }

    /// Returns true if a set contains `member`.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn sismember(
        &self,
        key: impl AsRef<[u8]>,
        member: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        CommandArgs::new("SISMEMBER").arg(key).arg(member).run(self).await
    }

    /// Returns the number of members in a set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn scard(&self, key: impl AsRef<[u8]>) -> Result<usize, Error> {
        CommandArgs::new("SCARD").arg(key).run(self).await
    }

    /// Returns all members of a set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn smembers(&self, key: impl AsRef<[u8]>) -> Result<BTreeSet<Bytes>, Error> {
        CommandArgs::new("SMEMBERS").arg(key).run(self).await
    }

    /// Returns the members that are in all of the sets.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if a key holds another type. Returns [`Error::Invalid`] if
    /// `keys` is empty. See [`Error`] for other failures.
    pub async fn sinter(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<BTreeSet<Bytes>, Error> {
        let members: Vec<Bytes> = CommandArgs::new("SINTER").args(keys).run(self).await?;
        Ok(members.into_iter().collect())
    }

    /// Returns the members that are in any of the sets.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if a key holds another type. Returns [`Error::Invalid`] if
    /// `keys` is empty. See [`Error`] for other failures.
    pub async fn sunion(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<BTreeSet<Bytes>, Error> {
        let members: Vec<Bytes> = CommandArgs::new("SUNION").args(keys).run(self).await?;
        Ok(members.into_iter().collect())
    }

    /// Returns the members of the first set that are in none of the other sets.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if a key holds another type. Returns [`Error::Invalid`] if
    /// `keys` is empty. See [`Error`] for other failures.
    pub async fn sdiff(
        &self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<BTreeSet<Bytes>, Error> {
        let members: Vec<Bytes> = CommandArgs::new("SDIFF").args(keys).run(self).await?;
        Ok(members.into_iter().collect())
    }
}
