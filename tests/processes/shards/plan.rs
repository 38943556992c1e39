//! Tests that `quorate shard plan` and the check before a split see the traffic of all nodes.

use std::thread;

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::quorate::{done, refused, run};

#[test]
fn shard_plan_sees_undeclared_script_keys_and_reports_an_unreachable_node() {
    let mut cluster = Cluster::of(3);
    let followers = cluster.followers();
    let addr = cluster.addr(followers[0]).to_owned();
    let args = ["shard", "plan", "--all", "--watch", "300ms", "--addr", &addr];
    until("the plan joins the script's prefixes", LONG, || {
        let ended = thread::scope(|scope| {
            let planning = scope.spawn(|| run(&args));
            while !planning.is_finished() {
                cluster
                    .tell(followers[1], &["EVAL", "return redis.call('SET','b:1',1)", "1", "a:1"]);
            }
            planning.join().unwrap()
        });
        let parts = ["\nquorate shard split --prefix a: --prefix b:\n", "\n  client "];
        let text = ended.out + &ended.err;
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });

    cluster.kill(&[followers[1]]);
    let expected = format!("n{} could not be watched", followers[1] + 1);
    until("the plan names the unreachable node", LONG, || {
        let text = refused(&args);
        if text.contains(&expected) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_split_that_would_break_a_request_fails_and_names_the_client_command_and_keys() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let mut client = connect(addr).unwrap();
    command(&["CLIENT", "SETNAME", "mailer"]).exec(&mut client).unwrap();
    let args = ["shard", "split", "--prefix", "a:", "--watch", "1s", "--yes", "--addr", addr];
    until("the refusal names the request", LONG, || {
        let text = thread::scope(|scope| {
            let splitting = scope.spawn(|| refused(&args));
            while !splitting.is_finished() {
                command(&["SUNION", "a:1", "b:1"]).exec(&mut client).unwrap();
            }
            splitting.join().unwrap()
        });
        let parts = ["name=mailer", r#"sent SUNION with "a:1" and "b:1""#, "--force"];
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
    assert!(done(&["shard", "list", "--addr", addr]).contains("no shards"));
}

#[test]
fn a_split_between_the_keys_of_a_blocked_blpop_is_refused() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let mut worker = connect(addr).unwrap();
    let pop = command(&["BLPOP", "high:jobs", "low:jobs", "0"]).get_packed_command();
    worker.send_packed_command(&pop).unwrap();
    until("the worker is blocked", LONG, || {
        let info: String = cluster.ask(0, &["INFO", "clients"]);
        if info.contains("blocked_clients:1") { Ok(()) } else { Err(info) }
    });
    let text = refused(&["shard", "split", "--prefix", "high:", "--watch", "1s", "--addr", addr]);
    assert!(text.contains(r#"sent BLPOP with "high:jobs" and "low:jobs""#), "{text}");
}

#[test]
fn under_low_load_shard_plan_proposes_a_split_only_with_the_all_flag() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    // A blocked command is counted once in every `--watch` period, however short that period is.
    let mut worker = connect(addr).unwrap();
    let pop = command(&["BLPOP", "bull:mail:wait", "bull:mail:marker", "0"]).get_packed_command();
    worker.send_packed_command(&pop).unwrap();
    let args = ["shard", "plan", "--watch", "100ms", "--addr", addr];
    until("the plan sees the worker", LONG, || {
        let text = done(&[&args[..], &["--all"]].concat());
        if text.ends_with("\nquorate shard split --prefix bull:\n") { Ok(()) } else { Err(text) }
    });
    let text = done(&args);
    assert!(text.contains("would not help") && text.ends_with("No split is proposed.\n"), "{text}");
}
