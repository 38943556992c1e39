//! The syntax tree of a query, with its fields and parameters resolved.

mod fields;
mod numbers;
mod parser;
mod scanner;
mod vectors;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

pub(crate) use self::parser::parse;
use crate::vector::QueryVector;
use crate::{Field, TagOptions};

/// The values of PARAMS by name.
pub(crate) type Parameters<'a> = BTreeMap<&'a [u8], &'a [u8]>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Dialect 1, the default of Redis. The parser refuses the constructs that dialect 2 changed.
    #[default]
    One,
    Two,
}

/// The options of FT.SEARCH on which the meaning of the query depends.
#[derive(Debug, Default)]
pub(crate) struct QueryOptions<'a> {
    pub(crate) dialect: Dialect,
    pub(crate) parameters: Parameters<'a>,
    /// VERBATIM: the words of the query are not stemmed.
    pub(crate) is_verbatim: bool,
    /// The field name, the minimum and the maximum of each FILTER.
    pub(crate) filters: Vec<[&'a [u8]; 3]>,
}

#[derive(Debug)]
pub(crate) struct Query<'a> {
    pub(crate) filter: Clause<'a>,
    pub(crate) knn: Option<Knn<'a>>,
    /// The name under which KNN or one VECTOR_RANGE clause yields its distance.
    pub(crate) distance_name: Option<Vec<u8>>,
}

impl<'a> Query<'a> {
    /// Returns a vector clause that every match satisfies: its field, vector and radius.
    pub(crate) fn required_vector(&self) -> Option<(&'a Field, &QueryVector, f64)> {
        match &self.knn {
            Some(knn) => Some((knn.field, &knn.vector, f64::INFINITY)),
            None => self.filter.required_vector(),
        }
    }
}

impl<'a> Clause<'a> {
    fn required_vector(&self) -> Option<(&'a Field, &QueryVector, f64)> {
        match self {
            Self::VectorRange { field, vector, radius, .. } => Some((field, vector, *radius)),
            Self::And(operands) => operands.iter().find_map(Self::required_vector),
            _ => None,
        }
    }
}

/// Selects the `count` nearest of the documents that match the filter.
#[derive(Debug)]
pub(crate) struct Knn<'a> {
    pub(crate) field: &'a Field,
    pub(crate) vector: QueryVector,
    pub(crate) count: usize,
}

#[derive(Debug)]
pub(crate) enum Clause<'a> {
    /// An intersection. Without operands, it matches every document.
    And(Vec<Self>),
    /// A union. Without operands, it matches no document.
    Or(Vec<Self>),
    Not(Box<Self>),
    Missing(&'a Field),
    Tags(&'a Field, TagSet),
    Range(&'a Field, (Bound<f64>, Bound<f64>)),
    /// Matches if the pattern matches in any of the listed fields. All words under one field
    /// modifier (`@a|b:`) share the same list of fields.
    Text(Arc<[&'a Field]>, TextPattern),
    VectorRange {
        field: &'a Field,
        vector: QueryVector,
        radius: f64,
        yields_distance: bool,
    },
}

/// The alternatives of a tag clause, folded unless the field is case-sensitive.
#[derive(Debug)]
pub(crate) struct TagSet {
    pub(crate) options: TagOptions,
    pub(crate) exact: BTreeSet<Vec<u8>>,
    pub(crate) affixes: Vec<(Affix, Vec<u8>)>,
}

#[derive(Debug)]
pub(crate) enum TextPattern {
    /// The empty string, in a field with INDEXEMPTY.
    Empty,
    /// A word. If `stem` is set, other words with that stem match too.
    Word {
        word: Vec<u8>,
        stem: Option<Vec<u8>>,
    },
    Affix(Affix, Vec<u8>),
    /// Consecutive words of one value, without stemming.
    Phrase(Vec<Vec<u8>>),
}

/// The part of a word or tag that a pattern with `*` matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Affix {
    Prefix,
    Suffix,
    Infix,
}
