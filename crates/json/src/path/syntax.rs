//! Defines the syntax tree of a path.

use crate::value::Document;

/// One step of a path, such as `.a`, `..*` or `[0,2]`.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// Whether the selectors also apply to all descendants (`..`).
    pub(super) is_recursive: bool,
    pub(super) selectors: Vec<Selector>,
}

#[derive(Clone, Debug)]
pub(super) enum Selector {
    Name(Vec<u8>),
    Index(i64),
    Slice { start: i64, end: i64, stride: usize },
    Wildcard,
    Filter(Box<Filter>),
}

/// A filter expression. Chains of `||` and `&&` are lists, so their length causes no recursion.
#[derive(Clone, Debug)]
pub(super) enum Filter {
    Any(Vec<Self>),
    All(Vec<Self>),
    Exists(Operand),
    Compare(Operand, Operator, Operand),
}

#[derive(Clone, Debug)]
pub(super) enum Operand {
    Literal(Document),
    /// A path that starts with `@`.
    Relative(Vec<Step>),
    /// A path that starts with `$`.
    Absolute(Vec<Step>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}
