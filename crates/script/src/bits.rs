//! Implements Lua's `bit` library, which provides the 32-bit operations of LuaBitOp.

use std::rc::Rc;

use mlua::{Lua, Table, Value};

use crate::arguments::number;
use crate::run::RunState;

/// Creates the `bit` library table.
pub(crate) fn library(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let one = |name: &'static str, operation: fn(u32) -> u32| {
        let function = move |lua: &Lua, _: &RunState, args: &[Value]| {
            Ok(signed(operation(bits(lua, args, 0, name)?)))
        };
        library.set(name, run.function(lua, function)?)
    };
    one("tobit", |bits| bits)?;
    one("bnot", |bits| !bits)?;
    one("bswap", u32::swap_bytes)?;
    let all = |name: &'static str, operation: fn(u32, u32) -> u32| {
        let function = move |lua: &Lua, _: &RunState, args: &[Value]| {
            let mut result = bits(lua, args, 0, name)?;
            for position in 1..args.len() {
                result = operation(result, bits(lua, args, position, name)?);
            }
            Ok(signed(result))
        };
        library.set(name, run.function(lua, function)?)
    };
    all("band", |left, right| left & right)?;
    all("bor", |left, right| left | right)?;
    all("bxor", |left, right| left ^ right)?;
    let shift = |name: &'static str, operation: fn(u32, u32) -> u32| {
        let function = move |lua: &Lua, _: &RunState, args: &[Value]| {
            Ok(signed(operation(bits(lua, args, 0, name)?, bits(lua, args, 1, name)? & 31)))
        };
        library.set(name, run.function(lua, function)?)
    };
    shift("lshift", |bits, by| bits << by)?;
    shift("rshift", |bits, by| bits >> by)?;
    shift("arshift", |bits, by| (bits.cast_signed() >> by).cast_unsigned())?;
    shift("rol", u32::rotate_left)?;
    shift("ror", u32::rotate_right)?;
    library.set("tohex", run.function(lua, |lua, _, args| hexadecimal(lua, args))?)?;
    Ok(library)
}

/// The low 32 bits of an argument, rounded to the nearest integer, ties to even.
fn bits(lua: &Lua, args: &[Value], position: usize, name: &str) -> mlua::Result<u32> {
    const RANGE: f64 = 4_294_967_296.0;
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the low 32 bits")]
    Ok(match args.get(position) {
        Some(Value::Integer(number)) => *number as u32,
        _ => number(lua, args, position, name)?.round_ties_even().rem_euclid(RANGE) as u32,
    })
}

/// Reinterprets `bits` as signed, because LuaBitOp returns signed 32-bit results.
fn signed(bits: u32) -> i32 {
    bits.cast_signed()
}

fn hexadecimal(lua: &Lua, args: &[Value]) -> mlua::Result<String> {
    let mut rest = bits(lua, args, 0, "tohex")?;
    let digits = if args.len() < 2 { 8 } else { bits(lua, args, 1, "tohex")?.cast_signed() };
    let mut text = String::new();
    for _ in 0..digits.unsigned_abs().min(8) {
        text.insert(0, char::from_digit(rest & 15, 16).unwrap_or('0'));
        rest >>= 4;
    }
    if digits < 0 {
        text.make_ascii_uppercase();
    }
    Ok(text)
}
