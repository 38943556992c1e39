//! Parses the text of a path into steps.

use super::Dialect;
use super::syntax::{Filter, Operand, Operator, Selector, Step};
use crate::encoder::Encoder;
use crate::error::Error;
use crate::limits::{FILTER_DEPTH_MAX, PATH_BYTES_MAX, PATH_STEPS_MAX};
use crate::number::Number;
use crate::scanner::{InputSyntax, Scanner};

/// Order matters: `<=` and `>=` must be tried before their prefixes.
const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

pub(super) fn parse(text: &[u8], dialect: Dialect) -> Result<Vec<Step>, Error> {
    let mut steps = Vec::new();
    if text == b"." {
        return Ok(steps);
    }
    let scanner = Scanner::new(text, InputSyntax::Path);
    let mut parser = Parser { scanner, step_count: 0, filter_depth: 0 };
    if dialect == Dialect::JsonPath {
        parser.scanner.require("$", "'$'")?;
    } else if !text.starts_with(b".") {
        steps.push(Step { is_recursive: false, selectors: parser.selectors()? });
    }
    steps.append(&mut parser.steps()?);
    if parser.scanner.peek().is_some() {
        return Err(parser.scanner.expected("'.', '[' or the end of the path"));
    }
    Ok(steps)
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    step_count: usize,
    filter_depth: usize,
}

impl Parser<'_> {
    fn steps(&mut self) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        while let Some(b'.' | b'[') = self.scanner.peek() {
            let is_recursive = self.scanner.accept("..");
            if !is_recursive {
                self.scanner.accept(".");
            }
            steps.push(Step { is_recursive, selectors: self.selectors()? });
        }
        Ok(steps)
    }

    /// Parses the part of a step that follows its dots.
    fn selectors(&mut self) -> Result<Vec<Selector>, Error> {
        self.step_count += 1;
        if self.step_count > PATH_STEPS_MAX {
            return Err(Error::PathTooComplex);
        }
        if self.scanner.accept("*") {
            return Ok(vec![Selector::Wildcard]);
        }
        if self.scanner.accept("[") {
            let mut selectors = vec![self.bracketed_selector()?];
            while self.scanner.accept(",") {
                selectors.push(self.bracketed_selector()?);
            }
            self.scanner.require("]", "',' or ']'")?;
            return Ok(selectors);
        }
        let name = self.scanner.take_while(is_name_byte);
        if name.is_empty() {
            return Err(self.scanner.expected("a name, '*' or '['"));
        }
        self.scanner.check_utf8(name)?;
        Ok(vec![Selector::Name(name.to_vec())])
    }

    fn bracketed_selector(&mut self) -> Result<Selector, Error> {
        if self.scanner.accept("*") {
            return Ok(Selector::Wildcard);
        }
        if self.scanner.accept("?") {
            return Ok(Selector::Filter(Box::new(self.disjunction()?)));
        }
        if let Some(b'"' | b'\'') = self.scanner.peek() {
            return Ok(Selector::Name(self.scanner.string()?.into_owned()));
        }
        let start = self.optional_integer()?;
        if self.scanner.accept(":") {
            return self.slice(start.unwrap_or(0));
        }
        match start {
            Some(index) => Ok(Selector::Index(index)),
            None => Err(self.scanner.expected("a quoted name, an index, a slice, '*' or '?'")),
        }
    }

    fn slice(&mut self, start: i64) -> Result<Selector, Error> {
        let end = self.optional_integer()?.unwrap_or(i64::MAX);
        let mut stride = 1;
        if self.scanner.accept(":") {
            stride = self.optional_integer()?.unwrap_or(1);
        }
        if stride < 1 {
            return Err(self.scanner.expected("a positive slice step"));
        }
        Ok(Selector::Slice { start, end, stride: usize::try_from(stride).unwrap_or(usize::MAX) })
    }

    fn optional_integer(&mut self) -> Result<Option<i64>, Error> {
        if !matches!(self.scanner.peek(), Some(b'-' | b'0'..=b'9')) {
            return Ok(None);
        }
        if let Number::Integer(integer) = self.scanner.number()?
            && let Ok(integer) = i64::try_from(integer)
        {
            return Ok(Some(integer));
        }
        Err(self.scanner.expected("a signed 64-bit integer"))
    }

    fn disjunction(&mut self) -> Result<Filter, Error> {
        self.filter_depth += 1;
        if self.filter_depth > FILTER_DEPTH_MAX {
            return Err(Error::PathTooComplex);
        }
        let mut filters = vec![self.conjunction()?];
        while self.scanner.accept("||") {
            filters.push(self.conjunction()?);
        }
        self.filter_depth -= 1;
        Ok(if filters.len() == 1 { filters.remove(0) } else { Filter::Any(filters) })
    }

    fn conjunction(&mut self) -> Result<Filter, Error> {
        let mut filters = vec![self.condition()?];
        while self.scanner.accept("&&") {
            filters.push(self.condition()?);
        }
        Ok(if filters.len() == 1 { filters.remove(0) } else { Filter::All(filters) })
    }

    fn condition(&mut self) -> Result<Filter, Error> {
        if self.scanner.accept("(") {
            let filter = self.disjunction()?;
            self.scanner.require(")", "an operator or ')'")?;
            return Ok(filter);
        }
        let left = self.operand()?;
        if self.scanner.accept("=~") {
            return Err(Error::RegularExpression);
        }
        for (token, operator) in OPERATORS {
            if self.scanner.accept(token) {
                return Ok(Filter::Compare(left, operator, self.operand()?));
            }
        }
        // In Redis, `[?(false)]` matches everything. Refuse it, because it could delete everything.
        if let Operand::Literal(_) = left {
            return Err(self.scanner.expected("a comparison operator"));
        }
        Ok(Filter::Exists(left))
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        if self.scanner.accept("@") {
            return Ok(Operand::Relative(self.steps()?));
        }
        if self.scanner.accept("$") {
            return Ok(Operand::Absolute(self.steps()?));
        }
        let mut encoder = Encoder::writing(Vec::new(), PATH_BYTES_MAX);
        self.scanner.scalar(&mut encoder)?;
        Ok(Operand::Literal(encoder.finish()))
    }
}

/// Returns whether a name can contain the byte without quotes.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-$:/#+%^~`;".contains(&byte)
}
