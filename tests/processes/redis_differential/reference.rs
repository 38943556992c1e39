//! Starts the reference servers for differential tests: Redis 8.8 and Valkey 9.1, or later
//! versions.

use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::patience::until;
use crate::tool;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceKind {
    Redis,
    Valkey,
}

/// A reference server process without persistence, which is killed on drop.
pub(crate) struct Server {
    child: Child,
    pub(crate) reference: ReferenceKind,
    pub(crate) addr: String,
}

impl ReferenceKind {
    /// Returns the environment variable that names the executable, the default executable, and the
    /// minimum version.
    fn facts(self) -> (&'static str, &'static str, [u32; 2]) {
        match self {
            Self::Redis => ("QUORATE_TEST_REDIS_SERVER", "redis-server", [8, 8]),
            Self::Valkey => ("QUORATE_TEST_VALKEY_SERVER", "valkey-server", [9, 1]),
        }
    }

    /// Returns the server's executable, or `None` to skip the test if the executable is missing or
    /// too old.
    pub(crate) fn program(self) -> Option<String> {
        let (variable, program, oldest) = self.facts();
        let program = std::env::var(variable).unwrap_or_else(|_| program.to_owned());
        if version_of(&program).is_none_or(|version| version < oldest) {
            let [major, minor] = oldest;
            tool::lacks(&format!(
                "{program} is no {self:?} {major}.{minor} or later; set {variable}"
            ));
            return None;
        }
        Some(program)
    }

    /// Starts the server if its [program](ReferenceKind::program) is available.
    pub(crate) fn start(self) -> Option<Server> {
        let program = self.program()?;
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free.local_addr().unwrap().port().to_string();
        drop(free);
        let child = Command::new(&program)
            .args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--appendonly", "no"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let server = Server { child, reference: self, addr: format!("127.0.0.1:{port}") };
        until(&format!("{program} to listen"), Duration::from_secs(10), || {
            TcpStream::connect(&server.addr).map(drop).map_err(|error| error.to_string())
        });
        Some(server)
    }
}

/// Starts every reference server that is available.
pub(crate) fn servers() -> Vec<Server> {
    [ReferenceKind::Redis, ReferenceKind::Valkey]
        .into_iter()
        .filter_map(ReferenceKind::start)
        .collect()
}

/// Returns the major and minor version that `program --version` reports.
fn version_of(program: &str) -> Option<[u32; 2]> {
    let said =
        String::from_utf8(Command::new(program).arg("--version").output().ok()?.stdout).ok()?;
    let mut numbers = said.split_once(" v=")?.1.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

impl Drop for Server {
    fn drop(&mut self) {
        // The server may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
