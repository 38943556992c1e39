//! Implements the `quorate` binary on top of the library. The command line, environment and
//! configuration file are merged into layers of raw settings and then validated. `serve` starts a
//! node from these settings, and most other commands connect to a running node as clients.

mod cli;
mod commands;
mod confirmation;
mod demo;
mod failure;
mod flags;
mod hraftd;
mod output;
mod platform;
mod private;
mod redis_server;
mod serve;
mod settings;
mod stop;

use std::io::Write as _;
use std::process::ExitCode;

use commands::{
    backup, cache, config, connection, data, doctor, export, health, import, inspect, member,
    quota, recover, shell, status, user, versioned,
};
use failure::Failure;

/// Exit code for wrong flags or settings, as clap has it.
const USAGE_CODE: u8 = 2;
/// Exit code of a node that was removed from its cluster.
const REMOVED_CODE: u8 = 3;

/// Runs the command line of this process, with the version of this crate.
pub fn main() -> ExitCode {
    run(env!("CARGO_PKG_VERSION"))
}

/// Runs the command line of this process. `version` is the version that the binary and its nodes
/// report.
pub fn run(version: &'static str) -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    if redis_server::is_invoked(&args) {
        return exit_code(flags::SERVE, redis_server::run(&args, version));
    }
    if hraftd::is_invoked(&args) {
        return exit_code(flags::SERVE, hraftd::run(&args, version));
    }
    run_command(args, version)
}

/// Runs one of the commands of `quorate`.
fn run_command(args: Vec<std::ffi::OsString>, version: &'static str) -> ExitCode {
    let (args, is_demo_node) = demo::child::as_serve(args);
    let invocation = match cli::parse(args) {
        Ok(invocation) => invocation,
        Err(error) if error.kind() == clap::error::ErrorKind::DisplayVersion => {
            // Ignore errors, because a closed output has no reader.
            drop(writeln!(std::io::stdout(), "quorate {version}"));
            return ExitCode::SUCCESS;
        }
        Err(error) => return told(&error),
    };
    let table = invocation.table;
    // Manual pages and completions must be readable by all users.
    if !["completions", "man"].contains(&table.name) {
        private::make_new_files_private();
    }
    let for_programs = output::is_for_programs(table, &invocation.flags);
    let advice = output::advice::ConnectionFlags::of(table, &invocation.flags);
    let mut out = output::TrackedStdout::new(std::io::stdout().lock());
    let outcome = match table.name {
        "serve" if is_demo_node => demo::child::run(invocation.flags, version, &mut out),
        "serve" => serve::run(invocation.flags, version, &mut out),
        "get" => data::get(invocation.flags, &mut out),
        "set" => data::set(invocation.flags),
        "del" => data::del(invocation.flags, &mut out),
        "keys" => data::keys::run(invocation.flags, &mut out),
        "shell" => data::shell::run(invocation.flags, &mut out),
        "watch" => versioned::watch::run(invocation.flags, &mut out),
        "lock" => versioned::lock::run(invocation.flags),
        "locks" => data::leases::locks(invocation.flags, &mut out),
        "leases" => data::leases::leases(invocation.flags, &mut out),
        "status" => status::run(invocation.flags, &mut out),
        "slowlog" => commands::lists::slowlog::run(invocation.flags, &mut out),
        "clients" => commands::lists::clients::run(invocation.flags, &mut out),
        "shard plan" => commands::shard::plan::run(invocation.flags, &mut out),
        "shard list" => commands::shard::list(invocation.flags, &mut out),
        name if name.starts_with("shard ") => {
            commands::shard::orders::run(table, invocation.flags, &mut out)
        }
        "health" => health::run(invocation.flags, &mut out),
        "doctor" => doctor::run(invocation.flags, &mut out),
        "recover" => recover::run(invocation.flags, &mut out),
        name if name.starts_with("member ") => member::run(table, invocation.flags, &mut out),
        name if name.starts_with("config ") => config::run(table, invocation.flags, &mut out),
        name if name.starts_with("quota ") => quota::run(table, invocation.flags, &mut out),
        name if name.starts_with("cache ") => cache::run(table, invocation.flags, &mut out),
        name if name.starts_with("user ") => user::run(table, invocation.flags, &mut out),
        name if name.starts_with("connection ") => {
            connection::run(table, invocation.flags, &mut out)
        }
        "backup create" => backup::create(invocation.flags, &mut out),
        "backup list" => backup::list(invocation.flags, &mut out),
        "backup log" => backup::log::run(invocation.flags, &mut out),
        "backup verify" => backup::verify(invocation.flags, &mut out),
        "backup restore" => backup::restore(invocation.flags, &mut out),
        "backup keygen" => backup::encryption::keygen(invocation.flags, &mut out),
        "import" => import::run(invocation.flags, &mut out),
        "export" => export::run(invocation.flags, &mut out),
        "inspect log" => inspect::log(invocation.flags, &mut out),
        "inspect snapshot" => inspect::snapshot(invocation.flags, &mut out),
        "inspect engine" => inspect::engine(invocation.flags, &mut out),
        "completions" => shell::completions(invocation.flags, &mut out),
        "man" => shell::man(invocation.flags, &mut out),
        _ => demo::run(invocation.flags, &mut out),
    };
    let outcome = outcome.and_then(|()| Ok(out.flush()?)).map_err(|failure| advice.on(failure));
    if let Err(failure @ (Failure::Usage(_) | Failure::Other(_))) = &outcome
        && for_programs
    {
        // Ignore errors, because the message is also written to standard error.
        drop(out.fail(&failure.to_string()));
    }
    exit_code(table, outcome)
}

/// Reports a failure, unless the command has done so.
fn exit_code(table: &flags::table::CommandSpec, outcome: Result<(), Failure>) -> ExitCode {
    match outcome {
        Ok(()) | Err(Failure::OutputClosed) => ExitCode::SUCCESS,
        Err(Failure::Usage(text)) => told(&cli::wrong_usage(table, &text)),
        Err(Failure::Told) => ExitCode::FAILURE,
        Err(Failure::Settings) => ExitCode::from(USAGE_CODE),
        Err(Failure::Removed) => ExitCode::from(REMOVED_CODE),
        Err(Failure::Other(text)) => exit_code(table, Err(Failure::Code(1, Some(text)))),
        Err(Failure::Code(code, text)) => {
            // If standard error is closed, there is no other place for the message.
            drop(text.map(|text| writeln!(std::io::stderr(), "error: {text}")));
            ExitCode::from(code)
        }
    }
}

/// Prints clap's message: help to standard output (exit code 0), errors to standard error (exit
/// code 2).
fn told(error: &clap::Error) -> ExitCode {
    drop(error.print());
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1))
}
