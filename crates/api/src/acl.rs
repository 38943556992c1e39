//! Who may do what: Redis' ACL, as a function of a user's rules and a command's arguments.
//!
//! A [`User`] is built by applying rules in order (`+@read`, `~app:*`), and decides whether a
//! command may be executed. It knows neither its own name nor where users are stored
//! (`docs/decisions/0025`).

mod allowed;
mod denied;
mod login;
mod proof;
mod roles;
mod selector;
mod user;
mod users;
mod versioned;
mod watch_rights;

pub(crate) use denied::full_name;
pub use denied::{Denied, IN_SCRIPT};
pub use login::{Logins, Way};
pub use proof::{Caller, Ended, Proof};
pub use roles::{Permission, ROLES_FORMAT, ROOT, Role, Roles, gives_a_role};
pub use selector::Wrong;
pub use user::{Rules, User, digest, merge, sought};
pub use users::{AclVersion, Known, Roster, Users};
pub use watch_rights::WatchRights;

/// True for a possible name of a user or of a role.
pub fn is_name(name: &[u8]) -> bool {
    !selector::has_spaces(name)
}

/// The user of clients that name none.
pub const DEFAULT_USER: &[u8] = b"default";

#[cfg(test)]
mod tests;
