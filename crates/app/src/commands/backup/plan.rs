//! Parses and validates the settings for scheduled backups and their retention.

use std::time::Duration;

use quorate_api::duration::{self, LONGEST};
use quorate_api::settings::{ALL, SettingOwner};
use quorate_backup::{Retention, ScheduleConfig};

use super::encryption;
use super::place::{self, BackupLocation};
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{self, period};

const KEPT: std::ops::RangeInclusive<u64> = 1..=100_000;
const PERIODS: std::ops::RangeInclusive<u64> = 0..=10_000;

/// Returns the node's backup plan, or `None` if backups are disabled. The destination is not
/// accessed, because its outage must not prevent the database from starting.
///
/// # Errors
/// A setting is not valid.
pub(crate) fn of_node(layers: &Layers) -> Result<Option<ScheduleConfig>, Failure> {
    // Validate the S3 settings even if no bucket is configured, to report typos early.
    place::style(layers)?;
    place::role_source(layers)?;
    place::encryption(layers)?;
    encryption::keys(layers)?;
    let Some(place) = BackupLocation::of(layers, "backup-to")? else {
        let rows = ALL.iter().filter(|row| matches!(row.target, SettingOwner::Backups));
        // A file written by `--print-config` also lists the defaults, so ignore default values.
        let defaults = Layer::of_defaults(SERVE);
        // Allow backup settings that were stored at runtime, even while backups are disabled. If
        // the operator had to reset them, the next backup would use the default retention and
        // remove too many older backups.
        let given = |name| layers.get(name).filter(|it| *it.source != Source::Stored);
        let changed = |name| given(name).filter(|it| Some(it.text) != defaults.get(name));
        return match rows.map(|row| row.name).find_map(changed) {
            Some(given) => Err(given
                .refused("this setting needs --backup-to, which specifies the backup location")),
            None => Ok(None),
        };
    };
    let every = layers.require("backup-every", period, "specify the interval between backups")?;
    let count = layers.require(
        "backup-keep",
        |it| settings::number(it, KEPT),
        "specify the number of backups to keep",
    )?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let periods = |name| {
        let number = layers.require(
            name,
            |it| settings::number(it, PERIODS),
            "specify the number of backups to keep",
        );
        number.map(|number| usize::try_from(number).unwrap_or(usize::MAX))
    };
    let (daily, weekly) = (periods("backup-keep-daily")?, periods("backup-keep-weekly")?);
    let age = layers.parse("backup-max-age", period)?;
    let time = |text: &str| duration::parse_seconds(text, None, Duration::ZERO..=LONGEST);
    let before_loss = layers.require(
        "backup-keep-before-loss",
        time,
        "specify how long to keep the last backup from before a large loss of keys",
    )?;
    let retention = Retention { count, every, age, daily, weekly, before_loss };
    let archive_every = layers.parse("archive-every", period)?;
    let destination = place.destination(layers)?.into();
    Ok(Some(ScheduleConfig { destination, every, retention, archive_every }))
}

/// Rejects a `plan` that removes backups sooner than `least`, the plan from the node's own
/// settings. Otherwise, an attacker with a stolen password could erase the data and then its
/// backups.
///
/// # Errors
/// `plan` has a shorter retention than `least`, or backups are not configured.
pub(crate) fn check_keeps(
    plan: Option<&ScheduleConfig>,
    least: Option<&ScheduleConfig>,
) -> Result<(), Failure> {
    let (Some(plan), Some(least)) = (plan, least) else {
        return Err(Failure::usage(
            "this setting needs --backup-to, which specifies the backup location",
        ));
    };
    let keeps = |ScheduleConfig { every, retention: it, .. }: &ScheduleConfig| {
        let [count, daily, weekly] = [it.count, it.daily, it.weekly].map(|number| number as u64);
        let age = it.age.map_or(u64::MAX, |age| age.as_secs());
        [count, daily, weekly, age, it.before_loss.as_secs(), every.as_secs().saturating_mul(count)]
    };
    if keeps(plan).into_iter().zip(keeps(least)).all(|(wanted, least)| wanted >= least) {
        return Ok(());
    }
    Err(Failure::usage(
        "this change would delete backups sooner than the node's flags, environment variables and \
         configuration file allow. Retention can only be reduced by editing that startup \
         configuration. To shorten backup-every, raise backup-keep first",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::layers::Source;

    fn plan(flags: &[(&'static str, &str)]) -> Result<Option<ScheduleConfig>, Failure> {
        let mut layer = Layer::new(Source::Flag);
        flags.iter().for_each(|(name, text)| layer.put(name, *text));
        of_node(&Layers::new(SERVE, vec![layer, Layer::of_defaults(SERVE)]))
    }

    #[test]
    fn a_new_backup_plan_may_lengthen_the_required_retention_but_not_shorten_it() {
        let with = |flags: &[(&'static str, &'static str)]| {
            plan(&[flags, &[("backup-to", "/b")]].concat()).unwrap()
        };
        let (daily, often) = (("backup-keep-daily", "7"), ("backup-every", "30m"));
        for (flags, is_allowed) in [
            (&[daily][..], true),
            (&[daily, often, ("backup-keep", "48")], true),
            (&[daily, often], false),
            (&[daily, ("backup-every", "99d"), ("backup-keep", "1")], false),
            (&[daily, ("backup-max-age", "1d")], false),
            (&[daily, ("backup-keep-before-loss", "0s")], false),
            (&[], false),
        ] {
            let checked = check_keeps(with(flags).as_ref(), with(&[daily]).as_ref());
            assert_eq!(checked.is_ok(), is_allowed, "{flags:?}");
        }
    }

    #[test]
    fn backup_to_enables_hourly_backups_with_the_default_retention() {
        assert!(plan(&[]).unwrap().is_none());
        let plan = plan(&[("backup-to", "/b"), ("backup-max-age", "2d")]).unwrap().unwrap();
        let age = Some(Duration::from_secs(2 * 86_400));
        let (every, before_loss) = (plan.every, Duration::from_hours(7 * 24));
        let retention = Retention { count: 24, every, age, daily: 0, weekly: 0, before_loss };
        assert_eq!((plan.every.as_secs(), plan.retention), (3600, retention));
    }

    #[test]
    fn wrong_settings_are_refused_without_repeating_a_password() {
        let (dir, s3) = (("backup-to", "/b"), ("backup-to", "s3://abc"));
        for (flags, advice) in [
            (&[("backup-every", "2h")][..], "needs --backup-to"),
            (&[("archive-every", "10s")], "needs --backup-to"),
            (&[dir, ("archive-every", "500ms")], "from 1s"),
            (&[dir, ("backup-every", "60")], "as in 30m"),
            (&[dir, ("backup-every", "0s")], "from 1s"),
            (&[dir, ("backup-keep", "0")], "from 1 to"),
            (&[("backup-to", "gs://abc")], "s3://BUCKET"),
            (&[("backup-to", "s3:/abc")], "s3://BUCKET"),
            (&[("backup-to", "nas:/srv/backups")], "/mnt/backups, or s3://BUCKET"),
            (&[("backup-to", "me:hunter2@nas:/srv")], "/mnt/backups, or s3://BUCKET"),
            (&[("backup-to", "s3://me:hunter2@abc")], "without credentials"),
            (&[s3, ("s3-endpoint", "http://me:hunter2@localhost")], "without credentials"),
            (&[("backup-key-file", "AGE-SECRET-KEY-1hunter2")], "name of a file"),
            (&[dir, ("backup-key-file", "/no/such")], "No such file"),
            (&[dir, ("backup-key-file", "/dev/null")], "has no key"),
            (&[("s3-role-source", "ec2")], "container or instance"),
            (&[s3, ("s3-region", "a/b")], "eu-west-1"),
            (&[s3, ("s3-credentials-file", "/no/such")], "No such file"),
        ] {
            let text = plan(flags).unwrap_err().to_string();
            assert!(text.contains(advice) && !text.contains("hunter2"), "{text}");
        }
    }
}
