//! Provides Redis protocol clients for the CLI commands that read and write data.

mod cluster;
pub mod connection;
pub mod transfer;

use std::time::Duration;

use quorate_env::Env;
use quorate_resp::{Client, Value};

pub use self::cluster::{Cluster, ConnectHook, unexpected};

/// Why a command has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The command was never sent.
    NotSent,
    /// The command may have taken effect.
    Unknown,
}

/// Sends `command` to database `db` of one node, on a connection of its own.
///
/// # Errors
/// There is no reply within `patience`.
pub async fn call_once(
    env: &Env,
    (addr, db): (&str, &str),
    command: &[&str],
    patience: Duration,
) -> Result<Value, CommandError> {
    let mut failure = CommandError::NotSent;
    let exchange = async {
        let mut client = Client::new(env.net.connect(addr).await.ok()?);
        // After a SELECT that has failed, the command would change another database.
        let Value::Simple(_) = client.call(["SELECT", db]).await.ok()? else { return None };
        failure = CommandError::Unknown;
        client.call(command).await.ok()
    };
    tokio::time::timeout(patience, exchange).await.ok().flatten().ok_or(failure)
}
