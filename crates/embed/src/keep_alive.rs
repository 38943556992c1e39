//! Implements the `tcp-keepalive` setting: how long a connection can be idle before the operating
//! system sends keepalive probes.
//!
//! A client that loses power or its NAT mapping never closes its connection. Without probes, the
//! connection would stay open indefinitely.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::settings::TCP_KEEPALIVE;
use quorate_resp::ConfigParameter;

/// The default idle time before keepalive probes start, which is the same as in Redis.
const IDLE_SECONDS: u64 = 300;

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
    pub(crate) fn setting(&self) -> ConfigParameter {
        let (keep_alive, initial) = (self.clone(), self.idle_seconds.get().to_string());
        let parse = |text: &str| TCP_KEEPALIVE.parse_config(text);
        let apply = move |seconds: u64| keep_alive.idle_seconds.set(seconds);
        ConfigParameter::changeable(TCP_KEEPALIVE.name, initial, parse, apply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::NodeApiProxy;

    #[test]
    fn config_set_tcp_keepalive_changes_the_idle_time_and_rejects_invalid_values() {
        let keep_alive = TcpKeepAliveSetting::default();
        let settings = vec![keep_alive.setting()];
        let options = quorate_resp::Options { settings, ..quorate_resp::Options::default() };
        let env = quorate_env::real::env();
        let member = NodeApiProxy::new(&env, &quorate_node::Config::new("n1", "data"));
        let server = quorate_resp::PerThreadServer::new(Rc::new(member), env, options);
        let change = |text: &str| server.set("tcp-keepalive", text);
        let shown = || server.own_settings().remove("tcp-keepalive").unwrap();
        assert_eq!((shown().as_str(), keep_alive.idle()), ("300", Some(Duration::from_secs(300))));
        assert_eq!(change("060"), Ok(()));
        assert_eq!((shown().as_str(), keep_alive.idle()), ("60", Some(Duration::from_secs(60))));
        assert!(change("-1").is_err() && change("32768").is_err() && change("soon").is_err());
        assert_eq!(change("0"), Ok(()));
        assert_eq!((shown().as_str(), keep_alive.idle()), ("0", None));
    }
}
