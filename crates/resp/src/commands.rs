//! Dispatches the commands that the front-end executes itself instead of submitting them to the
//! node. The submodules implement these commands.

pub(crate) mod acl;
mod adding_up;
pub(crate) mod admin;
mod auth;
mod client;
mod cluster;
mod command;
pub(crate) mod config;
mod debug;
mod flush;
mod hello;
pub(crate) mod help;
mod info;
mod latency;
mod memory;
mod modules;
mod monitor;
pub(crate) mod pause;
pub(crate) mod pubsub;
pub(crate) mod role;
pub(crate) mod save;
pub(crate) mod save_rules;
mod search;
pub(crate) mod select;
pub(crate) mod sentinel;
mod shutdown;
mod slowlog;
pub(crate) mod subcommands;
pub(crate) mod sync;
pub(crate) mod syntax;
mod tracking;
mod transaction;

use std::time::Duration;

use bytes::Bytes;
use quorate_api::duration::millis;
use quorate_api::{Args, CommandId as Id, Consistency, Reply, Spec};

use crate::session::Session;
use crate::words::is;

impl Session {
    /// Executes a command in the front-end and returns its reply. EXEC also calls this method.
    pub(crate) fn local(&mut self, spec: &'static Spec, args: Args<'_>) -> Reply {
        match spec.id {
            Id::Ping if self.only_listens() && args.len() <= 2 => {
                Reply::Array(vec![Reply::bulk(b"pong"), Reply::bulk(args.at(1))])
            }
            Id::Ping => ping(args),
            Id::Echo => Reply::bulk(args.at(1)),
            Id::Select => self.select(args),
            Id::Auth => self.auth(args),
            Id::Hello => self.greet(args),
            Id::Client => self.client(args),
            Id::Readonly => {
                self.profile.adds_up.set(self.server.is_cluster_mode);
                self.set_consistency(Some(Consistency::Stale { max_staleness: None }));
                Reply::Ok
            }
            Id::Readwrite => {
                self.profile.adds_up.set(false);
                self.set_consistency(None);
                Reply::Ok
            }
            Id::Unwatch => self.unwatch(),
            Id::Time => self.time(),
            Id::Command => command::command(args),
            Id::Config => self.config(args),
            Id::Info => {
                self.read_meter();
                self.info(args)
            }
            Id::Role => role::role(&self.server),
            Id::Leader => role::leader(&self.server.api().status()),
            Id::Slowlog => self.slowlog(args).unwrap_or_else(|error| error),
            Id::Hotkeys => self.hotkeys(args).unwrap_or_else(|error| error),
            Id::Latency => self.latency(args),
            Id::Memory => self.memory(args),
            Id::Module if is(args.at(1), "LIST") => modules::list(),
            Id::Module => help::help("MODULE"),
            Id::Replconf => self.replconf(args),
            Id::Sentinel => self.sentinel(args),
            Id::Cluster => self.cluster(args),
            Id::Debug => self.debug_within_transaction(args),
            // Not reached: callers handle all other commands before they call this method.
            _ => Reply::err(format!("'{}' can't be executed here", spec.name)),
        }
    }

    fn time(&self) -> Reply {
        let clock = &self.server.env.clock;
        let wall = match self.server.majority_epoch_ms.get() {
            Some(ms) => Duration::from_millis(millis(clock.boottime().0).saturating_add_signed(ms)),
            None => Duration::from_micros(clock.wall_us()),
        };
        let part = |number: String| Reply::Bulk(Bytes::from(number));
        Reply::Array(vec![part(wall.as_secs().to_string()), part(wall.subsec_micros().to_string())])
    }
}

fn ping(args: Args<'_>) -> Reply {
    match args.len() {
        1 => Reply::Simple("PONG".into()),
        2 => Reply::bulk(args.at(1)),
        _ => crate::error::wrong_arity("ping"),
    }
}

/// Builds a verbatim text reply, as INFO and CLIENT LIST return.
pub(crate) fn text(text: String) -> Reply {
    Reply::Verbatim(*b"txt", Bytes::from(text))
}

/// Builds an integer reply, using `i64::MAX` if the number does not fit.
fn number(figure: impl TryInto<i64>) -> Reply {
    Reply::Int(figure.try_into().unwrap_or(i64::MAX))
}

/// Builds a map reply from field names and values.
fn named(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect())
}
