//! Converts between a node's [`Config`] and its [`LiveSettings`].
//!
//! These functions are not methods of [`Config`], because the library exports that type.

use quorate_api::settings::LiveSettings;

use crate::context::config::Config;

/// Returns the live settings in `config`.
pub fn read(config: &Config) -> LiveSettings {
    LiveSettings {
        max_memory_bytes: config.max_memory_bytes,
        history_bytes: config.history_bytes,
        busy_reply_threshold: config.busy_reply_threshold,
    }
}

/// Stores `live` in `config`.
pub fn write(config: &mut Config, live: LiveSettings) {
    let LiveSettings { max_memory_bytes, history_bytes, busy_reply_threshold } = live;
    config.max_memory_bytes = max_memory_bytes;
    config.history_bytes = history_bytes;
    config.busy_reply_threshold = busy_reply_threshold;
}
