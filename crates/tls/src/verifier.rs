//! Contains the certificate verifiers with which each side of a TLS handshake checks its peer.

mod client;
mod member;
mod server;

pub(crate) use client::ClientVerifier;
pub(crate) use member::MemberVerifier;
pub(crate) use server::ServerVerifier;
