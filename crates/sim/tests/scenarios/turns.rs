//! Tests that no command in the command table blocks the event loop, regardless of the size of its
//! values and of how it is sent. The tests measure the number of records processed per event loop
//! iteration.

use quorate_api::command::{self, Flags};
use quorate_engine::EngineKind;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;

use crate::sim::{Sim, ok};

/// The maximum number of records that an event loop iteration may process for one client. The
/// iteration may use both a log entry's work budget and its own budget, and slightly exceed them.
const EXCESS_MAX: u64 = 32 * 1024;
/// The size of a collection on which a single command exceeds `EXCESS_MAX`. So do `REPEATED`
/// commands on a medium collection or on the long string, although each is within a command's
/// budget.
const LARGE: usize = 40_000;
const MEDIUM: usize = 2_500;
const REPEATED: usize = 20;
/// A search of this many short list elements counts as one record.
const SEARCHED_PER_RECORD: usize = 8;
const LAST_BYTE: &str = "4194303";

/// The most expensive call of each command. `$` marks the keys of [`Fixture`].
const CALLS: &str = "
    GET $b; SET $b x NX GET; SETNX $b x; SETEX $b 99 x; PSETEX $b 99999 x; GETSET $b x; GETDEL $b
    GETEX $b EX 9999; MGET $b $b; MSET $b x; MSETNX $b x; APPEND $b x; STRLEN $b
    GETRANGE $b 0 2000000; SUBSTR $b 0 2000000; SETRANGE $b 4194303 x; INCR n; DECR n; INCRBY n 2
    DECRBY n 2; INCRBYFLOAT f 1.5; LCS n f; SETBIT $b 9 1; GETBIT $b 9; BITCOUNT $b; BITPOS $b 1 2
    BITOP XOR to $b $b; BITFIELD $b SET u8 0 1 INCRBY u8 #4194303 1; BITFIELD_RO $b GET u8 0
    PFADD p a; PFCOUNT p; PFMERGE q p
    SET $b x IFDEQ 0123456789abcdef; DELEX $b IFDEQ 0123456789abcdef; DELIFEQ $b x; DIGEST $b
    MSETEX 1 $b x KEEPTTL; BITOP ONE to $b $b

    HSET $h f v; HMSET $h f v; HSETNX $h f v; HGET $h f; HMGET $h f; HDEL $h f; HEXISTS $h f
    HLEN $h; HSTRLEN $h f; HGETALL $h; HKEYS $h; HVALS $h; HINCRBY $h 1 1; HINCRBYFLOAT $h 2 1
    HSCAN $h 0 COUNT 99999; HRANDFIELD $h -99999; HEXPIRE $h 9999 FIELDS 1 1
    HPEXPIRE $h 9999999 FIELDS 1 1; HEXPIREAT $h 9999999999 FIELDS 1 1
    HPEXPIREAT $h 9999999999999 FIELDS 1 1; HPERSIST $h FIELDS 1 1; HTTL $h FIELDS 1 1
    HPTTL $h FIELDS 1 1; HEXPIRETIME $h FIELDS 1 1; HPEXPIRETIME $h FIELDS 1 1
    HSETEX $h EX 9999 FIELDS 1 1 v; HGETEX $h EX 9999 FIELDS 1 1; HGETDEL $h FIELDS 1 1

    LPUSH $l x; RPUSH $l x; LPUSHX $l x; RPUSHX $l x; LPOP $l 99999; RPOP $l 99999; LLEN $l
    LINDEX $l 2000; LRANGE $l 0 -1; LPOS $l none; LSET $l 2000 x; LINSERT $l BEFORE none x
    LREM $l 0 none; LTRIM $l 0 9; LMOVE $l $l LEFT RIGHT; RPOPLPUSH $l $l
    LMPOP 1 $l LEFT COUNT 99999; BLPOP $l 0.01; BRPOP $l 0.01; BLMOVE $l $l LEFT RIGHT 0.01
    BRPOPLPUSH $l $l 0.01; BLMPOP 0.01 1 $l LEFT COUNT 99999

    SADD $s x; SREM $s x; SMOVE $s other 1; SPOP $s 39999; SISMEMBER $s 2; SMISMEMBER $s 2; SCARD $s
    SMEMBERS $s; SRANDMEMBER $s -99999; SSCAN $s 0 COUNT 99999; SINTER $s $s; SINTERCARD 2 $s $s
    SINTERSTORE to $s $s; SUNION $s other; SUNIONSTORE to $s other; SDIFF $s other
    SDIFFSTORE to $s other

    ZADD $z 7 x; ZINCRBY $z 1 x; ZREM $z x; ZCARD $z; ZSCORE $z 1; ZMSCORE $z 1; ZRANK $z 2000
    ZREVRANK $z 2000; ZCOUNT $z -inf +inf; ZLEXCOUNT $z - +; ZRANGE $z 0 -1; ZRANGESTORE to $z 0 -1
    ZREVRANGE $z 0 -1; ZRANGEBYSCORE $z -inf +inf; ZREVRANGEBYSCORE $z +inf -inf; ZRANGEBYLEX $z - +
    ZREVRANGEBYLEX $z + -; ZREMRANGEBYRANK $z 1 -1; ZREMRANGEBYSCORE $z 1 +inf
    ZREMRANGEBYLEX $z (0 +; ZPOPMIN $z 39999; ZPOPMAX $z 39999; ZMPOP 1 $z MIN COUNT 39999
    BZPOPMIN $z 0.01; BZPOPMAX $z 0.01; BZMPOP 0.01 1 $z MIN COUNT 39999; ZRANDMEMBER $z -99999
    ZSCAN $z 0 COUNT 99999; ZUNION 1 $z; ZINTER 2 $z $s; ZDIFF 2 $z other; ZUNIONSTORE to 1 $z
    ZINTERSTORE to 2 $z $s; ZDIFFSTORE to 2 $z other; ZINTERCARD 2 $z $s

    GEOADD $z 0 0 x; GEODIST $z 1 2; GEOHASH $z 1; GEOPOS $z 1
    GEOSEARCH $z FROMMEMBER 1 BYRADIUS 99 km; GEOSEARCHSTORE to $z FROMMEMBER 1 BYRADIUS 99 km
    GEORADIUS $z -180 -85 99 km STORE to; GEORADIUS_RO $z -180 -85 99 km
    GEORADIUSBYMEMBER $z 1 99 km STORE to; GEORADIUSBYMEMBER_RO $z 1 99 km

    XADD $x MAXLEN 1 * f v; XLEN $x; XRANGE $x - +; XREVRANGE $x + -; XDEL $x 7-1; XTRIM $x MAXLEN 1
    XREAD STREAMS $x 0; XSETID $x 9999999999999-1; XREADGROUP GROUP g c STREAMS $x 0; XACK $x g 8-1
    XPENDING $x g - + 99999; XCLAIM $x g c 0 9-1; XAUTOCLAIM $x g c 0 0 COUNT 99999
    XDELEX $x DELREF IDS 1 10-1; XACKDEL $x g ACKED IDS 1 11-1; XNACK $x g FAIL IDS 1 12-1
    XTRIM $x MAXLEN 1 ACKED; XREADGROUP GROUP g c COUNT 1 CLAIM 0 STREAMS $x >
    XINFO STREAM $x FULL COUNT 0; XGROUP DELCONSUMER $x g c

    JSON.SET $j ALL 1; JSON.MSET $j ALL 1; JSON.MERGE $j ALL 1; JSON.GET $j ALL; JSON.MGET $j ALL
    JSON.TOGGLE $j ALL; JSON.TYPE $j ALL; JSON.NUMINCRBY $j ALL 1; JSON.NUMMULTBY $j ALL 1
    JSON.NUMPOWBY $j ALL 1; JSON.STRAPPEND $j ALL 1; JSON.STRLEN $j ALL; JSON.ARRAPPEND $j ALL 1
    JSON.ARRINSERT $j ALL 0 1; JSON.ARRINDEX $j ALL 1; JSON.ARRLEN $j ALL; JSON.ARRPOP $j ALL
    JSON.ARRTRIM $j ALL 0 1; JSON.OBJKEYS $j ALL; JSON.OBJLEN $j ALL; JSON.RESP $j ALL
    JSON.DEBUG MEMORY $j ALL; JSON.CLEAR $j ALL; JSON.DEL $j ALL; JSON.FORGET $j ALL

    DEL $l; UNLINK $l; EXISTS $l; TYPE $l; TOUCH $l; EXPIRE $b 9999; PEXPIRE $b 9999999
    EXPIREAT $b 9999999999; PEXPIREAT $b 9999999999999; TTL $b; PTTL $b; EXPIRETIME $b
    PEXPIRETIME $b; PERSIST $b; RENAME $b to; RENAMENX $b $b; COPY $l to REPLACE; MOVE $b 9; KEYS *
    SCAN 0 COUNT 99999; RANDOMKEY; DBSIZE; SWAPDB 8 9; OBJECT ENCODING $z; DUMP $l
    RESTORE $l 0 x; RESTORE-PIECE $l 0 APPEND list x
    SORT $l ALPHA STORE to; SORT_RO $l ALPHA; MEMORY USAGE $h SAMPLES 0
    IMPORT STATUS
    EVAL LOOP 1 $s; EVAL_RO LOOP 1 $s; EVALSHA 0 0; EVALSHA_RO 0 0; SCRIPT FLUSH
    FUNCTION LOAD REPLACE LIBRARY; FCALL loop 1 $s; FCALL_RO loop 1 $s; FUNCTION LIST WITHCODE
    FT.CREATE i SCHEMA g TAG; FT.SEARCH i *; FT.INFO i; FT._LIST; FT.DROPINDEX i DD
    FLUSHDB; FLUSHALL

    VKV.RANGE $v PREFIX LIMIT 1 SORTBY MOD DESC; VKV.PUT $v x; VKV.CHANGES $v PREFIX FROM 2
    VKV.TXN IF $v PREFIX MOD > 0 THEN PUT t 1 THEN RANGE $v PREFIX KEYSONLY; VKV.COMPACT 2
    VKV.LEASE TTL 40000 KEYS; VKV.DEL $v PREFIX; VKV.IMPORT ABORT";

/// The script that replaces the placeholder `LOOP`. It makes many short calls.
const LOOP: &str = "for i = 1, 60 do redis.call('SSCAN', KEYS[1], 0, 'COUNT', 2000) end";

/// Returns the library that replaces the placeholder `LIBRARY`: very many functions, and `loop`.
fn library() -> String {
    format!(
        "#!lua name=many
         for n = 1, 10000 do redis.register_function(n, redis.log) end
         local function loop(KEYS) {LOOP} end
         redis.register_function{{function_name = 'loop', callback = loop, flags = {{'no-writes'}}}}"
    )
}

type CommandArgs = Vec<String>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum CallMode {
    Alone,
    InTransaction,
    InAScript,
    BehindARename,
    BeforeAScript,
    RepeatedInTransaction,
    InAPipeline,
}

const WAYS: [CallMode; 7] = [
    CallMode::Alone,
    CallMode::InTransaction,
    CallMode::InAScript,
    CallMode::BehindARename,
    CallMode::BeforeAScript,
    CallMode::RepeatedInTransaction,
    CallMode::InAPipeline,
];

fn calls() -> impl Iterator<Item = &'static str> {
    CALLS.split([';', '\n']).map(str::trim).filter(|call| !call.is_empty())
}

fn words(line: &str) -> CommandArgs {
    let expand = |word: &str| match word {
        "LOOP" => LOOP.to_owned(),
        "LIBRARY" => library(),
        // A JSON path that matches each element twice.
        "ALL" => "$[0:,0:]".to_owned(),
        _ => word.to_owned(),
    };
    line.split(' ').map(expand).collect()
}

fn texts(commands: &[CommandArgs]) -> Vec<Vec<&str>> {
    commands.iter().map(|words| words.iter().map(String::as_str).collect()).collect()
}

/// A single node with keys of every type. In a call, a placeholder such as `$l` stands for the
/// large list `l40000` or the medium list `l2500`.
struct Fixture(Sim);

impl Fixture {
    fn new(engine: EngineKind) -> Self {
        let adjust = |_: &_, config: &mut quorate_node::Config| {
            // Snapshots and scrubs of this much would take most of the test's time.
            (config.snapshot_log_bytes, config.segment_bytes) = (1 << 40, 16 << 20);
            config.scrub_every = std::time::Duration::from_secs(86_400);
        };
        let sim = Sim::with(1, 1, move |spec| spec.engine = engine, adjust, |_| ());
        sim.cluster.watch().set_hashing(HashFrequency::Never);
        Self(sim)
    }

    fn send(&mut self, commands: &[CommandArgs]) -> Vec<Frame> {
        let commands = texts(commands);
        let commands = Vec::from_iter(commands.iter().map(Vec::as_slice));
        self.0.ask_all(1, &commands).into_iter().map(|(frame, _)| frame).collect()
    }

    /// Executes commands with replies disabled, because the replies are too large for this client.
    fn send_unheard(&mut self, commands: Vec<CommandArgs>) {
        let all = [vec![words("CLIENT REPLY OFF")], commands, vec![words("CLIENT REPLY ON")]];
        let all = [all.concat(), vec![words("SET t 2")]].concat();
        let asked = self.0.begin(1, &Vec::from_iter(texts(&all).iter().map(Vec::as_slice)));
        assert_eq!(self.0.answers(asked.only(2))[1].0, ok());
    }

    /// Recreates the key of this `kind` if an earlier call has removed much of it.
    fn restore(&mut self, kind: char, size: usize) {
        let key = format!("{kind}{size}");
        if kind == 'v' {
            return self.restore_versioned(&key, size);
        }
        if kind == 'j' {
            let set = words(&format!("JSON.SET {key} $ [{}]", vec!["1"; size].join(",")));
            assert_eq!(self.send(&[set]), [ok()]);
            return;
        }
        let (length, add, element): (_, _, fn(usize) -> String) = match kind {
            'l' => ("LLEN", "RPUSH", |n| format!(" {n}")),
            's' => ("SCARD", "SADD", |n| format!(" {n}")),
            'z' => ("ZCARD", "ZADD", |n| format!(" {n} {n}")),
            'h' => ("HLEN", "HSET", |n| format!(" {n} {n}")),
            'x' => ("XLEN", "XADD", |n| format!(" {}-1 f v", n + 1)),
            'b' => ("STRLEN", "SETRANGE", |_| format!(" {LAST_BYTE} x")),
            _ => ("DBSIZE", "MSET", |n| format!(" key{n} v")),
        };
        let of = |command| if kind == 'k' { command } else { format!("{command} {key}") };
        let mut checks = vec![words(&of(length.to_owned()))];
        checks.extend((kind == 'x').then(|| words(&format!("XPENDING {key} g"))));
        let is_whole = |frame: &Frame| {
            let count = if let Frame::Array(all) = frame { &all[0] } else { frame };
            matches!(count, Frame::Int(count) if usize::try_from(*count).unwrap() > size - 50)
        };
        if self.send(&checks).iter().all(is_whole) {
            return;
        }
        let numbers = Vec::from_iter(0..if kind == 'b' { 1 } else { size });
        let chunks = numbers.chunks(if kind == 'x' { 1 } else { 2000 });
        let line = |chunk: &[usize]| chunk.iter().fold(of(add.to_owned()), |a, n| a + &element(*n));
        let mut lines = vec![format!("DEL {key}")];
        lines.extend(chunks.map(line));
        if kind == 'x' {
            lines.push(format!("XGROUP CREATE {key} g 0"));
            lines.push(format!("XREADGROUP GROUP g c STREAMS {key} >"));
        }
        for lines in lines.chunks(2000) {
            self.send_unheard(lines.iter().map(|line| words(line)).collect());
        }
        assert!(self.send(&checks).iter().all(is_whole), "{key}");
    }

    /// Recreates the versioned keys that begin with `prefix`, using `size` as their lease ID.
    fn restore_versioned(&mut self, prefix: &str, size: usize) {
        let check = [words(&format!("VKV.RANGE {prefix}/ PREFIX COUNTONLY"))];
        let count = Frame::Int(size.try_into().unwrap());
        let is_whole =
            |frames: Vec<Frame>| matches!(&frames[0], Frame::Array(all) if all[3] == count);
        if is_whole(self.send(&check)) {
            return;
        }
        self.send(&[words(&format!("VKV.LEASE GRANT 999999 ID {size}"))]);
        let put = |n| format!(" THEN PUT {prefix}/{n} v LEASE {size}");
        let txn = |first| (first..first + 100).map(put).fold("VKV.TXN".to_owned(), |a, b| a + &b);
        self.send_unheard((0..size).step_by(100).map(|first| words(&txn(first))).collect());
        assert!(is_whole(self.send(&check)), "{prefix}");
    }

    /// Returns the most excess work in any event loop iteration while `call` is executed in this
    /// `way`.
    fn excess(&mut self, call: &str, way: CallMode) -> u64 {
        let size = if matches!(way, CallMode::RepeatedInTransaction | CallMode::InAPipeline) {
            MEDIUM
        } else {
            LARGE
        };
        let mut kinds: Vec<char> =
            call.split('$').skip(1).flat_map(|it| it.chars().next()).collect();
        kinds.dedup();
        kinds.iter().for_each(|kind| self.restore(*kind, size));
        if call.starts_with("KEYS") || call.starts_with("SCAN") || call.starts_with("FLUSH") {
            self.restore('k', LARGE);
        }
        if call.starts_with("FT.") {
            self.restore('k', LARGE);
            self.send(&[words("FT.CREATE i SCHEMA g TAG")]);
        }
        // RENAME does not move versioned keys.
        let prefix = if way == CallMode::BehindARename && kinds != ['v'] { "renamed:" } else { "" };
        let name = |line: String, kind| {
            line.replace(&format!("${kind}"), &format!("{prefix}{kind}{size}"))
        };
        let line = kinds.iter().fold(call.to_owned(), name);
        let (one, write) = (words(&line), words("SET t 1"));
        let multi =
            |inner: Vec<CommandArgs>| [vec![words("MULTI")], inner, vec![words("EXEC")]].concat();
        let rename = |pattern: &str| {
            Vec::from_iter(
                kinds.iter().map(|it| words(&pattern.replace('#', &format!("{it}{size}")))),
            )
        };
        let script = |text: &str| vec!["EVAL".to_owned(), text.to_owned(), "0".to_owned()];
        let commands = match way {
            CallMode::Alone => vec![one],
            CallMode::InTransaction => multi(vec![write, one]),
            CallMode::InAScript => {
                vec![[script("redis.call(unpack(ARGV)) return 1"), one].concat()]
            }
            CallMode::BehindARename => {
                let (away, back) = (rename("RENAME # renamed:#"), rename("RENAME renamed:# #"));
                multi([vec![write], away, vec![one], back].concat())
            }
            CallMode::BeforeAScript => [multi(vec![write, one]), vec![script("return 1")]].concat(),
            CallMode::RepeatedInTransaction => multi(vec![vec![write, one]; REPEATED].concat()),
            CallMode::InAPipeline => vec![vec![write, one]; REPEATED].concat(),
        };
        self.0.cluster.watch().take_most_excess();
        if way == CallMode::InAScript {
            // A call that is an error would prove nothing.
            let reply = self.send(&commands).remove(0);
            let is_barred = matches!(&reply, Frame::Error(text) if text.contains("from script"));
            assert!(reply == Frame::Int(1) || is_barred, "{call}: {reply:?}");
        } else {
            self.send_unheard(commands);
        }
        self.0.cluster.watch().take_most_excess()
    }
}

#[test]
fn the_event_loop_blocking_tests_cover_every_read_and_write_command() {
    let rows = command::all().filter(|spec| spec.flags.has(Flags::READ | Flags::WRITE));
    let is_missing = |name: &&str| !calls().any(|call| call.split(' ').next() == Some(name));
    assert_eq!(Vec::from_iter(rows.map(|spec| spec.name).filter(is_missing)), [""; 0]);
}

fn no_command_holds_the_loop(engine: EngineKind, ways: &[CallMode]) {
    let mut data = Fixture::new(engine);
    let mut held = Vec::new();
    let is_long = std::env::var_os("QUORATE_TEST_ALL").is_some();
    for (number, call) in calls().enumerate() {
        // The short test sends each call in only a third of the call modes. Adjacent calls cover
        // the other modes.
        let is_chosen = |(at, _): &(usize, _)| is_long || (number + at).is_multiple_of(3);
        for (_, &way) in ways.iter().enumerate().filter(is_chosen) {
            let excess = data.excess(call, way);
            held.extend((excess > EXCESS_MAX).then(|| format!("{call}, {way:?}: {excess}")));
        }
    }
    assert_eq!(held, [""; 0]);
    assert_eq!(data.0.cluster.watch().violations(), []);
}

#[test]
fn no_command_blocks_the_event_loop_with_the_memory_engine() {
    no_command_holds_the_loop(EngineKind::Memory, &WAYS);
}

#[test]
fn no_command_blocks_the_event_loop_with_the_disk_engine() {
    // Test only a few call modes, because each flush of the simulator's disk engine writes the
    // whole state.
    no_command_holds_the_loop(
        EngineKind::Disk,
        &[CallMode::Alone, CallMode::InAScript, CallMode::BehindARename],
    );
}

#[cfg(feature = "planted-bugs")]
#[test]
fn commands_and_scripts_that_block_the_event_loop_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    let mut data = Fixture::new(EngineKind::Memory);
    plant(Some(PlantedBug::NoBudget));
    let cases = [
        ("SINTERCARD 2 $s $s", CallMode::InTransaction),
        ("LPOP $l 99999", CallMode::BehindARename),
        ("ZUNIONSTORE to 1 $z", CallMode::BeforeAScript),
        ("EVAL LOOP 1 $s", CallMode::Alone),
        ("BITCOUNT $b", CallMode::RepeatedInTransaction),
    ];
    let found = cases.map(|(call, way)| data.excess(call, way) > EXCESS_MAX);
    plant(None);
    assert_eq!(found, [true; 5]);
    let violations = data.0.cluster.watch().violations();
    assert!(violations.iter().any(|violation| violation.property == "turns"), "{violations:?}");
}

/// Returns the most excess work in an event loop iteration for each kind of pub/sub operation, with
/// many subscriptions.
fn excess_of_messages() -> Vec<u64> {
    let mut sim = Sim::new(1, 3);
    let names = |form: &str| Vec::from_iter((0..LARGE).map(|n| form.replace('#', &n.to_string())));
    let (patterns, channels) = (names("[c#]"), names("channel:#"));
    for (command, names) in [("PSUBSCRIBE", &patterns), ("SUBSCRIBE", &channels)] {
        sim.begin(1, &[&Vec::from_iter([command].into_iter().chain(names.iter().map(|it| &**it)))]);
    }
    let all = Frame::Int(i64::try_from(LARGE).unwrap());
    sim.run_for(std::time::Duration::from_secs(5));
    assert_eq!(sim.ask(2, &["PUBSUB", "NUMPAT"]).0, all);
    let mut found = vec![sim.cluster.watch().take_most_excess()];
    let no_match = ["PUBLISH", "nobody", "m"];
    for (number, commands) in [
        (1, &[&["PUBLISH", "c", "m"][..]][..]),
        (2, &[&["PUBLISH", "c", "m"]]),
        (1, &[&["EVAL", "return redis.call('PUBLISH', 'c', 'm')", "0"]]),
        (1, &[&no_match[..]; REPEATED]),
        (1, &[&["PUBSUB", "CHANNELS", "*none*"][..]; REPEATED]),
    ] {
        let replies = sim.ask_all(number, commands);
        assert!(replies.iter().all(|(reply, _)| !matches!(reply, Frame::Error(_))), "{replies:?}");
        sim.run_for(std::time::Duration::from_secs(1));
        found.push(sim.cluster.watch().take_most_excess());
    }
    found
}

#[test]
fn no_subscription_message_or_pubsub_query_blocks_the_event_loop() {
    let found = excess_of_messages();
    assert!(found.iter().all(|excess| (1..=EXCESS_MAX).contains(excess)), "{found:?}");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn pubsub_messages_and_queries_that_block_the_event_loop_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    plant(Some(PlantedBug::NoBudget));
    let found = excess_of_messages();
    plant(None);
    assert!(found[1..].iter().all(|excess| *excess > EXCESS_MAX), "{found:?}");
}

#[test]
fn a_member_that_catches_up_on_many_costly_entries_yields_between_them() {
    let mut sim = Sim::new(1, 3);
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    let elements = Vec::from_iter((0..MEDIUM * SEARCHED_PER_RECORD).map(|n| n.to_string()));
    let push = Vec::from_iter(["RPUSH", "l"].into_iter().chain(elements.iter().map(|it| &**it)));
    sim.ask(leader, &push);
    sim.cut_both_ways(leader, follower);
    for _ in 0..60 {
        assert_eq!(sim.ask(leader, &["LREM", "l", "0", "none"]).0, Frame::Int(0));
    }
    sim.heal_both_ways(leader, follower);
    sim.until("it has caught up", |sim| sim.status(follower).digest == sim.status(leader).digest);
    assert!(sim.cluster.watch().take_most_excess() <= EXCESS_MAX);
}

#[test]
fn a_few_log_entries_that_are_costly_to_replay_trigger_a_snapshot() {
    let adjust = |_: &_, config: &mut quorate_node::Config| config.snapshot_log_bytes = 1 << 20;
    let mut data = Fixture(Sim::with(1, 1, |_| (), adjust, |_| ()));
    data.restore('l', LARGE);
    let before = data.0.status(1).snapshots_made;
    data.send(&vec![words(&format!("LREM l{LARGE} 0 none")); 10 * SEARCHED_PER_RECORD]);
    data.0.until("a snapshot is made", |sim| sim.status(1).snapshots_made > before);
}
