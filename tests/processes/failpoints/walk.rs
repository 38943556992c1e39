//! Drives a node through a failpoint scenario, and tracks the acknowledged writes that must survive
//! the crash.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;

use super::points::FailpointHit;
use crate::client::{NodeClient, Outcome};
use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, say, until};

pub(super) const ARMED: &str = "FAILPOINT";
pub(super) const ARRIVALS: &str = "FAILPOINT_ARRIVALS";
/// Enough for the log to outgrow the data within a few writes.
pub(super) const MEDIUM_BYTES: usize = 32 << 10;
/// Flags that trigger a snapshot after almost any growth of the log.
pub(super) const FLAGS: &[&str] = &["--snapshot-log-size", "1kb"];
/// More flushes than are needed to trigger a compaction.
pub(super) const FLUSHES: usize = 18;

/// The outcomes of the writes so far.
#[derive(Default)]
pub(super) struct WriteLedger {
    pub(super) acknowledged: BTreeMap<String, String>,
    /// Keys of writes that were not applied.
    pub(super) refused: Vec<String>,
    pub(super) writes: usize,
}

/// The state of a failpoint test: the cluster, the node to kill, and the writes to verify.
pub(super) struct FailpointRun {
    pub(super) cluster: Cluster,
    pub(super) victim: usize,
    pub(super) book: WriteLedger,
    pub(super) arrivals: PathBuf,
    pub(super) lives: usize,
    /// The number of acknowledged values that were verified after a crash.
    pub(super) found: usize,
    /// The victim's applied index when the load began.
    pub(super) began_at: u64,
}

/// How a scenario ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScenarioEnd {
    Died,
    Survived,
}

impl FailpointRun {
    pub(super) fn solo() -> Self {
        Self::alone(FLAGS)
    }

    pub(super) fn alone(flags: &[&str]) -> Self {
        let mut cluster = Cluster::empty(flags);
        say(&format!("again: {}", cluster.again()));
        let victim = cluster.add(JoinMode::Bootstrap);
        cluster.wait_until_ready();
        Self::of(cluster, victim)
    }

    pub(super) fn of(cluster: Cluster, victim: usize) -> Self {
        let arrivals = cluster.dir().join("arrivals");
        Self {
            cluster,
            victim,
            book: WriteLedger::default(),
            arrivals,
            lives: 0,
            found: 0,
            began_at: 0,
        }
    }

    /// Configures the victim's next run to crash at `point`, or without a `point` to record the
    /// failpoints that it reaches.
    pub(super) fn arm(&mut self, point: Option<&FailpointHit>) {
        drop(fs::remove_file(&self.arrivals));
        let variable = match point {
            Some(point) => (ARMED.to_owned(), format!("{}@{}", point.name, point.nth)),
            None => (ARRIVALS.to_owned(), self.arrivals.display().to_string()),
        };
        self.cluster.recipe_mut(self.victim).variables = vec![variable];
    }

    pub(super) fn arm_nothing(&mut self) {
        self.cluster.recipe_mut(self.victim).variables.clear();
    }

    pub(super) fn start_plain(&mut self) {
        self.arm_nothing();
        self.cluster.restart(self.victim);
    }

    pub(super) fn is_dead(&mut self) -> bool {
        let Some(status) = self.cluster.ended(self.victim) else {
            return !self.cluster.running().contains(&self.victim);
        };
        assert_eq!(status.signal(), Some(9), "it ended otherwise than by its point: {status}");
        true
    }

    /// Sends one write through the victim, and returns true if the victim is still alive.
    pub(super) fn write(&mut self, link: &mut NodeClient, value: String) -> bool {
        self.book.writes += 1;
        // Large values overwrite a single key. Every other value gets its own key.
        let key = if value.len() >= MEDIUM_BYTES {
            "heavy".to_owned()
        } else {
            format!("k{}", self.book.writes)
        };
        match link.call::<String>(&["SET", &key, &value]) {
            Outcome::Done(_) => {
                self.book.acknowledged.insert(key, value);
            }
            // The write may still take effect, so either the old or the new value is valid.
            Outcome::Unknown(_) | Outcome::Lost(_) if key == "heavy" => {
                self.book.acknowledged.remove(&key);
            }
            Outcome::NotApplied(_) if key != "heavy" => self.book.refused.push(key),
            Outcome::NotApplied(_) | Outcome::Unknown(_) | Outcome::Lost(_) => {}
        }
        !self.is_dead()
    }

    pub(super) fn write_some(&mut self, count: usize) -> ScenarioEnd {
        self.begin_load();
        let mut link = NodeClient::new(self.cluster.addr(self.victim));
        for _ in 0..count {
            let value = format!("v{}", self.book.writes);
            if !self.write(&mut link, value) {
                return ScenarioEnd::Died;
            }
        }
        ScenarioEnd::Survived
    }

    /// Overwrites a key with values of `each` bytes until `bytes` bytes have been written.
    pub(super) fn write_heavily(&mut self, bytes: usize, each: usize) -> ScenarioEnd {
        self.begin_load();
        let mut link = NodeClient::new(self.cluster.addr(self.victim));
        for step in 0..bytes.div_ceil(each) {
            let letter = char::from(b'a' + u8::try_from(step % 26).unwrap());
            if !self.write(&mut link, letter.to_string().repeat(each)) {
                return ScenarioEnd::Died;
            }
        }
        ScenarioEnd::Survived
    }

    /// Deletes the large value, because a node takes no snapshot while its log is smaller than its
    /// data.
    pub(super) fn lighten(&mut self) -> ScenarioEnd {
        self.book.acknowledged.remove("heavy");
        let victim = self.victim;
        self.wait_for("the heavy value goes", |cluster| {
            match cluster.try_once(victim, &["DEL", "heavy"]).0 {
                Outcome::Done(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Waits until `done`, or until the victim is dead.
    #[track_caller]
    pub(super) fn wait_for(
        &mut self,
        what: &str,
        mut done: impl FnMut(&Cluster) -> Result<(), String>,
    ) -> ScenarioEnd {
        until(what, LONG, || {
            if self.is_dead() {
                return Ok(ScenarioEnd::Died);
            }
            done(&self.cluster).map(|()| ScenarioEnd::Survived)
        })
    }

    pub(super) fn wait_until_it_serves(&mut self) -> ScenarioEnd {
        let victim = self.victim;
        self.wait_for("the node serves", |cluster| {
            let status = cluster.status(victim)?;
            let ready = crate::http::get(cluster.addr(victim), "/readyz");
            match ready.map_err(|error| error.to_string())?.status {
                200 => Ok(()),
                other => Err(format!("{other}: {status:?}")),
            }
        })
    }

    /// Writes until the engine has flushed some more times.
    pub(super) fn write_until_flushed_often(&mut self) -> ScenarioEnd {
        let flushes = |walk: &Self| {
            let metrics = crate::http::get(walk.cluster.addr(walk.victim), "/metrics").ok()?;
            let text = metrics.text();
            let line =
                text.lines().find(|line| line.starts_with("quorate_engine_flushes_total"))?;
            line.rsplit(' ').next()?.parse::<usize>().ok()
        };
        for round in 0..FLUSHES {
            let before = flushes(self);
            if self.write_some(20) == ScenarioEnd::Died {
                return ScenarioEnd::Died;
            }
            if self.write_heavily(4 * MEDIUM_BYTES, MEDIUM_BYTES) == ScenarioEnd::Died {
                return ScenarioEnd::Died;
            }
            let end = until("the engine flushes", LONG, || {
                if self.is_dead() {
                    return Ok(ScenarioEnd::Died);
                }
                let now = flushes(self);
                if now > before {
                    Ok(ScenarioEnd::Survived)
                } else {
                    Err(format!("{now:?} in round {round}"))
                }
            });
            if end == ScenarioEnd::Died {
                return ScenarioEnd::Died;
            }
        }
        ScenarioEnd::Survived
    }

    /// Waits for a snapshot whose index is past the start of the last load.
    pub(super) fn wait_for_a_snapshot(&mut self) -> ScenarioEnd {
        let (victim, began_at) = (self.victim, self.began_at);
        self.wait_for("a snapshot is made", move |cluster| {
            let index = cluster.status(victim)?.number("/snapshot/index");
            if index > began_at { Ok(()) } else { Err(format!("{index}, not after {began_at}")) }
        })
    }

    /// Waits until the disk engine has removed, in the background, the state that a snapshot
    /// replaced.
    pub(super) fn wait_for_the_old_state_to_go(&mut self) -> ScenarioEnd {
        let dir = self.cluster.recipe(self.victim).data_dir.join("engine");
        self.wait_for("the old state is removed", |_| {
            // The memory engine has no such directory.
            let names = fs::read_dir(&dir).into_iter().flatten().map(|it| it.unwrap().file_name());
            let states = Vec::from_iter(names.filter(|it| it.as_bytes().starts_with(b"state-")));
            if states.len() <= 1 { Ok(()) } else { Err(format!("{states:?}")) }
        })
    }

    pub(super) fn begin_load(&mut self) {
        // Ignore the error if the node is dead, because the load will detect that.
        let status = self.cluster.status(self.victim);
        self.began_at = status.map_or(0, |status| status.number("/applied"));
    }

    /// Restarts the victim after a crash, and verifies that it recovers with every acknowledged
    /// write.
    #[track_caller]
    pub(super) fn come_back(&mut self) {
        self.lives += 1;
        self.start_plain();
        assert_eq!(self.wait_until_it_serves(), ScenarioEnd::Survived);
        self.verify();
    }

    #[track_caller]
    pub(super) fn verify(&mut self) {
        self.found += self.book.acknowledged.len();
        for key in &self.book.refused {
            let found: i64 = self.cluster.ask(self.victim, &["EXISTS", key]);
            assert_eq!(found, 0, "{key} was said not to be applied");
        }
        let all: Vec<_> = self.book.acknowledged.iter().collect();
        for chunk in all.chunks(500) {
            let mut words = vec!["MGET"];
            words.extend(chunk.iter().map(|(key, _)| key.as_str()));
            let found: Vec<Option<String>> = self.cluster.ask(self.victim, &words);
            for ((key, value), found) in chunk.iter().zip(found) {
                let brief = |text: &str| text.chars().take(40).collect::<String>();
                assert!(
                    found.as_ref() == Some(*value),
                    "{key} = {} was acknowledged, but is {:?}",
                    brief(value),
                    found.as_deref().map(brief)
                );
            }
        }
    }

    /// Returns how often the victim reached each failpoint.
    pub(super) fn arrived(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for line in fs::read_to_string(&self.arrivals).unwrap().lines() {
            *counts.entry(line.to_owned()).or_default() += 1;
        }
        counts
    }
}

impl FailpointRun {
    pub(super) fn clear(&mut self) {
        let dir = &self.cluster.recipe(self.victim).data_dir;
        fs::remove_dir_all(dir).unwrap();
        fs::create_dir(dir).unwrap();
        self.book = WriteLedger::default();
    }

    pub(super) fn leave(&self, file: &str) {
        fs::write(self.cluster.recipe(self.victim).data_dir.join(file), "half of it").unwrap();
    }

    /// Crashes the victim while it writes the log's first manifest, and arms `next` for the
    /// following run.
    pub(super) fn bootstrap_half_way(&mut self, next: Option<&FailpointHit>) {
        let here = FailpointHit { name: "log/manifest.tmp write half".to_owned(), nth: 1 };
        self.arm(Some(&here));
        self.cluster.restart(self.victim);
        assert_eq!(self.wait_until_it_serves(), ScenarioEnd::Died);
        let snapshots = self.cluster.recipe(self.victim).data_dir.join("snapshots");
        fs::create_dir_all(snapshots).unwrap();
        self.leave("snapshots/snapshot-1-making.tmp");
        self.arm(next);
    }

    /// Kills and restarts the victim as if it had crashed during a snapshot. The test creates the
    /// partial snapshot file itself, so that the cleanup at startup does not depend on timing.
    pub(super) fn restart_now(&mut self) {
        self.cluster.kill(&[self.victim]);
        self.leave("snapshots/snapshot-1-making.tmp");
        self.cluster.restart(self.victim);
    }
}
