//! Runs the [goldenscript]s in `testscripts`. Set `QUORATE_BLESS=1` to overwrite the expected
//! output with the actual output.
//!
//! An upper-case word starts a client command, and the commands in one block are sent together.
//! [`ScriptRunner::act`] and [`setups`] define the other commands. The output shows the leader, the
//! entries that leaders append, completed background jobs, and the replies to clients.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::IoSlice;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use goldenscript::{Block, Command, Context, Runner};
use quorate_api::{EvictionOrder, EvictionPolicy};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_env::disk::{OpenMode, read_file};

use super::cluster::Cluster;
use super::world::{DIR, ReplicaFixture, ReplicaSetup, member};
use crate::encoding::members::{ConfChangeMetadata, DesiredRole, Member};

#[derive(Default)]
struct ScriptRunner {
    cluster: Cluster,
    /// The position of the node to which the current client is connected.
    current: usize,
}

/// Converts a node name, such as `n1` or `n2`, to the node's position in the cluster.
fn position(name: &str) -> usize {
    name[1..].parse::<usize>().unwrap() - 1
}

fn id(name: &str) -> NodeId {
    NodeId(position(name) as u64 + 1)
}

/// Returns the node setups that the script command `nodes COUNT [OPTION=VALUE ...]` describes.
fn setups(count: u64, options: &[(&str, &str)]) -> Vec<ReplicaSetup> {
    let mut setups: Vec<_> = (0..count).map(|_| ReplicaSetup::new(count)).collect();
    for (at, setup) in setups.iter_mut().enumerate() {
        let settings = &mut setup.settings;
        for option in options {
            match *option {
                ("policy", "allkeys-lru") => {
                    settings.eviction_policy = EvictionPolicy::AllKeys(EvictionOrder::Lru);
                }
                ("snapshot_log_bytes", bytes) => {
                    settings.snapshot_log_bytes = bytes.parse().unwrap();
                }
                ("entries_kept", entries) => settings.entries_kept = entries.parse().unwrap(),
                ("scrub_every_s", s) => {
                    settings.scrub_every = Duration::from_secs(s.parse().unwrap());
                }
                ("misapplies" | "rots", node) if position(node) != at => {}
                // This node writes a record differently, so its digest differs from then on.
                ("misapplies", _) => setup.members[0].1.instance += 1,
                // This node's engine has a record that no command wrote, so its state digest still
                // matches the other nodes' digests.
                ("rots", _) => setup.engine.put(&[1, 0xff], Bytes::from_static(b"rot")).unwrap(),
                _ => panic!("unknown option {option:?}"),
            }
        }
    }
    setups
}

/// Corrupts one byte of `text` in the log of `world`.
fn damage_log(world: &ReplicaFixture, text: &str) {
    let dir = Path::new(DIR).join("log");
    let places = world.disk.list(&dir).unwrap().into_iter().find_map(|name| {
        let bytes = read_file(&*world.disk, &dir.join(&name)).unwrap();
        Some((name, bytes.windows(text.len()).position(|it| it == text.as_bytes())?))
    });
    let (name, at) = places.unwrap();
    let file = world.disk.open(&dir.join(name), OpenMode::Write).unwrap();
    file.write_at(&[IoSlice::new(b"?")], at as u64).unwrap();
}

impl ScriptRunner {
    /// Executes a script command that acts as a client.
    fn act(&mut self, words: &[&str]) {
        let world = &mut self.cluster.nodes[self.current];
        match *words {
            // Selects the client that sends the following commands, and the node to which it
            // connects.
            ["client", name, node] => {
                self.current = position(node);
                self.cluster.nodes[self.current].speak_as(name);
            }
            ["stale"] => world.read_stale(),
            ["login", user] => world.log_in(user),
            ["hangup"] => world.hang_up(),
            // Sends a command with the numbers from 1 to `count` as further arguments.
            ["many", count, ref command @ ..] => {
                let numbers = (1..=count.parse::<u32>().unwrap()).map(|n| format!(" {n}"));
                world.command(&(command.join(" ") + &String::from_iter(numbers)));
            }
            // Sets a key to a value of the given size in bytes.
            ["large", key, bytes] => {
                world.command(&format!("SET {key} {}", ".".repeat(bytes.parse().unwrap())));
            }
            // Sends a command `count` times, each in its own entry. Shows only the last output.
            ["repeat", count, ref command @ ..] => {
                let before = self.cluster.shown.len();
                for _ in 0..count.parse::<u32>().unwrap() {
                    self.cluster.shown.truncate(before);
                    self.cluster.nodes[self.current].submit(command.to_vec());
                    self.cluster.settle();
                }
            }
            _ => self.operate(words),
        }
    }

    /// Executes a script command that controls the nodes or the network.
    fn operate(&mut self, words: &[&str]) {
        let cluster = &mut self.cluster;
        match *words {
            ["pass", ms] => cluster.pass(ms.parse().unwrap()),
            ["transfer", from, to] => {
                assert!(cluster.nodes[position(from)].replica.transfer(id(to)));
            }
            ["kill", node] => assert!(cluster.nodes[position(node)].replica.kill_script()),
            ["isolate", node] => cluster.isolated = Some(id(node)),
            // Isolates the node as soon as this text appears in the test output, so before another
            // node gets the log entry that contains the text.
            ["isolate", node, "at", text] => cluster.isolate_at = Some((id(node), text.to_owned())),
            ["disconnect", node] => cluster.disconnect(id(node)),
            ["heal"] => cluster.heal(),
            // Pauses this worker thread on the named nodes, or on all nodes, until `release`.
            ["hold", lane, ref nodes @ ..] => {
                for (at, world) in cluster.nodes.iter().enumerate() {
                    if nodes.is_empty() || nodes.iter().any(|node| position(node) == at) {
                        world.outside.held.lock().unwrap().insert(lane.to_owned());
                    }
                }
            }
            // Resumes the named worker threads, or all worker threads.
            ["release", ref lanes @ ..] => {
                let stays = |lane: &String| !lanes.is_empty() && !lanes.contains(&&**lane);
                cluster.nodes.iter().for_each(|it| it.outside.held.lock().unwrap().retain(stays));
            }
            // Sets the cluster's memory limit.
            ["limit", bytes] => {
                for ReplicaFixture { replica, .. } in &mut cluster.nodes {
                    replica.set_cluster_limits(bytes.parse().unwrap(), BTreeMap::new());
                }
            }
            ["damage", node, text] => damage_log(&cluster.nodes[position(node)], text),
            ["drain", node] => cluster.nodes[position(node)].replica.begin_to_drain(),
            ["stop", node] => cluster.nodes[position(node)].stop("it was told to".to_owned()),
            // n1 adds a learner.
            ["add", name] => {
                let learner = Member { desired_role: DesiredRole::StaysLearner, ..member(name) };
                let steps = vec![MemberChange::AddLearner(id(name))];
                let change = ConfigurationChange {
                    steps,
                    context: ConfChangeMetadata::Put(id(name), learner).encode(),
                };
                cluster.nodes[0].replica.change_members(&change).unwrap();
            }
            _ => panic!("unknown action {words:?}"),
        }
    }
}

impl Runner for ScriptRunner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let (mut args, mut words) = (command.consume_args(), vec![command.name.as_str()]);
        words.extend(std::iter::from_fn(|| args.next_pos()));
        if let ["nodes", count] = *words {
            let options = Vec::from_iter(std::iter::from_fn(|| args.next_key()));
            self.cluster.start(setups(count.parse()?, &options));
        } else if command.name.starts_with(char::is_uppercase) {
            self.cluster.nodes[self.current].submit(words);
        } else {
            self.cluster.settle();
            self.act(&words);
        }
        args.reject_next()?;
        Ok(std::mem::take(&mut self.cluster.shown))
    }

    fn end_block(&mut self, _: &Block) -> Result<String, Box<dyn Error>> {
        self.cluster.settle();
        Ok(std::mem::take(&mut self.cluster.shown))
    }
}

#[expect(clippy::disallowed_methods, reason = "test scripts are files of the repository")]
fn replay(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testscripts").join(name);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        let script = std::fs::read_to_string(&path).unwrap();
        let shown = goldenscript::generate(&mut ScriptRunner::default(), &script).unwrap();
        return std::fs::write(&path, shown).unwrap();
    }
    goldenscript::run(&mut ScriptRunner::default(), path).unwrap();
}

macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { replay(concat!(stringify!($name), ".txt")); })*
    };
}

scripts! { write read transaction expiry waiting script members staging long_entry }
scripts! { snapshot eviction users scrub divergence availability links }
scripts! { write_failover read_failover waiting_failover script_failover staging_failover }
scripts! { snapshot_failover eviction_failover users_failover scrub_failover divergence_failover }
scripts! { expiry_failover members_failover eviction_postings }
scripts! { write_deposed }
