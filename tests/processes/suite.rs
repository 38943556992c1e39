//! Tests clusters of real `quorate serve` processes on the loopback interface with unmodified
//! clients. The tests kill, pause and restart nodes under load, fill their disks and simulate power
//! failures.
//!
//! Run the suite with `cargo xtask test --test processes -- --test-threads=2`. A failure prints the
//! seed, a command to reproduce it, and the end of every node's log. If a tool such as `redis-cli`
//! or `curl` is missing, the test is skipped with a message. With `CI=true` the test fails instead,
//! unless a container may legitimately lack the requirement (see `power_loss.rs`).

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stderr,
    reason = "test code outside of test functions, which drives processes of this machine"
)]

mod alarms;
mod audit;
mod backup;
mod bootstrap;
mod buffers;
mod client;
mod cluster;
mod collections;
mod confirmation;
mod connections;
mod crash;
mod curl;
mod damage;
mod data_commands;
mod directory;
mod documents;
mod engine;
mod etcd;
mod every_member;
mod every_type;
mod expiry;
mod export;
mod failing_sync;
mod failover;
#[cfg(feature = "failpoints")]
mod failpoints;
mod full_disk;
mod functions;
mod gate;
mod handover;
mod healing;
mod http;
mod http_commands;
mod http_diagnosis;
mod http_keys;
mod http_versioned;
mod idempotency;
mod image;
mod import;
mod inspect;
mod io_threads;
mod joining;
#[path = "../kit/launcher.rs"]
mod launcher;
mod leaving;
mod life;
mod loading;
mod lost_disk;
mod lua;
mod member_tls;
mod members;
mod memory;
mod monitoring;
mod operations;
mod operator;
mod other_node;
mod other_syncs;
mod packages;
mod partition;
mod patience;
mod pause;
mod power_loss;
mod presentation;
mod process;
mod pubsub;
mod quorate;
mod readme;
mod recovery;
mod redis_collections;
mod redis_differential;
mod redis_py;
mod redis_rs;
mod redis_streams;
mod redis_tools;
mod replicas;
mod schedule;
mod scripts;
mod security;
mod seed;
mod sessions;
mod settings;
mod shards;
mod shutdown;
mod snapshot;
mod splits;
mod stored;
mod strace;
mod take_over;
mod tls;
mod tool;
mod tools;
mod torture;
mod tracking;
mod translation;
mod unblock;
mod unix_socket;
mod upgrade;
mod users;
mod wall_clock;
mod watch_and_lock;
mod wire;
mod writer;
