//! Contains `quorate watch` and `quorate lock`. Both commands use the `/v1/versioned` HTTP API, and
//! fail over to another node if their node fails.

mod child;
pub(crate) mod lock;
pub(crate) mod watch;

use std::time::Duration;

use serde_json::Value;

/// The pause before the next node is asked.
const PAUSE: Duration = Duration::from_millis(100);

/// A field that must be a string.
fn text<'a>(value: &'a Value, name: &str) -> Result<&'a str, String> {
    value
        .get(name)
        .and_then(Value::as_str)
        .ok_or_else(|| format!("the node's response is missing the field {name}"))
}
