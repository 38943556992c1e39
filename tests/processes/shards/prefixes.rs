//! Tests `quorate shard split` and `grow` with `--prefix` and `--database`.

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::import::backups::tell;
use crate::quorate::{done, json, refused, run};

#[test]
fn databases_and_prefixes_get_their_own_shards_and_other_keys_stay_together() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let at = |words: &'static str| Vec::from_iter(words.split(' ').chain(["--addr", addr]));
    // This cross-slot request would prevent a first split by slots.
    cluster.tell(0, &["MSET", "a", "1", "b", "2", "cache:a", "3"]);

    let preview = done(&at("shard split --database 3 --watch 1s --dry-run"));
    assert!(preview.contains("The keys of database 3 move"), "{preview}");
    assert!(done(&at("shard list")).contains("no shards"));
    assert_eq!(json(&at("shard split --database 3 --watch 1s"))["shard"], 2);
    // Repeating a finished split must not observe the traffic, which takes a minute without
    // `--watch`.
    assert_eq!(json(&at("shard split --database 3"))["shard"], 2);
    assert_eq!(json(&at("shard grow 2 --prefix cache: --watch 1s"))["shards"], 2);
    assert!(refused(&at("shard split --prefix cache:a")).contains("already spread"));
    done(&at("cache add --prefix cache: --prefix page:"));
    assert!(refused(&at("cache remove --prefix cache:")).contains("will fail with CROSSSLOT"));

    for command in ["shard list", "status"] {
        let table = done(&at(command));
        assert_eq!(table.matches(r#"prefix "cache:""#).count(), 2, "{table}");
    }
    let doctor = || run(&at("doctor")).out;
    assert!(!doctor().contains("CROSSSLOT"));
    let rename = command(&["RENAME", "a", "cache:b"]).exec(&mut connect(addr).unwrap());
    assert_eq!(rename.unwrap_err().code(), Some("CROSSSLOT"));
    assert!(doctor().contains("1 request has failed with CROSSSLOT (RENAME)"), "{}", doctor());
    cluster.tell(0, &["RENAME", "a", "b"]);
    assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "b", "cache:a"]), ["1", "3"]);
}

/// Returns the error of the last of `lines`, which are separated by ` | `.
#[track_caller]
fn last_error(cluster: &Cluster, lines: &str) -> String {
    let mut connection = connect(cluster.addr(0)).unwrap();
    let mut last = Ok(());
    for line in lines.split(" | ") {
        last = command(&Vec::from_iter(line.split(' '))).exec(&mut connection);
    }
    last.expect_err(lines).to_string()
}

#[test]
fn sort_fails_only_if_it_reads_a_key_of_another_namespace() {
    let mut cluster = Cluster::of(1);
    tell(&cluster, "HSET note:1 stars 9; HSET note:2 stars 5; HSET q:1 stars 7");
    tell(&cluster, "SADD notes note:1 note:2; SADD mixed note:1 q:1; SADD q:mixed note:1 q:1");
    let split = ["shard", "split", "--prefix", "q:", "--force", "--watch", "1ms"];
    done(&[&split[..], &["--addr", cluster.addr(0)]].concat());

    let script = |key| format!("return(redis.pcall('SORT_RO','{key}','BY','*->stars'))");
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.terminate(0);
            cluster.restart(0);
            cluster.wait_until_ready();
        }
        let sorted = ["note:2", "note:1"];
        assert_eq!(cluster.ask::<Vec<String>>(0, &["SORT", "notes", "BY", "*->stars"]), sorted);
        assert_eq!(cluster.ask::<Vec<String>>(0, &["EVAL", &script("notes"), "0"]), sorted);
        tell(&cluster, "MULTI; DEL sorted; SORT notes BY *->stars STORE sorted; EXEC");
        assert_eq!(cluster.ask::<Vec<String>>(0, &["LRANGE", "sorted", "0", "-1"]), sorted);

        let ignored = "redis.pcall('SORT_RO','mixed','BY','*->stars');return(1)";
        for lines in [
            "SORT mixed BY *->stars",
            "SORT mixed BY nosort GET *->stars STORE written",
            "MULTI | SET written 1 | SORT mixed BY *->stars | EXEC",
            &format!("EVAL redis.call('SET','written',1);{ignored} 0"),
            &format!("EVAL_RO {ignored} 0"),
        ] {
            let error = last_error(&cluster, lines);
            assert!(error.contains(r#"key "q:1" of namespace 2"#), "{lines}: {error}");
        }
        assert_eq!(cluster.ask::<u64>(0, &["EXISTS", "written"]), 0);
        let error = last_error(&cluster, "SORT q:mixed BY *->stars");
        assert!(error.contains(r#"key "note:1" of the default namespace"#), "{error}");
    }
}

#[test]
fn the_prefix_flag_previews_matching_keys_and_rejects_a_mistaken_glob_pattern() {
    let cluster = Cluster::of(1);
    let addr = cluster.addr(0);
    let at = |words: &'static str| Vec::from_iter(words.split(' ').chain(["--addr", addr]));
    let fill = "for n = 1, 1500 do redis.call('SET', 'bull:' .. n, n) end";
    cluster.tell(0, &["EVAL", fill, "0"]);
    cluster.tell(0, &["SET", "star*1", "v"]);
    let previewed = [
        ("shard split --prefix bull: --watch 1ms --dry-run", "1500 keys, about "),
        ("shard split --prefix bul: --watch 1ms --dry-run", "Warning: no key"),
        ("cache add --prefix star*", "1 key, about "),
        ("user add jobs --preset application --prefix bull:", "1500 keys, about "),
    ];
    for (line, expected) in previewed {
        let ended = run(&at(line));
        let is_shown = ended.out.contains(expected) || ended.err.contains(expected);
        assert!(ended.code == Some(0) && is_shown, "{line}: {ended:?}");
    }
    // As a literal prefix, `bull:*` would divide the keys of this index.
    tell(&cluster, "FT.CREATE jobs PREFIX 1 bull: SCHEMA name TAG");
    for line in [
        "shard split --prefix bull:* --yes",
        "shard grow 2 --prefix bull:* --yes",
        "cache add --prefix bull:*",
        "quota set 1gb --prefix bull:*",
        "user add other --preset application --prefix bull:*",
    ] {
        let ended = run(&at(line));
        assert!(ended.code == Some(2) && ended.err.contains("not a pattern"), "{line}: {ended:?}");
    }
    // A prefix that is already in the cache list can be added again and removed, even if it matches
    // no key.
    cluster.tell(0, &["DEL", "star*1"]);
    done(&at("cache add --prefix star*"));
    done(&at("cache remove --prefix star* --yes"));
    assert!(done(&at("shard list")).contains("no shards"));
}
