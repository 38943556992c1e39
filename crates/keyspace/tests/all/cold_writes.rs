//! Tests that applying a write never blocks on the disk. A write either does not read the value
//! that it replaces, or has its data prefetched.

use std::path::Path;

use quorate_api::{OwnedArgs, Spec, command};
use quorate_engine::testing::ThreadedEngine;
use quorate_engine::{DiskFactory, DiskOptions, EngineFactory, PrefetchRequest};
use quorate_keyspace::{EntryContext, FenceGrowth, Keyspace, RecordAccess, leaves_keys_known};

/// A cache that holds hardly any records, but can remember for a few hundred keys that their
/// records can be replaced without being read (`Engine::mark_plain`).
const SMALL: DiskOptions = DiskOptions { cache_bytes: 64 * 1024, flush_bytes: 64 * 1024 };
const KEYS: u64 = 100;

/// Writes that read nothing, on keys from [`cold`].
const BLIND: &[&[&str]] = &[
    &["SET", "k0", "new"],
    &["SET", "k1", "new", "EX", "100"],
    &["SET", "k2", "new", "PX", "100000"],
    &["SET", "k3", "new", "EXAT", "99999999999"],
    &["SET", "k4", "new", "PXAT", "99999999999999"],
    &["SET", "k5", "new", "KEEPTTL"],
    &["SET", "k6", "new", "XX"],
    &["SET", "k7", "new", "NX"],
    &["SETNX", "k8", "new"],
    &["SETEX", "k9", "100", "new"],
    &["PSETEX", "k10", "100000", "new"],
    &["MSET", "k11", "new", "k12", "new"],
    &["MSETNX", "k13", "new", "k14", "new"],
    &["MSETEX", "1", "k60", "new", "EX", "100"],
    &["DEL", "k15", "k16"],
    &["UNLINK", "k17"],
    &["KV.PUT", "k18", "new", "", "0"],
    &["KV.DELETE", "k19", ""],
    &["SETEX", "session", "100", "new"],
    &["SET", "lock", "new", "NX", "PX", "100"],
    &["SET", "kept ttl", "new", "KEEPTTL"],
    &["DEL", "logged out"],
];

/// Writes that read one record or several.
const LOOKING: &[&[&str]] = &[
    &["SET", "k0", "new", "GET"],
    &["SET", "k1", "new", "IFEQ", "v"],
    &["GETSET", "k2", "new"],
    &["GETDEL", "k3"],
    &["GETEX", "k4", "EX", "100"],
    &["APPEND", "k5", "new"],
    &["SETRANGE", "k6", "3", "new"],
    &["SETBIT", "k40", "9", "1"],
    &["BITOP", "AND", "k41", "k42", "k43"],
    &["BITFIELD", "k44", "SET", "u8", "0", "1"],
    &["PFADD", "p0", "e"],
    &["PFMERGE", "p1", "p2"],
    &["GEOADD", "g0", "1", "1", "m"],
    &["GEOSEARCHSTORE", "g1", "g2", "FROMLONLAT", "1", "1", "BYRADIUS", "1", "m"],
    &["GEORADIUS", "g3", "1", "1", "1", "m", "STORE", "g4"],
    &["GEORADIUSBYMEMBER", "g5", "m", "1", "m", "STORE", "g6"],
    &["EXPIRE", "k7", "100"],
    &["PEXPIRE", "k8", "100000"],
    &["EXPIREAT", "k9", "99999999999"],
    &["PEXPIREAT", "k10", "99999999999999"],
    &["EXPIRE", "k11", "-1"],
    &["PERSIST", "k12"],
    &["INCR", "n0"],
    &["DECR", "n1"],
    &["INCRBY", "n2", "7"],
    &["DECRBY", "n3", "7"],
    &["INCRBYFLOAT", "n4", "0.5"],
    &["HSET", "h0", "f", "v"],
    &["HMSET", "h1", "f", "v"],
    &["HSETNX", "h2", "f", "v"],
    &["HDEL", "h3", "f"],
    &["HINCRBY", "h4", "n", "1"],
    &["HINCRBYFLOAT", "h5", "n", "1"],
    &["HEXPIRE", "h7", "100", "FIELDS", "1", "f"],
    &["HPEXPIRE", "h8", "100000", "FIELDS", "1", "f"],
    &["HEXPIREAT", "h9", "99999999999", "FIELDS", "1", "f"],
    &["HPEXPIREAT", "h10", "99999999999999", "FIELDS", "1", "f"],
    &["HPERSIST", "h11", "FIELDS", "1", "f"],
    &["HSETEX", "h14", "FIELDS", "1", "f", "v"],
    &["HGETEX", "h15", "EX", "100", "FIELDS", "1", "f"],
    &["HGETDEL", "h16", "FIELDS", "1", "f"],
    &["DELEX", "k61", "IFEQ", "v"],
    &["DELIFEQ", "k62", "v"],
    &["SET.DIGEST", "k63", "new", "IFDEQ", "0123456789abcdef"],
    &["XDELEX", "x10", "IDS", "1", "1"],
    &["XACKDEL", "x11", "g", "IDS", "1", "1"],
    &["XNACK", "x12", "g", "FAIL", "IDS", "1", "1"],
    &["LPUSH", "l0", "e"],
    &["RPUSH", "l1", "e"],
    &["LPUSHX", "l2", "e"],
    &["RPUSHX", "l3", "e"],
    &["LPOP", "l4"],
    &["RPOP", "l5"],
    &["LSET", "l6", "0", "e"],
    &["LINSERT", "l7", "AFTER", "p", "e"],
    &["LREM", "l8", "0", "e"],
    &["LTRIM", "l9", "0", "1"],
    &["LMOVE", "l10", "l11", "LEFT", "RIGHT"],
    &["RPOPLPUSH", "l12", "l13"],
    &["LMPOP", "1", "l14", "LEFT"],
    &["BLPOP", "l15", "l16", "0"],
    &["BRPOP", "l17", "0"],
    &["BLMOVE", "l18", "l19", "LEFT", "RIGHT", "0"],
    &["BRPOPLPUSH", "l20", "l21", "0"],
    &["BLMPOP", "0", "1", "l22", "LEFT"],
    &["SADD", "s0", "m"],
    &["SREM", "s1", "m"],
    &["SMOVE", "s2", "s3", "m"],
    &["SPOP", "s4"],
    &["SINTERSTORE", "s5", "s6", "s7"],
    &["SUNIONSTORE", "s8", "s9", "s10"],
    &["SDIFFSTORE", "s11", "s12", "s13"],
    &["KV.LOAD", "h12", "0", "REPLACE", "", "\x04hash\x01f\x01v"],
    &["KV.USED", "h17", "9", "", "KV.RESTORE", "h17", "0", "REPLACE", "", "hash", "f", "v"],
    &["RESTORE-PIECE", "h13", "0", "APPEND", "hash", "f", "v"],
    &["KV.RESTORE", "h6", "0", "REPLACE", "", "hash", "f", "v"],
    &["ZADD", "z0", "1", "m"],
    &["ZINCRBY", "z1", "1", "m"],
    &["ZREM", "z2", "m"],
    &["ZREMRANGEBYRANK", "z3", "0", "1"],
    &["ZREMRANGEBYSCORE", "z4", "0", "1"],
    &["ZREMRANGEBYLEX", "z5", "-", "+"],
    &["ZPOPMIN", "z6"],
    &["ZPOPMAX", "z7"],
    &["ZMPOP", "2", "z8", "z9", "MIN"],
    &["BZPOPMIN", "z18", "0"],
    &["BZPOPMAX", "z19", "0"],
    &["BZMPOP", "0", "2", "z20", "z21", "MIN"],
    &["ZRANGESTORE", "z10", "z11", "0", "1"],
    &["ZUNIONSTORE", "k37", "2", "z12", "z13"],
    &["ZINTERSTORE", "k38", "2", "z14", "z15"],
    &["ZDIFFSTORE", "k39", "2", "z16", "z17"],
    &["XADD", "x0", "*", "f", "v"],
    &["XTRIM", "x1", "MAXLEN", "1"],
    &["XDEL", "x2", "1"],
    &["XSETID", "x3", "1"],
    &["XGROUP", "CREATE", "x4", "g", "0", "MKSTREAM"],
    &["XREADGROUP", "GROUP", "g", "c", "STREAMS", "x5", "x6", ">", ">"],
    &["XACK", "x7", "g", "1"],
    &["XCLAIM", "x8", "g", "c", "0", "1"],
    &["XAUTOCLAIM", "x9", "g", "c", "0", "0"],
    &["JSON.SET", "j0", "$", "1"],
    &["JSON.MSET", "j1", "$", "1"],
    &["JSON.MERGE", "j2", "$", "1"],
    &["JSON.DEL", "j3"],
    &["JSON.FORGET", "j4"],
    &["JSON.CLEAR", "j5"],
    &["JSON.TOGGLE", "j6", "$"],
    &["JSON.NUMINCRBY", "j7", "$", "1"],
    &["JSON.NUMMULTBY", "j8", "$", "1"],
    &["JSON.NUMPOWBY", "j9", "$", "1"],
    &["JSON.STRAPPEND", "j10", "1"],
    &["JSON.ARRAPPEND", "j11", "$", "1"],
    &["JSON.ARRINSERT", "j12", "$", "0", "1"],
    &["JSON.ARRPOP", "j13"],
    &["JSON.ARRTRIM", "j14", "$", "0", "1"],
    &["RENAME", "k13", "k14"],
    &["RENAME", "k15", "other1"],
    &["RENAMENX", "k16", "k17"],
    &["RENAMENX", "k18", "other2"],
    &["COPY", "k19", "k20"],
    &["COPY", "k21", "k22", "REPLACE"],
    &["COPY", "k23", "other3"],
    &["COPY", "k24", "k25", "DB", "1"],
    &["COPY", "k26", "k27", "replace", "db", "1"],
    &["COPY", "k28", "other4", "DB", "1"],
    &["MOVE", "k29", "1"],
    &["MOVE", "only here", "1"],
    &["KV.PUT", "k30", "new", "+", "0"],
    &["KV.DELETE", "k31", "7"],
    // Always refused.
    &["MOVE", "k32", "99"],
    &["COPY", "k33", "k34", "DB", "99"],
    &["COPY", "k35", "k36", "DB"],
];

fn apply(keyspace: &mut Keyspace, words: &[&str]) {
    apply_in(keyspace, 0, words);
}

fn apply_in(keyspace: &mut Keyspace, db: u8, words: &[&str]) {
    let (spec, args) = parsed(words);
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 1000 + index, seed: 0 });
    keyspace.apply(db, spec, args.as_args()).unwrap();
    keyspace.finish().unwrap();
}

fn parsed(words: &[&str]) -> (&'static Spec, OwnedArgs) {
    let spec = command::lookup(words.first().unwrap().as_bytes()).unwrap();
    (spec, OwnedArgs::new(words))
}

/// Returns the records that the command `words` will read, in the form in which a node prefetches
/// them.
fn needs(keyspace: &Keyspace, words: &[&str]) -> Vec<PrefetchRequest> {
    let (spec, args) = parsed(words);
    let args = args.as_args();
    let mut needs = Vec::new();
    for at in spec.key_positions(args) {
        let want = RecordAccess::Key { db: 0, command: spec.id, args, at };
        keyspace.add_needs_of(&want, 1001 + keyspace.applied(), &mut needs);
    }
    needs
}

/// Returns a keyspace whose keys are on disk and in no cache.
fn cold(dir: &Path) -> Keyspace {
    let mut disk = DiskFactory::new(SMALL).fresh(dir).unwrap();
    disk.seal(b"").unwrap();
    let mut keyspace = Keyspace::open(Box::new(ThreadedEngine::inline(disk))).unwrap();
    let value = "v".repeat(900);
    for key in ["session", "lock", "kept ttl", "logged out"] {
        apply(&mut keyspace, &["SET", key, &value, "EX", "1000"]);
    }
    apply(&mut keyspace, &["SET", "expired", &value, "PX", "100"]);
    for n in 0..KEYS {
        let key = format!("k{n}");
        apply(&mut keyspace, &["SET", &key, &value]);
        apply_in(&mut keyspace, 1, &["SET", &key, &value]);
    }
    for n in 0..5 {
        apply(&mut keyspace, &["SET", &format!("n{n}"), "1"]);
    }
    apply(&mut keyspace, &["SET", "only here", &value]);
    // Also create the tombstone record that a deletion reads.
    apply(&mut keyspace, &["SET", "gone", "v"]);
    apply(&mut keyspace, &["DEL", "gone"]);
    let background = keyspace.engine_mut().background_mut().unwrap();
    background.checkpoint();
    while let Some(work) = background.take_work() {
        work.run();
        background.settle().unwrap();
    }
    assert_eq!(keyspace.engine().durable_applied(), keyspace.applied());
    keyspace
}

#[test]
fn a_blind_write_does_not_load_the_replaced_value_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = cold(dir.path());
    let waited = |keyspace: &Keyspace| keyspace.engine().stats().waited_reads;
    for words in BLIND {
        let needs = needs(&keyspace, words);
        assert!(needs.iter().any(|need| need.replaced_at_ms.is_some()), "{words:?}: {needs:?}");
        let before = waited(&keyspace);
        // A deletion reads the key's tombstone record, but not the key's own record.
        let of_records: Vec<_> =
            needs.iter().filter(|need| need.replaced_at_ms.is_some()).cloned().collect();
        assert!(keyspace.fetch(&of_records).is_none(), "{words:?}");
        while let Some(fetch) = keyspace.fetch(&needs) {
            keyspace.admit(fetch.run().into());
        }
        apply(&mut keyspace, words);
        assert_eq!(waited(&keyspace), before, "{words:?}");
    }
}

#[test]
fn a_blind_write_has_the_record_of_an_expired_key_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = cold(dir.path());
    let (words, before) = (["SETEX", "expired", "100", "new"], keyspace.engine().stats());
    assert!(!keyspace.knows(0, b"expired"));
    let fetch = keyspace.fetch(&needs(&keyspace, &words)).unwrap();
    keyspace.admit(fetch.run().into());
    assert!(keyspace.knows(0, b"expired"));
    apply(&mut keyspace, &words);
    // Only the tombstone of the key's bucket is not prefetched, because SETEX rarely removes a key.
    assert_eq!(keyspace.engine().stats().waited_reads, before.waited_reads + 1);
}

#[test]
fn a_write_that_reads_its_record_has_it_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = cold(dir.path());
    for words in LOOKING {
        let needs = needs(&keyspace, words);
        assert!(!needs.iter().any(|need| need.replaced_at_ms.is_some()), "{words:?}");
        let before = keyspace.engine().stats().waited_reads;
        let is_cold = |need: &PrefetchRequest| keyspace.engine().resident().get(&need.key).is_err();
        assert!(needs.iter().any(is_cold), "{words:?} has its record in no cache");
        while let Some(fetch) = keyspace.fetch(&needs) {
            keyspace.admit(fetch.run().into());
        }
        apply(&mut keyspace, words);
        assert_eq!(keyspace.engine().stats().waited_reads, before, "{words:?}");
    }
}

/// Applies the write `line` to the key in its first argument, after prefetching like a node.
/// Returns true if the node would have needed a dry run, and otherwise checks that nothing blocks.
fn apply_prefetched(keyspace: &mut Keyspace, line: &str) -> bool {
    let words = Vec::from_iter(line.split(' '));
    let (spec, args) = parsed(&words);
    let access = RecordAccess::Key { db: 0, command: spec.id, args: args.as_args(), at: 1 };
    let mut needs = needs(keyspace, &words);
    for _ in 0..2 {
        while let Some(fetch) = keyspace.fetch(&needs) {
            assert!(keyspace.hold(fetch.run().into()).unwrap());
        }
        keyspace.add_element_needs(&access, &mut needs);
    }
    let needs_dry_run = keyspace.reads_unnamed_elements(&access, &mut FenceGrowth::default());
    let before = keyspace.engine().stats().waited_reads;
    apply(keyspace, &words);
    keyspace.release();
    assert!(needs_dry_run || keyspace.engine().stats().waited_reads == before, "{line}");
    needs_dry_run
}

#[test]
fn a_write_to_named_elements_of_a_cold_collection_rarely_needs_a_dry_run() {
    const ELEMENTS: u64 = 9000;
    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 256 * 1024, ..SMALL };
    let mut disk = DiskFactory::new(options).fresh(dir.path()).unwrap();
    disk.seal(b"").unwrap();
    let mut keyspace = Keyspace::open(Box::new(ThreadedEngine::inline(disk))).unwrap();
    for n in (0..ELEMENTS).map(|n| n.to_string()) {
        apply(&mut keyspace, &["ZADD", "z", &n, &n]);
        apply(&mut keyspace, &["HSET", "h", &n, &n]);
        apply(&mut keyspace, &["SADD", "s", &n]);
    }
    let mut dry_runs = 0;
    for step in 0..1500 {
        let [one, two] = [step * 7919 % (2 * ELEMENTS), step * 104_729 % ELEMENTS];
        // The highest scores fill the last stretch until it is divided.
        for line in [
            format!("ZADD z CH {} new{step} {two} {one}", 2 * ELEMENTS + step),
            format!("ZINCRBY z {one} {two}"),
            format!("ZREM z {one}"),
            format!("HSET h {one} 1 {two} 2"),
            format!("HINCRBY h {} 1", one + 1),
            format!("HDEL h {}", two + 1),
            format!("SADD s {one}"),
            format!("SREM s {two}"),
        ] {
            dry_runs += u32::from(apply_prefetched(&mut keyspace, &line));
        }
    }
    assert!((2..30).contains(&dry_runs), "{dry_runs}");
    for line in ["ZPOPMIN z", "SPOP s", "HEXPIRE h 100 FIELDS 1 2", "HSET h 2 v"] {
        assert!(apply_prefetched(&mut keyspace, line), "{line}");
    }
}

#[test]
fn a_read_after_a_write_in_the_same_entry_finds_its_key_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = cold(dir.path());
    let mut looks = 0;
    for words in BLIND.iter().chain(LOOKING) {
        let (spec, args) = parsed(words);
        let args = args.as_args();
        if !leaves_keys_known(spec.id, args) {
            continue;
        }
        let needs = needs(&keyspace, words);
        while let Some(fetch) = keyspace.fetch(&needs) {
            keyspace.admit(fetch.run().into());
        }
        let index = keyspace.applied() + 1;
        keyspace.begin(EntryContext { index, timestamp_ms: 1000 + index, seed: 0 });
        keyspace.apply(0, spec, args).unwrap();
        let before = keyspace.engine().stats().waited_reads;
        for at in spec.key_positions(args) {
            let key = std::str::from_utf8(args.at(at)).unwrap();
            let (get, args) = parsed(&["GET", key]);
            keyspace.look(0, get, args.as_args()).unwrap();
            assert!(keyspace.knows(0, key.as_bytes()), "{words:?}: {key}");
            looks += 1;
        }
        assert_eq!(keyspace.engine().stats().waited_reads, before, "{words:?}");
        keyspace.finish().unwrap();
    }
    assert!(looks > LOOKING.len(), "only {looks}");
}

#[test]
fn a_key_that_is_only_read_can_be_prefetched() {
    let dir = tempfile::tempdir().unwrap();
    let mut keyspace = cold(dir.path());
    assert!(!keyspace.knows(0, b"k50"));
    let mut needs = Vec::new();
    keyspace.add_needs_of(&RecordAccess::Read { db: 0, key: b"k50" }, 0, &mut needs);
    let fetch = keyspace.fetch(&needs).unwrap();
    keyspace.admit(fetch.run().into());
    assert!(keyspace.knows(0, b"k50"));
    assert!(keyspace.fetch(&needs).is_none());
}

#[test]
fn every_write_command_has_a_blind_write_or_prefetch_test_case() {
    // The log contains the commands that a script has executed, not the script, and the resulting
    // list instead of SORT.
    let tried = command::Flags::TRIED | command::Flags::SEEKS;
    let is_applied = |spec: &&Spec| spec.is_write() && !spec.flags.has(tried);
    let all = command::all().filter(is_applied);
    for spec in all.filter(|spec| spec.keys != command::Keys::NONE) {
        let mut examples = BLIND.iter().chain(LOOKING);
        assert!(
            examples.any(|words| words.first() == Some(&spec.name)),
            "{}: does it look at what it replaces? An example of it belongs into BLIND or LOOKING",
            spec.name
        );
    }
}
