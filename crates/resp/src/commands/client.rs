//! Implements the CLIENT command, which lists, configures and closes connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::acl::DEFAULT_USER;
use quorate_api::{Args, Consistency, Reply};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::{help, text};
use crate::decode::integer;
use crate::registry::ClientInfo;
use crate::session::{ReplyMode, Session};
use crate::words::{is, shown};

/// Validates a client name, which must not contain characters that would break CLIENT LIST.
pub(crate) fn name(argument: &[u8]) -> Result<String, Reply> {
    plain("Client names", argument)
}

fn plain(what: &str, argument: &[u8]) -> Result<String, Reply> {
    let text = str::from_utf8(argument).ok();
    text.filter(|text| text.bytes().all(|byte| byte.is_ascii_graphic()))
        .map(str::to_owned)
        .ok_or_else(|| {
            Reply::err(format!("{what} cannot contain spaces, newlines or special characters."))
        })
}

fn bulk_or_nil(text: &str) -> Reply {
    if text.is_empty() { Reply::Nil } else { Reply::bulk(text.as_bytes()) }
}

impl Session {
    /// Executes CLIENT. The caller has validated the subcommand and the argument count.
    pub(crate) fn client(&mut self, args: Args<'_>) -> Reply {
        let result = match args.at(1).to_ascii_uppercase().as_slice() {
            b"ID" => Ok(Reply::Int(self.profile.id.cast_signed())),
            b"GETNAME" => Ok(bulk_or_nil(&self.profile.name.read())),
            b"SETNAME" => name(args.at(2)).map(|name| {
                *self.profile.name.write() = name;
                Reply::Ok
            }),
            b"SETINFO" => self.set_info(args),
            b"INFO" => Ok(text(self.profile.line(self.server.env.clock.now()) + "\n")),
            b"LIST" => self.list(args),
            b"KILL" => self.kill(args),
            b"PAUSE" => self.pause(args),
            b"UNBLOCK" => self.unblock(args),
            b"GETREDIR" => Ok(self.redirection()),
            b"TRACKING" => self.client_tracking(args),
            b"CACHING" => self.client_caching(args.at(2)),
            b"TRACKINGINFO" => Ok(self.tracking_info()),
            b"UNPAUSE" => Ok(self.unpause()),
            b"REPLY" => self.set_replying(args.at(2)),
            b"NO-EVICT" => on_or_off(args.at(2)).map(|on| {
                self.profile.no_evict.set(on);
                Reply::Ok
            }),
            b"NO-TOUCH" => on_or_off(args.at(2)).map(|on| {
                self.profile.no_touch.set(on);
                Reply::Ok
            }),
            b"CONSISTENCY" => self.client_consistency(args),
            _ => Ok(help::help("CLIENT")),
        };
        result.unwrap_or_else(|reply| reply)
    }

    fn set_info(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let (what, place) = if is(args.at(2), "LIB-NAME") {
            ("lib-name", &self.profile.library)
        } else if is(args.at(2), "LIB-VER") {
            ("lib-ver", &self.profile.library_version)
        } else {
            return Err(Reply::err(format!("Unrecognized option '{}'", shown(args.at(2)))));
        };
        *place.write() = plain(what, args.at(3))?;
        Ok(Reply::Ok)
    }

    fn set_replying(&mut self, option: &[u8]) -> Result<Reply, Reply> {
        if is(option, "ON") {
            self.replying = ReplyMode::On;
            self.muted = false;
        } else if is(option, "OFF") {
            self.replying = ReplyMode::Off;
            self.muted = true;
        } else if is(option, "SKIP") {
            if self.replying != ReplyMode::Off {
                self.replying = ReplyMode::Skip;
            }
            self.muted = true;
        } else {
            return Err(Reply::syntax());
        }
        Ok(Reply::Ok)
    }

    /// CLIENT CONSISTENCY [LINEARIZABLE | LEASE | STALE [max-ms]].
    fn client_consistency(&mut self, args: Args<'_>) -> Result<Reply, Reply> {
        let Some(option) = args.get(2) else {
            let text = match self.consistency {
                None | Some(Consistency::Configured) => "default".to_owned(),
                Some(Consistency::Linearizable) => "linearizable".to_owned(),
                Some(Consistency::Lease) => "lease".to_owned(),
                Some(Consistency::Stale { max_staleness: None }) => "stale".to_owned(),
                Some(Consistency::Stale { max_staleness: Some(max) }) => {
                    format!("stale {}", max.as_millis())
                }
            };
            return Ok(Reply::Bulk(Bytes::from(text)));
        };
        let consistency = match args.get(3) {
            None if is(option, "LINEARIZABLE") => Consistency::Linearizable,
            None if is(option, "LEASE") => Consistency::Lease,
            None if is(option, "STALE") => Consistency::Stale { max_staleness: None },
            Some(bound) if is(option, "STALE") && args.len() == 4 => {
                let bound = integer(bound).and_then(|bound| u64::try_from(bound).ok());
                let bound = bound.ok_or_else(Reply::not_an_integer)?;
                Consistency::Stale { max_staleness: Some(Duration::from_millis(bound)) }
            }
            _ => return Err(Reply::syntax()),
        };
        self.set_consistency(Some(consistency));
        Ok(Reply::Ok)
    }

    fn list(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let mut profiles = self.server.shared.registry.all();
        match args.get(2) {
            None => {}
            Some(option) if is(option, "TYPE") && args.len() == 4 => {
                let kind = kind(args.at(3))?;
                profiles.retain(|profile| ClientKind::of(profile) == kind);
            }
            Some(option) if is(option, "ID") && args.len() > 3 => {
                let number = |id: &[u8]| integer(id).ok_or_else(|| Reply::err("Invalid client ID"));
                let ids: Vec<i64> = args.iter_from(3).map(number).collect::<Result<_, _>>()?;
                ids.iter().try_for_each(|id| self.server.shared.registry.check_id(*id))?;
                let find = |id: &i64| {
                    let found = profiles.iter().find(|profile| profile.id.cast_signed() == *id);
                    found.cloned()
                };
                profiles = ids.iter().filter_map(find).collect();
            }
            Some(_) => return Err(Reply::syntax()),
        }
        let now = self.server.env.clock.now();
        let (view_permissions, own) =
            (crate::diagnostics::sight::ViewPermissions::of(&self.access), self.access.name());
        Ok(text(
            profiles
                .iter()
                .map(|it| view_permissions.client_line(it.line(now), &own) + "\n")
                .collect(),
        ))
    }

    /// Runs CLIENT KILL, and replies when the connection threads have closed the killed
    /// connections. Until then, a blocked command of such a connection could still pop an element.
    pub(crate) fn kill_and_wait(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let reply = self.kill(args).unwrap_or_else(|error| error);
        let shared = Arc::clone(&self.server.shared);
        let closing = async move {
            shared.registry.killed_have_left().await;
            Ok(reply)
        };
        self.replies.await_told((Box::pin(closing), of, self.muted));
        self.blocked = StallReason::Answers;
    }

    fn kill(&mut self, args: Args<'_>) -> Result<Reply, Reply> {
        if args.len() == 3 {
            let filter = KillFilter { addr: Some(args.at(2)), ..KillFilter::default() };
            return match self.kill_matching(&filter) {
                0 => Err(Reply::err("No such client")),
                _ => Ok(Reply::Ok),
            };
        }
        let filter = KillFilter::parse(args)?;
        filter.id.map_or(Ok(()), |id| self.server.shared.registry.check_id(id.cast_signed()))?;
        let is_there =
            |name: &&[u8]| *name == DEFAULT_USER || self.server.users().get(name).is_some();
        if let Some(name) = filter.user.filter(|name| !is_there(name)) {
            return Err(Reply::err(format!("No such user '{}'", shown(name))));
        }
        Ok(Reply::Int(self.kill_matching(&filter)))
    }

    fn kill_matching(&mut self, filter: &KillFilter<'_>) -> i64 {
        let now = self.server.env.clock.now();
        let mut count = 0;
        for profile in self.server.shared.registry.all() {
            let age = now.since(profile.opened).as_secs();
            let is_me = profile.id == self.profile.id;
            if !filter.matches(&profile, age) || (is_me && filter.skips_me) {
                continue;
            }
            count += 1;
            if is_me {
                // Close this connection only after the reply to CLIENT KILL has been sent.
                self.ending = true;
            } else {
                profile.kill();
            }
        }
        count
    }
}

fn on_or_off(argument: &[u8]) -> Result<bool, Reply> {
    if is(argument, "ON") {
        Ok(true)
    } else if is(argument, "OFF") {
        Ok(false)
    } else {
        Err(Reply::syntax())
    }
}

/// The TYPE filter of CLIENT LIST and CLIENT KILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientKind {
    Normal,
    /// A client with at least one subscription.
    PubSub,
    /// MASTER, SLAVE or REPLICA. Matches no connection, because cluster members are not clients.
    Replica,
}

impl ClientKind {
    fn of(profile: &ClientInfo) -> Self {
        if profile.subscriptions.get().is_zero() { Self::Normal } else { Self::PubSub }
    }
}

fn kind(argument: &[u8]) -> Result<ClientKind, Reply> {
    if is(argument, "NORMAL") {
        Ok(ClientKind::Normal)
    } else if is(argument, "PUBSUB") {
        Ok(ClientKind::PubSub)
    } else if ["MASTER", "SLAVE", "REPLICA"].iter().any(|name| is(argument, name)) {
        Ok(ClientKind::Replica)
    } else {
        Err(Reply::err(format!("Unknown client type '{}'", shown(argument))))
    }
}

/// The conditions that select the connections for CLIENT KILL.
#[derive(Default)]
struct KillFilter<'a> {
    id: Option<u64>,
    addr: Option<&'a [u8]>,
    laddr: Option<&'a [u8]>,
    kind: Option<ClientKind>,
    age_min: Option<u64>,
    user: Option<&'a [u8]>,
    skips_me: bool,
}

impl<'a> KillFilter<'a> {
    fn parse(args: Args<'a>) -> Result<Self, Reply> {
        let mut filter = Self { skips_me: true, ..Self::default() };
        let mut at = 2;
        while let Some(option) = args.get(at) {
            let value = args.get(at + 1).ok_or_else(Reply::syntax)?;
            let positive = |what: &str| {
                let number = integer(value).and_then(|number| u64::try_from(number).ok());
                let number = number.filter(|number| *number > 0);
                number.ok_or_else(|| Reply::err(format!("{what} should be greater than 0")))
            };
            if is(option, "ID") {
                filter.id = Some(positive("client-id")?);
            } else if is(option, "MAXAGE") {
                filter.age_min = Some(positive("maxage")?);
            } else if is(option, "ADDR") {
                filter.addr = Some(value);
            } else if is(option, "LADDR") {
                filter.laddr = Some(value);
            } else if is(option, "TYPE") {
                filter.kind = Some(kind(value)?);
            } else if is(option, "USER") {
                filter.user = Some(value);
            } else if is(option, "SKIPME") {
                filter.skips_me = if is(value, "YES") {
                    true
                } else if is(value, "NO") {
                    false
                } else {
                    return Err(Reply::syntax());
                };
            } else {
                return Err(Reply::syntax());
            }
            at += 2;
        }
        Ok(filter)
    }

    fn matches(&self, profile: &ClientInfo, age: u64) -> bool {
        self.id.is_none_or(|id| id == profile.id)
            && self.addr.is_none_or(|addr| addr == profile.addr.as_bytes())
            && self.laddr.is_none_or(|laddr| laddr == profile.laddr.as_bytes())
            && self.kind.is_none_or(|kind| kind == ClientKind::of(profile))
            && self.user.is_none_or(|user| user == &**profile.user.read())
            && self.age_min.is_none_or(|age_min| age >= age_min)
    }
}
