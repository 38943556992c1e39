//! Records the responses and events that clients of versioned keys receive, and checks that they
//! are consistent with a single history.
//!
//! | property | guarantee |
//! | --- | --- |
//! | `revisions` | A linearizable response never has a lower revision than one that any client saw earlier. |
//! | `watch` | A watcher receives each change once, in order, and receives all changes of a revision together. |
//! | `progress` | No event arrives after a progress notification that covers its revision, and progress never decreases. |
//! | `previous value` | An event contains the previous value of its key. |
//! | `list` | The pages of a list show the state at the list's revision, with exact counts. |
//! | `lease` | A lease lasts for at least its TTL, measured in true time from when its last renewal was sent. |
//! | `lock` | A lock has one holder at a time, and later holders have higher fencing tokens. |
//! | `fence` | A write that requires a lock never takes effect after the loss of the lock, or after a later holder's write. |

mod truth;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_api::versioned::{Event, KeyRange, KeyValue};

use self::truth::TrueHistory;
use super::violation::Violation;
use crate::world::SimTime;

/// The maximum number of violations reported per property. Further ones have the same cause.
const TOLD_MAX: usize = 2;

/// A watch response, which claims to contain all changes to a key range in a range of revisions.
#[derive(Clone, Debug)]
pub struct WatchBatch {
    /// The watched key range.
    pub range: KeyRange,
    /// The revisions that the response covers.
    pub revisions: RangeInclusive<i64>,
    /// The events. Empty for a progress notification.
    pub events: Vec<Event>,
    /// Whether the watcher requested previous values.
    pub prev_kv: bool,
}

/// All pages of a list.
#[derive(Clone, Debug)]
pub struct PagedList {
    /// The listed key range.
    pub range: KeyRange,
    /// The revision of the first page, at which all later pages were also read.
    pub revision: i64,
    /// For each page, the reported count of keys remaining in the range, and the returned keys.
    pub pages: Vec<(i64, Vec<KeyValue>)>,
}

/// The clients' observations of one lease, in true simulated time.
#[derive(Clone, Copy, Debug, Default)]
pub struct ObservedLease {
    /// The time at which the last acknowledged grant or renewal was sent, plus the TTL.
    pub promised_until: Option<SimTime>,
    /// When a client first observed that the lease had ended.
    pub gone_at: Option<SimTime>,
    /// Whether the holder has tried to revoke the lease.
    pub is_revoked: bool,
}

/// A period in which one client held the lock.
#[derive(Clone, Copy, Debug)]
pub struct LockPeriod {
    /// The fencing token.
    pub token: i64,
    /// The holder's lease. The period ends at the lease's `promised_until` at the latest.
    pub lease: i64,
    /// When the client learned that it held the lock.
    pub from: SimTime,
    /// When the client began to release the lock, if it did.
    pub until: Option<SimTime>,
}

/// Everything that the clients of versioned keys have observed.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The highest revision that any client has seen.
    pub highest: i64,
    /// The events of each acknowledged write, made from its request and its response.
    pub writes: Vec<Vec<Event>>,
    /// The responses that watchers received.
    pub deliveries: Vec<WatchBatch>,
    /// The lists that were read to their ends.
    pub lists: Vec<PagedList>,
    /// The leases, by their ids.
    pub leases: BTreeMap<i64, ObservedLease>,
    /// The periods in which the lock was held, sorted by start time.
    pub holds: Vec<LockPeriod>,
    /// The violations that the clients detected during the run.
    pub violations: Vec<Violation>,
}

/// Whether the drift of every clock stayed within the allowed limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriftBound {
    /// All clocks stayed within the limit.
    Bounded,
    /// Some clocks may have run too fast, so leases may expire early.
    Unbounded,
}

/// Checks the recorded watch responses and lists, and also leases and locks if drift was bounded.
pub fn check(record: &Observations, clocks: DriftBound) -> Vec<Violation> {
    let (true_history, mut all) = TrueHistory::of(record);
    all.extend(record.violations.iter().cloned());
    all.extend(record.deliveries.iter().filter_map(|it| delivery(&true_history, it)));
    all.extend(record.lists.iter().filter_map(|it| list(&true_history, it)));
    if clocks == DriftBound::Bounded {
        all.extend(record.leases.iter().filter_map(|(id, it)| lease(*id, it)));
        all.extend(lock(record));
    }
    let mut counts = BTreeMap::<_, usize>::new();
    all.retain(|violation| {
        let count = counts.entry(violation.property).or_default();
        *count += 1;
        *count <= TOLD_MAX
    });
    all
}

fn delivery(true_history: &TrueHistory<'_>, delivery: &WatchBatch) -> Option<Violation> {
    let WatchBatch { range, revisions, events, prev_kv } = delivery;
    let within =
        true_history.events(revisions.clone()).filter(|event| range.contains(&event.kv.key));
    let wanted: Vec<_> = within.map(|event| (event.kind, &event.kv)).collect();
    let mut got: Vec<_> = events.iter().map(|event| (event.kind, &event.kv)).collect();
    let is_in_order = got.is_sorted_by_key(|(_, kv)| kv.mod_revision);
    // Within a revision the order is that of the transaction, which may not be known.
    got.sort_by_key(|(_, kv)| (kv.mod_revision, &kv.key));
    // Every revision after the first must contain at least one change.
    let has_hole = *range == KeyRange::all()
        && revisions.clone().any(|revision| revision > 1 && true_history.is_empty(revision));
    if got != wanted || !is_in_order || has_hole {
        let property = if events.is_empty() { "progress" } else { "watch" };
        let evidence =
            format!("{range:?} in {revisions:?}: told {events:?}, but it was {wanted:?}");
        return Some(Violation::new(property, evidence));
    }
    events.iter().find_map(|event| {
        let before =
            true_history.value_at(&event.kv.key, event.kv.mod_revision - 1)?.filter(|_| *prev_kv);
        (event.prev_kv.as_ref() != before)
            .then(|| Violation::new("previous value", format!("{event:?}, but it was {before:?}")))
    })
}

fn list(
    true_history: &TrueHistory<'_>,
    PagedList { range, revision, pages }: &PagedList,
) -> Option<Violation> {
    let wrong = |why| Some(Violation::new("list", format!("{range:?} at {revision}: {why}")));
    let listed: Vec<&KeyValue> = pages.iter().flat_map(|(_, page)| page).collect();
    let mut left = listed.len();
    for (count, page) in pages {
        if usize::try_from(*count) != Ok(left) {
            return wrong(format!("a page counts {count} keys, but {left} were listed"));
        }
        left -= page.len();
    }
    if !listed.is_sorted_by(|a, b| a.key < b.key) {
        return wrong(format!("the keys are not in order: {listed:?}"));
    }
    let keys = true_history.keys().filter(|key| range.contains(key));
    keys.chain(listed.iter().map(|kv| &kv.key)).find_map(|key| {
        let (got, wanted) =
            (listed.iter().find(|kv| kv.key == key), true_history.value_at(key, *revision)?);
        if got.copied() == wanted { None } else { wrong(format!("{got:?}, but it was {wanted:?}")) }
    })
}

fn lease(id: i64, lease: &ObservedLease) -> Option<Violation> {
    let (until, gone_at) = (lease.promised_until?, lease.gone_at?);
    let evidence = format!("lease {id} was promised until {until}, and was gone at {gone_at}");
    (gone_at < until && !lease.is_revoked).then(|| Violation::new("lease", evidence))
}

fn lock(record: &Observations) -> Option<Violation> {
    let mut holds = record.holds.iter().filter_map(|hold| {
        let promised = record.leases.get(&hold.lease)?.promised_until?;
        let until = hold.until.map_or(promised, |until| until.min(promised));
        // A client that gets the reply after its lease may have expired does not hold the lock.
        (hold.from < until).then_some((hold, until))
    });
    let mut last = holds.next()?;
    for next in holds {
        if next.0.from < last.1 || next.0.token <= last.0.token {
            return Some(Violation::new("lock", format!("{last:?} and then {next:?}")));
        }
        last = next;
    }
    None
}
