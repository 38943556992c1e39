//! Implements XNACK, with which a consumer releases pending entries so that other consumers can
//! claim them immediately.
//!
//! Every pending entry must have a consumer, even in a DUMP payload. Released entries are therefore
//! assigned to the consumer with the empty name, with a delivery time of 0.

use quorate_api::{Args, Reply};

use super::change::count;
use super::deliver::{group_of, no_key_or_group};
use super::editing::StreamEditor;
use super::group::PendingEntry;
use super::id::{DefaultSeq, StreamId};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit};

/// The name of the consumer that owns released entries.
pub(super) const NOBODY: &[u8] = b"";

const DELIVERIES_MAX: u64 = i64::MAX.unsigned_abs();

/// How XNACK changes an entry's delivery count.
#[derive(Clone, Copy)]
enum NackMode {
    /// SILENT: the last delivery does not count.
    OneLess,
    /// FAIL: the delivery count is unchanged.
    Same,
    /// Set the count: to the argument of RETRYCOUNT, or to the maximum for FATAL.
    These(u64),
}

struct XnackArgs {
    deliveries: NackMode,
    ids: Vec<StreamId>,
    /// Entries that are not pending become pending.
    force: bool,
}

impl XnackArgs {
    fn parse(args: Args<'_>) -> Result<Self, EarlyExit> {
        let wrong = |text: &str| EarlyExit::from(Reply::err(text.to_owned()));
        let deliveries = match args.at(3).to_ascii_uppercase().as_slice() {
            b"SILENT" => NackMode::OneLess,
            b"FAIL" => NackMode::Same,
            b"FATAL" => NackMode::These(DELIVERIES_MAX),
            _ => return Err(wrong("mode must be SILENT, FAIL, or FATAL")),
        };
        let mut request = Self { deliveries, ids: Vec::new(), force: false };
        let (mut ids, mut rest) = (Vec::new(), args.iter_from(4));
        while let Some(word) = rest.next() {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if is("FORCE") {
                request.force = true;
            } else if is("RETRYCOUNT") && rest.len() > 0 {
                let count = u64::try_from(number::parse_or_error(rest.next().unwrap_or_default())?);
                let count = count.map_err(|_| wrong("Invalid RETRYCOUNT value, must be >= 0"))?;
                request.deliveries = NackMode::These(count);
            } else if is("IDS") && rest.len() > 0 {
                let count = number::parse(rest.next().unwrap_or_default());
                let Some(count @ 1..) = count.and_then(|count| usize::try_from(count).ok()) else {
                    return Err(wrong("numids must be a positive integer"));
                };
                if count > rest.len() {
                    return Err(wrong("number of IDs doesn't match numids"));
                }
                ids = rest.by_ref().take(count).collect();
            } else {
                let word = String::from_utf8_lossy(word);
                return Err(wrong(&format!("Unrecognized XNACK option '{word}'")));
            }
        }
        if ids.is_empty() {
            return Err(wrong("syntax error, expected IDS keyword"));
        }
        let ids = ids.into_iter().map(|id| StreamId::parse_strict(id, DefaultSeq::First));
        request.ids = ids.collect::<Result<_, _>>()?;
        Ok(request)
    }
}

/// XNACK key group SILENT | FAIL | FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE].
pub(super) fn xnack(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let stream = StreamEditor::open(on, args.at(1))?;
    let Some(mut sharing) = group_of(on, &stream, args.at(2))? else {
        return Err(no_key_or_group(args.at(1), args.at(2), ""));
    };
    let request = XnackArgs::parse(args)?;
    let (mut nobody, mut released) = (None, 0);
    for id in request.ids {
        let old = sharing.pending(on, id)?;
        if old.is_none() && !(request.force && stream.view(on).has(id)?) {
            continue;
        }
        // Cap the count: unlike in Redis, a delivery after FATAL raises it past the maximum.
        let before = old.map_or(0, |old| old.count.min(DELIVERIES_MAX));
        let count = match request.deliveries {
            NackMode::OneLess => before.saturating_sub(1),
            NackMode::Same => before,
            NackMode::These(count) => count,
        };
        let consumer = nobody.map_or_else(|| sharing.see_quietly(on, NOBODY), Ok)?;
        nobody = Some(consumer);
        sharing.give(on, id, old, PendingEntry { consumer, delivered_ms: 0, count })?;
        released += 1;
    }
    if released > 0 {
        sharing.close(on)?;
    }
    Ok(count(released))
}
