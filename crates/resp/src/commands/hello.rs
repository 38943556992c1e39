//! Implements HELLO, RESET and QUIT, which initialize, reset and close a connection.

use quorate_api::{Args, ErrorCode, Reply};

use crate::commands::client;
use crate::decode::integer;
use crate::encode::Protocol;
use crate::session::{DispatchResult, ReplyMode, Session};
use crate::words::{is, shown};

/// The Redis version that the server reports, which clients use to detect features.
pub(crate) const REDIS_VERSION: &str = quorate_api::status::REDIS_VERSION;

/// The arguments of HELLO.
#[derive(Default)]
struct HelloArgs<'a> {
    protocol: Option<Protocol>,
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

/// Returns the user name and the password in a valid HELLO command.
pub(super) fn credentials(args: Args<'_>) -> Option<(&[u8], &[u8])> {
    parse(args).ok()?.credentials
}

fn parse<'a>(args: Args<'a>) -> Result<HelloArgs<'a>, Reply> {
    let mut hello = HelloArgs::default();
    if args.len() < 2 {
        return Ok(hello);
    }
    hello.protocol = Some(match integer(args.at(1)) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        Some(_) => {
            return Err(Reply::error(ErrorCode::NoProto, "unsupported protocol version"));
        }
        None => {
            let text = "Protocol version is not an integer or out of range";
            return Err(Reply::err(text));
        }
    });
    let mut at = 2;
    while let Some(option) = args.get(at) {
        match (args.get(at + 1), args.get(at + 2)) {
            (Some(user), Some(password)) if is(option, "AUTH") => {
                hello.credentials = Some((user, password));
                at += 3;
            }
            (Some(name), _) if is(option, "SETNAME") => {
                hello.name = Some(name);
                at += 2;
            }
            _ => {
                let text = format!("Syntax error in HELLO option '{}'", shown(option));
                return Err(Reply::err(text));
            }
        }
    }
    Ok(hello)
}

impl Session {
    pub(crate) fn hello(&mut self, args: Args<'_>) -> DispatchResult {
        // Order matters: the replies to earlier commands must be encoded in the previous protocol.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        let reply = self.greet(args);
        self.reply(reply);
        DispatchResult::Done
    }

    /// Executes HELLO, also within EXEC.
    pub(crate) fn greet(&mut self, args: Args<'_>) -> Reply {
        match parse(args) {
            Ok(hello) => self.grant(&hello),
            Err(reply) => reply,
        }
    }

    /// Returns true if this HELLO would switch the connection between RESP2 and RESP3.
    pub(crate) fn switches_protocol(&self, args: Args<'_>) -> bool {
        parse(args).is_ok_and(|hello| hello.protocol.is_some_and(|it| it != self.replies.protocol))
    }

    fn grant(&mut self, hello: &HelloArgs<'_>) -> Reply {
        // Validate the name first, because a HELLO that fails must not log the client in.
        let name = match hello.name.map(client::name).transpose() {
            Ok(name) => name,
            Err(reply) => return reply,
        };
        if let Some((user, password)) = hello.credentials {
            let proof = self.prove(b"HELLO", user, password);
            if proof.is_error() {
                return proof;
            }
        }
        if !self.access.is_known() {
            return Reply::error(
                ErrorCode::NoAuth,
                "HELLO must be called with the client already authenticated, otherwise the HELLO \
                 <proto> AUTH <user> <pass> option can be used to authenticate the client and \
                 select the RESP protocol version at the same time",
            );
        }
        if let Some(name) = name {
            *self.profile.name.write() = name;
        }
        if let Some(protocol) = hello.protocol {
            self.set_protocol(protocol);
        }
        self.introduce()
    }

    fn introduce(&self) -> Reply {
        let is_master = self.server.replicas(&self.server.api().status()).is_some();
        let field = |name: &str, value: Reply| (Reply::bulk(name.as_bytes()), value);
        let bulk = |text: &str| Reply::bulk(text.as_bytes());
        // Order matters: in RESP2 this map is a flat array, and clients find the Redis fields by
        // position.
        Reply::Map(vec![
            field("server", bulk("redis")),
            field("version", bulk(REDIS_VERSION)),
            field("proto", Reply::Int(self.replies.protocol.number())),
            field("id", Reply::Int(self.profile.id.cast_signed())),
            field("mode", bulk(self.server.mode())),
            field("role", bulk(if is_master { "master" } else { "replica" })),
            field("modules", Reply::Array(Vec::new())),
            field("server_name", bulk("quorate")),
            field("quorate_version", bulk(&self.server.version)),
        ])
    }

    /// RESET: returns to the state of a new connection.
    pub(crate) fn reset(&mut self) -> DispatchResult {
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        self.end_transaction();
        self.forget_subscriptions();
        self.end_tracking();
        self.feed = None;
        self.set_db(0);
        self.set_protocol(Protocol::Resp2);
        self.set_consistency(None);
        self.log_in_unasked();
        self.profile.name.write().clear();
        self.profile.adds_up.set(false);
        self.profile.no_evict.set(false);
        self.profile.no_touch.set(false);
        self.replying = ReplyMode::On;
        self.muted = false;
        self.reply(Reply::Simple("RESET".into()));
        DispatchResult::Done
    }

    /// Executes QUIT. The connection closes after all pending replies have been sent.
    pub(crate) fn quit(&mut self) {
        self.reply(Reply::Ok);
        self.ending = true;
    }
}
