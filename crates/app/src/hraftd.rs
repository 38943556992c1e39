//! Runs a node with the arguments and defaults of hraftd and its Redis fork when the binary is
//! invoked as `hraftd` (`docs/use/http.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;

use quorate::address::Address;
use quorate::{Env, Server};

use crate::USAGE_CODE;
use crate::failure::Failure;
use crate::flags::SERVE;
use crate::serve::{self, NodeHooks};
use crate::settings::layers::{Layer, Layers, Source};
use crate::settings::{BIND, PEERS_AT_HTTP};

/// Each flag of hraftd, and what to use with `quorate serve` instead.
const FLAGS: [(&str, &str); 7] = [
    ("haddr", "use --listen HOST:PORT"),
    ("raddr", "use --peer-listen HOST:PORT, or omit it to serve other nodes at --listen"),
    ("join", "use --join HOST:PORT"),
    ("id", "use --id NAME"),
    ("redisBind", "use --resp-listen HOST:PORT"),
    ("redisPort", "use --resp-listen HOST:PORT"),
    ("inmem", "omit it, because a node always stores writes on disk"),
];

const HTTP_PORT: u16 = 11000;
const RAFT_PORT: u16 = 12000;
const REDIS_PORT: &str = "6389";
const LOOPBACK: &str = "127.0.0.1";

const HELP: &str = "\
Runs a Quorate node in place of hraftd

Usage: hraftd [FLAG]... DIRECTORY

  -haddr ADDRESS   The address for clients, and for nodes that join [default: :11000]
  -raddr ADDRESS   The address for replication [default: :12000]
  -join ADDRESS    The -haddr of a member. Without this flag, a new node creates a cluster
  -id NAME         The node's name [default: the host's name and the port of -raddr]
  -redisBind HOST  The host of an additional Redis listener [default: 127.0.0.1]
  -redisPort PORT  The port of that listener [default: 6389 beside the HTTP port 11000]
  -inmem           Ignored

Quorate's own settings are read from environment variables; see the help of `quorate serve`.";

/// Returns true if the program's name in `args` is `hraftd`.
pub(crate) fn is_invoked(args: &[OsString]) -> bool {
    args.first().and_then(|program| Path::new(program).file_name()).is_some_and(|it| it == "hraftd")
}

/// Returns the error for the first of `args` that is a flag in hraftd's spelling. clap would read
/// `-haddr` as `-h`, and exit successfully.
pub(crate) fn foreign_flag(args: &[OsString]) -> Option<String> {
    args.iter().find_map(|arg| {
        let name = arg.to_str()?.strip_prefix('-')?.split('=').next()?;
        let (_, advice) = FLAGS.iter().find(|(known, _)| *known == name)?;
        Some(format!(
            "-{name} is a flag of hraftd; {advice}. Under the name hraftd, this binary accepts \
             that program's command line"
        ))
    })
}

/// Runs the server. `args` begins with the program's name.
///
/// # Errors
/// An argument is invalid, or the node fails.
pub(crate) fn run(args: &[OsString], version: &'static str) -> Result<(), Failure> {
    let args = args.get(1..).unwrap_or_default();
    if args.iter().any(|arg| ["-h", "-help", "--help"].iter().any(|help| arg == help)) {
        return Ok(writeln!(std::io::stdout(), "{HELP}")?);
    }
    let start = || {
        let arguments = Arguments::parse(args).map_err(Failure::Usage)?;
        let mut flags = Layer::new(Source::Flag);
        flags.put("data-dir", &arguments.dir);
        let given = serve::layers(flags.clone(), |name| std::env::var_os(name))?;
        arguments.translate(&given, &mut flags).map_err(Failure::Usage)?;
        crate::private::make_new_files_private();
        serve::run_in(Some(&arguments), flags, version, &mut std::io::stdout())
    };
    // The usage of `quorate serve` does not apply to this command line.
    start().map_err(|failure| match failure {
        Failure::Usage(text) => Failure::Code(USAGE_CODE, Some(with_variables(text))),
        Failure::Other(text) => Failure::Other(with_variables(text)),
        other => other,
    })
}

/// For each `quorate serve` flag that the error `text` suggests, appends the equivalent environment
/// variable, because hraftd's command line does not accept those flags.
fn with_variables(text: String) -> String {
    let words = text.split(|it: char| !it.is_ascii_lowercase() && it != '-');
    let names = BTreeSet::from_iter(words.filter_map(|word| word.strip_prefix("--")));
    let variable = |name| Some(SERVE.env(SERVE.flag(name)?));
    let variables = Vec::from_iter(names.into_iter().filter_map(variable));
    if variables.is_empty() {
        return text;
    }
    format!("{text}\nUnder the name hraftd, use environment variables: {}", variables.join(", "))
}

#[derive(Debug)]
struct Arguments {
    values: BTreeMap<&'static str, String>,
    dir: String,
}

impl Arguments {
    /// Parses `args` like Go's package `flag`, which accepts one or two dashes, and `=` or a space.
    fn parse(args: &[OsString]) -> Result<Self, String> {
        let text =
            |arg: &OsString| arg.clone().into_string().map_err(|_| "an argument is not UTF-8");
        let words = args.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        let mut words = words.into_iter();
        let (mut values, mut dirs) = (BTreeMap::new(), Vec::new());
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or(word.strip_prefix('-')) else {
                dirs.push(word);
                continue;
            };
            let (name, value) = flag.split_once('=').map_or((flag, None), |it| (it.0, Some(it.1)));
            let Some((name, _)) = FLAGS.iter().find(|(known, _)| *known == name) else {
                return Err(format!("{word} is not a flag of hraftd; `hraftd -h` lists the flags"));
            };
            let value = value.or((*name == "inmem").then_some("true")).map(str::to_owned);
            let value = value.or_else(|| words.next());
            values.insert(*name, value.ok_or_else(|| format!("-{name} needs a value"))?);
        }
        let [dir] = <[String; 1]>::try_from(dirs)
            .map_err(|_| "specify one data directory, as in `hraftd ~/node0`")?;
        Ok(Self { values, dir })
    }

    /// The value of a flag. As in Go, an empty value means that the flag is not set.
    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Parses the address in the flag `name`. `host` replaces a missing host.
    fn address(&self, name: &str, host: &str) -> Result<Option<Address>, String> {
        let parse = |text: &str| {
            let host = if text.starts_with(':') { host } else { "" };
            Address::parse(&format!("{host}{text}")).map_err(|why| format!("-{name} {text}: {why}"))
        };
        self.get(name).map(parse).transpose()
    }

    /// Adds the equivalent settings to `flags`. `given` has the settings from other sources.
    fn translate(&self, given: &Layers, flags: &mut Layer) -> Result<(), String> {
        let is_set = |name| given.get(name).is_some_and(|it| *it.source != Source::Default);
        // hraftd listens on all interfaces by default. Do that only if a password and a cluster
        // secret are set, and use loopback otherwise.
        let is_protected = is_set("password-file") && is_set("cluster-secret-file");
        let host = if is_protected { "0.0.0.0" } else { LOOPBACK };
        let default = |port| Address { host: host.to_owned(), port };
        let http = self.address("haddr", host)?.unwrap_or_else(|| default(HTTP_PORT));
        let raft = self.address("raddr", host)?.unwrap_or_else(|| default(RAFT_PORT));
        flags.put("listen", http.to_string());
        flags.put("peer-listen", raft.to_string());
        flags.put(PEERS_AT_HTTP, "");

        // Use the default Redis port of hraftd's Redis fork only together with the default HTTP
        // port, because only one node per host can listen on that port.
        let port = self.get("redisPort").or((http.port == HTTP_PORT).then_some(REDIS_PORT));
        if let Some(port) = port {
            let port = port.parse().map_err(|_| format!("-redisPort {port} is not a port"))?;
            let host = self.get("redisBind").unwrap_or(LOOPBACK).to_owned();
            flags.put(BIND, Address { host, port }.to_string());
        }

        if let Some(member) = self.address("join", LOOPBACK)? {
            flags.put("join", member.to_string());
        } else if !["join", "bootstrap", "bootstrap-expect"].into_iter().any(is_set) {
            flags.put("bootstrap", "true");
        }
        // The default name is the host's name, which several nodes may share.
        match (self.get("id"), given.get("id")) {
            (Some(id), _) => flags.put("id", id),
            (None, Some(host)) if !is_set("id") => {
                flags.put("id", format!("{:.56}-{}", host.text, raft.port));
            }
            (None, _) => {}
        }
        Ok(())
    }
}

impl NodeHooks for Arguments {
    fn attach(&self, _: &Env, _: &Server) {
        if self.get("inmem").is_some_and(|value| value != "false") {
            tracing::warn!("-inmem is ignored, because a node always stores writes on disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the settings for the command line `line`, given that environment variables specify
    /// the settings named in `set`.
    fn settings(line: &str, set: &[&'static str]) -> Result<String, String> {
        let args = Vec::from_iter(line.split(' ').map(OsString::from));
        let (mut variables, mut defaults) = (Layer::new(Source::Env), Layer::of_defaults(SERVE));
        set.iter().for_each(|name| variables.put(name, "x"));
        defaults.put("id", "host");
        let (given, mut flags) =
            (Layers::new(SERVE, vec![variables, defaults]), Layer::new(Source::Flag));
        Arguments::parse(&args)?.translate(&given, &mut flags)?;
        let names = ["id", "listen", "peer-listen", BIND, "join", "bootstrap"];
        Ok(names.map(|name| flags.get(name).unwrap_or("-")).join(" "))
    }

    #[test]
    fn an_error_that_suggests_flags_also_names_the_equivalent_environment_variables() {
        let text = with_variables("set --password-file, or `--insecure`; not --x".to_owned());
        assert!(text.ends_with("variables: QUORATE_INSECURE, QUORATE_PASSWORD_FILE"), "{text}");
    }

    #[test]
    fn the_defaults_are_those_of_hraftd_but_on_loopback() {
        for (line, expected) in [
            ("d", "host-12000 127.0.0.1:11000 127.0.0.1:12000 127.0.0.1:6389 - true"),
            ("-haddr :1 -raddr :2 -join :3 d", "host-2 127.0.0.1:1 127.0.0.1:2 - 127.0.0.1:3 -"),
            (
                "--id=a -inmem -haddr=h:1 -redisPort 7 -join= d",
                "a h:1 127.0.0.1:12000 127.0.0.1:7 - true",
            ),
        ] {
            assert_eq!(settings(line, &[]).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn a_missing_host_means_every_interface_only_with_a_password_and_a_secret() {
        let line = "-haddr :1 -raddr :2 d";
        let open = settings(line, &["password-file", "cluster-secret-file", "id", "join"]);
        assert_eq!(open.as_deref(), Ok("- 0.0.0.0:1 0.0.0.0:2 - - -"));
        assert!(!settings(line, &["password-file"]).unwrap().contains("0.0.0.0"));
    }

    #[test]
    fn a_wrong_argument_is_named() {
        for (line, words) in [
            ("-port 1 d", "-port is not a flag"),
            ("d -join", "-join needs a value"),
            ("-haddr :1", "one data directory"),
            ("a b", "one data directory"),
            ("-raddr :x d", "-raddr :x"),
            ("-redisPort x d", "-redisPort x"),
        ] {
            let error = settings(line, &[]).unwrap_err();
            assert!(error.contains(words), "{line}: {error}");
        }
    }
}
