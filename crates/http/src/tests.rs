//! The front-end as its clients see it: raw bytes through a pipe, a fake node behind the handle,
//! and a simple executor instead of a runtime.

mod backup;
mod cluster;
mod commands;
mod dashboard;
mod errors;
mod guards;
mod health;
mod hraftd;
mod huffleraft;
mod kv;
mod limits;
mod linger;
mod node;
mod pipe;
mod raftkv;
mod rights;
mod wire;
mod world;
