//! TLS for connections: a [`Stream`](quorate_env::Stream) around a stream.
//!
//! A server's handshake takes as much time as a hundred commands, and after a change of leader
//! thousands of clients connect at once. So its calculations run on a lane, and the main loop only
//! moves bytes. After the handshake, encryption is cheap, and is done where the bytes are read and
//! written.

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
pub use connector::{Connector, Secured};
pub use error::TlsError;
pub use files::{Clients, Files};
pub use listening::{Listening, Plain, Tls};
pub use members::{MemberFiles, Members};
pub use pair::Pair;
pub use quorate_env::Expiry;
pub use user::UserField;
pub use watched::{Renewal, Watched};
