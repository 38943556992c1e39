//! Computes unions, intersections and differences of sorted sets for ZUNION, ZINTER, ZDIFF, their
//! STORE variants and ZINTERCARD.

use std::ops::ControlFlow;

use quorate_api::encoded::ReplyShape;
use quorate_api::{Args, CommandId as Id, Kind, Reply};
use quorate_engine::{EngineError, Reader};

use super::{change, score};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::wrong_type;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::record::Record;
use crate::types::candidates::Candidates;
use crate::types::candidates::subtracted::ExcludedSets;
use crate::types::dictionary::{CollectionView, Storage};
use crate::types::gathered::MemberBuffer;

/// From this cluster format on, AGGREGATE supports COUNT.
const COUNT_FORMAT: u64 = 3;

/// Which members the result has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// The members of any set.
    Union,
    /// The members that are in all sets.
    Inter,
    /// The members that are only in the first set.
    Diff,
}

/// How the scores of a member in several sets are combined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
    /// The sum, with each score counted as 1.
    Count,
}

impl Aggregate {
    fn of(self, one: f64, other: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => number_or_0(one + other),
            // Avoids `min` and `max`: with a weight of 0, an infinite score becomes NaN, which must
            // change nothing.
            Self::Min if other < one => other,
            Self::Max if other > one => other,
            Self::Min | Self::Max => one,
        }
    }
}

/// Turns NaN into 0. NaN comes from adding opposite infinities, or from 0 times an infinity.
fn number_or_0(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// The properties that follow from a command's name.
struct CommandTraits {
    operation: Operation,
    stores: bool,
    only_counts: bool,
}

impl CommandTraits {
    fn of(id: Id) -> Option<Self> {
        let operation = match id {
            Id::Zunion | Id::Zunionstore => Operation::Union,
            Id::Zinter | Id::Zinterstore | Id::Zintercard => Operation::Inter,
            Id::Zdiff | Id::Zdiffstore => Operation::Diff,
            _ => return None,
        };
        let stores = matches!(id, Id::Zunionstore | Id::Zinterstore | Id::Zdiffstore);
        Some(Self { operation, stores, only_counts: id == Id::Zintercard })
    }

    /// The argument with the number of keys.
    fn numkeys(&self) -> usize {
        if self.stores { 2 } else { 1 }
    }
}

/// The number of keys.
fn count_keys(args: Args<'_>, at: usize, name: &str) -> Result<usize, EarlyExit> {
    let count = number::parse_or_error(args.at(at))?;
    if count < 1 {
        let name = name.to_lowercase();
        let text = format!("at least 1 input key is needed for '{name}' command");
        return Err(Reply::err(text).into());
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    if count > args.len() - at - 1 {
        return Err(Reply::syntax().into());
    }
    Ok(count)
}

/// The options after the keys.
struct Options {
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: u64,
}

impl Options {
    fn parse(
        args: Args<'_>,
        command: &CommandTraits,
        keys: usize,
        knows_count: bool,
    ) -> Result<Self, EarlyExit> {
        let mut options = Self {
            weights: vec![1.0; keys],
            aggregate: Aggregate::default(),
            with_scores: false,
            limit: 0,
        };
        let has_weights = command.operation != Operation::Diff && !command.only_counts;
        let mut rest = args.iter_from(command.numkeys() + 1 + keys);
        while let Some(word) = rest.next() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if has_weights && is("WEIGHTS") && rest.len() >= keys {
                for (weight, text) in options.weights.iter_mut().zip(rest.by_ref().take(keys)) {
                    let wrong = || Reply::err("weight value is not a float");
                    *weight = score::parse(text).ok_or_else(wrong)?;
                }
            } else if has_weights && is("AGGREGATE") && rest.len() >= 1 {
                options.aggregate = match rest.next().unwrap_or_default().to_ascii_lowercase() {
                    word if word == b"sum" => Aggregate::Sum,
                    word if word == b"min" => Aggregate::Min,
                    word if word == b"max" => Aggregate::Max,
                    word if word == b"count" && knows_count => Aggregate::Count,
                    _ => return Err(Reply::syntax().into()),
                };
            } else if !command.stores && !command.only_counts && is("WITHSCORES") {
                options.with_scores = true;
            } else if command.only_counts && is("LIMIT") && rest.len() >= 1 {
                let limit = number::parse(rest.next().unwrap_or_default());
                let limit = limit.and_then(|limit| u64::try_from(limit).ok());
                options.limit = limit.ok_or_else(|| Reply::err("LIMIT can't be negative"))?;
            } else {
                return Err(Reply::syntax().into());
            }
        }
        Ok(options)
    }
}

/// One of the sets that are combined.
struct Source<'a> {
    all: CollectionView<'a>,
    weight: f64,
    /// Each score counts as 1.
    only_counts: bool,
}

/// A callback that receives members with their scores, until it fails or breaks.
type Visitor<'a> = &'a mut dyn FnMut(&[u8], f64) -> Result<ControlFlow<()>, EngineError>;

impl<'a> Source<'a> {
    fn new(
        reader: &'a dyn Reader,
        record: Option<&'a Record<'_>>,
        weight: f64,
        aggregate: Aggregate,
    ) -> Result<Self, EngineError> {
        let none = || Ok(CollectionView::new(reader, Storage::Packed { bytes: b"", count: 0 }));
        let all = record.map_or_else(none, |record| CollectionView::of(reader, record))?;
        Ok(Self { all, weight, only_counts: aggregate == Aggregate::Count })
    }

    /// An element's score. For a member of a set, which has no value, it is 1.
    fn score_in(&self, value: &[u8]) -> Result<f64, EngineError> {
        if value.is_empty() || self.only_counts { Ok(1.0) } else { score::decode(value) }
    }

    fn each(&self, take: Visitor<'_>) -> Result<(), EngineError> {
        let mut failed = None;
        self.all.visit(&mut |member, value| match self
            .score_in(value)
            .and_then(|score| take(member, score))
        {
            Ok(flow) => flow,
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        })?;
        failed.map_or(Ok(()), Err)
    }
}

fn union(
    sources: &[Source<'_>],
    aggregate: Aggregate,
    members: &mut MemberBuffer,
) -> Result<(), EngineError> {
    let join = |one, other| aggregate.of(one, other);
    for source in sources {
        source.each(&mut |member, score| {
            members.push(member, number_or_0(source.weight * score));
            Ok(ControlFlow::Continue(()))
        })?;
        members.end_set(join);
    }
    members.unite(join);
    Ok(())
}

fn inter(
    sources: &[Source<'_>],
    options: &Options,
    members: &mut MemberBuffer,
) -> Result<(), EngineError> {
    let Some((first, others)) = sources.split_first() else { return Ok(()) };
    let weighted = |value: &[u8]| Ok(number_or_0(first.weight * first.score_in(value)?));
    let keep_common = |batch: &mut Candidates| {
        others.iter().try_for_each(|other| {
            batch.intersect(&other.all, &mut |sum, value| {
                *sum = options.aggregate.of(*sum, other.weight * other.score_in(value)?);
                Ok(())
            })
        })
    };
    Candidates::select(&first.all, weighted, keep_common, &mut |member, sum| {
        members.push(member, sum);
        let is_enough = options.limit > 0 && members.len() as u64 >= options.limit;
        if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
}

fn diff(sources: &[Source<'_>], members: &mut MemberBuffer) -> Result<(), EngineError> {
    let Some((first, others)) = sources.split_first() else { return Ok(()) };
    let others =
        ExcludedSets::new(others.iter().map(|other| &other.all).collect(), first.all.len())?;
    let (score, filter) =
        (|value: &[u8]| first.score_in(value), |batch: &mut _| others.remove_from(batch));
    Candidates::select(&first.all, score, filter, &mut |member, score| {
        members.push(member, score);
        ControlFlow::Continue(())
    })
}

/// Adds the members of the result to `members`, in any order.
fn combine(
    reader: &dyn Reader,
    records: &[Option<Record<'_>>],
    operation: Operation,
    options: &Options,
    mut members: MemberBuffer,
) -> Result<MemberBuffer, EarlyExit> {
    let sources = records.iter().zip(&options.weights);
    let mut sources = sources
        .map(|(record, weight)| Source::new(reader, record.as_ref(), *weight, options.aggregate))
        .collect::<Result<Vec<_>, _>>()?;
    if operation != Operation::Diff {
        // The smallest set first, as in Redis, because sums of doubles depend on the order.
        sources.sort_by_key(|source| source.all.len());
    }
    match operation {
        Operation::Union => union(&sources, options.aggregate, &mut members)?,
        Operation::Inter => inter(&sources, options, &mut members)?,
        Operation::Diff => diff(&sources, &mut members)?,
    }
    members.whole()
}

/// The records of the keys. Sets count as sorted sets in which all scores are 1.
fn records<'r>(
    keys: impl Iterator<Item = impl AsRef<[u8]>>,
    mut find: impl FnMut(&[u8]) -> Result<Option<Record<'r>>, EngineError>,
) -> Result<Vec<Option<Record<'r>>>, EarlyExit> {
    keys.map(|key| match find(key.as_ref())? {
        Some(record) if !matches!(record.kind(), Kind::Zset | Kind::Set) => Err(wrong_type()),
        found => Ok(found),
    })
    .collect()
}

/// ZUNION, ZINTER numkeys key [key ...] [WEIGHTS weight [weight ...]]
/// [AGGREGATE <SUM | MIN | MAX | COUNT>] [WITHSCORES], ZDIFF numkeys key [key ...] [WITHSCORES],
/// ZINTERCARD numkeys key [key ...] [LIMIT limit].
pub(super) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    let command = CommandTraits::of(id).filter(|command| !command.stores)?;
    let answer = || {
        let at = command.numkeys();
        let keys = count_keys(args, at, on.name)?;
        let records = records(args.iter_from(at + 1).take(keys), |key| on.find(key))?;
        let options = Options::parse(args, &command, keys, on.may_answer_as_in(COUNT_FORMAT)?)?;
        let mut members = combine(on.reader, &records, command.operation, &options, on.gather())?;
        if command.only_counts {
            return Ok(change::length(members.len()));
        }
        members.sort_by_score();
        let mut list =
            on.list_reply(if options.with_scores { ReplyShape::Scored } else { ReplyShape::Array });
        for (name, score) in members.iter() {
            list.push(name);
            if options.with_scores {
                list.push_score(score);
            }
        }
        Ok(list.finish())
    };
    Some(answer())
}

/// ZUNIONSTORE, ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]]
/// [AGGREGATE <SUM | MIN | MAX | COUNT>], ZDIFFSTORE destination numkeys key [key ...].
pub(super) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    let command = CommandTraits::of(id).filter(|command| command.stores)?;
    let mut answer = || {
        let at = command.numkeys();
        let keys = count_keys(args, at, on.name)?;
        let records = records(args.iter_from(at + 1).take(keys), |key| {
            let place = on.place(key);
            on.find(&place)
        })?;
        let options = Options::parse(args, &command, keys, on.store.format() >= COUNT_FORMAT)?;
        let members =
            combine(on.store.engine(), &records, command.operation, &options, on.gather())?;
        change::store(on, id, args.at(1), members)
    };
    Some(answer())
}
