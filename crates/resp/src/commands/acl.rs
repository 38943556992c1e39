//! Implements the ACL command. Changes are replicated through the Raft log, while queries read this
//! node's local state.

mod dry_run;
pub(crate) mod set_user;

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::acl::{self, DEFAULT_USER, Rules, StoredUser, User};
use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::command::{self, CATEGORIES, Categories, subcommand};
use quorate_api::{Answer, Args, CommandId, Error, OwnedArgs, Reply};

use self::set_user::PendingSetUser;
use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::help;
use crate::decode::integer;
use crate::replies::{CommandKind, ResponseAction};
use crate::session::Session;
use crate::words::{is, shown};

/// The maximum number of retries of ACL SETUSER while other clients change the same user.
const TRIES_MAX: usize = 64;
/// With more users than this, the worker thread builds the reply to ACL LIST and ACL USERS, because
/// each user may have thousands of rules.
const LISTED_HERE_MAX: usize = 32;
/// The default length of a password from ACL GENPASS, in bits.
const PASSWORD_BITS: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;

/// A user as ACL commands report it. `default` is reported even if it has no stored record.
struct NamedAclUser {
    name: Bytes,
    user: User,
}

impl From<&Arc<StoredUser>> for NamedAclUser {
    fn from(known: &Arc<StoredUser>) -> Self {
        Self { name: known.name.clone(), user: known.user.clone() }
    }
}

impl Session {
    /// Executes ACL. The caller has validated the subcommand and the argument count.
    pub(crate) fn acl(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let name = args.at(1).to_ascii_uppercase();
        let reply = match name.as_slice() {
            b"SETUSER" => return self.set_user(of, args),
            b"DELUSER" => return self.delete_users(of, args),
            b"GETUSER" => self.user(args.at(2)).map_or(Reply::Nil, |shown| describe(&shown.user)),
            b"LIST" => {
                let line = |name: &Bytes, user: &User| {
                    [b"user ", name.as_ref(), b" ", &user.text()].concat().into()
                };
                return self.list_users(of, line);
            }
            b"USERS" => return self.list_users(of, |name, _| name.clone()),
            b"WHOAMI" => Reply::Bulk(self.access.name()),
            b"CAT" | b"GENPASS" | b"LOG" if args.len() > 3 => Reply::err(format!(
                "unknown subcommand or wrong number of arguments for '{}'. Try ACL HELP.",
                shown(args.at(1))
            )),
            b"CAT" => categories(args.get(2)),
            b"GENPASS" => self.make_password(args.get(2)),
            b"LOG" => self.denied_lately(args.get(2)),
            b"DRYRUN" => return self.dry_run(of, args),
            b"LOAD" | b"SAVE" if self.server.saver.borrow().is_some() => Reply::err(
                "Quorate reads the ACL file only at a start, which resets the users in that file. \
                 To change one of them permanently, edit the file and restart the server. Changes \
                 to other users are already stored",
            ),
            b"LOAD" | b"SAVE" => Reply::err(
                "There is no ACL file: the cluster keeps its users itself, and a change is on disk \
                 when it is answered",
            ),
            _ => help::help("ACL"),
        };
        self.reply(reply);
    }

    fn implied_default(&self) -> User {
        User::implied(self.server.password.as_deref().map(str::as_bytes))
    }

    fn user(&self, name: &[u8]) -> Option<NamedAclUser> {
        let implied = || NamedAclUser {
            name: Bytes::from_static(DEFAULT_USER),
            user: self.implied_default(),
        };
        let known = self.server.users().get(name).map(NamedAclUser::from);
        known.or_else(|| (name == DEFAULT_USER).then(implied))
    }

    /// Replies with one `line` for each user, sorted by user name.
    fn list_users(&mut self, of: CommandStatsIndex, line: fn(&Bytes, &User) -> Bytes) {
        let (server, users) = (Rc::clone(&self.server), self.server.users());
        let implied = (!users.has_default()).then(|| self.implied_default());
        let are_many = users.iter().nth(LISTED_HERE_MAX).is_some();
        let list = move || {
            let default = Bytes::from_static(DEFAULT_USER);
            let mut all = Vec::from_iter(users.iter().map(|known| (&known.name, &known.user)));
            all.extend(implied.iter().map(|user| (&default, user)));
            all.sort_by_key(|(name, _)| *name);
            Reply::Array(
                all.into_iter().map(|(name, user)| Reply::Bulk(line(name, user))).collect(),
            )
        };
        if !are_many {
            return self.reply(list());
        }
        let listing = async move { Ok(server.shared.worker.work(&*server.env.tasks, list).await) };
        self.replies.await_told((Box::pin(listing), of, self.muted));
        // Block this connection's later commands, because no memory limit counts the large reply
        // while it is queued.
        self.blocked = StallReason::Answers;
    }

    /// Executes ACL SETUSER: computes the user's new rules, and submits them to the node.
    fn set_user(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let change = match self.change(args) {
            Ok(change) => change,
            Err(reply) => return self.reply(reply),
        };
        let record = || Record::of_rules(args.at(2), args.iter_from(3)).by(self.profile.actor());
        match self.server.audit.begin(record) {
            Ok(record) => {
                let request = Box::new(PendingSetUser { args: args.into(), tries: 0, record });
                self.put_user(of, request, &change);
            }
            Err(error) => self.answer(&Err(error)),
        }
    }

    fn put_user(
        &mut self,
        of: CommandStatsIndex,
        request: Box<PendingSetUser>,
        change: &OwnedArgs,
    ) {
        self.change_users(CommandId::AclPut, change);
        self.replies.await_other(ResponseAction::User { of, request, muted: self.muted });
    }

    fn delete_users(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        if args.iter_from(2).any(|name| name == DEFAULT_USER) {
            return self.reply(Reply::err("The 'default' user cannot be removed"));
        }
        let name = command::spec(CommandId::AclDelete).name.as_bytes();
        let words = OwnedArgs::new([name].into_iter().chain(args.iter_from(2)));
        let record = || {
            Record::new(Category::Users, "acl|deluser")
                .on(args.iter_from(2))
                .by(self.profile.actor())
        };
        let record = match self.server.audit.begin(record) {
            Ok(record) => record,
            Err(error) => return self.answer(&Err(error)),
        };
        self.change_users(CommandId::AclDelete, &words);
        self.replies.await_other(ResponseAction::Change { of, record, muted: self.muted });
    }

    fn change_users(&mut self, id: CommandId, words: &OwnedArgs) {
        self.submit(command::spec(id), words.as_args());
        // Order matters: block later commands until the node responds, because they may depend on
        // the new permissions.
        self.blocked = StallReason::Answers;
    }

    /// Builds the internal ACL.PUT command that applies an ACL SETUSER.
    fn change(&self, args: Args<'_>) -> Result<OwnedArgs, Reply> {
        let name = args.at(2);
        if !acl::is_name(name) {
            return Err(Reply::err("Usernames can't contain spaces or null characters"));
        }
        let before = self.user(name).map(|shown| shown.user).unwrap_or_default();
        let rules = acl::merge(args.iter_from(3)).map_err(|open| {
            let open = shown(open);
            Reply::err(format!("Unmatched parenthesis in acl selector starting at '{open}'."))
        })?;
        let mut after = before.clone();
        for rule in &rules {
            after.set(rule).map_err(|wrong| {
                Reply::err(format!("Error in ACL SETUSER modifier '{}': {wrong}", shown(rule)))
            })?;
        }
        if name == DEFAULT_USER
            && after.has_no_password()
            && !self.implied_default().has_no_password()
        {
            return Err(Reply::err(
                "The 'default' user can't have nopass while the node has a password: remove \
                 requirepass or the password file, and restart the node",
            ));
        }
        let users = self.server.users();
        let is_unknown = |role: &&Bytes| !before.holds(role) && !users.roles().has(role);
        if let Some(role) = after.roles().iter().find(is_unknown) {
            let role = shown(role);
            return Err(Reply::err(format!("There is no role '{role}': see `etcdctl role add`")));
        }
        Ok(after.in_place_of(&before, name, users.get(name).map_or(0, |known| known.changed)))
    }

    /// Handles the node's response to ACL SETUSER. Nil means that another client has changed the
    /// same user concurrently, in which case the change is recomputed and retried.
    pub(crate) fn user_set(
        &mut self,
        of: CommandStatsIndex,
        mut request: Box<PendingSetUser>,
        answer: Answer,
    ) {
        let answer = match answer {
            Ok(Reply::Nil) if request.tries < TRIES_MAX => {
                match self.change(request.args.as_args()) {
                    Ok(change) => {
                        request.tries += 1;
                        return self.put_user(of, request, &change);
                    }
                    Err(reply) => Ok(reply),
                }
            }
            Ok(Reply::Nil) => {
                Err(Error::not_applied("this user is being changed concurrently by other clients"))
            }
            answer => answer,
        };
        request.record.end(Outcome::of(&answer));
        self.meter.answered(of);
        self.deliver(of, answer, CommandKind::Write);
    }

    fn make_password(&self, bits: Option<&[u8]>) -> Reply {
        let bits = match bits.map(integer) {
            None => PASSWORD_BITS,
            Some(None) => return Reply::not_an_integer(),
            Some(Some(bits)) => bits,
        };
        let Some(digits) =
            usize::try_from(bits).ok().filter(|_| (1..=PASSWORD_BITS_MAX).contains(&bits))
        else {
            return Reply::err(format!(
                "ACL GENPASS argument must be the number of bits for the output password, a \
                 positive number up to {PASSWORD_BITS_MAX}"
            ));
        };
        let digits = digits.div_ceil(4);
        let mut password = String::new();
        while password.len() < digits {
            password.push_str(&format!("{:016x}", self.server.env.rng.next_u64()));
        }
        password.truncate(digits);
        Reply::Bulk(password.into())
    }

    fn denied_lately(&self, option: Option<&[u8]>) -> Reply {
        let count = match option {
            None => 10,
            Some(option) if is(option, "RESET") => {
                self.server.shared.denials.forget();
                return Reply::Ok;
            }
            Some(count) => match integer(count) {
                Some(count) => usize::try_from(count).unwrap_or_default(),
                None => return Reply::not_an_integer(),
            },
        };
        self.server.shared.denials.tell(count, self.server.env.clock.now(), &self.access)
    }
}

fn categories(name: Option<&[u8]>) -> Reply {
    let bulk = |name: &str| Reply::bulk(name.as_bytes());
    let Some(name) = name else { return Reply::Array(CATEGORIES.into_iter().map(bulk).collect()) };
    let Some(category) = Categories::named(name) else {
        return Reply::err(format!("Unknown category '{}'", shown(name)));
    };
    let mut found = Vec::new();
    for spec in command::all() {
        if Categories::of(spec).overlap(category) {
            found.push(bulk(&spec.name.to_ascii_lowercase()));
        }
        let rows = subcommand::of(spec.id);
        let rows = rows.filter(|row| Categories::of_subcommand(row).overlap(category));
        found.extend(rows.map(|row| bulk(&row.full_name())));
    }
    Reply::Array(found)
}

/// Builds the reply to ACL GETUSER.
fn describe(user: &User) -> Reply {
    let bulk = |text: &str| Reply::bulk(text.as_bytes());
    let fields = |Rules { commands, keys, channels }: Rules| {
        [("commands", commands), ("keys", keys), ("channels", channels)]
            .map(|(name, text)| (bulk(name), Reply::Bulk(text.into())))
    };
    let mut rules = user.rules();
    let mut map = vec![
        (bulk("flags"), Reply::Set(user.flags().map(bulk).collect())),
        (bulk("passwords"), Reply::Array(user.digests().iter().map(|it| bulk(it)).collect())),
    ];
    map.extend(rules.next().into_iter().flat_map(fields));
    let others = rules.map(|rules| Reply::Map(fields(rules).into()));
    map.push((bulk("selectors"), Reply::Array(others.collect())));
    if !user.roles().is_empty() {
        let roles = user.roles().iter().cloned().map(Reply::Bulk);
        map.push((bulk("roles"), Reply::Array(roles.collect())));
    }
    Reply::Map(map)
}
