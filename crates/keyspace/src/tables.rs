//! The share of the memory that the system's own tables may take: names of requests, and scripts.
//!
//! They count towards the memory limit, and no command of a user removes them. Without a share they
//! could fill an empty store. All members must forget the same records, so the leader writes the
//! limit into the state.

use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, Reader};

use crate::applying::Applying;
use crate::codec::Decoder;
use crate::keyspace::Keyspace;
use crate::space::damaged;
use crate::stop::Outcome;
use crate::{number, once, scripts, system};

/// From this limit on, the tables reach their fixed limits before their shares.
const AMPLE_BYTES: u64 = 2 << 30;
/// The memory of the two records of a request or a script, besides their bytes.
pub(crate) const OVERHEAD_BYTES: u64 = 160;

/// The memory for the names of requests and their replies.
pub(crate) fn share_of_requests(memory_limit: u64) -> u64 {
    memory_limit / 4
}

/// The memory for the scripts of EVAL, and as much for those of SCRIPT LOAD.
pub(crate) fn share_of_scripts(memory_limit: u64) -> u64 {
    memory_limit / 16
}

/// The limit that the state has; [`u64::MAX`] if there is none.
pub(crate) fn load(reader: &dyn Reader) -> Result<u64, EngineError> {
    let Some(stored) = reader.get(system::memory_limit_key().as_slice())? else {
        return Ok(u64::MAX);
    };
    Decoder::new(&stored).u64().ok_or_else(|| damaged("memory limit"))
}

/// MEMORY.LIMIT bytes: stores the limit, and forgets what exceeds its shares.
pub(crate) fn limit(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let bytes = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    on.store.put_copy(system::memory_limit_key().as_slice(), &bytes.to_be_bytes())?;
    on.store.memory_limit = bytes;
    once::fit(on.store)?;
    scripts::fit(on.store)?;
    Ok(Reply::Ok)
}

impl Keyspace {
    /// The argument for MEMORY.LIMIT, if the tables are not sized for a cluster with this limit.
    pub fn limit_to_store(&self, memory_limit: u64) -> Option<u64> {
        let bytes = if memory_limit >= AMPLE_BYTES { u64::MAX } else { memory_limit };
        (bytes != self.store.memory_limit).then_some(bytes)
    }
}
