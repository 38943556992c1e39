//! The alarms that operators have raised through etcd's API. While there is one, the versioned keys
//! take nothing that adds data.
//!
//! ```text
//! [01][33] -> member u64 ...
//! ```

use bytes::Bytes;
use quorate_api::limits::MEMBERS_MAX;
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, Found, Reader};

use crate::applying::Applying;
use crate::keyspace::Keyspace;
use crate::stop::Outcome;
use crate::{number, system};

/// The alarm of a member stays when the member is removed.
const ALARMS_MAX: usize = 2 * MEMBERS_MAX;

/// The stored record; empty if there is none.
pub(crate) fn load(reader: &dyn Reader) -> Result<Bytes, EngineError> {
    Ok(reader.get(system::alarms_key().as_slice())?.map(Found::into_bytes).unwrap_or_default())
}

fn members(record: &[u8]) -> Vec<u64> {
    record.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
}

/// ALARM.SET member raised. Answers whether it was raised before.
pub(crate) fn set(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let member = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    let mut all = members(&on.store.alarms);
    let was_raised = all.extract_if(.., |other| *other == member).count() > 0;
    all.extend((args.at(2) == b"1").then_some(member));
    if all.len() > ALARMS_MAX {
        return Ok(Reply::err(format!("there are {ALARMS_MAX} alarms already; disarm them")));
    }
    on.store.alarms = all.into_iter().flat_map(u64::to_be_bytes).collect();
    on.store.put(system::alarms_key().as_slice(), on.store.alarms.clone())?;
    Ok(Reply::Int(was_raised.into()))
}

impl Keyspace {
    /// The members for which an operator has raised an alarm; 0 stands for all.
    pub fn raised_alarms(&self) -> Vec<u64> {
        members(&self.store.alarms)
    }
}
