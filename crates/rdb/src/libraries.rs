//! Reads and writes the payload of FUNCTION DUMP. The payload contains an opcode and the source
//! code for each library, and ends with a version and a checksum like a DUMP payload.

use quorate_api::limits::COMMAND_BYTES_MAX;

use crate::error::{Cause, Error};
use crate::format::opcode;
use crate::read::{Input, unframed};
use crate::write::{framed, put_string};

/// The first version with libraries: Redis 7.0.
const VERSION: u16 = 10;

/// Encodes the libraries with the source `codes` as a FUNCTION DUMP payload.
pub fn dump(codes: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.push(opcode::LIBRARY);
        put_string(&mut out, code.as_ref());
    }
    framed(out, VERSION)
}

/// The code of each library in `payload`.
///
/// # Errors
/// The payload is damaged, contains other data, or decompresses to more than the command size
/// limit.
pub fn read(payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let (content, _) = unframed(payload)?;
    let (mut input, mut codes, mut bytes) = (Input::new(content), Vec::new(), 0);
    while input.offset < content.len() as u64 {
        let code = match input.byte() {
            Ok(opcode::LIBRARY) => input.text(),
            Ok(other) => Err(Cause::UnknownType(other)),
            Err(cause) => Err(cause),
        };
        let code = input.flaw.take().map_or(code, Err).map_err(|it| Error::at(input.offset, it))?;
        bytes += code.len() + size_of_val(&code);
        if bytes > COMMAND_BYTES_MAX {
            let (what, bytes) = ("the code of all libraries", bytes as u64);
            let cause = Cause::TooLong { what, bytes, bytes_max: COMMAND_BYTES_MAX };
            return Err(Error::at(input.offset, cause));
        }
        codes.push(code);
    }
    Ok(codes)
}
