//! Generates GET load, with or without TLS, from one thread that serves its connections
//! round-robin.
//!
//! A node batches all reads that arrive during one read round, so a slower client increases the
//! node's cost per read. That rules out redis-benchmark, which loses more time to OpenSSL than the
//! node spends on TLS. This client uses `rustls`, so its TLS overhead equals the node's.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::fault::{BenchError, Context};
use crate::fleet::quorate::CA;
use crate::random::Random;
use crate::redis_benchmark::{Load, LoadResult};
use crate::resp::{self, VALUE_BYTES};

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

struct Client {
    stream: BufReader<Box<dyn Stream>>,
    /// The number of outstanding GETs, and the time at which they were sent.
    sent: Option<(u64, Instant)>,
}

pub(crate) fn run(load: Load) -> Result<LoadResult, BenchError> {
    let tls = load.is_tls.then(tls_config).transpose()?;
    let clients = (0..load.connections).map(|_| Client::open(load.port, tls.as_ref()));
    let mut clients: Vec<_> = clients.collect::<io::Result<_>>().context("GET load: connect")?;
    let (mut random, mut latencies, mut text) = (Random::new(0), Vec::new(), Vec::new());
    let (start, mut unsent) = (Instant::now(), load.requests);
    while unsent > 0 || clients.iter().any(|client| client.sent.is_some()) {
        for client in &mut clients {
            latencies.extend(client.receive(&mut text).context("GET load")?);
            let count = unsent.min(load.pipeline as u64);
            client.send(count, || random.below(load.keys), &mut text).context("GET load")?;
            unsent -= count;
        }
    }
    Ok(LoadResult::of(load.requests, start.elapsed(), latencies))
}

fn tls_config() -> Result<Arc<ClientConfig>, BenchError> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(CA).context(CA)?).context(CA)?;
    #[expect(deprecated, reason = "the nodes use the same: docs/design/security.md")]
    let provider = rustls::crypto::ring::default_provider();
    let config = ClientConfig::builder_with_provider(Arc::new(provider));
    let config = config.with_safe_default_protocol_versions().context("versions of TLS")?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()))
}

impl Client {
    fn open(port: u16, tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        let stream: Box<dyn Stream> = if let Some(config) = tls {
            let tls = ClientConnection::new(Arc::clone(config), Ipv4Addr::LOCALHOST.into());
            let mut tls = tls.map_err(io::Error::other)?;
            tls.complete_io(&mut socket)?;
            Box::new(StreamOwned::new(tls, socket))
        } else {
            Box::new(socket)
        };
        Ok(Self { stream: BufReader::new(stream), sent: None })
    }

    fn send(
        &mut self,
        count: u64,
        mut key: impl FnMut() -> u64,
        text: &mut Vec<u8>,
    ) -> io::Result<()> {
        if count == 0 {
            return Ok(());
        }
        text.clear();
        for _ in 0..count {
            let key = resp::key(key());
            write!(text, "*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len())?;
        }
        self.sent = Some((count, Instant::now()));
        self.stream.get_mut().write_all(text)
    }

    /// Waits for the replies to what was sent, and returns how long they took.
    fn receive(&mut self, line: &mut Vec<u8>) -> io::Result<Option<Duration>> {
        let Some((count, since)) = self.sent.take() else { return Ok(None) };
        for _ in 0..count {
            line.clear();
            self.stream.read_until(b'\n', line)?;
            let line = String::from_utf8_lossy(line);
            if line.trim_end().strip_prefix('$').map(str::parse) != Some(Ok(VALUE_BYTES)) {
                return Err(io::Error::other(format!("not a value: {line:?}")));
            }
            self.stream.read_exact(&mut [0; VALUE_BYTES + 2])?;
        }
        Ok(Some(since.elapsed()))
    }
}
