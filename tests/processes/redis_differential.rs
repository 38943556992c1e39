//! Sends random commands to Quorate and to real Redis and Valkey servers, and checks that the
//! replies match. Where Redis and Valkey differ, Redis is the reference. Keyspace events must also
//! match Redis.
//!
//! Commands run individually and in `MULTI` transactions, on either engine. The test lasts five
//! seconds, and `QUORATE_DIFFERENTIAL_SECONDS=600` turns it into a soak test. [`same`] lists the
//! permitted differences with their reasons. The test omits results that are random or depend on
//! the engine (`RANDOMKEY` and `SCAN` cursors). It also omits `SELECT` with an index that does not
//! fit in 32 bits, which Quorate rejects with the same message as any other invalid index.

mod events;
pub(crate) mod reference;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_api::command::Flags;

use self::reference::{ReferenceKind, Server};
use crate::cluster::{Cluster, ENGINES};
use crate::patience::say;
use crate::seed::{self, Random};

const SECONDS: &str = "QUORATE_DIFFERENTIAL_SECONDS";
/// The number of commands in a round. Each round starts with empty databases.
const ROUND: usize = 400;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Int(i64),
    Bulk(Option<Vec<u8>>),
    Array(Option<Vec<Self>>),
}

pub(crate) struct Client {
    stream: TcpStream,
    reader: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(addr: &str) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let reader = BufReader::new(stream.try_clone().unwrap());
        Self { stream, reader }
    }

    pub(crate) fn ask(&mut self, words: &[Vec<u8>]) -> Reply {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            request.extend(format!("${}\r\n", word.len()).bytes());
            request.extend(word);
            request.extend(b"\r\n");
        }
        self.stream.write_all(&request).unwrap();
        self.reply()
    }

    fn reply(&mut self) -> Reply {
        let mut line = String::new();
        assert_ne!(self.reader.read_line(&mut line).unwrap(), 0, "the server has hung up");
        let (kind, rest) = line.trim_end_matches("\r\n").split_at(1);
        let count = || rest.parse::<i64>().unwrap();
        match kind {
            "+" => Reply::Simple(rest.to_owned()),
            "-" => Reply::Error(rest.to_owned()),
            ":" => Reply::Int(count()),
            "$" => Reply::Bulk(usize::try_from(count()).ok().map(|length| {
                let mut bytes = vec![0; length + 2];
                self.reader.read_exact(&mut bytes).unwrap();
                bytes.truncate(length);
                bytes
            })),
            "*" => Reply::Array(
                usize::try_from(count()).ok().map(|n| (0..n).map(|_| self.reply()).collect()),
            ),
            _ => panic!("{line:?}"),
        }
    }
}

fn sorted(reply: &Reply) -> Reply {
    let Reply::Array(Some(items)) = reply else { return reply.clone() };
    let mut items = items.clone();
    items.sort_by_key(|item| format!("{item:?}"));
    Reply::Array(Some(items))
}

fn pairs(items: &[Reply]) -> Vec<String> {
    let mut pairs: Vec<_> = items.chunks(2).map(|pair| format!("{pair:?}")).collect();
    pairs.sort();
    pairs
}

/// Normalizes the format of all numbers in a reply.
fn numerically(reply: &Reply) -> Reply {
    match reply {
        Reply::Bulk(Some(text)) => {
            let text = String::from_utf8_lossy(text).into_owned();
            let number = text.parse::<f64>().map(|number| format!("{:e}", number + 0.0));
            Reply::Bulk(Some(number.unwrap_or(text).into_bytes()))
        }
        Reply::Array(Some(items)) => Reply::Array(Some(items.iter().map(numerically).collect())),
        other => other.clone(),
    }
}

/// Normalizes a stream reply by removing fields that depend on timing, on Redis's memory layout, or
/// on rules specific to `reference`.
pub(crate) fn without_times(reply: &Reply, reference: ReferenceKind) -> Reply {
    let Reply::Array(Some(items)) = reply else { return reply.clone() };
    let is_text = |item: &Reply| matches!(item, Reply::Bulk(Some(_)));
    if let [id, consumer, Reply::Int(0..), Reply::Int(count)] = &items[..]
        && is_text(id)
        && is_text(consumer)
    {
        return Reply::Array(Some(vec![id.clone(), consumer.clone(), Reply::Int(*count)]));
    }
    // An entry of XREADGROUP with CLAIM.
    if let [id, fields @ Reply::Array(_), Reply::Int(_), count @ Reply::Int(_)] = &items[..] {
        return Reply::Array(Some(vec![id.clone(), fields.clone(), count.clone()]));
    }
    let is_told = |name: &Reply| {
        let Reply::Bulk(Some(name)) = name else { return true };
        // Quorate has no idempotent producers, which Redis 8.8 counts, and Valkey's group counters
        // ignore deleted entries.
        let own: &[&str] = match reference {
            ReferenceKind::Redis => &["idmp-", "pids-", "iids-"],
            ReferenceKind::Valkey => &["entries-read", "lag"],
        };
        !own.iter().chain(&["radix-tree-"]).any(|other| name.starts_with(other.as_bytes()))
    };
    let mut told = Vec::new();
    let mut rest = items.iter();
    while let Some(item) = rest.next() {
        if is_told(item) {
            told.push(without_times(item, reference));
        } else {
            rest.next();
        }
    }
    Reply::Array(Some(told))
}

/// Returns true if Quorate's reply and the reference server's reply are equivalent.
fn same(words: &[Vec<u8>], ours: &Reply, theirs: &Reply, reference: ReferenceKind) -> bool {
    let name = String::from_utf8_lossy(&words[0]).into_owned();
    match (name.as_str(), ours, theirs) {
        // Valkey words some errors differently, and checks for some errors in a different order.
        (_, Reply::Error(_), Reply::Error(_)) if reference == ReferenceKind::Valkey => true,
        // The order of these replies is unspecified.
        ("KEYS" | "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF", ..) => {
            sorted(ours) == sorted(theirs)
        }
        ("HGETALL", Reply::Array(Some(ours)), Reply::Array(Some(theirs))) => {
            pairs(ours) == pairs(theirs)
        }
        _ if name.starts_with('X') => {
            without_times(ours, reference) == without_times(theirs, reference)
        }
        // The same number can be formatted in several ways.
        _ if name.starts_with('Z') || name.starts_with("GEO") => {
            numerically(ours) == numerically(theirs)
        }
        // The servers receive the command at slightly different times, and have separate clocks.
        ("TTL", Reply::Int(ours), Reply::Int(theirs)) => {
            ours.signum() == theirs.signum() && ours.abs_diff(*theirs) <= 1
        }
        ("PTTL", Reply::Int(ours), Reply::Int(theirs)) => {
            ours.signum() == theirs.signum() && ours.abs_diff(*theirs) <= 1_500
        }
        ("EXPIRETIME", Reply::Int(ours), Reply::Int(theirs)) => ours.abs_diff(*theirs) <= 1,
        ("PEXPIRETIME", Reply::Int(ours), Reply::Int(theirs)) => ours.abs_diff(*theirs) <= 1_500,
        // The reference count depends on how Redis shares values in memory. Quorate shares none.
        ("OBJECT", Reply::Int(1..), Reply::Int(1..)) => true,
        _ => ours == theirs,
    }
}

/// Returns true if Valkey may reply differently from Redis, in which case the command is skipped.
fn valkey_differs(words: &[Vec<u8>]) -> bool {
    // Valkey does not accept hexadecimal numbers.
    let is_hexadecimal = words.iter().any(|word| word.ends_with(b"0x10"));
    // A negative offset selects nothing, but in a large sorted set Valkey counts it from the end:
    // https://github.com/valkey-io/valkey/pull/4637
    let has_negative_offset =
        [&b"ZRANGE"[..], b"ZREVRANGE"].iter().any(|it| words[0].starts_with(it))
            && words.windows(2).any(|pair| pair[0] == b"LIMIT" && pair[1].starts_with(b"-"));
    is_hexadecimal || has_negative_offset
}

/// Templates for random commands. `k` is a key, `v` a value, `n` a number, `t` a TTL in seconds
/// that outlasts the test, `m` such a TTL in milliseconds, `j` a bit offset, `g` a bitfield type,
/// and `lon` and `lat` are coordinates. A slash separates alternatives, and a leading `?` makes a
/// word optional.
///
/// For `redis_collections`, `h`, `z` and `x` are collection keys, `e` is an element, `w` a score,
/// `r` a score bound and `l` a lexicographical bound. `q` is a stream key, `o` an entry ID and `u`
/// an ID bound. `&` repeats the preceding two words up to 60 times, and `&&` up to 900 times. `b`
/// and `i` are a member and a score of a sorted set with thousands of members. `a` is a list key,
/// `y` a set key, and `c` an element of either. `p` is a BY or GET pattern, which maps such an
/// element to another key.
const COMMANDS: &[&str] = &[
    "SET k v",
    "SET k v ?NX/XX ?GET",
    "SET k v EX t",
    "SET k v PX m",
    "SET k v KEEPTTL",
    "SET k v n",
    "SET k v EX n",
    "SET k v IFEQ v",
    "MSETEX 2 k v k v ?NX/XX ?KEEPTTL",
    "MSETEX n k v ?GET",
    "SETNX k v",
    "SETEX k t v",
    "PSETEX k m v",
    "SETEX k n v",
    "GETSET k v",
    "GETDEL k",
    "GETEX k",
    "GETEX k EX t",
    "GETEX k PERSIST",
    "GETEX k n",
    "MSET k v k v",
    "MSET k v k",
    "MSETNX k v k v",
    "APPEND k v",
    "SETRANGE k n v",
    "SETRANGE k s v",
    "SETBIT k j 0/1",
    "SETBIT k n n",
    "GETBIT k j",
    "GETBIT k n",
    "BITCOUNT k",
    "BITCOUNT k s s ?BYTE/BIT",
    "BITCOUNT k j j BIT",
    "BITCOUNT k n n ?x",
    "BITPOS k 0/1",
    "BITPOS k 0/1 s",
    "BITPOS k 0/1 s s ?BYTE/BIT",
    "BITPOS k 0/1 j j BIT",
    "BITPOS k n n n",
    "BITOP AND/OR/XOR k k k ?k",
    "BITOP NOT k k",
    "BITOP AND/NOT/NAND k k k",
    "BITFIELD k GET g j GET g j",
    "BITFIELD k SET g j n INCRBY g j n GET g j",
    "BITFIELD k OVERFLOW FAIL/WRAP INCRBY g j n SET g j n",
    // With the lowest 64-bit integer, Redis saturates to the highest value that fits.
    "BITFIELD k OVERFLOW SAT INCRBY g j n SET g j s",
    "BITFIELD k OVERFLOW SAT/FAIL/x INCRBY g j s ?GET",
    "BITFIELD_RO k GET g j ?SET ?g ?j ?1",
    "INCR k",
    "DECR k",
    "INCRBY k n",
    "DECRBY k n",
    "INCRBYFLOAT k n",
    "INCRBYFLOAT k f",
    "GET k",
    "MGET k k k",
    "STRLEN k",
    "GETRANGE k s s",
    "GETRANGE k n n",
    "SUBSTR k s s",
    "LCS k k",
    "LCS k k ?LEN/IDX ?WITHMATCHLEN",
    "LCS k k IDX MINMATCHLEN n",
    "DEL k k",
    "UNLINK k",
    "EXISTS k k k",
    "TOUCH k k",
    "TYPE k",
    "EXPIRE k t",
    "EXPIRE k t NX/XX/GT/LT",
    "EXPIRE k n",
    "PEXPIRE k m ?NX/XX/GT/LT",
    "EXPIREAT k n",
    "PEXPIREAT k n",
    "PERSIST k",
    "TTL k",
    "PTTL k",
    "EXPIRETIME k",
    "PEXPIRETIME k",
    "RENAME k k",
    "RENAMENX k k",
    "COPY k k ?REPLACE",
    "COPY k k DB d",
    "MOVE k d",
    "KEYS k",
    "KEYS *",
    "KEYS k?",
    "KEYS k[0-2]",
    "DBSIZE",
    "OBJECT ENCODING k",
    "OBJECT REFCOUNT k",
    "SELECT d",
    "SELECT 99",
    "SWAPDB d d",
    "FLUSHDB",
    "ECHO v",
    "PING",
    "PING v",
    "GET",
    "SET k",
    "NONSENSE k",
];

/// Templates for commands and options that only Redis supports.
const OF_REDIS: &[&str] = &[
    "SET k v",
    "SET k a",
    "SET k v IFEQ/IFNE v ?GET",
    // The hexadecimal value is the digest of `a`. With GET, Redis replies twice to a malformed
    // digest.
    "SET k v IFDEQ/IFDNE e6c632b61e964e1f/E6C632B61E964E1F/0123456789abcdef ?GET",
    "SET k v IFDEQ/IFDNE v",
    "DELEX k ?IFEQ/IFNE/NX v",
    "DELEX k IFDEQ/IFDNE e6c632b61e964e1f/v",
    "DELEX k",
    "DIGEST k",
    "BITOP DIFF/DIFF1/ANDOR/ONE k k ?k ?k ?k",
    "GET k",
    "SADD k v",
    "ZADD z w e &",
    "ZUNION/ZINTER 2 z z WEIGHTS w w AGGREGATE COUNT WITHSCORES",
    "ZUNIONSTORE/ZINTERSTORE z 2 z z AGGREGATE COUNT",
];

/// Templates for commands and options that only Valkey supports.
const OF_VALKEY: &[&str] = &[
    "SET k v",
    "DELIFEQ k v",
    // Redis also supports this command, but emits the `expire` event before `set`.
    "MSETEX 1 k v ?NX/XX EX t",
    "HSETEX k NX/XX ?FNX/FXX FIELDS 1 d v",
    "HGETALL k",
    "ZADD k 1 d",
    "ZSCAN k 0 NOSCORES",
    "DEL k",
];

fn pick<'a, T: ?Sized>(random: &mut Random, all: &[&'a T]) -> &'a T {
    all[random.below(all.len())]
}

/// An ID of an entry, or a bound of IDs.
fn stream_id(random: &mut Random, text: &str) -> String {
    match (text, random.below(30)) {
        ("o", 0) => pick(random, &["0", "5", "6", "x", "-", "5-x"]).to_owned(),
        ("u", 0..8) => pick(random, &["-", "+", "5", "(5", "(-", "9", "5-*"]).to_owned(),
        ("u", 8..16) => format!("(5-{}", random.below(90)),
        _ => format!("5-{}", random.below(90)),
    }
}

const VALUES: &[&str] = &[
    "",
    "a",
    "hello",
    "0",
    "1",
    "-1",
    "41",
    "9223372036854775807",
    "-9223372036854775808",
    "1.5",
    "3.0e3",
    " 1",
    "01",
    "nan",
    "inf",
    "a\r\nb",
    "\u{e9}\u{0}",
];

/// An element of a list or a set: mostly a small number.
fn element(random: &mut Random) -> String {
    if random.below(40) > 0 {
        return random.below(12).to_string();
    }
    // In both reference servers, SORT rejects a number that is empty or starts with a space.
    Some(pick(random, VALUES)).filter(|it| !["", " 1"].contains(it)).unwrap_or("x").to_owned()
}

fn word(random: &mut Random, text: &str) -> Vec<u8> {
    const NUMBERS: &[&str] = &[
        "0",
        "1",
        "-1",
        "7",
        "-3",
        "100",
        "9223372036854775807",
        "-9223372036854775808",
        "9223372036854775808",
        "1.5",
        "x",
        "",
    ];
    const FLOATS: &[&str] =
        &["0.1", "-0.1", "1e3", "5.0e-2", "3.14159", "1e308", "inf", "x", "1e17"];
    // Sums of these scores are exact in any order.
    const SCORES: &[&str] = &[
        "0", "1", "1", "-1", "2", "3.5", "-2.25", "100", "1e6", "-0", "0x10", "inf", "-inf", "+5",
        "x", "",
    ];
    let text = match text {
        "k" => format!("k{}", random.below(5)),
        "v" => pick(random, VALUES).to_owned(),
        "n" => pick(random, NUMBERS).to_owned(),
        "f" => pick(random, FLOATS).to_owned(),
        "s" => (i64::try_from(random.below(14)).unwrap() - 7).to_string(),
        "d" => random.below(3).to_string(),
        "j" if random.below(12) > 0 => random.below(90).to_string(),
        "j" => format!("{}{}", pick(random, &["#", "", "-"]), random.below(9)),
        "lon" | "lat" if random.below(30) == 0 => pick(random, &["181", "-86", "x"]).to_owned(),
        // Redis prints 17 decimal places, which is too few for coordinates closer to 0.
        "lon" | "lat" => {
            format!("{}{}.{}5", pick(random, &["", "-"]), random.below(80), 1 + random.below(9))
        }
        "g" if random.below(20) > 0 => {
            format!("{}{}", pick(random, &["i", "u"]), 1 + random.below(64))
        }
        "g" => pick(random, &["i65", "u0", "i", "8", "x8", "I8", "u63", "i64"]).to_owned(),
        // Sorted sets whose members all have the same score.
        "x" => format!("x{}", random.below(3)),
        "h" | "z" | "q" if random.below(30) > 0 => format!("{text}{}", random.below(3)),
        "h" | "z" | "q" => format!("k{}", random.below(5)),
        "o" | "u" => stream_id(random, text),
        "e" => format!("e{}", random.below(400)),
        "b" => format!("b{}", random.below(9_000)),
        "a" | "y" if random.below(30) > 0 => format!("{text}{}", random.below(3)),
        // A key of the wrong type. It must not be a set, because SORT would expose a set's
        // unspecified order.
        "a" => format!("h{}", random.below(3)),
        "y" => format!("w{}", random.below(4)),
        "c" => element(random),
        "p" => pick(random, &["k*", "k*", "w*", "h*->e1", "#", "nosort", "k*->", "a*"]).to_owned(),
        "i" => random.below(400).to_string(),
        "w" => pick(random, SCORES).to_owned(),
        "r" => format!("{}{}", pick(random, &["", "", "("]), pick(random, SCORES)),
        "l" => match random.below(6) {
            0 => pick(random, &["-", "+", "e1", "["]).to_owned(),
            _ => format!("{}e{}", pick(random, &["[", "("]), random.below(400)),
        },
        "t" => (1_000 + random.below(5_000)).to_string(),
        "m" => (1_000_000 + random.below(5_000_000)).to_string(),
        text => {
            let choices: Vec<&str> = text.split('/').collect();
            if let [only] = choices[..] {
                only.to_owned()
            } else {
                let chosen = pick(random, &choices);
                return word(random, chosen);
            }
        }
    };
    text.into_bytes()
}

fn command(random: &mut Random, commands: &[&str]) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let texts: Vec<_> = pick(random, commands).split(' ').collect();
    for (at, &text) in texts.iter().enumerate() {
        if let Some(times) = [("&", 60), ("&&", 900)].iter().find(|(sign, _)| *sign == text) {
            for _ in 0..random.below(times.1) {
                words.extend(texts[at - 2..at].iter().map(|text| word(random, text)));
            }
            continue;
        }
        match text.strip_prefix('?') {
            Some(text) if random.below(2) == 0 => words.push(word(random, text)),
            Some(_) => {}
            None => words.push(word(random, text)),
        }
    }
    words
}

fn shown(words: &[Vec<u8>]) -> String {
    let words: Vec<_> = words.iter().map(|word| format!("\"{}\"", word.escape_ascii())).collect();
    words.join(" ")
}

#[test]
fn random_commands_answer_as_redis_does() {
    let seed = seed::get();
    let flags = ENGINES[usize::try_from(seed % 2).unwrap()];
    for server in reference::servers() {
        let cluster = Cluster::with_flags(1, flags);
        play_for_a_while(seed, (COMMANDS, "commands_by_chance"), cluster.addr(0), &server);
        let own = if server.reference == ReferenceKind::Redis { OF_REDIS } else { OF_VALKEY };
        play_rounds(seed, (own, "commands_by_chance"), cluster.addr(0), &server);
    }
}

/// Runs rounds of random commands until the configured time has passed.
pub(crate) fn play_for_a_while(seed: u64, commands: (&[&str], &str), ours: &str, theirs: &Server) {
    let seconds = std::env::var(SECONDS).map_or(5, |text| text.parse().unwrap());
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut rounds = 0;
    while Instant::now() < end {
        // A step of 4 preserves the seed's choice of engine.
        let seed = seed.wrapping_add(4 * rounds);
        play(seed, commands, ours, theirs);
        rounds += 1;
    }
    assert!(rounds > 0);
    say(&format!(
        "{} commands by chance, as {:?} answers",
        rounds * ROUND as u64,
        theirs.reference
    ));
}

/// Plays a few rounds, which are enough for a short list of commands.
pub(crate) fn play_rounds(seed: u64, commands: (&[&str], &str), ours: &str, theirs: &Server) {
    (0..5).for_each(|round| play(seed.wrapping_add(4 * round), commands, ours, theirs));
}

/// Dumps `value` at one server and restores it at the other.
fn carry(value: &[u8], from: &mut Client, to: &mut Client) {
    let words = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
    let ok = Reply::Simple("OK".to_owned());
    assert_eq!(from.ask(&words(&[b"SET", b"k", value])), ok);
    let Reply::Bulk(Some(dumped)) = from.ask(&words(&[b"DUMP", b"k"])) else { panic!("no dump") };
    let soon: &[u8] = b"100000";
    assert_eq!(to.ask(&words(&[b"RESTORE", b"k", soon, &dumped, b"REPLACE"])), ok);
    assert_eq!(to.ask(&words(&[b"GET", b"k"])), Reply::Bulk(Some(value.to_vec())));
    let Reply::Int(99_000..=100_000) = to.ask(&words(&[b"PTTL", b"k"])) else { panic!("no TTL") };
    let busy = Reply::Error("BUSYKEY Target key name already exists.".to_owned());
    assert_eq!(to.ask(&words(&[b"RESTORE", b"k", b"0", &dumped])), busy);
    assert_eq!(to.ask(&words(&[b"DEL", b"k"])), Reply::Int(1));
    let late: &[u8] = b"4102444800000";
    assert_eq!(to.ask(&words(&[b"RESTORE", b"k", late, &dumped, b"ABSTTL", b"FREQ", b"3"])), ok);
    assert_eq!(to.ask(&words(&[b"PEXPIRETIME", b"k"])), Reply::Int(4_102_444_800_000));
    // An expiry time in the past is not an error, but leaves no key.
    assert_eq!(to.ask(&words(&[b"RESTORE", b"k", b"1", &dumped, b"ABSTTL", b"REPLACE"])), ok);
    assert_eq!(to.ask(&words(&[b"EXISTS", b"k"])), Reply::Int(0));
}

#[test]
fn what_one_server_dumps_the_other_restores() {
    let Some(redis) = ReferenceKind::Redis.start() else { return };
    let cluster = Cluster::with_flags(1, &[]);
    let (mut ours, mut theirs) = (Client::connect(cluster.addr(0)), Client::connect(&redis.addr));
    let long: Vec<u8> = (0..100_000_u32).flat_map(|at| (at / 7 * at).to_le_bytes()).collect();
    for value in [&b""[..], b"a", b"12", b"-70000", &[b'x'; 5000], &long] {
        carry(value, &mut ours, &mut theirs);
        carry(value, &mut theirs, &mut ours);
    }
}

/// Returns `words`, followed by any command needed to bring both servers to the same state.
///
/// A bit write that changes no bits converts the string to the `raw` encoding in Redis, but writes
/// nothing in Quorate. An empty APPEND converts it to `raw` in both.
fn leveled(words: Vec<Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    let writes_bits = matches!(&words[0][..], b"SETBIT" | b"BITFIELD");
    let append = writes_bits.then(|| vec![b"APPEND".to_vec(), words[1].clone(), Vec::new()]);
    [words].into_iter().chain(append).collect()
}

/// Draws the next requests, which are either one transaction or individual commands.
fn drawn(random: &mut Random, commands: &[&str]) -> Vec<Vec<Vec<Vec<u8>>>> {
    if random.below(12) > 0 {
        return leveled(command(random, commands)).into_iter().map(|one| vec![one]).collect();
    }
    vec![(0..2 + random.below(4)).flat_map(|_| leveled(command(random, commands))).collect()]
}

/// Sends a single command directly, or several commands as a transaction, and returns the replies.
/// For a transaction, the queueing replies come first.
fn ask(client: &mut Client, commands: &[Vec<Vec<u8>>]) -> Vec<Reply> {
    if let [one] = commands {
        return vec![client.ask(one)];
    }
    assert_eq!(client.ask(&[b"MULTI".to_vec()]), Reply::Simple("OK".to_owned()));
    let mut replies: Vec<_> = commands.iter().map(|words| client.ask(words)).collect();
    match client.ask(&[b"EXEC".to_vec()]) {
        Reply::Array(Some(answers)) => replies.extend(answers),
        other => replies.push(other),
    }
    replies
}

/// Runs one round of `commands`. `test` is the test name for the reproduction command.
fn play(seed: u64, (commands, test): (&[&str], &str), ours: &str, server: &Server) {
    // Valkey emits different events, so the comparison with Valkey tests Quorate without event
    // listeners.
    let mut listeners = (server.reference == ReferenceKind::Redis)
        .then(|| [ours, &server.addr].map(events::Listener::new));
    let [ours, theirs] = &mut [ours, &server.addr].map(Client::connect);
    let (mut random, reference) = (Random::new(seed), server.reference);
    let flush = [b"FLUSHALL".to_vec()];
    assert_eq!(ours.ask(&flush), theirs.ask(&flush));
    let mut said: Vec<String> = Vec::new();
    for commands in (0..ROUND).flat_map(|_| drawn(&mut random, commands)) {
        if reference == ReferenceKind::Valkey && commands.iter().any(|it| valkey_differs(it)) {
            continue;
        }
        let (one, two) = (ask(ours, &commands), ask(theirs, &commands));
        said.push(commands.iter().map(|words| shown(words)).collect::<Vec<_>>().join("; "));
        // The queueing replies are followed by the commands' replies in the same order.
        let mean = commands.iter().cycle().zip(one.iter().zip(&two));
        let is_same = one.len() == two.len()
            && mean
                .fold(true, |fits, (words, (one, two))| fits && same(words, one, two, reference));
        let heard = listeners.as_mut().map(|both| both.each_mut().map(events::Listener::heard));
        let [mut heard_one, mut heard_two] = heard.unwrap_or_default();
        // Redis emits no event if BITFIELD only extends a string because all of its operations
        // fail.
        let may_fail = commands.iter().flatten().any(|word| word == b"OVERFLOW");
        // Each server removes expired keys on its own schedule.
        // Only Quorate publishes Sentinel's events, for example when a follower is slow.
        let differs = |it: &String| {
            it.contains("expired ")
                || (may_fail && it.contains(":setbit "))
                || it.starts_with(['+', '-'])
        };
        heard_one.retain(|event| !differs(event));
        heard_two.retain(|event| !differs(event));
        // The leader executes a transaction that contains a script or a SORT speculatively first.
        // Writes in that transaction that change nothing are then not logged, and emit no events.
        let mut specs = commands.iter().filter_map(|words| quorate_api::command::lookup(&words[0]));
        let is_tried =
            commands.len() > 1 && specs.any(|it| it.flags.has(Flags::TRIED | Flags::SEEKS));
        let mut of_theirs = heard_two.iter();
        let hears_same = heard_one == heard_two
            || (is_tried && heard_one.iter().all(|event| of_theirs.any(|it| it == event)));
        let (one, two) = ((one, heard_one), (two, heard_two));
        // The seed comes first, because CI's summary keeps only the start of the first line.
        assert!(
            is_same && hears_same,
            "{} {SECONDS}=1 cargo xtask test --test processes {test}: {}: Quorate says \
             {one:?}, {reference:?} {two:?}\nbefore:\n{}",
            seed::assignment(seed),
            said[said.len() - 1],
            said.iter().rev().take(12).rev().cloned().collect::<Vec<_>>().join("\n"),
        );
    }
}
