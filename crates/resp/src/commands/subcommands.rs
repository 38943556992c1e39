//! Looks up subcommands, and checks the number and size of their arguments.

use quorate_api::command::arity_fits;
pub(crate) use quorate_api::command::subcommand::{
    SUBCOMMANDS, Subcommand, find, is_container, of,
};
use quorate_api::limits::USER_BYTES_MAX;
use quorate_api::{Args, CommandId as Id, Reply, Spec};

use crate::error;

/// The maximum argument count of a command that searches all settings, commands or clients for each
/// argument. A limit is needed because the front-end executes such a command without yielding.
const SEARCHES_MAX: usize = 1024;
/// The maximum size of the rules in one ACL SETUSER. Each rule is compared with the earlier rules,
/// so checking only the resulting user's size would be too late. The limit is twice a user's
/// maximum size, to allow for repeated rules.
const RULES_BYTES_MAX: usize = 2 * USER_BYTES_MAX;
/// The size that an ACL SETUSER password rule counts as, whatever the password's length, because
/// only the password's digest is stored.
const PASSWORD_BYTES: usize = 64;

/// Returns an error if the command is large enough to stall the event loop. `subcommand` is in
/// upper case, or empty.
fn check_size(id: Id, subcommand: &str, args: Args<'_>) -> Result<(), Reply> {
    let bytes = |rule: &[u8]| match rule {
        [b'>' | b'<', ..] => PASSWORD_BYTES,
        _ => rule.len() + 1,
    };
    match (id, subcommand) {
        (Id::Acl, "SETUSER") if args.iter_from(3).map(bytes).sum::<usize>() > RULES_BYTES_MAX => {
            let text = format!(
                "a user and its rules can have at most {USER_BYTES_MAX} bytes; use fewer rules"
            );
            Err(Reply::err(text))
        }
        (Id::Info | Id::Latency, _)
        | (Id::Config, "GET")
        | (Id::Client, "LIST")
        | (Id::Command, "INFO" | "DOCS" | "GETKEYSANDFLAGS")
            if args.len() > SEARCHES_MAX =>
        {
            let text = format!(
                "this command accepts at most {SEARCHES_MAX} arguments; split it into several \
                 commands"
            );
            Err(Reply::err(text))
        }
        _ => Ok(()),
    }
}

/// Looks up the subcommand in `args`. Also returns an error if the subcommand is unknown, or if the
/// number or size of the arguments is invalid.
pub(crate) fn check(
    spec: &'static Spec,
    args: Args<'_>,
) -> (Option<&'static Subcommand>, Result<(), Reply>) {
    if !spec.arity_fits(args.len()) {
        return (None, Err(error::wrong_arity(&spec.name.to_ascii_lowercase())));
    }
    // DEBUG has no subcommands in the table, because it parses them itself, as in Redis.
    let is_container = of(spec.id).next().is_some();
    let Some(name) = args.get(1).filter(|_| is_container) else {
        return (None, check_size(spec.id, "", args));
    };
    let Some(row) = find(spec.id, name) else {
        return (None, Err(error::unknown_subcommand(spec.name, name)));
    };
    if !arity_fits(row.arity, args.len()) {
        return (Some(row), Err(error::wrong_arity(&row.full_name())));
    }
    (Some(row), check_size(spec.id, row.name, args))
}
