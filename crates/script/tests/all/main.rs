//! Collects the interpreter's integration tests into one executable, because each additional
//! executable would have to be compiled and linked separately.

#![allow(clippy::unwrap_used, reason = "test code outside of test functions")]

mod functions;
mod golden;
mod limits;
mod redis;
mod support;
