//! Tests of the log, on a disk that distinguishes *written* from *durable*.

mod contract;
mod crash;
mod damage;
pub(crate) mod disk;
mod format;
mod full;
mod model;
mod pace;
mod random;
mod real;
mod small;
mod torn;
pub(crate) mod world;
