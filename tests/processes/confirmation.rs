//! Tests that irreversible commands show their consequences, and ask for confirmation when run at a
//! terminal.

use std::fs;

use crate::cluster::Cluster;
use crate::import::backups::tell;
use crate::patience::{LONG, until};
use crate::quorate::{binary, done, json, refused, run};
use crate::tool;

const QUESTION: &str = "Continue? [y/N]";

fn has_terminals() -> bool {
    tool::is_there(&["python3", "-c", "import pty"])
}

fn at_terminal(args: &[&str], answer: &str) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/confirmation.py");
    tool::output_of(&[&["python3", script, answer, binary()], args].concat(), "", 3 * LONG)
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "no {part:?} in: {text}"));
}

/// Waits until a dry run of the first split prints all of `parts`.
#[track_caller]
fn await_dry_run(addr: &str, parts: &[&str]) {
    until("the dry run has the expected result", LONG, || {
        let ended = run(&["shard", "grow", "2", "--dry-run", "--addr", addr]);
        let text = ended.out + &ended.err;
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn shards_change_only_after_the_operator_has_agreed() {
    if !has_terminals() {
        return;
    }
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let at = |words: &'static str| Vec::from_iter(words.split(' ').chain(["--addr", addr]));
    let changes = || crate::http::get(addr, "/v1/cluster/shards/changes").unwrap().text();
    tell(&cluster, "SELECT 1; SET job 1");
    await_dry_run(
        addr,
        &["never merged", "Pipelines", "no replicas", "will be empty", "checks passed"],
    );
    for answer in ["", "n", "yes please", "\x04"] {
        assert_contains(&at_terminal(&at("shard grow 2"), answer), &[QUESTION, "exit code 1"]);
    }
    assert_eq!(run(&at("shard grow 2 --yes --dry-run")).code, Some(2));
    assert_contains(&changes(), &[r#""wanted_shards":0"#]);
    assert_contains(&at_terminal(&at("shard grow 2"), "y"), &[QUESTION, "has 2 shards"]);

    let preview = json(&at("shard split --key foo --dry-run"));
    assert_contains(&preview["consequences"].to_string(), &["12182"]);
    assert_contains(&refused(&at("shard split --slots 0,16383 --dry-run")), &["to one shard"]);
    assert_contains(&refused(&at("shard adopt --dry-run")), &["no split"]);
    assert_contains(&done(&at("shard balance --dry-run")), &["first balance can't be undone"]);
    for line in ["shard split --key foo", "shard balance"] {
        assert_contains(&at_terminal(&at(line), "n"), &["can't be undone", "not confirmed"]);
    }
    assert_contains(&changes(), &[r#""wanted_shards":2"#, r#""split":null"#]);
    for line in ["shard grow 3 --yes", "shard grow 3", "shard balance --yes", "shard balance"] {
        let output = at_terminal(&at(line), "n");
        assert!(!output.contains(QUESTION) && output.contains("exit code 0"), "{line}: {output}");
    }
    assert!(!done(&at("shard balance --dry-run")).contains("can't be undone"));
}

#[test]
fn member_removal_import_merge_and_recover_ask_for_confirmation() {
    if !has_terminals() {
        return;
    }
    let mut cluster = Cluster::of(3);
    let addr = cluster.addr(0).to_owned();
    let at = |words: &'static str| Vec::from_iter(words.split(' ').chain(["--addr", &addr]));
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.tell(0, &["SET", "key", "old"]);
    done(&["backup", "create", &backup, "--addr", &addr]);
    cluster.tell(0, &["SET", "key", "new"]);
    let spool = cluster.dir().to_str().unwrap();
    let merge = ["import", &backup, "--merge", "--addr", &addr, "--spool-dir", spool];
    assert_eq!(json(&[&merge[..], &["--dry-run"]].concat())["different"], 1);
    for (answer, value) in [("n", "new"), ("YES", "old")] {
        assert_contains(&at_terminal(&merge, answer), &["overwrites", QUESTION]);
        assert_eq!(cluster.ask::<String>(0, &["GET", "key"]), value);
    }

    assert_contains(&done(&at("member remove n3 --dry-run")), &["Two voters are left"]);
    assert_contains(&refused(&at("member remove n9 --dry-run")), &["no member"]);
    for line in ["member remove n3", "member replace n3"] {
        assert_contains(&at_terminal(&at(line), "n"), &["n3 at", "not confirmed"]);
    }
    assert_eq!(cluster.status(0).unwrap().voters().len(), 3);
    assert_contains(&at_terminal(&at("member remove n3"), "y"), &["no longer a member"]);
    cluster.wait_for_end(2, LONG);

    cluster.kill(&[0, 1]);
    let recover = ["recover", "--data-dir", cluster.recipe(0).data_dir.to_str().unwrap()];
    assert_contains(&at_terminal(&recover, "n"), &["Lost:", "not confirmed"]);
    assert_contains(&at_terminal(&recover, "y"), &["other members are n2", "Recovered"]);
}

#[test]
fn a_split_dry_run_reports_earlier_cross_slot_requests_even_after_a_full_restart() {
    let mut cluster = Cluster::of(3);
    let follower = cluster.followers()[0];
    // Read-only commands do not appear in the Raft log.
    cluster.ask::<redis::Value>(follower, &["SUNION", "{a}1", "{a}2", "b"]);
    let script = "return redis.call('GET', 'hidden')";
    cluster.ask::<redis::Value>(follower, &["EVAL_RO", script, "1", "declared"]);
    tell(&cluster, "MULTI; GET job; LLEN queue; EXEC");
    let examples = [
        r#"keys "{a}1" and "b", client 127."#,
        r#"keys "declared" and "hidden""#,
        r#"keys "job" and "queue", client 127."#,
    ];
    await_dry_run(cluster.addr(0), &examples);
    let files = [0, 1].map(|node| cluster.recipe(node).data_dir.join("cross-slot"));
    until("the history is saved", LONG, || {
        let saved = String::from_utf8_lossy(&fs::read(&files[0]).unwrap_or_default()).into_owned();
        if examples.iter().all(|it| saved.contains(it)) { Ok(()) } else { Err(saved) }
    });
    cluster.kill(&[0, 1, 2]);
    fs::write(&files[1], "damaged").unwrap();
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_for_log(1, "ignoring the saved history");
    await_dry_run(cluster.addr(1), &examples);
}
