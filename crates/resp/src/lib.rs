//! Implements the Redis protocol front-end, and a Redis client.
//!
//! [`PerThreadServer`] and [`serve()`] serve a node's clients through [`quorate_api::Api`].
//! [`Client`] is the client side. This crate does not depend on how values are stored, on
//! consensus, or on how sockets are opened.
//!
//! A command passes through these modules: `connection` reads it, `decode` locates its arguments,
//! `session` executes it locally or submits it to the node, `replies` keeps the replies in order,
//! and `encode` serializes them.

mod access;
mod atomic;
mod audited_writes;
mod blocked;
mod buffers;
mod calls;
mod changeable;
pub mod client;
mod commands;
mod confirmation;
mod connection;
pub mod decode;
mod delivery;
mod denials;
mod diagnostics;
pub mod documentation;
pub mod encode;
pub mod error;
mod failover;
mod family;
mod figures;
mod fronts;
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
pub mod value;
mod watches;
mod words;

use quorate_env::worker;

pub use client::{Client, ClientError};
pub use commands::save::{SaveOptions, StoreDumpFn};
pub use commands::save_rules::SaveRules;
pub use diagnostics::secrets_from;
pub use documentation::commands_markdown;
pub use fronts::{ConnectionThreadApi, ThreadContext};
pub use inline::words_of;
pub use options::{ConfigParameter, Options};
pub use serve::{serve, serve_caller, turn_away};
pub use server::PerThreadServer;
pub use stats::Stats;
pub use value::Value;
