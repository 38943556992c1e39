//! Tests how the nodes of a sharded cluster bootstrap, fail, join and leave.

use std::fs;

use super::{planned, shards, three_machines, wait_for_members, wait_until_equal};
use crate::client::Outcome;
use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::gate::GatedProxy;
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{done, run};
use crate::writer::WriteLoad;

/// Stops the load, and checks that all of its writes are present in all shards.
#[track_caller]
fn prove(load: WriteLoad, cluster: &Cluster) {
    load.go_on(60);
    until("the load has reached every shard", LONG, || {
        let listed = shards(cluster, cluster.running()[0])?;
        if listed.iter().all(|it| it["keys"] != 0) { Ok(()) } else { Err(format!("{listed:?}")) }
    });
    load.prove(cluster);
    wait_until_equal(cluster);
}

/// How many shards `node` leads.
fn leads(cluster: &Cluster, node: usize) -> Result<usize, String> {
    Ok(shards(cluster, node)?.iter().filter(|shard| shard["role"] == "leader").count())
}

#[track_caller]
pub(super) fn wait_until_all_lead(cluster: &Cluster) {
    until("every machine leads a shard", LONG, || {
        let all = cluster.running().into_iter().map(|node| leads(cluster, node));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        if all.contains(&0) { Err(format!("they lead {all:?}")) } else { Ok(()) }
    });
}

#[track_caller]
pub(super) fn alone(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(&[]);
    cluster.add_with_flags(JoinMode::Bootstrap, flags);
    wait_for_members(&cluster, "n1");
    cluster
}

#[test]
fn no_write_is_lost_when_one_machine_is_killed_and_then_all() {
    for flags in ENGINES {
        let mut cluster = three_machines(flags);
        let load = WriteLoad::start(&cluster, 3);
        load.go_on(60);
        let victim = (0..3).max_by_key(|node| leads(&cluster, *node).unwrap()).unwrap();
        cluster.kill(&[victim]);
        load.go_on(60);
        cluster.restart(victim);
        load.go_on(60);
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| cluster.restart(node));
        wait_for_members(&cluster, "n1 n2 n3");
        prove(load, &cluster);
    }
}

#[test]
fn machines_that_are_killed_while_they_bootstrap_make_each_shard_once() {
    let mut cluster = planned(&[]);
    (0..3).for_each(|node| cluster.restart(node));
    for (node, moment) in ["agreeing to bootstrap", "bootstrapped a cluster"].iter().enumerate() {
        // A node may be added by the other nodes before it reaches this bootstrap step itself.
        until(moment, LONG, || {
            let log = cluster.log_text(node);
            let is_there = log.contains(moment) || log.contains("added to the cluster");
            if is_there { Ok(()) } else { Err(log) }
        });
        cluster.restart_after_kill(node);
    }
    wait_for_members(&cluster, "n1 n2 n3");
    prove(WriteLoad::start(&cluster, 2), &cluster);
}

#[test]
fn machines_join_and_leave_until_none_of_the_first_is_left() {
    for flags in ENGINES {
        let mut cluster = Cluster::empty(flags);
        cluster.add_with_flags(JoinMode::Bootstrap, &["--shards", "4"]);
        let first = cluster.addr(0).to_owned();
        let (second, third) = (cluster.plan(&["--join", &first]), cluster.plan(&[]));
        let load = WriteLoad::start(&cluster, 2);
        load.go_on(60);
        cluster.restart(second);
        wait_for_members(&cluster, "n1 n2");
        // With two voters, removing one requires the vote of both.
        done(&["member", "remove", "n1", "--addr", cluster.addr(second)]);
        assert_eq!(cluster.wait_for_end(0, LONG).code(), Some(3));
        wait_for_members(&cluster, "n2");
        load.go_on(30);
        cluster.restart(third);
        cluster.wait_for_log(third, "listening on");
        done(&["member", "replace", "n2", cluster.addr(third), "--addr", cluster.addr(second)]);
        assert_eq!(cluster.wait_for_end(second, LONG).code(), Some(3));
        wait_for_members(&cluster, "n3");
        prove(load, &cluster);
    }
}

#[test]
fn a_node_that_lost_a_shard_directory_or_its_disk_rejoins_all_shards() {
    let mut cluster = three_machines(&["--replace-lost"]);
    let load = WriteLoad::start(&cluster, 2);
    for (node, lost) in [(0, "shards/2"), (1, "shards/3/log"), (2, "")] {
        load.go_on(40);
        cluster.kill(&[node]);
        fs::remove_dir_all(cluster.recipe(node).data_dir.join(lost)).unwrap();
        cluster.restart(node);
        cluster.wait_until_ready();
        wait_for_members(&cluster, "n1 n2 n3");
    }
    prove(load, &cluster);
}

#[test]
fn a_single_node_does_not_serve_a_shard_whose_directory_was_lost() {
    let mut cluster = alone(&["--shards", "2"]);
    // `foo` is in shard 2, `bar` in shard 1.
    cluster.tell(0, &["SET", "foo", "1"]);
    cluster.tell(0, &["SET", "bar", "2"]);
    cluster.kill(&[0]);
    fs::remove_dir_all(cluster.recipe(0).data_dir.join("shards/2")).unwrap();
    cluster.restart(0);
    assert_eq!(cluster.ask::<String>(0, &["GET", "bar"]), "2");
    let (outcome, _) = cluster.try_once(0, &["GET", "foo"]);
    assert!(matches!(outcome, Outcome::NotApplied(_)), "{outcome:?}");
    let unready = http::get(cluster.addr(0), "/readyz").unwrap();
    assert!(
        unready.status == 503 && unready.text().contains("shards/2 is new"),
        "{}",
        unready.text()
    );
    assert!(done(&["shard", "list", "--addr", cluster.addr(0)]).contains("n1 is not in shard 2"));

    // Corruption that no other node can repair stops the whole process.
    cluster.kill(&[0]);
    fs::remove_dir_all(cluster.recipe(0).data_dir.join("shards/1/log")).unwrap();
    cluster.restart(0);
    assert_eq!(cluster.wait_for_end(0, LONG).code(), Some(1));
    cluster.wait_for_log(0, "had to stop: shard 1: ");
}

#[test]
fn leadership_is_balanced_automatically_and_transferred_at_shutdown() {
    let mut cluster = three_machines(&[]);
    wait_until_all_lead(&cluster);
    let listed = done(&["shard", "list", "--addr", cluster.addr(1)]);
    assert!(listed.contains("4096-8191") && listed.contains("n1,n2,n3"), "{listed}");
    assert!(cluster.terminate(0).success());
    let log = cluster.log_text(0);
    for shard in 1..=4 {
        let is_role =
            |line: &&str| line.contains(&format!("shard={shard}}}")) && line.contains("role=");
        let last = log.lines().rfind(is_role).unwrap();
        assert!(!last.contains("role=Leader"), "{last}");
    }
    cluster.restart(0);
    wait_until_all_lead(&cluster);
}

#[test]
fn the_member_policy_replaces_a_dead_voter_with_a_spare_in_all_shards() {
    let mut cluster = three_machines(&[]);
    let policy = ["--voters", "3", "--replace-after", "2s", "--forget-after", "4s"];
    done(&[&["member", "policy", "--addr", cluster.addr(1)], &policy[..]].concat());
    cluster.add(JoinMode::Join);
    wait_for_members(&cluster, "n1 n2 n3 (n4)");
    let load = WriteLoad::start(&cluster, 2);
    cluster.kill(&[0]);
    wait_for_members(&cluster, "n2 n3 n4");
    prove(load, &cluster);
}

#[test]
fn the_members_of_shards_encrypt_what_they_send() {
    let mut cluster = Cluster::empty(&[]);
    let secret = cluster.dir().join("secret");
    fs::write(&secret, "a secret of thirty-odd characters").unwrap();
    cluster.give_all(&["--shards", "2", "--cluster-secret-file", &secret.display().to_string()]);
    cluster.add(JoinMode::Bootstrap);
    let first = cluster.addr(0).to_owned();
    let node = cluster.plan(&["--join", &first]);
    let gate = GatedProxy::to(cluster.addr(node));
    cluster.recipe_mut(node).set(&["--advertise", &gate.addr]);
    cluster.restart(node);
    wait_for_members(&cluster, "n1 n2");
    for key in ["foo", "bar"] {
        cluster.tell(0, &["SET", key, "what nobody else must know"]);
    }
    wait_until_equal(&cluster);
    assert!(gate.has_heard(b"QUORATE") && !gate.has_heard(b"what nobody else must know"));
}

/// Returns true if the command succeeds, and false if it is rejected with OOM.
fn is_taken(addr: &str, words: &[&str]) -> bool {
    let mut connection = crate::client::connect(addr).unwrap();
    let outcome = crate::client::command(words).exec(&mut connection);
    outcome.inspect_err(|error| assert_eq!(error.code(), Some("OOM"), "{error}")).is_ok()
}

#[test]
fn max_memory_limits_the_sum_of_all_shards_and_one_shard_may_use_most_of_it() {
    let cluster = alone(&["--shards", "4", "--max-memory", "40mb"]);
    // The allocator rounds each value and its key up to 256 KiB, so nearly 160 values fit in the
    // limit.
    let (addr, bytes) = (cluster.addr(0), 260_000);
    let script = format!(
        "for i = 1, 120 do redis.call('SET', '{{one}}' .. i, string.rep('x', {bytes})) end"
    );
    assert!(
        is_taken(addr, &["EVAL", &script, "1", "{one}"]),
        "one request may take three quarters"
    );
    let value = "x".repeat(bytes);
    let fill = |client| {
        (0..40).filter(|key| is_taken(addr, &["SET", &format!("{client}:{key}"), &value])).count()
    };
    let written: usize = std::thread::scope(|scope| {
        let clients = [0, 1, 2, 3].map(|client| scope.spawn(move || fill(client)));
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    });
    // Each client may have started one more write while the usage was still below the limit.
    assert!((159..=163).contains(&(120 + written)), "{written} more values");
    cluster.wait_for_log(0, "the data has reached the lowest max-memory, 40 MiB");
    cluster.tell(0, &["DEL", "{one}1", "{one}2", "{one}3", "{one}4", "{one}5", "{one}6"]);
    assert!(is_taken(addr, &["SET", "foo", "1"]) && is_taken(addr, &["SET", "bar", "1"]));
}

#[test]
fn a_full_cache_stores_a_large_value_in_an_empty_shard() {
    let cluster = alone(&["--shards", "4", "--max-memory", "32mb"]);
    cluster.tell(0, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let page = "x".repeat(500_000);
    for number in 0..80 {
        cluster.tell(0, &["SET", &format!("{{b}}{number}"), &page]);
    }
    for (key, bytes) in [("{a}large", 4 << 20), ("{c}larger", 7 << 20)] {
        cluster.tell(0, &["SET", key, &"x".repeat(bytes)]);
        assert_eq!(cluster.ask::<usize>(0, &["STRLEN", key]), bytes);
    }
}

#[test]
fn membership_commands_and_readiness_wait_until_all_shards_have_changed_voters() {
    let mut cluster = alone(&["--shards", "4"]);
    let votes = |cluster: &Cluster, node, name: &str| {
        let has_vote = |row: &serde_json::Value| row["id"] == name && row["voter"] == true;
        let listed = shards(cluster, node).unwrap();
        listed.iter().filter(|it| it["members"].as_array().unwrap().iter().any(has_vote)).count()
    };
    let second = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(second, "listening on");
    for (command, member, expected) in
        [("add", cluster.addr(second), 4), ("demote", "n2", 0), ("promote", "n2", 4)]
    {
        done(&["member", command, member, "--addr", cluster.addr(0)]);
        assert_eq!(votes(&cluster, 0, "n2"), expected, "{command}");
    }
    let third = cluster.add(JoinMode::Join);
    cluster.wait_until_ready();
    assert_eq!(votes(&cluster, third, "n3"), 4);
}

#[test]
fn the_number_of_shards_matters_only_at_the_bootstrap() {
    let mut cluster = alone(&["--shards", "2"]);
    let program =
        quorate::Builder::new("p1").in_memory().listen("127.0.0.1:0").join([cluster.addr(0)]);
    let error = program.start_blocking().unwrap_err().to_string();
    assert!(error.contains("does not support embedded nodes"), "{error}");
    assert_eq!(cluster.status(0).unwrap().names(), ["n1"]);

    cluster.kill(&[0]);
    cluster.recipe_mut(0).set(&["--shards", "3"]);
    cluster.restart(0);
    let other = cluster.add_with_flags(JoinMode::Join, &["--shards", "5"]);
    wait_for_members(&cluster, "n1 n2");
    assert_eq!([0, other].map(|node| shards(&cluster, node).unwrap().len()), [2, 2]);

    let mut plain = Cluster::of(1);
    assert!(done(&["shard", "list", "--addr", plain.addr(0)]).starts_with("no shards"));
    plain.kill(&[0]);
    plain.recipe_mut(0).set(&["--shards", "2"]);
    plain.restart(0);
    assert_eq!(plain.wait_for_end(0, LONG).code(), Some(2));
    plain.wait_for_log(0, "the cluster has no shards");
}

#[test]
fn an_embedded_node_rejects_the_data_directory_of_a_sharded_cluster() {
    let mut cluster = alone(&["--shards", "2"]);
    assert!(cluster.terminate(0).success());
    let root = cluster.recipe(0).data_dir.clone();
    for dir in [root.clone(), root.join("shards/1")] {
        let error = quorate::Builder::new("n1").data_dir(&dir).start_blocking().unwrap_err();
        assert!(error.to_string().contains("shard"), "{error}");
    }
}

#[test]
fn the_maximum_of_64_shards_uses_a_bounded_number_of_threads_and_65_is_rejected() {
    let mut cluster = alone(&["--shards", "64", "--engine", "disk", "--snapshot-log-size", "32kb"]);
    // This much data makes most shards flush, and a script this long runs outside the event loop.
    let script = "for i = 1, 5e5 do end return redis.call('SET', KEYS[1], string.rep('x', 50000))";
    (0..64).for_each(|key| cluster.tell(0, &["EVAL", script, "1", &key.to_string()]));
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.process(0).id())).unwrap().count();
    assert!(threads < 3 * 64 + 110, "{threads} threads");
    let ended = run(&["serve", "--shards", "65", "--print-config"]);
    assert!(ended.code == Some(2) && ended.err.contains("64"), "{ended:?}");
}
