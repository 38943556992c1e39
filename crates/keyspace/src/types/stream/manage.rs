//! Implements XGROUP, which creates, modifies and deletes consumer groups and consumers.

use quorate_api::command::arity_fits;
use quorate_api::{Args, Reply, ReplyError};

use super::change::{count, notify};
use super::deliver::{group_of, no_group};
use super::editing::StreamEditor;
use super::id::{DefaultSeq, Range, StreamId};
use super::lag::LagRules;
use super::sharing::{self, GroupEditor};
use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::{CommandResult, EarlyExit, wrong_arity};
use crate::store::changes::KeyChange;

const HELP: [&str; 16] = [
    "XGROUP <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CREATE <key> <groupname> <id|$> [option]",
    "    Create a new consumer group. Options are:",
    "    * MKSTREAM",
    "      Create the empty stream if it does not exist.",
    "    * ENTRIESREAD entries_read",
    "      Set the group's entries_read counter (internal use).",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a new consumer in the specified group.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove the specified consumer.",
    "DESTROY <key> <groupname>",
    "    Remove the specified group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
    "    Set the current group ID and entries_read counter.",
    "HELP",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subcommand {
    Create,
    CreateConsumer,
    DelConsumer,
    Destroy,
    Help,
    SetId,
}

/// The subcommands by name, with the number of their arguments.
const SUBCOMMANDS: [(&str, Subcommand, i32); 6] = [
    ("CREATE", Subcommand::Create, -5),
    ("CREATECONSUMER", Subcommand::CreateConsumer, 5),
    ("DELCONSUMER", Subcommand::DelConsumer, 5),
    ("DESTROY", Subcommand::Destroy, 4),
    ("HELP", Subcommand::Help, 2),
    ("SETID", Subcommand::SetId, -5),
];

/// Redis' error for an unknown subcommand or a wrong number of arguments.
pub(super) fn unknown(container: &str, name: &[u8]) -> Reply {
    let name = String::from_utf8_lossy(name.get(..128).unwrap_or(name));
    let text = format!(
        "unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP."
    );
    Reply::err(text)
}

pub(super) fn help(lines: &[&'static str]) -> Reply {
    let last = "    Prints this help.";
    Reply::Array(lines.iter().chain(&[last]).map(|line| Reply::Simple((*line).into())).collect())
}

/// `[MKSTREAM] [ENTRIESREAD entries-read]`.
#[derive(Default)]
struct Options {
    makes_stream: bool,
    read: Option<u64>,
}

impl Options {
    fn parse(args: Args<'_>, subcommand: Subcommand) -> Result<Self, EarlyExit> {
        let mut options = Self::default();
        let mut rest = args.iter_from(5);
        while let Some(word) = rest.next() {
            if subcommand == Subcommand::Create && word.eq_ignore_ascii_case(b"MKSTREAM") {
                options.makes_stream = true;
            } else if word.eq_ignore_ascii_case(b"ENTRIESREAD") && rest.len() > 0 {
                options.read = match number::parse_or_error(rest.next().unwrap_or_default())? {
                    -1 => None,
                    read => Some(u64::try_from(read).map_err(|_| {
                        EarlyExit::from(Reply::err("value for ENTRIESREAD must be positive or -1"))
                    })?),
                };
            } else {
                return Err(unknown("XGROUP", args.at(1)).into());
            }
        }
        Ok(options)
    }
}

/// XGROUP CREATE | CREATECONSUMER | DELCONSUMER | DESTROY | HELP | SETID.
pub(super) fn xgroup(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let is = |row: &&(&str, Subcommand, i32)| args.at(1).eq_ignore_ascii_case(row.0.as_bytes());
    let Some((name, subcommand, arity)) = SUBCOMMANDS.iter().find(is) else {
        let name = String::from_utf8_lossy(args.at(1));
        return Ok(Reply::err(format!("unknown subcommand '{name}'. Try XGROUP HELP.")));
    };
    if !arity_fits(*arity, args.len()) {
        return Ok(wrong_arity(&format!("xgroup|{name}")));
    }
    if *subcommand == Subcommand::Help {
        return Ok(help(&HELP));
    }
    let options = Options::parse(args, *subcommand)?;
    let (key, name) = (args.at(2), args.at(3));
    let stream = StreamEditor::open(on, key)?;
    if !stream.exists() && !options.makes_stream {
        let text = "The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
            want to use the MKSTREAM option to create an empty stream automatically.";
        return Ok(Reply::err(text));
    }
    let sharing = group_of(on, &stream, name)?;
    let sharing = match (subcommand, sharing) {
        (Subcommand::Create, sharing) => {
            return create(on, stream, name, args.at(4), &options, sharing.is_some());
        }
        (Subcommand::Destroy, None) => return Ok(Reply::Int(0)),
        (_, Some(sharing)) => sharing,
        (_, None) => {
            let [name, key] = [name, key].map(String::from_utf8_lossy);
            return Err(no_group(format!("No such consumer group '{name}' for key name '{key}'")));
        }
    };
    match subcommand {
        Subcommand::Destroy => destroy(on, stream, sharing),
        Subcommand::SetId => set_id(on, &stream, sharing, args.at(4), &options),
        Subcommand::CreateConsumer => create_consumer(on, sharing, args.at(4)),
        _ => delete_consumer(on, key, sharing, args.at(4)),
    }
}

fn create(
    on: &mut WriteContext<'_>,
    mut stream: StreamEditor<'_>,
    name: &[u8],
    id: &[u8],
    options: &Options,
    is_there: bool,
) -> CommandResult {
    let last = match id {
        b"$" => stream.figures.last,
        id => StreamId::parse_strict(id, DefaultSeq::First)?,
    };
    if is_there {
        let text = "BUSYGROUP Consumer Group name already exists";
        return Ok(Reply::Error(ReplyError::own(text)));
    }
    let object = sharing::place(on, &mut stream)?;
    let read = LagRules::of(on.store.format()).given(options.read, &stream.figures);
    GroupEditor::create(on, object, name, last, read)?.close(on)?;
    let key = stream.key();
    stream.close(on)?;
    on.store.changes.key(on.db, key, KeyChange::Groups);
    notify(on, key, "xgroup-create");
    Ok(Reply::Ok)
}

fn destroy(
    on: &mut WriteContext<'_>,
    mut stream: StreamEditor<'_>,
    sharing: GroupEditor<'_>,
) -> CommandResult {
    sharing.destroy(on)?;
    // Rewriting the key's record wakes the clients that are blocked on this group.
    stream.change();
    let key = stream.key();
    stream.close(on)?;
    notify(on, key, "xgroup-destroy");
    Ok(Reply::Int(1))
}

fn set_id(
    on: &mut WriteContext<'_>,
    stream: &StreamEditor<'_>,
    mut sharing: GroupEditor<'_>,
    id: &[u8],
    options: &Options,
) -> CommandResult {
    sharing.group.last = match id {
        b"$" => stream.figures.last,
        id => StreamId::parse(id, DefaultSeq::First)?,
    };
    sharing.group.read = LagRules::of(on.store.format()).given(options.read, &stream.figures);
    sharing.close(on)?;
    notify(on, stream.key(), "xgroup-setid");
    Ok(Reply::Ok)
}

fn create_consumer(
    on: &mut WriteContext<'_>,
    mut sharing: GroupEditor<'_>,
    name: &[u8],
) -> CommandResult {
    if sharing.find(on, name)?.is_some() {
        return Ok(Reply::Int(0));
    }
    sharing.see(on, name)?;
    sharing.close(on)?;
    Ok(Reply::Int(1))
}

fn delete_consumer(
    on: &mut WriteContext<'_>,
    key: &[u8],
    mut sharing: GroupEditor<'_>,
    name: &[u8],
) -> CommandResult {
    let Some(consumer) = sharing.find(on, name)?.cloned() else { return Ok(Reply::Int(0)) };
    let (group, number) = (sharing.group.number, consumer.number);
    let all = sharing.groups(on).pending_of(group, number, Range::ALL, usize::MAX, |_| true)?;
    for (id, pending) in all {
        sharing.forget(on, id, pending)?;
    }
    sharing.remove(on, &consumer)?;
    sharing.close(on)?;
    notify(on, key, "xgroup-delconsumer");
    Ok(count(consumer.pending))
}
