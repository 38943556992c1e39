//! Copies the ACL users of Redis or Valkey. All users are validated before the first is written. A
//! user that already exists in the cluster with the same rules is skipped, so the operation is safe
//! to repeat.

mod file;
mod rules;

use std::collections::BTreeMap;

use quorate_api::acl::{DEFAULT_USER, User};
use quorate_api::limits::USERS_MAX;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::{Connection, items};
use quorate_client::shown;
use quorate_rdb::QuotedName;
use quorate_resp::Value;

pub use self::file::acl_file_users;
use self::rules::TranslatedUser;
use super::options::{Options, SourceLocation, UserOptions};
use super::survey::SourceStats;
use super::target::TargetClient;

/// The ACL rules of each user, by user name.
type RulesByUser = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

/// The plan of which users to write to the cluster.
#[derive(Default)]
pub(crate) struct UserPlan {
    /// The number of the source's users that the cluster will have afterwards.
    pub(crate) count: u64,
    /// The rules of the users that must be created or replaced, by user name.
    changes: RulesByUser,
}

/// Converts the ACL rules of the Redis user `name`. Also returns the rules that were left out,
/// because they name commands that Quorate does not have.
///
/// # Errors
/// A rule is invalid or unsupported. The text contains no password.
pub fn translate_user(name: &[u8], words: &[Vec<u8>]) -> Result<(User, Vec<String>), String> {
    let translated = rules::translate(name, words, &super::Mapping::default())?;
    Ok((translated.user, translated.unknown))
}

fn listed(connection: &mut Connection) -> Outcome<RulesByUser> {
    let user = |line: &Value| {
        let Value::Bulk(line) = line else { return None };
        let mut words = line.split(|byte| *byte == b' ').skip(1).map(Vec::from);
        Some((words.next()?, words.collect()))
    };
    let lines = connection.demand(&["ACL", "LIST"])?;
    let strange =
        || StepError::Failed(format!("{} sent an unexpected reply to ACL LIST", connection.addr));
    items(&lines).iter().map(user).collect::<Option<_>>().ok_or_else(strange)
}

fn of_source(source: &SourceLocation, notes: &mut Vec<String>) -> Outcome<RulesByUser> {
    match source {
        SourceLocation::Files(path) => file::read(path, notes),
        SourceLocation::Server(server) => {
            listed(&mut server.connect()?).map_err(|halt| match halt {
                StepError::Failed(why) => StepError::Failed(format!(
                    "{why}; log in as a user with the +acl|list permission, or import the server's \
                 ACL file: `quorate import users.acl --users`"
                )),
                other => other,
            })
        }
    }
}

/// Returns the user names that the import needs to log in to the cluster. A login with an unknown
/// name counts as `default`, and would fail once a user with that name is created.
fn own_names(options: &Options, target: &mut TargetClient) -> Outcome<Vec<Vec<u8>>> {
    let mut names = Vec::from_iter(options.cluster.login.iter().map(|it| it.user.clone().into()));
    if let Value::Bulk(name) = target.retry(|it| it.demand(&["ACL", "WHOAMI"]))? {
        names.push(name.to_vec());
    }
    Ok(names)
}

impl UserPlan {
    /// Compares the users of the source and the cluster. Adds users that can't be copied to
    /// `source_stats`.
    pub(crate) fn plan(
        (options, chosen): (&Options, &UserOptions),
        target: &mut TargetClient,
        source_stats: &mut SourceStats,
    ) -> Outcome<Self> {
        let mut wanted = of_source(&options.source, &mut source_stats.notes)?;
        let (existing, own) = (target.retry(listed)?, own_names(options, target)?);
        for name in &chosen.skipped {
            if wanted.remove(name.as_bytes()).is_none() {
                let name = QuotedName(name.as_bytes());
                source_stats.notes.push(format!("--skip-user: the source has no user {name}"));
            }
        }
        let default = wanted.remove(DEFAULT_USER);
        let (mut users, mapping) = (Self::default(), &options.selection.mapping);
        for (name, words) in wanted {
            let user = format!("the user {}", QuotedName(&name));
            let skip = format!("--skip-user {}", shown::for_shell(&name));
            let (text, rules, unknown) = match rules::translate(&name, &words, mapping) {
                Ok(TranslatedUser { user, rules, unknown }) => (user.text(), rules, unknown),
                Err(why) => {
                    source_stats
                        .problems
                        .add(format!("{user}: {why}. Fix the user, or pass {skip}"));
                    continue;
                }
            };
            match existing.get(&name).map(|words| words.join(&b' ') == text) {
                Some(true) => {}
                _ if own.contains(&name) => {
                    source_stats.notes.push(format!(
                        "{user} is not copied, because the import logs in to the cluster as that \
                         user"
                    ));
                    continue;
                }
                Some(false) if !chosen.replaces => {
                    source_stats.problems.add(format!(
                        "{user}: this user already exists in the cluster with different rules or \
                         passwords. Pass --replace-users, or {skip}"
                    ));
                    continue;
                }
                Some(false) | None => drop(users.changes.insert(name, rules)),
            }
            users.count += 1;
            if !unknown.is_empty() {
                let unknown = unknown.join(" ");
                source_stats.notes.push(format!(
                    "{user} is copied without these rules, which refer to commands that Quorate \
                     does not support: {unknown}"
                ));
            }
        }
        let new = users.changes.keys().filter(|name| !existing.contains_key(*name)).count();
        if new > 0 && existing.len() + new > USERS_MAX {
            source_stats.problems.add(format!("a cluster can have at most {USERS_MAX} users"));
        }
        source_stats.notes.extend(of_default(default.as_deref(), &existing));
        if users.count > 0 && !mapping.databases.is_empty() && mapping.prefix.is_empty() {
            source_stats.notes.push(
                "the permissions of the imported users apply to all databases of the cluster"
                    .to_owned(),
            );
        }
        Ok(users)
    }

    pub(crate) fn write(&self, target: &mut TargetClient) -> Outcome<()> {
        for (name, rules) in &self.changes {
            let head: [&[u8]; 4] = [b"ACL", b"SETUSER", name, b"reset"];
            let words = Vec::from_iter(head.into_iter().chain(rules.iter().map(Vec::as_slice)));
            // The rules start with `reset`, so a retry has the same result.
            if let Value::Error(why) = target.retry(|connection| connection.call(&words))? {
                return Err(StepError::Failed(format!(
                    "the cluster rejected the user {}: {why}. Fix the user at the source, or pass \
                     --skip-user {}",
                    QuotedName(name),
                    shown::for_shell(name)
                )));
            }
        }
        Ok(())
    }
}

/// Returns a note if the user `default` differs between the source and the cluster. That user is
/// never copied, because the cluster's tools and other clients log in with it.
fn of_default(source: Option<&[Vec<u8>]>, existing: &RulesByUser) -> Option<String> {
    let cluster = existing.get(DEFAULT_USER)?;
    let source = rules::translate(DEFAULT_USER, source?, &super::Mapping::default());
    if source.is_ok_and(|it| it.user.text() == cluster.join(&b' ')) {
        return None;
    }
    let has = |rule: &[u8]| cluster.iter().any(|word| word == rule);
    let advice = match has(b"on") && has(b"nopass") {
        true => {
            "In the cluster, this user needs no password; to require one, start the nodes with \
             --password-file"
        }
        false => {
            "Clients that log in as default need the cluster's password. To change the user, run \
             ACL SETUSER default"
        }
    };
    Some(format!(
        "the user default is not copied, and its rules differ between the source and the cluster. \
         {advice}"
    ))
}
