//! Tests random sequences of the commands whose execution changed in cluster format 3 or 7.
//!
//! In the preceding format, the commands must produce the same digest as the release of that
//! format. Both formats must produce the same data, including in a dry run.

use quorate_api::{OwnedArgs, Reply, Spec, command};
use quorate_engine::MemoryEngine;
use quorate_keyspace::{CLUSTER_FORMAT, EntryContext, Keyspace, ReadBudget};

/// Commands whose replies are the same in both formats. `#n` is a number below n, `@n` a text of up
/// to n bytes, and a slash separates choices.
const SAME: &[&str] = &[
    "SET s/t @40000",
    "SET s/t @40000 PX 100/100000",
    "APPEND s/t @3000",
    "SETRANGE s/t #45000 @3000",
    "SETBIT s/t #360000 0/1",
    "SETBIT s/t #360000 0/1",
    "BITFIELD s/t SET u13 #360000 #9000 INCRBY i7 #30 #3 INCRBY u9 #30 #3 GET u16 #30",
    "BITFIELD s/t OVERFLOW FAIL INCRBY u2 #360000 #5",
    "BITOP OR s/t s t",
    "PEXPIRE s/t 0/50/100000/100000",
    "PERSIST s/t",
    "GETEX s/t PX 100000",
    "RENAME s/t s/t",
    "COPY s/t s/t REPLACE",
    "MOVE s/t 1",
    "GET s/t",
    "STRLEN s/t",
    "PTTL s/t",
    "OBJECT ENCODING s/t",
    "GETRANGE s/t #45000 #45000",
    "GETBIT s/t #360000",
    "BITCOUNT s/t #360000 #360000 BIT",
    "BITPOS s/t 0/1 #45000",
    "BITPOS s/t 0/1 #360000 #360000 BIT",
    "RPUSH l #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 #9 @90",
    "RPUSH l/m #9 #9 #9 #9 #9 #9",
    "LREM l/m 0/1/2/5/-1/-2/-5 #10",
    "LREM l/m 0/1/2/5/-1/-2/-5 #10",
    "LINSERT l/m BEFORE/AFTER #11 #11",
    "LPOS l/m #9 RANK 1/2/-1/-3 COUNT #3 MAXLEN 0/#50",
    "LRANGE l/m 0 -1",
    "LTRIM l/m #3 -2",
];

/// Commands whose replies or effects depend on the format, and commands that create data for them.
const OTHERS: &[&str] = &[
    "LREM l -9223372036854775808 1",
    "BITCOUNT s/l/none -1/x -2 BIT/x",
    "BITPOS s/l/none 1 0/x",
    "XADD x * f v",
    "XADD x * f v",
    "XADD x 9000000000000-* f v",
    "XDEL x 9000000000000-#120",
    "XDEL x 9000000000000-#120",
    "XTRIM x MAXLEN #30",
    "XGROUP CREATE x g 0 ENTRIESREAD #200",
    "XGROUP SETID x g 0/$ ENTRIESREAD -1/#200",
    "XREADGROUP GROUP g c COUNT 1/2 STREAMS x >",
    "XREADGROUP GROUP g c COUNT 1/2 STREAMS x >",
    "XINFO GROUPS x",
    "XINFO STREAM x FULL",
    "HSET h #99 v #99 v #99 v",
    "HPEXPIRE h 5/100000 FIELDS 1 #200",
    "HRANDFIELD h 1/3/-3",
    "HSCAN h 0",
    "MEMORY USAGE s/l/x/h",
    "MEMORY USAGE s/l/x/h SAMPLES #3",
];

/// List commands, which store short elements in chunks from format 7 on. The list `l` becomes long,
/// and `m` often changes from small to large.
const LISTS: &[&str] = &[
    "LPUSH/RPUSH l #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 #40 @20 @20 @300",
    "LPUSH/RPUSH l/m #40 #40 @200 @200 #40 #40",
    "LPUSHX/RPUSHX l/m #40/@1500",
    "LPOP/RPOP l/m",
    "LPOP/RPOP l/m #12",
    "LMPOP 2 m l LEFT/RIGHT COUNT 1/2/9",
    "BLPOP/BRPOP m l 0",
    "LMOVE l/m l/m LEFT/RIGHT LEFT/RIGHT",
    "LSET l/m #400/#9/-1 #40/@600",
    "LINSERT l/m BEFORE/AFTER #40 #40/@600",
    "LINSERT m BEFORE/AFTER #40 @900",
    "LREM l/m 0/1/1/2/-1/-1/-3 #40",
    "LTRIM l #4 -1/-2/-5",
    "LTRIM m #9 #20",
    "LIST.RETURN l/m LEFT/RIGHT #40 @300",
    "LIST.UNMOVE l/m l/m LEFT/RIGHT LEFT/RIGHT #40",
    "KV.RESTORE m 0 REPLACE  list #40 @400 #40 #40 @400 #40 #40",
    "COPY l/m n REPLACE",
    "LINDEX l/m/n #400/-1",
    "LRANGE l/m/n #300 #400/-1",
    "LPOS l/m/n #40 RANK 1/2/-1/-3 COUNT #3 MAXLEN 0/#300",
    "OBJECT ENCODING l/m",
];

struct TestRng(u64);

impl TestRng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }

    fn word(&mut self, choices: &str) -> Vec<u8> {
        let choices: Vec<_> = choices.split('/').collect();
        let word = choices[self.below(choices.len())];
        if let Some((front, bound)) = word.split_once('#') {
            return format!("{front}{}", self.below(bound.parse().unwrap())).into();
        }
        let Some(bytes) = word.strip_prefix('@') else { return word.into() };
        let bytes = self.below(bytes.parse().unwrap());
        b"\0\0\0\xff\xffabc".iter().copied().cycle().skip(self.below(8)).take(bytes).collect()
    }

    /// The commands of an entry.
    fn entry(&mut self, lines: &[&str]) -> Vec<(&'static Spec, OwnedArgs)> {
        let command = |_| {
            let line = lines[self.below(lines.len())];
            let words: Vec<_> = line.split(' ').map(|word| self.word(word)).collect();
            (command::lookup(&words[0]).unwrap(), OwnedArgs::new(words))
        };
        (0..10).map(command).collect()
    }
}

fn begin(keyspace: &mut Keyspace) {
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 20 * index, seed: index });
}

fn in_format(format: u8) -> Keyspace {
    let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
    begin(&mut keyspace);
    keyspace.system_put(CLUSTER_FORMAT, vec![format].into()).unwrap();
    keyspace.finish().unwrap();
    keyspace
}

/// The digest after random idempotent requests, whose replies are part of the state.
fn digest_after(format: u8, lines: &[&str]) -> u64 {
    let (mut keyspace, mut rng, mut sequence) = (in_format(format), TestRng(1), 0);
    for _ in 0..600 {
        begin(&mut keyspace);
        for (spec, args) in rng.entry(lines) {
            let reply = keyspace.apply(0, spec, args.as_args()).unwrap();
            sequence += 1;
            keyspace.once_after(b"client", sequence, 0, &reply).unwrap();
        }
        keyspace.finish().unwrap();
    }
    keyspace.digest()
}

#[test]
fn in_format_2_idempotent_requests_produce_the_digest_of_version_0_2_0() {
    assert_eq!(digest_after(2, &[SAME, OTHERS].concat()), 4_438_868_428_122_965_097);
}

#[test]
fn in_format_6_list_commands_produce_the_digest_of_version_0_6_0() {
    let lines = [LISTS, &["MEMORY USAGE l/m SAMPLES #3"]].concat();
    assert_eq!(digest_after(6, &lines), 1_954_089_396_819_949_508);
}

#[test]
fn old_and_new_cluster_formats_give_the_same_replies_also_in_a_dry_run() {
    assert_same_replies([2, 3], SAME);
    assert_same_replies([6, 7], LISTS);
}

fn assert_same_replies(formats: [u8; 2], lines: &[&str]) {
    let (mut keyspaces, mut rng) = (formats.map(in_format), TestRng(2));
    for nth in 0..400 {
        let entry = rng.entry(lines);
        let run = |keyspace: &mut Keyspace| {
            begin(keyspace);
            let tried = |(spec, args): &(&'static Spec, OwnedArgs)| {
                keyspace
                    .try_command(&ReadBudget::of_an_entry(), 0, spec, args.as_args(), 0)
                    .unwrap()
            };
            let replies: Vec<Reply> = entry.iter().map(tried).map(|tried| tried.reply).collect();
            keyspace.finish().unwrap();
            (replies, keyspace.digest())
        };
        let [old, new] = keyspaces.each_mut().map(|keyspace| {
            let (tried, applied) = (keyspace.dry_run_here(run), run(keyspace));
            assert!(tried == applied, "the trial of entry {nth} differs");
            applied.0
        });
        assert!(old == new, "entry {nth} differs between the formats");
    }
}

#[test]
fn in_format_2_options_added_in_format_3_get_the_errors_of_version_0_2_0() {
    let (syntax, id) = ("syntax error", "Invalid stream ID specified as stream command argument");
    for (line, error) in [
        ("SET k w IFNE w", syntax),
        ("BITOP DIFF d k k", syntax),
        (
            "HEXPIRE h 9 FIELDS 1 f NX",
            "The `numfields` parameter must match the number of arguments",
        ),
        ("HSCAN h 0 NOVALUES", syntax),
        ("ZSCAN z 0 NOSCORES", syntax),
        ("ZUNION 1 z AGGREGATE COUNT", syntax),
        ("ZUNIONSTORE d 1 z AGGREGATE COUNT", syntax),
        ("XADD x ACKED * f v", id),
        ("XTRIM x MAXLEN 0 DELREF", syntax),
        ("XREAD STREAMS x +", id),
        ("XREADGROUP GROUP g c CLAIM 0 STREAMS x >", syntax),
        ("XREADGROUP GROUP g c STREAMS x +", id),
    ] {
        let [old, new] = [2, 3].map(|format| {
            let mut keyspace = in_format(format);
            begin(&mut keyspace);
            let [_, reply] = ["XGROUP CREATE x g 0 MKSTREAM", line].map(|line| {
                let args = OwnedArgs::new(line.split(' '));
                let spec = command::lookup(args.as_args().at(0)).unwrap();
                keyspace.apply(0, spec, args.as_args()).unwrap()
            });
            reply
        });
        assert_eq!(old, Reply::err(error), "{line}");
        assert_ne!(new, old, "{line}");
    }
}
