//! Simulates a whole cluster on one thread, deterministically from one seed.
//!
//! - [`world`] simulates hosts with clocks, disks, a network and random numbers. It knows nothing
//!   about clusters.
//! - [`cluster`] decides which hosts run nodes, and supplies the settings of each node.
//! - [`member`] runs the real node on a simulated host.
//! - [`engines`] replaces the disk engine with an engine that uses simulated disks.
//! - [`shards`] relates keys to slots and shards.
//! - [`growth`] defines whether the cluster grows, and to which size.
//! - [`client`] sends requests. [`history`] records the commands on registers and counters with
//!   their replies, and [`ledger`] records those of the other command families.
//! - [`tuning`] chooses settings and delays that make rare states common.
//! - [`fault`] plans and injects faults.
//! - [`check`] checks the results, with one module per property.
//! - [`observe`] passes the members' internal events to the checks.
//! - [`setup`] derives the settings from a seed, and [`mod@run`] runs one simulation.
//! - [`campaign`] runs many seeds, [`mod@shrink`] minimizes failing runs, and [`coverage`] reports
//!   the faults and code paths that were never exercised.
//! - [`toy`] replaces the node with small correct or defective servers, to test the simulator
//!   itself.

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
pub mod ledger;
pub mod member;
pub mod observe;
pub mod resp;
pub mod run;
pub mod setup;
pub mod shards;
pub mod shrink;
pub mod toy;
pub mod tuning;
pub mod world;
