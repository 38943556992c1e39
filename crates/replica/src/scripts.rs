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

use quorate_consensus::Group;
use quorate_env::Env;

pub(crate) use self::node::is_read_only;
pub(crate) use self::proposing::Outcome;
use crate::apply::machine::Machine;
use crate::jobs::Jobs;
use crate::lanes::Lanes;
use crate::listeners::Listeners;
use crate::settings::Settings;

/// The other parts that scripts read or change.
pub(crate) struct Borrowed<'a> {
    pub(crate) env: &'a Env,
    pub(crate) settings: &'a Settings,
    /// The smallest memory limit of all members.
    pub(crate) memory_limit: u64,
    pub(crate) group: Option<&'a Group>,
    pub(crate) listeners: &'a dyn Listeners,
    pub(crate) jobs: &'a Jobs,
    pub(crate) lanes: &'a Lanes,
    /// Scripts leave no writes in it.
    pub(crate) machine: &'a mut Machine,
}
