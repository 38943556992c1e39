//! Exposes Quorate's ACL users as etcd users.
//!
//! If a user has permissions beyond the versioned keys, the only changes allowed here are granting
//! and revoking roles. Otherwise, etcd's `root` could gain those permissions by resetting the
//! user's password.

use quorate_api::acl::{DEFAULT_USER, ROOT, StoredUser, User, Users};
use quorate_api::{CommandId, OwnedCall};

use super::{AuthCommand, change, check_name, record, root_is_needed, texts};
use crate::call::Call;
use crate::messages::{
    Empty, NameRequest, RolesResponse, UserAddRequest, UserChangePasswordRequest,
    UserGrantRoleRequest, UserRevokeRoleRequest, UsersResponse,
};
use crate::services::{internal, send_report};
use crate::status::Status;
use crate::wire::CallTransport;

fn find<'a>(users: &'a Users, name: &str) -> Result<&'a StoredUser, Status> {
    let known = users.get(name.as_bytes()).filter(|known| known.name != DEFAULT_USER);
    Ok(known.ok_or(Status::USER_NOT_FOUND)?)
}

/// Like [`find`], for a change that is allowed only if the user is limited to the versioned keys.
fn find_own<'a>(users: &'a Users, name: &str) -> Result<&'a StoredUser, Status> {
    let why = "the etcd API can't modify a user that has permissions beyond the versioned keys: \
               use ACL SETUSER or ACL DELUSER";
    let known = find(users, name)?;
    if known.user.has_only_versioned_keys() {
        return Ok(known);
    }
    Err(Status::PERMISSION_DENIED.because(why))
}

/// Returns the command that applies `change` to the user `known`.
pub(super) fn changed(known: &StoredUser, change: impl FnOnce(&mut User)) -> OwnedCall {
    put(&known.name, (&known.user, known.changed), change)
}

fn put(name: &[u8], (before, changed): (&User, u64), change: impl FnOnce(&mut User)) -> OwnedCall {
    let mut after = before.clone();
    change(&mut after);
    OwnedCall { args: after.in_place_of(before, name, changed), ..internal(CommandId::AclPut, &[]) }
}

fn set(user: &mut User, rule: &str) {
    user.set(rule.as_bytes()).expect("a rule that is always right");
}

fn check_unhashed(password: &str, hashed: &str) -> Result<(), Status> {
    if password.is_empty() && !hashed.is_empty() {
        return Err(Status::invalid(
            "bcrypt password hashes are not supported: send the password itself",
        ));
    }
    Ok(())
}

pub(in crate::services) async fn add(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let UserAddRequest { name, password, options, hashed_password } = call.request(wire).await?;
    check_name(&name, Status::NO_USER)?;
    check_unhashed(&password, &hashed_password)?;
    let has_password = !options.is_some_and(|options| options.no_password);
    let rules = |user: &mut User| {
        set(user, "on");
        if has_password {
            set(user, &format!(">{password}"));
        }
    };
    change(call, wire, record("user|add", &name), |users| -> AuthCommand {
        match users.existing_name(name.as_bytes()) {
            Some(_) => Err(Status::USER_EXISTS),
            None => Ok(Some(put(name.as_bytes(), (&User::default(), 0), rules))),
        }
    })
    .await
}

pub(in crate::services) async fn delete(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let NameRequest { name } = call.request(wire).await?;
    change(call, wire, record("user|delete", &name), |users| {
        if users.roles().enabled > 0 && name.as_bytes() == ROOT {
            return Err(root_is_needed());
        }
        Ok(Some(internal(CommandId::AclDelete, &[&find_own(users, &name)?.name])))
    })
    .await
}

pub(in crate::services) async fn change_password(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let UserChangePasswordRequest { name, password, hashed_password } = call.request(wire).await?;
    check_unhashed(&password, &hashed_password)?;
    let rules = |user: &mut User| {
        set(user, "resetpass");
        set(user, &format!(">{password}"));
    };
    let plan = |users: &Users| Ok(Some(changed(find_own(users, &name)?, rules)));
    change(call, wire, record("user|passwd", &name), plan).await
}

pub(in crate::services) async fn grant_role(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let UserGrantRoleRequest { user: name, role } = call.request(wire).await?;
    change(call, wire, record("user|grant-role", &name).with(&role), |users| {
        let (known, role) = (find(users, &name)?, role.as_bytes());
        if !users.roles().has(role) {
            return Err(Status::ROLE_NOT_FOUND);
        }
        Ok((!known.user.holds(role)).then(|| changed(known, |user| user.set_role(role, true))))
    })
    .await
}

pub(in crate::services) async fn revoke_role(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let UserRevokeRoleRequest { name, role } = call.request(wire).await?;
    change(call, wire, record("user|revoke-role", &name).with(&role), |users| {
        let role = role.as_bytes();
        if users.roles().enabled > 0 && [name.as_bytes(), role] == [ROOT; 2] {
            return Err(root_is_needed());
        }
        let known = find(users, &name)?;
        if !known.user.holds(role) {
            return Err(Status::ROLE_NOT_GRANTED);
        }
        Ok(Some(changed(known, |user| user.set_role(role, false))))
    })
    .await
}

pub(in crate::services) async fn get(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let NameRequest { name } = call.request(wire).await?;
    call.catch_up().await?;
    call.check_admin_or(|known| known.name == name)?;
    let users = call.server.api.roster().users();
    let held = find(&users, &name)?.user.roles().iter().filter(|role| users.roles().has(role));
    let header = Some(call.server.header(call.server.revision()));
    call.send(wire, &RolesResponse { header, roles: texts(held) })
}

pub(in crate::services) async fn list(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    call.catch_up().await?;
    call.check_admin()?;
    let users = call.server.api.roster().users();
    let weight = users.iter().map(|known| known.name.len()).sum();
    send_report(call, wire, weight, move |header| {
        let listed = users.iter().filter(|known| {
            let has_keys = known.user.has_only_versioned_keys() || !known.user.roles().is_empty();
            has_keys && known.name != DEFAULT_USER
        });
        UsersResponse { header, users: texts(listed.map(|known| &known.name)) }
    })
    .await
}
