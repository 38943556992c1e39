//! Delays the commands that Redis serves while it loads its data, but that need this node's data.
//!
//! Clients do not expect `LOADING` for such a command, and many send it only once per connection.
//! Administrative commands wait too, because the stored users may forbid them.

use std::time::Duration;

use quorate_api::command::{Family, Flags};
use quorate_api::{Args, CommandId as Id, Spec};

use super::Session;
use crate::blocked::StallReason;
use crate::words::is;

/// How often a delayed command checks whether the node has loaded its data.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Session {
    /// Blocks the connection and returns true if the command must wait until the node has loaded.
    /// `flags` are those of the subcommand, if there is one.
    pub(super) fn waits_for_loading(&mut self, spec: &Spec, flags: Flags, args: Args<'_>) -> bool {
        let subscribes = matches!(spec.id, Id::Subscribe | Id::Psubscribe | Id::Ssubscribe);
        let must_wait = !self.server.is_draining()
            && ((self.server.is_loading() && self.needs_node(spec, flags, args))
                || (subscribes && self.server.channels().is_starting()));
        if must_wait {
            self.blocked = StallReason::Retry(self.server.env.clock.sleep(POLL_INTERVAL));
        }
        must_wait
    }

    fn needs_node(&self, spec: &Spec, flags: Flags, args: Args<'_>) -> bool {
        match spec.id {
            Id::Auth | Id::Hello => self.has_unknown_credentials(spec, args),
            Id::Acl | Id::Monitor | Id::Watch => true,
            Id::Client if is(args.at(1), "TRACKING") => true,
            // LASTSAVE and SHUTDOWN have no command ID of their own, and use the ID of SYNC.
            Id::Sync => flags.has(Flags::ANYTIME),
            // Sentinel and Cluster clients need not wait, because they can ask another node.
            Id::Sentinel | Id::Cluster => false,
            _ => {
                spec.family == Family::PubSub
                    || (flags.has(Flags::ANYTIME) && flags.has(Flags::ADMIN))
            }
        }
    }
}
