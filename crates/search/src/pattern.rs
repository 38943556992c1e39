//! Finds the occurrences of a word, an affix or a phrase among the words of a field.

use crate::query::{Affix, TextPattern};
use crate::text::{self, STEMMED_BYTES_MIN};
use crate::words::Words;
use crate::work::STEM_STEPS;
use crate::{Error, Field, FieldKind, WorkBudget};

/// The minimum length of a prefix, suffix or infix. A shorter one matches nothing, as with the
/// default MINPREFIX of Redis.
pub(crate) const AFFIX_BYTES_MIN: usize = 2;
/// Comparisons process this many bytes in one step of work.
const STEP_BYTES: usize = 16;

/// How often a pattern occurs in a field.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MatchCount {
    /// The number of occurrences that match the query's spelling exactly.
    pub(crate) exact: usize,
    /// The number of other words that share the stem of the query's word.
    pub(crate) inflected: usize,
}

impl MatchCount {
    pub(crate) fn any(self) -> bool {
        self.exact + self.inflected > 0
    }
}

pub(crate) fn occurrences(
    pattern: &TextPattern,
    field: &Field,
    words: &Words,
    work: &mut WorkBudget,
) -> Result<MatchCount, Error> {
    let is_stemmed = !matches!(field.kind, FieldKind::Text { no_stem: true, .. });
    let mut found = MatchCount::default();
    work.charge(words.count)?;
    match pattern {
        TextPattern::Empty => found.exact = usize::from(field.index_empty && words.has_empty_value),
        TextPattern::Word { word: wanted, stem } => {
            for word in words.iter() {
                if word == wanted {
                    found.exact += 1;
                } else if let Some(stem) = stem
                    && !word.is_empty()
                    && !stem.is_empty()
                    && (word == stem || (is_stemmed && has_stem(word, stem, work)?))
                {
                    found.inflected += 1;
                }
            }
        }
        TextPattern::Affix(affix, part) => {
            // In Redis, suffixes and infixes also match the word's stem.
            let tests_stem = is_stemmed && *affix != Affix::Prefix;
            let required = text::unstemmed_start(part);
            for word in words.iter() {
                if has_affix(word, *affix, part, work)? {
                    found.exact += 1;
                } else if tests_stem
                    && (required.len() < AFFIX_BYTES_MIN
                        || has_affix(word, Affix::Infix, required, work)?)
                    && let Some(stem) = stem_of(word, work)?
                {
                    found.inflected += usize::from(has_affix(&stem, *affix, part, work)?);
                }
            }
        }
        TextPattern::Phrase(phrase) => found.exact = count_phrase(phrase, words, work)?,
    }
    Ok(found)
}

fn count_phrase(phrase: &[Vec<u8>], words: &Words, work: &mut WorkBudget) -> Result<usize, Error> {
    let Some((first, others)) = phrase.split_first() else { return Ok(0) };
    let mut count = 0;
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == first {
            let pairs = words.clone().zip(others);
            let matched = pairs.take_while(|(word, wanted)| word == wanted).count();
            work.charge(matched * 2)?;
            count += usize::from(matched == others.len());
        }
    }
    Ok(count)
}

/// Returns the stem under which Redis indexes a document's word, if any.
pub(crate) fn stem_of(word: &[u8], work: &mut WorkBudget) -> Result<Option<Vec<u8>>, Error> {
    if word.len() < STEMMED_BYTES_MIN {
        return Ok(None);
    }
    work.charge(STEM_STEPS)?;
    Ok(Some(text::stem(word)))
}

pub(crate) fn has_stem(word: &[u8], stem: &[u8], work: &mut WorkBudget) -> Result<bool, Error> {
    Ok(text::may_have_stem(word, stem) && stem_of(word, work)?.as_deref() == Some(stem))
}

pub(crate) fn has_affix(
    string: &[u8],
    affix: Affix,
    part: &[u8],
    work: &mut WorkBudget,
) -> Result<bool, Error> {
    work.charge(1)?;
    if part.len() < AFFIX_BYTES_MIN || part.len() > string.len() {
        return Ok(false);
    }
    let comparisons = if affix == Affix::Infix { string.len() - part.len() + 1 } else { 1 };
    work.charge(comparisons.saturating_mul(part.len().div_ceil(STEP_BYTES)))?;
    Ok(match affix {
        Affix::Prefix => string.starts_with(part),
        Affix::Suffix => string.ends_with(part),
        Affix::Infix => string.windows(part.len()).any(|window| window == part),
    })
}
