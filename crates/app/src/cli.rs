//! Parses the command line. This module builds the clap commands from the flag tables, and returns
//! the parsed flags as one layer of raw settings.

mod overview;

use std::ffi::OsString;

use clap::builder::PossibleValuesParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use crate::commands::content;
use crate::flags::table::{CommandSpec, Completion, Flag, REST_SEPARATOR, ValueKind};
use crate::flags::{COMMANDS, GROUPS, foreign};
use crate::settings::layers::{Layer, Source, truth};

/// A parsed command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    /// The command.
    pub(crate) table: &'static CommandSpec,
    /// The flags that were given.
    pub(crate) flags: Layer,
}

/// The purpose for which the clap command tree is built. The tree for parsing omits the allowed
/// values, because values from all sources are validated later. The other trees list them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClapTreeMode {
    /// Parses a command line, or prints help.
    Parse,
    /// Generates shell completions.
    Complete,
    /// Generates the manual.
    Read,
}

/// Builds the clap tree of all commands.
pub(crate) fn tree(purpose: ClapTreeMode) -> Command {
    let commands = top_level(purpose);
    Command::new("quorate")
        .help_template(overview::template(&commands))
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed, fault-tolerant, durable, linearizable key-value store")
        .after_help("To try a three-node cluster on this host, run: quorate demo")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(purpose != ClapTreeMode::Parse)
        .max_term_width(100)
        .subcommands(commands)
}

/// Builds the top-level commands in table order. A group takes the position of its first command.
fn top_level(purpose: ClapTreeMode) -> Vec<Command> {
    let mut commands: Vec<Command> = Vec::new();
    for table in COMMANDS {
        let Some((group, name)) = table.name.split_once(' ') else {
            commands.push(subcommand(table.name, table, purpose));
            continue;
        };
        let inner = subcommand(name, table, purpose);
        match commands.iter().position(|command| command.get_name() == group) {
            Some(at) => {
                let outer = commands.remove(at).subcommand(inner);
                commands.insert(at, outer);
            }
            None => commands.push(self::group(group).subcommand(inner)),
        }
    }
    commands
}

fn group(name: &'static str) -> Command {
    let about = GROUPS.iter().find(|(known, _)| *known == name).map_or("", |(_, about)| about);
    Command::new(name)
        .about(about)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
}

fn subcommand(name: &'static str, table: &'static CommandSpec, purpose: ClapTreeMode) -> Command {
    let after = match content::help(table) {
        Some(omitted) => format!("{}\n\n{omitted}", table.after),
        None => table.after.to_owned(),
    };
    let command = Command::new(name).about(table.about).after_long_help(after);
    let command = table.families.iter().fold(command, |command, family| {
        let arg = |flag: &'static Flag| {
            // clap has its own headings for positional arguments and `--help`, and would print them
            // twice.
            let has_heading = flag.kind != ValueKind::Word && family.heading != "Options";
            let heading = has_heading.then_some(family.heading);
            offered(flag, arg(table, flag), purpose).help_heading(heading)
        };
        command.args(family.flags.iter().map(arg))
    });
    command.args(table.flag("output").map(|output| {
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
        json.conflicts_with(output.name).help("Short for --output json")
    }))
}

/// The beginning of a flag's help, for `-h`: up to the first full stop or colon.
fn summary(help: &str) -> &str {
    let end = [". ", ": "].iter().filter_map(|mark| help.find(mark)).min();
    end.and_then(|end| help.get(..end)).unwrap_or(help).trim_end_matches('.')
}

fn arg(table: &CommandSpec, flag: &'static Flag) -> Arg {
    let default = match flag.default {
        "" => String::new(),
        default => format!(" [default: {default}]"),
    };
    let mut help = format!("{}{default}", flag.help);
    if !flag.on_command_line_only {
        help.push_str(&format!(" [env: {}]", table.env(flag)));
    }
    let arg = Arg::new(flag.name).value_name(flag.value).long_help(help);
    let arg = arg.help(format!("{}{default}", summary(flag.help)));
    let arg = if flag.kind == ValueKind::Word { arg } else { arg.long(flag.name) };
    match flag.kind {
        ValueKind::Word if flag.is_rest => arg.required(true).last(true).num_args(1..),
        ValueKind::Word => {
            let arg = if flag.is_many { arg.num_args(1..) } else { arg };
            arg.required(flag.default.is_empty() && !flag.is_optional).allow_negative_numbers(true)
        }
        ValueKind::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        ValueKind::Value => arg.action(ArgAction::Set),
        // An ACL rule that denies a command starts with a hyphen.
        ValueKind::List => arg.action(ArgAction::Append).allow_hyphen_values(flag.name == "rule"),
    }
}

/// Adds the possible values to `arg`.
fn offered(flag: &Flag, arg: Arg, purpose: ClapTreeMode) -> Arg {
    match (purpose, flag.kind, flag.offer) {
        (ClapTreeMode::Parse, ..) => arg,
        // Offer no values for a boolean flag. A shell would complete `--flag true`, but only
        // `--flag=true` is accepted.
        (ClapTreeMode::Complete, ValueKind::Switch, _) => {
            Arg::new(flag.name).long(flag.name).help(flag.help).action(ArgAction::SetTrue)
        }
        (_, _, Completion::OneOf(words)) | (ClapTreeMode::Complete, _, Completion::Also(words)) => {
            arg.value_parser(PossibleValuesParser::new(words))
        }
        (_, _, Completion::File) => arg.value_hint(ValueHint::FilePath),
        (_, _, Completion::Directory) => arg.value_hint(ValueHint::DirPath),
        (_, _, Completion::Nothing | Completion::Also(_)) => arg.value_hint(ValueHint::Other),
    }
}

/// Parses the command line, the binary's name first.
///
/// # Errors
/// The command line is invalid, or requests help.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, clap::Error> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    // Many programs accept `version` as a subcommand.
    if let [_, word] = &mut args[..]
        && word == "version"
    {
        *word = "--version".into();
    }
    // For an unknown `restore`, clap would suggest `recover`, which can lose writes.
    let command_at = if args.get(1).is_some_and(|word| word == "help") { 2 } else { 1 };
    if args.get(command_at).is_some_and(|word| word == "restore") {
        args.insert(command_at, "backup".into());
    }
    if args.get(1).is_some_and(|word| word == "config") {
        match args.get(2).map(|word| word.to_str().unwrap_or_default()) {
            Some("show" | "set" | "reset" | "-h" | "--help") => {}
            // Accept `config get` as in Redis, and `config list` as in the other command groups.
            Some("get" | "list") => drop(args.splice(2..3, ["show".into()])),
            None => args.push("show".into()),
            // `config --addr A set ...` must fail, and not look like a search for "set".
            Some(_) if args.iter().any(|word| word == "set" || word == "reset") => {}
            Some(_) => args.insert(2, "show".into()),
        }
    }
    let is_serve = |word: &OsString| word == "serve" || word.as_encoded_bytes().starts_with(b"-");
    if args.get(1).is_some_and(is_serve)
        && let Some(text) = crate::hraftd::foreign_flag(&args)
    {
        return Err(wrong_usage(crate::flags::SERVE, &text));
    }
    let matches = match tree(ClapTreeMode::Parse).try_get_matches_from(&args) {
        Ok(matches) => matches,
        Err(error) => second_reading(&args, error)?,
    };
    let found = matches.subcommand().and_then(|(name, matches)| match matches.subcommand() {
        Some((inner, matches)) => find(&format!("{name} {inner}")).zip(Some(matches)),
        None => find(name).zip(Some(matches)),
    });
    let (table, matches) = found.ok_or_else(|| {
        tree(ClapTreeMode::Parse).error(ErrorKind::MissingSubcommand, "a command is missing")
    })?;
    Ok(Invocation { table, flags: layer(table, matches) })
}

/// Handles an argument that clap rejected, by suggesting an alternative or by parsing again.
fn second_reading(args: &[OsString], error: clap::Error) -> Result<ArgMatches, clap::Error> {
    let words: Vec<_> = args.iter().skip(1).take(2).filter_map(|word| word.to_str()).collect();
    if let Some(instead) = foreign::command_instead_of(&words) {
        let text = format!("there is no such command; use `quorate {}`", instead.name);
        return Err(wrong_usage(instead, &text));
    }
    let table = find(&words.join(" ")).or_else(|| find(words.first()?));
    let (Some(table), ErrorKind::UnknownArgument, Some(ContextValue::String(unknown))) =
        (table, error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return Err(error);
    };
    let name = unknown.strip_prefix("--").unwrap_or_default();
    if let Some(instead) = foreign::instead_of(table, name) {
        return Err(wrong_usage(table, &format!("there is no flag --{name}; use --{instead}")));
    }
    if unknown.ends_with(".toml") && table.flag("config").is_some() {
        let text =
            format!("unexpected argument {unknown:?}; pass a configuration file with --config");
        return Err(wrong_usage(table, &text));
    }
    // Rewrite `--switch true` as `--switch=true` only after a failed parse, because the word after
    // a boolean flag may also be a member's name or a file.
    let joined = with_values_of_switches(table, args);
    if joined.len() == args.len() {
        return Err(error);
    }
    tree(ClapTreeMode::Parse)
        .try_get_matches_from(&joined)
        .or_else(|error| second_reading(&joined, error))
}

/// Returns `args` with each `--switch true` rewritten as `--switch=true`.
fn with_values_of_switches(table: &CommandSpec, args: &[OsString]) -> Vec<OsString> {
    let is_switch = |arg: &OsString| {
        let flag = arg.to_str().and_then(|arg| table.flag(arg.strip_prefix("--")?));
        flag.is_some_and(|flag| flag.kind == ValueKind::Switch)
    };
    let mut joined: Vec<OsString> = Vec::new();
    for arg in args {
        match joined.last_mut().filter(|last| is_switch(last)) {
            Some(switch) if arg.to_str().is_some_and(|word| truth(word).is_ok()) => {
                switch.push("=");
                switch.push(arg);
            }
            Some(_) | None => joined.push(arg.clone()),
        }
    }
    joined
}

fn find(name: &str) -> Option<&'static CommandSpec> {
    COMMANDS.iter().copied().find(|table| table.name == name)
}

fn layer(table: &CommandSpec, matches: &ArgMatches) -> Layer {
    let mut layer = Layer::new(Source::Flag);
    for flag in table.flags() {
        if let Some(values) = matches.get_many::<String>(flag.name) {
            let values: Vec<&str> = values.map(String::as_str).collect();
            layer.put(flag.name, values.join(if flag.is_many { REST_SEPARATOR } else { "," }));
        }
    }
    if table.flag("output").is_some() && matches.get_flag("json") {
        layer.put("output", "json");
    }
    layer
}

/// Formats `text` as a clap error, which includes the command's usage.
pub(crate) fn wrong_usage(table: &CommandSpec, text: &str) -> clap::Error {
    let mut root = tree(ClapTreeMode::Parse);
    root.build();
    let found = table.name.split(' ').try_fold(&mut root, Command::find_subcommand_mut);
    match found {
        Some(command) => command.error(ErrorKind::ValueValidation, text),
        None => tree(ClapTreeMode::Parse).error(ErrorKind::ValueValidation, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::SERVE;

    fn parsed(args: &[&str]) -> Result<Invocation, clap::Error> {
        parse(args.iter().map(OsString::from))
    }

    #[test]
    fn clap_accepts_the_command_tree() {
        for purpose in [ClapTreeMode::Parse, ClapTreeMode::Complete, ClapTreeMode::Read] {
            tree(purpose).debug_assert();
        }
    }

    #[test]
    fn restore_config_list_and_json_are_aliases() {
        assert_eq!(parsed(&["quorate", "restore", "f"]).unwrap().table.name, "backup restore");
        let Invocation { table, flags } = parsed(&["quorate", "config", "list", "--json"]).unwrap();
        assert_eq!(table.name, "config show");
        assert_eq!((flags.get("name"), flags.get("output")), (None, Some("json")));
        assert!(parsed(&["quorate", "status", "--json", "--output", "table"]).is_err());
    }

    #[test]
    fn an_acl_rule_may_start_with_a_hyphen() {
        let args = ["quorate", "user", "add", "--rule", "-flushdb", "shop"];
        let flags = parsed(&args).unwrap().flags;
        assert_eq!((flags.get("rule"), flags.get("name")), (Some("-flushdb"), Some("shop")));
    }

    #[test]
    fn serve_flags_are_parsed_into_settings_and_repeated_join_flags_are_merged() {
        let args = ["quorate", "serve", "--bootstrap", "--join", "a:1,b:2", "--join=c:3"];
        let invocation = parsed(&args).unwrap();
        assert_eq!(invocation.table.name, "serve");
        assert_eq!(invocation.flags.get("bootstrap"), Some("true"));
        assert_eq!(invocation.flags.get("join"), Some("a:1,b:2,c:3"));
        assert_eq!(invocation.flags.get("listen"), None);
    }

    #[test]
    fn a_nested_command_accepts_positional_arguments() {
        let invocation =
            parsed(&["quorate", "member", "replace", "n3", "h:1", "--addr", "a:1"]).unwrap();
        assert_eq!(invocation.table.name, "member replace");
        assert_eq!(invocation.flags.get("member"), Some("n3"));
        assert_eq!(invocation.flags.get("with"), Some("h:1"));
        assert_eq!(invocation.flags.get("addr"), Some("a:1"));
        assert!(parsed(&["quorate", "member", "replace"]).is_err());
        assert!(parsed(&["quorate", "member"]).is_err());
        let text = wrong_usage(invocation.table, "x").to_string();
        assert!(text.contains("Usage: quorate member replace"), "{text}");
        let invocation = parsed(&["quorate", "backup", "create", "f", "--addr", "a:1"]).unwrap();
        assert_eq!(invocation.table.name, "backup create");
        assert_eq!(invocation.flags.get("file"), Some("f"));
        assert_eq!(invocation.flags.get("addr"), Some("a:1"));
        assert!(parsed(&["quorate", "backup", "create"]).is_err());
        assert!(parsed(&["quorate", "backup"]).is_err());
        let text = wrong_usage(invocation.table, "x").to_string();
        assert!(text.contains("Usage: quorate backup create"), "{text}");
    }

    #[test]
    fn a_switch_takes_a_value_after_an_equals_sign_or_a_space() {
        let off = parsed(&["quorate", "serve", "--insecure=false"]).unwrap();
        assert_eq!(off.flags.get("insecure"), Some("false"));
        let both = parsed(&["quorate", "serve", "--insecure", "false", "--bootstrap", "true"]);
        let flags = both.unwrap().flags;
        assert_eq!((flags.get("insecure"), flags.get("bootstrap")), (Some("false"), Some("true")));
        assert!(parsed(&["quorate", "serve", "--insecure", "maybe"]).is_err());
        let named = parsed(&["quorate", "member", "remove", "--force", "no"]).unwrap().flags;
        assert_eq!((named.get("force"), named.get("member")), (Some("true"), Some("no")));
    }

    #[test]
    fn a_redis_flag_gets_a_hint_with_the_equivalent_flag() {
        for (args, advice) in [
            (&["serve", "--port", "6379"][..], "use --listen, with HOST:PORT"),
            (&["serve", "--bootstrap", "true", "--bind=::1"], "use --listen"),
            (&["serve", "--requirepass", "x"], "use --password-file"),
            (&["member", "list", "--port", "1"], "use --addr"),
        ] {
            let error = parsed(&[&["quorate"], args].concat()).unwrap_err();
            assert!(error.exit_code() == 2 && error.to_string().contains(advice), "{error}");
        }
    }

    #[test]
    fn a_guessed_command_or_a_bare_configuration_file_gets_a_hint() {
        for (line, advice) in [
            ("start", "use `quorate serve`"),
            ("start --id n1", "use `quorate serve`"),
            ("user delete shop", "use `quorate user remove`"),
            ("member rm n2", "use `quorate member remove`"),
            ("shard delete 2", "unrecognized subcommand"),
            ("serve quorate.toml", "pass a configuration file with --config"),
        ] {
            let error = parsed(&Vec::from_iter(["quorate"].into_iter().chain(line.split(' '))));
            let error = error.unwrap_err();
            assert!(error.exit_code() == 2 && error.to_string().contains(advice), "{error}");
        }
    }

    #[test]
    fn help_has_each_heading_once_and_the_short_one_is_short() {
        let help = |table: &CommandSpec, flag| {
            let args: Vec<_> = ["quorate"].into_iter().chain(table.name.split(' ')).collect();
            parsed(&[&args[..], &[flag]].concat()).unwrap_err().to_string()
        };
        for table in COMMANDS {
            let text = help(table, "--help");
            assert_eq!(text.matches("\nOptions:").count(), 1, "{text}");
            let has_words = table.flags().any(|flag| flag.kind == ValueKind::Word);
            assert_eq!(text.contains("\nArguments:"), has_words, "{text}");
        }
        let short = help(SERVE, "-h");
        assert!(short.lines().count() < 5 * SERVE.flags().count() / 2, "{short}");
    }

    #[test]
    fn help_and_version_also_work_as_subcommands() {
        for (args, kind) in [
            (&["quorate", "help"][..], ErrorKind::DisplayHelp),
            (&["quorate", "help", "serve"], ErrorKind::DisplayHelp),
            (&["quorate", "help", "member", "add"], ErrorKind::DisplayHelp),
            (&["quorate", "version"], ErrorKind::DisplayVersion),
        ] {
            assert_eq!(parsed(args).unwrap_err().kind(), kind, "{args:?}");
        }
    }

    #[test]
    fn wrong_usage_shows_the_usage_and_exits_with_2() {
        let error = wrong_usage(SERVE, "--id is missing");
        assert_eq!(error.exit_code(), 2);
        let text = error.to_string();
        assert!(
            text.contains("--id is missing") && text.contains("Usage: quorate serve"),
            "{text}"
        );
    }
}
