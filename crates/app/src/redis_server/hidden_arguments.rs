//! Removes passwords from the command line, which every user of the host can read with `ps`.
//!
//! Safe Rust cannot overwrite the arguments, so the process executes itself again and passes them
//! in its environment, which only its own user can read.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use super::directives::Directive;

const VARIABLE: &str = "_QUORATE_REDIS_ARGUMENTS";
/// The only argument of a process whose real arguments are in [`VARIABLE`].
const PLACEHOLDER: &str = "(arguments hidden)";
/// The directives whose values can contain a password.
const SECRETS: [&str; 6] = [
    "requirepass",
    "user",
    "masterauth",
    "primaryauth",
    "tls-key-file-pass",
    "tls-client-key-file-pass",
];

/// The command line, without the program's name.
pub(super) struct Arguments {
    pub(super) words: Vec<String>,
    are_hidden: bool,
}

impl Arguments {
    /// Returns `args`, or the arguments that an earlier [`Arguments::hide_passwords`] has hidden.
    pub(super) fn of(args: &[OsString]) -> Result<Self, String> {
        if args == [PLACEHOLDER] {
            let words = std::env::var(VARIABLE).ok().and_then(|it| serde_json::from_str(&it).ok());
            let words = words.ok_or("start the server with its original arguments")?;
            return Ok(Self { words, are_hidden: true });
        }
        let words: Option<_> = args.iter().map(|arg| arg.to_str().map(str::to_owned)).collect();
        Ok(Self { words: words.ok_or("the command line is not valid UTF-8")?, are_hidden: false })
    }

    /// Executes the binary again if a visible argument contains a password. `directives` must
    /// include those of the arguments.
    pub(super) fn hide_passwords(&self, directives: &[Directive]) -> Result<(), String> {
        let is_secret = |it: &Directive| it.is_argument() && SECRETS.contains(&it.name.as_str());
        if self.are_hidden || !directives.iter().any(is_secret) {
            return Ok(());
        }
        let name = std::env::args_os().next().unwrap_or_default();
        let words = serde_json::Value::from(self.words.as_slice()).to_string();
        let error = match std::env::current_exe() {
            Ok(binary) => {
                Command::new(binary).arg0(name).arg(PLACEHOLDER).env(VARIABLE, words).exec()
            }
            Err(error) => error,
        };
        Err(format!(
            "can't restart to hide the password from other users: {error}; move the password to a \
             configuration file"
        ))
    }
}
