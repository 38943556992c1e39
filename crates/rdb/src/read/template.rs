//! Decodes the compact hashes of Redis 8.10, which share their field names through templates.
//!
//! ```text
//! a template in a file   ID | how many | { name } ...
//! the names in a dump    0 | a listpack of names,  or  1 | how many | { name } ...
//!
//!             in a file                        in a dump
//! listpack    a listpack of ID and values      the names | a listpack of an unused ID and values
//! array       ID | { value } ...               the names | { value } ...
//! ```

use std::collections::BTreeMap;
use std::io::BufRead;

use super::input::{Input, PACK_BYTES_MAX};
use super::pack::{Encoding, PackedReader};
use crate::error::Cause;
use crate::format::form;
use crate::piece::{Field, PieceSize, ValuePiece};
use crate::write::listpack::Listpack;

/// The memory limit for all templates of a file, and the overhead of each template.
const TEMPLATES_BYTES_MAX: usize = 1024 * 1024 * 1024;
const TEMPLATE_BYTES: usize = 128;
/// The maximum listpack overhead per field name.
const NAME_BYTES: usize = 10;

const MISMATCH: Cause = Cause::Damaged("the values of a hash do not match its template");

/// The field names of each template that a file has defined so far, by ID.
#[derive(Debug, Default)]
pub(super) struct Templates {
    names: BTreeMap<u64, PackedReader>,
    bytes: usize,
}

impl Templates {
    fn get(&self, id: u64) -> Result<PackedReader, Cause> {
        self.names.get(&id).cloned().ok_or(Cause::Damaged("a hash has an undefined template"))
    }
}

/// Reads the definition of a template. Any error in the definition is fatal for the whole file,
/// because many keys may depend on the template.
pub(super) fn define(input: &mut Input<impl BufRead>) -> Result<(), Cause> {
    let id = input.number()?;
    let (names, bytes) = plain_names(input)?;
    if let Some(cause) = input.flaw.take() {
        return Err(cause);
    }
    let templates = &mut input.templates;
    templates.bytes += TEMPLATE_BYTES + bytes;
    if templates.bytes > TEMPLATES_BYTES_MAX {
        let what = format!("hash templates of more than {TEMPLATES_BYTES_MAX} bytes in total");
        return Err(Cause::Unsupported(what));
    }
    match templates.names.insert(id, names) {
        None => Ok(()),
        Some(_) => Err(Cause::Damaged("a hash template is defined twice")),
    }
}

/// Reads a count and that many names. Also returns the memory that the names take at most.
fn plain_names(input: &mut Input<impl BufRead>) -> Result<(PackedReader, usize), Cause> {
    let (mut names, mut bytes) = (Listpack::default(), 0);
    for _ in 0..input.number()? {
        let name = input.text()?;
        bytes += NAME_BYTES + name.len();
        if bytes > PACK_BYTES_MAX {
            let what = format!("a hash template of more than {PACK_BYTES_MAX} bytes");
            return Err(Cause::Unsupported(what));
        }
        names.text(&name);
    }
    Ok((PackedReader::new(Encoding::Listpack, names.finish())?, bytes))
}

/// Reads the names that a dump contains in place of a template's ID.
fn inline_names(input: &mut Input<impl BufRead>) -> Result<PackedReader, Cause> {
    match input.number()? {
        0 => PackedReader::new(Encoding::Listpack, input.pack()?),
        1 => plain_names(input).map(|(names, _)| names),
        _ => Err(Cause::Damaged("the field names of a hash have an unknown encoding")),
    }
}

/// Returns the template ID with which a listpack begins, and the values after that ID.
fn packed_values(bytes: Vec<u8>) -> Result<(u64, PackedReader), Cause> {
    let mut values = PackedReader::new(Encoding::Listpack, bytes)?;
    Ok((values.number()?.cast_unsigned(), values))
}

/// A compact hash that is being read.
#[derive(Debug)]
pub(super) struct CompactHash {
    /// The names of the fields that are not read yet.
    names: PackedReader,
    /// The values of the unread fields, or `None` if the values follow in the input.
    values: Option<PackedReader>,
}

impl CompactHash {
    /// Reads the part of the hash that precedes its values. Returns `None` if the hash is invalid,
    /// in which case it has been read to its end and the error is recorded in `input`.
    pub(super) fn begin(form: u8, input: &mut Input<impl BufRead>) -> Result<Option<Self>, Cause> {
        let hash = match form {
            form::HASH_TEMPLATE_LISTPACK => {
                let names = inline_names(input)?;
                packed_values(input.pack()?).map(|(_, values)| Self { names, values: Some(values) })
            }
            form::HASH_TEMPLATE_LISTPACK_BY_ID => {
                packed_values(input.pack()?).and_then(|(id, values)| {
                    Ok(Self { names: input.templates.get(id)?, values: Some(values) })
                })
            }
            form::HASH_TEMPLATE_ARRAY => Ok(Self { names: inline_names(input)?, values: None }),
            _ => {
                // Without the template, the end of the value can't be found.
                let id = input.number()?;
                Ok(Self { names: input.templates.get(id)?, values: None })
            }
        };
        match hash {
            Ok(hash) if !hash.names.is_empty() => return Ok(Some(hash)),
            Ok(_) => input.spoil(Cause::Damaged("a collection has no elements")),
            Err(cause) => input.spoil(cause),
        }
        Ok(None)
    }

    pub(super) fn next_piece(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<ValuePiece>, Cause> {
        let (mut fields, mut fill) = (Vec::new(), PieceSize::default());
        while !fill.is_full() && !self.names.is_empty() {
            let name = self.names.text()?;
            let value = match self.values.as_mut().map(PackedReader::text) {
                None => input.text()?,
                Some(Ok(value)) => value,
                Some(Err(_)) => {
                    input.spoil(MISMATCH);
                    return Ok(None);
                }
            };
            fill.add(name.len() + value.len());
            fields.push(Field { name, value, deadline_ms: None });
        }
        if self.names.is_empty() && self.values.as_ref().is_some_and(|values| !values.is_empty()) {
            input.spoil(MISMATCH);
        }
        Ok((!fields.is_empty()).then_some(ValuePiece::Hash(fields)))
    }
}
