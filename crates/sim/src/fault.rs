//! Defines the faults that the simulator injects into a cluster.
//!
//! This crate's `README.md` explains why the cluster must survive each fault. Each seed selects the
//! kinds of faults, their frequency and their duration, because a few kinds in quick succession
//! find more bugs than all kinds in every run.

pub mod act;
pub mod ambush;
pub mod area;
pub mod effect;
pub mod kind;
mod memory;
pub mod moment;
pub mod partition;
pub mod plan;
pub mod profile;
pub mod scene;

pub use act::FaultAction;
pub use ambush::TriggeredFault;
pub use effect::EffectTracker;
pub use kind::FaultKind;
pub(crate) use memory::MemoryFaults;
pub use moment::TriggerPoint;
pub use plan::{Fault, Plan, Step};
pub use profile::Profile;
pub use scene::HostSet;
