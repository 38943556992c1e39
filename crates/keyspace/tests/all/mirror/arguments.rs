//! Generates random arguments for every command that accesses keys.

use quorate_api::{OwnedArgs, Spec, command};

use super::{TestRng, timestamp_of};

/// As [`arguments`], for a command on versioned keys.
fn versioned_arguments(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "VKV.RANGE" => {
            let options = [word("PREFIX"), word("LIMIT"), rng.text(9), word("REV"), rng.text(50)];
            [vec![rng.key()], options.to_vec()].concat()
        }
        "VKV.PUT" => vec![rng.key(), rng.value(), word("LEASE"), rng.text(3), word("PREVKV")],
        "VKV.DEL" | "VKV.CHANGES" => vec![rng.key(), word("PREFIX"), word("PREVKV")],
        "VKV.TXN" => {
            let compare = [word("IF"), rng.key(), word("VERSION"), word("="), word("0")];
            let put = [word("THEN"), word("PUT"), rng.key(), rng.value()];
            [&compare[..], &put, &[word("ELSE"), word("DEL"), rng.key()]].concat()
        }
        "VKV.COMPACT" => vec![rng.text(50)],
        "VKV.LEASE" if rng.below(2) == 0 => {
            vec![word("GRANT"), word("9"), word("ID"), rng.text(3)]
        }
        "VKV.LEASE" => vec![rng.word(&["KEEPALIVE", "REVOKE", "TTL"]), rng.text(3)],
        "VKV.IMPORT" => vec![word("ABORT")],
        other => panic!("{other} is new: say here what its arguments are"),
    }
}

/// As [`arguments`], for a command on JSON documents.
fn json_arguments(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let key = rng.collection("j");
    let path = rng.word(&["$", "$", ".a", "$.*", "$..*"]);
    let text = [b"\"", &*rng.value(), b"\""].concat();
    let document = [br#"{"a":[1,2.5,[]],"t":true,"s":"#, &*text, b"}"].concat();
    match name {
        "JSON.SET" | "JSON.MERGE" => vec![key, rng.word(&["$", "$", ".b"]), document],
        "JSON.MSET" => vec![rng.key(), b"$".to_vec(), document, key, path, rng.number()],
        "JSON.MGET" => vec![key, rng.key(), path],
        "JSON.DEBUG" => vec![b"MEMORY".to_vec(), key, path],
        "JSON.STRAPPEND" | "JSON.ARRAPPEND" | "JSON.ARRINDEX" => vec![key, path, text],
        "JSON.ARRINSERT" | "JSON.ARRTRIM" => vec![key, path, rng.text(2), rng.text(9)],
        _ if name.starts_with("JSON.NUM") => vec![key, path, rng.text(4)],
        _ => vec![key, path],
    }
}

/// As [`arguments`], for a search command.
fn search_arguments(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let line = rng.word(match name {
        "FT.CREATE" => &["h SCHEMA m1 AS g TAG m2 TAG", "j ON JSON PREFIX 1 j SCHEMA $.t AS g TAG"],
        "FT.SEARCH" => &["h *", "h @g:{1}", "j @g:{true}"],
        "FT.DROPINDEX" => &["h", "j DD"],
        "FT.INFO" => &["h", "j"],
        _ => return Vec::new(),
    });
    line.split(|byte| *byte == b' ').map(Vec::from).collect()
}

/// Returns random arguments for `spec`, without the command name. Most of them are valid.
fn arguments(spec: &Spec, now_ms: u64, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    let soon = |rng: &mut TestRng| (now_ms + rng.below(20_000)).to_string().into_bytes();
    let span = |rng: &mut TestRng, bound| (1 + rng.below(bound)).to_string().into_bytes();
    match spec.name {
        "SET" => {
            let mut args = vec![rng.key(), rng.value()];
            match rng.below(8) {
                0 => args.extend([word("PX"), span(rng, 9_000)]),
                1 => args.extend([word("PXAT"), soon(rng)]),
                2 => args.extend([word("NX"), word("GET")]),
                3 => args.push(rng.word(&["XX", "KEEPTTL", "GET"])),
                4 => args.extend(comparison(rng)),
                _ => {}
            }
            args
        }
        "SETEX" => vec![rng.key(), span(rng, 9), rng.value()],
        "PSETEX" => vec![rng.key(), span(rng, 9_000), rng.value()],
        "DELEX" => [vec![rng.key()], comparison(rng)].concat(),
        "MSETEX" => {
            let pairs = [word("2"), rng.key(), rng.value(), rng.key(), rng.value()];
            [pairs.into(), vec![rng.word(&["NX", "XX"]), word("PXAT"), soon(rng)]].concat()
        }
        "SETNX" | "GETSET" | "APPEND" | "DELIFEQ" => vec![rng.key(), rng.value()],
        "GETEX" => match rng.below(3) {
            0 => vec![rng.key(), word("PXAT"), soon(rng)],
            1 => vec![rng.key(), word("PERSIST")],
            _ => vec![rng.key()],
        },
        "MSET" | "MSETNX" => (0..=rng.below(4)).flat_map(|_| [rng.key(), rng.value()]).collect(),
        "MGET" | "DEL" | "UNLINK" | "EXISTS" | "TOUCH" | "REVISIONS" => rng.keys(),
        "SETRANGE" => vec![rng.key(), rng.text(900), rng.value()],
        "GETRANGE" | "SUBSTR" => vec![rng.key(), rng.number(), rng.number()],
        "INCRBY" | "DECRBY" | "INCRBYFLOAT" => vec![rng.key(), rng.number()],
        "EXPIRE" => vec![rng.key(), rng.text(12)],
        "PEXPIRE" => vec![rng.key(), rng.text(12_000)],
        "EXPIREAT" => vec![rng.key(), (now_ms / 1000 + rng.below(12)).to_string().into_bytes()],
        "PEXPIREAT" => vec![rng.key(), soon(rng)],
        "RENAME" | "RENAMENX" => vec![rng.key(), rng.key()],
        "COPY" => match rng.below(3) {
            0 => vec![rng.key(), rng.key(), word("DB"), rng.text(4)],
            1 => vec![rng.key(), rng.key(), word("REPLACE")],
            _ => vec![rng.key(), rng.key()],
        },
        "MOVE" => vec![rng.key(), rng.text(4)],
        "KEYS" => vec![rng.word(&["*", "key:1*", "{tag3}:*", "none"])],
        "SCAN" => vec![rng.text(u64::MAX), word("COUNT"), word("50")],
        "SWAPDB" => vec![rng.text(4), rng.text(4)],
        "SORT_RO" => {
            let key = rng.word(&["l:1", "s:1", "s:2", "z:1"]);
            let patterns = ["BY", "h:*->m1", "GET", "key:*", "GET", "#", "ALPHA"].map(word);
            [vec![key], patterns.to_vec()].concat()
        }
        "MEMORY" => vec![word("USAGE"), rng.collection("h")],
        "OBJECT" => vec![rng.word(&["ENCODING", "REFCOUNT", "IDLETIME"]), rng.key()],
        "KV.PUT" => {
            let condition = rng.word(&["", "*", "+", "7"]);
            let expiry = if rng.below(3) == 0 { soon(rng) } else { Vec::new() };
            vec![rng.key(), rng.value(), condition, expiry]
        }
        "SLOT.COUNT" => vec![slot(rng)],
        "SLOT.KEYS" => vec![slot(rng), rng.word(&["0", "1", "9"])],
        "KV.LIST" => page(rng),
        "KV.DELETE" => vec![rng.key(), rng.word(&["", "+", "7"])],
        "RANDOMKEY" | "DBSIZE" | "FLUSHDB" | "FLUSHALL" => Vec::new(),
        "GET" | "GETDEL" | "STRLEN" | "INCR" | "DECR" | "TYPE" | "TTL" | "PTTL" | "EXPIRETIME"
        | "PEXPIRETIME" | "PERSIST" | "KV.GET" | "KV.DESCRIBE" | "DIGEST" => vec![rng.key()],
        other if other.starts_with("BIT") || other.ends_with("BIT") => of_bits(other, rng),
        other => of_collection(other, rng),
    }
}

fn slot(rng: &mut TestRng) -> Vec<u8> {
    quorate_keyspace::slot(&rng.key()).to_string().into_bytes()
}

fn page(rng: &mut TestRng) -> Vec<Vec<u8>> {
    let (prefix, separator) = (rng.word(&["", "k"]), rng.word(&["", "1", ":"]));
    let (pattern, kind) = (rng.word(&["*", "*1*"]), rng.word(&["*", "*", "hash"]));
    vec![prefix, separator, pattern, kind, rng.word(&["1", "9"]), rng.key()]
}

fn comparison(rng: &mut TestRng) -> Vec<Vec<u8>> {
    vec![rng.word(&["IFEQ", "IFNE", "IFDEQ", "IFDNE"]), b"0123456789abcdef".to_vec()]
}

/// As `arguments`, for a bitmap command.
fn of_bits(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "SETBIT" => vec![rng.key(), rng.text(9_000), rng.text(2)],
        "GETBIT" => vec![rng.key(), rng.text(9_000)],
        "BITCOUNT" => vec![rng.key(), rng.number(), rng.number()],
        "BITPOS" => vec![rng.key(), rng.text(2), rng.number()],
        "BITOP" => {
            vec![rng.word(&["AND", "XOR", "DIFF", "ONE"]), rng.key(), rng.key(), rng.key()]
        }
        "BITFIELD" => {
            let mut args = vec![rng.key(), word("INCRBY"), word("i7"), rng.text(9_000)];
            args.extend([rng.number(), word("GET"), word("u40"), rng.text(9_000)]);
            args
        }
        _ => vec![rng.key(), word("GET"), word("i64"), rng.text(9_000)],
    }
}

/// As `arguments`, for a command on collections.
fn of_collection(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "HSET" | "HMSET" => {
            let mut args = vec![rng.collection("h")];
            args.extend((0..=rng.below(4)).flat_map(|_| [rng.member(), rng.value()]));
            args
        }
        "HSETNX" => vec![rng.collection("h"), rng.member(), rng.value()],
        "HDEL" | "HMGET" => {
            let mut args = vec![rng.collection("h")];
            args.extend((0..=rng.below(4)).map(|_| rng.member()));
            args
        }
        "HINCRBY" | "HINCRBYFLOAT" => vec![rng.collection("h"), rng.member(), rng.number()],
        "HGET" | "HEXISTS" | "HSTRLEN" => vec![rng.collection("h"), rng.member()],
        "HLEN" | "HGETALL" | "HKEYS" | "HVALS" => vec![rng.collection("h")],
        "HSCAN" => vec![rng.collection("h"), rng.text(u64::from(u32::MAX))],
        "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT" => {
            let times = match name {
                "HEXPIRE" => rng.text(9),
                "HPEXPIRE" => rng.text(9_000),
                "HEXPIREAT" => (1_700_000_000 + rng.below(60)).to_string().into_bytes(),
                _ => (1_700_000_000_000 + rng.below(60_000)).to_string().into_bytes(),
            };
            let head = [rng.collection("h"), times, word("FIELDS"), word("2")];
            head.into_iter().chain([rng.member(), rng.member()]).collect()
        }
        "HSETEX" | "HGETEX" => {
            let field = [word("PX"), rng.text(9_000), word("FIELDS"), word("1"), rng.member()];
            let value = (name == "HSETEX").then(|| rng.value());
            [rng.collection("h")].into_iter().chain(field).chain(value).collect()
        }
        "HGETDEL" | "HPERSIST" | "HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME" => {
            vec![rng.collection("h"), word("FIELDS"), word("1"), rng.member()]
        }
        "SADD" | "SREM" | "SMISMEMBER" => {
            let mut args = vec![rng.collection("s")];
            args.extend((0..=rng.below(9)).map(|_| rng.member()));
            args
        }
        "SISMEMBER" => vec![rng.collection("s"), rng.member()],
        "SMOVE" => vec![rng.collection("s"), rng.collection("s"), rng.member()],
        "SCARD" | "SMEMBERS" => vec![rng.collection("s")],
        "PFADD" => vec![rng.collection("p"), rng.text(5_000), rng.text(5_000), rng.text(5_000)],
        "PFCOUNT" => vec![rng.collection("p"), rng.collection("p")],
        "PFMERGE" => vec![rng.collection("p"), rng.collection("p"), rng.collection("p")],
        "SPOP" | "SRANDMEMBER" => vec![rng.collection("s"), rng.text(9)],
        "SSCAN" => vec![rng.collection("s"), rng.text(u64::from(u32::MAX))],
        "SINTER" | "SUNION" | "SDIFF" | "SINTERSTORE" | "SUNIONSTORE" | "SDIFFSTORE" => {
            vec![rng.collection("s"), rng.collection("s"), rng.collection("s")]
        }
        "SINTERCARD" => vec![word("2"), rng.collection("s"), rng.collection("s")],
        "HRANDFIELD" => vec![rng.collection("h"), rng.number()],
        "KV.CONTENT" => vec![rng.collection("h")],
        "KV.LOAD" | "RESTORE-PIECE" => in_pieces(name, rng),
        "KV.RESTORE" if rng.below(2) == 0 => a_sorted_set(rng),
        "KV.RESTORE" => {
            let replace = rng.word(&["", "REPLACE"]);
            let mut args =
                vec![rng.collection("h"), rng.text(9_000), replace, word(""), word("hash")];
            args.extend((0..=rng.below(9)).flat_map(|_| [rng.member(), rng.value()]));
            args
        }
        other => of_list(other, rng),
    }
}

/// As `arguments`, for a list command.
fn of_list(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| text.as_bytes().to_vec();
    match name {
        "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" => {
            let mut args = vec![rng.collection("l")];
            args.extend((0..=rng.below(4)).map(|_| rng.value()));
            args
        }
        "LPOP" | "RPOP" | "LLEN" => vec![rng.collection("l")],
        "LINDEX" => vec![rng.collection("l"), rng.number()],
        "LRANGE" | "LTRIM" => vec![rng.collection("l"), rng.text(9), rng.number()],
        "LPOS" => vec![rng.collection("l"), rng.text(1_000)],
        "LSET" => vec![rng.collection("l"), rng.text(9), rng.value()],
        "LINSERT" => vec![rng.collection("l"), word("AFTER"), rng.text(1_000), rng.value()],
        "LREM" => vec![rng.collection("l"), word("0"), rng.text(1_000)],
        "LMOVE" => vec![rng.collection("l"), rng.collection("l"), word("LEFT"), word("RIGHT")],
        "RPOPLPUSH" => vec![rng.collection("l"), rng.collection("l")],
        "LMPOP" => vec![word("1"), rng.collection("l"), word("LEFT"), word("COUNT"), rng.text(9)],
        "BLPOP" | "BRPOP" => vec![rng.collection("l"), rng.collection("l"), word("0")],
        "BLMOVE" => [of_list("LMOVE", rng), vec![word("0")]].concat(),
        "BRPOPLPUSH" => vec![rng.collection("l"), rng.collection("l"), word("0")],
        "BLMPOP" => [vec![word("0")], of_list("LMPOP", rng)].concat(),
        _ if name.starts_with('X') => of_stream(name, rng),
        _ if name.starts_with("GEO") => of_places(name, rng),
        _ => of_sorted_sets(name, rng),
    }
}

/// As `arguments`, for a geospatial command.
fn of_places(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let place = |rng: &mut TestRng| vec![rng.text(180), rng.text(85)];
    let radius = |rng: &mut TestRng| [vec![rng.text(3_000)], words("km")].concat();
    let key = vec![rng.collection("g")];
    let behind = match name {
        "GEOADD" => [place(rng), vec![rng.member()], place(rng), vec![rng.member()]].concat(),
        "GEODIST" | "GEOHASH" | "GEOPOS" => vec![rng.member(), rng.member()],
        "GEOSEARCH" => [words("FROMLONLAT"), place(rng), words("BYRADIUS"), radius(rng)].concat(),
        "GEOSEARCHSTORE" => {
            let source = vec![rng.collection("g")];
            let box_of = words("BYBOX 2000 900 km STOREDIST");
            [source, words("FROMLONLAT"), place(rng), box_of].concat()
        }
        "GEORADIUS_RO" => [place(rng), radius(rng), words("COUNT 9")].concat(),
        "GEORADIUS" => {
            [place(rng), radius(rng), words("STORE"), vec![rng.collection("g")]].concat()
        }
        "GEORADIUSBYMEMBER" => {
            let store = [words("STOREDIST"), vec![rng.collection("g")]].concat();
            [vec![rng.member()], radius(rng), store].concat()
        }
        _ => [vec![rng.member()], radius(rng), words("WITHDIST DESC")].concat(),
    };
    [key, behind].concat()
}

/// As `arguments`, for a stream command. Stream IDs are the timestamps of log entries.
fn of_stream(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let key = |rng: &mut TestRng| vec![rng.collection("x")];
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let id = |rng: &mut TestRng| words(&timestamp_of(rng.below(3_000)).to_string());
    let behind = match name {
        "XADD" => {
            let options = match rng.below(9) {
                0 => words("MAXLEN ~ 200"),
                1 => words("MAXLEN = 500"),
                _ => Vec::new(),
            };
            [options, words("*"), vec![rng.member(), rng.value()]].concat()
        }
        "XLEN" => Vec::new(),
        "XRANGE" | "XREVRANGE" => [id(rng), id(rng), words("COUNT 20")].concat(),
        "XDEL" => [id(rng), id(rng)].concat(),
        "XDELEX" => [vec![references(rng)], words("IDS 2"), id(rng), id(rng)].concat(),
        "XTRIM" => [words("MINID ~"), id(rng), vec![references(rng)]].concat(),
        "XSETID" => id(rng),
        "XREAD" => return [words("COUNT 9 STREAMS"), key(rng), id(rng)].concat(),
        "XREADGROUP" => {
            let (group, consumer) = (rng.below(2), rng.below(3));
            let claim = if rng.below(3) == 0 { " CLAIM 5000" } else { "" };
            let who = words(&format!("GROUP g{group} c{consumer} COUNT 9{claim} STREAMS"));
            let id = if rng.below(4) == 0 { id(rng) } else { words(">") };
            return [who, key(rng), id].concat();
        }
        "XINFO" => return [words("STREAM"), key(rng), words("FULL")].concat(),
        "XGROUP" => return of_groups(key(rng), rng),
        _ => [words(&format!("g{}", rng.below(2))), of_group(name, rng)].concat(),
    };
    [key(rng), behind].concat()
}

fn references(rng: &mut TestRng) -> Vec<u8> {
    rng.word(&["KEEPREF", "KEEPREF", "DELREF", "ACKED"])
}

fn of_groups(key: Vec<Vec<u8>>, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let (what, behind): (&[u8], &[u8]) = match rng.below(12) {
        0 => (b"DESTROY", b""),
        1 | 2 => (b"DELCONSUMER", b"c1"),
        3 => (b"SETID", b"0"),
        4 => (b"CREATECONSUMER", b"c2"),
        _ => (b"CREATE", b"0"),
    };
    let mut args = [vec![what.to_vec()], key, vec![format!("g{}", rng.below(2)).into()]].concat();
    if !behind.is_empty() {
        args.push(behind.to_vec());
    }
    if what == b"CREATE" {
        args.push(b"MKSTREAM".to_vec());
    }
    args
}

/// Returns the arguments that follow the name of a consumer group.
fn of_group(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let words =
        |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let mut id = || format!("{}-0", timestamp_of(rng.below(3_000)));
    match name {
        "XACK" => (0..20).map(|_| id().into()).collect(),
        "XACKDEL" => [words(&format!("IDS 2 {} {}", id(), id())), vec![references(rng)]].concat(),
        "XNACK" => words(&format!("FAIL IDS 2 {} {} FORCE", id(), id())),
        "XPENDING" => words("- + 10"),
        "XCLAIM" => words(&format!("c0 0 {} {} FORCE", id(), id())),
        "XAUTOCLAIM" => words("c2 5000 0 COUNT 7"),
        other => panic!("{other} is new: say here what its arguments are"),
    }
}

/// Arguments for KV.LOAD or RESTORE-PIECE.
fn in_pieces(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let (key, kind) = [("h", "hash"), ("s", "set"), ("l", "list")][rng.index(3)];
    let mut words = vec![kind.as_bytes().to_vec()];
    words.extend((0..=rng.below(9)).flat_map(|_| [rng.member(), rng.value()]));
    let mut args = vec![rng.collection(key), b"0".to_vec()];
    if name == "RESTORE-PIECE" {
        args.push(rng.word(&["REPLACE", "APPEND", "APPEND"]));
        return [args, words].concat();
    }
    let mut piece = Vec::new();
    words.iter().for_each(|word| quorate_api::stream_fields::put(&mut piece, word));
    args.extend([rng.word(&["", "REPLACE"]), Vec::new(), piece.clone(), piece]);
    args
}

/// Returns KV.RESTORE arguments for a sorted set.
fn a_sorted_set(rng: &mut TestRng) -> Vec<Vec<u8>> {
    let mut args = ["0", "REPLACE", "", "zset"].map(|word| word.as_bytes().to_vec()).to_vec();
    args.insert(0, rng.collection("z"));
    let scores = [0.0_f64, -1.5, 1e300, f64::INFINITY];
    args.extend((0..=rng.below(9)).flat_map(|_| {
        let score = scores[rng.index(scores.len())];
        [rng.member(), score.to_bits().to_be_bytes().to_vec()]
    }));
    args
}

fn of_sorted_sets(name: &str, rng: &mut TestRng) -> Vec<Vec<u8>> {
    let word = |text: &str| vec![text.as_bytes().to_vec()];
    let key = |rng: &mut TestRng| vec![rng.collection("z")];
    let names = |rng: &mut TestRng| vec![b"[m2".to_vec(), rng.word(&["+", "(m4", "[m3"])];
    let behind = match name {
        "ZADD" => {
            let mut args = match rng.below(8) {
                0 => vec![rng.word(&["NX", "XX", "GT", "LT"]), b"CH".to_vec()],
                _ => Vec::new(),
            };
            args.extend((0..=rng.below(6)).flat_map(|_| [rng.score(), rng.member()]));
            args
        }
        "ZINCRBY" => vec![rng.score(), rng.member()],
        "ZREM" | "ZMSCORE" => (0..=rng.below(4)).map(|_| rng.member()).collect(),
        "ZSCORE" | "ZRANK" | "ZREVRANK" => vec![rng.member()],
        "ZCARD" | "ZPOPMIN" | "ZPOPMAX" => Vec::new(),
        "ZCOUNT" | "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE" => vec![rng.score(), rng.score()],
        "ZREMRANGEBYSCORE" => vec![b"5".to_vec(), rng.text(12)],
        "ZLEXCOUNT" | "ZRANGEBYLEX" | "ZREVRANGEBYLEX" => names(rng),
        "ZREMRANGEBYLEX" => vec![b"[m1".to_vec(), b"[m10".to_vec()],
        "ZRANGE" | "ZREVRANGE" => vec![rng.number(), rng.number()],
        "ZREMRANGEBYRANK" => vec![rng.text(600), rng.text(600)],
        "ZRANGESTORE" => [key(rng), vec![rng.text(600), rng.text(600)]].concat(),
        "ZRANDMEMBER" => vec![rng.number()],
        "ZSCAN" => vec![rng.text(u64::from(u32::MAX))],
        "ZMPOP" => return [rng.sorted_sets(), word("MAX")].concat(),
        "BZMPOP" => return [word("0"), rng.sorted_sets(), word("MAX")].concat(),
        "BZPOPMIN" | "BZPOPMAX" => word("0"),
        "ZUNION" | "ZINTER" | "ZDIFF" | "ZINTERCARD" => return rng.sorted_sets(),
        "ZUNIONSTORE" | "ZINTERSTORE" | "ZDIFFSTORE" => rng.sorted_sets(),
        other => panic!("{other} is new: say here what its arguments are"),
    };
    [key(rng), behind].concat()
}

pub(super) fn call(spec: &Spec, now_ms: u64, rng: &mut TestRng) -> OwnedArgs {
    let mut words = vec![spec.name.as_bytes().to_vec()];
    words.extend(match spec.family {
        command::Family::Versioned => versioned_arguments(spec.name, rng),
        command::Family::Json => json_arguments(spec.name, rng),
        command::Family::Search => search_arguments(spec.name, rng),
        _ => arguments(spec, now_ms, rng),
    });
    OwnedArgs::new(words)
}
