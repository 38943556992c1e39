//! Limits the number of unauthenticated connections, and how long they may stay open.
//! [`crate::decode::AuthStatus`] limits the size of their requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::registry::ClientInfo;

/// The time that a client has to log in. Clients normally log in right after connecting.
pub(crate) const STRANGER_TIME: Duration = Duration::from_secs(60);
/// When the node is at its connection limit, it closes the oldest unauthenticated connection if
/// such connections exceed `1 / SHARE` of the limit.
const SHARE: usize = 4;

/// The unauthenticated connections, by client ID.
#[derive(Debug, Default)]
pub(crate) struct UnauthenticatedClients(RefCell<BTreeMap<u64, Arc<ClientInfo>>>);

impl UnauthenticatedClients {
    /// Registers an unauthenticated connection, which is one of `connections` in total. If such
    /// connections have filled the node, the oldest is closed, so that the next client can log in.
    pub(crate) fn enter(
        &self,
        profile: &Arc<ClientInfo>,
        connections: usize,
        connections_max: usize,
    ) {
        let mut unauthenticated = self.0.borrow_mut();
        drop(unauthenticated.insert(profile.id, Arc::clone(profile)));
        if connections >= connections_max
            && unauthenticated.len() > (connections_max / SHARE).max(1)
            && let Some((_, oldest)) = unauthenticated.pop_first()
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
    fn the_oldest_unauthenticated_client_is_evicted_only_at_the_connection_limit() {
        let (registry, unauthenticated) =
            (ClientRegistry::default(), UnauthenticatedClients::default());
        let enter = |connections| {
            let profile = registry.enter(String::new(), String::new(), Mono(Duration::ZERO));
            unauthenticated.enter(&profile, connections, 8);
            profile
        };
        let mut all = Vec::from_iter((1..8).map(enter));
        assert!(all.iter().all(|profile| !profile.is_killed()));
        unauthenticated.leave(all[0].id);
        all.push(enter(8));
        assert_eq!(Vec::from_iter((0..8).filter(|at| all[*at].is_killed())), [1]);

        all.iter().for_each(|profile| unauthenticated.leave(profile.id));
        assert!(!enter(8).is_killed(), "the last connection can log in");
    }
}
