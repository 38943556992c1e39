//! Generates random arguments for every command that accesses keys.

use quorate_api::{OwnedArgs, Spec, command};

use super::{Dice, timestamp_of};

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

/// Returns random arguments for `spec`, without the command name. Most of them are valid.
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

/// As `arguments`, for a bitmap command.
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

/// As `arguments`, for a command on collections.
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

/// As `arguments`, for a list command.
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

/// As `arguments`, for a geospatial command.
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

/// As `arguments`, for a stream command. Stream IDs are the timestamps of log entries.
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

/// Returns the arguments that follow the name of a consumer group.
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

/// Returns KV.RESTORE arguments for a sorted set.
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

pub(super) fn call(spec: &Spec, now_ms: u64, dice: &mut Dice) -> OwnedArgs {
    let mut words = vec![spec.name.as_bytes().to_vec()];
    words.extend(match spec.family {
        command::Family::Versioned => versioned_arguments(spec.name, dice),
        command::Family::Json => json_arguments(spec.name, dice),
        command::Family::Search => search_arguments(spec.name, dice),
        _ => arguments(spec, now_ms, dice),
    });
    OwnedArgs::new(words)
}
