//! Parses the clauses on NUMERIC fields: ranges, comparisons and the FILTER option.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::Clause;
use super::fields::wrong_type;
use super::parser::{ParsedClause, Parser};
use super::scanner::number_bytes;
use crate::arguments::{bad_value, number};
use crate::{Error, Field, FieldKind};

impl<'a> Parser<'a, '_> {
    /// Parses the operator and the number of a comparison such as `@count>=2`.
    pub(super) fn comparison(&mut self, field: &'a Field) -> ParsedClause<'a> {
        self.require_dialect_2("a comparison operator")?;
        if field.kind != FieldKind::Numeric {
            return Err(wrong_type(field, "NUMERIC"));
        }
        let operators = ["==", "!=", "<=", ">=", "<", ">"];
        let Some(operator) = operators.into_iter().find(|it| self.scanner.accept(it)) else {
            return Err(self.scanner.expected("`:`, `==`, `!=`, `<`, `<=`, `>` or `>=`"));
        };
        let value = self.number("a comparison")?;
        // The rest of `1,000` would otherwise become a word of the query.
        if matches!(self.scanner.rest, [b',' | b'.', b'0'..=b'9', ..]) {
            return Err(self.scanner.expected("a number without separators, such as 1000.5"));
        }
        let range = |min, max| Clause::Range(field, (min, max));
        Ok(Some(match operator {
            "==" => range(Included(value), Included(value)),
            "<=" => range(Unbounded, Included(value)),
            ">=" => range(Included(value), Unbounded),
            "<" => range(Unbounded, Excluded(value)),
            ">" => range(Excluded(value), Unbounded),
            _ => Clause::Or(vec![
                range(Unbounded, Excluded(value)),
                range(Excluded(value), Unbounded),
            ]),
        }))
    }

    /// Converts the arguments of a FILTER option to a range.
    pub(super) fn filter_option(
        &mut self,
        [name, min, max]: [&[u8]; 3],
    ) -> Result<Clause<'a>, Error> {
        self.count_item()?;
        let field = self.field_named(name)?;
        if field.kind != FieldKind::Numeric {
            return Err(wrong_type(field, "NUMERIC"));
        }
        let bound = |text: &[u8]| match text.strip_prefix(b"(") {
            Some(text) => number(text, "FILTER").map(Excluded),
            None => number(text, "FILTER").map(Included),
        };
        Ok(Clause::Range(field, (bound(min)?, bound(max)?)))
    }

    pub(super) fn range(&mut self, field: &'a Field) -> ParsedClause<'a> {
        let min = self.bound()?;
        self.scanner.skip_to_operand();
        let max = if self.scanner.rest.starts_with(b"]") && matches!(min, Included(_)) {
            self.require_dialect_2("a range with one value")?;
            min
        } else {
            self.bound()?
        };
        self.scanner.expect("]")?;
        Ok(Some(Clause::Range(field, (min, max))))
    }

    fn bound(&mut self) -> Result<Bound<f64>, Error> {
        self.scanner.skip_to_operand();
        if self.scanner.accept_adjacent("(") {
            return self.number("a range").map(Excluded);
        }
        self.number("a range").map(Included)
    }

    /// Reads a number, an infinity or a numeric parameter, with an optional sign.
    pub(super) fn number(&mut self, context: &str) -> Result<f64, Error> {
        self.scanner.skip_to_operand();
        let is_negative = !self.scanner.accept_adjacent("+") && self.scanner.accept_adjacent("-");
        let is_parameter = self.scanner.rest.starts_with(b"$");
        let text = self.term_or_parameter()?;
        if text.starts_with(b"-") && !is_parameter {
            return Err(bad_value(text, context, "a single sign"));
        }
        let value = number(text, context)?;
        if number_bytes(text) == 0 && text != b"inf" {
            self.require_dialect_2("a spelling of infinity other than `inf`")?;
        }
        Ok(if is_negative { -value } else { value })
    }
}
