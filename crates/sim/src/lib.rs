//! The simulator: a whole cluster on one thread, from one seed.
//!
//! - [`world`]: simulated machines, with clocks, disks, a network and random numbers. It knows
//!   nothing about clusters.
//! - [`cluster`]: which machines are nodes, and the settings for a node's program.
//! - [`member`]: the real node as such a program. This is the only place where the product is used.
//! - [`engines`]: engines on simulated disks, which replace the disk engine.
//! - [`shards`]: where keys are, in a cluster with shards.
//! - [`growth`]: whether the cluster grows, and to which size.
//! - [`client`], [`history`]: what clients do, and the answers that they get.
//! - [`fault`]: the faults, and why the cluster must survive them.
//! - [`check`]: the checks, one file per property.
//! - [`observe`]: what members report to the checks.
//! - [`setup`], [`mod@run`]: the settings of one seed, and one run of all this.
//! - [`campaign`], [`mod@shrink`], [`coverage`]: running many seeds, making failing ones small, and
//!   checking that nothing was left out.
//! - [`toy`]: small programs, right and wrong, which replace the node to test the simulator itself.

pub mod campaign;
pub mod check;
pub mod client;
pub mod cluster;
pub mod coverage;
pub mod engines;
pub mod fault;
pub mod growth;
pub mod history;
pub mod http;
pub mod member;
pub mod observe;
pub mod resp;
pub mod run;
pub mod setup;
pub mod shards;
pub mod shrink;
pub mod toy;
pub mod world;
