//! Parses the clauses that search TEXT fields: words, affixes and phrases.

use std::sync::Arc;

use super::parser::{ParsedClause, Parser, combine};
use super::scanner::{Scanner, unescape};
use super::{Affix, Clause, Dialect, TextPattern};
use crate::folding::fold_word;
use crate::{Error, Field, text};

impl<'a> Parser<'a, '_> {
    /// Parses the operand of a text field modifier, which searches only `fields`.
    pub(super) fn scoped(&mut self, fields: Vec<&'a Field>) -> ParsedClause<'a> {
        self.scope = Some(fields.into());
        self.scanner.skips_apostrophes = self.dialect == Dialect::One;
        if self.dialect == Dialect::One && is_union_of_words(self.scanner) {
            let union = self.union()?;
            self.scope = None;
            self.scanner.skips_apostrophes = false;
            return Ok(union);
        }
        // In dialect 1, the modifier covers consecutive words up to the first stop word.
        let covers_words = self.dialect == Dialect::One && self.at_word();
        let mut operands = Vec::new();
        while let Some(operand) = self.operand()? {
            operands.push(operand);
            if !covers_words || !self.at_word() {
                break;
            }
        }
        let ends_scope = self.scanner.at_group_end() || self.scanner.peek() == Some(b'@');
        // The remaining words and prefixes, or a final negated word, search all text fields.
        let mut ahead = self.scanner;
        let continues_words =
            covers_words && (ahead.term().is_ok() || is_negated_word(self.scanner));
        if !ends_scope && !continues_words {
            self.require_dialect_2("a text field modifier that is followed by another clause")?;
            self.refuse_ambiguous_operand()?;
        }
        self.scope = None;
        self.scanner.skips_apostrophes &= continues_words;
        Ok(combine(operands, Clause::And))
    }

    /// Returns whether the next token is a literal word that is not a prefix pattern.
    pub(super) fn at_word(&mut self) -> bool {
        self.scanner.peek();
        let mut ahead = self.scanner;
        ahead.term().is_ok() && !ahead.accept_adjacent("*")
    }

    /// Parses a word. An apostrophe splits a word in a document, so `l'été` requires both of its
    /// parts. The possessive `'s` is omitted, so that `men's` also finds `men`.
    pub(super) fn word(&mut self) -> ParsedClause<'a> {
        let mut parts = Vec::from_iter(self.part_of_word()?);
        while self.scanner.accept_inner_apostrophe() {
            self.count_item()?;
            if self.scanner.accept_keyword("s") {
                self.scanner.accept_adjacent("*");
            } else {
                parts.extend(self.part_of_word()?);
            }
        }
        // A search-as-you-type query can end at the apostrophe.
        self.scanner.accept_adjacent("'*");
        Ok(combine(parts, Clause::And))
    }

    /// Parses a term. Typographic punctuation splits the term as it splits the words of a document.
    fn part_of_word(&mut self) -> ParsedClause<'a> {
        let is_literal = self.at_word();
        let (affix, term) = self.pattern()?;
        if term.is_empty() && affix.is_none() {
            return self.text_clause(TextPattern::Empty);
        }
        let term = fold_word(&term);
        let term = term.strip_suffix("’s".as_bytes()).filter(|it| !it.is_empty()).unwrap_or(&term);
        let words = Vec::from_iter(text::split_at_typography(term));
        if words.is_empty() && (affix.is_some() || !is_literal) {
            return Ok(Some(Clause::Or(Vec::new())));
        }
        let mut clauses = Vec::new();
        for (position, word) in words.iter().enumerate() {
            if position > 0 {
                self.count_item()?;
            }
            let has_star_before = position == 0 && affix.is_some_and(|it| it != Affix::Prefix);
            let has_star_after =
                position + 1 == words.len() && affix.is_some_and(|it| it != Affix::Suffix);
            let pattern = match affix_of(has_star_before, has_star_after) {
                Some(affix) => TextPattern::Affix(affix, word.to_vec()),
                None if (is_literal || words.len() > 1)
                    && self.definition.stop_words.contains(word) =>
                {
                    continue;
                }
                None => TextPattern::Word { word: word.to_vec(), stem: None },
            };
            clauses.extend(self.text_clause(pattern)?);
        }
        Ok(combine(clauses, Clause::And))
    }

    /// Reads and unescapes a term or parameter, with an optional `*` on either side.
    pub(super) fn pattern(&mut self) -> Result<(Option<Affix>, Vec<u8>), Error> {
        let has_leading_star = self.scanner.accept("*");
        let term = unescape(self.term_or_parameter()?);
        Ok((affix_of(has_leading_star, self.scanner.accept_adjacent("*")), term))
    }

    /// Reads a string in double quotes, without removing its escapes.
    pub(super) fn quoted(&mut self) -> Result<Vec<u8>, Error> {
        self.scanner.expect("\"")?;
        let string = self.scanner.quoted()?;
        if string.starts_with(b"$") || self.scanner.accept_adjacent("*") {
            let feature = "a quoted parameter or prefix";
            return Err(Error::unsupported(feature, "remove the quotes and escape punctuation"));
        }
        Ok(string.to_vec())
    }

    pub(super) fn phrase(&mut self) -> ParsedClause<'a> {
        let phrase = match self.scanner.single_quoted() {
            Some(phrase) => fold_word(phrase),
            None => fold_word(&self.quoted()?),
        };
        if self.dialect == Dialect::One && !self.is_plain_phrase(&phrase) {
            self.require_dialect_2("an empty phrase, or one with punctuation or stop words,")?;
        }
        if phrase.is_empty() {
            return self.text_clause(TextPattern::Empty);
        }
        let mut words = Vec::new();
        for word in text::split(&phrase) {
            self.count_item()?;
            words.push(unescape(word));
        }
        // Remove stop words, because documents are indexed without them. Redis keeps them in a
        // phrase, which then never matches.
        words.retain(|word| !self.definition.stop_words.contains(word));
        self.text_clause(TextPattern::Phrase(words))
    }

    /// Returns whether both dialects split `phrase` into the same words. Dialect 1 uses the syntax
    /// of queries and rejects stop words, whereas dialect 2 uses the tokenizer of documents.
    fn is_plain_phrase(&self, phrase: &[u8]) -> bool {
        let mut scanner = Scanner::new(phrase, Dialect::One);
        if phrase.contains(&b'\\') || scanner.peek().is_none() {
            return false;
        }
        for word in text::split_at_ascii(phrase) {
            scanner.peek();
            let term = scanner.term().unwrap_or_default();
            if term != word || self.definition.stop_words.contains(word) {
                return false;
            }
        }
        scanner.peek().is_none()
    }

    fn text_clause(&self, pattern: TextPattern) -> ParsedClause<'a> {
        let fields = self.scope.as_ref().unwrap_or(&self.text_fields);
        if matches!(pattern, TextPattern::Empty) && !fields.iter().any(|field| field.index_empty) {
            return Err(empty_not_indexed());
        }
        Ok(Some(Clause::Text(Arc::clone(fields), pattern)))
    }
}

fn affix_of(has_leading_star: bool, has_trailing_star: bool) -> Option<Affix> {
    match (has_leading_star, has_trailing_star) {
        (false, false) => None,
        (false, true) => Some(Affix::Prefix),
        (true, false) => Some(Affix::Suffix),
        (true, true) => Some(Affix::Infix),
    }
}

/// Returns whether the rest of the group has the form `word|word...`. In dialect 1, a text field
/// modifier covers all of these alternatives.
fn is_union_of_words(mut ahead: Scanner<'_>) -> bool {
    let mut has_bar = false;
    while accept_word_or_prefix(&mut ahead) {
        if !ahead.accept("|") {
            return has_bar && ahead.at_group_end();
        }
        has_bar = true;
    }
    false
}

/// Returns whether the rest of the group has the form `-word`.
fn is_negated_word(mut ahead: Scanner<'_>) -> bool {
    ahead.accept("-") && accept_word_or_prefix(&mut ahead) && ahead.at_group_end()
}

fn accept_word_or_prefix(scanner: &mut Scanner<'_>) -> bool {
    scanner.peek();
    let is_word = scanner.term().is_ok();
    scanner.accept_adjacent("*");
    is_word
}

pub(super) fn empty_not_indexed() -> Error {
    let message = "the field does not index empty strings; declare it with `INDEXEMPTY`";
    Error::invalid(message.to_owned())
}
