//! Implements `quorate user`, which lists, adds, changes and removes users with ACL commands. Each
//! change is a single command, so a user never has only some of the new rules.

mod disconnect;
mod listing;
mod preset;

use std::io::Write;

use quorate_api::acl;
use quorate_client::progress::say;
use quorate_client::redis::connection::{Endpoint, text};
use quorate_client::redis::{Cluster, unexpected};
use quorate_client::{FailoverList, http, shown};
use quorate_env::Env;
use quorate_env::mux::Protocol;
use quorate_env::real::{self, Executor};
use quorate_resp::Value;
use serde_json::json;

use self::listing::User;
use self::preset::Preset;
use crate::commands::prefixes::{PrefixArgs, preview};
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::{CommandSpec, REST_SEPARATOR};
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers, truth};
use crate::settings::{self, secret, tool};

/// Runs `user list`, `user add`, `user change` or `user remove`.
///
/// # Errors
/// No node responds, or the change is invalid, rejected or not confirmed.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Resp)?;
    let (output, mut nodes) = (output::chosen(&layers)?, tool::redis(&layers)?);
    let Some(name) = layers.get("name").map(|given| given.text) else {
        nodes.prefer_one_that_serves();
        return listing::show(&listing::fetch(&mut nodes)?, output, out);
    };
    // ACL LIST reads the node's local state, so let the node catch up with a read of data first.
    nodes.read(&[b"DBSIZE"])?;
    let users = listing::fetch(&mut nodes)?;
    let quoted = shown::plain(name.as_bytes());
    let disconnects = table.name == "user change" && layers.is_on("disconnect")?;
    let (result, password) = match (table.name, users.iter().find(|user| user.name == name)) {
        ("user add", None) => ("added", add(&layers, &mut nodes, name)?),
        ("user add", Some(_)) => {
            let why = format!("the user {quoted} already exists; use `quorate user change`");
            return Err(Failure::other(why));
        }
        (_, None) => {
            let why = format!("there is no user {quoted}; see `quorate user list`");
            return Err(Failure::other(why));
        }
        ("user change", Some(user)) => ("changed", change(&layers, &mut nodes, user)?),
        (_, Some(_)) => {
            check_removal(&mut nodes, name)?;
            let consequences =
                [format!("The user {quoted} will be removed, and its connections will be closed.")];
            match Confirmation::of(&layers)? {
                Confirmation::DryRun => return show_dry_run(&consequences, output, out),
                confirmation => confirmation.ask(&consequences)?,
            }
            send(&mut nodes, "DELUSER", name, &[])?;
            ("removed", None)
        }
    };
    let is_open = |it: &User| it.name == "default" && it.is_enabled && it.accepts_any_password;
    if table.name == "user add" && users.iter().any(is_open) {
        say("warning: clients can still connect as the user `default` without a password");
    }
    if output == Output::Json {
        let facts = json!({ "user": name, "result": result, "password": password });
        writeln!(out, "{facts:#}")?;
    } else {
        say(&format!("The user {quoted} was {result}."));
        if let Some(password) = password {
            say("Store the generated password, because it cannot be shown again.");
            writeln!(out, "{password}")?;
        }
    }
    // These steps come last, so that a failure or an interruption cannot lose a generated password.
    show_selected_keys(&layers, &nodes);
    if disconnects {
        disconnect::on_all_members(&layers, name)?;
    }
    Ok(())
}

/// Shows the keys that `--prefix` selects. This never fails, because the user has already changed.
fn show_selected_keys(layers: &Layers, nodes: &Cluster) {
    // An ACL pattern can be longer than other prefixes. Such a pattern has no preview.
    let prefixes = PrefixArgs::of(layers).prefixes().unwrap_or_default();
    if prefixes.is_empty() {
        return;
    }
    // Reuse the login, because the password file may be a pipe that can be read only once.
    let Endpoint { addr, net, login, .. } = nodes.endpoint();
    let env = Env { net, ..real::env() };
    let cluster = http::Cluster { env, nodes: FailoverList::new(vec![addr]), login };
    match Executor::new() {
        Ok(executor) => preview::say(&executor.run(preview::describe(&cluster, &prefixes))),
        Err(error) => say(&format!("The selected keys could not be counted: {error}")),
    }
}

/// Creates the user. Returns the password if it was generated.
fn add(layers: &Layers, nodes: &mut Cluster, name: &str) -> Result<Option<String>, Failure> {
    // HTTP Basic authentication does not allow a colon.
    if name.is_empty() || name.contains(|c: char| c == ':' || c.is_whitespace() || c.is_control()) {
        return Err(Failure::usage(
            "NAME must not be empty, or contain colons, whitespace or control characters",
        ));
    }
    let permissions = permissions(layers, None)?;
    if permissions.is_empty() {
        return Err(Failure::usage(
            "the user needs permissions: pass --preset with application, reader or admin, or \
             pass --rule",
        ));
    }
    let (password_rule, generated) = new_password(layers, nodes)?;
    // `reset` prevents two concurrent additions from merging their passwords and permissions.
    let mut rules = vec!["reset".to_owned(), "on".to_owned(), password_rule];
    rules.extend(permissions);
    send(nodes, "SETUSER", name, &rules)?;
    Ok(generated)
}

/// Changes the user. Returns the new password if it was generated.
fn change(layers: &Layers, nodes: &mut Cluster, user: &User) -> Result<Option<String>, Failure> {
    let mut rules = permissions(layers, Some(user))?;
    if let Some(is_enabled) = layers.parse("enabled", truth)? {
        rules.push(if is_enabled { "on" } else { "off" }.to_owned());
    }
    let generates = layers.is_on("generate-password")?;
    let has_file = layers.get("new-password-file").is_some();
    if generates && has_file {
        return Err(Failure::usage("pass only one of --generate-password and --new-password-file"));
    }
    let is_own = query(nodes, "WHOAMI")? == user.name;
    // Users may not generate a password for themselves: if the reply to the change were lost, the
    // password would be lost too, and the user would be locked out.
    if is_own && (generates || !rules.is_empty() || layers.is_on("disconnect")?) {
        return Err(Failure::other(
            "changing your own user could lock you out, so only --new-password-file is allowed; \
             for other changes, log in as another administrator with --user",
        ));
    }
    let mut generated = None;
    if generates || has_file {
        if !layers.is_on("keep-passwords")? {
            rules.push("resetpass".to_owned());
        }
        let (rule, password) = new_password(layers, nodes)?;
        rules.push(rule);
        generated = password;
    }
    if rules.is_empty() {
        return Err(Failure::usage(
            "no change is specified: pass --preset, --rule, --enabled, --generate-password or \
             --new-password-file",
        ));
    }
    send(nodes, "SETUSER", &user.name, &rules)?;
    if is_own && let Some(file) = layers.get("password-file") {
        say(&format!(
            "You changed your own password. Copy the new password to {} for later commands.",
            shown::plain(file.text.as_bytes())
        ));
    }
    Ok(generated)
}

fn check_removal(nodes: &mut Cluster, name: &str) -> Result<(), Failure> {
    if name == "default" {
        return Err(Failure::other(
            "the user `default` can't be removed; disable that user with `quorate user change \
             default --enabled=false`",
        ));
    }
    if query(nodes, "WHOAMI")? == name {
        return Err(Failure::other(
            "removing your own user could lock you out; log in as another administrator with \
             --user",
        ));
    }
    Ok(())
}

/// Translates `--preset`, `--prefix` and `--rule` into ACL rules.
fn permissions(layers: &Layers, existing: Option<&User>) -> Result<Vec<String>, Failure> {
    let preset = layers.parse("preset", |text| settings::choice(text, &Preset::NAMES))?;
    let patterns: Option<Vec<String>> =
        layers.parse("prefix", |text| text.split(REST_SEPARATOR).map(preset::pattern).collect())?;
    let has_all_keys = layers.is_on("all-keys")? || preset == Some(Preset::Admin);
    if patterns.is_some() && has_all_keys {
        return Err(Failure::usage("--prefix can't be combined with --all-keys or --preset admin"));
    }
    let selects_keys = patterns.is_some() || has_all_keys;
    let mut rules = Vec::new();
    if let Some(preset) = preset {
        if !selects_keys && existing.is_some_and(|user| user.patterns() != ["*"]) {
            return Err(Failure::usage(
                "the user is restricted to certain keys, and a preset replaces that restriction: \
                 also pass --prefix or --all-keys",
            ));
        }
        // Nodes without support for roles reject this rule.
        if existing.is_some_and(|user| user.rules.iter().any(|rule| rule.starts_with("role:"))) {
            rules.push("resetroles".to_owned());
        }
        rules.extend(["resetkeys", "clearselectors"].map(str::to_owned));
        let patterns = patterns.unwrap_or_else(|| vec!["*".to_owned()]);
        rules.extend(preset.rules(&patterns).split(' ').map(str::to_owned));
    } else if selects_keys {
        return Err(Failure::usage("--prefix and --all-keys modify a preset: also pass --preset"));
    }
    if let Some(given) = layers.get("rule") {
        let words = given.text.split(REST_SEPARATOR).flat_map(str::split_ascii_whitespace);
        rules.extend(words.map(str::to_owned));
    }
    Ok(rules)
}

/// Returns the rule that adds the new password, and the password itself if it was generated.
fn new_password(layers: &Layers, nodes: &mut Cluster) -> Result<(String, Option<String>), Failure> {
    let rule = |password: &str| format!("#{}", acl::digest(password.as_bytes()));
    if let Some(password) = layers.parse("new-password-file", secret::password)? {
        return Ok((rule(&password), None));
    }
    let password = query(nodes, "GENPASS")?;
    Ok((rule(&password), Some(password)))
}

fn query(nodes: &mut Cluster, subcommand: &str) -> Result<String, Failure> {
    let reply = nodes.read(&[b"ACL", subcommand.as_bytes()])?;
    text(&reply).ok_or_else(|| unexpected(&reply).into())
}

fn send(nodes: &mut Cluster, action: &str, name: &str, rules: &[String]) -> Result<(), Failure> {
    let mut words = Vec::from(["ACL", action, name].map(str::as_bytes));
    words.extend(rules.iter().map(String::as_bytes));
    match nodes.write(&words)? {
        Value::Simple(_) | Value::Int(_) => Ok(()),
        other => Err(unexpected(&other).into()),
    }
}
