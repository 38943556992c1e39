//! Opens TLS connections as a client, for example from a CLI command to a node.

use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_env::net::{ConnectFuture, ResolveFuture};
use quorate_env::{Listener, Net, Stream};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, RootCertStore};

use crate::error::TlsError;
use crate::files::{provider, read_trust, trusting};
use crate::pair::Pair;
use crate::pem::read;
use crate::reasons::{NO_TLS, explain, failed};
use crate::stream::TlsStream;
use crate::verifier::ServerVerifier;
use crate::wire::Transport;

/// Connects to servers with a certificate from a trusted CA.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    verifier: ServerVerifier,
    name: Option<String>,
    /// The only address whose certificate must contain `name`, or `None` for all addresses.
    named_addr: Option<String>,
}

impl Connector {
    /// Trusts the CAs in `ca`, or those of this machine if there is no `ca`. Sends the
    /// certificate of `pair` to servers that ask for one.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if a file is unreadable or invalid, or the host has no CA
    /// certificates.
    pub fn new(ca: Option<&Path>, pair: Option<&Pair>) -> Result<Self, TlsError> {
        let provider = provider();
        let trust = match ca {
            Some(path) => read_trust(path, &read(path)?)?,
            None => trusting(of_this_machine()?),
        };
        let algorithms = provider.signature_verification_algorithms;
        let verifier = ServerVerifier { trust, algorithms, second_name: None };
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_safe_default_protocol_versions();
        let config = config
            .map_err(|error| TlsError::unusable(ca.unwrap_or(Path::new("")), explain(&error)))?;
        let config =
            config.dangerous().with_custom_certificate_verifier(Arc::new(verifier.clone()));
        let config = match pair {
            None => config.with_no_client_auth(),
            Some(pair) => {
                let (certificate, key) = (read(&pair.certificate)?, read(&pair.key)?);
                let key = pair.load(&certificate, &key, &provider)?;
                config
                    .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(key)))
            }
        };
        Ok(Self { config: Arc::new(config), verifier, name: None, named_addr: None })
    }

    /// Expects this name in the server's certificate, whatever the server's address is.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), named_addr: None, ..self }
    }

    /// Expects `name` in the certificate of the server at `addr`. Other servers may present either
    /// that name or their own host name, because the members of a cluster may share a certificate
    /// or each have their own.
    #[must_use]
    pub fn named_at(self, addr: impl Into<String>, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), named_addr: Some(addr.into()), ..self }
    }

    /// Requests this application protocol through ALPN, as gRPC requires.
    #[must_use]
    pub fn asking_for(mut self, protocol: &[u8]) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    fn config_for(&self, addr: &str, host: &str) -> Arc<ClientConfig> {
        if self.named_addr.as_ref().is_none_or(|named| named == addr) {
            return Arc::clone(&self.config);
        }
        let verifier =
            ServerVerifier { second_name: server_name(host).ok(), ..self.verifier.clone() };
        let mut config = ClientConfig::clone(&self.config);
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        Arc::new(config)
    }

    /// Performs the TLS handshake over `stream`, a connection to the server at `addr`
    /// (`host:port`).
    ///
    /// # Errors
    /// The server does not speak TLS, or its certificate is not trusted or has another name.
    pub async fn connect(
        &self,
        addr: &str,
        stream: Box<dyn Stream>,
    ) -> io::Result<Box<dyn Stream>> {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = server_name(self.name.as_deref().unwrap_or(host))?;
        let tls = ClientConnection::new(self.config_for(addr, host), name).map_err(failed)?;
        let (mut tls, mut wire) = (Box::new(Connection::from(tls)), Transport::new(stream));
        poll_fn(|cx| wire.poll_send(cx, &mut tls)).await?;
        while tls.is_handshaking() {
            if poll_fn(|cx| wire.poll_receive(cx, &mut tls)).await? == 0 {
                let text = format!(
                    "the server closed the connection during the TLS handshake; probably {NO_TLS}"
                );
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
            }
            let outcome = tls.process_new_packets();
            let sent = poll_fn(|cx| wire.poll_send(cx, &mut tls)).await;
            outcome.map_err(failed)?;
            sent?;
        }
        Ok(Box::new(TlsStream::new(tls, wire)))
    }
}

fn server_name(name: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(|_| {
        io::Error::other(format!(
            "{name:?} is not a valid TLS server name; specify only a host name"
        ))
    })
}

fn of_this_machine() -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    // The host's trust store often contains some CA certificates that cannot be parsed. Ignore
    // those certificates.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() { Err(TlsError::NoAuthorities) } else { Ok(roots) }
}

/// A network that uses TLS for outgoing connections.
pub struct TlsDialer {
    net: Arc<dyn Net>,
    connector: Connector,
}

impl std::fmt::Debug for TlsDialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsDialer")
    }
}

impl TlsDialer {
    /// Creates a network that connects through `net`, and then performs the handshake with
    /// `connector`.
    pub fn new(net: Arc<dyn Net>, connector: Connector) -> Self {
        Self { net, connector }
    }
}

impl Net for TlsDialer {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(addr)
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        let (connecting, connector) = (self.net.connect(addr), self.connector.clone());
        let addr = addr.to_owned();
        Box::pin(async move { connector.connect(&addr, connecting.await?).await })
    }

    fn resolve(&self, addr: &str) -> ResolveFuture {
        self.net.resolve(addr)
    }

    fn files_max(&self, wanted: usize) -> Option<usize> {
        self.net.files_max(wanted)
    }
}
