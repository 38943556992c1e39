//! Tests `quorate cache` and the eviction that it limits, with and without shards.

use crate::client::{command, connect};
use crate::cluster::{Cluster, SHARDS};
use crate::quorate;

#[test]
fn only_cache_prefixes_are_evicted_and_removing_the_last_prefix_needs_confirmation() {
    for flags in [&[][..], SHARDS] {
        let cluster = Cluster::with_flags(1, flags);
        let args = |line: &'static str| {
            let mut words: Vec<&str> = line.split(' ').collect();
            words.extend(["--addr", cluster.addr(0)]);
            words
        };
        let added = quorate::done(&args("cache add --prefix cache:"));
        assert!(added.contains("prefix \"cache:\"") && added.contains("noeviction"), "{added}");
        quorate::done(&args("set job precious"));
        quorate::done(&args("config set max-memory-policy allkeys-lru"));
        quorate::done(&args("config set max-memory 16mb"));
        let mut client = connect(cluster.addr(0)).unwrap();
        for number in 0..400 {
            let write = command(&["SETRANGE", &format!("cache:{number}"), "100000", "x"]);
            write.query::<u64>(&mut client).unwrap();
        }
        let keys = quorate::done(&args("keys *"));
        assert!(keys.contains("job") && keys.contains("cache:399"), "{keys}");
        assert!(keys.matches("cache:").count() < 400, "{keys}");

        assert!(quorate::refused(&args("cache remove --prefix cach")).contains("is not in"));
        assert!(quorate::refused(&args("cache remove --prefix cache:")).contains("--yes"));
        quorate::done(&args("cache remove --prefix cache: --dry-run"));
        assert_eq!(quorate::json(&args("cache list"))["prefixes"][0]["prefix"], "cache:");
        assert!(quorate::done(&args("cache remove --prefix cache: --yes")).contains("is empty"));
    }
}
