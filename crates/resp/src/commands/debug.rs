//! Implements the DEBUG subcommands that client test suites use: ERROR, PROTOCOL and SLEEP. SLEEP
//! only delays the calling connection.

use std::time::Duration;

use quorate_api::{Args, Reply};

use crate::blocked::StallReason;
use crate::commands::{help, text};
use crate::encode::{self, Protocol};
use crate::error;
use crate::session::{DispatchResult, Session};
use crate::words::{is, shown};

/// The longest DEBUG SLEEP, one day. The limit also prevents an overflow.
const SLEEP_SECONDS_MAX: f64 = 86_400.0;

/// The error of DEBUG PROTOCOL for an unknown type.
const NO_TYPE: &str = "Wrong protocol type name. Please use one of the following: \
    string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false";

/// A parsed DEBUG subcommand.
enum DebugSubcommand<'a> {
    Sleep(Duration),
    /// DEBUG ERROR, with the error text to return.
    Error(&'a [u8]),
    /// DEBUG PROTOCOL, with the name of the RESP type for which to return a sample value.
    Protocol(&'a [u8]),
    Reply(Reply),
}

fn parse(args: Args<'_>) -> DebugSubcommand<'_> {
    let name = args.at(1);
    if is(name, "HELP") && args.len() == 2 {
        return DebugSubcommand::Reply(help::help("DEBUG"));
    }
    if is(name, "ERROR") && args.len() == 3 {
        return DebugSubcommand::Error(args.at(2));
    }
    if is(name, "PROTOCOL") && args.len() == 3 {
        return DebugSubcommand::Protocol(args.at(2));
    }
    if !is(name, "SLEEP") || args.len() != 3 {
        return DebugSubcommand::Reply(Reply::err(format!(
            "unknown subcommand or wrong number of arguments for '{}'. Try DEBUG HELP.",
            shown(name)
        )));
    }
    // As in Redis (`atof`), anything but a number counts as zero.
    let seconds: f64 =
        str::from_utf8(args.at(2)).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0);
    let seconds = if seconds.is_finite() { seconds.clamp(0.0, SLEEP_SECONDS_MAX) } else { 0.0 };
    DebugSubcommand::Sleep(Duration::from_secs_f64(seconds))
}

/// Encodes the sample value of DEBUG PROTOCOL for the type `kind`. [`Reply`] cannot represent big
/// numbers, attributes or pushes, because no other command returns them.
#[expect(clippy::approx_constant, reason = "the sample is that of Redis")]
fn put_sample(out: &mut Vec<u8>, protocol: Protocol, kind: &[u8]) {
    let three = || (0..3).map(Reply::Int);
    let resp3 = protocol == Protocol::Resp3;
    let reply = match kind.to_ascii_lowercase().as_slice() {
        b"string" => Reply::bulk(b"Hello World"),
        b"integer" => Reply::Int(12345),
        b"double" => Reply::Double(3.141),
        b"null" => Reply::Nil,
        b"array" => Reply::Array(three().collect()),
        b"set" => Reply::Set(three().collect()),
        b"map" => Reply::Map(three().zip([false, true, false].map(Reply::Bool)).collect()),
        b"verbatim" => text("This is a verbatim\nstring".to_owned()),
        b"true" => Reply::Bool(true),
        b"false" => Reply::Bool(false),
        b"bignum" => {
            let number = b"1234567999999999999999999999999999999";
            if resp3 {
                out.push(b'(');
                return error::put_line(out, number);
            }
            Reply::bulk(number)
        }
        b"attrib" => {
            if resp3 {
                encode::put_header(out, b'|', 1);
                let popularity = vec![Reply::bulk(b"key:123"), Reply::Int(90)];
                encode::put(out, protocol, &Reply::bulk(b"key-popularity"));
                encode::put(out, protocol, &Reply::Array(popularity));
            }
            Reply::bulk(b"Some real reply following the attribute")
        }
        b"push" if resp3 => {
            encode::put_header(out, b'>', 2);
            encode::put(out, protocol, &Reply::bulk(b"server-cpu-usage"));
            encode::put(out, protocol, &Reply::Int(42));
            Reply::bulk(b"Some real reply following the push reply")
        }
        b"push" => Reply::err("RESP2 is not supported by this command"),
        _ => Reply::err(NO_TYPE),
    };
    encode::put(out, protocol, &reply);
}

impl Session {
    pub(crate) fn debug(&mut self, args: Args<'_>) -> DispatchResult {
        match parse(args) {
            DebugSubcommand::Reply(reply) => self.reply(reply),
            DebugSubcommand::Error(text) => self.answer_with(|out, _| {
                out.push(b'-');
                error::put_line(out, text);
            }),
            DebugSubcommand::Protocol(kind) => {
                self.answer_with(|out, protocol| put_sample(out, protocol, kind));
            }
            DebugSubcommand::Sleep(_) if !self.replies.all_answered() => {
                return DispatchResult::Later;
            }
            DebugSubcommand::Sleep(duration) => self.sleep(duration, self.muted),
        }
        DispatchResult::Done
    }

    /// Executes DEBUG within EXEC. SLEEP replies immediately, and delays the commands after EXEC.
    pub(crate) fn debug_within_transaction(&mut self, args: Args<'_>) -> Reply {
        match parse(args) {
            DebugSubcommand::Reply(reply) => reply,
            // DEBUG ERROR and DEBUG PROTOCOL are already refused when they are queued, because
            // their raw output can't be an element of EXEC's reply.
            DebugSubcommand::Error(_) | DebugSubcommand::Protocol(_) => {
                Reply::err("not allowed inside a transaction")
            }
            DebugSubcommand::Sleep(duration) => {
                self.sleep(duration, true);
                Reply::Ok
            }
        }
    }

    fn sleep(&mut self, duration: Duration, muted: bool) {
        self.blocked = StallReason::Sleep { sleep: self.server.env.clock.sleep(duration), muted };
        self.profile.blocked.set(true);
    }
}
