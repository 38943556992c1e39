//! Limits the number of unauthenticated connections, and how long they may stay open.
//! [`crate::decode::AuthStatus`] limits the size of their requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::registry::ClientInfo;

/// The time that a client has to log in. Clients normally log in right after connecting.
pub(crate) const STRANGER_TIME: Duration = Duration::from_secs(60);
/// Unauthenticated connections may use at most `1 / SHARE` of the connection limit.
const SHARE: usize = 4;

/// The unauthenticated connections, by client ID.
#[derive(Debug, Default)]
pub(crate) struct UnauthenticatedClients(RefCell<BTreeMap<u64, Arc<ClientInfo>>>);

impl UnauthenticatedClients {
    /// Registers an unauthenticated connection. If there are too many, the oldest is closed, so
    /// that a new client always has time to log in.
    pub(crate) fn enter(&self, profile: &Arc<ClientInfo>, connections_max: usize) {
        let mut strangers = self.0.borrow_mut();
        drop(strangers.insert(profile.id, Arc::clone(profile)));
        if strangers.len() > (connections_max / SHARE).max(1)
            && let Some((_, oldest)) = strangers.pop_first()
        {
            tracing::debug!(addr = %oldest.addr, "closed: too many clients have not logged in");
            oldest.kill();
        }
    }

    /// Unregisters a connection that has logged in or closed.
    pub(crate) fn leave(&self, id: u64) {
        drop(self.0.borrow_mut().remove(&id));
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Mono;

    use super::*;
    use crate::registry::ClientRegistry;

    #[test]
    fn the_oldest_stranger_makes_space_for_the_next_one() {
        let (registry, strangers) = (ClientRegistry::default(), UnauthenticatedClients::default());
        let enter = || {
            let profile = registry.enter(String::new(), String::new(), Mono(Duration::ZERO));
            strangers.enter(&profile, 8);
            profile
        };
        let [first, second] = [enter(), enter()];
        strangers.leave(first.id);
        let third = enter();
        assert!(!second.is_killed());
        let fourth = enter();
        let killed = [first, second, third, fourth].map(|profile| profile.is_killed());
        assert_eq!(killed, [false, true, false, false]);
    }
}
