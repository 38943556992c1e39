//! From commands to a log entry. A leader proposes it, and a follower forwards the commands.

pub(crate) mod batch;
pub(crate) mod bundles;
pub(crate) mod cleaning;
pub(crate) mod entry;
pub(crate) mod eviction;
pub(crate) mod free_space;
pub(crate) mod group_commit;
pub(crate) mod growth;
pub(crate) mod placed;
pub(crate) mod running_functions;
pub(crate) mod script_budget;
pub(crate) mod script_code;
pub(crate) mod script_node;
pub(crate) mod scripts;
pub(crate) mod staging;
pub(crate) mod surroundings;
pub(crate) mod trial;
pub(crate) mod writes;
