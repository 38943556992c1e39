//! How many elements a command of an entry goes through, told at a glance before it is applied: a
//! long one is applied where it holds up nobody. Reads are there in blocks: one that takes all of a
//! list and empties it begins with a long LRANGE.

use quorate_api::{Args, CommandId as Id, Spec};
use quorate_engine::EngineError;

use crate::budget::Budget;
use crate::keyspace::Keyspace;
use crate::number;
use crate::record::Record;
use crate::types::{bitmap, list, sorted_set, stream};

/// Commands that go through no more are short, whatever their keys hold: nobody need look.
const FEW: u64 = 1024;
/// A read that looks at more is long: it is tried out so far.
const TRIED: usize = 8 * 1024;

/// Bytes of a string that take as long to go through as an element of a collection.
const ELEMENT_BYTES: u64 = 8 * 1024;

/// The number that a command with `COUNT` or with a count behind its key ends with; 1 where there
/// is none.
fn last_number(args: Args<'_>) -> u64 {
    let number = number::parse(args.at(args.len() - 1));
    number.and_then(|number| u64::try_from(number).ok()).unwrap_or(1)
}

impl Keyspace {
    /// How many elements the collection at `key` has that are records of their own; 0 where only a
    /// device can tell.
    pub(crate) fn elements_in_records(&self, db: u8, key: &[u8]) -> u64 {
        self.record_in_memory(db, key).map_or(0, |record| record.elements_in_records())
    }

    /// Tries a read out: 0 if it is short, and enough for a long entry otherwise.
    fn tried_reach(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> u64 {
        let read = self.read_quietly(&Budget::of_one(TRIED), db, spec, args);
        if matches!(read, Err(EngineError::Cold)) { 2 * TRIED as u64 } else { 0 }
    }

    /// About how many elements a command goes through that is flagged as one that
    /// [walks](quorate_api::command::Flags::WALKS): those of all its keys, or as many as its
    /// arguments say. 0 where only a device can tell.
    ///
    /// # Panics
    /// For a read within an entry.
    #[must_use]
    pub fn reach(&self, db: u8, spec: &'static Spec, args: Args<'_>) -> u64 {
        let elements = |at: usize| self.elements_in_records(db, args.at(at));
        match spec.id {
            Id::Lpop
            | Id::Rpop
            | Id::Lmpop
            | Id::Blmpop
            | Id::Spop
            | Id::Zpopmin
            | Id::Zpopmax
            | Id::Zmpop
            | Id::Bzmpop => {
                let count = if args.len() > 2 { last_number(args) } else { 1 };
                if count <= FEW {
                    return count;
                }
                let largest = spec.key_positions(args).map(elements).max();
                largest.unwrap_or_default().min(count)
            }
            Id::Ltrim => list::trimmed(elements(1), args),
            Id::Zremrangebyrank | Id::Zremrangebyscore | Id::Zremrangebylex | Id::Zrangestore => {
                let key = args.at(if spec.id == Id::Zrangestore { 2 } else { 1 });
                let large = |record: &Record<'_>| record.elements_in_records() > FEW;
                let Some(record) = self.record_in_memory(db, key).filter(large) else { return 0 };
                sorted_set::reach(self.engine().resident(), &record, spec.id, args)
            }
            Id::Xadd | Id::Xreadgroup if stream::is_short(spec.id, args) => {
                u64::from(spec.id == Id::Xreadgroup)
            }
            Id::Xadd | Id::Xtrim | Id::Xreadgroup | Id::Xautoclaim | Id::Xgroup => {
                let reach = |at| {
                    let record = self.record_in_memory(db, args.at(at))?;
                    let is_large = record.elements_in_records() > FEW;
                    let stream = (args.at(at), &record);
                    is_large.then(|| stream::reach(self.engine().resident(), stream, spec.id, args))
                };
                spec.key_positions(args).filter_map(reach).sum()
            }
            Id::Bitop => {
                let record = |at: usize| self.record_in_memory(db, args.at(at));
                let strings = spec.key_positions(args).filter_map(record);
                strings.map(|string| string.payload().len() as u64).sum::<u64>() / ELEMENT_BYTES
            }
            Id::Bitfield => bitmap::reach(args) / ELEMENT_BYTES,
            Id::Keys | Id::Scan | Id::Hscan | Id::Sscan | Id::Zscan => {
                self.tried_reach(db, spec, args)
            }
            Id::Lrange
            | Id::Lpos
            | Id::Zrange
            | Id::Zrevrange
            | Id::Zrangebyscore
            | Id::Zrevrangebyscore
            | Id::Zrangebylex
            | Id::Zrevrangebylex
            | Id::Zrandmember
            | Id::Xrange
            | Id::Xrevrange
            | Id::Hrandfield
            | Id::Srandmember => {
                // Most ask for a few: to try that out costs little.
                let is_large = spec.key_positions(args).any(|at| elements(at) > FEW);
                if is_large { self.tried_reach(db, spec, args) } else { 0 }
            }
            _ => spec.key_positions(args).map(elements).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, command};

    use crate::testing::Play;

    /// Collections of 10,000 elements.
    fn large() -> Play {
        let mut play = Play::default();
        for first in (0..10_000).step_by(1000) {
            let numbers = || (first..first + 1000).map(|n| n.to_string());
            let all: Vec<_> = numbers().collect();
            play.run(&format!("RPUSH l {}", all.join(" ")));
            play.run(&format!("SADD s {}", all.join(" ")));
            let pairs: Vec<_> = numbers().map(|n| format!("{n} m{n}")).collect();
            play.run(&format!("ZADD z {}", pairs.join(" ")));
        }
        let number = |n: u64| format!("XADD x {n}-1 f v");
        (1..=10_000).for_each(|n| drop(play.run(&number(n))));
        play
    }

    fn reach(play: &Play, line: &str) -> u64 {
        let args = OwnedArgs::new(line.split(' '));
        let spec = command::lookup(args.as_args().at(0)).unwrap();
        play.keyspace.reach(0, spec, args.as_args())
    }

    #[test]
    fn a_read_tells_whether_it_will_go_through_many_elements() {
        let play = large();
        for (line, is_long) in [
            ("LRANGE l 0 -1", true),
            ("LRANGE l -100 -1", false),
            ("LPOS l none", true),
            ("LPOS l 5", false),
            ("LPOS l 5 RANK 2", true),
            ("ZRANGE z 0 -1 REV", true),
            ("ZRANGEBYSCORE z -inf +inf LIMIT 0 5", false),
            ("XRANGE x - +", true),
            ("XRANGE x - + COUNT 10", false),
            ("SRANDMEMBER s", false),
            ("SRANDMEMBER s -10000", true),
            ("KEYS none*", false),
        ] {
            assert_eq!(reach(&play, line) > 10_000, is_long, "{line}");
        }
    }

    #[test]
    fn a_write_tells_how_many_elements_it_will_go_through() {
        let mut play = large();
        play.run("SETBIT bits 81919999 1");
        play.run("XGROUP CREATE x all 0");
        play.run("XGROUP CREATE x some 9000-1");
        play.run("XREADGROUP GROUP all one COUNT 2000 STREAMS x >");
        for (line, elements) in [
            ("COPY l l2", 10_000),
            ("ZUNIONSTORE all 2 z s", 20_000),
            ("BITOP NOT to bits", 1250),
            ("BITFIELD bits SET u8 0 1 SET u8 8191992 1", 125),
            ("BITFIELD bits GET u8 0 GET u8 8191992", 0),
            ("LPOP l", 1),
            ("RPOP l 10", 10),
            ("LPOP l 5000", 5000),
            ("SPOP s 50000", 10_000),
            ("LMPOP 2 none l LEFT COUNT 6000", 6000),
            ("ZMPOP 2 none z MAX", 1),
            ("BLMPOP 0 1 l LEFT", 1),
            ("BZMPOP 0 1 z MIN COUNT 7000", 7000),
            ("ZPOPMIN z 7000", 7000),
            ("ZPOPMAX none 7000", 0),
            ("LTRIM l 0 99", 9900),
            ("LTRIM l 0 -1", 0),
            ("LTRIM l 5 -6", 10),
            ("LTRIM l 1 nonsense", 0),
            ("LTRIM l 20000 -1", 0),
            ("ZREMRANGEBYRANK z 100 -101", 9800),
            ("ZREMRANGEBYRANK z 0 4", 5),
            ("ZRANGESTORE to z 0 5999", 6000),
            ("ZRANGESTORE to z -inf +inf BYSCORE LIMIT 4000 20", 20),
            ("ZREMRANGEBYSCORE l -inf +inf", 0),
            ("XTRIM x MAXLEN 1000", 9000),
            ("XTRIM x MINID = 3001", 3000),
            ("XTRIM x MAXLEN ~ 1000 LIMIT 500", 500),
            ("XADD x NOMKSTREAM MAXLEN 4000 * f v", 6000),
            ("XADD x * maxlen 0", 0),
            ("XREADGROUP GROUP some one STREAMS x >", 1000),
            ("XREADGROUP GROUP all one COUNT 5000 STREAMS x none > >", 5000),
            ("XREADGROUP GROUP all one STREAMS x 0", 10_000),
            ("XREADGROUP GROUP none one STREAMS x >", 0),
            ("XAUTOCLAIM x all two 0 0", 1000),
            ("XAUTOCLAIM x all two 0 0 COUNT 700", 7000),
            ("XGROUP DELCONSUMER x all one", 2000),
            ("XGROUP DESTROY x all", 0),
        ] {
            assert_eq!(reach(&play, line), elements, "{line}");
        }
        // Of these it is known to the nearest fences.
        for (line, elements) in [
            ("ZREMRANGEBYSCORE z -inf +inf", 10_000),
            ("ZREMRANGEBYSCORE z 3000 8999", 6000),
            ("ZREMRANGEBYSCORE z 3000 (3010", 0),
            ("ZREMRANGEBYLEX z - +", 10_000),
            ("ZRANGESTORE to z +inf 5000 BYSCORE REV", 5000),
        ] {
            let told = reach(&play, line);
            assert!(told <= elements && told + 4096 > elements, "{line}: {told}");
        }
    }
}
