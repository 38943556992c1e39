//! Raises the limit on open files, because every connection needs a file descriptor.

use quorate_env::Env;

/// Files that are not connections of Redis clients: the default number of HTTP clients, and the
/// files for the log, the engine and other members.
const OTHERS: usize = quorate_api::limits::CONNECTIONS_MAX + 2048;

/// Raises the limit for `connections` connections. The server reports if that is not enough.
pub(crate) fn raise_file_limit(env: &Env, connections: usize) {
    env.net.files_max(connections.saturating_add(OTHERS));
}
