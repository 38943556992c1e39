//! Copies etcd's roles and users. etcd does not export passwords, so the users are created without
//! passwords.

use std::collections::BTreeMap;

use quorate_api::versioned::KeyRange;
use quorate_client::redis::connection::Endpoint;
use quorate_client::shown;
use quorate_etcd::messages::{
    Done, Empty, NameRequest, Permission, RoleGetResponse, RoleGrantPermissionRequest, RoleRequest,
    RolesResponse, UserAddOptions, UserAddRequest, UserGrantRoleRequest, UsersResponse,
};
use quorate_etcd::{Code, Method, Status};

use super::source::Source;

const ROOT: &str = "root";

/// The users and roles that were copied or, with `--check`, would be copied.
#[derive(Default)]
pub(super) struct CopiedUsers {
    pub(super) users: usize,
    pub(super) roles: usize,
    /// True if a user, a role or a grant is missing.
    pub(super) is_incomplete: bool,
    /// Warnings about what was not copied, with advice.
    pub(super) notes: Vec<String>,
}

/// Users with their roles, and roles with their permissions.
type UsersAndRoles = (BTreeMap<String, Vec<String>>, BTreeMap<String, Vec<Permission>>);

/// Copies the roles and users. The keys are already imported, so a failure is only recorded in the
/// result, and discards nothing.
pub(super) fn copy(source: &mut Source<'_>, cluster: Option<Endpoint>) -> CopiedUsers {
    let mut copied = CopiedUsers::default();
    let outcome = match (read(source), cluster) {
        (Err(status), _) => {
            Err(format!("listing them in etcd failed ({status}); log in to etcd as root"))
        }
        (Ok((users, roles)), None) => {
            (copied.users, copied.roles) = (users.len(), roles.len());
            Ok(())
        }
        (Ok(found), Some(cluster)) => match Source::new(&cluster) {
            Ok(mut target) => copied.write(&mut target, found).map_err(|status| {
                format!(
                    "writing them to {} failed ({status}); create them with etcdctl",
                    cluster.addr
                )
            }),
            Err(failure) => Err(failure.to_string()),
        },
    };
    copied.notes.extend(outcome.err().map(|why| format!("users and roles are missing: {why}")));
    copied.is_incomplete = !copied.notes.is_empty();
    if copied.users > 0 {
        let note = "etcd does not export passwords, and an import does not enable authentication: \
                    run `etcdctl user passwd NAME` for each user that needs a password, and then \
                    `etcdctl auth enable`";
        copied.notes.push(note.to_owned());
    }
    copied.notes.iter_mut().for_each(|note| *note = shown::text(note.as_bytes()));
    copied
}

fn permissions(etcd: &mut Source<'_>, role: &str) -> Result<Vec<Permission>, Status> {
    let request = RoleRequest { role: role.to_owned() };
    let found: RoleGetResponse = etcd.ask(Method::RoleGet, &request)?;
    // The role `root` can access all keys, regardless of its listed permissions.
    let mut all = if role == ROOT { Vec::new() } else { found.perm };
    for permission in all.iter_mut().filter(|it| it.key.is_empty() && !it.range_end.is_empty()) {
        // Older versions of etcd accepted an empty key as the lowest key.
        permission.key = "\0".into();
    }
    // Older versions of etcd also accepted empty ranges, which grant nothing and Quorate rejects.
    all.retain(|it| {
        let range = KeyRange { key: it.key.clone(), range_end: it.range_end.clone() };
        !range.key.is_empty() && !range.is_empty()
    });
    all.sort_by(|one, other| (&one.key, &one.range_end).cmp(&(&other.key, &other.range_end)));
    Ok(all)
}

fn read(source: &mut Source<'_>) -> Result<UsersAndRoles, Status> {
    let (mut users, mut roles) = UsersAndRoles::default();
    for name in source.ask::<UsersResponse>(Method::UserList, &Empty {})?.users {
        let held: RolesResponse =
            source.ask(Method::UserGet, &NameRequest { name: name.clone() })?;
        users.insert(name, held.roles);
    }
    for name in source.ask::<RolesResponse>(Method::RoleList, &Empty {})?.roles {
        roles.insert(name.clone(), permissions(source, &name)?);
    }
    Ok((users, roles))
}

impl CopiedUsers {
    fn write(
        &mut self,
        target: &mut Source<'_>,
        (users, roles): UsersAndRoles,
    ) -> Result<(), Status> {
        let mut usable = vec![ROOT.to_owned()];
        for (name, wanted) in roles {
            if self.note(format!("the role {name}"), add_role(target, &name, wanted))? {
                self.roles += 1;
                usable.push(name);
            }
        }
        usable.sort();
        for (name, held) in users {
            let options = Some(UserAddOptions { no_password: true });
            let request = UserAddRequest { name: name.clone(), options, ..Default::default() };
            let added = target.ask_once(Method::UserAdd, &request);
            // An existing user with this name may be a different person, so grant no roles to that
            // user. If the user already has the roles, as after `--only-users`, nothing is missing.
            let exists = added.as_ref().is_err_and(|status| status.is(&Status::USER_EXISTS));
            if exists && has_roles(target, &name, &held)? {
                continue;
            }
            if !self.note(format!("the user {name}"), added)? {
                continue;
            }
            self.users += 1;
            for role in held {
                let what = format!("the role {role} of the user {name}");
                let outcome = match usable.binary_search(&role) {
                    Ok(_) => {
                        let request = UserGrantRoleRequest { user: name.clone(), role };
                        target.ask(Method::UserGrantRole, &request)
                    }
                    Err(_) => Err(Status::ROLE_NOT_FOUND),
                };
                self.note(what, outcome)?;
            }
        }
        Ok(())
    }

    /// Returns true if `what` was copied. Fails only for an error that would affect all other
    /// items.
    fn note(&mut self, what: String, outcome: Result<Done, Status>) -> Result<bool, Status> {
        match outcome {
            Ok(_) => Ok(true),
            Err(status)
                if [Code::InvalidArgument, Code::FailedPrecondition].contains(&status.code) =>
            {
                self.notes.push(what + &format!(" is not copied: {status}"));
                Ok(false)
            }
            Err(status) => Err(status),
        }
    }
}

fn has_roles(target: &mut Source<'_>, user: &str, roles: &[String]) -> Result<bool, Status> {
    let held: RolesResponse =
        target.ask(Method::UserGet, &NameRequest { name: user.to_owned() })?;
    Ok(roles.iter().all(|role| held.roles.contains(role)))
}

/// A role that exists counts as copied if it has the same permissions.
fn add_role(target: &mut Source<'_>, name: &str, wanted: Vec<Permission>) -> Result<Done, Status> {
    let added = target.ask_once(Method::RoleAdd, &NameRequest { name: name.to_owned() });
    let exists = added.as_ref().is_err_and(|status| status.is(&Status::ROLE_EXISTS));
    if exists && permissions(target, name)? == wanted {
        return Ok(Done::default());
    }
    wanted.into_iter().try_fold(added?, |_, permission| {
        let request = RoleGrantPermissionRequest { name: name.to_owned(), perm: Some(permission) };
        target.ask(Method::RoleGrantPermission, &request)
    })
}
