//! Parses the arguments of XREAD and XREADGROUP.

use std::time::Duration;

use quorate_api::{Args, Reply};

use crate::context::number;
use crate::context::patience::BlockTimeout;
use crate::context::stop::EarlyExit;

#[derive(Clone, Copy, Debug)]
pub(super) struct XreadArgs<'a> {
    args: Args<'a>,
    /// The group and the consumer.
    pub(super) group: Option<(&'a [u8], &'a [u8])>,
    /// The maximum number of entries to return from each stream.
    pub(super) count: usize,
    /// Delivered entries count as acknowledged.
    pub(super) no_ack: bool,
    /// Pending entries that have been idle for this many milliseconds are delivered before new
    /// ones.
    pub(super) claim_ms: Option<u64>,
    /// How long to wait if there are no entries.
    pub(super) patience: Option<BlockTimeout>,
    /// The argument with the first key, and the number of keys; the same number of IDs follows.
    keys: (usize, usize),
}

impl<'a> XreadArgs<'a> {
    /// Parses the arguments of `XREAD`, or of `XREADGROUP`.
    pub(super) fn parse(
        args: Args<'a>,
        name: &str,
        of_group: bool,
        knows_claim: bool,
    ) -> Result<Self, EarlyExit> {
        let mut request = Self {
            args,
            group: None,
            count: usize::MAX,
            no_ack: false,
            claim_ms: None,
            patience: None,
            keys: (0, 0),
        };
        let mut at = 1;
        loop {
            let (word, left) = (args.at(at), args.len().saturating_sub(at + 1));
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            let only_group = |option: &str| {
                if of_group {
                    return Ok(());
                }
                let text = format!(
                    "The {option} option is only supported by XREADGROUP. You called XREAD instead."
                );
                Err(EarlyExit::from(Reply::err(text)))
            };
            if is("BLOCK") && left > 0 {
                request.patience = Some(patience(args.at(at + 1))?);
                at += 2;
            } else if is("COUNT") && left > 0 {
                let count = number::parse_or_error(args.at(at + 1))?;
                // As in Redis, 0 and negative numbers mean no limit.
                request.count = match usize::try_from(count) {
                    Ok(count @ 1..) => count,
                    _ => usize::MAX,
                };
                at += 2;
            } else if is("STREAMS") && left > 0 {
                if !left.is_multiple_of(2) {
                    let (name, id) = (name.to_lowercase(), if of_group { '>' } else { '$' });
                    let text = format!(
                        "Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' \
                         must be specified."
                    );
                    return Err(Reply::err(text).into());
                }
                request.keys = (at + 1, left / 2);
                break;
            } else if is("GROUP") && left >= 2 {
                only_group("GROUP")?;
                request.group = Some((args.at(at + 1), args.at(at + 2)));
                at += 3;
            } else if is("CLAIM") && left > 0 && knows_claim {
                only_group("CLAIM")?;
                request.claim_ms = Some(idle_time(args.at(at + 1))?);
                at += 2;
            } else if is("NOACK") {
                only_group("NOACK")?;
                request.no_ack = true;
                at += 1;
            } else {
                return Err(Reply::syntax().into());
            }
        }
        if of_group && request.group.is_none() {
            return Err(Reply::err("Missing GROUP option for XREADGROUP").into());
        }
        Ok(request)
    }

    /// The same request for another number of entries.
    pub(super) fn with_count(self, count: usize) -> Self {
        Self { count, ..self }
    }

    /// The keys, each with its ID.
    pub(super) fn keys(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let (first, count) = self.keys;
        (first..first + count).map(move |at| (self.args.at(at), self.args.at(at + count)))
    }
}

/// Parses a number of milliseconds; 0 means no limit.
fn patience(text: &[u8]) -> Result<BlockTimeout, EarlyExit> {
    let wrong = |what: &str| EarlyExit::from(Reply::err(format!("timeout is {what}")));
    let timeout = number::parse(text).ok_or_else(|| wrong("not an integer or out of range"))?;
    match u64::try_from(timeout) {
        Ok(0) => Ok(BlockTimeout::Forever),
        Ok(timeout) => Ok(BlockTimeout::For(Duration::from_millis(timeout))),
        Err(_) => Err(wrong("negative")),
    }
}

fn idle_time(text: &[u8]) -> Result<u64, EarlyExit> {
    let wrong = |what: &str| EarlyExit::from(Reply::err(format!("min-idle-time {what}")));
    let idle_ms = number::parse(text).ok_or_else(|| wrong("is not an integer or out of range"))?;
    u64::try_from(idle_ms).map_err(|_| wrong("must be a positive integer"))
}
