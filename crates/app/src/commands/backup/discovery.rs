//! Asks a running cluster for its backup location, so that `backup list` and `backup log` work with
//! the same connection settings as the other commands.

use quorate_client::http::NodeEndpoint;
use quorate_client::{progress, shown};
use quorate_env::real::Executor;
use serde_json::Value;

use super::state::{self, NO_LOCATION};
use crate::failure::Failure;
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{tls, tool};

/// Returns `layers` with the cluster's `backup-to` setting as the backup location, unless `layers`
/// already specifies a location.
///
/// # Errors
/// No node can be queried, the node has no backups configured, or the node uses an S3 endpoint that
/// is not configured for this command.
pub(super) fn with_location(layers: Layers) -> Result<Layers, Failure> {
    if layers.get("place").is_some() {
        return Ok(layers);
    }
    if layers.get("addr").is_none() {
        return Err(Failure::usage(format!(
            "{NO_LOCATION}. To ask a running cluster for its location, pass --addr or use `quorate \
             connection save`"
        )));
    }
    let (env, executor) = (tls::env(&layers)?, Executor::new()?);
    let addrs = tool::addrs(&layers)?;
    let server = executor.run(NodeEndpoint::first_of(&env, &addrs, tool::login(&layers)?));
    let server = server.map_err(Failure::unanswered)?;
    let node = executor.run(server.ask(&env, "GET /v1/node", &Value::Null)).map_err(|why| {
        Failure::other(format!("can't ask for the backup location: {why}; {NO_LOCATION}"))
    })?;
    let text = |pointer| node.pointer(pointer).and_then(Value::as_str);
    let Some(location) = text("/backup/destination") else {
        let addr = &server.addr;
        return Err(Failure::other(format!("the node at {addr} has no backup-to; {NO_LOCATION}")));
    };
    let shown_location = shown::plain(location.as_bytes());
    progress::say(&format!("Backup location: {shown_location} (backup-to of {})", server.addr));
    let mut layer = Layer::new(Source::File("the node's status".to_owned()));
    layer.put("place", location);
    let layers = layers.below(layer);

    // Without the node's endpoint, the command would read a bucket of the same name at AWS. The
    // endpoint is not adopted, because it would receive requests with the operator's credentials.
    let after_location = text("/backup/last/place").and_then(|it| it.strip_prefix(location));
    let endpoint = after_location.and_then(|it| it.strip_prefix(" at ")?.split(' ').next());
    if let Some(endpoint) = endpoint
        && state::destination(&layers, "place")?.endpoint().is_none()
    {
        return Err(Failure::usage(format!(
            "the cluster stores {shown_location} at {}: specify that server with --s3-endpoint",
            shown::plain(endpoint.as_bytes())
        )));
    }
    Ok(layers)
}
