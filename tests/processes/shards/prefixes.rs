//! Tests `quorate shard split` and `grow` with `--prefix` and `--database`.

use crate::cluster::Cluster;
use crate::quorate::{done, json, refused};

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
    // A repeated command has no reason to watch the traffic for the default minute.
    assert_eq!(json(&at("shard split --database 3"))["shard"], 2);
    assert_eq!(json(&at("shard grow 2 --prefix cache: --watch 1s"))["shards"], 2);
    assert!(refused(&at("shard split --prefix cache:a")).contains("already spread"));
    done(&at("cache add --prefix cache: --prefix page:"));
    assert!(refused(&at("cache remove --prefix cache:")).contains("will fail with CROSSSLOT"));

    for command in ["shard list", "status"] {
        let table = done(&at(command));
        assert_eq!(table.matches(r#"prefix "cache:""#).count(), 2, "{table}");
    }
    cluster.tell(0, &["RENAME", "a", "b"]);
    assert_eq!(cluster.ask::<Vec<String>>(0, &["MGET", "b", "cache:a"]), ["1", "3"]);
}
