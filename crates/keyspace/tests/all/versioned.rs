//! Tests the versioned (etcd) keys on both storage engines.

mod bounds;
mod cases;
mod model;
mod node;
mod random;
