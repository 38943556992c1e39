//! Stores users as system records (`docs/design/security.md`).
//!
//! The keyspace does not interpret a user's ACL rules. It stores their text, together with the
//! revisions at which the user was created and changed.
//!
//! ```text
//! [01][22][name] -> born u64, ACL version u64, changed u64, rules
//! ```

pub(crate) mod roles;

use std::sync::Arc;

use quorate_api::acl::AclVersion;
use quorate_api::limits::{USER_BYTES_MAX, USER_NAME_BYTES_MAX, USERS_MAX};
use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::layout::space::damaged;
use crate::layout::system_space;
use crate::store::users::decode;

/// `ACL.PUT name changed keeps rules`: sets a user's rules, if its last change was at revision
/// `changed` (0 for a new user). Otherwise the reply is nil. `keeps` is 1 if the new rules take no
/// permission away.
pub(crate) fn put(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let (name, rules) = (args.at(1), args.at(4));
    let Some(seen) = number::parse_u64(args.at(2)) else { return Ok(Reply::not_an_integer()) };
    let before = on.store.system.users.record(name);
    if before.map_or(0, |known| known.changed) != seen {
        return Ok(Reply::Nil);
    }
    if name.len() > USER_NAME_BYTES_MAX || rules.len() > USER_BYTES_MAX {
        let text = format!(
            "a user's name has at most {USER_NAME_BYTES_MAX} bytes, and its rules {USER_BYTES_MAX}"
        );
        return Ok(Reply::err(text));
    }
    if before.is_none() && on.store.system.users.len() >= USERS_MAX {
        return Ok(Reply::err(format!("there are {USERS_MAX} users, and that is the most")));
    }
    let revision = on.revision;
    let acl_version = before
        .filter(|_| args.at(3) == b"1")
        .map_or(AclVersion(revision), |known| known.acl_version);
    let born = before.map_or(revision, |known| known.born);
    let words = [born, acl_version.0, revision].map(u64::to_be_bytes);
    let record = [words.concat().as_slice(), rules].concat();
    let known = decode(name, &record).ok_or_else(|| damaged("user"))?;
    on.store.put(system_space::user_key(name).as_slice(), record.into())?;
    Arc::make_mut(&mut on.store.system.users).put(known);
    Ok(Reply::Ok)
}

/// `ACL.DELETE name ...`: deletes users, and replies with the number that existed.
pub(crate) fn delete(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let mut deleted = 0;
    for name in args.iter_from(1) {
        if on.store.system.users.record(name).is_some() {
            on.store.delete(system_space::user_key(name).as_slice())?;
            Arc::make_mut(&mut on.store.system.users).remove(name);
            deleted += 1;
        }
    }
    Ok(Reply::Int(deleted))
}

#[cfg(test)]
mod tests;
