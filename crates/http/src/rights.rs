//! What a request stands for: the commands, with their keys, that its user must be allowed.
//!
//! Whatever a handler wants of the node goes through the [`Client`](crate::client::Client), which asks
//! here. So no route can be forgotten, and there is no second model of rights.

use quorate_api::acl::Known;
use quorate_api::{AdminRequest, Args, CommandId, OwnedArgs, command};

use crate::error::{Kind, Problem};

/// Has a look at the member: `/v1/node`, `/v1/cluster`, `/metrics`.
pub(crate) const LOOK: &[&str] = &["INFO"];
/// Changes members.
const ADMINISTER: &[&str] = &["CONFIG", "SET", "members", ""];

/// Lets `known` execute `args`, or says why not. This front-end's own commands stand for those of
/// Redis.
///
/// # Errors
/// It may not.
pub(crate) fn check(known: &Known, id: CommandId, args: Args<'_>) -> Result<(), Problem> {
    // The value is not looked at, and may be large.
    let words: &[&[u8]] = match id {
        CommandId::KvGet => &[b"GET", args.at(1)],
        CommandId::KvPut => &[b"SET", args.at(1), b""],
        CommandId::KvDelete => &[b"DEL", args.at(1)],
        _ => return check_one(known, id, args),
    };
    let words = OwnedArgs::new(words);
    let spec = command::lookup(words.as_args().at(0)).ok_or_else(Problem::unexpected_reply)?;
    check_one(known, spec.id, words.as_args())
}

fn check_one(known: &Known, id: CommandId, args: Args<'_>) -> Result<(), Problem> {
    let spec = command::spec(id);
    known.user.check(spec, args).map_err(|denied| {
        let why = denied.brief(&known.name, spec, args);
        forbidden(format!("Nothing was changed: {why}."))
    })
}

/// The same for a command without keys.
///
/// # Errors
/// As [`check`].
pub(crate) fn check_words(known: &Known, words: &[&str]) -> Result<(), Problem> {
    let args = OwnedArgs::new(words);
    let spec = command::lookup(args.as_args().at(0)).ok_or_else(Problem::unexpected_reply)?;
    check(known, spec.id, args.as_args())
}

/// The same for an administrative request.
///
/// # Errors
/// As [`check`].
pub(crate) fn check_request(known: &Known, request: &AdminRequest) -> Result<(), Problem> {
    match request {
        AdminRequest::ClusterStatus => check_words(known, LOOK),
        // It shows what others have written.
        AdminRequest::ReadLog { .. } => check_all(known),
        _ => check_words(known, ADMINISTER),
    }
}

/// The same for what shows all data.
///
/// # Errors
/// As [`check`].
pub(crate) fn check_all(known: &Known) -> Result<(), Problem> {
    if known.user.is_unrestricted() {
        return Ok(());
    }
    Err(forbidden(
        "This shows the data of all: only a user with all rights (~* &* +@all) may have it.",
    ))
}

fn forbidden(detail: impl Into<std::borrow::Cow<'static, str>>) -> Problem {
    Problem::new(Kind::Forbidden, detail)
}
