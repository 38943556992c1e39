//! Defines the reasons for which an ACL check denies a command, and formats them as Redis does.

use crate::command::subcommand;
use crate::{Args, ErrorCode, Reply, ReplyError, Spec};

/// The prefix of the error that a script receives when the ACL denies one of its calls. The text of
/// [`AclDenial::brief`] follows the prefix.
pub const IN_SCRIPT: &str = "ACL failure in script: ";

/// The permission that a user is missing. If the user's selectors deny a command for different
/// reasons, the variant declared last is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AclDenial {
    /// The user may not run the command.
    Command,
    /// The user may not access the key at this argument index.
    Key(usize),
    /// The user may not access the channel at this argument index.
    Channel(usize),
    /// The named SORT option can read arbitrary keys, but the user may not read all keys.
    AllKeys(&'static str),
    /// The command can expose any key, as SYNC does, but the user may not read all keys.
    AllData,
}

impl AclDenial {
    /// Returns the detailed denial message that ACL DRYRUN reports.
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

    /// Returns the denial message for the client. Unlike `text`, this omits the name of the denied
    /// key or channel.
    pub fn brief(self, user: &[u8], spec: &Spec, args: Args<'_>) -> String {
        match self {
            Self::Command | Self::AllKeys(_) | Self::AllData => {
                String::from_utf8_lossy(&self.text(user, spec, args)).into_owned()
            }
            Self::Key(_) => "No permissions to access a key".to_owned(),
            Self::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }

    /// Returns the error reply for the denied command.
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

/// The kind of permission that the text of [`AclDenial::brief`] reports as missing. Only that text
/// reaches a script's client, or a command-line tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingPermission<'a> {
    /// The permission to run this command, or one of its subcommands.
    Command(&'a str),
    /// The permission to access a channel.
    Channel,
    /// The permission to access a key.
    Key,
}

impl<'a> MissingPermission<'a> {
    /// Parses the text of [`AclDenial::brief`].
    pub fn of(brief: &'a str) -> Self {
        match brief.split_once(" to run the '") {
            Some((_, rest)) => Self::Command(rest.split(['\'', '|']).next().unwrap_or(rest)),
            None if brief.contains("access a channel") => Self::Channel,
            None => Self::Key,
        }
    }

    /// Returns the missing permission if `error` reports that a denial has ended a script.
    pub fn in_script(error: &'a ReplyError) -> Option<Self> {
        error.message.strip_prefix(IN_SCRIPT).map(Self::of)
    }
}

/// The command's name in lower case, with its subcommand if it has one: `get`, or `client|id`.
pub(crate) fn full_name(spec: &Spec, args: Args<'_>) -> String {
    let row = args.get(1).and_then(|name| subcommand::find(spec.id, name));
    row.map_or_else(|| spec.name.to_ascii_lowercase(), subcommand::Subcommand::full_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommandId, OwnedArgs, command};

    #[test]
    fn the_missing_permission_is_parsed_from_each_acl_error_of_a_script() {
        let (spec, args) = (command::spec(CommandId::Client), OwnedArgs::new(["CLIENT", "LIST"]));
        for (denied, text, missing) in [
            (
                AclDenial::Command,
                "User ann has no permissions to run the 'client|list' command",
                MissingPermission::Command("client"),
            ),
            (AclDenial::Key(1), "No permissions to access a key", MissingPermission::Key),
            (
                AclDenial::Channel(1),
                "No permissions to access a channel",
                MissingPermission::Channel,
            ),
        ] {
            assert_eq!(denied.brief(b"ann", spec, args.as_args()), text);
            let error = ReplyError::from_spelled(format!("ERR ACL failure in script: {text}"));
            assert_eq!(MissingPermission::in_script(&error), Some(missing));
        }
    }
}
