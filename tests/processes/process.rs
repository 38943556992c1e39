//! Describes a node's flags, wrapper and disk, and starts the node through the shared launcher.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::launcher;
pub(crate) use crate::launcher::{Process, free_addr, tail};
use crate::quorate::binary;

/// A node's start configuration, which is reused at every restart.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig {
    pub(crate) name: String,
    pub(crate) addr: String,
    pub(crate) data_dir: PathBuf,
    /// The file that collects the standard error of all of the node's runs.
    pub(crate) log: PathBuf,
    /// The flags other than the name, address and data directory.
    pub(crate) flags: Vec<String>,
    /// The size of the node's own file system, if it has one. The file system lasts as long as the
    /// process.
    pub(crate) disk_bytes: Option<u64>,
    /// A command prefix of programs that set up the environment and then exec the binary.
    pub(crate) wrapper: Vec<String>,
    /// The node's environment variables.
    pub(crate) variables: Vec<(String, String)>,
}

/// A script for a mount namespace, which mounts a tmpfs of `$1` bytes at `$2` and then runs the
/// remaining arguments.
const ENCLOSED: &str = r#"mount -t tmpfs -o size="$1" quorate-test "$2" && shift 2 && exec "$@""#;

impl NodeConfig {
    /// Sets flags from name and value pairs, replacing any existing values.
    pub(crate) fn set(&mut self, flags: &[&str]) {
        for pair in flags.chunks(2) {
            if let Some(at) = self.flags.iter().position(|flag| flag == pair[0]) {
                self.flags.drain(at..at + 2);
            }
            self.flags.extend(pair.iter().map(|&word| word.to_owned()));
        }
    }

    fn command(&self) -> Command {
        let binary = binary();
        let mut command = match self.disk_bytes {
            None => {
                let words: Vec<_> =
                    self.wrapper.iter().map(String::as_str).chain([binary]).collect();
                let mut command = launcher::command(words[0]);
                command.args(&words[1..]);
                command
            }
            Some(bytes) => {
                fs::create_dir_all(&self.data_dir).unwrap();
                let mut command = launcher::command("unshare");
                command.args(["--map-root-user", "--mount", "sh", "-c", ENCLOSED, "sh"]);
                command.arg(bytes.to_string()).arg(&self.data_dir).args(&self.wrapper).arg(binary);
                command
            }
        };
        launcher::add_serve_args(&mut command, &self.name, &self.addr, &self.data_dir);
        command.arg("--stop-on-eof").args(&self.flags);
        command
    }

    /// Starts the node. Its standard input is a pipe, so the node also stops if the test is killed.
    pub(crate) fn start(&self) -> Process {
        let mut command = self.command();
        command
            .env("NO_COLOR", "1")
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped());
        Process::start(&mut command, self.log.clone())
    }

    /// Returns the node's log output so far.
    pub(crate) fn log_text(&self) -> String {
        launcher::read_log(&self.log)
    }

    /// Resolves `path` in the node's data directory for access from outside the node's mount
    /// namespace.
    pub(crate) fn inside(&self, process: &Process, path: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", process.id()));
        let dir = self.data_dir.strip_prefix("/").unwrap_or(&self.data_dir);
        root.join(dir).join(path)
    }
}
