//! Finds and checks subcommands.

use quorate_api::command::arity_fits;
pub(crate) use quorate_api::command::subcommand::{
    SUBCOMMANDS, Subcommand, find, is_container, of,
};
use quorate_api::{Args, Reply, Spec};

use crate::error;

/// The subcommand in `args`, and an error if it is unknown or has the wrong number of arguments.
pub(crate) fn check(
    spec: &'static Spec,
    args: Args<'_>,
) -> (Option<&'static Subcommand>, Result<(), Reply>) {
    if !spec.arity_fits(args.len()) {
        return (None, Err(error::wrong_arity(&spec.name.to_ascii_lowercase())));
    }
    // As in Redis, DEBUG parses its subcommands itself.
    let is_container = of(spec.id).next().is_some();
    let Some(name) = args.get(1).filter(|_| is_container) else { return (None, Ok(())) };
    let Some(row) = find(spec.id, name) else {
        return (None, Err(error::unknown_subcommand(spec.name, name)));
    };
    let fits = arity_fits(row.arity, args.len());
    let result = if fits { Ok(()) } else { Err(error::wrong_arity(&row.full_name())) };
    (Some(row), result)
}
