//! The tests of the interpreter from outside. They are one program, because each program costs a
//! build and a link.

#![allow(clippy::unwrap_used, reason = "test code outside of test functions")]

mod functions;
mod golden;
mod limits;
mod redis;
mod support;
