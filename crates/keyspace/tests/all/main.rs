//! Collects the keyspace's integration tests into one executable, because each additional
//! executable would have to be compiled and linked separately.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code outside of test functions"
)]

mod cleaning;
mod cold_writes;
mod costs;
mod formats;
mod growing;
mod mirror;
mod versioned;
