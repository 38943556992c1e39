//! Tests every data type with the features that accept any type, such as `DUMP`, `COPY`, export and
//! import. When a type is added, this file fails to compile until it has an example of that type.

use quorate_api::Kind;
use redis::Value;

use crate::client::connect;
use crate::cluster::Cluster;
use crate::import::servers::text;
use crate::quorate;

/// A small value is stored in its key's record. A large value has separate records and many pieces.
const SIZES: [usize; 2] = [3, 3000];

/// The command that adds element `#` to the key `@`, and the arguments that read the whole value.
fn example(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::String => ("APPEND @ part-#", ""),
        Kind::List => ("RPUSH @ element-#", "0 -1"),
        Kind::Set => ("SADD @ member-#", ""),
        Kind::Zset => ("ZADD @ # member-#", "0 -1 WITHSCORES"),
        Kind::Hash => ("HSET @ field-# value-#", ""),
        Kind::Stream => ("XADD @ #-1 field value-#", "- +"),
        Kind::Json => ("JSON.MERGE @ $ {\"member-#\":[#,0.5]}", ""),
    }
}

fn keys() -> impl Iterator<Item = (Kind, usize, String)> {
    Kind::ALL
        .into_iter()
        .flat_map(|kind| SIZES.map(|size| (kind, size, format!("{}:{size}", kind.name()))))
}

/// Type, length and content of `key`.
fn read(cluster: &Cluster, kind: Kind, key: &str) -> (String, u64, Value) {
    let name = |id| quorate_api::command::spec(id).name;
    let words =
        [name(kind.content_command()), key].into_iter().chain(example(kind).1.split_whitespace());
    let mut content = cluster.ask(0, &Vec::from_iter(words));
    if let (Kind::Set | Kind::Hash, Value::Array(items)) = (kind, &mut content) {
        items.sort_by_cached_key(|item| format!("{item:?}"));
    }
    let length = if kind == Kind::Json { "JSON.OBJLEN" } else { name(kind.length_command()) };
    (cluster.ask(0, &["TYPE", key]), cluster.ask(0, &[length, key]), content)
}

#[test]
fn every_type_stays_the_same_through_dump_copy_export_import_and_a_read_from_the_disk() {
    let mut cluster = Cluster::with_flags(1, &["--engine", "disk"]);
    let mut connection = connect(cluster.addr(0)).unwrap();
    let mut expected = Vec::new();
    for (kind, size, key) in keys() {
        let mut pipeline = redis::pipe();
        for number in 0..size {
            let line = example(kind).0.replace('@', &key).replace('#', &number.to_string());
            pipeline.add_command(crate::client::command(&Vec::from_iter(line.split(' '))));
        }
        pipeline.exec(&mut connection).unwrap();
        let value = read(&cluster, kind, &key);
        assert!(value.0 == kind.name() && value.1 >= size as u64, "{key}: {value:?}");

        let dump: Vec<u8> = cluster.ask(0, &["DUMP", &key]);
        redis::cmd("RESTORE")
            .arg(&["restored", "0"])
            .arg(dump)
            .arg("REPLACE")
            .exec(&mut connection)
            .unwrap();
        cluster.tell(0, &["COPY", &key, "copied", "REPLACE"]);
        for other in ["restored", "copied"] {
            assert!(read(&cluster, kind, other) == value, "{key}, {other}");
        }
        expected.push(value);
    }
    let (file, imported) = (text(&cluster.dir().join("all.rdb")), Cluster::of(1));
    quorate::done(&["export", &file, "--addr", cluster.addr(0)]);
    quorate::done(&["import", &file, "--addr", imported.addr(0)]);
    // After a restart, the records must be read from disk.
    cluster.terminate(0);
    cluster.restart(0);
    for ((kind, _, key), value) in keys().zip(expected) {
        assert!(read(&imported, kind, &key) == value, "{key} was imported");
        assert!(read(&cluster, kind, &key) == value, "{key} was read from the disk");
    }
}
