//! Parses the clauses that name a field: field modifiers, tag lists and `ismissing`.

use std::collections::BTreeSet;

use super::parser::{ParsedClause, Parser};
use super::scanner::unescape;
use super::words::empty_not_indexed;
use super::{Affix, Clause, TagSet};
use crate::error::{Error, quote};
use crate::folding::fold;
use crate::{Field, FieldKind, TagOptions};

impl<'a> Parser<'a, '_> {
    pub(super) fn field_clause(&mut self) -> ParsedClause<'a> {
        self.scanner.expect("@")?;
        let field = self.field()?;
        let mut fields = vec![field];
        while self.scanner.accept("|") {
            fields.push(self.field()?);
        }
        if fields.len() == 1 && matches!(self.scanner.peek(), Some(b'<' | b'>' | b'=' | b'!')) {
            return self.comparison(field);
        }
        self.scanner.expect(":")?;
        if fields.len() == 1 && self.scanner.accept("{") {
            return self.tags(field);
        }
        if fields.len() == 1 && self.scanner.accept("[") {
            return match field.kind {
                FieldKind::Numeric => self.range(field),
                FieldKind::Vector(_) => self.vector_range(field),
                _ => Err(wrong_type(field, "NUMERIC or VECTOR")),
            };
        }
        for field in &fields {
            if !matches!(field.kind, FieldKind::Text { .. }) {
                return Err(wrong_type(field, "TEXT"));
            }
        }
        self.scoped(fields)
    }

    /// Reads the name of a field that can be queried.
    pub(super) fn field(&mut self) -> Result<&'a Field, Error> {
        self.count_item()?;
        let name = unescape(self.scanner.term()?);
        self.field_named(&name)
    }

    pub(super) fn field_named(&self, name: &[u8]) -> Result<&'a Field, Error> {
        match self.definition.field(name) {
            Some(field) if !field.no_index => Ok(field),
            _ => Err(Error::invalid(format!(
                "Unknown field {}; use a field that the schema declares without NOINDEX",
                quote(name)
            ))),
        }
    }

    pub(super) fn missing(&mut self) -> ParsedClause<'a> {
        self.require_dialect_2("ismissing")?;
        self.scanner.expect("(")?;
        self.scanner.expect("@")?;
        let field = self.field()?;
        self.scanner.expect(")")?;
        if !field.index_missing {
            return Err(Error::invalid(format!(
                "ismissing cannot test the field {}; declare it with INDEXMISSING",
                quote(&field.name)
            )));
        }
        Ok(Some(Clause::Missing(field)))
    }

    fn tags(&mut self, field: &'a Field) -> ParsedClause<'a> {
        let FieldKind::Tag(options) = field.kind else {
            return Err(wrong_type(field, "TAG"));
        };
        let mut set = TagSet { options, exact: BTreeSet::new(), affixes: Vec::new() };
        loop {
            self.count_item()?;
            let (affix, tag) = self.tag(options)?;
            let tag = options.normalize(&tag);
            match affix {
                Some(affix) => set.affixes.push((affix, tag)),
                None if tag.is_empty() && !field.index_empty => return Err(empty_not_indexed()),
                None => {
                    set.exact.insert(tag);
                }
            }
            if self.scanner.accept("}") {
                return Ok(Some(Clause::Tags(field, set)));
            }
            if !self.scanner.accept("|") {
                return Err(self.scanner.expected("`|`, `}` or a backslash before punctuation"));
            }
        }
    }

    /// Reads one alternative of a tag list. Consecutive words are joined by single spaces.
    fn tag(&mut self, options: TagOptions) -> Result<(Option<Affix>, Vec<u8>), Error> {
        if self.scanner.peek() == Some(b'"') {
            self.require_dialect_2("a quoted tag")?;
            return Ok((None, unescape(&self.quoted()?)));
        }
        if !self.at_word() {
            return self.pattern();
        }
        let mut words = vec![unescape(self.term_or_parameter()?)];
        while self.at_word() {
            self.count_item()?;
            words.push(unescape(self.term_or_parameter()?));
        }
        if words.len() > 1 {
            for word in &words {
                let lowercase = word.to_ascii_lowercase();
                if self.definition.stop_words.contains(&fold(word)) {
                    self.require_dialect_2("a stop word in a tag with unescaped spaces")?;
                }
                // Redis would search for another tag: it lowercases such words regardless of
                // CASESENSITIVE, and unescapes them twice.
                if word.contains(&b'\\') || (options.case_sensitive && lowercase != *word) {
                    let feature = format!("an unescaped separator next to {}", quote(word));
                    return Err(Error::unsupported(&feature, "escape it with a backslash"));
                }
            }
        }
        Ok((None, words.join(&b' ')))
    }
}

pub(super) fn wrong_type(field: &Field, expected: &str) -> Error {
    Error::invalid(format!(
        "Expected a {expected} field, but {} has another type; use the query syntax of that type",
        quote(&field.name)
    ))
}
