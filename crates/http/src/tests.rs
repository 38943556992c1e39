//! Tests the HTTP front-end from a client's point of view. The tests send raw bytes through an
//! in-memory pipe, and use a fake node and a simple executor instead of a runtime.

mod backup;
mod buffers;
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
mod query;
mod raftkv;
mod rights;
mod session;
mod wire;
mod world;
