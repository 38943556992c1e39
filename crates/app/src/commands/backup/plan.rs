//! The settings of scheduled backups.

use quorate_backup::{Plan, Retention};

use super::place::{self, Place};
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, period};

const KEPT: std::ops::RangeInclusive<u64> = 1..=100_000;

/// The plan of a node; `None` if it makes no backups. The destination is not touched: its outage
/// must not keep the database from starting.
///
/// # Errors
/// A setting is not valid.
pub(crate) fn of_node(layers: &Layers) -> Result<Option<Plan>, Failure> {
    // A typo must not wait until there is a bucket.
    place::style(layers)?;
    place::encryption(layers)?;
    let Some(place) = Place::of(layers, "backup-to")? else {
        let names = ["backup-every", "backup-keep", "backup-max-age"];
        // A file that `--print-config` has written names the defaults, too.
        let defaults = Layer::of_defaults(SERVE);
        let changed = |name| layers.get(name).filter(|it| Some(it.text) != defaults.get(name));
        return match names.into_iter().find_map(changed) {
            Some(given) => Err(given.refused("it needs --backup-to: say where the backups go")),
            None => Ok(None),
        };
    };
    let every = layers.require("backup-every", period, "say how often")?;
    let count = layers.require("backup-keep", |it| settings::number(it, KEPT), "say how many")?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let retention = Retention { count, age: layers.parse("backup-max-age", period)? };
    Ok(Some(Plan { destination: place.destination(layers)?.into(), every, retention }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::layers::Source;

    fn plan(flags: &[(&'static str, &str)]) -> Result<Option<Plan>, Failure> {
        let mut layer = Layer::new(Source::Flag);
        flags.iter().for_each(|(name, text)| layer.put(name, *text));
        of_node(&Layers::new(SERVE, vec![layer, Layer::of_defaults(SERVE)]))
    }

    #[test]
    fn a_destination_alone_makes_a_plan() {
        assert!(plan(&[]).unwrap().is_none());
        let plan = plan(&[("backup-to", "/b"), ("backup-max-age", "2d")]).unwrap().unwrap();
        let age = Some(Duration::from_secs(2 * 86_400));
        assert_eq!((plan.every.as_secs(), plan.retention), (3600, Retention { count: 24, age }));
    }

    #[test]
    fn wrong_settings_are_refused_without_repeating_a_password() {
        let (dir, s3) = (("backup-to", "/b"), ("backup-to", "s3://abc"));
        for (flags, advice) in [
            (&[("backup-every", "2h")][..], "needs --backup-to"),
            (&[dir, ("backup-every", "60")], "as in 30m"),
            (&[dir, ("backup-every", "0s")], "from 1s"),
            (&[dir, ("backup-keep", "0")], "from 1 to"),
            (&[("backup-to", "gs://abc")], "s3://BUCKET"),
            (&[("backup-to", "s3:/abc")], "s3://BUCKET"),
            (&[("backup-to", "nas:/srv/backups")], "/mnt/backups, or s3://BUCKET"),
            (&[("backup-to", "me:hunter2@nas:/srv")], "/mnt/backups, or s3://BUCKET"),
            (&[("backup-to", "s3://me:hunter2@abc")], "without credentials"),
            (&[s3, ("s3-endpoint", "http://me:hunter2@localhost")], "without credentials"),
            (&[s3, ("s3-region", "a/b")], "eu-west-1"),
            (&[s3, ("s3-credentials-file", "/no/such")], "No such file"),
        ] {
            let text = plan(flags).unwrap_err().to_string();
            assert!(text.contains(advice) && !text.contains("hunter2"), "{text}");
        }
    }
}
