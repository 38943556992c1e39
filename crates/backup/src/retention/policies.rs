//! Records each member's retention policy in the backup location, so that no member deletes a
//! backup that another member's policy keeps.
//!
//! A policy is a file named
//! `retention-<cluster>-<node>-<count>-<every>-<age>-<daily>-<weekly>-<before loss>.policy`, with
//! times in seconds. Only the name is read, so a retired encryption key does not matter. The policy
//! of a removed member is ignored, but stays: a lagging member would mistake a new member's policy
//! for it.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::Retention;
use crate::Destination;

const SUFFIX: &str = ".policy";
/// Explains the file to an operator who opens it.
const CONTENT: &[u8] = b"No member deletes a backup that the policy in this file's name keeps.\n";

fn prefix_of(cluster: &str) -> String {
    format!("retention-{cluster}-")
}

/// Parses the part of a file name after the prefix into a Raft ID and a policy. Ignores additional
/// fields, which later versions may append.
fn parse(text: &str) -> Option<(u64, Retention)> {
    let mut fields = text.strip_suffix(SUFFIX)?.split('-');
    let mut next = || fields.next()?.parse::<u64>().ok();
    let node = next()?;
    let retention = Retention {
        count: next()?.try_into().ok()?,
        every: Duration::from_secs(next()?),
        age: Some(Duration::from_secs(next()?)).filter(|age| !age.is_zero()),
        daily: next()?.try_into().ok()?,
        weekly: next()?.try_into().ok()?,
        before_loss: Duration::from_secs(next()?),
    };
    Some((node, retention))
}

impl Retention {
    /// Records this policy for the member `node`, in place of the member's earlier policy.
    pub(crate) fn publish(
        self,
        destination: &dyn Destination,
        cluster: &str,
        node: u64,
    ) -> io::Result<()> {
        let Self { count, daily, weekly, .. } = self;
        let [every, age, before_loss] =
            [self.every, self.age.unwrap_or_default(), self.before_loss].map(|it| it.as_secs());
        let prefix = format!("{}{node}-", prefix_of(cluster));
        let name = format!("{prefix}{count}-{every}-{age}-{daily}-{weekly}-{before_loss}{SUFFIX}");
        let files = destination.list(&prefix)?;
        // Order matters: the member must have a policy at all times.
        if files.iter().all(|file| file.name != name) {
            match destination.create(&name, 0) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                upload => {
                    let mut upload = upload?;
                    upload.write_all(CONTENT)?;
                    upload.finish()?;
                }
            }
        }
        let mut earlier = files.iter().filter(|it| it.name != name && it.name.ends_with(SUFFIX));
        earlier.try_for_each(|file| destination.remove(&file.name))
    }

    /// Extends this policy by the recorded policies of the members with the Raft IDs `others`.
    pub(crate) fn with_policies_of(
        self,
        destination: &dyn Destination,
        cluster: &str,
        others: &[u64],
    ) -> io::Result<Self> {
        if others.is_empty() {
            return Ok(self);
        }
        let prefix = prefix_of(cluster);
        let files = destination.list(&prefix)?;
        let policies = files.iter().filter_map(|file| parse(file.name.strip_prefix(&prefix)?));
        let policies = policies.filter(|(node, _)| others.contains(node));
        Ok(policies.fold(self, |merged, (_, policy)| merged.merge(policy)))
    }

    /// Returns the policy with the more generous value of each limit.
    fn merge(self, other: Self) -> Self {
        let count = self.count.max(other.count);
        // Multiplying one policy's count by the other's interval would keep far more than either.
        let span_s = self.recent_span_s().max(other.recent_span_s());
        Self {
            count,
            every: Duration::from_secs(span_s.div_ceil(count.max(1) as u64)),
            age: self.age.zip(other.age).map(|(own, other)| own.max(other)),
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            before_loss: self.before_loss.max(other.before_loss),
        }
    }

    /// Returns the length of the period in which the count limit removes no backup.
    fn recent_span_s(self) -> u64 {
        if self.count > 1 { self.every.as_secs().saturating_mul(self.count as u64) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Directory;

    const HOUR: Duration = Duration::from_hours(1);
    const SHORT: Retention = Retention {
        count: 2,
        every: HOUR,
        age: Some(HOUR),
        daily: 0,
        weekly: 0,
        before_loss: HOUR,
    };

    #[test]
    fn retention_merges_only_the_latest_policy_of_each_current_cluster_member() {
        let dir = tempfile::tempdir().unwrap();
        let place = Directory::new(dir.path());
        let long =
            Retention { count: 3, age: None, daily: 7, weekly: 4, before_loss: 9 * HOUR, ..SHORT };
        let merged = |others: &[u64]| SHORT.with_policies_of(&place, "aa", others).unwrap();
        long.publish(&place, "aa", 21).unwrap();
        long.publish(&place, "aab", 2).unwrap();
        SHORT.publish(&place, "aa", 2).unwrap();
        assert_eq!((merged(&[2, 21]), merged(&[2, 3])), (long, SHORT));
        SHORT.publish(&place, "aa", 21).unwrap();
        assert_eq!(merged(&[2, 21]), SHORT);
    }

    #[test]
    fn merging_retention_policies_keeps_the_larger_count_and_the_longer_time_span() {
        let hourly = Retention { count: 24, ..SHORT };
        let often = Retention { count: 720, every: Duration::from_mins(1), ..SHORT };
        assert_eq!(hourly.merge(often), Retention { every: Duration::from_mins(2), ..often });
    }
}
