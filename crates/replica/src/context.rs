//! Provides what all components of a replica share: the Raft group, the links, the worker threads,
//! the client sessions, and the service state.

pub(crate) mod admission;
pub(crate) mod availability;
pub(crate) mod disk_share;
pub mod disk_state;
pub(crate) mod divergence;
pub mod effects;
pub(crate) mod jobs;
pub(crate) mod lanes;
pub(crate) mod links;
pub(crate) mod listeners;
pub(crate) mod local;
pub(crate) mod memory_share;
pub mod observer;
pub(crate) mod relay;
pub(crate) mod scrub_time;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod timestamp;
pub mod turn;
