//! Holds the words of a document's TEXT fields, so that a search tokenizes each field only once.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::limits::{INDEXED_TEXT_BYTES_MAX, INDEXED_WORDS_MAX};
use crate::work::{VISIT_STEPS, WORD_STEPS};
use crate::{Definition, Document, Error, Field, WorkBudget, text};

/// The size above which the cache of tokenized fields is cleared. A schema can declare one large
/// value under a thousand names.
const CACHED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The normalized words of one field, without stop words.
#[derive(Debug, Default)]
pub(crate) struct Words {
    /// The words, each preceded by a length byte. An empty word ends each value of the field.
    bytes: Vec<u8>,
    /// The number of words in `bytes`, including the empty words.
    pub(crate) count: usize,
    /// The number of words in the field, including stop words.
    pub(crate) length: usize,
    /// One of the field's values is the empty string.
    pub(crate) has_empty_value: bool,
}

impl Words {
    fn of(
        definition: &Definition,
        document: &dyn Document,
        field: &Field,
        work: &mut WorkBudget,
    ) -> Result<Self, Error> {
        let mut words = Self::default();
        let mut word = Vec::new();
        for value in document.values(field)? {
            let Some(string) = value.string(work)? else { continue };
            words.has_empty_value |= string.is_empty();
            words.bytes.reserve(string.len().min(INDEXED_TEXT_BYTES_MAX) + 2);
            for token in text::split(string) {
                work.charge(WORD_STEPS)?;
                text::normalize(token, &mut word);
                words.length += usize::from(!word.is_empty());
                if !word.is_empty() && !definition.stop_words.contains(&word) {
                    words.push(&word);
                }
            }
            words.push(b"");
        }
        Ok(words)
    }

    fn push(&mut self, word: &[u8]) {
        self.bytes.push(u8::try_from(word.len()).expect("words are truncated"));
        self.bytes.extend_from_slice(word);
        self.count += 1;
    }

    /// Returns the words in order. An empty word separates the values, so no phrase spans two.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        let mut rest = self.bytes.as_slice();
        std::iter::from_fn(move || {
            let length = *rest.split_off_first()?;
            rest.split_off(..usize::from(length))
        })
    }
}

/// The TEXT fields of one document, which are tokenized on first use.
pub(crate) struct TextFields<'a> {
    definition: &'a Definition,
    document: &'a dyn Document,
    /// The words of each field that has been tokenized, by the field's position.
    cache: BTreeMap<usize, Rc<Words>>,
    cached_bytes: usize,
}

impl<'a> TextFields<'a> {
    pub(crate) fn new(definition: &'a Definition, document: &'a dyn Document) -> Self {
        Self { definition, document, cache: BTreeMap::new(), cached_bytes: 0 }
    }

    pub(crate) fn words(
        &mut self,
        field: &Field,
        work: &mut WorkBudget,
    ) -> Result<Rc<Words>, Error> {
        work.charge(VISIT_STEPS)?;
        if let Some(words) = self.cache.get(&field.position) {
            return Ok(Rc::clone(words));
        }
        if self.cached_bytes > CACHED_BYTES_MAX {
            self.cache.clear();
            self.cached_bytes = 0;
        }
        let words = Rc::new(Words::of(self.definition, self.document, field, work)?);
        self.cached_bytes += words.bytes.len();
        self.cache.insert(field.position, Rc::clone(&words));
        Ok(words)
    }

    /// Returns the length of the document: the number of words in all fields that can be queried.
    pub(crate) fn length(&mut self, work: &mut WorkBudget) -> Result<usize, Error> {
        let mut length = 0;
        for field in self.definition.text_fields() {
            length += self.words(field, work)?.length;
        }
        Ok(length)
    }

    /// Returns whether the document's text has more than `bytes_max`, without tokenizing the text.
    pub(crate) fn exceeds(&self, bytes_max: usize, work: &mut WorkBudget) -> Result<bool, Error> {
        let mut bytes = 0;
        for field in self.definition.text_fields() {
            for value in self.document.values(field)? {
                work.charge(VISIT_STEPS)?;
                bytes += value.as_string().map_or(0, <[u8]>::len).max(1);
                if bytes > bytes_max {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the length of the document, or `None` if its text is too large for the postings.
    pub(crate) fn indexed_length(&mut self, work: &mut WorkBudget) -> Result<Option<usize>, Error> {
        if self.exceeds(INDEXED_TEXT_BYTES_MAX, work)? {
            return Ok(None);
        }
        let mut count = 0;
        for field in self.definition.text_fields() {
            count += self.words(field, work)?.iter().filter(|word| !word.is_empty()).count();
        }
        if count > INDEXED_WORDS_MAX { Ok(None) } else { self.length(work).map(Some) }
    }
}
