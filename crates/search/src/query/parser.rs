//! Parses the boolean structure of a query by recursive descent.
//!
//! ```text
//! query        = ("*" | union) | ("*" | operand) "=>" "[" KNN ... "]"
//! union        = intersection ("|" intersection)*
//! intersection = operand+
//! operand      = "-" operand | "(" union ")" | "@" field ... | ismissing | phrase | word
//! ```
//!
//! In dialect 1, a negation or a text field modifier extends over the operands that follow it. The
//! parser refuses such queries, except for the forms that redis-om sends: `@field:word word`,
//! `@field:word|word` and `@field:word -word`.

use std::sync::Arc;

use super::scanner::{Scanner, number_bytes};
use super::{Clause, Dialect, Parameters, Query, QueryOptions, TextPattern};
use crate::error::{Error, check_limit, quote};
use crate::limits::{QUERY_BYTES_MAX, QUERY_DEPTH_MAX, QUERY_ITEMS_MAX};
use crate::{Definition, Field, text};

/// A parsed clause, or `None` if it contains only stop words. Operators ignore such a clause.
pub(super) type ParsedClause<'a> = Result<Option<Clause<'a>>, Error>;

/// Borrows the definition for `'a`, and the arguments of the command for `'q`.
pub(super) struct Parser<'a, 'q> {
    pub(super) definition: &'a Definition,
    pub(super) scanner: Scanner<'q>,
    pub(super) dialect: Dialect,
    /// The fields of the enclosing text field modifier, if any.
    pub(super) scope: Option<Arc<[&'a Field]>>,
    /// The fields that a word without a modifier searches.
    pub(super) text_fields: Arc<[&'a Field]>,
    pub(super) distance_name: Option<Vec<u8>>,
    parameters: &'q Parameters<'q>,
    depth: usize,
    items: usize,
    bytes: usize,
}

pub(crate) fn parse<'a>(
    definition: &'a Definition,
    query: &[u8],
    options: &QueryOptions<'_>,
) -> Result<Query<'a>, Error> {
    let mut parser = Parser {
        definition,
        scanner: Scanner::new(query, options.dialect),
        dialect: options.dialect,
        scope: None,
        text_fields: definition.text_fields().collect(),
        distance_name: None,
        parameters: &options.parameters,
        depth: 0,
        items: 0,
        bytes: 0,
    };
    parser.count_bytes(query)?;
    let filter = parser.filter()?;
    let knn = if parser.scanner.accept("=>") { Some(parser.knn()?) } else { None };
    if parser.scanner.peek().is_some() {
        return Err(parser.scanner.expected("the end of the query"));
    }
    let mut filter = match filter {
        // Redis does not stem the filter of KNN, and ignores a filter that has only stop words.
        _ if knn.is_some() => filter.unwrap_or(Clause::And(Vec::new())),
        Some(filter) if options.is_verbatim => filter,
        Some(mut filter) => {
            add_stems(&mut filter);
            filter
        }
        None => Clause::Or(Vec::new()),
    };
    if !options.filters.is_empty() {
        let mut operands = Vec::new();
        for arguments in &options.filters {
            operands.push(parser.filter_option(*arguments)?);
        }
        operands.push(filter);
        filter = Clause::And(operands);
    }
    Ok(Query { filter, knn, distance_name: parser.distance_name })
}

/// Enables stemming for the words of `clause`. Redis does not stem negated words.
fn add_stems(clause: &mut Clause<'_>) {
    match clause {
        Clause::And(operands) | Clause::Or(operands) => operands.iter_mut().for_each(add_stems),
        Clause::Text(_, TextPattern::Word { word, stem }) => *stem = Some(text::stem(word)),
        _ => {}
    }
}

/// Joins operands with `operator`, which is unnecessary for fewer than two operands.
pub(super) fn combine<'a>(
    mut operands: Vec<Clause<'a>>,
    operator: fn(Vec<Clause<'a>>) -> Clause<'a>,
) -> Option<Clause<'a>> {
    if operands.len() < 2 { operands.pop() } else { Some(operator(operands)) }
}

impl<'a, 'q> Parser<'a, 'q> {
    fn filter(&mut self) -> ParsedClause<'a> {
        if self.scanner.peek().is_none() {
            return Ok(None);
        }
        if self.scanner.at_group_end() && self.scanner.peek().is_some() {
            return Err(self.scanner.expected("a clause"));
        }
        let start = self.scanner;
        let mut parentheses = 0;
        while self.scanner.accept("(") {
            parentheses += 1;
        }
        if !self.scanner.accept("*") || !self.scanner.at_group_end() {
            self.scanner = start;
            return self.union();
        }
        for _ in 0..parentheses {
            self.require_dialect_2("`*` in parentheses")?;
            self.scanner.expect(")")?;
        }
        Ok(Some(Clause::And(Vec::new())))
    }

    pub(super) fn union(&mut self) -> ParsedClause<'a> {
        let mut alternatives = Vec::new();
        let mut operands = Vec::new();
        let mut operand_count = 0;
        let mut bar_count = 0;
        let mut has_modifier = false;
        loop {
            // Skip empty alternatives: programs join the words of a sentence with `|`, and some of
            // those words are only punctuation.
            if !self.scanner.at_group_end() && self.scanner.peek() != Some(b'|') {
                has_modifier |= self.scanner.peek() == Some(b'@');
                operands.extend(self.operand()?);
                operand_count += 1;
            }
            let is_last = self.scanner.at_group_end();
            if !is_last && !self.scanner.accept("|") {
                continue;
            }
            // Tags and ranges are tested first, because words and vectors cost more.
            operands.sort_by_key(|clause| !matches!(clause, Clause::Tags(..) | Clause::Range(..)));
            alternatives.extend(combine(std::mem::take(&mut operands), Clause::And));
            if is_last {
                break;
            }
            bar_count += 1;
        }
        if bar_count > 0 && (has_modifier || operand_count > bar_count + 1) {
            self.require_dialect_2("a union without parentheses around each alternative")?;
        }
        if operand_count == 0 {
            return Ok(Some(Clause::Or(Vec::new())));
        }
        if operand_count > 1 {
            self.refuse_knn()?;
        }
        Ok(combine(alternatives, Clause::Or))
    }

    pub(super) fn operand(&mut self) -> ParsedClause<'a> {
        self.count_item()?;
        self.depth += 1;
        check_limit(self.depth, "the nesting depth of the query", QUERY_DEPTH_MAX)?;
        self.scanner.skip_punctuation();
        let clause = match self.scanner.peek() {
            Some(b'(') => self.group(),
            Some(b'-') if number_bytes(self.scanner.rest) == 0 => self.negation(),
            Some(b'@') if self.scope.is_none() => {
                self.scanner.skips_apostrophes = false;
                self.field_clause()
            }
            Some(b'"' | b'\'') => self.phrase(),
            Some(b'%') => Err(Error::unsupported("fuzzy matching (%)", "use a word or a prefix")),
            Some(b'~') => Err(Error::unsupported("an optional clause (~)", "remove the clause")),
            _ if self.scanner.accept_keyword("ismissing") => self.missing(),
            _ => self.word(),
        }?;
        self.depth -= 1;
        let mut ahead = self.scanner;
        if ahead.accept("=>") && ahead.accept("{") {
            let feature = format!("the query attribute near {}", quote(ahead.rest));
            return Err(Error::unsupported(&feature, "remove the attribute"));
        }
        Ok(clause)
    }

    fn group(&mut self) -> ParsedClause<'a> {
        self.scanner.expect("(")?;
        let clause = self.union()?;
        self.scanner.expect(")")?;
        Ok(clause)
    }

    fn negation(&mut self) -> ParsedClause<'a> {
        self.scanner.expect("-")?;
        // Redis reads `-inf` as a number, even at the start of `-info`, unless a space intervenes.
        if self.scanner.rest.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(b"inf")) {
            let feature = "negating a word that starts with `inf`";
            return Err(Error::unsupported(feature, "put the word in parentheses"));
        }
        let clause = self.operand()?;
        if !self.scanner.at_group_end() {
            self.require_dialect_2("a negation that is followed by another clause")?;
        }
        self.refuse_ambiguous_operand()?;
        self.refuse_knn()?;
        Ok(clause.map(|clause| Clause::Not(Box::new(clause))))
    }

    /// Fails if a number, an affix or a parameter follows a negation or a text field modifier. Even
    /// in dialect 2, Redis extends the operator over such an operand: `-a b*` means `-(a b*)`.
    pub(super) fn refuse_ambiguous_operand(&mut self) -> Result<(), Error> {
        let mut ahead = self.scanner;
        let mut is_ambiguous = matches!(ahead.peek(), Some(b'*' | b'$'));
        if let Ok(term) = ahead.term() {
            let is_number = number_bytes(term) == term.len() || term.eq_ignore_ascii_case(b"inf");
            is_ambiguous = is_number || ahead.accept_adjacent("*");
        }
        if is_ambiguous {
            let feature = "a number, pattern or parameter after a negation or text field clause";
            return Err(Error::unsupported(feature, "put the earlier clause in parentheses"));
        }
        Ok(())
    }

    /// Fails if KNN follows an expression that Redis accepts as a filter only in parentheses.
    fn refuse_knn(&mut self) -> Result<(), Error> {
        if self.scanner.accept("=>") {
            return Err(self.scanner.expected("parentheses around the filter before `=>`"));
        }
        Ok(())
    }

    /// Reads a term that follows without whitespace. For a `$name`, returns the parameter's value.
    pub(super) fn term_or_parameter(&mut self) -> Result<&'q [u8], Error> {
        if self.scanner.accept_adjacent("$") {
            return self.parameter();
        }
        let term = self.scanner.term()?;
        if term.contains(&b'+') && number_bytes(term) == term.len() {
            self.require_dialect_2("an exponent with a plus sign")?;
        }
        if self.scanner.rest.starts_with(b"'") && term == b"w" {
            return Err(Error::unsupported("wildcard matching (w'...')", "use a prefix"));
        }
        Ok(term)
    }

    /// Reads the name after `$`, and returns the parameter's value.
    pub(super) fn parameter(&mut self) -> Result<&'q [u8], Error> {
        self.require_dialect_2("a parameter")?;
        let name = self.scanner.term()?;
        let value = self.parameters.get(name).ok_or_else(|| {
            Error::invalid(format!("No such parameter {}; add it to PARAMS", quote(name)))
        })?;
        self.count_bytes(value)?;
        Ok(value)
    }

    pub(super) fn require_dialect_2(&self, feature: &str) -> Result<(), Error> {
        if self.dialect == Dialect::One {
            return Err(Error::unsupported(&format!("in dialect 1, {feature}"), "add DIALECT 2"));
        }
        Ok(())
    }

    pub(super) fn count_item(&mut self) -> Result<(), Error> {
        self.items += 1;
        check_limit(self.items, "the number of clauses and terms in the query", QUERY_ITEMS_MAX)
    }

    fn count_bytes(&mut self, text: &[u8]) -> Result<(), Error> {
        self.bytes += text.len();
        check_limit(self.bytes, "the size of the query and its parameters", QUERY_BYTES_MAX)
    }
}
