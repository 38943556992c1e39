//! Starts a private redis-server for comparison tests, if redis-server is installed.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::print_stdout, reason = "test code")]

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_api::{Reply, ReplyError};
use tempfile::TempDir;

/// The commands that create the same keys as `support::MockHost` has.
const SETUP: [&str; 5] = [
    "SET text hello",
    "RPUSH list a b",
    "HSET hash field value",
    "SADD set member",
    "ZADD zset 1.5 member",
];

/// A running redis-server. Dropping this value stops the server and removes its files.
pub(crate) struct Redis {
    child: Child,
    stream: BufReader<UnixStream>,
    _directory: TempDir,
}

/// Starts the server, or prints a note if it is not installed.
pub(crate) fn start() -> Option<Redis> {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    #[allow(clippy::disallowed_methods, reason = "names the program to compare with")]
    let program = std::env::var("QUORATE_TEST_REDIS_SERVER");
    let started = Command::new(program.as_deref().unwrap_or("redis-server"))
        .args(["--port", "0", "--save", "", "--unixsocket"])
        .arg(&socket)
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn();
    let Ok(child) = started else {
        println!("no redis-server on this machine: compared with the expected replies only");
        return None;
    };
    let stream = connect(&socket);
    let mut redis = Redis { child, stream: BufReader::new(stream), _directory: directory };
    redis.ask(&["HELLO", "3"]);
    for command in SETUP {
        redis.ask(&command.split(' ').collect::<Vec<_>>());
    }
    Some(redis)
}

/// Waits until the process listens.
#[allow(clippy::disallowed_methods, reason = "another process is waited for")]
fn connect(socket: &Path) -> UnixStream {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        match UnixStream::connect(socket) {
            Ok(stream) => return stream,
            Err(error) if Instant::now() > deadline => {
                panic!("redis-server does not listen: {error}")
            }
            Err(_) => std::thread::yield_now(),
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The server may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Redis {
    /// Sends a command and reads its reply.
    pub(crate) fn ask(&mut self, words: &[&str]) -> Reply {
        let mut command = format!("*{}\r\n", words.len());
        for word in words {
            command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
        }
        self.stream.get_mut().write_all(command.as_bytes()).unwrap();
        self.read()
    }

    fn read(&mut self) -> Reply {
        let mut line = Vec::new();
        self.stream.read_until(b'\n', &mut line).unwrap();
        let line = String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned();
        let (kind, rest) = line.split_at(1);
        let count = || rest.parse::<usize>().unwrap();
        match kind {
            "+" => Reply::Simple(rest.to_owned().into()),
            "-" => Reply::Error(ReplyError::from_spelled(rest.to_owned())),
            ":" => Reply::Int(rest.parse().unwrap()),
            "," => Reply::Double(rest.parse().unwrap()),
            "#" => Reply::Bool(rest == "t"),
            "(" => Reply::Verbatim(Reply::BIG_NUMBER, rest.to_owned().into()),
            "_" => Reply::Nil,
            "$" if rest == "-1" => Reply::Nil,
            "$" => Reply::Bulk(self.bytes(count()).into()),
            "=" => {
                let text = self.bytes(count());
                Reply::Verbatim(text[..3].try_into().unwrap(), text[4..].to_vec().into())
            }
            "*" => Reply::Array((0..count()).map(|_| self.read()).collect()),
            "~" => Reply::Set((0..count()).map(|_| self.read()).collect()),
            "%" => Reply::Map((0..count()).map(|_| (self.read(), self.read())).collect()),
            other => panic!("unknown kind of reply: {other}{rest}"),
        }
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count + 2];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes.truncate(count);
        bytes
    }
}
