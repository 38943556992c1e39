//! Tests imports of writes that Quorate cannot execute, although it can store their results.

use std::fs;

use super::running::{await_mark, while_doing};
use super::servers::{self, Redis, assert_equal, text};
use super::{ImportProcess, assert_finished};
use crate::client::command;
use crate::cluster::Cluster;

const REGEX: &str = "JSON.DEL k $[?(@=~'a')]";
const UNKNOWN_OPTION: &str = "SET k 10 NEWOPTION";

/// Sets `k` to 10, but replicates that write as `line`, like a server with other commands.
fn write_as(redis: &Redis, line: &str) {
    redis.eval("redis.set_repl(redis.REPL_NONE) redis.call('SET', 'k', 10)");
    redis.tell(&format!("MULTI; DEBUG REPLICATE {line}; COPY k copy; INCR n; EXEC"));
}

/// Executes writes whose loss or repetition is detectable.
fn write_more(redis: &Redis) {
    redis.tell("INCR k; INCR n; RPUSH list x; SELECT 3; INCR n; BLPOP nothing 0.01");
}

#[test]
fn a_write_that_cannot_be_replayed_is_copied_and_a_resumed_import_repeats_nothing() {
    let Some(program) = servers::newest() else { return };
    let cluster = Cluster::of(1);
    for line in [REGEX, "JSON.SET k $ [0.3] FPHA FP16", "NEWCOMMAND other k"] {
        let redis = Redis::start(&program, &[]);
        redis.tell("MSET k 1 n 1");
        let args = [redis.url.as_str(), "--follow"];
        let import = ImportProcess::start(&cluster, &args).caught_up();
        await_mark(&redis, &cluster, "mark");
        write_as(&redis, line);
        await_mark(&redis, &cluster, "mark");
        assert_equal(&[&redis.addr], cluster.addr(0));
        assert!(import.said().contains("fetches changed keys with DUMP"), "{}", import.said());
        let resume = || {
            await_mark(&redis, &cluster, "mark");
            drop(import);
            ImportProcess::start(&cluster, &args).caught_up()
        };
        let import = while_doing(|| write_more(&redis), resume);
        // This key has expired but is not removed, so during the pause the source includes it in
        // its key count but does not dump it.
        redis.tell("DEBUG SET-ACTIVE-EXPIRE 0; SET brief 1 PX 1");
        import.cut_over().succeeds();
        assert_equal(&[&redis.addr], cluster.addr(0));
        assert_finished(&cluster);
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn an_import_resumes_after_the_cluster_has_rejected_an_option_or_a_subcommand() {
    let Some(program) = servers::newest() else { return };
    let cluster = Cluster::of(1);
    for line in [UNKNOWN_OPTION, "XGROUP NEWSUBCOMMAND k"] {
        let redis = Redis::start(&program, &[]);
        redis.tell("MSET k 1 n 1");
        // This cut-over copies no keys, so the keys must already be equal.
        let args = [redis.url.as_str(), "--follow", "--compare", "0"];
        let import = ImportProcess::start(&cluster, &args).caught_up();
        await_mark(&redis, &cluster, "mark");
        write_as(&redis, line);
        import.fails_with(&["of key \"k\"", "Run the same command to resume"]);
        let import = ImportProcess::start(&cluster, &args).caught_up();
        write_more(&redis);
        import.cut_over().succeeds();
        assert_equal(&[&redis.addr], cluster.addr(0));
        assert_finished(&cluster);
        cluster.tell(0, &["FLUSHALL"]);
    }
}

#[test]
fn an_unsupported_write_in_an_aof_fails_with_advice_to_import_an_rdb_file() {
    let cluster = Cluster::of(1);
    let file = cluster.dir().join("appendonly.aof");
    for (line, why) in [(REGEX, "regular expr"), (UNKNOWN_OPTION, "syntax error")] {
        fs::write(&file, command(&Vec::from_iter(line.split(' '))).get_packed_command()).unwrap();
        ImportProcess::start(&cluster, &[&text(&file)])
            .fails_with(&[why, "import an RDB file instead"]);
    }
}
