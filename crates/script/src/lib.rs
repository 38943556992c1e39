//! Runs Lua scripts and functions as Redis 7.2 does.
//!
//! An [`Interpreter`] is one Lua VM with its compiled scripts. It has no access to keys, clocks or
//! the Raft log. The caller provides a [`Host`], which executes each command and decides whether
//! the script may continue. A script cannot leave state behind for the next script, and cannot
//! catch a halt that the host requests. Limits on memory, nesting depth and time prevent a script
//! from crashing the process.
//!
//! The interpreter asks the host for permission to continue each time the script has done a fixed
//! amount of work. Work includes instructions, allocated or copied bytes, value conversions,
//! compilation and garbage collection. The same memory limit applies to the VM and to the data
//! built outside it: command arguments, encoded strings and the reply.

mod arguments;
mod bits;
mod bounds;
mod bytecode;
mod cache;
mod calls;
mod convert;
mod failure;
mod host;
mod interpreter;
mod json;
mod library;
mod meter;
mod msgpack;
mod number;
mod pack;
mod pattern;
pub mod portable;
mod random;
mod run;
mod sandbox;
mod shebang;
mod text;

pub use host::{Host, LogLevel, StopReason};
pub use interpreter::{CompiledLibraries, FunctionRef, Interpreter, Limits, Session};
pub use meter::QUESTION_STEPS;
pub use shebang::{Flags, flags};

/// Returns the hexadecimal SHA-1 of a script's text, which identifies the script in `EVALSHA`.
pub fn sha1_hex(body: &[u8]) -> [u8; 40] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let hash = sha1_smol::Sha1::from(body).digest().bytes();
    let mut name = [0; 40];
    for (pair, byte) in name.as_chunks_mut().0.iter_mut().zip(hash) {
        let digit = |value: u8| DIGITS.get(usize::from(value)).copied().unwrap_or_default();
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_has_the_same_sha1_as_in_redis() {
        assert_eq!(&sha1_hex(b"return 1"), b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    }
}
