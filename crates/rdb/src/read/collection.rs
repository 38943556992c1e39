//! Decodes the RDB encodings of lists, sets, sorted sets and hashes.
//!
//! ```text
//! plain        how many | { element } ...
//! packed       a string with a listpack, a ziplist or a set of integers
//! quicklist    how many | { [1: an element, 2: a listpack] | string } ...
//!
//! a field with a deadline
//!   Redis      the earliest deadline u64 comes before all; 0 or how much later plus 1 | name | value
//!   packed     the same u64; name | value | deadline or 0
//!   Valkey     name | value | deadline u64 or -1
//! ```

use std::io::BufRead;

use super::input::Input;
use super::pack::{Encoding, PackedReader, parse};
use crate::error::Cause;
use crate::format::{form, known};
use crate::piece::{Field, Kind, PieceSize, ValuePiece};

/// A collection that is being read.
#[derive(Debug)]
pub(super) struct CollectionReader {
    form: u8,
    /// The number of elements or packed nodes that have not been read yet.
    left: u64,
    pack: Option<PackedReader>,
    /// The earliest deadline of a field.
    earliest_ms: u64,
    has_elements: bool,
}

/// An element of any type.
#[derive(Default)]
struct Element {
    name: Vec<u8>,
    value: Vec<u8>,
    score: f64,
    deadline_ms: Option<u64>,
}

/// Returns the type and packed encoding of the collection with type byte `form`, or `None` if
/// `form` is not such a collection.
pub(super) fn layout(form: u8) -> Option<(Kind, Option<Encoding>)> {
    use Encoding::{Integers, Listpack, Ziplist};
    Some(match form {
        form::LIST => (Kind::List, None),
        form::LIST_ZIPLIST | form::QUICKLIST => (Kind::List, Some(Ziplist)),
        form::QUICKLIST_2 => (Kind::List, Some(Listpack)),
        form::SET => (Kind::Set, None),
        form::SET_OF_INTEGERS => (Kind::Set, Some(Integers)),
        form::SET_LISTPACK => (Kind::Set, Some(Listpack)),
        form::ZSET | form::ZSET_OF_TEXT => (Kind::Zset, None),
        form::ZSET_ZIPLIST => (Kind::Zset, Some(Ziplist)),
        form::ZSET_LISTPACK => (Kind::Zset, Some(Listpack)),
        form::HASH | form::HASH_WITH_DEADLINES | form::VALKEY_HASH_WITH_DEADLINES => {
            (Kind::Hash, None)
        }
        form::HASH_ZIPLIST => (Kind::Hash, Some(Ziplist)),
        form::HASH_LISTPACK | form::HASH_LISTPACK_WITH_DEADLINES => (Kind::Hash, Some(Listpack)),
        _ => return None,
    })
}

impl CollectionReader {
    /// Reads what comes before the elements.
    pub(super) fn begin(form: u8, input: &mut Input<impl BufRead>) -> Result<Self, Cause> {
        let has_earliest =
            matches!(form, form::HASH_WITH_DEADLINES | form::HASH_LISTPACK_WITH_DEADLINES);
        let earliest_ms = if has_earliest { input.u64()? } else { 0 };
        let is_one_pack = matches!(layout(form), Some((_, Some(_))))
            && !matches!(form, form::QUICKLIST | form::QUICKLIST_2);
        let left = if is_one_pack { 1 } else { input.number()? };
        Ok(Self { form, left, pack: None, earliest_ms, has_elements: false })
    }

    pub(super) fn next_piece(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<ValuePiece>, Cause> {
        let (kind, encoding) = layout(self.form).ok_or(Cause::UnknownType(self.form))?;
        let (mut elements, mut fill) = (Vec::new(), PieceSize::default());
        while !fill.is_full()
            && let Some(element) = self.next_element(kind, encoding, input)?
        {
            if element.score.is_nan() {
                input.spoil(Cause::Damaged("a score is not a number"));
            }
            fill.add(element.name.len() + element.value.len());
            elements.push(element);
        }
        if elements.is_empty() {
            if !self.has_elements {
                input.spoil(Cause::Damaged("a collection has no elements"));
            }
            return Ok(None);
        }
        self.has_elements = true;
        let field = |Element { name, value, deadline_ms, .. }| Field { name, value, deadline_ms };
        let all = elements.into_iter();
        Ok(Some(match kind {
            Kind::Hash => ValuePiece::Hash(all.map(field).collect()),
            Kind::Zset => ValuePiece::Zset(all.map(|it| (it.name, it.score)).collect()),
            Kind::Set => ValuePiece::Set(all.map(|it| it.name).collect()),
            _ => ValuePiece::List(all.map(|it| it.name).collect()),
        }))
    }

    fn next_element(
        &mut self,
        kind: Kind,
        encoding: Option<Encoding>,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<Element>, Cause> {
        loop {
            if let Some(pack) = self.pack.as_mut().filter(|pack| !pack.is_empty()) {
                match packed_element(self.form, kind, pack) {
                    Ok(element) => return Ok(Some(element)),
                    Err(cause) => input.spoil(cause),
                }
            }
            self.pack = None;
            let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
            self.left = left;
            let container = if self.form == form::QUICKLIST_2 { input.number()? } else { 2 };
            match (encoding, container) {
                (None, _) | (_, 1) => return self.plain_element(input).map(Some),
                (Some(encoding), 2) => match PackedReader::new(encoding, input.pack()?) {
                    Ok(pack) => self.pack = Some(pack),
                    Err(cause) => input.spoil(cause),
                },
                _ => return Err(Cause::Damaged("a quicklist node has an unknown encoding")),
            }
        }
    }

    fn plain_element(&self, input: &mut Input<impl BufRead>) -> Result<Element, Cause> {
        let later = if self.form == form::HASH_WITH_DEADLINES { input.number()? } else { 0 };
        let mut element = Element { name: input.text()?, ..Element::default() };
        match self.form {
            form::ZSET => element.score = f64::from_bits(input.u64()?),
            form::ZSET_OF_TEXT => element.score = score_of_text(input)?,
            form::HASH | form::HASH_WITH_DEADLINES => {
                element.value = input.text()?;
                let deadline_ms =
                    later.checked_sub(1).map(|it| self.earliest_ms.saturating_add(it));
                element.deadline_ms = deadline_ms.map(deadline);
            }
            form::VALKEY_HASH_WITH_DEADLINES => {
                element.value = input.text()?;
                element.deadline_ms = known(input.u64()?).map(deadline);
            }
            _ => {}
        }
        Ok(element)
    }
}

/// Converts a stored expiry time to one that commands accept. Servers treat it as signed, so the
/// highest values are in the past.
pub(super) fn deadline(ms: u64) -> u64 {
    ms.cast_signed().max(1).cast_unsigned()
}

fn packed_element(form: u8, kind: Kind, pack: &mut PackedReader) -> Result<Element, Cause> {
    let mut element = Element { name: pack.text()?, ..Element::default() };
    match kind {
        Kind::Zset => element.score = parse(&pack.text()?).unwrap_or(f64::NAN),
        Kind::Hash => element.value = pack.text()?,
        _ => {}
    }
    if form == form::HASH_LISTPACK_WITH_DEADLINES {
        let ms = pack.number()?.cast_unsigned();
        element.deadline_ms = (ms != 0).then(|| deadline(ms));
    }
    Ok(element)
}

/// Reads a score in the text encoding used before Redis 4.
fn score_of_text(input: &mut Input<impl BufRead>) -> Result<f64, Cause> {
    Ok(match input.byte()? {
        253 => f64::NAN,
        254 => f64::INFINITY,
        255 => f64::NEG_INFINITY,
        length => parse(&input.bytes(length.into())?).unwrap_or(f64::NAN),
    })
}
