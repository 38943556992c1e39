//! Accepts TLS connections from clients, with certificates that can be reloaded while the node
//! runs.

use std::io;
use std::sync::Arc;

use quorate_env::net::Certificate;
use quorate_env::{Clock, Env, LogLimiter, Stream};
use rustls::{ServerConfig, ServerConnection};

use crate::error::TlsError;
use crate::files::Files;
use crate::handshake::{ArcMutex, HandshakeWorker, locked, shake};
use crate::reasons::failed;
use crate::stream::TlsStream;
use crate::user::UserField;
use crate::watched::WatchedFiles;

/// The configuration for clients, and the certificates in it.
type ServerIdentity = (Arc<ServerConfig>, Vec<Certificate>);

/// Accepts TLS connections of clients. Clones share the same certificates.
#[derive(Clone)]
pub struct Acceptor {
    /// The current configuration. Each handshake locks it briefly, but commands never do.
    current: ArcMutex<ServerIdentity>,
    handshakes: HandshakeWorker,
    user: Option<UserField>,
    clock: Arc<dyn Clock>,
    /// Limits warnings about refused clients.
    refused: Arc<LogLimiter>,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor")
    }
}

impl Acceptor {
    /// Reads `files`. [`WatchedFiles::renew`] will then watch them.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if a certificate or key file is unreadable or invalid.
    pub fn new(env: &Env, files: Files) -> Result<(Self, WatchedFiles), TlsError> {
        let user = files.clients.as_ref().and_then(|clients| clients.user);
        let (current, watched) = WatchedFiles::new(files.paths(), move |contents| {
            Ok((files.server(contents)?, files.certificates(contents)?))
        })?;
        let handshakes = HandshakeWorker::new(env.tasks.background_lane("tls-handshakes"));
        let (clock, refused) = (Arc::clone(&env.clock), Arc::default());
        Ok((Self { current, handshakes, user, clock, refused }, watched))
    }

    /// The certificates that clients see.
    pub fn certificates(&self) -> Vec<Certificate> {
        locked(&self.current).1.clone()
    }

    /// Counts a refused client. If a new warning is due, returns the number of refusals since the
    /// last warning.
    pub(crate) fn refused(&self) -> Option<u64> {
        self.refused.due(self.clock.now())
    }

    /// Performs the TLS handshake with a client.
    ///
    /// # Errors
    /// The client does not speak TLS, supports nothing that we support, or has no certificate that
    /// we trust.
    pub async fn accept(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        let config = Arc::clone(&locked(&self.current).0);
        let tls = ServerConnection::new(config).map_err(failed)?;
        let (tls, wire) = shake(&self.handshakes, stream, tls).await?;
        let certificate = tls.peer_certificates().and_then(<[_]>::first);
        let names = self.user.zip(certificate).map(|(field, certificate)| field.names(certificate));
        Ok(Box::new(TlsStream::new(tls, wire).certifying(names.unwrap_or_default())))
    }
}
