//! Implements the typed methods of [`Store`] for hashes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::CommandArgs;
use crate::{Error, Store};

impl Store {
    /// Sets fields of a hash from `(field, value)` pairs. Returns the number of new fields.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `fields` is empty. See [`Error`] for other failures.
    pub async fn hset(
        &self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Result<usize, Error> {
        let mut command = CommandArgs::new("HSET").arg(key);
        for (field, value) in fields {
            command = command.arg(field).arg(value);
        }
        command.run(self).await
    }

    /// Sets a hash field only if the field does not exist. Returns true if the field was set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hsetnx(
        &self,
        key: impl AsRef<[u8]>,
        field: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        CommandArgs::new("HSETNX").arg(key).arg(field).arg(value).run(self).await
    }

    /// Returns the value of a hash field, or `None` if the field does not exist.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hget(
        &self,
        key: impl AsRef<[u8]>,
        field: impl AsRef<[u8]>,
    ) -> Result<Option<Bytes>, Error> {
        CommandArgs::new("HGET").arg(key).arg(field).run(self).await
    }

    /// Returns the values of hash fields in the order of `fields`, with `None` for each missing
    /// field.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `fields` is empty. See [`Error`] for other failures.
    pub async fn hmget(
        &self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        CommandArgs::new("HMGET").arg(key).args(fields).run(self).await
    }

    /// Returns all fields of a hash with their values.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hgetall(&self, key: impl AsRef<[u8]>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        CommandArgs::new("HGETALL").arg(key).run(self).await
    }

    /// Returns the field names of a hash, in no particular order.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hkeys(&self, key: impl AsRef<[u8]>) -> Result<Vec<Bytes>, Error> {
        CommandArgs::new("HKEYS").arg(key).run(self).await
    }

    /// Returns the values of a hash, in no particular order.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hvals(&self, key: impl AsRef<[u8]>) -> Result<Vec<Bytes>, Error> {
        CommandArgs::new("HVALS").arg(key).run(self).await
    }

    /// Returns true if a hash contains `field`.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hexists(
        &self,
        key: impl AsRef<[u8]>,
        field: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        CommandArgs::new("HEXISTS").arg(key).arg(field).run(self).await
    }

    /// Returns the number of fields in a hash.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn hlen(&self, key: impl AsRef<[u8]>) -> Result<usize, Error> {
        CommandArgs::new("HLEN").arg(key).run(self).await
    }

    /// Adds `by` to the integer in a hash field, and returns the new value. A missing field counts
    /// as 0.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if the value is not an integer
    /// or would overflow. See [`Error`] for other failures.
    pub async fn hincrby(
        &self,
        key: impl AsRef<[u8]>,
        field: impl AsRef<[u8]>,
        by: i64,
    ) -> Result<i64, Error> {
        CommandArgs::new("HINCRBY").arg(key).arg(field).number(by).run(self).await
    }

    /// Deletes fields from a hash. Returns the number of deleted fields.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `fields` is empty. See [`Error`] for other failures.
    pub async fn hdel(
        &self,
        key: impl AsRef<[u8]>,
        fields: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("HDEL").arg(key).args(fields).run(self).await
    }
}
