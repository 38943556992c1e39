//! Implements `quorate connection`, which saves, shows and deletes the default connection.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use quorate_client::progress::say;
use quorate_client::report;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::Value;

use crate::commands::destination::within;
use crate::failure::Failure;
use crate::flags::connection::SAVE;
use crate::flags::table::CommandSpec;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers, items, truth};
use crate::settings::tool::saved;
use crate::settings::{path, tls, tool};

/// Paths that refer to a different file in each process.
const PER_PROCESS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc"];

/// Runs `connection save`, `connection show` or `connection forget`.
///
/// # Errors
/// The connection fails, or the file cannot be accessed.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let file = saved::location().ok_or_else(|| {
        Failure::other(format!(
            "the saved connection is disabled, because {0} is `off` or HOME is not set; set {0} \
             to the path of a file",
            saved::VARIABLE
        ))
    })?;
    match table.name {
        "connection save" => save(&layers, &file, out)?,
        "connection show" => show(&layers, &file, out)?,
        _ => return forget(&file, out),
    }
    let variables = Layer::of_env(&SAVE, |name| std::env::var_os(name))?;
    let variables = Layers::new(&SAVE, vec![variables]);
    for given in saved::GROUPS.into_iter().flatten().filter_map(|name| variables.get(name)) {
        say(&format!("warning: {} is set, and overrides the saved connection", given.place));
    }
    Ok(())
}

fn save(layers: &Layers, file: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    let text = as_toml(layers)?;
    let (env, addrs, login) = (tls::env(layers)?, tool::addrs(layers)?, tool::login(layers)?);
    let tested = Executor::new()?.run(report::of_first(&env, &addrs, login.as_ref()));
    // A user who may not run INFO has still logged in.
    if let Err(why) = tested
        && !why.contains("NOPERM")
    {
        return Err(Failure::unanswered(format!("the connection was not saved: {why}")));
    }
    replace(file, &text).map_err(|error| within(file, &error))?;
    Ok(writeln!(out, "Saved the connection to {} in {}.", addrs.join(","), file.display())?)
}

fn as_toml(layers: &Layers) -> Result<String, Failure> {
    let mut lines = Vec::new();
    for name in saved::GROUPS.concat() {
        let Some(given) = layers.get(name) else { continue };
        let value: toml::Value = match name {
            "addr" => tool::addrs(layers)?.into(),
            "user" | "tls-name" => given.text.into(),
            // A node's settings enable TLS with `allow` or `require`, and may list several files.
            "tls" => truth(given.text).unwrap_or(true).into(),
            "password-file" => given.parse(permanent_path)?.into(),
            _ => given.parse(|text| permanent_path(items(text).next().unwrap_or(text)))?.into(),
        };
        lines.push(format!("{name} = {value}\n"));
    }
    Ok(lines.concat())
}

/// Returns a path that later commands can open from any working directory.
fn permanent_path(text: &str) -> Result<String, String> {
    let file = path::in_full(Path::new(&path::resolve(text)?));
    let metadata = fs::metadata(&file).map_err(|error| error.to_string())?;
    if !metadata.is_file() || PER_PROCESS.iter().any(|prefix| file.starts_with(prefix)) {
        return Err("only the path is saved, so it must refer to a regular file".to_owned());
    }
    let text = file.into_os_string().into_string();
    text.map_err(|_| "the absolute path is not valid UTF-8; move the file".to_owned())
}

/// Replaces `file` atomically. The umask of this process makes the new file private.
fn replace(file: &Path, text: &str) -> io::Result<()> {
    if fs::metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("this path is not a regular file; choose another path"));
    }
    if let Some(dir) = file.parent() {
        fs::create_dir_all(dir)?;
    }
    let temporary = file.with_extension(format!("partial-{}", std::process::id()));
    let mut new = File::create_new(&temporary)?;
    let written = new.write_all(text.as_bytes()).and_then(|()| new.sync_all());
    let replaced = written.and_then(|()| fs::rename(&temporary, file));
    // The first error is the useful one, and the name of the file shows that it is incomplete.
    replaced.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn show(layers: &Layers, file: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    if !file.exists() {
        return Err(Failure::other("no connection is saved; see `quorate connection save`"));
    }
    let saved = saved::read(file)?;
    let mut facts = vec![("file", Value::from(file.display().to_string()))];
    for name in saved::GROUPS.concat() {
        facts.extend(saved.get(name).map(|given| (name, Value::from(given.text))));
    }
    output::show(&facts, output::chosen(layers)? == Output::Json, out)
}

fn forget(file: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    if !file.is_file() {
        return Ok(writeln!(out, "No connection is saved in {}.", file.display())?);
    }
    fs::remove_file(file).map_err(|error| within(file, &error))?;
    Ok(writeln!(out, "Deleted the saved connection in {}.", file.display())?)
}
