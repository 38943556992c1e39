//! Tests that the member policy replaces voters without an operator when nodes fail and new nodes
//! join, as in an auto-scaling group.

use serde_json::Value;

use crate::cluster::{Cluster, ENGINES, JoinMode};
use crate::http;
use crate::patience::{LONG, until};
use crate::quorate::{done, json, refused, run};
use crate::writer::WriteLoad;

const ZONES: [&str; 3] = ["a", "b", "c"];

fn in_zones(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::empty(flags);
    for (entrance, zone) in [JoinMode::Bootstrap, JoinMode::Join, JoinMode::Join].iter().zip(ZONES)
    {
        cluster.add_with_flags(*entrance, &["--zone", zone]);
    }
    cluster.wait_for_voters(3);
    cluster
}

#[test]
fn all_three_machines_are_replaced_one_by_one_under_writes() {
    for flags in ENGINES {
        let mut cluster = in_zones(flags);
        let policy = ["--voters", "3", "--replace-after", "2s", "--forget-after", "4s"];
        done(&[&["member", "policy", "--addr", cluster.addr(1)], &policy[..]].concat());
        let new = ZONES.map(|zone| cluster.plan(&["--zone", zone]));
        let load = WriteLoad::start(&cluster, 2);
        for (old, new) in new.into_iter().enumerate() {
            load.go_on(30);
            cluster.kill(&[old]);
            let others = cluster.running_addrs().join(",");
            cluster.recipe_mut(new).set(&["--join", &others]);
            cluster.restart(new);
            let (old, name) = (old + 1, new + 1);
            let reason =
                format!("n{name} takes the vote of n{old}, because n{old} was silent for 2s");
            cluster.wait_for_log(new, &reason);
            cluster.wait_for_voters(3);
        }
        load.go_on(30);
        cluster.wait_for_log(5, "n3 is removed, because it was silent for 4s");
        until("only the new machines are members", LONG, || {
            let names = cluster.status(5)?.names();
            if names == ["n4", "n5", "n6"] { Ok(()) } else { Err(format!("{names:?}")) }
        });
        load.prove(&cluster);
    }
}

#[test]
fn the_member_policy_command_sets_shows_changes_and_removes_the_policy() {
    let mut cluster = in_zones(&[]);
    let addr = cluster.addr(1).to_owned();
    let member = |words: &[&'static str]| [&["member"], words, &["--addr", &addr]].concat();
    assert!(done(&member(&["policy"])).starts_with("no policy"));
    for (flags, why) in [
        (&["policy", "--lead-in", "a"][..], "pass --voters"),
        (&["policy", "--voters", "4"], "3, 5 or 7"),
        (&["policy", "--voters", "3", "--remove"], "cannot be combined"),
    ] {
        let ended = run(&member(flags));
        assert!(ended.code == Some(2) && ended.err.contains(why), "{ended:?}");
    }
    let said = done(&member(&["policy", "--voters", "3", "--lead-in", "typo"]));
    assert!(said.contains("no voter is in typo"), "{said}");
    let line = "policy: --voters 3 --replace-after 1h\n";
    assert_eq!(done(&member(&["policy", "--replace-after", "1h", "--lead-in", ""])), line);

    let spare = cluster.add_with_flags(JoinMode::Wait, &["--zone", "a"]);
    cluster.wait_for_log(spare, "listening on");
    let said = done(&["member", "add", cluster.addr(spare), "--addr", &addr]);
    assert!(said.contains("is a spare"), "{said}");
    assert!(refused(&member(&["promote", "n4"])).contains("does not allow it to become a voter"));
    cluster.wait_for_log(1, "n4 is in a now");
    for said in [done(&member(&["list"])), done(&["status", "--addr", &addr])] {
        assert!(said.contains("ZONE") && said.contains("a     spare"), "{said}");
        assert!(said.contains(line), "{said}");
    }
    let metrics = http::get(&addr, "/metrics").unwrap().text();
    for figure in ["spares 1", "policy_voters 3", r#"member_zone{member="n4",zone="a"} 1"#] {
        assert!(metrics.contains(&format!("quorate_{figure}\n")), "{figure}: {metrics}");
    }

    assert_eq!(json(&member(&["policy", "--remove"]))["policy"], Value::Null);
    let victim = if cluster.leader() == 2 { 0 } else { 2 };
    cluster.kill(&[victim]);
    until("the doctor names the member without a vote", LONG, || {
        let said = run(&["doctor", "--addr", &addr]).out;
        if said.contains("the learner n4 could replace it") { Ok(()) } else { Err(said) }
    });
}
