//! Skips data that Quorate does not support: arrays and module data. The data is parsed only to
//! find its end and the module's name.

use std::io::BufRead;

use super::input::Input;
use crate::error::Cause;
use crate::format::module;

/// Skips an array: `elements | 0, or 1 and the next index | { index | tag | value } ...`.
pub(super) fn array(input: &mut Input<impl BufRead>) -> Result<(), Cause> {
    let count = input.number()?;
    if input.number()? != 0 {
        input.number()?;
    }
    for _ in 0..count {
        let _index = input.number()?;
        match input.number()? {
            0 | 3 => input.skip_string()?,
            1 | 2 => input.skip(8)?,
            _ => return Err(Cause::Damaged("an array element has an unknown encoding")),
        }
    }
    Ok(())
}

/// Skips a module's data, and returns the name that is encoded in its `id`.
pub(super) fn module(id: u64, input: &mut Input<impl BufRead>) -> Result<String, Cause> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    module_values(input)?;
    // Nine letters of six bits, then ten bits of a version.
    let letter = |nth: u32| LETTERS.get(((id >> (58 - 6 * nth)) % 64) as usize).copied();
    Ok((0..9).filter_map(letter).map(char::from).collect())
}

/// Skips the module metadata of a key: `classes | { 4 bytes | values } ...`.
pub(super) fn key_metadata(input: &mut Input<impl BufRead>) -> Result<(), Cause> {
    for _ in 0..input.number()? {
        input.skip(4)?;
        module_values(input)?;
    }
    Ok(())
}

fn module_values(input: &mut Input<impl BufRead>) -> Result<(), Cause> {
    loop {
        match input.number()? {
            module::END => return Ok(()),
            1 | 2 => input.skip_numbers(1)?,
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            module::STRING => input.skip_string()?,
            _ => return Err(Cause::Damaged("a module's data has an unknown encoding")),
        }
    }
}
