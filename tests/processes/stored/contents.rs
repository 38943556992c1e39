//! Compares the contents of a node with a manifest. The comparison covers the length, hash,
//! encoding, expiry time and revision of every key in every database.

use std::collections::BTreeMap;

use redis::Connection;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::http;
use crate::patience::{LONG, until};

const DATABASES: u8 = 16;
/// The number of keys to read per pipeline. Some values are a mebibyte in size.
const KEYS_AT_ONCE: usize = 30;
/// Longer keys are identified by their hash.
const NAME_BYTES_MAX: usize = 300;
/// How many differences a failure shows.
const SHOWN_MAX: usize = 20;
/// The prefix of the keys that a writer numbered from 1 until its cluster was killed.
const TAIL: &str = "tail%3Ax";

/// The recorded properties of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyProperties {
    bytes: u64,
    sha256: String,
    encoding: String,
    deadline_ms: i64,
    /// The revision is available only over HTTP, and only for database 0.
    revision: Option<String>,
}

/// The keys of a node, by database and name.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    keys: BTreeMap<(u8, String), KeyProperties>,
    /// The last number that was acknowledged to the writer.
    tail: u64,
}

fn hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().take(12).map(|byte| format!("{byte:02x}")).collect()
}

/// Percent-encodes a key as in a URL.
fn name_of(key: &[u8]) -> String {
    if key.len() > NAME_BYTES_MAX {
        return format!("{} bytes, sha256 {}", key.len(), hash(key));
    }
    let spelled = key.iter().map(|&byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'.' | b'-' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    });
    spelled.collect()
}

impl Contents {
    /// Parses the contents from a manifest's rows.
    pub(super) fn parse(rows: &Value, tail: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let keys = rows.as_array().unwrap().iter().map(|row| {
            let held = KeyProperties {
                bytes: row[2].as_u64().unwrap(),
                sha256: text(&row[3]).unwrap(),
                encoding: text(&row[4]).unwrap(),
                deadline_ms: row[5].as_i64().unwrap(),
                revision: text(&row[6]),
            };
            ((u8::try_from(row[0].as_u64().unwrap()).unwrap(), text(&row[1]).unwrap()), held)
        });
        Self { keys: keys.collect(), tail: tail.as_u64().unwrap_or(0) }
    }

    /// Reads the contents of the node at `addr`.
    pub(super) fn of(addr: &str) -> Self {
        let mut found = Self::default();
        for database in 0..DATABASES {
            let mut connection = connect(addr).unwrap();
            let select = ["SELECT", &database.to_string()];
            command(&select).query::<()>(&mut connection).unwrap();
            let all_of = format!("all keys of database {database}");
            let keys = until(&all_of, LONG, || keys_of(&mut connection));
            for keys in keys.chunks(KEYS_AT_ONCE) {
                found.add(database, keys, &mut connection);
            }
        }
        for ((_, name), held) in found.keys.range_mut(..(1, String::new())) {
            if !name.is_empty() && !name.contains(' ') {
                let answer = http::get(addr, &format!("/v1/kv/{name}")).unwrap();
                assert_eq!(hash(&answer.body), held.sha256, "{name} over HTTP: {}", answer.status);
                held.revision = answer.header("etag").map(str::to_owned);
            }
        }
        found
    }

    fn add(&mut self, database: u8, keys: &[Vec<u8>], connection: &mut Connection) {
        let mut pipe = redis::pipe();
        for key in keys {
            pipe.cmd("GET").arg(key).cmd("PEXPIRETIME").arg(key);
            pipe.cmd("OBJECT").arg("ENCODING").arg(key);
        }
        // The replies arrive as a flat list, with three for each key.
        let answers: Vec<(Vec<u8>, i64, String)> =
            until("a read", LONG, || pipe.query(connection).map_err(|error| error.to_string()));
        assert_eq!(answers.len(), keys.len());
        for (key, (value, deadline_ms, encoding)) in keys.iter().zip(answers) {
            let (bytes, sha256) = (value.len() as u64, hash(&value));
            let held = KeyProperties { bytes, sha256, encoding, deadline_ms, revision: None };
            self.keys.insert((database, name_of(key)), held);
        }
    }

    /// Describes how `found` differs from these contents.
    pub(super) fn differences(&self, found: &Self) -> Vec<String> {
        let mut wrong = Vec::new();
        let is_tail = |name: &str| self.tail > 0 && name.starts_with(TAIL);
        for ((database, name), held) in &self.keys {
            match found.keys.get(&(*database, name.clone())) {
                None => wrong.push(format!("database {database}, {name} is missing")),
                Some(now) if !held.is_like(now) => {
                    wrong.push(format!("database {database}, {name} was {held:?}, is {now:?}"));
                }
                Some(_) => {}
            }
        }
        for (database, name) in found.keys.keys().filter(|(_, name)| !is_tail(name)) {
            if !self.keys.contains_key(&(*database, name.clone())) {
                wrong.push(format!("database {database}, {name} should not be there"));
            }
        }
        let lost = (1..=self.tail)
            .filter(|number| !found.keys.contains_key(&(0, format!("{TAIL}{number}"))));
        wrong.extend(lost.map(|number| format!("acknowledged write {number} is lost")));
        let written = found.keys.keys().filter(|(_, name)| is_tail(name)).count() as u64;
        if written > self.tail + 1 {
            wrong.push(format!("{written} keys of a writer who sent {}", self.tail + 1));
        }
        let more = wrong.len().saturating_sub(SHOWN_MAX);
        wrong.truncate(SHOWN_MAX);
        wrong.extend((more > 0).then(|| format!("and {more} more")));
        wrong
    }

    /// Asserts that `node` holds exactly these contents.
    #[track_caller]
    pub(super) fn assert_in(&self, cluster: &Cluster, node: usize, place: &str) {
        let wrong = self.differences(&Self::of(cluster.addr(node)));
        assert!(wrong.is_empty(), "{place}:\n{}", wrong.join("\n"));
    }
}

impl KeyProperties {
    fn is_like(&self, other: &Self) -> bool {
        let facts = |it: &Self| (it.bytes, it.sha256.clone(), it.encoding.clone(), it.deadline_ms);
        let both_known = self.revision.is_some() && other.revision.is_some();
        facts(self) == facts(other) && (!both_known || self.revision == other.revision)
    }
}

/// Returns all keys of the selected database. Fails while expired keys are still awaiting removal.
fn keys_of(connection: &mut Connection) -> Result<Vec<Vec<u8>>, String> {
    let mut keys = Vec::new();
    let mut cursor = "0".to_owned();
    loop {
        let words = ["SCAN", &cursor, "COUNT", "1000"];
        let (next, page): (String, Vec<Vec<u8>>) =
            command(&words).query(connection).map_err(|error| error.to_string())?;
        keys.extend(page);
        cursor = next;
        if cursor == "0" {
            break;
        }
    }
    keys.sort_unstable();
    keys.dedup();
    let count: usize = command(&["DBSIZE"]).query(connection).map_err(|error| error.to_string())?;
    if count == keys.len() {
        Ok(keys)
    } else {
        Err(format!("DBSIZE is {count}, SCAN finds {}", keys.len()))
    }
}

#[test]
fn missing_extra_and_changed_keys_and_lost_writes_are_reported() {
    let parse = |rows: &str| Contents::parse(&serde_json::from_str(rows).unwrap(), &2.into());
    let wanted = parse(r#"[[0,"a",1,"00","int",-1,"\"1\""],[1,"b",1,"00","raw",9,null]]"#);
    let tail = r#"[0,"tail%3Ax1",1,"0","int",-1,null],[0,"tail%3Ax2",1,"0","int",-1,null]"#;
    let found = |rows: &str| wanted.differences(&parse(&format!("[{rows},{tail}]"))).join("; ");
    let (a, b) = (r#"[0,"a",1,"00","int",-1,"\"1\""]"#, r#"[1,"b",1,"00","raw",9,null]"#);
    assert_eq!(found(&format!("{a},{b}")), "");
    assert_eq!(found(a), "database 1, b is missing");
    let more = found(&format!(r#"{a},{b},[2,"b",1,"00","raw",9,null]"#));
    assert_eq!(more, "database 2, b should not be there");
    for other in [r#""a",2,"00","int",-1"#, r#""a",1,"01","int",-1"#, r#""a",1,"00","raw",-1"#] {
        assert!(found(&format!("[0,{other},null],{b}")).starts_with("database 0, a was"));
    }
    assert!(found(&format!(r#"[0,"a",1,"00","int",5,null],{b}"#)).contains("deadline_ms: 5"));
    assert!(found(&format!(r#"[0,"a",1,"00","int",-1,"\"2\""],{b}"#)).contains("a was"));
    let lost = wanted.differences(&parse(&format!("[{a},{b}]")));
    assert_eq!(lost, ["acknowledged write 1 is lost", "acknowledged write 2 is lost"]);
}
