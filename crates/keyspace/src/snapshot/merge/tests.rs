//! Tests that merged shards behave like a keyspace that has never been split.

use quorate_api::Reply;
use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::prefix::Prefix;
use quorate_api::shards::Slots;
use quorate_engine::{DiskFactory, DiskOptions, Engine, EngineFactory as _};

use super::*;
use crate::search::IndexingLimits;
use crate::snapshot::{SnapshotRestorer, StreamPart, StreamSplitter};
use crate::testing::{TestKeyspace, audit, engine, records};

/// The first entry of a merge.
const INDEX: u64 = 1 << 30;

fn run(play: &mut TestKeyspace, line: &str) {
    let reply = play.say(line);
    assert!(!reply.starts_with('('), "{line}: {reply}");
}

fn copy_of(play: &TestKeyspace, engine: Box<dyn Engine>) -> TestKeyspace {
    let mut restore = SnapshotRestorer::new(engine);
    restore.feed(&play.snapshot()).unwrap();
    TestKeyspace { keyspace: restore.finish().unwrap(), now_ms: play.now_ms, db: 0 }
}

/// Returns the keys of the root group, of a default namespace, and of a namespace with the prefix
/// `b:` and database 3.
fn key_sets() -> [KeySet; 3] {
    let prefixes = [Prefix::new(0, "b:").unwrap(), Prefix::new(3, "").unwrap()];
    let namespace = NamespaceId::new(2).unwrap();
    let namespaces = Namespaces::whole().with_namespace(namespace, &prefixes).unwrap();
    let first = KeySet { namespaces: namespaces.into(), ..KeySet::all() };
    let second = KeySet { namespace, slots: Slots::all(), has_databases: false, ..first.clone() };
    [KeySet::default(), first, second]
}

/// Splits `parent` into three groups, each of which still stores all keys.
fn split(parent: &TestKeyspace) -> [TestKeyspace; 3] {
    key_sets().map(|keys| {
        let mut group = copy_of(parent, engine());
        let is_root = keys == KeySet::default();
        group.entry(|keyspace| keyspace.keep_only(&keys, is_root).unwrap());
        group
    })
}

fn merge_into(
    engine: Box<dyn Engine>,
    groups: &[TestKeyspace; 3],
    keys: [KeySet; 3],
) -> Result<(TestKeyspace, OmittedData), EngineError> {
    let mut engine = Some(engine);
    let mut merge: Option<SnapshotMerger> = None;
    for (group, keys) in groups.iter().zip(keys) {
        let mut system = None;
        let mut rest = Vec::new();
        let mut take = |stream_part: StreamPart<'_>| {
            match stream_part {
                StreamPart::System(keyspace) => system = Some(*keyspace),
                StreamPart::Record(key, value) => rest.push((key.to_vec(), value.to_vec())),
            }
            Ok(())
        };
        let mut stream_splitter = StreamSplitter::default();
        stream_splitter.feed(&group.snapshot(), &mut take).unwrap();
        stream_splitter.finish(&mut take).unwrap();
        let system = TestKeyspace { keyspace: system.unwrap(), ..TestKeyspace::default() };
        match engine.take() {
            Some(engine) => {
                merge = Some(SnapshotMerger::begin(copy_of(&system, engine).keyspace, INDEX)?);
            }
            None => merge.as_mut().unwrap().begin_shard(system.keyspace, keys)?,
        }
        for (key, value) in rest {
            merge.as_mut().unwrap().take(&key, &value)?;
        }
    }
    let (keyspace, omitted) = merge.unwrap().finish()?;
    let now_ms = keyspace.timestamp_ms();
    Ok((TestKeyspace { keyspace, now_ms, db: 0 }, omitted))
}

fn merged(groups: &[TestKeyspace; 3]) -> (TestKeyspace, OmittedData) {
    merge_into(engine(), groups, key_sets()).unwrap()
}

/// Writes a key of every type under `prefix`. The values differ with the prefix.
fn write_every_type(play: &mut TestKeyspace, prefix: &str) {
    let many = |form: &str| {
        let items = (0..300).map(|number| form.replace('#', &number.to_string()));
        Vec::from_iter(items).join(" ").replace('@', prefix)
    };
    for line in [
        format!("SET {prefix}string {prefix} PX 900000"),
        format!("SETRANGE {prefix}long 3000000 {prefix}"),
        format!("RPUSH {prefix}list {}", many("@#")),
        format!("SADD {prefix}set {}", many("@#")),
        format!("ZADD {prefix}zset {}", many("# @#")),
        format!("HSET {prefix}hash {}", many("f# @#")),
        format!("HPEXPIRE {prefix}hash 800000 FIELDS 1 f1"),
        format!("JSON.SET {prefix}json $ [\"{prefix}\"]"),
        format!("XGROUP CREATE {prefix}stream kept 0 MKSTREAM"),
        format!("XGROUP CREATE {prefix}stream destroyed 0"),
        format!("XADD {prefix}stream 1-1 f {prefix}"),
        format!("XREADGROUP GROUP kept {prefix} STREAMS {prefix}stream >"),
        format!("XREADGROUP GROUP destroyed {prefix} STREAMS {prefix}stream >"),
        format!("XGROUP DESTROY {prefix}stream destroyed"),
        format!("RPUSH {prefix}deleted {}", many("@#")),
        format!("DEL {prefix}deleted"),
    ] {
        run(play, &line);
    }
}

fn read_every_type(play: &mut TestKeyspace, prefix: &str) -> Vec<String> {
    let reads = [
        "GET @string",
        "PEXPIRETIME @string",
        "GETRANGE @long 2999998 -1",
        "LRANGE @list 0 -1",
        "SMEMBERS @set",
        "ZRANGE @zset 0 -1 WITHSCORES",
        "HGETALL @hash",
        "HPEXPIRETIME @hash FIELDS 2 f1 f2",
        "JSON.GET @json",
        "XINFO STREAM @stream FULL",
        "EXISTS @deleted",
        "DBSIZE",
    ];
    Vec::from_iter(reads.map(|line| play.say(&line.replace('@', prefix))))
}

fn housekeep_to_the_end(play: &mut TestKeyspace) {
    while play.keyspace.housekeeping_due(play.now_ms).unwrap() {
        play.entry(|keyspace| keyspace.housekeep(1000, 1000).unwrap());
    }
}

#[test]
fn merged_shards_equal_an_unsplit_keyspace_although_their_object_ids_collide() {
    let mut whole = TestKeyspace::in_format(7);
    for line in ["CACHE.ADD 0 b:", "VKV.PUT k v", "SET b:flushed 1", "SET a:gone 1"] {
        run(&mut whole, line);
    }
    write_every_type(&mut whole, "a:old:");
    write_every_type(&mut whole, "b:old:");
    let mut groups = split(&whole);
    let [_, first, second] = &mut groups;
    // Both shards apply their writes at the same indexes, so they assign the same object IDs.
    for (shard, prefix) in [(&mut *first, "a:new:"), (&mut *second, "b:new:")] {
        write_every_type(shard, prefix);
        write_every_type(&mut whole, prefix);
    }
    for (shard, key) in [(&mut *first, "a:gone"), (&mut *second, "b:flushed")] {
        run(shard, &format!("DEL {key}"));
        run(&mut whole, &format!("DEL {key}"));
    }
    for play in [second, &mut whole] {
        for line in ["SELECT 3", "SET flushed 1", "FLUSHDB"] {
            run(play, line);
        }
        write_every_type(play, "c:");
    }

    let dir = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 256 * 1024, flush_bytes: 256 * 1024 };
    for engine in [engine(), DiskFactory::new(options).fresh(dir.path()).unwrap()] {
        let (merged, omitted) = merge_into(engine, &groups, key_sets()).unwrap();
        // A disk engine defers reads to a node, so the commands run on a snapshot of the result.
        let mut merged = copy_of(&merged, self::engine());
        assert_eq!(omitted, OmittedData::default());
        audit(&merged.keyspace);
        for (db, prefix) in [(3, "c:"), (0, "a:old:"), (0, "b:old:"), (0, "a:new:"), (0, "b:new:")]
        {
            merged.db = db;
            whole.db = db;
            assert_eq!(read_every_type(&mut merged, prefix), read_every_type(&mut whole, prefix));
        }
        for line in ["VKV.RANGE k", "CACHE.LIST"] {
            assert_eq!(merged.say(line), whole.say(line), "{line}");
        }
        let revision = |play: &TestKeyspace| {
            let store = &play.keyspace.store;
            store.record(&store.place(0, b"b:new:list")).unwrap().unwrap().revision()
        };
        assert_eq!(revision(&merged), revision(&groups[2]));
        let renumbered = space::sub(RENUMBERED, b"");
        assert!(records(merged.keyspace.engine(), renumbered.as_slice()).is_empty());

        // Both expiry indexes work, and housekeeping clears exactly the records of destroyed
        // consumer groups.
        let mut reference = copy_of(&whole, self::engine());
        let counts = [&mut merged, &mut reference].map(|play| {
            run(play, "wait 1000000");
            housekeep_to_the_end(play);
            audit(&play.keyspace);
            let spaces = space::META..=space::DEADLINES;
            Vec::from_iter(spaces.map(|space| records(play.keyspace.engine(), &[space]).len()))
        });
        assert_eq!(counts[0], counts[1]);
    }
}

#[test]
fn indexes_keep_their_postings_and_a_duplicate_name_is_reported() {
    let mut whole = TestKeyspace::in_format(5);
    run(&mut whole, "FT.CREATE b PREFIX 1 b: SCHEMA g TAG");
    let mut groups = split(&whole);
    let [_, first, second] = &mut groups;
    run(first, "FT.CREATE twice PREFIX 1 a: SCHEMA g TAG");
    run(second, "FT.CREATE twice PREFIX 1 b:x SCHEMA g TAG");
    for (shard, prefix) in [(first, "a"), (second, "b")] {
        run(shard, &format!("HSET {prefix}:indexed g x"));
        while shard.keyspace.has_index_work(IndexingLimits::default()) {
            let limits = IndexingLimits { records_max: 500, ..IndexingLimits::default() };
            shard.entry(|keyspace| keyspace.update_indexes(limits).unwrap());
        }
        run(shard, &format!("HSET {prefix}:queued g y"));
    }

    let (mut merged, omitted) = merged(&groups);
    assert_eq!(omitted.indexes, [crate::testing::words("twice PREFIX 1 b:x SCHEMA g TAG")]);
    assert!(merged.keyspace.store.indexes().all().iter().all(|it| it.state.scan_cursor.is_none()));
    for (index, prefix) in [("twice", "a"), ("b", "b")] {
        run(&mut merged, &format!("HSET {prefix}:later g z"));
        for (tag, key) in [("x", "indexed"), ("y", "queued"), ("z", "later")] {
            let found = merged.say(&format!("FT.SEARCH {index} @g:{{{tag}}} NOCONTENT"));
            assert_eq!(found, format!("[1 \"{prefix}:{key}\"]"));
        }
    }
}

#[test]
fn a_merge_keeps_all_scripts_and_idempotency_records_and_the_latest_format_and_time() {
    let sha = |shard: u64| shard.to_string().repeat(scripts::SHA_DIGITS);
    let mut whole = TestKeyspace::in_format(5);
    whole.entry(|keyspace| keyspace.once_after(b"client", 0, 7, &Reply::Int(0)).unwrap());
    let mut groups = split(&whole);
    for (group, number) in groups.iter_mut().zip(0_u64..).skip(1) {
        run(group, &format!("SCRIPT.KEEP {} body load", sha(number)));
        let reply = Reply::Int(number.cast_signed());
        group.entry(|keyspace| keyspace.once_after(b"client", number, 7, &reply).unwrap());
    }
    let first = &mut groups[1];
    run(first, "wait 5000");
    run(first, "IMPORT.STEP 0 1 start");
    first.entry(|keyspace| keyspace.system_put(CLUSTER_FORMAT, vec![6].into()).unwrap());

    let (merged, omitted) = merged(&groups);
    let keyspace = &merged.keyspace;
    assert!(omitted.has_import);
    assert_eq!((keyspace.format(), keyspace.timestamp_ms()), (6, groups[1].now_ms));
    assert_eq!(scripts::count(keyspace.engine()).unwrap(), 2);
    for number in 0..3_u64 {
        let reply = keyspace.once_before(b"client", number, 7).unwrap();
        assert_eq!(reply, Some(Reply::Int(number.cast_signed())));
        let body = scripts::body(keyspace.engine(), sha(number).as_bytes()).unwrap();
        assert_eq!(body.is_some(), number > 0);
    }
}

#[test]
fn a_merge_that_would_lose_or_repeat_a_key_fails() {
    let mut whole = TestKeyspace::in_format(5);
    run(&mut whole, "MSET a:1 1 b:1 1");
    let groups = split(&whole);
    for wrong in [KeySet::default(), KeySet::all()] {
        let [root, first, _] = key_sets();
        let error = merge_into(engine(), &groups, [root, first, wrong]).err().unwrap();
        assert!(error.to_string().contains("a shard counts 1 keys"), "{error}");
    }
}
