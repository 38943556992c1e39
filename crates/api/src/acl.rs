//! Implements Redis ACLs: decides from a user's rules and a command's arguments whether the user
//! may execute the command.
//!
//! A [`User`] is built by applying rules such as `+@read` and `~app:*` in order. A [`User`] does
//! not contain its own name and is independent of how users are stored (`docs/design/security.md`).

mod allowed;
mod denied;
mod key_names;
mod login;
mod proof;
mod roles;
mod selector;
mod user;
mod users;
mod versioned;
mod watch_rights;

pub(crate) use denied::full_name;
pub use denied::{AclDenial, IN_SCRIPT, MissingPermission};
pub use key_names::ReadableKeys;
pub use login::{Authenticator, LOGIN_WAIT_MAX, ValidCredential, catch_up_for_login};
pub use proof::{Caller, Credentials, LogoutReason};
pub use roles::{Permission, ROLES_FORMAT, ROOT, Role, Roles, gives_a_role};
pub use selector::RuleError;
pub use user::{Rules, User, digest, merge, sought};
pub use users::{AclVersion, SharedUsers, StoredUser, UserChanges, Users};
pub use watch_rights::WatchPermissions;

/// Returns true if `name` contains only bytes that are allowed in a user or role name.
pub fn is_name(name: &[u8]) -> bool {
    !selector::has_spaces(name)
}

/// The ACL user for clients that do not specify a user name.
pub const DEFAULT_USER: &[u8] = b"default";

/// The prefix of a random node password that no client knows. A node uses this placeholder to
/// prevent logins as `default` until that user's configured passwords are loaded.
#[doc(hidden)]
pub const PLACEHOLDER_PASSWORD_PREFIX: &str = "\0placeholder:";

#[cfg(test)]
mod tests;
