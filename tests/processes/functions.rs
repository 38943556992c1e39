//! Tests Redis functions on real nodes, including the persistence of libraries, permissions, and
//! killing a running function.

use redis::Value;

use crate::backup::quorate_json;
use crate::client::{command, connect};
use crate::cluster::{Cluster, ENGINES, JoinMode, ON_DISK};
use crate::patience::{LONG, until};
use crate::redis_differential::reference;

const LIBRARY: &str = "#!lua name=counters
local function read(keys) return tonumber(redis.call('GET', keys[1])) end
redis.register_function('add', function(keys) return redis.call('INCR', keys[1]) end)
redis.register_function{function_name = 'read', callback = read, flags = {'no-writes'}}
redis.register_function{function_name = 'spin', flags = {'no-writes'}, callback = function()
  while true do end
end}";

fn error_of(addr: &str, words: &[&str]) -> String {
    command(words).query::<Value>(&mut connect(addr).unwrap()).unwrap_err().to_string()
}

#[test]
fn libraries_outlast_a_crash_and_travel_in_snapshots_and_backups() {
    for flags in ENGINES {
        let mut cluster = Cluster::with_flags(3, flags);
        let name: String = cluster.ask(cluster.followers()[0], &["FUNCTION", "LOAD", LIBRARY]);
        assert_eq!(name, "counters");
        cluster.tell(0, &["FLUSHALL"]);
        assert_eq!(cluster.ask::<u64>(1, &["FCALL", "add", "1", "n"]), 1);
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| cluster.restart(node));
        cluster.wait_until_ready();
        assert_eq!(cluster.ask::<u64>(2, &["FCALL", "add", "1", "n"]), 2);
        cluster.wait_until_equal();

        let path = |name: &str| cluster.dir().join(name).to_str().unwrap().to_owned();
        let (file, data) = (path("backup"), path("restored"));
        let engine = ["--engine", if flags == ON_DISK { "disk" } else { "memory" }];
        quorate_json(&["backup", "create", &file, "--addr", cluster.addr(0)]);
        let restore = ["backup", "restore", &file, "--data-dir", &data, "--id", "n1"];
        quorate_json(&[&restore[..], &engine].concat());
        let mut new = Cluster::empty(&engine);
        new.add_as(JoinMode::Wait, |recipe| recipe.data_dir = data.into());
        new.wait_until_ready();
        // The restored cluster's log does not contain the library, so the new node gets it from a
        // snapshot.
        let joined = new.add(JoinMode::Join);
        new.wait_until_ready();
        assert_eq!(new.ask::<u64>(joined, &["FCALL", "add", "1", "n"]), 3);
        assert_eq!(new.ask::<u64>(joined, &["FCALL_RO", "read", "1", "n"]), 3);
        new.wait_until_equal();
    }
}

#[test]
fn function_stats_shows_an_endless_function_and_function_kill_works_from_any_node() {
    let cluster = Cluster::of(3);
    let (leader, followers) = (cluster.leader(), cluster.followers());
    cluster.tell(leader, &["FUNCTION", "LOAD", LIBRARY]);
    let stats = |node| format!("{:?}", cluster.ask::<Value>(node, &["FUNCTION", "STATS"]));
    for (how, runs) in [("FCALL", leader), ("FCALL_RO", followers[0])] {
        let mut client = connect(cluster.addr(followers[0])).unwrap();
        client.send_packed_command(&command(&[how, "spin", "0"]).get_packed_command()).unwrap();
        until("the function is shown", LONG, || {
            let stats = stats(runs);
            if stats.contains(how) && stats.contains("duration_ms") { Ok(()) } else { Err(stats) }
        });
        cluster.tell(followers[1], &["FUNCTION", "KILL"]);
        let said = format!("{:?}", client.recv_response());
        assert!(said.contains("killed by user"), "{said}");
        assert!(!stats(runs).contains("spin"));
    }
}

#[test]
fn a_library_that_never_ends_loading_is_refused_and_the_leader_stays() {
    let cluster = Cluster::of(3);
    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let endless = "#!lua name=endless\nlocal text = ('x'):rep(1e4) while true do end";
    let error = error_of(cluster.addr(follower), &["FUNCTION", "LOAD", endless]);
    assert!(error.contains("FUNCTION LOAD timeout"), "{error}");
    assert_eq!(cluster.ask::<Vec<Value>>(follower, &["FUNCTION", "LIST"]), []);
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn permissions_apply_to_libraries_calls_and_the_commands_of_a_function() {
    let cluster = Cluster::of(1);
    cluster.tell(0, &["FUNCTION", "LOAD", LIBRARY]);
    cluster.tell(0, &["SET", "mine", "7"]);
    cluster.tell(0, &["ACL", "SETUSER", "ann", "on", "nopass", "~mine", "+@all", "-@write"]);
    let mut ann = connect(cluster.addr(0)).unwrap();
    command(&["AUTH", "ann", "any"]).exec(&mut ann).unwrap();
    assert_eq!(command(&["FCALL", "read", "1", "mine"]).query::<u64>(&mut ann).unwrap(), 7);
    assert_eq!(command(&["FUNCTION", "LIST"]).query::<Vec<Value>>(&mut ann).unwrap().len(), 1);
    for (words, why) in [
        (&["FUNCTION", "LOAD", "REPLACE", LIBRARY][..], "'function|load'"),
        (&["FUNCTION", "FLUSH"], "'function|flush'"),
        (&["FCALL", "read", "1", "other"], "access a key"),
        (&["FCALL", "add", "1", "mine"], "'incr'"),
    ] {
        let error = command(words).exec(&mut ann).unwrap_err().to_string();
        assert!(error.contains(why), "{words:?}: {error}");
    }
}

#[test]
fn a_full_store_rejects_libraries_and_runs_only_functions_whose_flags_allow_it() {
    let cluster = Cluster::with_flags(1, &["--engine", "memory"]);
    let brave = "#!lua name=brave\nredis.register_function{function_name = 'brave',
        flags = {'allow-oom'}, callback = function() return redis.call('INCR', 'n') end}";
    cluster.tell(0, &["FUNCTION", "LOAD", LIBRARY]);
    cluster.tell(0, &["FUNCTION", "LOAD", brave]);
    cluster.tell(0, &["CONFIG", "SET", "maxmemory", "1"]);
    for words in [&["FUNCTION", "LOAD", "REPLACE", brave], &["FCALL", "add", "1", "n"]] {
        let error = error_of(cluster.addr(0), words);
        assert!(error.contains("OOM"), "{words:?}: {error}");
    }
    assert_eq!(cluster.ask::<u64>(0, &["FCALL", "brave", "0"]), 1);
    assert_eq!(cluster.ask::<u64>(0, &["FCALL", "read", "1", "n"]), 1);
    cluster.tell(0, &["FUNCTION", "DELETE", "brave"]);
}

#[test]
fn function_dump_and_restore_interoperate_with_redis_and_valkey_in_both_directions() {
    for server in reference::servers() {
        let cluster = Cluster::of(1);
        // The library is long enough for Redis to compress it, and for a worker thread to parse it.
        let long = format!(
            "#!lua name=long\nredis.register_function('long', function() return #'{}' end)",
            (0..50_000).map(|n| format!("{n:06}")).collect::<String>()
        );
        cluster.tell(0, &["FUNCTION", "LOAD", LIBRARY]);
        cluster.tell(0, &["FUNCTION", "LOAD", &long]);
        let [here, there] = [cluster.addr(0), server.addr.as_str()];
        for (from, to) in [(here, there), (there, here)] {
            let (mut from, mut to) = (connect(from).unwrap(), connect(to).unwrap());
            let payload: Vec<u8> = command(&["FUNCTION", "DUMP"]).query(&mut from).unwrap();
            command(&["FUNCTION", "FLUSH"]).exec(&mut from).unwrap();
            command(&["FUNCTION", "RESTORE"]).arg(&payload).exec(&mut to).unwrap();
            assert_eq!(command(&["FCALL", "long", "0"]).query::<u64>(&mut to).unwrap(), 300_000);
            assert_eq!(command(&["FCALL", "add", "1", "n"]).query::<u64>(&mut to).unwrap(), 1);
            let again = command(&["FUNCTION", "RESTORE"]).arg(&payload).exec(&mut to);
            assert!(again.unwrap_err().to_string().contains("already exists"));
            for policy in ["REPLACE", "FLUSH"] {
                command(&["FUNCTION", "RESTORE"]).arg(&payload).arg(policy).exec(&mut to).unwrap();
            }
        }
    }
}
