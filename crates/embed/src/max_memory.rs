//! Implements `CONFIG SET maxmemory`, which changes the memory limit of the running node.
//!
//! The cluster enforces the smallest limit among the members that use the memory engine, because
//! every member must be able to apply each write that the leader accepts.

use quorate_api::size;
use quorate_node::Config;
use quorate_resp::Setting;

use crate::member::NodeApiProxy;

/// The value that means no memory limit. `CONFIG` represents it as 0, like Redis.
const NONE: u64 = u64::MAX;

/// Returns the `maxmemory` setting, initialized from `config`.
pub(crate) fn setting(member: &NodeApiProxy, config: &Config) -> Setting {
    let member = member.clone();
    let on_disk = config.keeps_on_disk();
    let bytes = if on_disk { NONE } else { config.max_memory_bytes };
    Setting::changeable("maxmemory", shown(bytes), move |text| {
        let bytes = size::parse(text).map_err(|_| "argument must be a memory value")?;
        let bytes = if bytes == 0 { NONE } else { bytes };
        if on_disk && bytes != NONE {
            return Err("maxmemory must be 0, because this node uses the disk engine".to_owned());
        }
        let node = member.node().ok_or("this node is still loading its data; try again later")?;
        node.limit_memory(bytes);
        Ok(shown(bytes))
    })
}

fn shown(bytes: u64) -> String {
    if bytes == NONE { "0".to_owned() } else { bytes.to_string() }
}
