//! Compares the disk engine with the memory engine for every command in the command table, in a
//! process that is repeatedly killed with SIGKILL.
//!
//! The content of entry n is derived from n and the seed. After each kill, the test rebuilds the
//! memory engine by replaying entries up to the last entry that the disk engine has retained. Both
//! engines must then hold byte-identical records, including the digest. A mirror engine applies the
//! subsequent entries to both engines and compares every read.
//!
//! To specify the seed and the number of process runs:
//!
//! ```text
//! QUORATE_TEST_SEED=7 QUORATE_MIRROR_LIVES=200 \
//!     cargo test -p quorate-keyspace --test all mirror -- --nocapture
//! ```

mod changes;

use std::io::BufRead;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_api::command::Flags;
use quorate_api::{OwnedArgs, Spec, command};
use quorate_engine::testing::{Attended, MirrorEngine};
use quorate_engine::{
    DiskFactory, DiskOptions, Engine, EngineError, EngineFactory, MemoryEngine, Reader as _,
};
use quorate_keyspace::{Access, Budget, CLUSTER_FORMAT, Keyspace, Moment, Read, WatchRef};

const SEED: &str = "QUORATE_TEST_SEED";
const LIVES: &str = "QUORATE_MIRROR_LIVES";
/// Set for the process that is killed: the directory.
const CHILD: &str = "QUORATE_MIRROR_CHILD";
/// Lives of a normal run.
const LIVES_DEFAULT: u64 = 4;
/// So small that everything is flushed, compacted, evicted and read back all the time.
const SMALL: DiskOptions = DiskOptions { cache_bytes: 256 * 1024, flush_bytes: 96 * 1024 };
/// This entry raises the cluster format, so that the newest one meets records of an older one.
const UPGRADE_INDEX: u64 = 100;
/// Commands that empty or scan everything are rare.
const RARE: [&str; 4] = ["FLUSHDB", "FLUSHALL", "SWAPDB", "KEYS"];

struct Dice(u64);

impl Dice {
    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }

    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap()
    }

    fn word(&mut self, choices: &[&str]) -> Vec<u8> {
        choices[self.index(choices.len())].as_bytes().to_vec()
    }

    fn text(&mut self, bound: u64) -> Vec<u8> {
        self.below(bound).to_string().into_bytes()
    }

    fn key(&mut self) -> Vec<u8> {
        let n = self.below(400);
        match self.below(200) {
            // Longer than the tree on disk takes.
            0 => vec![b'l'; 60_000 + usize::try_from(n * 13).unwrap()],
            1..30 => format!("{{tag{}}}:{n}", n % 7).into_bytes(),
            _ => format!("key:{n}").into_bytes(),
        }
    }

    /// The key of a collection: mostly one of few, so that they grow.
    fn collection(&mut self, prefix: &str) -> Vec<u8> {
        if self.below(20) == 0 {
            self.key()
        } else {
            format!("{prefix}:{}", self.below(6)).into_bytes()
        }
    }

    fn member(&mut self) -> Vec<u8> {
        format!("m{}", self.below(600)).into_bytes()
    }

    fn keys(&mut self) -> Vec<Vec<u8>> {
        (0..=self.below(4)).map(|_| self.key()).collect()
    }

    fn value(&mut self) -> Vec<u8> {
        let byte = b'a' + u8::try_from(self.below(26)).unwrap();
        match self.below(40) {
            0 => vec![byte; self.index(40_000)],
            1..10 => self.text(1_000_000),
            _ => vec![byte; self.index(600)],
        }
    }

    /// One of few, so that many are equal; at times one that is infinite.
    fn score(&mut self) -> Vec<u8> {
        match self.below(40) {
            0 => self.word(&["inf", "-inf", "-0", "0x1p-3"]),
            1..10 => format!("{}.5", self.below(100)).into_bytes(),
            _ => self.number(),
        }
    }

    /// Several sorted sets behind their number.
    fn sorted_sets(&mut self) -> Vec<Vec<u8>> {
        let keys: Vec<_> = (0..=self.below(2)).map(|_| self.collection("z")).collect();
        [vec![keys.len().to_string().into_bytes()], keys].concat()
    }

    fn number(&mut self) -> Vec<u8> {
        (i64::try_from(self.below(2_000)).unwrap() - 1_000).to_string().into_bytes()
    }
}

/// True for what a log may hold, or a state is read with; a script comes as the commands that it
/// tried, and SORT as the list that it made.
fn is_of_keys(spec: &Spec) -> bool {
    let is_tried =
        spec.flags.has(Flags::TRIED) || (spec.is_write() && spec.flags.has(Flags::SEEKS));
    (spec.is_write() || spec.is_read()) && !is_tried
}

/// As [`arguments`], for a command on versioned keys.
fn versioned_arguments(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "VKV.RANGE" => {
            let options = [word("PREFIX"), word("LIMIT"), dice.text(9), word("REV"), dice.text(50)];
            [vec![dice.key()], options.to_vec()].concat()
        }
        "VKV.PUT" => vec![dice.key(), dice.value(), word("LEASE"), dice.text(3), word("PREVKV")],
        "VKV.DEL" | "VKV.CHANGES" => vec![dice.key(), word("PREFIX"), word("PREVKV")],
        "VKV.TXN" => {
            let compare = [word("IF"), dice.key(), word("VERSION"), word("="), word("0")];
            let put = [word("THEN"), word("PUT"), dice.key(), dice.value()];
            [&compare[..], &put, &[word("ELSE"), word("DEL"), dice.key()]].concat()
        }
        "VKV.COMPACT" => vec![dice.text(50)],
        "VKV.LEASE" if dice.below(2) == 0 => {
            vec![word("GRANT"), word("9"), word("ID"), dice.text(3)]
        }
        "VKV.LEASE" => vec![dice.word(&["KEEPALIVE", "REVOKE", "TTL"]), dice.text(3)],
        "VKV.IMPORT" => vec![word("ABORT")],
        other => panic!("{other} is new: say here what its arguments are"),
    }
}

/// As [`arguments`], for a command on JSON documents.
fn json_arguments(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let key = dice.collection("j");
    let path = dice.word(&["$", "$", ".a", "$.*", "$..*"]);
    let text = [b"\"", &*dice.value(), b"\""].concat();
    let document = [br#"{"a":[1,2.5,[]],"t":true,"s":"#, &*text, b"}"].concat();
    match name {
        "JSON.SET" | "JSON.MERGE" => vec![key, dice.word(&["$", "$", ".b"]), document],
        "JSON.MSET" => vec![dice.key(), b"$".to_vec(), document, key, path, dice.number()],
        "JSON.MGET" => vec![key, dice.key(), path],
        "JSON.DEBUG" => vec![b"MEMORY".to_vec(), key, path],
        "JSON.STRAPPEND" | "JSON.ARRAPPEND" | "JSON.ARRINDEX" => vec![key, path, text],
        "JSON.ARRINSERT" | "JSON.ARRTRIM" => vec![key, path, dice.text(2), dice.text(9)],
        _ if name.starts_with("JSON.NUM") => vec![key, path, dice.text(4)],
        _ => vec![key, path],
    }
}

/// As [`arguments`], for a search command.
fn search_arguments(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let line = dice.word(match name {
        "FT.CREATE" => &["h SCHEMA m1 AS g TAG m2 TAG", "j ON JSON PREFIX 1 j SCHEMA $.t AS g TAG"],
        "FT.SEARCH" => &["h *", "h @g:{1}", "j @g:{true}"],
        "FT.DROPINDEX" => &["h", "j DD"],
        "FT.INFO" => &["h", "j"],
        _ => return Vec::new(),
    });
    line.split(|byte| *byte == b' ').map(Vec::from).collect()
}

/// Arguments for `spec` behind its name, mostly right ones.
fn arguments(spec: &Spec, now_ms: u64, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    let soon = |dice: &mut Dice| (now_ms + dice.below(20_000)).to_string().into_bytes();
    let span = |dice: &mut Dice, bound| (1 + dice.below(bound)).to_string().into_bytes();
    match spec.name {
        "SET" => {
            let mut args = vec![dice.key(), dice.value()];
            match dice.below(8) {
                0 => args.extend([word("PX"), span(dice, 9_000)]),
                1 => args.extend([word("PXAT"), soon(dice)]),
                2 => args.extend([word("NX"), word("GET")]),
                3 => args.push(dice.word(&["XX", "KEEPTTL", "GET"])),
                4 => args.extend(comparison(dice)),
                _ => {}
            }
            args
        }
        "SETEX" => vec![dice.key(), span(dice, 9), dice.value()],
        "PSETEX" => vec![dice.key(), span(dice, 9_000), dice.value()],
        "DELEX" => [vec![dice.key()], comparison(dice)].concat(),
        "MSETEX" => {
            let pairs = [word("2"), dice.key(), dice.value(), dice.key(), dice.value()];
            [pairs.into(), vec![dice.word(&["NX", "XX"]), word("PXAT"), soon(dice)]].concat()
        }
        "SETNX" | "GETSET" | "APPEND" | "DELIFEQ" => vec![dice.key(), dice.value()],
        "GETEX" => match dice.below(3) {
            0 => vec![dice.key(), word("PXAT"), soon(dice)],
            1 => vec![dice.key(), word("PERSIST")],
            _ => vec![dice.key()],
        },
        "MSET" | "MSETNX" => (0..=dice.below(4)).flat_map(|_| [dice.key(), dice.value()]).collect(),
        "MGET" | "DEL" | "UNLINK" | "EXISTS" | "TOUCH" | "REVISIONS" => dice.keys(),
        "SETRANGE" => vec![dice.key(), dice.text(900), dice.value()],
        "GETRANGE" | "SUBSTR" => vec![dice.key(), dice.number(), dice.number()],
        "INCRBY" | "DECRBY" | "INCRBYFLOAT" => vec![dice.key(), dice.number()],
        "EXPIRE" => vec![dice.key(), dice.text(12)],
        "PEXPIRE" => vec![dice.key(), dice.text(12_000)],
        "EXPIREAT" => vec![dice.key(), (now_ms / 1000 + dice.below(12)).to_string().into_bytes()],
        "PEXPIREAT" => vec![dice.key(), soon(dice)],
        "RENAME" | "RENAMENX" => vec![dice.key(), dice.key()],
        "COPY" => match dice.below(3) {
            0 => vec![dice.key(), dice.key(), word("DB"), dice.text(4)],
            1 => vec![dice.key(), dice.key(), word("REPLACE")],
            _ => vec![dice.key(), dice.key()],
        },
        "MOVE" => vec![dice.key(), dice.text(4)],
        "KEYS" => vec![dice.word(&["*", "key:1*", "{tag3}:*", "none"])],
        "SCAN" => vec![dice.text(u64::MAX), word("COUNT"), word("50")],
        "SWAPDB" => vec![dice.text(4), dice.text(4)],
        "SORT_RO" => {
            let key = dice.word(&["l:1", "s:1", "s:2", "z:1"]);
            let patterns = ["BY", "h:*->m1", "GET", "key:*", "GET", "#", "ALPHA"].map(word);
            [vec![key], patterns.to_vec()].concat()
        }
        "MEMORY" => vec![word("USAGE"), dice.collection("h")],
        "OBJECT" => vec![dice.word(&["ENCODING", "REFCOUNT", "IDLETIME"]), dice.key()],
        "KV.PUT" => {
            let condition = dice.word(&["", "*", "+", "7"]);
            let expiry = if dice.below(3) == 0 { soon(dice) } else { Vec::new() };
            vec![dice.key(), dice.value(), condition, expiry]
        }
        "SLOT.COUNT" => vec![slot(dice)],
        "SLOT.KEYS" => vec![slot(dice), dice.word(&["0", "1", "9"])],
        "KV.LIST" => page(dice),
        "KV.DELETE" => vec![dice.key(), dice.word(&["", "+", "7"])],
        "RANDOMKEY" | "DBSIZE" | "FLUSHDB" | "FLUSHALL" => Vec::new(),
        "GET" | "GETDEL" | "STRLEN" | "INCR" | "DECR" | "TYPE" | "TTL" | "PTTL" | "EXPIRETIME"
        | "PEXPIRETIME" | "PERSIST" | "KV.GET" | "KV.DESCRIBE" | "DIGEST" => vec![dice.key()],
        other if other.starts_with("BIT") || other.ends_with("BIT") => of_bits(other, dice),
        other => of_collection(other, dice),
    }
}

fn slot(dice: &mut Dice) -> Vec<u8> {
    quorate_keyspace::slot(&dice.key()).to_string().into_bytes()
}

fn page(dice: &mut Dice) -> Vec<Vec<u8>> {
    let (prefix, separator) = (dice.word(&["", "k"]), dice.word(&["", "1", ":"]));
    let (pattern, kind) = (dice.word(&["*", "*1*"]), dice.word(&["*", "*", "hash"]));
    vec![prefix, separator, pattern, kind, dice.word(&["1", "9"]), dice.key()]
}

fn comparison(dice: &mut Dice) -> Vec<Vec<u8>> {
    vec![dice.word(&["IFEQ", "IFNE", "IFDEQ", "IFDNE"]), b"0123456789abcdef".to_vec()]
}

/// The same for commands on bits.
fn of_bits(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "SETBIT" => vec![dice.key(), dice.text(9_000), dice.text(2)],
        "GETBIT" => vec![dice.key(), dice.text(9_000)],
        "BITCOUNT" => vec![dice.key(), dice.number(), dice.number()],
        "BITPOS" => vec![dice.key(), dice.text(2), dice.number()],
        "BITOP" => {
            vec![dice.word(&["AND", "XOR", "DIFF", "ONE"]), dice.key(), dice.key(), dice.key()]
        }
        "BITFIELD" => {
            let mut args = vec![dice.key(), word("INCRBY"), word("i7"), dice.text(9_000)];
            args.extend([dice.number(), word("GET"), word("u40"), dice.text(9_000)]);
            args
        }
        _ => vec![dice.key(), word("GET"), word("i64"), dice.text(9_000)],
    }
}

/// The same for commands on collections.
fn of_collection(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "HSET" | "HMSET" => {
            let mut args = vec![dice.collection("h")];
            args.extend((0..=dice.below(4)).flat_map(|_| [dice.member(), dice.value()]));
            args
        }
        "HSETNX" => vec![dice.collection("h"), dice.member(), dice.value()],
        "HDEL" | "HMGET" => {
            let mut args = vec![dice.collection("h")];
            args.extend((0..=dice.below(4)).map(|_| dice.member()));
            args
        }
        "HINCRBY" | "HINCRBYFLOAT" => vec![dice.collection("h"), dice.member(), dice.number()],
        "HGET" | "HEXISTS" | "HSTRLEN" => vec![dice.collection("h"), dice.member()],
        "HLEN" | "HGETALL" | "HKEYS" | "HVALS" => vec![dice.collection("h")],
        "HSCAN" => vec![dice.collection("h"), dice.text(u64::from(u32::MAX))],
        "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT" => {
            let times = match name {
                "HEXPIRE" => dice.text(9),
                "HPEXPIRE" => dice.text(9_000),
                "HEXPIREAT" => (1_700_000_000 + dice.below(60)).to_string().into_bytes(),
                _ => (1_700_000_000_000 + dice.below(60_000)).to_string().into_bytes(),
            };
            let head = [dice.collection("h"), times, word("FIELDS"), word("2")];
            head.into_iter().chain([dice.member(), dice.member()]).collect()
        }
        "HSETEX" | "HGETEX" => {
            let field = [word("PX"), dice.text(9_000), word("FIELDS"), word("1"), dice.member()];
            let value = (name == "HSETEX").then(|| dice.value());
            [dice.collection("h")].into_iter().chain(field).chain(value).collect()
        }
        "HGETDEL" | "HPERSIST" | "HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME" => {
            vec![dice.collection("h"), word("FIELDS"), word("1"), dice.member()]
        }
        "SADD" | "SREM" | "SMISMEMBER" => {
            let mut args = vec![dice.collection("s")];
            args.extend((0..=dice.below(9)).map(|_| dice.member()));
            args
        }
        "SISMEMBER" => vec![dice.collection("s"), dice.member()],
        "SMOVE" => vec![dice.collection("s"), dice.collection("s"), dice.member()],
        "SCARD" | "SMEMBERS" => vec![dice.collection("s")],
        "PFADD" => vec![dice.collection("p"), dice.text(5_000), dice.text(5_000), dice.text(5_000)],
        "PFCOUNT" => vec![dice.collection("p"), dice.collection("p")],
        "PFMERGE" => vec![dice.collection("p"), dice.collection("p"), dice.collection("p")],
        "SPOP" | "SRANDMEMBER" => vec![dice.collection("s"), dice.text(9)],
        "SSCAN" => vec![dice.collection("s"), dice.text(u64::from(u32::MAX))],
        "SINTER" | "SUNION" | "SDIFF" | "SINTERSTORE" | "SUNIONSTORE" | "SDIFFSTORE" => {
            vec![dice.collection("s"), dice.collection("s"), dice.collection("s")]
        }
        "SINTERCARD" => vec![word("2"), dice.collection("s"), dice.collection("s")],
        "HRANDFIELD" => vec![dice.collection("h"), dice.number()],
        "KV.CONTENT" => vec![dice.collection("h")],
        "KV.LOAD" | "RESTORE-PIECE" => in_pieces(name, dice),
        "KV.RESTORE" if dice.below(2) == 0 => a_sorted_set(dice),
        "KV.RESTORE" => {
            let replace = dice.word(&["", "REPLACE"]);
            let mut args =
                vec![dice.collection("h"), dice.text(9_000), replace, word(""), word("hash")];
            args.extend((0..=dice.below(9)).flat_map(|_| [dice.member(), dice.value()]));
            args
        }
        other => of_list(other, dice),
    }
}

/// The same for commands on lists.
fn of_list(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" => {
            let mut args = vec![dice.collection("l")];
            args.extend((0..=dice.below(4)).map(|_| dice.value()));
            args
        }
        "LPOP" | "RPOP" | "LLEN" => vec![dice.collection("l")],
        "LINDEX" => vec![dice.collection("l"), dice.number()],
        "LRANGE" | "LTRIM" => vec![dice.collection("l"), dice.text(9), dice.number()],
        "LPOS" => vec![dice.collection("l"), dice.text(1_000)],
        "LSET" => vec![dice.collection("l"), dice.text(9), dice.value()],
        "LINSERT" => vec![dice.collection("l"), word("AFTER"), dice.text(1_000), dice.value()],
        "LREM" => vec![dice.collection("l"), word("0"), dice.text(1_000)],
        "LMOVE" => vec![dice.collection("l"), dice.collection("l"), word("LEFT"), word("RIGHT")],
        "RPOPLPUSH" => vec![dice.collection("l"), dice.collection("l")],
        "LMPOP" => vec![word("1"), dice.collection("l"), word("LEFT"), word("COUNT"), dice.text(9)],
        "BLPOP" | "BRPOP" => vec![dice.collection("l"), dice.collection("l"), word("0")],
        "BLMOVE" => [of_list("LMOVE", dice), vec![word("0")]].concat(),
        "BRPOPLPUSH" => vec![dice.collection("l"), dice.collection("l"), word("0")],
        "BLMPOP" => [vec![word("0")], of_list("LMPOP", dice)].concat(),
        _ if name.starts_with('X') => of_stream(name, dice),
        _ if name.starts_with("GEO") => of_places(name, dice),
        _ => of_sorted_sets(name, dice),
    }
}

/// The same for commands on places.
fn of_places(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let place = |dice: &mut Dice| vec![dice.text(180), dice.text(85)];
    let radius = |dice: &mut Dice| [vec![dice.text(3_000)], words("km")].concat();
    let key = vec![dice.collection("g")];
    let behind = match name {
        "GEOADD" => [place(dice), vec![dice.member()], place(dice), vec![dice.member()]].concat(),
        "GEODIST" | "GEOHASH" | "GEOPOS" => vec![dice.member(), dice.member()],
        "GEOSEARCH" => [words("FROMLONLAT"), place(dice), words("BYRADIUS"), radius(dice)].concat(),
        "GEOSEARCHSTORE" => {
            let source = vec![dice.collection("g")];
            let box_of = words("BYBOX 2000 900 km STOREDIST");
            [source, words("FROMLONLAT"), place(dice), box_of].concat()
        }
        "GEORADIUS_RO" => [place(dice), radius(dice), words("COUNT 9")].concat(),
        "GEORADIUS" => {
            [place(dice), radius(dice), words("STORE"), vec![dice.collection("g")]].concat()
        }
        "GEORADIUSBYMEMBER" => {
            let store = [words("STOREDIST"), vec![dice.collection("g")]].concat();
            [vec![dice.member()], radius(dice), store].concat()
        }
        _ => [vec![dice.member()], radius(dice), words("WITHDIST DESC")].concat(),
    };
    [key, behind].concat()
}

/// The same for commands on streams, whose IDs are timestamps of entries.
fn of_stream(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let key = |dice: &mut Dice| vec![dice.collection("x")];
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let id = |dice: &mut Dice| words(&timestamp_of(dice.below(3_000)).to_string());
    let behind = match name {
        "XADD" => {
            let options = match dice.below(9) {
                0 => words("MAXLEN ~ 200"),
                1 => words("MAXLEN = 500"),
                _ => Vec::new(),
            };
            [options, words("*"), vec![dice.member(), dice.value()]].concat()
        }
        "XLEN" => Vec::new(),
        "XRANGE" | "XREVRANGE" => [id(dice), id(dice), words("COUNT 20")].concat(),
        "XDEL" => [id(dice), id(dice)].concat(),
        "XDELEX" => [vec![references(dice)], words("IDS 2"), id(dice), id(dice)].concat(),
        "XTRIM" => [words("MINID ~"), id(dice), vec![references(dice)]].concat(),
        "XSETID" => id(dice),
        "XREAD" => return [words("COUNT 9 STREAMS"), key(dice), id(dice)].concat(),
        "XREADGROUP" => {
            let (group, consumer) = (dice.below(2), dice.below(3));
            let claim = if dice.below(3) == 0 { " CLAIM 5000" } else { "" };
            let who = words(&format!("GROUP g{group} c{consumer} COUNT 9{claim} STREAMS"));
            let id = if dice.below(4) == 0 { id(dice) } else { words(">") };
            return [who, key(dice), id].concat();
        }
        "XINFO" => return [words("STREAM"), key(dice), words("FULL")].concat(),
        "XGROUP" => return of_groups(key(dice), dice),
        _ => [words(&format!("g{}", dice.below(2))), of_group(name, dice)].concat(),
    };
    [key(dice), behind].concat()
}

fn references(dice: &mut Dice) -> Vec<u8> {
    dice.word(&["KEEPREF", "KEEPREF", "DELREF", "ACKED"])
}

fn of_groups(key: Vec<Vec<u8>>, dice: &mut Dice) -> Vec<Vec<u8>> {
    let (what, behind): (&[u8], &[u8]) = match dice.below(12) {
        0 => (b"DESTROY", b""),
        1 | 2 => (b"DELCONSUMER", b"c1"),
        3 => (b"SETID", b"0"),
        4 => (b"CREATECONSUMER", b"c2"),
        _ => (b"CREATE", b"0"),
    };
    let mut args = [vec![what.to_vec()], key, vec![format!("g{}", dice.below(2)).into()]].concat();
    if !behind.is_empty() {
        args.push(behind.to_vec());
    }
    if what == b"CREATE" {
        args.push(b"MKSTREAM".to_vec());
    }
    args
}

/// What stands behind the name of a group.
fn of_group(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let mut id = || format!("{}-0", timestamp_of(dice.below(3_000)));
    match name {
        "XACK" => (0..20).map(|_| id().into()).collect(),
        "XACKDEL" => [words(&format!("IDS 2 {} {}", id(), id())), vec![references(dice)]].concat(),
        "XNACK" => words(&format!("FAIL IDS 2 {} {} FORCE", id(), id())),
        "XPENDING" => words("- + 10"),
        "XCLAIM" => words(&format!("c0 0 {} {} FORCE", id(), id())),
        "XAUTOCLAIM" => words("c2 5000 0 COUNT 7"),
        other => panic!("{other} is new: say here what its arguments are"),
    }
}

/// Arguments for KV.LOAD or RESTORE-PIECE.
fn in_pieces(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let (key, kind) = [("h", "hash"), ("s", "set"), ("l", "list")][dice.index(3)];
    let mut words = vec![kind.as_bytes().to_vec()];
    words.extend((0..=dice.below(9)).flat_map(|_| [dice.member(), dice.value()]));
    let mut args = vec![dice.collection(key), b"0".to_vec()];
    if name == "RESTORE-PIECE" {
        args.push(dice.word(&["REPLACE", "APPEND", "APPEND"]));
        return [args, words].concat();
    }
    let mut piece = Vec::new();
    words.iter().for_each(|word| quorate_api::stream_fields::put(&mut piece, word));
    args.extend([dice.word(&["", "REPLACE"]), Vec::new(), piece.clone(), piece]);
    args
}

/// One for KV.RESTORE.
fn a_sorted_set(dice: &mut Dice) -> Vec<Vec<u8>> {
    let mut args = ["0", "REPLACE", "", "zset"].map(|word| word.as_bytes().to_vec()).to_vec();
    args.insert(0, dice.collection("z"));
    let scores = [0.0_f64, -1.5, 1e300, f64::INFINITY];
    args.extend((0..=dice.below(9)).flat_map(|_| {
        let score = scores[dice.index(scores.len())];
        [dice.member(), score.to_bits().to_be_bytes().to_vec()]
    }));
    args
}

fn of_sorted_sets(name: &str, dice: &mut Dice) -> Vec<Vec<u8>> {
    let word = |text: &str| vec![text.as_bytes().to_vec()];
    let key = |dice: &mut Dice| vec![dice.collection("z")];
    let names = |dice: &mut Dice| vec![b"[m2".to_vec(), dice.word(&["+", "(m4", "[m3"])];
    let behind = match name {
        "ZADD" => {
            let mut args = match dice.below(8) {
                0 => vec![dice.word(&["NX", "XX", "GT", "LT"]), b"CH".to_vec()],
                _ => Vec::new(),
            };
            args.extend((0..=dice.below(6)).flat_map(|_| [dice.score(), dice.member()]));
            args
        }
        "ZINCRBY" => vec![dice.score(), dice.member()],
        "ZREM" | "ZMSCORE" => (0..=dice.below(4)).map(|_| dice.member()).collect(),
        "ZSCORE" | "ZRANK" | "ZREVRANK" => vec![dice.member()],
        "ZCARD" | "ZPOPMIN" | "ZPOPMAX" => Vec::new(),
        "ZCOUNT" | "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE" => vec![dice.score(), dice.score()],
        "ZREMRANGEBYSCORE" => vec![b"5".to_vec(), dice.text(12)],
        "ZLEXCOUNT" | "ZRANGEBYLEX" | "ZREVRANGEBYLEX" => names(dice),
        "ZREMRANGEBYLEX" => vec![b"[m1".to_vec(), b"[m10".to_vec()],
        "ZRANGE" | "ZREVRANGE" => vec![dice.number(), dice.number()],
        "ZREMRANGEBYRANK" => vec![dice.text(600), dice.text(600)],
        "ZRANGESTORE" => [key(dice), vec![dice.text(600), dice.text(600)]].concat(),
        "ZRANDMEMBER" => vec![dice.number()],
        "ZSCAN" => vec![dice.text(u64::from(u32::MAX))],
        "ZMPOP" => return [dice.sorted_sets(), word("MAX")].concat(),
        "BZMPOP" => return [word("0"), dice.sorted_sets(), word("MAX")].concat(),
        "BZPOPMIN" | "BZPOPMAX" => word("0"),
        "ZUNION" | "ZINTER" | "ZDIFF" | "ZINTERCARD" => return dice.sorted_sets(),
        "ZUNIONSTORE" | "ZINTERSTORE" | "ZDIFFSTORE" => dice.sorted_sets(),
        other => panic!("{other} is new: say here what its arguments are"),
    };
    [key(dice), behind].concat()
}

fn call(spec: &Spec, now_ms: u64, dice: &mut Dice) -> OwnedArgs {
    let mut words = vec![spec.name.as_bytes().to_vec()];
    words.extend(match spec.family {
        command::Family::Versioned => versioned_arguments(spec.name, dice),
        command::Family::Json => json_arguments(spec.name, dice),
        command::Family::Search => search_arguments(spec.name, dice),
        _ => arguments(spec, now_ms, dice),
    });
    OwnedArgs::new(words)
}

/// One of the commands that touch keys.
fn any_command(writes: bool, dice: &mut Dice) -> &'static Spec {
    let all: Vec<_> = command::all().filter(|spec| is_of_keys(spec)).collect();
    loop {
        let spec = all[dice.index(all.len())];
        let rare = RARE.contains(&spec.name) && dice.below(40) > 0;
        if spec.is_write() == writes && !rare {
            return spec;
        }
    }
}

fn timestamp_of(index: u64) -> u64 {
    1_700_000_000_000 + index * 20
}

/// A transaction that watches a key.
fn transact(keyspace: &mut Keyspace, db: u8, index: u64, dice: &mut Dice) -> quorate_api::Reply {
    let key = dice.key();
    let watch = WatchRef { db, key: &key, revision: 0, seen: dice.below(index << 20) };
    let now_ms = timestamp_of(index);
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let spec = any_command(true, dice);
            (spec, call(spec, now_ms, dice))
        })
        .collect();
    let calls = calls.iter().map(|(spec, args)| (db, *spec, args.as_args()));
    keyspace.transact([watch], calls).unwrap()
}

/// Applies entry `index` of `seed`: the same on every engine.
fn apply(keyspace: &mut Keyspace, seed: u64, index: u64) {
    let mut dice = Dice(seed ^ index.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let now_ms = timestamp_of(index);
    keyspace.begin(Moment { index, timestamp_ms: now_ms, seed: dice.roll() });
    if index == UPGRADE_INDEX {
        keyspace.system_put(CLUSTER_FORMAT, vec![3].into()).unwrap();
    }
    for _ in 0..=dice.below(12) {
        let db = u8::try_from(dice.below(3)).unwrap();
        let (client, sequence) = (format!("client{}", dice.below(5)), dice.below(50));
        let named = dice.below(10) == 0;
        if named && keyspace.once_before(client.as_bytes(), sequence, 7).unwrap().is_some() {
            continue;
        }
        let reply = if dice.below(10) == 0 {
            transact(keyspace, db, index, &mut dice)
        } else {
            let spec = any_command(dice.below(8) > 0, &mut dice);
            keyspace.apply(db, spec, call(spec, now_ms, &mut dice).as_args()).unwrap()
        };
        if named {
            keyspace.once_after(client.as_bytes(), sequence, 7, &reply).unwrap();
        }
    }
    if index.is_multiple_of(5) {
        keyspace.housekeep(64, 256).unwrap();
        keyspace
            .update_indexes(quorate_keyspace::Indexing { records_max: 64, is_full: false })
            .unwrap();
    }
    keyspace.finish().unwrap();
}

/// Reads as a node does: without the device where that is enough, else from a frozen state.
fn read(keyspace: &mut Keyspace, dice: &mut Dice) {
    let now_ms = keyspace.timestamp_ms();
    let spec = any_command(false, dice);
    let (db, args) = (u8::try_from(dice.below(3)).unwrap(), call(spec, now_ms, dice));
    let answer = match keyspace.read(&Budget::of_a_turn(), now_ms, db, spec, args.as_args()) {
        Err(EngineError::Deferred(_)) => {
            let frozen = keyspace.freeze();
            let answer = frozen.read(&Budget::of_an_entry(), now_ms, db, spec, args.as_args());
            keyspace.admit(frozen.end());
            answer
        }
        answer => answer,
    };
    assert!(matches!(answer, Ok(Read::Reply(_))), "{}: {answer:?}", spec.name);
}

/// Has what some writes look at read ahead, as a node does.
fn read_ahead(keyspace: &mut Keyspace, dice: &mut Dice) {
    let now_ms = keyspace.timestamp_ms();
    let mut needs = Vec::new();
    for _ in 0..=dice.below(4) {
        let (db, spec) = (u8::try_from(dice.below(3)).unwrap(), any_command(true, dice));
        let args = call(spec, now_ms, dice);
        let args = args.as_args();
        for at in spec.key_positions(args) {
            keyspace.add_needs_of(&Access::Key { db, command: spec.id, args, at }, &mut needs);
        }
    }
    let Some(fetch) = keyspace.fetch(&needs) else { return };
    let read = fetch.run().into();
    if dice.below(2) == 0 {
        keyspace.admit(read);
    } else {
        keyspace.hold(read).unwrap();
    }
}

/// The state behind entry `applied` of `seed`, in memory.
fn replayed(seed: u64, applied: u64) -> MemoryEngine {
    let mut engine = MemoryEngine::new();
    if applied == 0 {
        return engine;
    }
    let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
    (1..=applied).for_each(|index| apply(&mut keyspace, seed, index));
    let copied = keyspace.view().visit(b"", b"", &mut |key, value| {
        engine.put(key, value.to_bytes()).unwrap();
        ControlFlow::Continue(())
    });
    copied.unwrap();
    engine.write(applied).unwrap();
    engine
}

/// Opens what is in `dir`, compares it with what it should be, and mirrors it.
fn mirrored(dir: &Path, seed: u64) -> (Keyspace, u64) {
    let factory = DiskFactory::new(SMALL);
    let disk = factory.open(dir).unwrap().unwrap_or_else(|| {
        let mut fresh = factory.fresh(dir).unwrap();
        fresh.seal(b"").unwrap();
        fresh
    });
    let applied = disk.applied();
    let mirror = MirrorEngine::new(Attended::threaded(disk), replayed(seed, applied));
    (Keyspace::open(Box::new(mirror)).unwrap(), applied)
}

/// One life: applies and reads until it is killed.
fn live(dir: &Path, seed: u64) {
    let (mut keyspace, applied) = mirrored(dir, seed);
    println!("opened at {applied}");
    let mut dice = Dice(seed ^ applied);
    for index in applied + 1.. {
        if dice.below(2) == 0 {
            read_ahead(&mut keyspace, &mut dice);
        }
        let copy = if dice.below(8) == 0 { keyspace.read_only_copy() } else { None };
        apply(&mut keyspace, seed, index);
        keyspace.release();
        if let Some(mut copy) = copy {
            assert_eq!(copy.applied(), index - 1);
            (0..4).for_each(|_| read(&mut copy, &mut dice));
        }
        for _ in 0..dice.below(6) {
            read(&mut keyspace, &mut dice);
        }
        keyspace.engine_mut().maintain(64);
        if index.is_multiple_of(64) {
            println!("at {index} durable {}", keyspace.engine().durable_applied());
        }
    }
}

fn number_of(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Lets a child live for a while and kills it; up to where its state was durable by what it said.
fn one_life(dir: &Path, seed: u64, durable: u64, dice: &mut Dice) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "mirror::the_disk_engine_is_the_memory_engine_through_any_number_of_kills",
        ])
        .args(["--nocapture", "--test-threads=1"])
        .env(CHILD, dir)
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // So many reports, and then a little more: a flush, a compaction or neither is under way.
    let (reports, mut told, mut until) = (1 + dice.below(12), 0, durable);
    let mut lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines();
    while told < reports {
        let Some(line) = lines.next() else {
            panic!("a life ended by itself: {}; seed {seed}", child.wait().unwrap());
        };
        let line = line.unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["opened", "at", index] => {
                let index: u64 = index.parse().unwrap();
                assert!(index >= durable, "{durable} was durable, {index} is left; seed {seed}");
            }
            ["at", _, "durable", index] => {
                until = index.parse().unwrap();
                told += 1;
            }
            _ => {}
        }
    }
    std::thread::sleep(Duration::from_micros(dice.below(30_000)));
    child.kill().unwrap();
    child.wait().unwrap();
    until
}

#[test]
fn the_disk_engine_is_the_memory_engine_through_any_number_of_kills() {
    if let Ok(dir) = std::env::var(CHILD) {
        return live(Path::new(&dir), number_of(SEED, 0));
    }
    let seed = number_of(SEED, 1);
    let lives = number_of(LIVES, LIVES_DEFAULT);
    println!("{SEED}={seed} {LIVES}={lives} cargo test -p quorate-keyspace --test all mirror");
    let dir = tempfile::tempdir().unwrap();
    let mut dice = Dice(seed);
    let mut durable = 0;
    for _ in 0..lives {
        durable = one_life(dir.path(), seed, durable, &mut dice);
    }
    let (_, applied) = mirrored(dir.path(), seed);
    println!("{lives} lives: entry {durable} was durable, the last kill left {applied}");
    assert!(applied >= durable && applied > 0);
}

#[test]
fn every_command_that_touches_keys_has_arguments_here() {
    for spec in command::all().filter(|spec| is_of_keys(spec)) {
        for seed in 0..50 {
            let args = call(spec, timestamp_of(1), &mut Dice(seed));
            assert!(spec.arity_fits(args.as_args().len()), "{}", spec.name);
        }
    }
}
