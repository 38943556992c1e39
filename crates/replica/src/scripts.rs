//! Lua scripts and functions (`docs/decisions/0019`). No script runs when an entry is applied.
//!
//! ```text
//!   EVAL, FCALL        ─► a trial on the leader ─► an entry with the reply and the writes   proposing, trial
//!   EVAL_RO, FCALL_RO  ─► a read on this node                                               reads
//! ```
//!
//! Both begin on the loop, and start again on a lane if they exceed their [`budget`].

mod budget;
mod code;
mod context;
mod node;
mod proposing;
mod reads;
mod running_functions;
pub(crate) mod state;
pub(crate) mod trial;
