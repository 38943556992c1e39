//! Provides a mock `Host` with a few keys, and formats replies as text for test assertions.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test code")]

use bytes::Bytes;
use quorate_api::{Reply, double};
use quorate_script::{Host, LogLevel, StopReason};

/// A mock host that replies like a redis-server with a few keys.
#[derive(Default)]
pub(crate) struct MockHost {
    /// The messages from `redis.log`.
    pub(crate) logged: Vec<(LogLevel, Vec<u8>)>,
    /// The number of `go_on` calls that succeed before the script is halted.
    pub(crate) patience: Option<usize>,
    /// The number of `go_on` calls so far.
    pub(crate) asked: usize,
    pub(crate) seed: u64,
}

impl Host for MockHost {
    fn call(&mut self, args: &[Bytes]) -> Result<Reply, StopReason> {
        let bulk = |text: &str| Reply::bulk(text.as_bytes());
        let start =
            |word: &Bytes| String::from_utf8_lossy(&word[..word.len().min(64)]).to_lowercase();
        let words: Vec<String> = args.iter().map(start).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Ok(match *words {
            ["get", "text"] => bulk("hello"),
            ["get", "list"] => Reply::wrong_type(),
            ["get", _] => Reply::Nil,
            ["set", ..] => Reply::Ok,
            ["echo", _] => Reply::Bulk(args[1].clone()),
            ["incr", "text"] => Reply::not_an_integer(),
            ["llen", "list"] => Reply::Int(2),
            ["lrange", "list", "0", "-1"] => Reply::Array(vec![bulk("a"), bulk("b")]),
            ["lrange", "large", "0", "-1"] => {
                Reply::Array(vec![Reply::bulk(&[b'x'; 1024 * 1024]); 100])
            }
            ["mget", "text", "none"] => Reply::Array(vec![bulk("hello"), Reply::Nil]),
            ["hgetall", "hash"] => Reply::Map(vec![(bulk("field"), bulk("value"))]),
            ["smembers", "large"] => {
                Reply::Set((0..3000).map(|number| bulk(&format!("user:{number}"))).collect())
            }
            ["smembers", "set"] => Reply::Set(vec![bulk("member")]),
            ["zscore", "zset", "member"] => Reply::Double(1.5),
            ["ping"] => Reply::Simple("PONG".into()),
            ["kill"] => return Err(StopReason::Killed),
            ["cold"] => return Err(StopReason::Cold),
            _ => Reply::err("Unknown Redis command called from script"),
        })
    }

    fn go_on(&mut self) -> Result<(), StopReason> {
        if let Some(patience) = &mut self.patience {
            *patience = patience.checked_sub(1).ok_or(StopReason::TooLong)?;
        }
        self.asked += 1;
        Ok(())
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        self.logged.push((level, message.to_vec()));
    }
}

/// Formats a reply as one line, replacing the script's hash with `SHA`.
pub(crate) fn show(reply: &Reply) -> String {
    let list = |items: &[Reply]| items.iter().map(show).collect::<Vec<_>>().join(", ");
    match reply {
        Reply::Ok => "ok OK".to_owned(),
        Reply::Simple(status) => format!("ok {status}"),
        Reply::Error(error) => format!("err {}", without_sha(&error.spelled())),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()).replace("\\'", "'"),
        Reply::Nil | Reply::NilArray => "nil".to_owned(),
        Reply::Array(items) => format!("[{}]", list(items)),
        Reply::Set(items) => format!("set [{}]", list(items)),
        Reply::Map(pairs) => {
            let pairs = pairs.iter().map(|(key, value)| format!("{} = {}", show(key), show(value)));
            format!("map [{}]", pairs.collect::<Vec<_>>().join(", "))
        }
        Reply::Double(number) => format!("double {}", double(*number)),
        Reply::Bool(truth) => truth.to_string(),
        Reply::Verbatim(Reply::BIG_NUMBER, digits) => format!("big {}", digits.escape_ascii()),
        Reply::Verbatim(format, bytes) => {
            format!("{} \"{}\"", format.escape_ascii(), bytes.escape_ascii())
        }
    }
}

fn without_sha(line: &str) -> String {
    match line.split_once(" script: ") {
        Some((message, place)) if place.len() > 40 => {
            format!("{message} script: SHA{}", &place[40..])
        }
        _ => line.to_owned(),
    }
}
