//! Parses KNN and VECTOR_RANGE, and their attributes.

use super::fields::wrong_type;
use super::parser::{ParsedClause, Parser};
use super::scanner::unescape;
use super::{Clause, Knn};
use crate::arguments::{bad_value, integer, number, unsupported_option};
use crate::error::{Error, check_limit, quote};
use crate::limits::ROWS_MAX;
use crate::vector::QueryVector;
use crate::{Field, FieldKind};

impl<'a> Parser<'a, '_> {
    /// Parses `[KNN count @field $vector ...]`.
    pub(super) fn knn(&mut self) -> Result<Knn<'a>, Error> {
        self.require_dialect_2("KNN")?;
        if self.distance_name.is_some() {
            return Err(second_distance());
        }
        self.scanner.expect("[")?;
        if !self.scanner.accept_keyword("KNN") {
            return Err(self.scanner.expected("KNN"));
        }
        self.scanner.skip_to_operand();
        let count = integer(self.term_or_parameter()?, "KNN")?;
        check_limit(count, "the number of KNN neighbors", ROWS_MAX)?;
        self.scanner.expect("@")?;
        let field = self.field()?;
        let vector = self.vector(field)?;
        while !self.scanner.accept("]") {
            let name = self.scanner.term()?;
            self.attribute(name)?;
        }
        self.attribute_list()?;
        if self.distance_name.is_none() {
            self.name_distance([b"__", field.name.as_slice(), b"_score"].concat())?;
        }
        Ok(Knn { field, vector, count })
    }

    /// Parses `VECTOR_RANGE radius $vector]`.
    pub(super) fn vector_range(&mut self, field: &'a Field) -> ParsedClause<'a> {
        self.require_dialect_2("VECTOR_RANGE")?;
        if !self.scanner.accept_keyword("VECTOR_RANGE") {
            return Err(self.scanner.expected("VECTOR_RANGE"));
        }
        let radius = self.number("VECTOR_RANGE")?;
        if radius < 0.0 {
            let found = radius.to_string();
            return Err(bad_value(found.as_bytes(), "VECTOR_RANGE", "a non-negative radius"));
        }
        let vector = self.vector(field)?;
        self.scanner.expect("]")?;
        let was_named = self.distance_name.is_some();
        self.attribute_list()?;
        let yields_distance = !was_named && self.distance_name.is_some();
        let radius = vector.options.element.round(radius);
        Ok(Some(Clause::VectorRange { field, vector, radius, yields_distance }))
    }

    fn vector(&mut self, field: &Field) -> Result<QueryVector, Error> {
        let FieldKind::Vector(options) = field.kind else {
            return Err(wrong_type(field, "VECTOR"));
        };
        self.scanner.expect("$")?;
        let bytes = self.parameter()?;
        if bytes.len() != options.bytes() {
            return Err(Error::invalid(format!(
                "the query vector has {} bytes, but the field {} requires {}; check TYPE and DIM",
                bytes.len(),
                quote(&field.name),
                options.bytes()
            )));
        }
        Ok(QueryVector::new(options, bytes))
    }

    /// Parses an optional `=>{$name: value; ...}`.
    fn attribute_list(&mut self) -> Result<(), Error> {
        let mut ahead = self.scanner;
        if !ahead.accept("=>") || !ahead.accept("{") {
            return Ok(());
        }
        self.scanner = ahead;
        while self.scanner.accept("$") {
            let name = self.scanner.term()?;
            self.scanner.expect(":")?;
            self.attribute(name)?;
            if !self.scanner.accept(";") {
                break;
            }
        }
        self.scanner.expect("}")
    }

    /// Reads an attribute's value. Tuning attributes are validated and then ignored.
    fn attribute(&mut self, name: &[u8]) -> Result<(), Error> {
        self.scanner.skip_to_operand();
        let value = self.term_or_parameter()?;
        match name.to_ascii_uppercase().as_slice() {
            b"AS" | b"YIELD_DISTANCE_AS" => self.name_distance(unescape(value)),
            b"EF_RUNTIME" | b"BATCH_SIZE" => integer(value, &quote(name)).map(drop),
            b"EPSILON" => number(value, "EPSILON").map(drop),
            b"HYBRID_POLICY" => match value.to_ascii_uppercase().as_slice() {
                b"BATCHES" | b"ADHOC_BF" => Ok(()),
                _ => Err(bad_value(value, "HYBRID_POLICY", "BATCHES or ADHOC_BF")),
            },
            _ => Err(unsupported_option(name, "vector query")),
        }
    }

    fn name_distance(&mut self, name: Vec<u8>) -> Result<(), Error> {
        if self.distance_name.is_some() {
            return Err(second_distance());
        }
        if self.definition.field(&name).is_some() {
            return Err(Error::invalid(format!(
                "Property {} already exists in schema; choose another name for the distance",
                quote(&name)
            )));
        }
        self.distance_name = Some(name);
        Ok(())
    }
}

fn second_distance() -> Error {
    Error::unsupported("yielding more than one distance", "remove YIELD_DISTANCE_AS")
}
