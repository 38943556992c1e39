//! Selects the decoder for a value's type, and skips the rest of a value that is damaged or
//! unsupported.

use std::io::BufRead;

use super::collection::{self, CollectionReader};
use super::foreign;
use super::input::Input;
use super::stream::StreamReader;
use super::template::CompactHash;
use crate::document;
use crate::error::{Cause, Error};
use crate::format::{Version, form, module};
use crate::piece::{Kind, ValuePiece};

/// Parses the string in which a document is stored.
type DocumentParser = fn(&[u8]) -> Result<ValuePiece, Cause>;

/// The state of the decoder for the unread part of a value.
#[derive(Debug)]
pub(super) enum ValueReader {
    String,
    Json(DocumentParser),
    Collection(CollectionReader),
    CompactHash(CompactHash),
    Stream(Box<StreamReader>),
    End,
}

/// True if `form` is a type byte of this RDB version that can be decoded, or at least skipped.
pub(super) fn is_known(form: u8, version: Version) -> bool {
    match (form, version) {
        (6 | 8, _) => false,
        (..=form::STREAM_3, _)
        | (form::VALKEY_HASH_WITH_DEADLINES, Version::Valkey(_))
        | (form::HASH_WITH_DEADLINES..=form::HASH_TEMPLATE_ARRAY_BY_ID, Version::Redis(_)) => true,
        _ => false,
    }
}

impl ValueReader {
    /// Starts reading a value of a known `form`. After a recoverable error, the value is skipped.
    pub(super) fn begin(form: u8, input: &mut Input<impl BufRead>) -> Result<(Kind, Self), Error> {
        let begun = Self::head(form, input).map_err(|cause| Error::at(input.offset, cause))?;
        let mut value = match begun {
            Some(begun) if input.flaw.is_none() => return Ok(begun),
            Some((_, value)) => value,
            None => Self::End,
        };
        Err(value.pass_over(input))
    }

    /// Reads the start of a value. If Quorate can't store the value, records a recoverable error in
    /// `input` and returns `None`.
    fn head(form: u8, input: &mut Input<impl BufRead>) -> Result<Option<(Kind, Self)>, Cause> {
        let foreign = match form {
            form::STRING => return Ok(Some((Kind::String, Self::String))),
            form::STREAM | form::STREAM_2 | form::STREAM_3 | form::STREAM_4 | form::STREAM_5 => {
                return Ok(Some((
                    Kind::Stream,
                    Self::Stream(StreamReader::begin(form, input)?.into()),
                )));
            }
            form::MODULE => match input.number()? {
                module::JSON_TEXT => return Ok(Some((Kind::Json, Self::Json(document::parse)))),
                module::JSON_CBOR => {
                    return Ok(Some((Kind::Json, Self::Json(document::parse_cbor))));
                }
                id => skip_module(id, input)?,
            },
            form::HASH_TEMPLATE_LISTPACK..=form::HASH_TEMPLATE_ARRAY_BY_ID => {
                let hash = CompactHash::begin(form, input)?;
                return Ok(hash.map(|hash| (Kind::Hash, Self::CompactHash(hash))));
            }
            form::ARRAY => foreign::array(input).map(|()| "an array".to_owned())?,
            form::HASH_ZIPMAP => {
                input.skip_string()?;
                "a hash in the zipmap encoding of Redis 2.4; load and save the data with a newer \
                 server first"
                    .to_owned()
            }
            _ => {
                let (kind, _) = collection::layout(form).ok_or(Cause::UnknownType(form))?;
                return Ok(Some((kind, Self::Collection(CollectionReader::begin(form, input)?))));
            }
        };
        input.spoil(Cause::Unsupported(foreign));
        Ok(None)
    }

    /// Returns the next piece, or `None` at the end of the value. After a recoverable error, the
    /// rest of the value is skipped.
    pub(super) fn next_piece(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<ValuePiece>, Error> {
        let piece = self.step(input).map_err(|cause| Error::at(input.offset, cause))?;
        if input.flaw.is_some() { Err(self.pass_over(input)) } else { Ok(piece) }
    }

    fn step(&mut self, input: &mut Input<impl BufRead>) -> Result<Option<ValuePiece>, Cause> {
        let piece = match self {
            Self::String => input.text().map(|text| Some(ValuePiece::String(text))),
            Self::Json(parse) => read_document(input, *parse),
            Self::CompactHash(hash) => hash.next_piece(input),
            Self::Collection(collection) => collection.next_piece(input),
            Self::Stream(stream) => stream.next_piece(input),
            Self::End => Ok(None),
        };
        if matches!(piece, Ok(None | Some(ValuePiece::String(_) | ValuePiece::Json(_))) | Err(_)) {
            *self = Self::End;
        }
        piece
    }

    /// Skips the rest of a value for which a recoverable error was recorded, and returns that
    /// error.
    fn pass_over(&mut self, input: &mut Input<impl BufRead>) -> Error {
        let offset = input.offset;
        loop {
            match self.step(input) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(cause) => return Error::at(input.offset, cause),
            }
        }
        let cause = input.flaw.take().expect("only a value with a flaw is passed over");
        Error { is_passable: true, ..Error::at(offset, cause) }
    }
}

/// Skips the value of a module, and returns its description for an error message.
fn skip_module(id: u64, input: &mut Input<impl BufRead>) -> Result<String, Cause> {
    let name = foreign::module(id, input)?;
    Ok(match document::unknown_encoding(id) {
        Some(version) => format!(
            "a JSON document in version {version} of the {name} encoding; copy it from a running \
             server with `quorate import --scan`"
        ),
        None => format!("a value of the module type {name}"),
    })
}

/// Reads a JSON document. If Quorate can't store the document, records a recoverable error in
/// `input` and returns `None`.
fn read_document(
    input: &mut Input<impl BufRead>,
    parse: DocumentParser,
) -> Result<Option<ValuePiece>, Cause> {
    let damaged = Cause::Damaged("a JSON document does not consist of one string");
    if input.number()? != module::STRING {
        return Err(damaged);
    }
    let bytes = input.document()?;
    if input.number()? != module::END {
        return Err(damaged);
    }
    Ok(parse(&bytes).map_err(|cause| input.spoil(cause)).ok())
}
