//! Contains the certificate verifiers with which each side of a TLS handshake checks its peer.

mod client;
mod member;
mod server;

pub(crate) use client::Client;
pub(crate) use member::Member;
pub(crate) use server::Server;
