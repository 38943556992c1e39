//! Tests backups under random administrative operations while a client writes. Every acknowledged
//! write must become restorable, or an alarm must report that it is not. No backup may be deleted
//! before its retention period ends.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_backup::Name;
use quorate_backup::archive::exact_time;
use rustix::process::Signal;

use crate::client::{NodeClient, Outcome};
use crate::cluster::{Cluster, JoinMode};
use crate::import::servers::text;
use crate::patience::{LONG, say, until};
use crate::quorate::{done, run};
use crate::schedule::coverage::alarms;
use crate::schedule::{names, shown};
use crate::seed::Random;

const SCHEDULE: [&str; 6] = ["--backup-every", "4s", "--backup-keep", "4", "--archive-every", "1s"];
/// Under the test's schedule, a backup is retained at least until another backup is this much
/// newer.
const KEPT_MS: u64 = 12_000;

#[derive(Clone, Copy, Debug)]
enum Operation {
    BackUp,
    BackUpMoreOften,
    KeepMore,
    RotateKey,
    KillOne,
    KillAll,
    JoinWithoutSettings,
    Restore,
}

const OPERATIONS: [Operation; 8] = [
    Operation::BackUp,
    Operation::BackUpMoreOften,
    Operation::KeepMore,
    Operation::RotateKey,
    Operation::KillOne,
    Operation::KillAll,
    Operation::JoinWithoutSettings,
    Operation::Restore,
];

/// The keys whose writes were acknowledged.
type AckedKeys = Arc<Mutex<BTreeSet<String>>>;

/// Writes new keys until the result is dropped.
fn start_writer(cluster: &Cluster) -> AckedKeys {
    let acknowledged = AckedKeys::default();
    let shared = Arc::downgrade(&acknowledged);
    let mut links = Vec::from_iter(cluster.addrs().iter().map(|addr| NodeClient::new(addr)));
    std::thread::spawn(move || {
        for (number, node) in (0..links.len()).cycle().enumerate() {
            let Some(acknowledged) = shared.upgrade() else { return };
            let key = format!("key:{number}");
            if let Outcome::Done(_) = links[node].call::<String>(&["SET", &key, "v"]) {
                acknowledged.lock().unwrap().insert(key);
            }
            std::thread::sleep(Duration::from_millis(40));
        }
    });
    acknowledged
}

struct Operator {
    acknowledged: AckedKeys,
    cluster: Cluster,
    random: Random,
    place: String,
    key_file: String,
    has_shards: bool,
    /// The nodes without backup settings. An alarm is acceptable only while such nodes exist.
    unconfigured: Vec<usize>,
    /// Every scheduled backup that the location has contained.
    seen: BTreeSet<Name>,
}

fn settings<'a>(place: &'a str, key_file: &'a str) -> Vec<&'a str> {
    [&SCHEDULE[..], &["--backup-to", place, "--backup-key-file", key_file]].concat()
}

impl Operator {
    fn start(shards: &[&str]) -> Self {
        let mut cluster = Cluster::empty(&[]);
        say(cluster.again());
        let [place, key_file] = ["place", "key"].map(|name| text(&cluster.dir().join(name)));
        done(&["backup", "keygen", &key_file]);
        let flags = settings(&place, &key_file);
        cluster.add_with_flags(JoinMode::Bootstrap, &[&flags, shards].concat());
        cluster.add_with_flags(JoinMode::Join, &flags);
        cluster.add_with_flags(JoinMode::Join, &flags);
        cluster.wait_for_voters(3);
        let (acknowledged, random) = (start_writer(&cluster), Random::new(cluster.seed()));
        let (has_shards, unconfigured, seen) = (!shards.is_empty(), Vec::new(), BTreeSet::new());
        Self { acknowledged, cluster, random, place, key_file, has_shards, unconfigured, seen }
    }

    fn operate(mut self) {
        self.command(&["member", "policy", "--voters", "3"]);
        let rounds = if std::env::var_os("QUORATE_TEST_ALL").is_some() { 2 } else { 1 };
        for _ in 0..rounds {
            let mut remaining = OPERATIONS.to_vec();
            while !remaining.is_empty() {
                let operation = remaining.swap_remove(self.random.below(remaining.len()));
                say(&format!("operator: {operation:?}"));
                self.perform(operation);
                let writes = 1 + self.random.below(20);
                self.wait_for_writes(writes);
                self.check_retention();
            }
        }
        self.configure_all();
        self.check_restore();
    }

    fn perform(&mut self, operation: Operation) {
        match operation {
            Operation::BackUp => {
                let place = format!("{}/", self.place);
                self.command(&["backup", "create", &place, "--backup-key-file", &self.key_file]);
            }
            Operation::BackUpMoreOften => self.back_up_more_often(),
            Operation::KeepMore => {
                self.configure_all();
                let count = 4 + self.random.below(4);
                self.command(&["config", "set", "backup-keep", &count.to_string()]);
            }
            Operation::RotateKey => self.rotate_key(),
            Operation::KillOne => {
                let node = self.random.below(self.cluster.running().len());
                self.cluster.kill(&[node]);
                self.wait_for_writes(10);
                self.cluster.restart(node);
            }
            Operation::KillAll => {
                let nodes = self.cluster.running();
                self.cluster.kill(&nodes);
                nodes.into_iter().for_each(|node| self.cluster.restart(node));
            }
            Operation::JoinWithoutSettings => self.join_without_settings(),
            Operation::Restore => self.check_restore(),
        }
    }

    /// Repeats a command until it succeeds, because the cluster may be recovering from a kill.
    fn command(&self, words: &[&str]) {
        until(&words.join(" "), 2 * LONG, || {
            let ended = run(&[words, &["--addr", self.cluster.addr(0)]].concat());
            if ended.code == Some(0) { Ok(()) } else { Err(format!("{ended:?}")) }
        });
    }

    fn wait_for_writes(&self, more: usize) {
        let count = || self.acknowledged.lock().unwrap().len();
        let wanted = count() + more;
        until("writes are acknowledged", 2 * LONG, || {
            if count() >= wanted { Ok(()) } else { Err(format!("{} of {wanted}", count())) }
        });
    }

    fn wait_for_backups(&mut self, more: usize) {
        let wanted = self.seen.len() + more;
        until("more backups", 2 * LONG, || {
            self.check_retention();
            if self.seen.len() >= wanted { Ok(()) } else { Err(format!("{:?}", self.seen.last())) }
        });
    }

    fn back_up_more_often(&mut self) {
        self.configure_all();
        self.command(&["config", "set", "backup-keep", "16"]);
        self.command(&["config", "set", "backup-every", "1s"]);
        self.wait_for_backups(4);
        self.command(&["config", "reset", "backup-every"]);
        self.command(&["config", "reset", "backup-keep"]);
        self.wait_for_backups(1);
    }

    fn rotate_key(&mut self) {
        // SIGHUP would terminate a process that has only just started.
        self.cluster.wait_until_ready();
        let keys = fs::read_to_string(&self.key_file).unwrap() + &done(&["backup", "keygen", "-"]);
        let temporary = self.cluster.dir().join("new-key");
        fs::write(&temporary, keys).unwrap();
        fs::rename(temporary, &self.key_file).unwrap();
        for node in self.cluster.running() {
            self.cluster.process(node).signal(Signal::HUP);
        }
    }

    /// Grows the cluster to six nodes, so that a balance moves a whole shard to the new ones.
    fn join_without_settings(&mut self) {
        while self.cluster.running().len() < 6 {
            self.unconfigured.push(self.cluster.add(JoinMode::Join));
        }
        self.cluster.wait_until_ready();
        if self.has_shards {
            self.command(&["shard", "balance"]);
        }
    }

    /// Checks the effect of the missing backup settings, and then adds them as the alarm advises.
    fn configure_all(&mut self) {
        if !self.unconfigured.is_empty() {
            self.check_restore();
        }
        for node in std::mem::take(&mut self.unconfigured) {
            self.cluster.recipe_mut(node).set(&settings(&self.place, &self.key_file));
            self.cluster.restart_after_kill(node);
            shown(&self.cluster, node, "it has a schedule", |backup| backup.is_object());
        }
    }

    fn check_retention(&mut self) {
        let place = Path::new(&self.place);
        let removed = self.seen.iter().rfind(|it| !place.join(it.to_string()).exists()).cloned();
        self.seen.extend(names(place).iter().filter_map(|name| Name::parse(name)));
        if let Some((removed, newest)) = removed.zip(self.seen.last()) {
            // Compare with the current time, because retention also runs just before a backup,
            // whose file does not exist yet.
            let now_ms = quorate::env::real::env().clock.wall_ms().max(newest.at_ms);
            assert!(removed.at_ms + KEPT_MS <= now_ms, "{removed} is gone; the newest is {newest}");
        }
    }

    /// Waits until a restore contains all writes so far, or until an alarm explains why not.
    fn check_restore(&self) {
        let expected = self.acknowledged.lock().unwrap().clone();
        // A member that leaves a shard archives its last entries for a moment after the move.
        let since = exact_time(quorate::env::real::env().clock.wall_ms() + 3000);
        until("acknowledged writes are restorable", 2 * LONG, || {
            // A restore is expensive, and the archive grows only once per second.
            std::thread::sleep(Duration::from_secs(2));
            if !self.unconfigured.is_empty() && !alarms(&self.cluster, 0, "archive-")?.is_empty() {
                return Ok(());
            }
            self.check_archive_grows(&since)?;
            let missing = expected.difference(&self.restore()?).count();
            if missing == 0 { Ok(()) } else { Err(format!("{missing} keys are missing")) }
        });
    }

    /// Checks that every shard has archived a write since the time `since`. A restore alone does
    /// not prove that, because the frequent backups contain the same writes.
    fn check_archive_grows(&self, since: &str) -> Result<(), String> {
        let log = run(&[
            "backup",
            "log",
            &self.place,
            "--since",
            since,
            "--backup-key-file",
            &self.key_file,
        ]);
        let prefixes: &[&str] = if self.has_shards { &["1:", "2:"] } else { &[""] };
        let absent = prefixes.iter().find(|it| !log.out.lines().any(|line| line.starts_with(**it)));
        absent.map_or(Ok(()), |it| Err(format!("no entry {it}* is archived: {}", log.err)))
    }

    /// Restores the end of the archive as a new cluster, and returns its keys.
    fn restore(&self) -> Result<BTreeSet<String>, String> {
        let mut new = Cluster::empty(&["--engine", "memory"]);
        let data = new.dir().join("restored");
        let source = [&self.place, "--until", "end", "--backup-key-file", &self.key_file];
        let restore = ["backup", "restore", "--data-dir", &text(&data), "--id", "n1"];
        let ended = run(&[&restore[..], &source].concat());
        if ended.code != Some(0) {
            return Err(ended.err);
        }
        new.add_as(JoinMode::Wait, |recipe| recipe.data_dir = data);
        new.wait_until_ready();
        Ok(new.ask(0, &["KEYS", "*"]))
    }
}

#[test]
fn acknowledged_writes_stay_restorable_through_random_operations() {
    Operator::start(&[]).operate();
}

#[test]
fn with_shards_acknowledged_writes_stay_restorable_or_an_alarm_is_raised() {
    Operator::start(&["--shards", "2"]).operate();
}
