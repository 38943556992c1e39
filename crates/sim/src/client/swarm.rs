//! Mixes a random subset of all command families into each run (Groce et al., *Swarm testing*,
//! 2012).
//!
//! A family only generates requests, and declares their [effects](crate::ledger::ContainerOp) on
//! unique tokens. The [`Session`] sends and records the requests, and the [token
//! checks](crate::check::tokens) judge all families alike. Requests that a family posts without
//! waiting can share a pipeline with the requests of the next family.
//!
//! To add a family, write a module with a `step` function, and add a row to `families!`.

mod bulk;
mod deadlines;
mod departures;
mod divergence;
mod eviction;
mod large;
mod last_reads;
mod permissions;
mod pipelines;
mod pubsub;
mod queues;
pub(super) mod quotas;
mod scripts;
mod search;
mod semaphore;
mod session;
mod staged;
mod streams;

use std::fmt;

use quorate_api::error::cause::Cause;
use quorate_env::Env;
use quorate_env::tasks::Task;

pub(super) use self::last_reads::read_last;
use self::session::Session;
use super::ClientContext;
use crate::world::Random;

macro_rules! families {
    ($($(#[doc = $doc:literal])+ $family:ident: $module:ident, $weight:literal;)+) => {
        /// A family of commands, or a behaviour of clients.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CommandFamily {
            $($(#[doc = $doc])+ $family,)+
        }

        impl CommandFamily {
            /// All families.
            pub const ALL: &[Self] = &[$(Self::$family,)+];

            /// The name on the command line.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$family => stringify!($module),)+
                }
            }

            /// How often a session chooses this family, relative to the other families.
            fn weight(self) -> usize {
                match self {
                    $(Self::$family => $weight,)+
                }
            }

            /// Sends the next few requests of this family. Returns `None` if it ended early.
            async fn step(self, session: &mut Session) -> Option<()> {
                match self {
                    $(Self::$family => $module::step(session).await,)+
                }
            }
        }
    };
}

families! {
    /// Lua scripts of every duration, and `SCRIPT KILL`.
    Scripts: scripts, 4;
    /// Pushes and blocking pops.
    Queues: queues, 4;
    /// A semaphore that is built on a list.
    Semaphore: semaphore, 2;
    /// Streams, with and without a consumer group.
    Streams: streams, 2;
    /// Pipelines of writes and reads, which may contain the requests of other families.
    Pipelines: pipelines, 3;
    /// Publishers and subscribers.
    PubSub: pubsub, 2;
    /// Large values, and commands with thousands of arguments.
    Large: large, 1;
    /// Commands whose large result is written in steps.
    Staged: staged, 1;
    /// Cache keys that exceed the memory limit.
    Eviction: eviction, 2;
    /// Pipelines of thousands of writes.
    Bulk: bulk, 1;
    /// Clients that disconnect before they have read their replies.
    Departures: departures, 1;
    /// Hashes in a search index.
    Search: search, 1;
    /// Users whose permissions are revoked while they write.
    Permissions: permissions, 1;
    /// Keys that exceed the quota of their namespace.
    Quotas: quotas, 1;
    /// A counter whose value a fault corrupts on one node.
    Divergence: divergence, 1;
    /// Absolute deadlines of keys and hash fields, while the clocks of all nodes are stepped.
    Deadlines: deadlines, 1;
}

/// The families that a run uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnabledFamilies(Vec<CommandFamily>);

impl EnabledFamilies {
    /// Chooses the families of `seed`. Some seeds use nearly all families, and some only one.
    pub fn drawn(seed: u64) -> Self {
        let mut random = Random::new(seed, "families");
        let kept_in_ten = random.within(2..9);
        Self(
            CommandFamily::ALL.iter().copied().filter(|_| random.below(10) < kept_in_ten).collect(),
        )
    }

    /// All families.
    pub fn all() -> Self {
        Self(CommandFamily::ALL.to_vec())
    }

    /// Parses `all`, `none`, or names that are separated by commas.
    pub fn parse(text: &str) -> Option<Self> {
        let named = |name| CommandFamily::ALL.iter().copied().find(|family| family.name() == name);
        match text {
            "all" => Some(Self::all()),
            "none" => Some(Self::default()),
            _ => text.split(',').map(named).collect::<Option<_>>().map(Self),
        }
    }

    /// True if `family` is used.
    pub fn contains(&self, family: CommandFamily) -> bool {
        self.0.contains(&family)
    }

    /// The number of families that each store about a megabyte.
    pub fn heavy_count(&self) -> u64 {
        let heavy = [
            CommandFamily::Large,
            CommandFamily::Staged,
            CommandFamily::Bulk,
            CommandFamily::Quotas,
        ];
        heavy.into_iter().filter(|family| self.contains(*family)).count() as u64
    }

    /// True if no family is used.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if these families can cause `error`, and the error means *not applied*.
    pub(super) fn cause_refusal(&self, error: &str) -> bool {
        // Every family can cause a long speculative execution (a trial), and thus BUSY. A script
        // that starts while the disk is nearly full fails with OOM at its first write.
        let names = |cause: Cause| error.starts_with(&format!("OOM {} script: ", cause.text()));
        let is_disk_full = names(Cause::DiskFull) || names(Cause::FollowerDisksFull);
        (!self.is_empty() && (error.starts_with("BUSY ") || is_disk_full))
            || (self.contains(CommandFamily::Eviction) && error.starts_with("OOM "))
    }
}

impl fmt::Display for EnabledFamilies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.0.iter().map(|family| family.name())).join(",");
        f.write_str(if self.is_empty() { "none" } else { &names })
    }
}

/// The task of one client that uses the families of `clients`. It ends when the clients stop.
pub fn session(clients: ClientContext, env: Env) -> Task {
    Box::pin(async move {
        let weighted = |family: &CommandFamily| std::iter::repeat_n(*family, family.weight());
        let choices = Vec::from_iter(clients.families.0.iter().flat_map(weighted));
        let mixes = clients.families.contains(CommandFamily::Pipelines);
        let mut session = Session::new(clients, env);
        while !choices.is_empty() && !session.is_stopping() {
            session.pick(&choices).step(&mut session).await;
            if !mixes || session.one_in(2) {
                session.settle().await;
                session.pause(150).await;
            }
        }
        session.settle().await;
    })
}
