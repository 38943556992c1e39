//! Tests the log on a disk that distinguishes *written* data from *durable* data.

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
