//! Implements `quorate health`, a liveness and readiness probe for supervisors that can run a
//! program but cannot send HTTP requests.

use std::io::Write;
use std::time::Duration;

use quorate_client::http::NodeEndpoint;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::Value;

use crate::failure::Failure;
use crate::flags::HEALTH;
use crate::settings::layers::Layer;
use crate::settings::{tls, tool};

/// The program that runs this command often has a time limit of only a few seconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// Runs the command.
///
/// # Errors
/// The flags are invalid, or the node is unhealthy or does not respond.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(HEALTH, flags, Protocol::Http)?;
    let addrs = tool::addrs(&layers)?;
    let login = tool::login(&layers)?;
    let line = if layers.is_on("ready")? { "GET /readyz" } else { "GET /livez" };
    let executor = Executor::new()?;
    let env = tls::env(&layers)?;
    let server =
        executor.run(NodeEndpoint::first_of(&env, &addrs, login)).map_err(Failure::unanswered)?;
    let asked = executor
        .run(async { tokio::time::timeout(PATIENCE, server.ask(&env, line, &Value::Null)).await });
    match asked {
        Ok(Ok(_)) => Ok(writeln!(out, "ok")?),
        Ok(Err(text)) => Err(Failure::unanswered(text)),
        Err(_) => Err(Failure::Other(format!(
            "{}: no answer within {} s",
            server.addr,
            PATIENCE.as_secs()
        ))),
    }
}
