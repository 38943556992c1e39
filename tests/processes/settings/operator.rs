//! Tests random changes to settings and membership while nodes crash and clients write. Afterwards,
//! every member must have the expected settings and every acknowledged write.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::patience::{LONG, say, until};
use crate::seed::Random;
use crate::writer::WriteLoad;
use crate::{http, quorate};

/// Each round runs all of [`OPERATIONS`] in a random order.
const ROUNDS: usize = 3;
/// Clients need all addresses in advance. Nodes that have left are reused under a new name.
const NODES: usize = 5;
/// The settings to change, and the unit of their values.
const SETTINGS: [(&str, &str); 4] =
    [("max-memory", "mb"), ("history-size", "mb"), ("max-connections", ""), ("timeout", "")];
/// The setting that the operator copies into the flags.
const COPIED: &str = "busy-reply-threshold";

type Operation = (&'static str, fn(&mut Operator));

const OPERATIONS: [Operation; 14] = [
    ("set", Operator::set),
    ("set", Operator::set),
    ("reset", Operator::reset),
    ("set on one member", Operator::set_on_one_member),
    ("set without a majority", Operator::set_without_majority),
    ("copy a value into the flags", Operator::copy_into_flags),
    ("join", Operator::join),
    ("remove", Operator::remove),
    ("crash", Operator::crash),
    ("begin an absence", Operator::begin_absence),
    ("begin an absence", Operator::begin_absence),
    ("end the absence", Operator::end_absence),
    ("take over", Operator::take_over),
    ("upgrade", Operator::upgrade),
];

struct Operator {
    cluster: Cluster,
    random: Random,
    /// The member that is down.
    absent: Option<usize>,
    /// The number of nodes that have joined, which makes their names unique.
    joins: usize,
    /// The expected cluster-wide values.
    values: BTreeMap<&'static str, String>,
    /// The expected values that were set with `--node`.
    overrides: BTreeMap<(usize, &'static str), String>,
}

impl Operator {
    fn new(mut cluster: Cluster) -> Self {
        for _ in cluster.running().len()..NODES {
            cluster.plan(&[]);
        }
        let random = Random::new(cluster.seed());
        let (values, overrides) = (BTreeMap::new(), BTreeMap::new());
        Self { cluster, random, absent: None, joins: 0, values, overrides }
    }

    fn pick_running(&mut self) -> usize {
        let running = self.cluster.running();
        running[self.random.below(running.len())]
    }

    fn pick_setting(&mut self) -> (&'static str, String) {
        let (name, unit) = SETTINGS[self.random.below(SETTINGS.len())];
        (name, format!("{}{unit}", 300 + self.random.below(200)))
    }

    fn member_count(&self) -> usize {
        self.cluster.running().len() + usize::from(self.absent.is_some())
    }

    fn run(&mut self, words: &[&str]) -> quorate::ExitOutput {
        let node = self.pick_running();
        say(&format!("  {} through {}", words.join(" "), self.cluster.recipe(node).name));
        quorate::run(&[words, &["--addr", self.cluster.addr(node)]].concat())
    }

    fn change_everywhere(&mut self, name: &'static str, value: Option<String>) {
        let ended = match &value {
            Some(value) => self.run(&["config", "set", name, value]),
            None => self.run(&["config", "reset", name]),
        };
        assert!(ended.code == Some(0) || ended.err.contains("may still have the old"), "{ended:?}");
        self.overrides.retain(|(_, other), _| *other != name);
        self.values.remove(name);
        self.values.extend(value.map(|value| (name, value)));
    }

    fn set(&mut self) {
        let (name, value) = self.pick_setting();
        self.change_everywhere(name, Some(value));
    }

    fn reset(&mut self) {
        let (name, _) = self.pick_setting();
        self.change_everywhere(name, None);
    }

    fn set_on_one_member(&mut self) {
        self.check_settings();
        let (node, (name, value)) = (self.pick_running(), self.pick_setting());
        // If the survivor of a take-over had a higher limit, it would rightly refuse new members.
        let value = if name == "max-memory" { "256mb".to_owned() } else { value };
        let (id, addr) = (&self.cluster.recipe(node).name, self.cluster.addr(node));
        quorate::done(&["config", "set", name, &value, "--node", id, "--addr", addr]);
        self.overrides.insert((node, name), value);
    }

    fn set_without_majority(&mut self) {
        let survivor = self.pick_running();
        let mut others = self.cluster.running();
        others.retain(|node| *node != survivor);
        self.cluster.kill(&others);
        self.set();
        self.cluster.restart_after_kill(survivor);
        others.into_iter().for_each(|node| self.cluster.restart(node));
    }

    /// Sets a value while a member is down, and then adds it to the flags of the running members.
    /// No other operation changes this setting, because a reset would not restore its default.
    fn copy_into_flags(&mut self) {
        self.begin_absence();
        let value = format!("{}s", 6 + self.random.below(50));
        self.change_everywhere(COPIED, Some(value.clone()));
        for node in self.cluster.running() {
            self.cluster.recipe_mut(node).set(&[&format!("--{COPIED}"), &value]);
            self.cluster.restart_after_kill(node);
        }
    }

    fn join(&mut self) {
        let running = self.cluster.running();
        let is_free = |node: &usize| !running.contains(node) && self.absent != Some(*node);
        let Some(node) = (0..NODES).find(is_free) else { return };
        self.joins += 1;
        self.overrides.retain(|(other, _), _| *other != node);
        let name = format!("new{}", self.joins);
        let (dir, seeds) = (self.cluster.dir().join(&name), self.cluster.running_addrs().join(","));
        let recipe = self.cluster.recipe_mut(node);
        (recipe.name, recipe.data_dir) = (name, dir);
        recipe.flags = vec!["--join".to_owned(), seeds];
        self.cluster.restart(node);
        if self.random.below(2) == 0 {
            until("the new node has started", LONG, || self.cluster.status(node));
            self.cluster.restart_after_kill(node);
        }
        self.cluster.wait_for_voters(self.member_count());
    }

    fn remove(&mut self) {
        if self.member_count() == 3 {
            self.join();
        }
        // Wait until all members have the settings, so that the removed member is not the only one
        // that knows a value.
        self.check_settings();
        self.begin_absence();
        let name = self.cluster.recipe(self.absent.take().unwrap()).name.clone();
        until("the member is removed", LONG, || {
            let status = self.cluster.status(self.cluster.leader())?;
            if status.member(&name).is_none() {
                return Ok(());
            }
            // Retries must not consume random numbers, or a seed would not repeat its sequence.
            let addr = &self.cluster.running_addrs()[0];
            Err(quorate::run(&["member", "remove", &name, "--addr", addr]).err)
        });
        self.cluster.wait_for_voters(self.member_count());
    }

    fn crash(&mut self) {
        let node = self.pick_running();
        self.cluster.restart_after_kill(node);
    }

    fn begin_absence(&mut self) {
        if self.absent.is_none() {
            self.check_settings();
            let node = self.pick_running();
            self.cluster.kill(&[node]);
            self.absent = Some(node);
        }
    }

    fn end_absence(&mut self) {
        if let Some(node) = self.absent.take() {
            self.cluster.restart(node);
        }
    }

    /// Kills all members except one, which takes over. The survivor must have every acknowledged
    /// write, so it is the member that is still leader after the other members have been killed.
    fn take_over(&mut self) {
        self.check_settings();
        let survivor = until("the leader is the only survivor", LONG, || {
            let leader = self.cluster.leader();
            let mut others = self.cluster.running();
            others.retain(|node| *node != leader);
            self.cluster.kill(&others);
            if self.cluster.status(leader).is_ok_and(|status| status.text("/role") == "leader") {
                return Ok(leader);
            }
            others.into_iter().for_each(|node| self.cluster.restart(node));
            Err("the leader has changed".to_owned())
        });
        self.cluster.kill(&[survivor]);
        self.absent = None;
        let dir = self.cluster.recipe(survivor).data_dir.display().to_string();
        quorate::done(&["recover", "--data-dir", &dir, "--take-over", "--yes"]);
        self.cluster.restart(survivor);
        self.join();
        self.join();
    }

    /// Restarts the members one by one as a release that supports a newer cluster format.
    fn upgrade(&mut self) {
        let next_format = quorate_node::FORMATS.highest + 1;
        for node in 0..NODES {
            let formats = ("QUORATE_TEST_FORMATS".to_owned(), format!("1-{next_format}"));
            self.cluster.recipe_mut(node).variables = vec![formats];
        }
        for node in self.cluster.running() {
            self.cluster.terminate(node);
            self.cluster.restart(node);
            self.cluster.wait_until_ready();
        }
    }

    /// Waits until every running member has applied and stored the expected values.
    fn check_settings(&self) {
        for node in self.cluster.running() {
            let id = &self.cluster.recipe(node).name;
            until(&format!("{id} has the expected settings"), LONG, || self.compare(node));
        }
    }

    fn compare(&self, node: usize) -> Result<(), String> {
        let reply = http::get(self.cluster.addr(node), "/v1/settings");
        let reply = reply.map_err(|error| error.to_string())?.json();
        let settings = reply["settings"].as_array().ok_or_else(|| reply.to_string())?;
        for name in SETTINGS.map(|(name, _)| name).into_iter().chain([COPIED]) {
            let found = settings.iter().find(|setting| setting["name"] == name).unwrap();
            let expected = self.overrides.get(&(node, name)).or(self.values.get(name));
            let matches = match expected {
                Some(value) => found["value"] == *value,
                None => found["source"] == "default",
            };
            if !matches || !found["after_restart"].is_null() {
                return Err(format!("expected {expected:?}, found {found}"));
            }
        }
        Ok(())
    }
}

#[test]
fn every_member_has_the_settings_and_the_writes_after_random_operations() {
    let mut operator = Operator::new(Cluster::of(3));
    say(&format!("to repeat: {}", operator.cluster.again()));
    let load = WriteLoad::start(&operator.cluster, 2);
    for _ in 0..ROUNDS {
        let mut operations = OPERATIONS.to_vec();
        while !operations.is_empty() {
            let (name, operation) = operations.swap_remove(operator.random.below(operations.len()));
            say(name);
            operation(&mut operator);
            operator.cluster.wait_until_ready();
            load.go_on(10);
        }
    }
    operator.end_absence();
    operator.cluster.wait_until_ready();
    operator.check_settings();
    load.prove(&operator.cluster);
}
