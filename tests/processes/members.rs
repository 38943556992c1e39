//! Tests adding, removing, replacing, promoting and demoting members with `quorate member`, and
//! checks that the event stream reports these changes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::Value;

use crate::cluster::{Cluster, JoinMode, ON_DISK};
use crate::http;
use crate::patience::{LONG, say, until};
use crate::quorate::{binary, done, json, refused};
use crate::writer::WriteLoad;

/// The lines of an event stream, which a background thread reads.
struct EventStream(mpsc::Receiver<String>);

impl EventStream {
    fn of(addr: &str, after: Option<&str>) -> Self {
        let mut stream = TcpStream::connect(addr).unwrap();
        let last = after.map_or_else(String::new, |id| format!("Last-Event-ID: {id}\r\n"));
        let request = format!("GET /v1/events HTTP/1.1\r\nHost: {addr}\r\n{last}\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let (lines, received) = mpsc::channel();
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("retry: 1000\n") {
            assert!(reader.read_line(&mut head).unwrap() > 0, "no stream: {head}");
        }
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        std::thread::spawn(move || {
            for line in reader.lines() {
                // The test may have finished.
                let Ok(line) = line else { return };
                if lines.send(line).is_err() {
                    return;
                }
            }
        });
        Self(received)
    }

    /// Waits for an event of this `kind` about `member`, and returns its ID and data.
    #[track_caller]
    fn wait_for(&self, kind: &str, member: &str) -> (String, Value) {
        let (mut id, mut is_it) = (String::new(), false);
        loop {
            let line = self.0.recv_timeout(LONG);
            let line = line.unwrap_or_else(|error| panic!("{kind} of {member}: {error}"));
            if let Some(text) = line.strip_prefix("id: ") {
                text.clone_into(&mut id);
            } else if let Some(text) = line.strip_prefix("event: ") {
                is_it = text == kind;
            } else if let Some(text) = line.strip_prefix("data: ") {
                let data: Value = serde_json::from_str(text).unwrap();
                if is_it && data["member"] == member {
                    return (id, data);
                }
            }
        }
    }

    /// Returns true if the stream ends before the timeout.
    fn ends(&self) -> bool {
        loop {
            match self.0.recv_timeout(LONG) {
                Ok(_) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return true,
                Err(mpsc::RecvTimeoutError::Timeout) => return false,
            }
        }
    }
}

fn member(addr: &str, name: &str) -> Value {
    let view = json(&["member", "list", "--addr", addr]);
    let members = view["members"].as_array().unwrap();
    members.iter().find(|it| it["id"] == name).cloned().unwrap_or_default()
}

#[test]
fn adding_promoting_demoting_and_removing_members_emits_events() {
    let mut cluster = Cluster::of(3);
    let node = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(node, "listening on");
    let (new, through) = (cluster.addr(node).to_owned(), cluster.addr(1).to_owned());
    let events = EventStream::of(cluster.addr(2), None);
    let to = ["--addr", through.as_str()];

    assert!(
        done(&[&["member", "add", &new, "--id", "n4", "--learner"], &to[..]].concat())
            .contains("is a member")
    );
    let (_, told) = events.wait_for("member-added", "n4");
    assert!(told["text"].as_str().unwrap().contains("stays a learner"), "{told}");
    assert!(told["index"].as_u64().unwrap() > 0, "{told}");
    assert_eq!(member(&through, "n4")["wish"], "learner");
    // A learner serves reads, including linearizable reads.
    cluster.tell(0, &["SET", "k", "v"]);
    assert_eq!(cluster.ask::<String>(node, &["GET", "k"]), "v");
    assert_eq!(cluster.status(node).unwrap().text("/role"), "learner");

    done(&[&["member", "promote", "n4"], &to[..]].concat());
    assert_eq!(member(&through, "n4")["voter"], true);
    let (id, _) = events.wait_for("member-promoted", "n4");
    done(&[&["member", "demote", "n4"], &to[..]].concat());
    assert_eq!(member(&through, "n4")["voter"], false);
    // A reader that reconnects receives the events that it has missed.
    let again = EventStream::of(cluster.addr(2), Some(&id));
    again.wait_for("member-demoted", "n4");

    // The leader can also be demoted. It transfers leadership first.
    let leader = cluster.leader();
    let name = cluster.recipe(leader).name.clone();
    done(&[&["member", "demote", &name], &to[..]].concat());
    events.wait_for("member-demoted", &name);
    assert_eq!(member(&through, &name)["voter"], false);
    assert_ne!(cluster.leader(), leader);
    done(&[&["member", "promote", &name], &to[..]].concat());
    assert_eq!(member(&through, &name)["voter"], true);

    done(&[&["member", "transfer", &name], &to[..]].concat());
    assert_eq!(cluster.leader(), leader);
    events.wait_for("leader-changed", &name);

    done(&[&["member", "remove", "n4"], &to[..]].concat());
    events.wait_for("member-removed", "n4");
    cluster.wait_for_end(node, LONG);
    cluster.wait_for_voters(3);
    assert!(
        refused(&[&["member", "remove", "n4"], &to[..]].concat())
            .contains("no member has the name")
    );
    // A node that shuts down ends its event streams.
    cluster.terminate(2);
    assert!(events.ends() && again.ends());
}

#[test]
fn a_dead_member_is_pointed_out_and_replaced_in_one_step_under_load() {
    let mut cluster = Cluster::of(3);
    let load = WriteLoad::start(&cluster, 2);
    load.go_on(50);
    let [through, dead] = cluster.followers()[..] else { panic!("two followers") };
    let (addr, name) = (cluster.addr(through).to_owned(), cluster.recipe(dead).name.clone());
    let events = EventStream::of(&addr, None);
    cluster.kill(&[dead]);
    let (_, told) = events.wait_for("member-silent", &name);
    let command = format!("quorate member replace {name} HOST:PORT");
    assert!(told["text"].as_str().unwrap().contains(&command), "{told}");
    until("the list points it out", LONG, || {
        let list = done(&["member", "list", "--addr", &addr]);
        if list.contains(&command) && list.contains("not for") { Ok(()) } else { Err(list) }
    });

    let new = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(new, "listening on");
    let to = cluster.addr(new).to_owned();
    done(&["member", "replace", &name, &to, "--addr", &addr]);
    until("three voters, the new one among them", LONG, || {
        let voters = cluster.status(through)?.voters();
        if voters.len() == 3 && voters.contains(&cluster.recipe(new).name) {
            Ok(())
        } else {
            Err(format!("{voters:?}"))
        }
    });
    events.wait_for("member-removed", &name);
    load.go_on(50);
    let ledger = load.stop();
    say(&ledger.summary());
    cluster.wait_for_voters(3);
    ledger.verify(&cluster);
    // The replaced member must learn of its removal when it restarts.
    cluster.restart(dead);
    cluster.wait_for_log(dead, "removed from the cluster");
    cluster.kill(&[dead]);
}

#[test]
fn a_leader_that_is_replaced_hands_over_to_the_others_first() {
    let mut cluster = Cluster::of(3);
    cluster.tell(0, &["SET", "k", "v"]);
    let leader = cluster.leader();
    let name = cluster.recipe(leader).name.clone();
    let new = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(new, "listening on");
    // The command connects to the member that leaves, so it must get the result from the other
    // members.
    let (to, addr) = (cluster.addr(new).to_owned(), cluster.addr(leader).to_owned());
    done(&["member", "replace", &name, &to, "--addr", &addr]);
    let ended = cluster.wait_for_end(leader, LONG);
    assert_eq!(ended.code(), Some(3));
    cluster.wait_for_voters(3);
    assert_eq!(cluster.ask::<String>(new, &["GET", "k"]), "v");
}

/// The state is transferred as a snapshot, whose format is independent of the engine.
#[test]
fn a_member_moves_to_the_other_engine_by_being_replaced() {
    let mut cluster = Cluster::with_flags(3, &["--engine", "memory"]);
    let load = WriteLoad::judged(&cluster, 2);
    load.go_on(50);
    let mut old = cluster.followers()[0];
    for flags in [ON_DISK, &["--engine", "memory"]] {
        let (through, name) = (cluster.leader(), cluster.recipe(old).name.clone());
        let new = cluster.add_as(JoinMode::Wait, |recipe| recipe.set(flags));
        cluster.wait_for_log(new, "listening on");
        let (to, addr) = (cluster.addr(new).to_owned(), cluster.addr(through).to_owned());
        done(&["member", "replace", &name, &to, "--addr", &addr]);
        cluster.wait_for_end(old, LONG);
        cluster.wait_for_voters(3);
        load.go_on(50);
        assert_eq!(cluster.status(new).unwrap().text("/engine/kind"), flags[1]);
        old = new;
    }
    load.prove(&cluster);
}

/// The departing member votes until the joint configuration ends, and ending it requires both
/// voters.
#[test]
fn either_of_two_voters_can_be_replaced_and_the_cluster_keeps_committing() {
    let mut cluster = Cluster::of(2);
    cluster.tell(0, &["SET", "k", "v"]);
    for leads in [false, true] {
        let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
        let (old, stays) = if leads { (leader, follower) } else { (follower, leader) };
        let name = cluster.recipe(old).name.clone();
        let new = cluster.add(JoinMode::Wait);
        cluster.wait_for_log(new, "listening on");
        let (to, addr) = (cluster.addr(new).to_owned(), cluster.addr(stays).to_owned());
        done(&["member", "replace", &name, &to, "--addr", &addr]);
        cluster.wait_for_end(old, LONG);
        cluster.wait_for_voters(2);
        cluster.tell(new, &["SET", &format!("after{leads}"), "v"]);
        assert_eq!(cluster.ask::<String>(stays, &["GET", "k"]), "v");
    }
}

#[test]
fn a_change_that_would_lose_the_quorum_is_rejected_unless_forced() {
    let mut cluster = Cluster::of(3);
    let [dead, alive] = cluster.followers()[..] else { panic!("two followers") };
    let leader = cluster.leader();
    cluster.kill(&[dead]);
    let (dead_name, name) = (cluster.recipe(dead).name.clone(), cluster.recipe(alive).name.clone());
    until("the leader misses the dead one", LONG, || {
        let status = cluster.status(leader)?;
        if status.is_alive(&dead_name) { Err("it is called alive".to_owned()) } else { Ok(()) }
    });
    let addr = cluster.addr(leader).to_owned();
    for action in ["remove", "demote"] {
        let said = refused(&["member", action, &name, "--addr", &addr]);
        assert!(said.contains(&format!("{dead_name} can't be reached now")), "{said}");
        assert!(said.contains("... --force`") && said.contains("quorate recover"), "{said}");
    }
    // After the forced demotion, the cluster has no quorum until the dead member returns.
    done(&["member", "demote", &name, "--force", "--addr", &addr]);
    let (outcome, _) = cluster.try_once(leader, &["SET", "k", "v"]);
    assert!(!matches!(outcome, crate::client::Outcome::Done(_)), "{outcome:?}");
    cluster.restart(dead);
    cluster.wait_for_voters(2);
    cluster.tell(alive, &["SET", "k", "w"]);
    assert_eq!(cluster.ask::<String>(alive, &["GET", "k"]), "w");
    // The last voter cannot be removed, even with --force.
    let alone = Cluster::of(1);
    let said = refused(&["member", "remove", "n1", "--force", "--addr", alone.addr(0)]);
    assert!(said.contains("last voter"), "{said}");
}

#[test]
fn a_node_started_with_the_learner_flag_serves_clients_but_is_never_promoted() {
    let mut cluster = Cluster::of(1);
    let first = cluster.addr(0).to_owned();
    let learner = cluster.plan(&["--join", &first, "--learner"]);
    cluster.restart(learner);
    until("the learner follows", LONG, || {
        let found = member(&first, "n2");
        if found["wish"] == "learner" && found["alive"] == true {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
    cluster.tell(0, &["SET", "k", "v"]);
    assert_eq!(cluster.ask::<String>(learner, &["GET", "k"]), "v");
    // An ordinary node would have been promoted by now. The cluster must commit without the
    // learner.
    cluster.restart_after_kill(learner);
    cluster.tell(0, &["SET", "k", "w"]);
    assert_eq!(member(&first, "n2")["voter"], false);
    // The learner forwards writes to the leader.
    cluster.tell(learner, &["SET", "k", "x"]);
    assert_eq!(cluster.ask::<String>(0, &["GET", "k"]), "x");
    assert_eq!(http::get(cluster.addr(learner), "/readyz").unwrap().status, 200);
}

#[test]
fn status_watch_streams_member_states_and_doctor_reports_a_killed_node() {
    let mut cluster = Cluster::of(3);
    let addr = cluster.addr(0).to_owned();
    let mut watch = std::process::Command::new(binary())
        .env("QUORATE_CONNECTION", "off")
        .args(["status", "--watch", "--output", "json", "--addr", &addr])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    for _ in 0..2 {
        let look: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        let members = look["members"].as_array().unwrap();
        assert_eq!(members.len(), 3, "{look}");
        for field in ["term", "commit", "applied", "log_bytes", "fsync_p99_us"] {
            assert!(members.iter().all(|it| it[field].as_u64() > Some(0)), "{field}: {look}");
        }
        assert_eq!(members.iter().filter(|it| it["role"] == "leader").count(), 1, "{look}");
    }
    watch.kill().unwrap();
    watch.wait().unwrap();

    let dir = cluster.dir().display().to_string();
    let findings = json(&["doctor", "--addr", &addr, "--data-dir", &dir]);
    let of = |findings: &Value, what: &str| {
        let all = findings["findings"].as_array().unwrap();
        all.iter().find(|it| it["what"].as_str().unwrap().starts_with(what)).cloned().unwrap()
    };
    for what in
        ["leader", "voters", "links", "clocks", "versions", "n1 answers", "n3 disk", "open files"]
    {
        assert_ne!(of(&findings, what)["state"], "wrong", "{findings:#}");
    }
    assert!(of(&findings, "fsync in")["found"].as_str().unwrap().contains("p99"), "{findings:#}");

    cluster.kill(&[2]);
    until("the doctor misses the third", Duration::from_secs(20), || {
        let ended = crate::quorate::run(&["doctor", "--addr", &addr]);
        let all = [&ended.out[..], &ended.err].concat();
        let found = all.contains("n3 answers")
            && all.contains("quorate member replace n3")
            && all.contains("WRONG");
        if ended.code == Some(1) && found { Ok(()) } else { Err(all) }
    });
}

#[test]
fn concurrent_membership_changes_wait_for_each_other() {
    let cluster = Cluster::with_stable_leader(3, &[]);
    let addrs = cluster.addrs();
    std::thread::scope(|scope| {
        for addr in &addrs {
            scope.spawn(move || {
                for minutes in 1..=10 {
                    let body = format!(r#"{{"voters":3,"replace_after":"{minutes}m"}}"#);
                    let answer =
                        http::request(addr, "PUT /v1/cluster/policy", &[], body.as_bytes())
                            .unwrap();
                    assert_eq!(answer.status, 204, "{}", answer.text());
                }
            });
        }
    });
}
