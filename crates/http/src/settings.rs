//! Serves `/v1/settings`, which lists and changes this node's settings. This module checks
//! permissions and writes audit records, and delegates each request to the program that loaded the
//! settings.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::Uri;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::{CommandId, Error};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::query::Parameters;
use crate::{Server, answer, json, path, query};

/// One setting of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The name of the setting's flag, or else its name in CONFIG.
    pub name: String,
    /// The effective value, or an empty string if the setting is not set.
    pub value: String,
    /// The origin of the value: a flag, an environment variable, a file or a command.
    pub source: String,
    /// The value that would apply after a restart, if it differs.
    pub after_restart: Option<String>,
    /// How the setting can be changed.
    pub change: Change,
    /// True if the value is expected to differ between members, as names and addresses do.
    pub per_node: bool,
    /// What the setting does.
    pub description: String,
}

/// How a setting can be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// With a request to each node.
    Node,
    /// With CONFIG SET on any node. The value is replicated to all members through the log.
    Cluster,
    /// By editing the node's configuration file, and sending SIGHUP.
    Sighup,
    /// Only by restarting the node.
    #[serde(other)]
    Restart,
}

/// The response body of the settings endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// All settings, or the one that was changed.
    pub settings: Vec<Setting>,
    /// Why a change could not be stored, or why a cluster-wide value does not apply to this node.
    pub warning: Option<String>,
    /// A version that is higher than that of every cluster-wide change known to this node. A node
    /// outside a cluster has none, and accepts only changes for itself.
    pub next_version: Option<u64>,
}

/// A request to change a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRequest {
    /// The name of the setting.
    pub name: String,
    /// The new value, or `None` to revert to the node's flags, environment and configuration file.
    pub value: Option<String>,
    /// If true, only validates the change, without making it.
    pub is_check: bool,
    /// If true, makes the change even if it stops writes or evicts keys.
    pub is_forced: bool,
    /// The version of a cluster-wide change. Without one, the change applies only to this node.
    pub version: Option<u64>,
}

/// A change, or `None` to list all settings, and the channel for the result.
pub type SettingsRequest = (Option<ChangeRequest>, oneshot::Sender<Result<Settings, String>>);

impl Server {
    /// Routes future settings requests to `keeper`. Only the first call has an effect.
    pub fn send_settings_to(&self, keeper: mpsc::Sender<SettingsRequest>) {
        self.client.settings.get_or_init(|| keeper);
    }
}

/// Returns the routes of the settings endpoints.
pub(crate) fn routes() -> Router<Arc<Client>> {
    Router::new()
        .route("/v1/settings", get(all))
        .route("/v1/settings/{name}", post(set))
        .route("/v1/settings/{name}/reset", post(reset))
}

async fn all(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    query::none(&uri)?;
    client.may_run(CommandId::Config, &[b"GET", b"*"])?;
    answer::json(&client, &ask(&client, None).await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetValueRequest {
    value: String,
}

async fn set(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    client.may_run(CommandId::Config, &[b"SET", b"settings", b""])?;
    let expected = r#"{"value":"4gb"}, with the value in quotes"#;
    let SetValueRequest { value } =
        json::read(&client, body, json::ADMIN_BYTES_MAX, expected).await?;
    change(&client, &head.uri, Some(value)).await
}

async fn reset(ClientExtractor(client): ClientExtractor, uri: Uri) -> Result<Response, Problem> {
    client.may_run(CommandId::Config, &[b"SET", b"settings", b""])?;
    change(&client, &uri, None).await
}

async fn change(client: &Client, uri: &Uri, value: Option<String>) -> Result<Response, Problem> {
    let action = if value.is_some() { "" } else { "/reset" };
    let name = path::text(path::segment_before(uri, "/v1/settings/", action)?)?;
    let given = Parameters::of(uri, &["check", "force", "version"])?;
    let version = given.number("version", 1..=u64::MAX)?;
    let (is_check, is_forced) = (given.is_on("check")?, given.is_on("force")?);
    let record = match &value {
        Some(value) => {
            Record::new(Category::Settings, "config|set").with(format!("{name}={value}"))
        }
        None => Record::new(Category::Settings, "config|reset"),
    };
    let record = (!is_check).then(|| client.begin_record(record.on([&name]))).transpose()?;
    let answer =
        ask(client, Some(ChangeRequest { name, value, is_check, is_forced, version })).await;
    record.unwrap_or_default().end(if answer.is_ok() { Outcome::Ok } else { Outcome::Failed });
    answer::json(client, &answer?)
}

async fn ask(client: &Client, changing: Option<ChangeRequest>) -> Result<Settings, Problem> {
    let keeper = client.settings.get().ok_or_else(|| {
        let detail = "/v1/settings is unavailable, because this node is embedded in a program \
                      that controls its settings. Use CONFIG GET and CONFIG SET.";
        Problem::new(ProblemKind::Refused, detail)
    })?;
    let (sender, answer) = oneshot::channel();
    keeper.try_send((changing, sender)).map_err(|_| Error::Overloaded {
        reason: "this node's queue of settings requests is full".into(),
    })?;
    let stopped = |_| Error::Stopped { reason: "this node has been shut down".into() };
    answer.await.map_err(stopped)?.map_err(|why| Problem::new(ProblemKind::Refused, why))
}
