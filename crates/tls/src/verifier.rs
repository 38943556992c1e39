//! How each side of a handshake checks the other one.

mod client;
mod member;
mod server;

pub(crate) use client::Client;
pub(crate) use member::Member;
pub(crate) use server::Server;
