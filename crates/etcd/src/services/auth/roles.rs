//! Implements the methods of etcd's Auth service that manage roles.

use std::sync::Arc;

use quorate_api::acl::{self, ROOT, Role, Users};
use quorate_api::versioned::KeyRange;

use super::{
    AuthCommand, apply, change, change_of_roles, check_name, record, root_is_needed, texts, users,
};
use crate::call::Call;
use crate::messages::{
    Empty, NameRequest, Permission, PermissionType, RoleGetResponse, RoleGrantPermissionRequest,
    RoleRequest, RoleRevokePermissionRequest, RolesResponse,
};
use crate::services::{done, send_report};
use crate::status::Status;
use crate::wire::CallTransport;

fn find<'a>(users: &'a Users, name: &str) -> Result<&'a Arc<Role>, Status> {
    users.roles().get(name.as_bytes()).ok_or(Status::ROLE_NOT_FOUND)
}

fn put(users: &Users, name: &str, permissions: Vec<acl::Permission>) -> AuthCommand {
    let record = Role::new(permissions).encode();
    Ok(Some(change_of_roles(users, &[b"PUT", name.as_bytes(), &record])))
}

/// Returns the permissions of `role`, except the permission for `range`.
fn without(role: &Role, range: &KeyRange) -> Vec<acl::Permission> {
    role.permissions().iter().filter(|it| it.range != *range).cloned().collect()
}

/// Revokes a nonexistent role from the users whose rules still name it, because a new role of that
/// name would grant them its permissions. Uses one log entry per user, since there may be
/// thousands.
async fn forget(call: &Call, name: &[u8]) -> Result<(), Status> {
    let all = call.server.api.roster().users();
    for holder in all.iter().filter(|known| known.user.holds(name)) {
        apply(call, |users| {
            let known = users.get(&holder.name).filter(|known| known.user.holds(name));
            let known = known.filter(|_| users.roles().get(name).is_none());
            Ok(known.map(|known| users::changed(known, |user| user.set_role(name, false))))
        })
        .await?;
    }
    Ok(())
}

pub(in crate::services) async fn add(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let NameRequest { name } = call.request(wire).await?;
    check_name(&name, Status::NO_ROLE)?;
    let plan = |users: &Users| match find(users, &name) {
        Ok(_) => Err(Status::ROLE_EXISTS),
        Err(_) => put(users, &name, Vec::new()),
    };
    let adding = async {
        if !call.server.api.roster().users().roles().has(name.as_bytes()) {
            forget(call, name.as_bytes()).await?;
        }
        apply(call, plan).await
    };
    call.administer(record("role|add", &name), adding).await?;
    done(call, wire)
}

pub(in crate::services) async fn delete(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let RoleRequest { role: name } = call.request(wire).await?;
    let plan = |users: &Users| {
        if users.roles().enabled > 0 && name.as_bytes() == ROOT {
            return Err(root_is_needed());
        }
        find(users, &name)?;
        Ok(Some(change_of_roles(users, &[b"DELETE", name.as_bytes()])))
    };
    let deleting = async {
        apply(call, plan).await?;
        forget(call, name.as_bytes()).await
    };
    call.administer(record("role|delete", &name), deleting).await?;
    done(call, wire)
}

pub(in crate::services) async fn grant(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let RoleGrantPermissionRequest { name, perm } = call.request(wire).await?;
    let Permission { kind, key, range_end } = perm.ok_or(Status::NO_PERMISSION_GIVEN)?;
    let (reads, writes, word) = match kind {
        PermissionType::READ => (true, false, "read"),
        PermissionType::WRITE => (false, true, "write"),
        PermissionType::READWRITE => (true, true, "readwrite"),
        _ => return Err(Status::invalid("a permission has an unknown type")),
    };
    let range = KeyRange { key, range_end };
    if range.key.is_empty() || range.is_empty() {
        return Err(Status::INVALID_CHANGE.because("the key range of the permission is empty"));
    }
    let detail = [word.as_bytes(), &range.key, &range.range_end].join(&b' ');
    change(call, wire, record("role|grant-permission", &name).with(detail), |users| {
        let mut permissions = without(find(users, &name)?, &range);
        permissions.push(acl::Permission { range: range.clone(), reads, writes });
        put(users, &name, permissions)
    })
    .await
}

pub(in crate::services) async fn revoke(
    call: &Call,
    wire: &dyn CallTransport,
) -> Result<(), Status> {
    let RoleRevokePermissionRequest { role: name, key, range_end } = call.request(wire).await?;
    let detail = [&*key, &range_end].join(&b' ');
    let range = KeyRange { key, range_end };
    change(call, wire, record("role|revoke-permission", &name).with(detail), |users| {
        let role = find(users, &name)?;
        let permissions = without(role, &range);
        if permissions.len() == role.permissions().len() {
            return Err(Status::PERMISSION_NOT_GRANTED);
        }
        put(users, &name, permissions)
    })
    .await
}

pub(in crate::services) async fn get(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let RoleRequest { role: name } = call.request(wire).await?;
    call.catch_up().await?;
    call.check_admin_or(|known| known.user.holds(name.as_bytes()))?;
    let mut role = Arc::clone(find(&call.server.api.roster().users(), &name)?);
    if name.as_bytes() == ROOT {
        // etcd reports the range of the role `root` with an empty first key.
        let range = KeyRange { key: "".into(), ..KeyRange::all() };
        role = Role::new(vec![acl::Permission { range, reads: true, writes: true }]).into();
    }
    let shown = |acl::Permission { range, reads, writes }: &acl::Permission| Permission {
        kind: match (reads, writes) {
            (true, true) => PermissionType::READWRITE,
            (true, false) => PermissionType::READ,
            (false, _) => PermissionType::WRITE,
        },
        key: range.key.clone(),
        range_end: range.range_end.clone(),
    };
    send_report(call, wire, role.bytes(b""), move |header| RoleGetResponse {
        header,
        perm: role.permissions().iter().map(shown).collect(),
    })
    .await
}

pub(in crate::services) async fn list(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    call.catch_up().await?;
    call.check_admin()?;
    let roles = Arc::clone(call.server.api.roster().users().roles());
    let weight = roles.names().map(|name| name.len()).sum();
    let response = move |header| RolesResponse { header, roles: texts(roles.names()) };
    send_report(call, wire, weight, response).await
}
