//! Describes a node's flags, wrapper and disk, and starts the node through the shared launcher.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::launcher;
pub(crate) use crate::launcher::{Process, free_addr, tail};
use crate::quorate::binary;

/// What a node is started with; the same at every start.
#[derive(Clone, Debug)]
pub(crate) struct Recipe {
    pub(crate) name: String,
    pub(crate) addr: String,
    pub(crate) data_dir: PathBuf,
    /// Standard error of all its lives, one after the other.
    pub(crate) log: PathBuf,
    /// Besides name, address and directory.
    pub(crate) flags: Vec<String>,
    /// A small disk of its own, which lives as long as the process does.
    pub(crate) disk_bytes: Option<u64>,
    /// What stands before the binary: programs that arrange something and then become it.
    pub(crate) wrapper: Vec<String>,
    /// Variables of its environment.
    pub(crate) variables: Vec<(String, String)>,
}

/// A mount namespace with a file system of `$1` bytes over `$2`, then the rest of the arguments in
/// it.
const ENCLOSED: &str = r#"mount -t tmpfs -o size="$1" quorate-test "$2" && shift 2 && exec "$@""#;

impl Recipe {
    /// Sets flags with a value each, whatever they were.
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

    /// What it has said so far.
    pub(crate) fn log_text(&self) -> String {
        launcher::read_log(&self.log)
    }

    /// Where `path` of its directory can be reached from outside of its mount namespace.
    pub(crate) fn inside(&self, process: &Process, path: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", process.id()));
        let dir = self.data_dir.strip_prefix("/").unwrap_or(&self.data_dir);
        root.join(dir).join(path)
    }
}
