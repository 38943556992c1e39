//! Implements `quorate watch`, which prints the server-sent events of `/v1/versioned/watch`.

use std::cell::Cell;
use std::future::pending;
use std::io::{self, Write};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_api::versioned::first;
use quorate_client::http::Cluster;
use quorate_client::http::{self, NodeEndpoint};
use quorate_client::progress;
use quorate_client::shown;
use quorate_env::Stream;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::{PAUSE, text};
use crate::commands::data::selection::wants_hint;
use crate::failure::Failure;
use crate::flags::WATCH;
use crate::output::{self, Output};
use crate::settings::layers::Layer;
use crate::settings::{self, tool};

/// A node sends data every six seconds, so a node that is quiet this long is frozen or partitioned.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The maximum size of an event, which contains a whole revision.
const LINE_BYTES_MAX: usize = 1 << 30;
/// The maximum size of an error response.
const PROBLEM_BYTES_MAX: u64 = 1 << 20;
/// The pause after all nodes have failed.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// While the watch has no events, the command checks at this interval whether a Redis key matches
/// instead, so that it can print a hint. The check repeats because the user may set such a key in
/// the meantime.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
const LOOKS_MAX: usize = 300;

type Reader = BufReader<Box<dyn Stream>>;

/// Why a stream has ended.
enum EndReason {
    /// The watch can resume on another node, or later on the same node.
    Broken(String),
    /// The command ends.
    Over(Result<(), Failure>),
}

impl From<io::Error> for EndReason {
    fn from(error: io::Error) -> Self {
        Self::Broken(error.to_string())
    }
}

struct Watch<'a> {
    query: String,
    /// The first revision that was not printed.
    from: Option<u64>,
    /// How many more revisions to print.
    left: u64,
    output: Output,
    out: &'a mut dyn Write,
    /// The number of failures since a node last served the watch, or `None` if none has served it
    /// yet.
    failures: Option<usize>,
    /// True until a change is printed.
    may_hint: &'a Cell<bool>,
}

/// Runs the command.
///
/// # Errors
/// No node accepts the watch initially, or a node rejects it.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(WATCH, flags, Protocol::Http)?;
    let number =
        |name| layers.parse(name, |text| settings::number(text, 1..=i64::MAX.unsigned_abs()));
    let key = layers.get("key").map(|given| given.text);
    let (is_prefix, key) = (layers.is_on("prefix")? || key.is_none(), key.unwrap_or_default());
    let may_hint = Cell::new(wants_hint(&layers));
    let mut watch = Watch {
        query: format!("{}={}", if is_prefix { "prefix" } else { "key" }, http::segment(key)),
        from: number("from")?,
        left: number("count")?.unwrap_or(u64::MAX),
        output: output::chosen(&layers)?,
        out,
        failures: None,
        may_hint: &may_hint,
    };
    let cluster = tool::http(&layers)?;
    let hint = async {
        if is_only_in_redis(&cluster, (key, is_prefix), &may_hint).await == Some(true) {
            progress::say(
                "a matching Redis key exists, but this command watches only versioned keys. Use \
                 `quorate set --versioned` to write a key that can be watched",
            );
        }
        pending().await
    };
    Executor::new()?.run(first(watch.on_any(&cluster), hint))
}

/// Waits until a Redis key matches the watched key or prefix, and returns true if no versioned key
/// matches. Returns `None` if the check fails or no longer matters.
async fn is_only_in_redis(
    cluster: &Cluster,
    (key, is_prefix): (&str, bool),
    may_hint: &Cell<bool>,
) -> Option<bool> {
    let has = async |path: &str| {
        may_hint.get().then_some(())?;
        let line = format!("GET {path}limit=1&prefix={}", http::segment(key));
        let page = cluster.ask_any(&line, &Value::Null, SILENCE_MAX).await.ok()?.success().ok()?;
        // An exact match sorts first among the keys with that prefix.
        Some(page.pointer("/keys/0/key").is_some_and(|first| is_prefix || first == key))
    };
    for _ in 0..LOOKS_MAX {
        if has("/v1/keys?").await? {
            return Some(!has("/v1/versioned/keys?keys_only=true&").await?);
        }
        sleep(LOOK_PAUSE).await;
    }
    None
}

impl Watch<'_> {
    async fn on_any(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let mut at_first = Vec::new();
        for changes in 0.. {
            let server = &cluster.server(cluster.nodes.after(changes));
            let why = match self.on(cluster, server).await {
                Ok(never) => match never {},
                Err(EndReason::Over(result)) => return result,
                Err(EndReason::Broken(why)) => format!("{}: {why}", server.addr),
            };
            let Some(failures) = &mut self.failures else {
                at_first.push(why);
                if at_first.len() == cluster.nodes.addrs().len() {
                    break;
                }
                continue;
            };
            if *failures == 0 {
                progress::say(&format!("{}; reconnecting", shown::text(why.as_bytes())));
            }
            *failures += 1;
            sleep(if *failures > cluster.nodes.addrs().len() { ROUND_PAUSE } else { PAUSE }).await;
        }
        Err(Failure::unanswered(at_first.join("; ")))
    }

    async fn on(
        &mut self,
        cluster: &Cluster,
        server: &NodeEndpoint,
    ) -> Result<std::convert::Infallible, EndReason> {
        let from = self.from.map(|from| format!("&from={from}")).unwrap_or_default();
        // HTTP/1.0 delivers the events without chunked transfer encoding.
        let line = format!("GET /v1/versioned/watch?{}{from} HTTP/1.0", self.query);
        let sent = in_time(server.send(&cluster.env, &line, &Value::Null)).await?;
        let mut reader = BufReader::new(sent.map_err(EndReason::Broken)?);
        let status = read_line(&mut reader).await?;
        if !status.starts_with(b"HTTP/1.") || status.get(8..13) != Some(b" 200 ") {
            return Err(refusal(status, reader).await?);
        }
        let mut name = Vec::new();
        loop {
            let line = read_line(&mut reader).await?;
            if let Some(given) = line.strip_prefix(b"event: ") {
                name = given.trim_ascii_end().to_vec();
            } else if let Some(data) = line.strip_prefix(b"data: ") {
                self.take(&name, &serde_json::from_slice(data).map_err(io::Error::from)?)?;
            }
        }
    }

    fn take(&mut self, name: &[u8], data: &Value) -> Result<(), EndReason> {
        match name {
            b"change" | b"progress" => {}
            b"ended" => {
                return Err(EndReason::Broken(
                    text(data, "reason").map_err(EndReason::Broken)?.into(),
                ));
            }
            // Reconnect: the node then rejects the new watch request, and reports the reason.
            b"compacted" => {
                return Err(EndReason::Broken(
                    "the watch has fallen behind, and its next revision was compacted".to_owned(),
                ));
            }
            _ => return Ok(()),
        }
        let revision = text(data, "revision").map_err(EndReason::Broken)?;
        let revision: u64 = revision.parse().map_err(io::Error::other)?;
        if self.failures != Some(0) && progress::is_shown() {
            progress::say(&format!("watching from revision {}", revision.saturating_add(1)));
        }
        (self.from, self.failures) = (Some(revision.saturating_add(1)), Some(0));
        if name == b"change" {
            self.print(revision, data).map_err(|error| EndReason::Over(Err(error.into())))?;
            self.left -= 1;
            self.may_hint.set(false);
        }
        if self.left == 0 { Err(EndReason::Over(Ok(()))) } else { Ok(()) }
    }

    fn print(&mut self, revision: u64, data: &Value) -> io::Result<()> {
        if self.output == Output::Json {
            writeln!(self.out, "{data}")?;
            return self.out.flush();
        }
        for event in data.get("events").and_then(Value::as_array).into_iter().flatten() {
            let words = ["type", "key", "value"].iter().filter_map(|name| bytes(event.get(name)?));
            let words = Vec::from_iter(words.map(|word| shown::plain(&word)));
            writeln!(self.out, "{revision} {}", words.join(" "))?;
        }
        self.out.flush()
    }
}

/// Decodes a JSON string or `{"base64":".."}` into bytes.
fn bytes(value: &Value) -> Option<Vec<u8>> {
    let encoded = || BASE64_STANDARD.decode(value.get("base64")?.as_str()?).ok();
    value.as_str().map(Vec::from).or_else(encoded)
}

/// Interprets a response that is not an event stream.
async fn refusal(mut answer: Vec<u8>, reader: Reader) -> io::Result<EndReason> {
    in_time(reader.take(PROBLEM_BYTES_MAX).read_to_end(&mut answer)).await??;
    let answer = http::read(&answer).map_err(io::Error::other)?;
    let may_pass = answer.status >= 500;
    let why = answer
        .success()
        .err()
        .unwrap_or_else(|| "the node's response is not an event stream".to_owned());
    Ok(if may_pass { EndReason::Broken(why) } else { EndReason::Over(Err(Failure::other(why))) })
}

/// Reads a complete line. The timeout applies to each read, so that a long line can arrive over a
/// slow link.
async fn read_line(reader: &mut Reader) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        let arrived = in_time(reader.fill_buf()).await??;
        let Some(part) = arrived.split_inclusive(|byte| *byte == b'\n').next() else {
            return Err(io::Error::other("the node closed the connection"));
        };
        line.extend_from_slice(part);
        let taken = part.len();
        reader.consume(taken);
        if line.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(
                "the changes of a single revision exceed 1 GiB; watch fewer keys",
            ));
        }
    }
    Ok(line)
}

async fn in_time<T>(work: impl Future<Output = T>) -> io::Result<T> {
    let late = |_| io::Error::other(format!("the node has sent no data for {SILENCE_MAX:?}"));
    timeout(SILENCE_MAX, work).await.map_err(late)
}
