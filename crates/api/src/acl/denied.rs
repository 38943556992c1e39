//! Why a command is not allowed, in Redis' words.

use crate::command::subcommand;
use crate::{Args, ErrorCode, Reply, Spec};

/// How the error of a script begins when one of its calls is denied. [`Denied::brief`] follows.
pub const IN_SCRIPT: &str = "ACL failure in script: ";

/// The right that a user lacks. If its selectors give different reasons, the one declared last here
/// is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The command.
    Command,
    /// The key at this position.
    Key(usize),
    /// The channel at this position.
    Channel(usize),
    /// All keys, which this option of SORT may read.
    AllKeys(&'static str),
    /// All keys, which SYNC and MONITOR show.
    AllData,
}

impl Denied {
    /// The text, as ACL DRYRUN has it.
    pub fn text(self, user: &[u8], spec: &Spec, args: Args<'_>) -> Vec<u8> {
        let about = |what: &[u8], kind: &str| {
            [b"User ", user, b" has no permissions to access the '", what, b"' ", kind.as_bytes()]
                .concat()
        };
        match self {
            Self::Command => {
                let name = full_name(spec, args);
                let rest = format!(" has no permissions to run the '{name}' command");
                [b"User ", user, rest.as_bytes()].concat()
            }
            Self::Key(at) => about(args.at(at), "key"),
            Self::Channel(at) => about(args.at(at), "channel"),
            Self::AllKeys(option) => {
                format!("{option} option of SORT denied due to insufficient ACL permissions.")
                    .into()
            }
            Self::AllData => {
                let name = full_name(spec, args);
                let rest = format!(" has no permissions to read all keys (%R~*), as '{name}' does");
                [b"User ", user, rest.as_bytes()].concat()
            }
        }
    }

    /// The text for the client. Unlike `text`, it does not name the denied key or channel.
    pub fn brief(self, user: &[u8], spec: &Spec, args: Args<'_>) -> String {
        match self {
            Self::Command | Self::AllKeys(_) | Self::AllData => {
                String::from_utf8_lossy(&self.text(user, spec, args)).into_owned()
            }
            Self::Key(_) => "No permissions to access a key".to_owned(),
            Self::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }

    /// The error for the client.
    pub fn reply(self, user: &[u8], spec: &Spec, args: Args<'_>) -> Reply {
        // In Redis this error comes from SORT, not from the ACL check, so its code is ERR.
        let is_sort = matches!(self, Self::AllKeys(_));
        let code = if is_sort { ErrorCode::Err } else { ErrorCode::NoPerm };
        Reply::error(code, self.brief(user, spec, args))
    }

    /// The error for a command that was allowed when MULTI queued it, but is denied at EXEC.
    pub fn since_queued(self) -> Reply {
        let reason = match self {
            Self::Command => "no permission to execute the command or subcommand",
            Self::Key(_) | Self::AllKeys(_) | Self::AllData => {
                "no permission to touch the specified keys"
            }
            Self::Channel(_) => "no permission to access one of the channels used as arguments",
        };
        Reply::error(
            ErrorCode::NoPerm,
            format!(
                "ACLs rules changed between the moment the transaction was accumulated and the \
                 EXEC call. This command is no longer allowed for the following reason: {reason}"
            ),
        )
    }
}

/// The command's name in lower case, with its subcommand if it has one: `get`, or `client|id`.
pub(crate) fn full_name(spec: &Spec, args: Args<'_>) -> String {
    let row = args.get(1).and_then(|name| subcommand::find(spec.id, name));
    row.map_or_else(|| spec.name.to_ascii_lowercase(), subcommand::Subcommand::full_name)
}
