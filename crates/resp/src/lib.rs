//! Front-end: the Redis protocol, and a client for it.
//!
//! [`Server`] and [`serve()`] serve a member's clients through [`quorate_api::Api`]. [`Client`] is
//! the other side. Nothing here knows what a key holds, that there is consensus, or how a socket is
//! opened. The path of a command: `connection` reads, `decode` finds its arguments, `session`
//! decides who answers, `replies` keeps the order, `encode` writes.

mod access;
mod audited_writes;
mod blocked;
mod calls;
mod changeable;
pub mod client;
mod commands;
mod confirmation;
mod connection;
pub mod decode;
mod denials;
mod diagnostics;
pub mod documentation;
pub mod encode;
pub mod error;
mod failover;
mod family;
mod figures;
mod inline;
mod input;
mod large;
pub mod options;
mod output;
mod registry;
mod replies;
mod serve;
pub mod server;
mod session;
mod settings;
pub mod stats;
mod strangers;
mod subscribing;
mod subscriptions;
mod tracking;
mod transaction;
mod translated;
mod unread;
pub mod value;
mod watches;
mod words;

use quorate_env::worker;

pub use client::{Client, ClientError};
pub use diagnostics::secrets_from;
pub use documentation::commands_markdown;
pub use inline::words_of;
pub use options::{Options, Setting};
pub use serve::{serve, serve_caller, turn_away};
pub use server::Server;
pub use stats::Stats;
pub use value::Value;
