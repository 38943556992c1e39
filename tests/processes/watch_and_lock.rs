//! Tests `quorate watch` and `quorate lock` against real nodes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::http_versioned::{done, put_once, wait_for_waiters};
use crate::patience::{LONG, until};
use crate::quorate;
use crate::quorate::binary;

/// A background command whose output goes to a file. The command is killed on drop.
struct RunningCommand {
    child: Child,
    out: PathBuf,
}

impl RunningCommand {
    fn start(dir: &Path, name: &str, args: &[&str]) -> Self {
        let out = dir.join(name);
        let mut command = quorate::command(args);
        command.current_dir(dir).stdin(Stdio::null()).stdout(File::create(&out).unwrap());
        Self { child: command.spawn().unwrap(), out }
    }

    /// Waits until the output has at least `count` lines, and returns the lines.
    fn lines(&self, count: usize) -> Vec<String> {
        until(&format!("{count} lines of output"), LONG, || {
            let text = fs::read_to_string(&self.out).unwrap();
            let lines = Vec::from_iter(text.lines().map(str::to_owned));
            (lines.len() >= count && text.ends_with('\n')).then_some(lines).ok_or(text)
        })
    }

    fn code(&mut self) -> Option<i32> {
        until("its end", LONG, || self.child.try_wait().unwrap().ok_or(String::new())).code()
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            self.terminate();
        }
    }
}

/// All addresses, the leader's first.
fn leader_first(cluster: &Cluster) -> String {
    let nodes = [cluster.leader()].into_iter().chain(cluster.followers());
    Vec::from_iter(nodes.map(|node| cluster.addr(node))).join(",")
}

#[test]
fn watch_prints_every_change_once_when_its_node_is_killed() {
    let mut cluster = Cluster::of(3);
    let (addrs, leader) = (leader_first(&cluster), cluster.leader());
    let addr = &cluster.addr(cluster.followers()[0]).to_owned();
    let args = ["watch", "w/", "--prefix", "--from", "1", "--count", "4", "--addr", &addrs];
    let mut watch = RunningCommand::start(cluster.dir(), "watch", &args);
    done(addr, "PUT keys/w/a%20b", "\x1b[2J\n");
    watch.lines(1);
    cluster.kill(&[leader]);
    ["other", "w/1", "w/2"].into_iter().for_each(|key| put_once(addr, key));
    done(addr, "DELETE keys/w/1", "");
    assert_eq!(watch.code(), Some(0));
    let expected = [r#"2 put "w/a b" "\x1b[2J\n""#, "4 put w/1 v", "5 put w/2 v", "6 delete w/1"];
    assert_eq!(watch.lines(4), expected);

    let one = quorate::json(&["watch", "w/2", "--from", "2", "--count", "1", "--addr", &addrs]);
    assert_eq!((&one["revision"], &one["events"][0]["key"]), (&"5".into(), &Value::from("w/2")));
    done(addr, "POST compact", r#"{"revision":5}"#);
    let refusal = quorate::refused(&["watch", "--from", "2", "--addr", &addrs]);
    assert!(refusal.contains("before revision 5 has been compacted"), "{refusal}");
    assert!(quorate::refused(&["watch", "--addr", cluster.addr(leader)]).contains("refused"));
}

#[test]
fn watch_suggests_set_versioned_when_a_matching_redis_key_is_written() {
    let cluster = Cluster::of(1);
    let (addr, out) = (cluster.addr(0), cluster.dir().join("errors"));
    let mut command = quorate::command(&["watch", "config/", "--prefix", "--addr", addr]);
    command.stdin(Stdio::null()).stderr(File::create(&out).unwrap());
    let watch = RunningCommand { child: command.spawn().unwrap(), out };
    quorate::done(&["set", "config/a", "1", "--addr", addr]);
    assert!(watch.lines(1)[0].contains("`quorate set --versioned`"));
}

#[test]
fn quorate_lock_passes_the_fencing_token_to_its_child_and_returns_its_exit_code() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let lock = |words: &[&str]| quorate::run(&[&["lock", "job", "--addr", addr], words].concat());
    let script = r#"echo "$QUORATE_LOCK_TOKEN ${QUORATE_LOCK_KEY%/*} $0"; exit 7"#;
    let ended = lock(&["--", "sh", "-c", script, "a, --b"]);
    assert_eq!((ended.code, &*ended.out, &*ended.err), (Some(7), "2 job a, --b\n", ""));
    let signalled = "trap 'exit 9' USR1; kill -USR1 $PPID; while :; do sleep 0.05; done";
    assert_eq!(lock(&["--", "sh", "-c", signalled]).code, Some(9));
    let mut nohup = std::process::Command::new("nohup");
    nohup.env("QUORATE_CONNECTION", "off");
    nohup.args([binary(), "lock", "job", "--addr", addr, "--", "sh", "-c"]);
    assert!(nohup.arg("kill -HUP $PPID $$").output().unwrap().status.success());
    assert_eq!(lock(&["--", "/no/such/program"]).code, Some(127));
    assert_eq!(lock(&["--ttl", "30s", "--wait", "1m", "--", "true"]).code, Some(0));
    assert_eq!(lock(&["--ttl", "1", "--", "true"]).code, Some(2));

    let args = ["lock", "job", "--addr", addr, "--", "sh", "-c", "echo in; exec sleep 600"];
    let mut holder = RunningCommand::start(cluster.dir(), "holder", &args);
    holder.lines(1);
    for wait in ["0", "1"] {
        assert_eq!(lock(&["--wait", wait, "--", "true"]).code, Some(75));
    }
    let mut waiter = RunningCommand::start(cluster.dir(), "waiter", &args);
    wait_for_waiters(addr, "job", 1);
    let (held, locks) =
        (done(addr, "GET locks/job", ""), quorate::json(&["locks", "--addr", addr]));
    let [listed] = &locks["locks"].as_array().unwrap()[..] else { panic!("{locks}") };
    assert_eq!((&listed["name"], &listed["waiting"]), (&"job".into(), &1.into()));
    assert_eq!(listed["token"], held["holder"]["create_revision"]);
    assert_eq!(quorate::done(&["locks", "other", "--addr", addr]).lines().count(), 1);
    for running in [&mut waiter, &mut holder] {
        running.terminate();
        assert_eq!(running.code(), Some(143));
    }
    let slow = r#"sh -c 'trap "sleep 0.3; echo out; exit" TERM; echo in; sleep 600 & wait' & wait"#;
    let mut shell = RunningCommand::start(cluster.dir(), "shell", &[&args[..7], &[slow]].concat());
    shell.lines(1);
    shell.terminate();
    assert_eq!(shell.code(), Some(143));
    assert_eq!(fs::read_to_string(&shell.out).unwrap(), "in\nout\n");
    assert_eq!(done(addr, "GET leases", "")["leases"], serde_json::json!([]));
}

#[test]
fn lock_runs_one_command_at_a_time_when_its_node_is_killed() {
    let mut cluster = Cluster::of(3);
    let (addrs, leader) = (leader_first(&cluster), cluster.leader());
    let addr = &cluster.addr(cluster.followers()[0]).to_owned();
    let script = "mkdir inside && echo $QUORATE_LOCK_TOKEN && until [ -e go ]; do sleep 0.05; done \
                  && rmdir inside";
    let args = ["lock", "job", "--ttl", "30", "--addr", &addrs, "--", "sh", "-c", script];
    let mut all = Vec::new();
    for waiting in 0..3 {
        all.push(RunningCommand::start(cluster.dir(), &format!("lock{waiting}"), &args));
        wait_for_waiters(addr, "job", waiting);
    }
    all[0].lines(1);
    cluster.kill(&[leader]);
    put_once(addr, "a-leader-is-back");
    File::create(cluster.dir().join("go")).unwrap();
    for (running, token) in all.iter_mut().zip(["2", "3", "4"]) {
        assert_eq!((running.code(), running.lines(1)), (Some(0), vec![token.to_owned()]));
    }
}

#[test]
fn lock_stops_its_command_when_the_lock_is_deleted_or_no_node_answers() {
    let mut cluster = Cluster::of(1);
    let addr = &cluster.addr(0).to_owned();
    // The command ignores SIGTERM, and so does the process that it starts.
    let script = "trap '' TERM; sleep 600 & trap 'echo term' TERM; echo $!; while :; do wait; done";
    let args = ["lock", "job", "--ttl", "5", "--addr", addr, "--", "sh", "-c", script];
    for is_deleted in [true, false] {
        let mut holder = RunningCommand::start(cluster.dir(), "holder", &args);
        let started = holder.lines(1).remove(0);
        if is_deleted {
            done(addr, "POST txn", r#"{"then":[{"delete":{"prefix":"job/"}}]}"#);
        } else {
            cluster.pause(0);
        }
        assert_eq!((holder.code(), &*holder.lines(2)[1]), (Some(125), "term"));
        until("what the command has started to end", LONG, || {
            let state = fs::read_to_string(format!("/proc/{started}/stat")).unwrap_or_default();
            (state.is_empty() || state.contains(") Z ")).then_some(()).ok_or(state)
        });
    }
    cluster.resume(0);
}
