//! Runs a node in place of a Redis server when the binary is invoked as `redis-server` or
//! `valkey-server` (`docs/use/redis-server.md`).
//!
//! `directives` reads Redis' arguments and configuration file, and `translation` converts them to
//! settings, with `bind`, `tls` and `users` for their topics. `data_files` locates Redis' data
//! files, `known_files` decides whether they must be imported, and `first_start` imports them. The
//! process then runs `quorate serve`. `shared_settings` stores the replicated settings before
//! clients are served, and `saves` keeps Redis' files current.

mod bind;
mod data_files;
mod directives;
mod first_start;
mod hidden_arguments;
mod known_files;
mod memory_fit;
mod saves;
mod shared_settings;
mod tls;
mod translation;
mod users;

use std::cell::Cell;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use quorate::{Env, JoinMode, Server};
use quorate_api::status::REDIS_VERSION;
use quorate_env::net::EXACT_SCHEME;
use quorate_resp::SaveOptions;
use tokio::sync::oneshot;

use self::data_files::DataFiles;
use self::hidden_arguments::Arguments;
use self::known_files::{KnownFiles, StartPlan};
use self::translation::RedisConfig;
use crate::failure::Failure;
use crate::flags::foreign::PROTECTED_MODE_VARIABLE;
use crate::serve::{self, NodeHooks, allocator, logging};
use crate::settings::{REQUIREPASS, Settings};
use crate::{USAGE_CODE, private};

const NAMES: [&str; 2] = ["redis-server", "valkey-server"];

/// How often a starting node checks whether it serves clients.
const READY_PAUSE: Duration = Duration::from_millis(5);

const HELP: &str = "\
Runs a Quorate node in place of Redis or Valkey

Usage: redis-server [FILE] [--DIRECTIVE VALUE...]...

FILE is a redis.conf, and directives on the command line override it. The first start imports the
existing append-only file or dump.rdb into the directory `quorate` below Redis' data directory.

Quorate's own settings are read from environment variables; see the help of `quorate serve`.";

/// Returns true if the program's name in `args` is the name of a Redis server.
pub(crate) fn is_invoked(args: &[OsString]) -> bool {
    let name = args.first().and_then(|program| Path::new(program).file_name());
    name.is_some_and(|name| NAMES.iter().any(|known| name == *known))
}

/// Runs the server. `args` begins with the program's name.
///
/// # Errors
/// A directive is unsupported, Redis' data cannot be imported, or the node or its last save fails.
pub(crate) fn run(args: &[OsString], version: &'static str) -> Result<(), Failure> {
    let args = args.get(1..).unwrap_or_default();
    let outcome = match args.first().and_then(|first| first.to_str()) {
        Some("-v" | "--version") => {
            // Scripts take the first version, or the word after `v=`, for the version of Redis.
            let line = format!("Redis server v={REDIS_VERSION} quorate_version={version}");
            Ok(writeln!(std::io::stdout(), "{line}")?)
        }
        Some("-h" | "--help") => Ok(writeln!(std::io::stdout(), "{HELP}")?),
        _ => start(args, version),
    };
    // The usage of `quorate serve` does not apply to this command line.
    outcome.map_err(|failure| match failure {
        Failure::Usage(text) => Failure::Code(USAGE_CODE, Some(text)),
        other => other,
    })
}

fn start(args: &[OsString], version: &'static str) -> Result<(), Failure> {
    let mut directives = Vec::from_iter(directives::of_variable(
        "protected-mode",
        PROTECTED_MODE_VARIABLE,
        std::env::var(PROTECTED_MODE_VARIABLE).ok(),
    ));
    let arguments = Arguments::of(args).map_err(Failure::Usage)?;
    directives.extend(directives::read(&arguments.words).map_err(Failure::Usage)?);
    arguments.hide_passwords(&directives).map_err(Failure::Other)?;
    let mut config = RedisConfig::of(directives).map_err(Failure::Usage)?;
    let layers = |flags| serve::layers(flags, |name| std::env::var_os(name));
    config.complete(&layers(config.flags.clone())?).map_err(Failure::Usage)?;
    let mut settings = Settings::check(&layers(config.flags.clone())?)?;
    // With a cluster secret, nodes can join without knowing `requirepass`. Store the password in
    // the cluster, so that those nodes require it too.
    if !settings.server.node.secret.is_empty()
        && let Some(password) = config.flags.get(REQUIREPASS)
    {
        config.users.share_password(password);
    }
    // Order matters: this may execute the binary again, which must not interrupt an import.
    allocator::tune();
    // Order matters: a process that `tune` executes must inherit the operator's umask.
    config.files.umask = private::make_new_files_private();
    // Order matters: check the ports before touching Redis' files. If Redis still listens on the
    // port, it may also still write to those files.
    quorate_env::real::run(async { check_ports(&settings) })??;
    let _lock = config.files.lock().map_err(Failure::Other)?;
    let may_import = settings.server.node.entrance == JoinMode::Bootstrap;
    let StartPlan { import, known } =
        StartPlan::of(&config.files, may_import).map_err(Failure::Other)?;
    if let Some(source) = import {
        drop(logging::start(settings.logging));
        settings.server.node.version = version;
        return first_start::import(&config, &source, &known, settings.server);
    }
    let node = RedisNode { config: &config, known, has_last_save_failed: Cell::new(false) };
    serve::run_in(Some(&node), config.flags.clone(), version, &mut std::io::stdout())?;
    if node.has_last_save_failed.get() {
        return Err(Failure::other(format!(
            "the save at the shutdown failed, so Redis' files are not current; the log shows the \
             cause. Every write is still stored in {}",
            config.files.data_dir().display()
        )));
    }
    Ok(())
}

/// Checks that the listen addresses are free, so that the error can name the right setting. Needs a
/// runtime.
fn check_ports(settings: &Settings) -> Result<(), Failure> {
    let net = quorate::env::real::env().net;
    for listen in &settings.server.listeners {
        let Err(error) = net.listen(&listen.addr) else { continue };
        let advice = if listen.addr.starts_with(EXACT_SCHEME) {
            "stop the server that uses this port, or change the directives port and bind"
        } else {
            "this address is for tools and other nodes; set QUORATE_LISTEN to another one"
        };
        let addr = listen.addr.trim_start_matches(EXACT_SCHEME);
        return Err(Failure::other(format!("can't listen on {addr}: {error}; {advice}")));
    }
    Ok(())
}

/// Adds the behaviour of a Redis server to a node.
struct RedisNode<'a> {
    config: &'a RedisConfig,
    /// The record for the data directory, which exists only once the node has started.
    known: KnownFiles,
    /// The save at the shutdown has failed, so the process must exit with a failure status.
    has_last_save_failed: Cell<bool>,
}

impl NodeHooks for RedisNode<'_> {
    fn configure(&self, env: &Env, server: &Server) -> Result<(), String> {
        self.known.write(&self.config.files.data_dir())?;
        let users = self.config.users.update(&self.config.files.data_dir())?;
        self.config.shared.apply(env, server, users);
        let (resp, _) = server.front_ends();
        for (name, value) in &self.config.node_settings {
            resp.set(name, value).map_err(|why| format!("{name} is {value:?}: {why}"))?;
        }
        let files = self.config.files.clone();
        let settings = self.config.location();
        let (saved_ms, target) = (files.saved_ms(), files.export_target()?);
        let store: quorate_resp::StoreDumpFn = Box::new(move |backup, is_append_only| {
            let files = DataFiles { is_append_only, ..files.clone() };
            let (sender, stored) = oneshot::channel();
            Box::pin(async move {
                let thread = std::thread::Builder::new().name("save".to_owned());
                let spawned = thread.spawn(move || drop(sender.send(files.save(backup))));
                spawned.map_err(|error| format!("can't start a thread: {error}"))?;
                stored.await.map_err(|error| error.to_string())?
            })
        });
        let rules = self.config.save_rules.clone().unwrap_or_default();
        let is_append_only = self.config.files.is_append_only;
        resp.enable_saves(SaveOptions { store, target, saved_ms, rules, is_append_only, settings });
        Ok(())
    }

    fn attach(&self, env: &Env, server: &Server) {
        for warning in self.config.warnings() {
            tracing::warn!("{warning}");
        }
        let (clock, api) = (env.clock.clone(), server.api());
        env.tasks.spawn(Box::pin(async move {
            while api.is_loading() {
                clock.sleep(READY_PAUSE).await;
            }
            // Testcontainers and many scripts wait for this line of Redis.
            tracing::info!("Ready to accept connections");
        }));
    }

    fn before_shutdown<'a>(&'a self, server: &'a Server) -> Pin<Box<dyn Future<Output = ()> + 'a>> {
        Box::pin(async move {
            let (resp, _) = server.front_ends();
            let mut is_saved = false;
            if resp.saves_at_exit() {
                // Order matters: finish the requests first, because the saved RDB file must contain
                // every acknowledged write.
                server.finish_requests().await;
                is_saved = resp.save_at_exit().await;
                self.has_last_save_failed.set(!is_saved);
            }
            if !is_saved {
                tracing::warn!(
                    "this stop has not saved, so Redis could lose writes if it started with the \
                     files in {}. To return to Redis, start Quorate and send SHUTDOWN SAVE",
                    self.config.files.dir.display()
                );
            }
        })
    }
}
