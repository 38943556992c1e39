//! `quorate serve`: starts a node from the settings, and runs it until it is told to stop.

pub(crate) mod advice;
pub(crate) mod allocator;
pub(crate) mod credentials;
pub(crate) mod defaults;
#[cfg(feature = "failpoints")]
pub(crate) mod failpoints;
pub(crate) mod joining;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod notify;
pub(crate) mod open_files;
pub(crate) mod variables;

use std::io::Write;
use std::path::Path;

use quorate::tls::{MemberFiles, Renewal, Tls};
use quorate::{AuditLog, End, Env, IdentityError, ServeError, Server, StartError};
use quorate_backup::Plan;
use quorate_client::progress;

use crate::commands::inspect;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::settings::Settings;
use crate::settings::layers::{Layer, Layers};
use crate::settings::{file, path};
use crate::stop::Stop;
use crate::{private, stop};

/// What the nodes of the demo have in addition. `serve` has none, whatever its settings say.
pub(crate) trait Harness {
    /// The environment in which the node runs, made from the real one.
    fn surround(&self, env: Env) -> Env;
    /// The node has loaded its data, and is about to run.
    fn attach(&self, env: &Env, server: &Server);
    /// True if all nodes of the cluster are stopping now.
    fn stops_all(&self) -> bool;
}

/// Runs the command.
///
/// # Errors
/// The settings are wrong, or the node can't start, or it had to stop by itself.
pub(crate) fn run(flags: Layer, version: &'static str, out: &mut dyn Write) -> Result<(), Failure> {
    run_in(None, flags, version, out)
}

/// As [`run`], in a harness if there is one.
///
/// # Errors
/// The same.
pub(crate) fn run_in(
    harness: Option<&dyn Harness>,
    flags: Layer,
    version: &'static str,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let given = flags.clone();
    let layers = layers(flags, |name| std::env::var_os(name))?;
    let settings = Settings::check(&layers)?;
    if layers.is_on("print-config")? {
        out.write_all(layers.as_toml().as_bytes())?;
        layers.warnings().iter().try_for_each(|warning| writeln!(out, "# {warning}"))?;
        let strange = variables::strange();
        return Ok(strange.iter().try_for_each(|name| writeln!(out, "# ignored: {name}"))?);
    }
    let Settings { mut server, mut tls, members, audit, backups, logging, stop_on_eof } = settings;
    server.node.version = version;
    #[cfg(debug_assertions)]
    let server = fake_formats(server)?;
    let refilter = logging::start(logging);
    allocator::tune();
    let strange = variables::strange();
    if !strange.is_empty() {
        tracing::warn!("not settings of this version, ignored: {}", strange.join(", "));
    }
    let readable = private::warnings(&layers, &path::in_full(&server.node.data_dir));
    for warning in layers.warnings().iter().chain(&readable) {
        tracing::warn!("{warning}");
    }
    let renewal = Renewal::default();
    if let Some(tls) = &mut tls {
        tls.renewal = renewal.clone();
    }
    let members = members.map(|files| (files, renewal.clone()));
    let reload = Box::new(move || {
        reload(&given, &refilter);
        renewal.now();
    });
    let stop = stop::on_signals(stop_on_eof, Some(reload));
    let stop = stop.map_err(|error| told(&format!("can't listen for signals: {error}")))?;
    let served =
        quorate_env::real::run(serve(server, (tls, members), audit, backups, stop, harness));
    served.map_err(|error| told(&format!("can't start the runtime: {error}")))?
}

/// SIGHUP: reads the settings again and changes the log level. Wrong settings change nothing.
fn reload(flags: &Layer, refilter: &logging::Refilter) {
    let read = layers(flags.clone(), |name| std::env::var_os(name));
    let read = read.and_then(|layers| Settings::check(&layers).map(|settings| (layers, settings)));
    let outcome = read.map_err(|failure| failure.to_string()).and_then(|(layers, settings)| {
        refilter(settings.logging.filter).map_err(|error| error.to_string())?;
        Ok(layers.get("log-level").map(|given| given.text.to_owned()).unwrap_or_default())
    });
    match outcome {
        Ok(level) => {
            tracing::info!("SIGHUP: the log level is {level}; other settings need a restart");
        }
        Err(why) => tracing::error!("SIGHUP: nothing was changed: {why}"),
    }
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

/// Flags > environment > file > systemd's credentials > defaults.
fn layers(
    flags: Layer,
    variable: impl Fn(&str) -> Option<std::ffi::OsString>,
) -> Result<Layers, Failure> {
    let env = Layer::of_env(SERVE, &variable)?;
    let config = flags.get("config").or(env.get("config"));
    let file = config.map(|name| file::read(&[SERVE], name)).transpose()?;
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
    backups: Option<Plan>,
    stop: Stop,
    harness: Option<&dyn Harness>,
) -> Result<(), Failure> {
    let (id, dir) = (config.node.id.clone(), path::in_full(&config.node.data_dir));
    let version = config.node.version;
    let mut env = quorate::env::real::env();
    if let Some(harness) = harness {
        env = harness.surround(env);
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
    allocator::limit_huge_pages(&env, config.node.max_memory_bytes);
    #[cfg(feature = "failpoints")]
    let env = failpoints::armed(env, &config.node.data_dir)?;
    let audit = audit.map(|log| log.open(&env, &id)).transpose();
    let audit = audit.map_err(|error| told(&error.to_string()))?;
    let on_data_volume = config.node.backups_on_data_volume.clone();
    let server = Server::start_audited(&env, config, audit.unwrap_or_default()).await;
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
    let scheduled =
        backups.map_or(Ok(()), |plan| plan.start(server.handle(), dir.clone(), on_data_volume));
    scheduled.map_err(|error| told(&format!("can't start the thread for backups: {error}")))?;
    if let Some(harness) = harness {
        harness.attach(&env, &server);
    }
    notify::tell(notify::State::Ready);
    if progress::is_shown() {
        env.tasks.spawn(Box::pin(joining::show(env.clone(), server.api())));
    }
    match run_until(&server, stop, harness).await {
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

async fn run_until(server: &Server, mut stop: Stop, harness: Option<&dyn Harness>) -> End {
    let mut is_closed = false;
    let asked = async {
        stop.asked().await;
        notify::tell(notify::State::Stopping);
        // Nobody is left to take over or to confirm a write, so a leader would wait in vain.
        if harness.is_some_and(Harness::stops_all) {
            server.node().close();
            is_closed = true;
        }
    };
    let end = server.run(asked).await;
    if is_closed { End::ShutDown } else { end }
}

/// True when the settings contradict the data directory, so that another start would fail, too.
fn is_of_settings(error: &ServeError) -> bool {
    matches!(
        error,
        ServeError::Node(StartError::Identity(
            IdentityError::OtherEngine { .. } | IdentityError::OtherName { .. }
        ))
    )
}

/// Logs why the node in `dir` has ended. That is `failure`, unless the node was removed.
fn ended(dir: &Path, text: &str, failure: Failure) -> Failure {
    tracing::error!("{text}");
    if inspect::was_removed(dir) { Failure::Removed } else { failure }
}

/// A failure that is written only to the log, in the log's format.
fn told(text: &str) -> Failure {
    tracing::error!("{text}");
    Failure::Told
}
