//! Implements `CONFIG SET busy-reply-threshold`, which sets how long writes wait for a running
//! script while this node is the leader.

use std::time::Duration;

use quorate_node::Config;
use quorate_resp::Setting;

use crate::member::NodeApiProxy;

/// Returns the `busy-reply-threshold` setting, in milliseconds, initialized from `config`.
pub(crate) fn setting(member: &NodeApiProxy, config: &Config) -> Setting {
    let (member, shown) = (member.clone(), config.busy_reply_threshold.as_millis().to_string());
    Setting::changeable("busy-reply-threshold", shown, move |text| {
        let ms: u64 = text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
        let node = member.node().ok_or("this node is still loading its data; try again later")?;
        node.set_busy_reply_threshold(Duration::from_millis(ms));
        Ok(ms.to_string())
    })
}
