//! Resolves the BY and GET patterns of SORT, which map an element to a key or to a hash field.

use bytes::Bytes;
use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::scope::check_derived_key;
use quorate_api::{Kind, Reply};

use crate::context::reading::ReadContext;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::space;
use crate::store::hint;
use crate::store::hint::EXPECTED_MAX;
use crate::types::dictionary::{self, CollectionView};
use crate::types::hash::expiry::ExpiredFields;

pub(super) enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// A name in which the element replaces the first `*`, with an optional field after `->`.
    Key { before: &'a [u8], behind: &'a [u8], field: Option<&'a [u8]> },
    /// A pattern without a `*`, which matches no key.
    Nothing,
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Self {
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let (before, behind) = (text.get(..star), text.get(star + 1..));
        let (before, behind) = (before.unwrap_or_default(), behind.unwrap_or_default());
        let arrow = behind.windows(2).position(|pair| pair == b"->");
        let field = arrow.and_then(|at| Some((behind.get(..at)?, behind.get(at + 2..)?)));
        match field.filter(|(_, field)| !field.is_empty()) {
            Some((behind, field)) => Self::Key { before, behind, field: Some(field) },
            None => Self::Key { before, behind, field: None },
        }
    }

    pub(super) fn names_keys(&self) -> bool {
        matches!(self, Self::Key { .. })
    }

    /// Looks up the value for each of `elements`; nil if there is none.
    pub(super) fn visit(
        &self,
        on: &ReadContext<'_>,
        elements: &[Bytes],
        take: &mut dyn FnMut(&Bytes, Reply) -> Result<(), EarlyExit>,
    ) -> Result<(), EarlyExit> {
        let Self::Key { before, behind, field } = *self else {
            let is_element = matches!(self, Self::Element);
            let value = |element: &Bytes| {
                if is_element { Reply::Bulk(element.clone()) } else { Reply::Nil }
            };
            return elements.iter().try_for_each(|element| take(element, value(element)));
        };
        for some in elements.chunks(EXPECTED_MAX) {
            let name = |element: &Bytes| {
                let bytes = before.len() + element.len() + behind.len();
                (bytes <= KEY_BYTES_MAX).then(|| [before, element, behind].concat())
            };
            let keys: Vec<_> = some.iter().map(name).collect();
            let physical = on.row().physical;
            hint::give(on.reader, keys.iter().flatten().map(|key| space::meta(physical, key)));
            for (element, key) in some.iter().zip(keys) {
                // If the name is too long for a key, there is no value.
                take(element, key.map_or(Ok(Reply::Nil), |key| value_of(on, &key, field))?)?;
            }
        }
        Ok(())
    }
}

/// The string at `key`, or a field of the hash there; nil for other types.
fn value_of(on: &ReadContext<'_>, key: &[u8], field: Option<&[u8]>) -> CommandResult {
    if let Some(served) = &on.databases.served {
        check_derived_key(served, on.db, key)?;
    }
    let Some(record) = on.find(key)? else { return Ok(Reply::Nil) };
    match (field, record.kind()) {
        (None, Kind::String) => Ok(record.reply(on.copies)),
        (Some(field), Kind::Hash) => match CollectionView::of(on.reader, &record)?.get(field)? {
            Some(value) if !ExpiredFields::of(on, &record).has(field)? => {
                Ok(dictionary::reply(&value, on.copies))
            }
            _ => Ok(Reply::Nil),
        },
        _ => Ok(Reply::Nil),
    }
}
