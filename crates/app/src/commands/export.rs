//! Implements `quorate export`, which saves a cluster's data as an RDB file for Redis or Valkey.

mod servers;

use std::io::{self, BufReader, Read, Write};

use quorate_api::Kind;
use quorate_api::backup::{ExportOptions, Target};
use quorate_client::FailoverList;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::{Progress, Unit, say};
use quorate_client::redis::connection::{Connection, Endpoint, encoded};
use quorate_client::redis::transfer::Transfer;
use quorate_cluster::content::{Content, ToolSupport};
use quorate_env::mux::Protocol;
use quorate_rdb::{Cause, Item, Reader, ValuePiece};
use quorate_resp::Value;

use self::servers::CompatibleServers;
use crate::commands::content::omitted_by;
use crate::commands::destination;
use crate::failure::Failure;
use crate::flags::EXPORT;
use crate::output::{self, Output};
use crate::settings::layers::Layer;
use crate::settings::{self, tool};

/// The instructions for loading the export into a server with AOF enabled. Without those steps, the
/// server's next start silently reloads its data from before the migration.
const APPEND_ONLY_NOTE: &str = "a server with `appendonly yes` ignores this file, and loads its \
    old append-only file. Start the server with --appendonly no, run CONFIG SET appendonly yes, \
    and wait for the rewrite to finish before any restart";

/// A summary of a completed export file.
#[derive(Default)]
struct ExportSummary {
    version: String,
    servers: CompatibleServers,
    keys: u64,
    libraries: u64,
    bytes: u64,
    /// The number of versioned keys that the file omits.
    left_out: Option<u64>,
}

/// Returns whether an RDB file contains `content`. [`CompatibleServers`] checks which servers load
/// each type.
pub(crate) fn coverage(content: Content) -> ToolSupport {
    match content {
        Content::Keys(
            Kind::String
            | Kind::List
            | Kind::Set
            | Kind::Zset
            | Kind::Hash
            | Kind::Stream
            | Kind::Json,
        )
        | Content::Functions => ToolSupport::Included,
        Content::VersionedKeys
        | Content::Leases
        | Content::SearchIndexes
        | Content::Scripts
        | Content::Users
        | Content::Roles
        | Content::Caches
        | Content::Quotas
        | Content::ReplicatedSettings
        | Content::NodeSettings
        | Content::Members
        | Content::MemberPolicy
        | Content::ShardLayout => ToolSupport::Omitted,
    }
}

/// `quorate export`.
///
/// # Errors
/// The export could not be completed.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(EXPORT, flags, Protocol::Resp)?;
    let (name, output) = (destination::name(&layers)?, output::chosen(&layers)?);
    let targets = Target::ALL.map(|target| (target.name(), target));
    let target = layers.parse("for", |text| settings::choice(text, &targets))?.unwrap_or_default();
    let consistency = if layers.is_on("stale")? { "STALE" } else { "LINEARIZABLE" };
    let (way_in, nodes) = (tool::way_in(&layers)?, FailoverList::new(tool::addrs(&layers)?));
    let written = destination::write(&name, "an export", out, |sink| {
        let asked = nodes.on_any_blocking(|addr| {
            ask(&way_in.at(addr), target, consistency).map_err(|halt| halt.to_string()).into()
        });
        Ok(receive(&mut asked.map_err(Failure::Other)?, target, sink)?)
    })?;
    let omitted = format!("an export does not contain {}", omitted_by(coverage));
    let notes = vec![omitted, APPEND_ONLY_NOTE.to_owned()];
    let Some(ExportSummary { version, servers, keys, libraries, bytes, left_out }) = written else {
        notes.iter().for_each(|note| say(&format!("note: {note}")));
        return Ok(());
    };
    let mut facts = vec![
        ("file", name.into()),
        ("keys", keys.into()),
        ("libraries", libraries.into()),
        ("bytes", bytes.into()),
        ("version", version.into()),
        ("loads_in", servers.loading().into()),
    ];
    facts.extend(left_out.map(|keys| ("left_out", format!("{keys} versioned keys").into())));
    if output == Output::Json {
        facts.push(("notes", notes.into()));
        return output::show(&facts, true, out);
    }
    output::show(&facts, false, out)?;
    Ok(notes.iter().try_for_each(|note| writeln!(out, "note: {note}"))?)
}

/// Requests an export, and returns the connection on which the file will arrive.
fn ask(node: &Endpoint, target: Target, consistency: &str) -> Outcome<Connection> {
    let mut connection = node.connect()?;
    let options =
        ["capa", "eof", "rdb-only", "1", "for", target.name(), "consistency", consistency];
    let refusal = |why: String| Err(StepError::Failed(why).within(&node.addr));
    match connection.call(&[&["REPLCONF"][..], &options].concat())? {
        Value::Error(why) if why.contains("unknown command") => {
            return refusal(
                "this node's version does not support exports; upgrade the node first".to_owned(),
            );
        }
        Value::Error(why) => return refusal(why),
        _ => connection.send(&encoded(&["SYNC"]))?,
    }
    while connection.unread().is_empty() {
        connection.await_more()?;
    }
    if connection.unread().starts_with(b"-")
        && let Value::Error(why) = connection.receive()?
    {
        return refusal(why);
    }
    Ok(connection)
}

/// Writes the export to `sink`, and parses the data in passing as a Redis server would.
fn receive(from: &mut Connection, target: Target, sink: &mut dyn Write) -> Outcome<ExportSummary> {
    let addr = from.addr.clone();
    let transfer = Transfer::begin(from)?;
    let (part, progress) = (io::Cursor::default(), Progress::new());
    let mut passing = TeeReader { transfer, sink, part, progress, bytes: 0, halt: None };
    let read = read(&mut passing, target);
    if let Some(halt) = passing.halt.take_if(|_| !is_broken_off(&read)) {
        return Err(match halt {
            StepError::Broken(why) => {
                StepError::Failed(format!("{why}; check the node's log for the cause"))
            }
            other => other,
        });
    }
    let contents =
        read.map_err(|error| StepError::Failed(error.cause.to_string()).within(&addr))?;
    if let Some(why) = contents.servers.refusal() {
        return Err(StepError::Failed(why));
    }
    if passing.transfer.next_bytes()?.is_some() || contents.bytes != passing.bytes {
        return Err(StepError::Failed(
            "the node sent unexpected data after the end of the RDB file".into(),
        )
        .within(&addr));
    }
    passing.sink.flush().map_err(|error| unwritable(&error))?;
    contents.servers.warnings().iter().for_each(|why| say(&format!("warning: {why}")));
    Ok(contents)
}

fn is_broken_off(read: &Result<ExportSummary, quorate_rdb::Error>) -> bool {
    read.as_ref().is_err_and(|error| matches!(error.cause, Cause::BrokenOff(_)))
}

/// Parses the export. Stops early once no target server could load the file.
fn read(input: &mut TeeReader<'_>, target: Target) -> Result<ExportSummary, quorate_rdb::Error> {
    let mut reader = Reader::new(BufReader::new(input))?;
    let (version, servers) =
        (reader.version().to_string(), CompatibleServers::of(reader.version(), target));
    let mut contents = ExportSummary { version, servers, ..ExportSummary::default() };
    while !contents.servers.are_none()
        && let Some(item) = reader.next_item()?
    {
        match item {
            Item::Key(key) => {
                contents.keys += 1;
                contents.servers.key(&key);
                while let Some(piece) = reader.next_piece()? {
                    if let ValuePiece::Entries(entries) = piece {
                        contents.servers.entries(&key, &entries);
                    }
                }
            }
            Item::Library(code) => {
                contents.libraries += 1;
                contents.servers.library(&code);
            }
            Item::Aux { name, value } if name == ExportOptions::LEFT_OUT.as_bytes() => {
                contents.left_out = String::from_utf8_lossy(&value).parse().ok();
            }
            _ => {}
        }
    }
    Ok(ExportSummary { bytes: reader.offset(), ..contents })
}

fn unwritable(error: &io::Error) -> StepError {
    StepError::Failed(format!("can't write the file: {error}"))
}

/// A reader that copies all data it reads from a transfer to `sink`.
struct TeeReader<'a> {
    transfer: Transfer<'a>,
    sink: &'a mut dyn Write,
    part: io::Cursor<Vec<u8>>,
    progress: Progress,
    bytes: u64,
    /// Why reading has failed.
    halt: Option<StepError>,
}

impl TeeReader<'_> {
    fn fetch_part(&mut self) -> Outcome<()> {
        let part = self.transfer.next_bytes()?.unwrap_or_default();
        self.sink.write_all(part).map_err(|error| unwritable(&error))?;
        self.bytes += part.len() as u64;
        self.progress.show("fetched", Unit::Bytes, self.bytes, None);
        self.part = io::Cursor::new(part.to_vec());
        Ok(())
    }
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64
            && let Err(halt) = self.fetch_part()
        {
            return Err(io::Error::other(self.halt.insert(halt).to_string()));
        }
        self.part.read(buf)
    }
}
