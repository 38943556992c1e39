//! Tests that `quorate` subcommands can find a node from a list of addresses, through its main or
//! HTTP port, or from its configuration file.

use std::fs;

use crate::cluster::{Cluster, JoinMode};
use crate::patience::{LONG, until};
use crate::process::free_addr;
use crate::quorate::{binary, done, refused, run};
use crate::tool;

#[test]
fn the_cli_skips_dead_and_unjoined_nodes_in_its_address_list() {
    let mut cluster = Cluster::of(3);
    let waiting = cluster.add(JoinMode::Wait);
    cluster.wait_for_log(waiting, "listening on");
    cluster.kill(&[0]);
    cluster.leader_among(&[1, 2]);
    let list = [0, waiting, 1].map(|node| cluster.addr(node)).join(",");
    let file = cluster.dir().join("backup.qbk").display().to_string();
    for command in [&["status"][..], &["health", "--ready"], &["backup", "create", &file]] {
        done(&[command, &["--addr", &list]].concat());
    }
    let doctor = run(&["doctor", "--addr", &list]).out;
    assert!(doctor.contains("2 of 3 voters are reachable"), "{doctor}");
    let removed = done(&["member", "remove", "n1", "--addr", &list]);
    assert!(removed.contains("Two voters are left"), "{removed}");

    cluster.kill(&[1, waiting]);
    for command in [&["status"][..], &["member", "list"]] {
        let said = refused(&[command, &["--addr", &list]].concat());
        assert!(list.split(',').all(|addr| said.contains(addr)), "{said}");
    }
}

#[test]
fn the_cli_finds_a_node_by_its_http_address_or_its_config_file() {
    for own in ["http-listen", "resp-listen"] {
        let mut cluster = Cluster::empty(&[]);
        let apart = free_addr();
        let path = |name: &str| cluster.dir().join(name).display().to_string();
        let (config, password) = (path("quorate.toml"), path("password"));
        let node = cluster.plan(&["--config", &config]);
        let listen = cluster.addr(node).to_owned();
        fs::write(&password, "s3cret").unwrap();
        let settings = format!(
            "bootstrap = true\nlisten = '{listen}'\n{own} = '{apart}'\n\
             password-file = '{password}'\naudit-log = ''\n"
        );
        fs::write(&config, settings).unwrap();
        cluster.restart(node);
        cluster.wait_for_log(node, "is empty, and counts as not set");
        until("it is ready", LONG, || {
            let ended = run(&["health", "--ready", "--config", &config]);
            if ended.code == Some(0) { Ok(()) } else { Err(format!("{ended:?}")) }
        });
        let http = if own == "http-listen" { &apart } else { &listen };
        for how in [&["--config", &config][..], &["--addr", http, "--password-file", &password]] {
            assert!(done(&[&["status"], how].concat()).contains("leader n1"));
            assert!(done(&[&["member", "list"], how].concat()).contains("leader"));
            assert!(run(&[&["doctor"], how].concat()).out.contains("n1 leads"));
        }
        follow_advice_on_memory(&config);
        assert!(refused(&["status", "--addr", http]).contains("--password-file"));
    }
}

/// Fills the store, and pastes the command that the doctor prints into a shell.
fn follow_advice_on_memory(config: &str) {
    let on = |words: &[&'static str]| [words, &["--config", config]].concat();
    if !done(&on(&["shell", "INFO"])).contains("engine:memory") {
        return;
    }
    done(&on(&["shell", "SETRANGE", "large", "3000000", "v"]));
    done(&on(&["shell", "CONFIG", "SET", "maxmemory", "2mb"]));
    let printed = |tool| {
        until("advice", LONG, || {
            let said = run(&on(&[tool])).out;
            let command = said.split('`').find(|it| it.contains("config set max-memory "));
            command.map(str::to_owned).ok_or_else(|| said.clone())
        })
    };
    assert!(printed("status").ends_with(config));
    refused(&on(&["set", "k", "v"]));
    let pasted = printed("doctor").replacen("quorate", "\"$0\"", 1);
    tool::output_of(&["sh", "-c", &pasted, binary()], "", LONG);
    until("a write", LONG, || {
        let ended = run(&on(&["set", "k", "v"]));
        if ended.code == Some(0) { Ok(()) } else { Err(ended.err) }
    });
}
