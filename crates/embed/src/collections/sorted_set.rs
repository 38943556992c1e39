//! Implements the typed methods of [`Store`] for sorted sets.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use super::CommandArgs;
use crate::{Error, Store};

impl CommandArgs {
    /// Appends the minimum and the maximum of a score range.
    fn scores(self, scores: impl RangeBounds<f64>) -> Self {
        self.bound(scores.start_bound(), "-inf").bound(scores.end_bound(), "+inf")
    }

    fn bound(self, bound: Bound<&f64>, infinity: &str) -> Self {
        match bound {
            Bound::Included(score) => self.number(*score),
            Bound::Excluded(score) => self.arg(format!("({score}")),
            Bound::Unbounded => self.arg(infinity),
        }
    }

    /// Appends the argument that limits how many members the command returns. Commands parse an
    /// `i64`, so larger counts are capped.
    fn count(self, count: usize) -> Self {
        self.number(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

impl Store {
    /// Adds `(member, score)` pairs to a sorted set, and updates the scores of existing members.
    /// Returns the number of new members.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if a score is NaN. Returns
    /// [`Error::Invalid`] if `members` is empty. See [`Error`] for other failures.
    pub async fn zadd(
        &self,
        key: impl AsRef<[u8]>,
        members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>,
    ) -> Result<usize, Error> {
        let mut command = CommandArgs::new("ZADD").arg(key);
        for (member, score) in members {
            command = command.number(score).arg(member);
        }
        command.run(self).await
    }

    /// Adds `by` to the score of a sorted set member, and returns the new score. A missing member
    /// starts at 0.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if the new score would be NaN.
    /// See [`Error`] for other failures.
    pub async fn zincrby(
        &self,
        key: impl AsRef<[u8]>,
        member: impl AsRef<[u8]>,
        by: f64,
    ) -> Result<f64, Error> {
        CommandArgs::new("ZINCRBY").arg(key).number(by).arg(member).run(self).await
    }

    /// Returns the score of a sorted set member, or `None` if the member does not exist.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zscore(
        &self,
        key: impl AsRef<[u8]>,
        member: impl AsRef<[u8]>,
    ) -> Result<Option<f64>, Error> {
        CommandArgs::new("ZSCORE").arg(key).arg(member).run(self).await
    }

    /// Returns the rank of a sorted set member, or `None` if the member does not exist. The lowest
    /// score has rank 0.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zrank(
        &self,
        key: impl AsRef<[u8]>,
        member: impl AsRef<[u8]>,
    ) -> Result<Option<usize>, Error> {
        CommandArgs::new("ZRANK").arg(key).arg(member).run(self).await
    }

    /// Works like [`Store::zrank`], but the highest score has rank 0.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zrevrank(
        &self,
        key: impl AsRef<[u8]>,
        member: impl AsRef<[u8]>,
    ) -> Result<Option<usize>, Error> {
        CommandArgs::new("ZREVRANK").arg(key).arg(member).run(self).await
    }

    /// Returns the number of members in a sorted set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zcard(&self, key: impl AsRef<[u8]>) -> Result<usize, Error> {
        CommandArgs::new("ZCARD").arg(key).run(self).await
    }

    /// Counts the sorted set members whose scores are in a range, such as `1.0..5.0`.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if a bound is NaN. See
    /// [`Error`] for other failures.
    pub async fn zcount(
        &self,
        key: impl AsRef<[u8]>,
        scores: impl RangeBounds<f64>,
    ) -> Result<usize, Error> {
        CommandArgs::new("ZCOUNT").arg(key).scores(scores).run(self).await
    }

    /// Returns the members and scores from rank `start` to rank `stop`, inclusive, lowest score
    /// first. Negative ranks count from the end, so `0, -1` selects the whole sorted set.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zrange(
        &self,
        key: impl AsRef<[u8]>,
        start: i64,
        stop: i64,
    ) -> Result<Vec<(Bytes, f64)>, Error> {
        CommandArgs::new("ZRANGE")
            .arg(key)
            .number(start)
            .number(stop)
            .arg("WITHSCORES")
            .run(self)
            .await
    }

    /// Works like [`Store::zrange`], but starts at the highest score.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zrevrange(
        &self,
        key: impl AsRef<[u8]>,
        start: i64,
        stop: i64,
    ) -> Result<Vec<(Bytes, f64)>, Error> {
        let command = CommandArgs::new("ZREVRANGE").arg(key).number(start).number(stop);
        command.arg("WITHSCORES").run(self).await
    }

    /// Returns up to `limit` members and scores in a range such as `..=5.0`, lowest score first.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if a bound is NaN. See
    /// [`Error`] for other failures.
    pub async fn zrangebyscore(
        &self,
        key: impl AsRef<[u8]>,
        scores: impl RangeBounds<f64>,
        limit: Option<usize>,
    ) -> Result<Vec<(Bytes, f64)>, Error> {
        let mut command =
            CommandArgs::new("ZRANGEBYSCORE").arg(key).scores(scores).arg("WITHSCORES");
        if let Some(limit) = limit {
            command = command.args(["LIMIT", "0"]).count(limit);
        }
        command.run(self).await
    }

    /// Removes and returns up to `count` members with their scores, lowest score first.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zpopmin(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Vec<(Bytes, f64)>, Error> {
        CommandArgs::new("ZPOPMIN").arg(key).count(count).run(self).await
    }

    /// Removes and returns up to `count` members with their scores, highest score first.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. See [`Error`] for other failures.
    pub async fn zpopmax(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Vec<(Bytes, f64)>, Error> {
        CommandArgs::new("ZPOPMAX").arg(key).count(count).run(self).await
    }

    /// Removes members from a sorted set. Returns the number of removed members.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type. Returns [`Error::Invalid`] if
    /// `members` is empty. See [`Error`] for other failures.
    pub async fn zrem(
        &self,
        key: impl AsRef<[u8]>,
        members: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<usize, Error> {
        CommandArgs::new("ZREM").arg(key).args(members).run(self).await
    }

    /// Removes the sorted set members whose scores are in a range. Returns the number of removed
    /// members.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the key holds another type, or if a bound is NaN. See
    /// [`Error`] for other failures.
    pub async fn zremrangebyscore(
        &self,
        key: impl AsRef<[u8]>,
        scores: impl RangeBounds<f64>,
    ) -> Result<usize, Error> {
        CommandArgs::new("ZREMRANGEBYSCORE").arg(key).scores(scores).run(self).await
    }
}
