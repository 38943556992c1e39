//! Copies the users of Redis or Valkey. All are checked before the first one is written, and a user
//! that the cluster has with the same rules is left alone. So this can be repeated.

mod file;
mod rules;

use std::collections::BTreeMap;

use quorate_api::acl::DEFAULT_USER;
use quorate_api::limits::USERS_MAX;
use quorate_client::halt::{Halt, Outcome};
use quorate_client::redis::connection::{Connection, items};
use quorate_client::shown;
use quorate_rdb::Quoted;
use quorate_resp::Value;

use self::rules::Translated;
use super::options::{Options, Place, UserOptions};
use super::survey::Survey;
use super::target::Target;

/// The words of each user's rules, by its name.
type Listed = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

/// What the cluster gets.
#[derive(Default)]
pub(crate) struct Users {
    /// The source's users that the cluster has afterwards.
    pub(crate) count: u64,
    /// The rules of those that it lacks so far, by their names.
    changes: Listed,
}

fn listed(connection: &mut Connection) -> Outcome<Listed> {
    let user = |line: &Value| {
        let Value::Bulk(line) = line else { return None };
        let mut words = line.split(|byte| *byte == b' ').skip(1).map(Vec::from);
        Some((words.next()?, words.collect()))
    };
    let lines = connection.demand(&["ACL", "LIST"])?;
    let strange = || Halt::Failed(format!("{} answers ACL LIST strangely", connection.addr));
    items(&lines).iter().map(user).collect::<Option<_>>().ok_or_else(strange)
}

fn of_source(source: &Place, notes: &mut Vec<String>) -> Outcome<Listed> {
    match source {
        Place::Files(path) => file::read(path, notes),
        Place::Server(server) => listed(&mut server.connect()?).map_err(|halt| match halt {
            Halt::Failed(why) => Halt::Failed(format!(
                "{why}; log in as a user with +acl|list, or copy the users from its file: \
                 `quorate import users.acl --users`"
            )),
            other => other,
        }),
    }
}

/// The users that this import needs to get into the cluster. A login under a name that no user has
/// counts as `default`, and would fail once somebody has that name.
fn own_names(options: &Options, target: &mut Target) -> Outcome<Vec<Vec<u8>>> {
    let mut names = Vec::from_iter(options.cluster.login.iter().map(|it| it.user.clone().into()));
    if let Value::Bulk(name) = target.retry(|it| it.demand(&["ACL", "WHOAMI"]))? {
        names.push(name.to_vec());
    }
    Ok(names)
}

impl Users {
    /// Reads the users of both sides. Tells `survey` what can't be copied.
    pub(crate) fn plan(
        (options, chosen): (&Options, &UserOptions),
        target: &mut Target,
        survey: &mut Survey,
    ) -> Outcome<Self> {
        let mut wanted = of_source(&options.source, &mut survey.notes)?;
        let (existing, own) = (target.retry(listed)?, own_names(options, target)?);
        for name in &chosen.skipped {
            if wanted.remove(name.as_bytes()).is_none() {
                let name = Quoted(name.as_bytes());
                survey.notes.push(format!("--skip-user names {name}, which the source lacks"));
            }
        }
        let default = wanted.remove(DEFAULT_USER);
        let (mut users, mapping) = (Self::default(), &options.selection.mapping);
        for (name, words) in wanted {
            let user = format!("the user {}", Quoted(&name));
            let skip = format!("--skip-user {}", shown::for_shell(&name));
            let Translated { rules, text, unknown } = match rules::translate(&name, &words, mapping)
            {
                Ok(translated) => translated,
                Err(why) => {
                    survey.problems.add(format!("{user}: {why}. Change that, or give {skip}"));
                    continue;
                }
            };
            match existing.get(&name).map(|words| words.join(&b' ') == text) {
                Some(true) => {}
                _ if own.contains(&name) => {
                    survey.notes.push(format!("{user} is not copied: the import logs in with it"));
                    continue;
                }
                Some(false) if !chosen.replaces => {
                    survey.problems.add(format!(
                        "{user}: the cluster has it with other rules or passwords. Give \
                         --replace-users, or {skip}"
                    ));
                    continue;
                }
                Some(false) | None => drop(users.changes.insert(name, rules)),
            }
            users.count += 1;
            if !unknown.is_empty() {
                let unknown = unknown.join(" ");
                survey
                    .notes
                    .push(format!("{user} is without rules for what Quorate lacks: {unknown}"));
            }
        }
        let new = users.changes.keys().filter(|name| !existing.contains_key(*name)).count();
        if new > 0 && existing.len() + new > USERS_MAX {
            survey.problems.add(format!("a cluster can have {USERS_MAX} users"));
        }
        survey.notes.extend(of_default(default.as_deref(), &existing));
        if users.count > 0 && !mapping.databases.is_empty() && mapping.prefix.is_empty() {
            survey.notes.push("the users' rights hold in all databases of the cluster".to_owned());
        }
        Ok(users)
    }

    pub(crate) fn write(&self, target: &mut Target) -> Outcome<()> {
        for (name, rules) in &self.changes {
            let head: [&[u8]; 4] = [b"ACL", b"SETUSER", name, b"reset"];
            let words = Vec::from_iter(head.into_iter().chain(rules.iter().map(Vec::as_slice)));
            // After `reset`, a second time has the same result.
            if let Value::Error(why) = target.retry(|connection| connection.call(&words))? {
                return Err(Halt::Failed(format!(
                    "the cluster refuses the user {}: {why}. Change that, or give --skip-user {}",
                    Quoted(name),
                    shown::for_shell(name)
                )));
            }
        }
        Ok(())
    }
}

/// What the operator must know of `default`. It is never copied: the cluster's tools and its other
/// clients log in with it.
fn of_default(source: Option<&[Vec<u8>]>, existing: &Listed) -> Option<String> {
    let cluster = existing.get(DEFAULT_USER)?;
    let source = rules::translate(DEFAULT_USER, source?, &super::Mapping::default());
    if source.is_ok_and(|it| it.text == cluster.join(&b' ')) {
        return None;
    }
    let has = |rule: &[u8]| cluster.iter().any(|word| word == rule);
    let advice = match has(b"on") && has(b"nopass") {
        true => "In the cluster it needs no password: start the nodes with --password-file",
        false => "Its clients need the cluster's password. ACL SETUSER default changes it",
    };
    Some(format!("the user default is not copied, and differs. {advice}"))
}
