//! Adds TLS to a connection by wrapping its [`Stream`](quorate_env::Stream).
//!
//! A server-side handshake takes as long as a hundred commands, and thousands of clients reconnect
//! at once after a leader change. Handshake computations therefore run on a worker thread, while
//! the event loop only transfers bytes. Encryption after the handshake is cheap, so it runs on the
//! thread that reads and writes the connection.

mod acceptor;
mod connector;
mod der;
mod error;
mod files;
mod handshake;
mod listening;
mod members;
mod names;
mod pair;
mod pem;
pub mod reasons;
mod revoked;
mod stream;
mod trust;
mod user;
mod validity;
mod verifier;
mod watched;
mod wire;
mod x509;

pub use acceptor::Acceptor;
pub use connector::{Connector, TlsDialer};
pub use error::TlsError;
pub use files::{Clients, Files};
pub use listening::{Plain, Tls, TlsNet};
pub use members::{MemberCipher, MemberFiles};
pub use pair::Pair;
pub use quorate_env::Expiry;
pub use user::UserField;
pub use watched::{Renewal, WatchedFiles};
