//! Runs a real S3 server on the loopback interface, which verifies request signatures, and provides
//! a proxy that can stall selected requests.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use tempfile::TempDir;

use crate::import::servers::free_port;
use crate::patience::{LONG, until};
use crate::tool::{self, ChildGuard};

pub(super) const KEY: &str = "the-key";
pub(super) const SECRET: &str = "the/secret+of+the+test";
/// The prefix has characters that a URL must encode.
pub(super) const PREFIX: &str = "s3://bucket/our backups/a+b";

pub(super) fn certificate(name: &str) -> String {
    format!("{}/../../crates/tls/tests/data/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// An `rclone serve s3` process that serves a local directory and makes no outgoing connections.
pub(super) struct Server {
    pub(super) addr: String,
    _process: ChildGuard,
    dir: TempDir,
}

impl Server {
    /// Starts the server, or returns `None` if the test must be skipped.
    pub(super) fn start(flags: &[&str]) -> Option<Self> {
        let program = std::env::var("QUORATE_TEST_RCLONE").unwrap_or_else(|_| "rclone".to_owned());
        // Debian's rclone is too old for this command.
        if !tool::is_there(&[&program, "serve", "s3", "--help", "--auth-key", "a,b"]) {
            return None;
        }
        let (dir, addr) = (TempDir::new().unwrap(), format!("127.0.0.1:{}", free_port()));
        fs::create_dir_all(dir.path().join("root/bucket")).unwrap();
        let mut command = Command::new(program);
        command.args(["serve", "s3", "root", "--config", "", "--cache-dir", "cache"]).args(flags);
        command.args(["--addr", &addr, "--auth-key", &format!("{KEY},{SECRET}")]);
        command.current_dir(dir.path()).stdin(Stdio::null()).stderr(Stdio::null());
        let server = Self { addr, _process: ChildGuard(command.spawn().unwrap()), dir };
        until("rclone listens", LONG, || {
            TcpStream::connect(&server.addr).map_err(|error| error.to_string())
        });
        server.give_secret(SECRET);
        Some(server)
    }

    /// The directory that stores the objects under [`PREFIX`].
    pub(super) fn objects(&self) -> PathBuf {
        self.dir.path().join("root").join(PREFIX.trim_start_matches("s3://"))
    }

    pub(super) fn credentials(&self) -> String {
        self.dir.path().join("credentials").display().to_string()
    }

    /// Atomically replaces the credentials file, as Kubernetes does.
    pub(super) fn give_secret(&self, secret: &str) {
        let text =
            format!("[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {secret}");
        fs::write(self.dir.path().join("new"), text).unwrap();
        fs::rename(self.dir.path().join("new"), self.credentials()).unwrap();
    }
}

#[derive(Default)]
struct ProxyState {
    /// The first line of each forwarded request.
    passed: Vec<String>,
    holds: Option<&'static str>,
    held: Vec<(String, TcpStream)>,
}

/// A proxy for plain HTTP with one request per connection.
pub(super) struct Proxy {
    pub(super) endpoint: String,
    seen: Arc<Mutex<ProxyState>>,
}

impl Proxy {
    /// Starts a proxy that stalls every request whose first line contains `holds`.
    pub(super) fn to(server: &Server, holds: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(ProxyState { holds: Some(holds), ..ProxyState::default() }));
        let (addr, shared) = (server.addr.clone(), Arc::clone(&seen));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (addr, seen) = (addr.clone(), Arc::clone(&shared));
                // Either side may have been killed.
                thread::spawn(move || drop(pass(client, &addr, &seen)));
            }
        });
        Self { endpoint, seen }
    }

    /// Holds the requests with `word` in their first line from now on.
    pub(super) fn hold(&self, word: &'static str) {
        self.seen.lock().unwrap().holds = Some(word);
    }

    /// Returns the first line of the first stalled request.
    pub(super) fn held(&self) -> Option<String> {
        self.seen.lock().unwrap().held.first().map(|(line, _)| line.clone())
    }

    /// Closes the stalled connections, and stops stalling requests.
    pub(super) fn let_go(&self) {
        let mut seen = self.seen.lock().unwrap();
        (seen.holds, seen.held) = (None, Vec::new());
    }

    pub(super) fn passed(&self) -> Vec<String> {
        self.seen.lock().unwrap().passed.clone()
    }
}

fn pass(mut client: TcpStream, addr: &str, seen: &Mutex<ProxyState>) -> io::Result<()> {
    let (mut line, mut byte) = (String::new(), [0]);
    while !line.ends_with('\n') {
        client.read_exact(&mut byte)?;
        line.push(byte[0].into());
    }
    {
        let mut seen = seen.lock().unwrap();
        if seen.holds.is_some_and(|word| line.contains(word)) {
            seen.held.push((line, client));
            return Ok(());
        }
        seen.passed.push(line.clone());
    }
    let mut server = TcpStream::connect(addr)?;
    server.write_all(line.as_bytes())?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to));
    let copied = io::copy(&mut client, &mut server);
    server.shutdown(Shutdown::Both).and(copied.map(drop))
}
