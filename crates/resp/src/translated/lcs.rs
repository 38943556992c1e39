//! Implements LCS, which computes the longest common subsequence of two strings.

use bytes::Bytes;
use quorate_api::{Args, CommandId, OwnedArgs, Reply, command};

use super::{LcsBudget, ReplyConversion, RewrittenCommand};
use crate::decode::integer;
use crate::words::is;

/// The maximum product of the two strings' lengths, summed over all LCS commands in a transaction.
/// Other large replies must wait while LCS runs on the worker thread.
pub(super) const CELLS_MAX: usize = 1 << 24;
// This bound ensures that the length of a common subsequence fits into a `u16`.
const _: () = assert!(CELLS_MAX < 1 << 32);

/// The options of LCS.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LcsOptions {
    length_only: bool,
    with_matches: bool,
    match_length_min: usize,
    with_match_lengths: bool,
}

pub(super) fn translate(args: Args<'_>) -> Result<RewrittenCommand, Reply> {
    let mut lcs = LcsOptions::default();
    let mut words = args.iter_from(3);
    while let Some(word) = words.next() {
        if is(word, "LEN") {
            lcs.length_only = true;
        } else if is(word, "IDX") {
            lcs.with_matches = true;
        } else if is(word, "WITHMATCHLEN") {
            lcs.with_match_lengths = true;
        } else if is(word, "MINMATCHLEN") {
            let least = integer(words.next().ok_or_else(Reply::syntax)?);
            let least = least.ok_or_else(Reply::not_an_integer)?;
            lcs.match_length_min = usize::try_from(least).unwrap_or_default();
        } else {
            return Err(Reply::syntax());
        }
    }
    if lcs.length_only && lcs.with_matches {
        return Err(Reply::err("If you want both the length and indexes, please just use IDX."));
    }
    let spec = command::spec(CommandId::Mget);
    let args = OwnedArgs::new([spec.name.as_bytes(), args.at(1), args.at(2)]);
    Ok(RewrittenCommand { spec, args, finish: ReplyConversion::Lcs(lcs) })
}

/// A run of `length` bytes that occurs at offset `a` in one value and at offset `b` in the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Match {
    a: usize,
    b: usize,
    length: usize,
}

/// The lengths of the longest common subsequences of all prefixes of `a` and `b`.
struct LcsTable<'a> {
    a: &'a [u8],
    b: &'a [u8],
    cells: Vec<u16>,
}

impl<'a> LcsTable<'a> {
    fn new(a: &'a [u8], b: &'a [u8]) -> Self {
        let width = b.len() + 1;
        let mut cells = vec![0; (a.len() + 1) * width];
        let mut rows = cells.chunks_exact_mut(width);
        let mut above: &[u16] = rows.next().unwrap_or_default();
        for (of_a, row) in a.iter().zip(rows) {
            let mut left = 0;
            let neighbours = above.iter().zip(above.iter().skip(1));
            for ((of_b, cell), (before, up)) in b.iter().zip(row.iter_mut().skip(1)).zip(neighbours)
            {
                left = if of_a == of_b { before + 1 } else { left.max(*up) };
                *cell = left;
            }
            above = row;
        }
        Self { a, b, cells }
    }

    fn length(&self, a: usize, b: usize) -> u16 {
        self.cells.get(a * (self.b.len() + 1) + b).copied().unwrap_or_default()
    }

    /// Returns the matches of the same longest common subsequence that Redis finds, the last first.
    fn matches(&self) -> Vec<Match> {
        let mut matches = Vec::new();
        let (mut a, mut b) = (self.a.len(), self.b.len());
        let mut length = 0;
        while a > 0 && b > 0 {
            if self.a.get(a - 1) == self.b.get(b - 1) {
                (a, b, length) = (a - 1, b - 1, length + 1);
                continue;
            }
            if length > 0 {
                matches.push(Match { a, b, length });
                length = 0;
            }
            if self.length(a - 1, b) > self.length(a, b - 1) {
                a -= 1;
            } else {
                b -= 1;
            }
        }
        if length > 0 {
            matches.push(Match { a, b, length });
        }
        matches
    }
}

fn number(number: usize) -> Reply {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

impl LcsOptions {
    /// Computes the reply to LCS from the node's reply to MGET.
    pub(super) fn reply(self, values: &Reply, budget: &mut LcsBudget) -> Reply {
        // A key that does not exist is an empty value.
        let value = |reply: &Reply| match reply {
            Reply::Bulk(value) => value.clone(),
            _ => Bytes::new(),
        };
        let (a, b) = match values {
            Reply::Array(values) => match values.as_slice() {
                [a, b] => (value(a), value(b)),
                _ => return Reply::err("the node returned an unexpected response to LCS"),
            },
            _ => return Reply::err("the node returned an unexpected response to LCS"),
        };
        let Some(left) = budget.cells.checked_sub(a.len().saturating_mul(b.len())) else {
            return Reply::err(format!(
                "the values are too long for LCS: the product of their lengths must not exceed \
                 {CELLS_MAX}"
            ));
        };
        budget.cells = left;
        let table = LcsTable::new(&a, &b);
        let length = usize::from(table.length(a.len(), b.len()));
        if self.length_only {
            return number(length);
        }
        let matches = table.matches();
        if self.with_matches {
            let wanted = matches.iter().filter(|found| found.length >= self.match_length_min);
            return Reply::Map(vec![
                (Reply::bulk(b"matches"), Reply::Array(wanted.map(|it| self.shown(*it)).collect())),
                (Reply::bulk(b"len"), number(length)),
            ]);
        }
        let parts = matches.iter().rev().filter_map(|it| a.get(it.a..it.a + it.length));
        Reply::Bulk(Bytes::from(parts.collect::<Vec<_>>().concat()))
    }

    /// Formats a match as its first and last position in each value, and its length for
    /// WITHMATCHLEN.
    fn shown(self, Match { a, b, length }: Match) -> Reply {
        let range = |start| Reply::Array(vec![number(start), number(start + length - 1)]);
        let mut parts = vec![range(a), range(b)];
        if self.with_match_lengths {
            parts.push(number(length));
        }
        Reply::Array(parts)
    }
}
