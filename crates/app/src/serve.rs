//! Implements `quorate serve`, which starts a node from the settings and runs it until shutdown.

pub(crate) mod advice;
pub(crate) mod allocator;
pub(crate) mod credentials;
pub(crate) mod defaults;
#[cfg(feature = "failpoints")]
pub(crate) mod failpoints;
pub(crate) mod internal;
pub(crate) mod joining;
mod keeper;
pub(crate) mod logging;
pub(crate) mod notify;
pub(crate) mod open_files;
mod password_change;
pub(crate) mod variables;

use std::io::Write;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use quorate::tls::{MemberFiles, Renewal, Tls};
use quorate::{AuditLog, End, Env, ServeError, Server};
use quorate_api::Api;
use quorate_api::versioned::first;
use quorate_backup::{ScheduleConfig, SchedulerHandle};
use quorate_client::progress;
use tokio::sync::mpsc;

use self::keeper::{RunningNode, SettingSources, SettingsTask};
use crate::commands::inspect;
use crate::failure::Failure;
use crate::flags::{FOR_TOOLS, SERVE};
use crate::settings::cluster_wide::ClusterSettingUpdates;
use crate::settings::layers::{Layer, Layers};
use crate::settings::stored::StoredSettings;
use crate::settings::{REQUIREPASS, Settings, file, path};
use crate::stop::ShutdownFlag;
use crate::{private, stop};

/// How often the shard replicas are polled to see whether they have loaded their data.
const LOADING_PAUSE: Duration = Duration::from_millis(50);

/// The additions that the demo, `redis-server` and `hraftd` make to a node. `serve` has none,
/// whatever its settings say.
pub(crate) trait NodeHooks {
    /// The environment in which the node runs, made from the real one.
    fn surround(&self, env: Env) -> Env {
        env
    }
    /// Changes the initial values of `CONFIG` settings, which `quorate config set` overrides. No
    /// client has been served yet.
    fn configure(&self, _: &Env, _: &Server) -> Result<(), String> {
        Ok(())
    }
    /// Called after the node has loaded its data, just before it runs.
    fn attach(&self, env: &Env, server: &Server);
    /// Runs at the beginning of a graceful shutdown, while the node still serves requests.
    fn before_shutdown<'a>(&'a self, _: &'a Server) -> Pin<Box<dyn Future<Output = ()> + 'a>> {
        Box::pin(async {})
    }
    /// True if all nodes of the cluster are stopping now.
    fn stops_all(&self) -> bool {
        false
    }
}

/// Runs the command.
///
/// # Errors
/// The settings are invalid, the node can't start, or the node stopped because of a failure.
pub(crate) fn run(flags: Layer, version: &'static str, out: &mut dyn Write) -> Result<(), Failure> {
    run_in(None, flags, version, out)
}

/// Like [`run`], but applies `hooks`, the additions of the demo, `redis-server` or `hraftd`.
///
/// # Errors
/// Fails in the same cases as `run`.
pub(crate) fn run_in(
    hooks: Option<&dyn NodeHooks>,
    flags: Layer,
    version: &'static str,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let base = layers(flags.clone(), |name| std::env::var_os(name))?;
    let dir = Settings::check(&base)?.server.node.data_dir;
    let (on_disk, cluster_wide) = (StoredSettings::read(&dir)?, ClusterSettingUpdates::read(&dir)?);
    let (stored, mut warnings) = on_disk.still_holding(&base);
    let layers = stored.over(&base);
    warnings.extend(layers.warnings());
    warnings.extend(crate::settings::http_hosts::warnings(&layers));
    let settings = Settings::check(&layers)?;
    variables::refuse_ignored_secrets(&layers)?;
    if layers.is_on("print-config")? {
        out.write_all(layers.as_toml().as_bytes())?;
        warnings.iter().try_for_each(|warning| writeln!(out, "# {warning}"))?;
        let strange = variables::strange();
        return Ok(strange.iter().try_for_each(|name| writeln!(out, "# ignored: {name}"))?);
    }
    let Settings { mut server, mut tls, members, audit, backups, logging, stop_on_eof } = settings;
    server.node.version = version;
    #[cfg(debug_assertions)]
    let server = fake_formats(server)?;
    let refilter = logging::start(logging);
    allocator::tune();
    // Order matters: `tune` may execute the binary again, which would repeat an earlier warning.
    // The demo prints one notice for all of its nodes.
    if cfg!(debug_assertions) && hooks.is_none() {
        tracing::warn!(
            "this is a development build; for an optimized build, run `cargo build --release`"
        );
    }
    let strange = variables::strange();
    if !strange.is_empty() {
        tracing::warn!("not settings of this version, ignored: {}", strange.join(", "));
    }
    let readable = private::warnings(&layers, &path::in_full(&server.node.data_dir));
    for warning in warnings.iter().chain(&readable) {
        tracing::warn!("{warning}");
    }
    if let (Some(ca), None) = (layers.get("tls-ca"), layers.get("tls-client-ca")) {
        let place = ca.place;
        tracing::info!("{place} is for commands that ask this node; tls-client-ca checks clients");
    }
    let renewal = Renewal::default();
    if let Some(tls) = &mut tls {
        tls.renewal = renewal.clone();
    }
    let members = members.map(|files| (files, renewal.clone()));
    let (hangup, hangups) = mpsc::channel(1);
    let reload = Box::new(move || {
        // If a reload is already queued, that reload will read the newest settings.
        hangup.try_send(()).unwrap_or_default();
        renewal.now();
    });
    let stop = stop::on_signals(stop_on_eof, Some(reload));
    let stop = stop.map_err(|error| told(&format!("can't listen for signals: {error}")))?;
    let live =
        (SettingSources { flags, base, stored, on_disk, cluster_wide, hangups }, refilter, backups);
    let served = quorate_env::real::run(serve(server, (tls, members), audit, live, stop, hooks));
    served.map_err(|error| told(&format!("can't start the runtime: {error}")))?
}

/// A test build can pretend to be another version, which supports other cluster formats: `1-2` in
/// this variable. Release builds do not have this.
#[cfg(debug_assertions)]
fn fake_formats(mut server: quorate::ServerConfig) -> Result<quorate::ServerConfig, Failure> {
    if let Ok(text) = std::env::var(FAKE_FORMATS) {
        let range = text.split_once('-').and_then(|(lowest, highest)| {
            Some(quorate::Formats { lowest: lowest.parse().ok()?, highest: highest.parse().ok()? })
        });
        server.node.formats =
            range.ok_or_else(|| Failure::usage(format!("{FAKE_FORMATS} is {text:?}, not 1-2")))?;
    }
    Ok(server)
}

#[cfg(debug_assertions)]
const FAKE_FORMATS: &str = "QUORATE_TEST_FORMATS";

/// Merges the settings. Flags take precedence, followed by the environment, the configuration file,
/// systemd credentials and defaults.
pub(crate) fn layers(
    flags: Layer,
    variable: impl Fn(&str) -> Option<std::ffi::OsString>,
) -> Result<Layers, Failure> {
    let mut env = Layer::of_env(SERVE, &variable)?;
    // The Helm chart of 0.6.0 sets the variables for both `initial-always-primary` and
    // `always-primary`. In that case, only `initial-always-primary` applies.
    let is_on = |name| env.get(name).map(crate::settings::layers::truth) == Some(Ok(true));
    if is_on("initial-always-primary") && is_on("always-primary") {
        env.remove("always-primary");
    }
    let config = flags.get("config").or(env.get("config"));
    let file = config.map(|name| file::read(&[SERVE, FOR_TOOLS], name)).transpose()?;
    let credentials = variable("CREDENTIALS_DIRECTORY").map(|dir| credentials::layer(dir.as_ref()));
    let given = [Some(flags), Some(env), file, credentials];
    let mut layers = Layers::new(SERVE, given.into_iter().flatten().collect());
    defaults::below(&layers, &variables::strange())
        .into_iter()
        .for_each(|layer| layers.push(layer));
    Ok(layers)
}

async fn serve(
    mut config: quorate::ServerConfig,
    (tls, members): (Option<Tls>, Option<(MemberFiles, Renewal)>),
    audit: Option<AuditLog>,
    (sources, refilter, plan): (SettingSources, logging::SetFilterFn, Option<ScheduleConfig>),
    stop: ShutdownFlag,
    hooks: Option<&dyn NodeHooks>,
) -> Result<(), Failure> {
    let (id, dir) = (config.node.id.clone(), path::in_full(&config.node.data_dir));
    let version = config.node.version;
    let mut env = quorate::env::real::env();
    if let Some(hooks) = hooks {
        env = hooks.surround(env);
    }
    let unusable = |error| ended(&dir, &format!("TLS: {error}"), Failure::Settings);
    if let Some((files, renewal)) = members {
        let cipher = files.cipher(&env, renewal).map_err(unusable)?;
        config.node.secret = config.node.secret.encrypted_by(cipher);
    }
    let env = match tls {
        None => env,
        Some(tls) => tls.secure(&env).map_err(unusable)?,
    };
    open_files::raise_file_limit(&env, config.connections_max);
    config.node.host_memory_bytes = quorate_env::real::memory::in_all();
    allocator::limit_huge_pages(config.node.max_memory_bytes);
    #[cfg(feature = "failpoints")]
    let env = failpoints::armed(env, &config.node.data_dir)?;
    let audit = audit.map(|log| log.open(&env, &id)).transpose();
    let audit = audit.map_err(|error| told(&error.to_string()))?.unwrap_or_default();
    let on_data_volume = config.node.backups_on_data_volume.clone();
    // The password of a start with `--unlock` may be temporary, so it must not replace the stored
    // passwords.
    let is_from_file = sources.base.get(REQUIREPASS).is_none() && !config.node.unlock;
    let password = config.password.clone().filter(|_| is_from_file);
    let server = Server::start_in_binary(&env, config, audit.clone()).await;
    let server = server.map_err(|error| {
        let failure = if is_of_settings(&error) { Failure::Settings } else { Failure::Told };
        ended(&dir, &advice::on(&error), failure)
    })?;
    tracing::info!(
        id,
        dir = %dir.display(),
        version,
        "listening on {}",
        server.addrs().join(", ")
    );
    password.into_iter().for_each(|password| password_change::apply(&env, &server, &dir, password));
    let mut backups = SchedulerHandle::new(
        (server.handle(), server.node().archive_errands()),
        dir.clone(),
        on_data_volume,
    );
    let scheduled = backups.follow(plan);
    scheduled.map_err(|error| told(&format!("can't start the thread for backups: {error}")))?;
    let configured = hooks.map_or(Ok(()), |hooks| hooks.configure(&env, &server));
    configured.map_err(|why| ended(&dir, &why, Failure::Settings))?;
    let running = RunningNode::new(&env, &server, refilter, backups);
    let keeper = SettingsTask::start(sources, running, dir.clone(), audit);
    if let Some(hooks) = hooks {
        hooks.attach(&env, &server);
    }
    env.tasks.spawn(Box::pin(tell_when_loaded(env.clone(), server.api())));
    if progress::is_shown() {
        env.tasks.spawn(Box::pin(joining::show(env.clone(), server.api())));
    }
    match first(run_until(&server, stop, hooks), keeper).await {
        End::ShutDown => {
            drop(server);
            tracing::info!("shut down");
            Ok(())
        }
        End::Stopped(why) => {
            Err(ended(&dir, &format!("this node had to stop: {why}"), Failure::Told))
        }
    }
}

/// Notifies systemd once the node is ready. Shard replicas load their data after the root group,
/// and `NodeHooks` can make clients wait for a few more seconds.
async fn tell_when_loaded(env: Env, api: Rc<dyn Api>) {
    while api.is_loading() || api.status().shard_members().any(|member| member.loading) {
        env.clock.sleep(LOADING_PAUSE).await;
    }
    notify::tell(notify::State::Ready);
}

async fn run_until(server: &Server, mut stop: ShutdownFlag, hooks: Option<&dyn NodeHooks>) -> End {
    let mut is_closed = false;
    let asked = async {
        first(stop.asked(), server.front_ends().0.shutdown_requested()).await;
        notify::tell(notify::State::Stopping);
        if let Some(hooks) = hooks {
            hooks.before_shutdown(server).await;
        }
        // No node remains to take over leadership or acknowledge a write, so a leader must not
        // wait.
        if hooks.is_some_and(NodeHooks::stops_all) {
            server.node().close();
            is_closed = true;
        }
    };
    let end = server.run(asked).await;
    if is_closed { End::ShutDown } else { end }
}

/// True when the settings contradict the data directory, so that another start would fail, too.
fn is_of_settings(error: &ServeError) -> bool {
    matches!(error, ServeError::Node(error) if error.contradicts_data_directory())
}

/// Logs why the node in `dir` stopped. Returns `failure`, or `Failure::Removed` for a removed node.
fn ended(dir: &Path, text: &str, failure: Failure) -> Failure {
    tracing::error!("{text}");
    if inspect::was_removed(dir) { Failure::Removed } else { failure }
}

/// Logs `text` as an error, in the log's format, and returns a failure that is not printed again.
fn told(text: &str) -> Failure {
    tracing::error!("{text}");
    Failure::Told
}
