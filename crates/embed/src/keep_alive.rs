//! Implements the `tcp-keepalive` setting: how long a connection can be idle before the operating
//! system sends keepalive probes.
//!
//! A client that loses power or its NAT mapping never closes its connection. Without probes, the
//! connection would stay open indefinitely.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_resp::Setting;

/// The default idle time before keepalive probes start, which is the same as in Redis.
const IDLE_SECONDS: u64 = 300;
/// The largest value that Linux accepts.
const IDLE_SECONDS_MAX: u64 = 32_767;

/// The TCP keepalive time for new connections. `CONFIG SET tcp-keepalive` changes it.
#[derive(Clone, Debug)]
pub(crate) struct TcpKeepAliveSetting {
    /// The idle time before the first probe. 0 disables keepalive probes.
    idle_seconds: Rc<Cell<u64>>,
}

impl Default for TcpKeepAliveSetting {
    fn default() -> Self {
        Self { idle_seconds: Rc::new(Cell::new(IDLE_SECONDS)) }
    }
}

impl TcpKeepAliveSetting {
    /// Returns the idle time for [`quorate_env::Stream::keep_alive`], or `None` if disabled.
    pub(crate) fn idle(&self) -> Option<Duration> {
        Some(self.idle_seconds.get()).filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    /// Returns the `tcp-keepalive` setting for `CONFIG GET` and `CONFIG SET`.
    pub(crate) fn setting(&self) -> Setting {
        let idle_seconds = Rc::clone(&self.idle_seconds);
        let change = move |text: &str| {
            let seconds: u64 =
                text.parse().map_err(|_| "argument couldn't be parsed into an integer")?;
            if seconds > IDLE_SECONDS_MAX {
                return Err(format!("argument must be between 0 and {IDLE_SECONDS_MAX} inclusive"));
            }
            idle_seconds.set(seconds);
            Ok(seconds.to_string())
        };
        Setting::changeable("tcp-keepalive", self.idle_seconds.get().to_string(), change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_set_changes_what_the_next_connection_gets() {
        let keep_alive = TcpKeepAliveSetting::default();
        let setting = keep_alive.setting();
        let change = setting.change.unwrap();
        assert_eq!(
            (setting.value.as_str(), keep_alive.idle()),
            ("300", Some(Duration::from_secs(300)))
        );
        assert_eq!(change("060").as_deref(), Ok("60"));
        assert_eq!(keep_alive.idle(), Some(Duration::from_secs(60)));
        assert!(change("-1").is_err() && change("32768").is_err() && change("soon").is_err());
        assert_eq!(change("0").as_deref(), Ok("0"));
        assert_eq!(keep_alive.idle(), None);
    }
}
