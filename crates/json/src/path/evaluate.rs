//! Finds the matches of a path, depth first, and charges every value that it visits or skips.

use std::cmp::Ordering;
use std::ops::Range;

use super::syntax::{Filter, Operand, Operator, Selector, Step};
use crate::budget::Budget;
use crate::compare;
use crate::error::Error;
use crate::limits::MATCHES_MAX;
use crate::value::{Content, Elements, Members, Value};

/// Returns the first `wanted` matches.
pub(super) fn select<'a>(
    steps: &[Step],
    root: Value<'a>,
    wanted: usize,
    budget: &mut Budget,
) -> Result<Vec<Value<'a>>, Error> {
    let mut search = Evaluator { root, wanted, matches: Vec::new(), budget };
    search.follow(root, steps)?;
    Ok(search.matches)
}

/// Converts an index, which counts from the end if negative, to the nearest of `0..=length`.
pub(crate) fn clamp_index(index: i64, length: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX).min(length);
    if index < 0 { length - distance } else { distance }
}

struct Evaluator<'a, 'b> {
    root: Value<'a>,
    /// The number of matches at which the search stops.
    wanted: usize,
    matches: Vec<Value<'a>>,
    budget: &'b mut Budget,
}

impl<'a> Evaluator<'a, '_> {
    fn is_done(&self) -> bool {
        self.matches.len() >= self.wanted
    }

    /// Collects the values that `steps` reach from `value`.
    fn follow(&mut self, value: Value<'a>, steps: &[Step]) -> Result<(), Error> {
        self.budget.charge_visits(1)?;
        let Some((step, rest)) = steps.split_first() else {
            self.matches.push(value);
            return Ok(());
        };
        self.apply(value, step, rest)?;
        if step.is_recursive {
            self.descend(value, step, rest)?;
        }
        Ok(())
    }

    /// Applies a step to all descendants. The explicit stack keeps the depth of the document from
    /// multiplying the recursion of nested filters.
    fn descend(&mut self, value: Value<'a>, step: &Step, rest: &[Step]) -> Result<(), Error> {
        let mut stack = Vec::from_iter(value.children());
        while !self.is_done()
            && let Some(children) = stack.last_mut()
        {
            let Some(child) = children.next() else {
                stack.pop();
                continue;
            };
            if let Some(grandchildren) = child.children() {
                self.apply(child, step, rest)?;
                stack.push(grandchildren);
            } else {
                // A filter has already tested this scalar as a child of its container.
                self.budget.charge_visits(1)?;
            }
        }
        Ok(())
    }

    /// Applies the selectors of a step to one value, and follows `rest` from each result.
    fn apply(&mut self, value: Value<'a>, step: &Step, rest: &[Step]) -> Result<(), Error> {
        for selector in &step.selectors {
            if self.is_done() {
                break;
            }
            self.budget.charge_visits(1)?;
            match (selector, value.content()) {
                (Selector::Name(name), Content::Object(members)) => {
                    self.member(members, name, rest)
                }
                (&Selector::Index(index), Content::Array(elements)) => {
                    let index = clamp_index(index, elements.len());
                    self.slice(elements, index..index + 1, 1, rest)
                }
                (&Selector::Slice { start, end, stride }, Content::Array(elements)) => {
                    let length = elements.len();
                    let range = clamp_index(start, length)..clamp_index(end, length);
                    self.slice(elements, range, stride, rest)
                }
                (Selector::Wildcard, _) => self.wildcard(value, rest),
                (Selector::Filter(filter), _) => self.filter(value, filter, rest),
                _ => Ok(()),
            }?;
        }
        Ok(())
    }

    fn member(&mut self, members: Members<'a>, wanted: &[u8], rest: &[Step]) -> Result<(), Error> {
        for (name, value) in members {
            self.budget.charge_visits(1)?;
            self.budget.charge_bytes(name.len().min(wanted.len()))?;
            if name == wanted {
                return self.follow(value, rest);
            }
        }
        Ok(())
    }

    fn slice(
        &mut self,
        elements: Elements<'a>,
        range: Range<usize>,
        stride: usize,
        rest: &[Step],
    ) -> Result<(), Error> {
        if range.is_empty() || range.start >= elements.len() {
            return Ok(());
        }
        for (index, element) in elements.enumerate() {
            if index >= range.end || self.is_done() {
                break;
            }
            if index >= range.start && (index - range.start).is_multiple_of(stride) {
                self.follow(element, rest)?;
            } else {
                self.budget.charge_visits(1)?;
            }
        }
        Ok(())
    }

    fn wildcard(&mut self, value: Value<'a>, rest: &[Step]) -> Result<(), Error> {
        let Some(children) = value.children() else { return Ok(()) };
        for child in children {
            if self.is_done() {
                break;
            }
            self.follow(child, rest)?;
        }
        Ok(())
    }

    /// Tests the children of a container. As in Redis, a filter on a scalar tests the scalar.
    fn filter(&mut self, value: Value<'a>, filter: &Filter, rest: &[Step]) -> Result<(), Error> {
        let mut children = value.children();
        let candidates: &mut dyn Iterator<Item = Value<'a>> = match &mut children {
            Some(children) => children,
            None => &mut std::iter::once(value),
        };
        for candidate in candidates {
            if self.is_done() {
                break;
            }
            if self.test(candidate, filter)? {
                self.follow(candidate, rest)?;
            }
        }
        Ok(())
    }

    fn test(&mut self, current: Value<'a>, filter: &Filter) -> Result<bool, Error> {
        self.budget.charge_visits(1)?;
        match filter {
            Filter::Any(filters) => {
                for filter in filters {
                    if self.test(current, filter)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Filter::All(filters) => {
                for filter in filters {
                    if !self.test(current, filter)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Filter::Exists(operand) => Ok(!self.resolve(current, operand, 1)?.is_empty()),
            Filter::Compare(left, operator, right) => {
                let left = self.resolve(current, left, MATCHES_MAX + 1)?;
                let right = self.resolve(current, right, MATCHES_MAX + 1)?;
                self.compare(&left, *operator, &right)
            }
        }
    }

    /// Returns whether any pair of values satisfies `operator`. The exception is `!=`, which
    /// negates `==` and must therefore hold for every pair.
    fn compare(
        &mut self,
        left: &[Value<'_>],
        operator: Operator,
        right: &[Value<'_>],
    ) -> Result<bool, Error> {
        if left.len().max(right.len()) > MATCHES_MAX {
            return Err(Error::TooManyMatches);
        }
        let deciding_result = operator != Operator::NotEqual;
        for &left in left {
            for &right in right {
                self.budget.charge_visits(1)?;
                if satisfies(left, operator, right, self.budget)? == deciding_result {
                    return Ok(deciding_result);
                }
            }
        }
        Ok(!deciding_result)
    }

    /// Returns the first `wanted` values of an operand.
    fn resolve<'v>(
        &mut self,
        current: Value<'v>,
        operand: &'v Operand,
        wanted: usize,
    ) -> Result<Vec<Value<'v>>, Error>
    where
        'a: 'v,
    {
        self.budget.charge_visits(1)?;
        let (start, steps) = match operand {
            Operand::Literal(literal) => return Ok(vec![literal.root()]),
            Operand::Relative(steps) => (current, steps),
            Operand::Absolute(steps) => (self.root, steps),
        };
        let mut search =
            Evaluator { root: self.root, wanted, matches: Vec::new(), budget: self.budget };
        search.follow(start, steps)?;
        Ok(search.matches)
    }
}

fn satisfies(
    left: Value<'_>,
    operator: Operator,
    right: Value<'_>,
    budget: &mut Budget,
) -> Result<bool, Error> {
    let order = compare::order(left, right, budget)?;
    Ok(match operator {
        Operator::Equal if order.is_none() => compare::equal(left, right, budget)?,
        Operator::NotEqual if order.is_none() => !compare::equal(left, right, budget)?,
        Operator::Equal => order.is_some_and(Ordering::is_eq),
        Operator::NotEqual => order.is_some_and(Ordering::is_ne),
        Operator::Less => order.is_some_and(Ordering::is_lt),
        Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
        Operator::Greater => order.is_some_and(Ordering::is_gt),
        Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
    })
}
