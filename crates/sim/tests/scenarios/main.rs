//! Collects the scenario tests, which run real nodes in the simulator, inject faults at chosen
//! moments and check each reply.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that meets something else than it expects is to fail there"
)]

mod addresses;
mod bootstrap;
mod broken_links;
mod caches;
mod catching_up;
mod clocks;
mod damage;
mod deliveries;
mod divergence;
mod eviction;
mod failover;
mod far_shards;
mod front_threads;
mod full_disk;
mod growing;
mod growth_faults;
mod handshakes;
mod healing;
mod hot_paths;
mod lanes;
mod leaderless;
mod links;
mod long;
mod machines;
mod memory;
mod messages;
mod moves;
mod namespaces;
mod older_disk;
mod outages;
mod overload;
mod overtaking;
mod pipelines;
mod queues;
mod random;
mod removal;
mod replacement;
mod round_trips;
mod scale;
mod scripts;
mod scrub;
mod shards;
mod sim;
mod slow_disk;
mod snapshots;
mod spare;
mod splits;
mod staging;
mod subscribers;
mod succession;
mod take_over;
mod transfers;
mod turns;
mod users;
mod versioned;
mod versioned_bounds;
