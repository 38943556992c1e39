//! Parses the commands of an append-only file or a replication stream, and decides whether each
//! command is forwarded to the cluster, rewritten, skipped or rejected.

use std::io::{self, BufRead, Read as _};
use std::sync::atomic::Ordering::SeqCst;

use quorate_api::command::Family;
use quorate_api::limits::{ARGS_MAX, DATABASES, KEY_BYTES_MAX, REFUSED_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_api::{Args, OwnedArgs, Span, command};
use quorate_client::halt::{Outcome, StepError, key_name};
use quorate_rdb::QuotedName;

use super::blocks::{BYTES_MAX, BYTES_PER_ARG, BlockBuilder};
use super::mapping::KeyFilter;
use super::record::Position;
use super::sink::{self, Sink};
use super::{refusals, rewrite, translation};

/// The maximum length of a RESP header line or an AOF annotation.
const LINE_BYTES_MAX: u64 = 4096;

/// Why no command could be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The input ends within a command.
    Cut,
    Damaged(&'static str),
    Io(io::Error),
}

impl ReadError {
    /// Converts the error to an import failure for the command that begins at `offset`.
    pub(crate) fn at(self, offset: u64) -> StepError {
        StepError::Failed(match self {
            Self::Cut => format!("the input is truncated within the command at byte {offset}"),
            Self::Damaged(what) => format!("the command at byte {offset} is damaged: {what}"),
            Self::Io(error) => error.to_string(),
        })
    }
}

/// One command.
pub(crate) struct Command<'a> {
    pub(crate) args: Args<'a>,
    /// True if the command exceeds Quorate's limits. `args` then holds only its first arguments.
    is_too_large: bool,
    /// The stream offset just after the command.
    pub(crate) end: u64,
}

impl Command<'_> {
    /// True if some of its keys may be among the arguments that were dropped.
    pub(crate) fn hides_keys(&self) -> bool {
        self.is_too_large && translation::LISTS_OF_KEYS.iter().any(|name| is(self.args.at(0), name))
    }
}

/// A reader of RESP commands from an append-only file or a replication stream.
pub(crate) struct CommandReader<R> {
    pub(crate) input: R,
    /// The offset after the last whole command.
    pub(crate) offset: u64,
    /// The number of bytes read after `offset`.
    read: u64,
    line: Vec<u8>,
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl<R: BufRead> CommandReader<R> {
    /// Creates a reader for `input`, whose first byte is at `offset` in the stream.
    pub(crate) fn new(input: R, offset: u64) -> Self {
        Self { input, offset, read: 0, line: Vec::new(), bytes: Vec::new(), spans: Vec::new() }
    }

    /// The next command; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Command<'_>>, ReadError> {
        loop {
            match self.input.fill_buf().map_err(ReadError::Io)?.first() {
                None => return Ok(None),
                Some(b'*') => break,
                // Skip AOF annotations, and the newlines that a primary sends as keepalives.
                Some(b'#' | b'\n') => self.read_line()?,
                Some(_) => return Err(ReadError::Damaged("it does not begin with *")),
            }
            self.offset += std::mem::take(&mut self.read);
        }
        let count = self.header(b'*')?;
        if count == 0 {
            return Err(ReadError::Damaged("it has no arguments"));
        }
        self.bytes.clear();
        self.bytes.shrink_to(VALUE_BYTES_MAX);
        self.spans.clear();
        let mut is_too_large = false;
        for at in 0..count {
            let length = self.header(b'$')?;
            let size = self.bytes.len().saturating_add(length).saturating_add(at * BYTES_PER_ARG);
            // The importer splits a RESTORE payload into pieces, so the payload may exceed
            // Quorate's limits. Only Redis's own size limit applies.
            let name = self.spans.first().and_then(|name| self.bytes.get(..name.end as usize));
            let fits = match name.is_some_and(is_restore) && at < 16 {
                true => size <= 2 * REFUSED_BYTES_MAX,
                false => length <= VALUE_BYTES_MAX && size <= BYTES_MAX && at < ARGS_MAX,
            };
            is_too_large |= !fits;
            self.read_word(length as u64, is_too_large)?;
        }
        self.offset += std::mem::take(&mut self.read);
        let args = Args::new(&self.bytes, &self.spans).expect("the spans are of these bytes");
        Ok(Some(Command { args, is_too_large, end: self.offset }))
    }

    fn read_line(&mut self) -> Result<(), ReadError> {
        self.line.clear();
        let mut input = (&mut self.input).take(LINE_BYTES_MAX);
        self.read += input.read_until(b'\n', &mut self.line).map_err(ReadError::Io)? as u64;
        match self.line.last() {
            Some(b'\n') => Ok(()),
            _ if input.limit() == 0 => Err(ReadError::Damaged("a line exceeds the length limit")),
            _ => Err(ReadError::Cut),
        }
    }

    fn header(&mut self, kind: u8) -> Result<usize, ReadError> {
        self.read_line()?;
        let Some(line) = self.line.strip_suffix(b"\r\n") else {
            return Err(ReadError::Damaged(
                "a line ends in LF instead of CRLF; the file may have been copied in text mode",
            ));
        };
        let digits = line.strip_prefix(&[kind]).and_then(|digits| str::from_utf8(digits).ok());
        digits
            .and_then(|it| it.parse().ok())
            .ok_or(ReadError::Damaged("a length header is missing or invalid"))
    }

    fn read_word(&mut self, length: u64, is_dropped: bool) -> Result<(), ReadError> {
        let (mut word, start) = ((&mut self.input).take(length), self.bytes.len());
        let read = match is_dropped {
            true => io::copy(&mut word, &mut io::sink()),
            false => word.read_to_end(&mut self.bytes).map(|read| read as u64),
        };
        self.read += read.map_err(ReadError::Io)?;
        if !is_dropped {
            let [start, end] = [start, self.bytes.len()].map(|at| u32::try_from(at).unwrap_or(0));
            self.spans.push(Span { start, end });
        }
        self.read_line()?;
        match self.line == b"\r\n" {
            true => Ok(()),
            false => Err(ReadError::Damaged("the length of an argument does not match its header")),
        }
    }
}

pub(crate) fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

pub(crate) fn number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// True for RESTORE, and for RESTORE-ASKING, which Redis Cluster uses to migrate a slot's keys.
fn is_restore(name: &[u8]) -> bool {
    is(name, "RESTORE") || is(name, "RESTORE-ASKING")
}

/// The database of a SELECT.
pub(crate) fn selected(args: Args<'_>) -> Option<u64> {
    is(args.at(0), "SELECT").then(|| number(args.at(1)))?
}

/// Returns the keys of a command. For an unknown command, assumes that the first argument is the
/// key, as it usually is.
pub(crate) fn keys(args: Args<'_>) -> Vec<&[u8]> {
    match command::lookup(args.at(0)) {
        Some(spec) if !is(args.at(0), "XGROUP") => {
            spec.key_positions(args).map(|at| args.at(at)).collect()
        }
        Some(_) => args.get(2).into_iter().collect(),
        None => args.get(1).into_iter().collect(),
    }
}

/// Returns the command's [`keys`], each with a flag that is true if the key is only read.
fn uses(args: Args<'_>) -> impl Iterator<Item = (&[u8], bool)> {
    let uses = command::lookup(args.at(0)).map_or(&[][..], |spec| spec.uses);
    let is_read =
        move |nth: usize| uses.get(nth).or(uses.last()).is_some_and(|it| it.starts_with("RO"));
    keys(args).into_iter().enumerate().map(move |(nth, key)| (key, is_read(nth)))
}

/// The keys that a command in `db` only reads.
pub(crate) fn read(db: u64, args: Args<'_>) -> Vec<(u64, &[u8])> {
    uses(args).filter(|(_, is_read)| *is_read).map(|(key, _)| (db, key)).collect()
}

/// The keys that a command in `db` may change, with their databases.
pub(crate) fn written(db: u64, args: Args<'_>) -> Vec<(u64, &[u8])> {
    let to = other_databases(args).last().unwrap_or(db);
    let moved = is(args.at(0), "MOVE").then(|| (db, args.at(1)));
    uses(args).filter(|(_, is_read)| !is_read).map(|(key, _)| (to, key)).chain(moved).collect()
}

/// As [`written`], but any argument of an unknown command may be a key.
pub(crate) fn possibly_written(db: u64, args: Args<'_>) -> Vec<(u64, &[u8])> {
    match command::lookup(args.at(0)) {
        Some(_) => written(db, args),
        None => {
            args.iter_from(1).filter(|it| it.len() <= KEY_BYTES_MAX).map(|it| (db, it)).collect()
        }
    }
}

/// Returns the argument positions at which a command may name a database.
pub(crate) fn database_places(args: Args<'_>) -> std::ops::Range<usize> {
    let name = args.at(0);
    match name {
        _ if is(name, "SWAPDB") => 1..3,
        _ if is(name, "MOVE") => 2..3,
        _ if is(name, "COPY") => 4..args.len(),
        _ => 0..0,
    }
}

/// The databases that a command names.
pub(crate) fn other_databases(args: Args<'_>) -> impl Iterator<Item = u64> {
    database_places(args).filter_map(move |at| number(args.at(at)))
}

/// True if `db` is above the highest database number that Quorate supports.
pub(crate) fn is_beyond(db: u64) -> bool {
    db >= DATABASES.into()
}

/// Names a command and its key in a message.
pub(crate) fn describe(db: u64, args: Args<'_>) -> String {
    let name = QuotedName(&args.at(0).to_ascii_uppercase()).to_string();
    keys(args)
        .first()
        .map_or_else(|| name.clone(), |key| format!("{name} of {}", key_name(db, key)))
}

/// The kind of server that a command stream comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceKind {
    /// A standalone server, which holds all keys.
    Whole,
    /// A shard of a Redis Cluster. Every shard has the same functions, so only the first shard's
    /// FUNCTION commands are replayed.
    Shard { is_first: bool },
}

/// How the import handles a source command.
#[derive(Debug)]
pub(crate) enum CommandAction {
    Nothing,
    Select(u64),
    Multi,
    Exec,
    /// The command is forwarded unchanged.
    Same,
    Instead(OwnedArgs),
    Restore,
    /// These databases of the cluster are emptied.
    Flush(Vec<u64>),
}

/// Returns the handling of a command that modifies no key, or `None` for any other command.
pub(crate) fn apart_from_keys(
    args: Args<'_>,
    origin: SourceKind,
    selection: &KeyFilter,
) -> Outcome<Option<CommandAction>> {
    let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
    let is_shard = origin != SourceKind::Whole;
    Ok(Some(if let Some(db) = selected(args) {
        CommandAction::Select(db)
    } else if is_any(&["MULTI"]) {
        CommandAction::Multi
    } else if is_any(&["EXEC"]) {
        CommandAction::Exec
    } else if is_any(&["PING", "REPLCONF", "PUBLISH", "SPUBLISH", "PFCOUNT", "PFDEBUG"]) {
        // PFCOUNT and PFDEBUG change only the encoding of a HyperLogLog.
        CommandAction::Nothing
    } else if is_any(&["XCFGSET", "XIDMPRECORD"]) {
        selection.has_producers.store(true, SeqCst);
        CommandAction::Nothing
    } else if is_shard
        && is_any(&["RESTORE-ASKING", "CLUSTER", "TRIMSLOTS", "SFLUSH", "FLUSHALL", "FLUSHDB"])
    {
        return Err(StepError::Spoiled(format!(
            "the source sent {}: slots were migrated or flushed, which can't be followed",
            QuotedName(args.at(0))
        )));
    } else if origin == (SourceKind::Shard { is_first: false }) && is_any(&["FUNCTION"]) {
        CommandAction::Nothing
    } else {
        return Ok(None);
    }))
}

/// Decides how to handle a command that ran in the source's `db`.
pub(crate) fn meaning(
    command: &Command<'_>,
    db: u64,
    origin: SourceKind,
    selection: &KeyFilter,
) -> Outcome<CommandAction> {
    if let Some(meaning) = apart_from_keys(command.args, origin, selection)? {
        return Ok(meaning);
    }
    let unfit = |why: &str| Err(StepError::Unfit(format!("{}: {why}", describe(db, command.args))));
    let too_large = "the command or one of its values exceeds Quorate's size limit";
    let to = selection.mapping.database(db);
    if command.hides_keys() && to.is_some() && !selection.mapping.matches.is_empty() {
        return unfit(too_large);
    }
    let translated = match translation::of(db, command.args, selection)? {
        CommandAction::Same => None,
        CommandAction::Instead(other) => Some(other),
        other => return Ok(other),
    };
    let args = translated.as_ref().map_or(command.args, OwnedArgs::as_args);
    let is_any = |names: &[&str]| names.iter().any(|name| is(args.at(0), name));
    let name = if is_restore(args.at(0)) { b"RESTORE" } else { args.at(0) };
    let Some(spec) = command::lookup(name) else { return unfit("Quorate has no such command") };
    let is_for_node = matches!(
        spec.family,
        Family::Transaction | Family::PubSub | Family::Connection | Family::Server
    );
    if command.is_too_large {
        return unfit(too_large);
    } else if is_for_node || is_any(&["IMPORT"]) {
        return unfit("only Redis write commands can be imported");
    } else if let Some(why) = refusals::of(spec, args) {
        return unfit(&why);
    } else if to.is_some_and(is_beyond) && !is_any(&["FLUSHALL", "FUNCTION", "SWAPDB"]) {
        return unfit(&format!("Quorate supports only {DATABASES} databases"));
    } else if is_restore(name) {
        return Ok(CommandAction::Restore);
    }
    Ok(match rewrite::of(args, selection) {
        CommandAction::Same => translated.map_or(CommandAction::Same, CommandAction::Instead),
        other => other,
    })
}

/// Decodes the payload of a RESTORE command, and passes the key to `sink`.
pub(crate) fn restore(
    db: u64,
    args: Args<'_>,
    selection: &KeyFilter,
    sink: &mut dyn Sink,
) -> Outcome<()> {
    let is_absolute = args.iter_from(4).any(|word| is(word, "ABSTTL"));
    let from_ms = if is_absolute { 0 } else { super::job::now_ms() };
    let ttl = number(args.at(2)).filter(|ttl| *ttl > 0);
    let deadline_ms = ttl.map(|ttl| ttl.saturating_add(from_ms));
    sink::dump((db, args.at(1)), deadline_ms, args.at(3), selection, sink).map(drop)
}

/// Empties these databases of the cluster.
pub(crate) fn flush(databases: &[u64], blocks: &mut BlockBuilder) -> Outcome<()> {
    databases.iter().try_for_each(|db| blocks.command(*db, OwnedArgs::new(["FLUSHDB"]).as_args()))
}

/// Adds `command` to `blocks`, together with the source position that follows the command. `db` is
/// the selected database. If this returns [`StepError::Unfit`], nothing was added.
pub(crate) fn replay(
    command: &Command<'_>,
    db: &mut u64,
    (origin, selection): (SourceKind, &KeyFilter),
    blocks: &mut BlockBuilder,
) -> Outcome<()> {
    let args = command.args;
    // A command that needs no database may arrive while an excluded database is selected.
    let known_db = selection.mapping.database(*db).filter(|db| !is_beyond(*db)).unwrap_or(0);
    match meaning(command, *db, origin, selection)? {
        CommandAction::Nothing => {}
        CommandAction::Select(selected) => *db = selected,
        CommandAction::Multi => blocks.begin_transaction()?,
        CommandAction::Exec => blocks.is_in_transaction = false,
        CommandAction::Same => blocks.command(known_db, args)?,
        CommandAction::Instead(other) => blocks.command(known_db, other.as_args())?,
        CommandAction::Flush(databases) => flush(&databases, blocks)?,
        CommandAction::Restore => {
            restore(*db, args, selection, blocks).map_err(|halt| match halt {
                StepError::Failed(why) => StepError::Spoiled(why),
                other => other,
            })?;
        }
    }
    blocks.reach(Position::Commands { offset: command.end, db: *db });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::redis::connection::encoded;

    fn meant(line: &str, origin: SourceKind) -> String {
        let bytes = encoded(&line.split(' ').collect::<Vec<_>>());
        let mut commands = CommandReader::new(bytes.as_slice(), 0);
        let selection = KeyFilter { skipped: vec!["tmp:*".to_owned()], ..KeyFilter::default() };
        match meaning(&commands.next().unwrap().unwrap(), 2, origin, &selection) {
            Ok(CommandAction::Instead(other)) => {
                let words: Vec<_> = other.as_args().iter_from(0).collect();
                String::from_utf8(words.join(&b' ')).unwrap()
            }
            Ok(other) => format!("{other:?}"),
            Err(halt) => halt.to_string(),
        }
    }

    #[test]
    fn source_commands_are_forwarded_rewritten_skipped_or_rejected_for_replay() {
        for (line, expected) in [
            ("incr n", "Same"),
            ("PUBLISH __sentinel__:hello x", "Nothing"),
            ("XADD s MAXLEN = 5 LIMIT 100 1-1 f v", "XADD s MAXLEN = 5 1-1 f v"),
            ("XTRIM s MINID = 7-0 LIMIT 3 ACKED", "XTRIM s MINID = 7-0 ACKED"),
            ("XADD s MAXLEN 5 1-1 LIMIT 100", "Same"),
            ("XADD s IDMP p 7 KEEPREF 1-1 f v", "XADD s KEEPREF 1-1 f v"),
            ("XADD s IDMPAUTO p * f v", "Nothing"),
            ("JSON.SET tmp:1 $ 1", "Nothing"),
            ("XGROUP CREATE tmp:1 g 0", "Nothing"),
            ("DEL tmp:1 k", "DEL k"),
            ("SWAPDB 0 1", "Same"),
            ("SWAPDB 16 17", "Nothing"),
            ("SWAPDB 0 16", r#""SWAPDB": the command uses database 16"#),
            ("SORT k STORE tmp:1", "Nothing"),
            ("ZUNIONSTORE tmp:1 1 k", "Nothing"),
            ("ZUNIONSTORE k 1 tmp:1", r#""ZUNIONSTORE" of key "k" of database 2: --db, --match"#),
            ("HPEXPIREAT h 9 XX GT FIELDS 1 LT", "HPEXPIREAT h 9 GT FIELDS 1 LT"),
            ("HPEXPIREAT h 9 NX FIELDS 1 f NX", "HPEXPIREAT h 9 NX FIELDS 1 f"),
            ("BITFIELD k SET u8 #33554431 1", "Same"),
            (
                "BITFIELD k SET u8 #33554432 1",
                r#""BITFIELD" of key "k" of database 2: the command creates"#,
            ),
            ("GEOSEARCHSTORE a b FROMMEMBER bypolygon BYRADIUS 1 m", "Same"),
            ("RESTORE-ASKING k 0 x", "Restore"),
            ("SET k v IFEQ 1 XX GET PXAT 8 PXAT 9", "SET k v PXAT 9"),
            ("SET k v NX PXAT 9", "Same"),
            ("MSETEX 1 EX EX EX 7 XX PXAT 9", "MSETEX 1 EX EX XX PXAT 9"),
            ("HSETEX h KEEPTTL KEEPTTL FIELDS 1 f v", "HSETEX h KEEPTTL FIELDS 1 f v"),
            ("QUIT", r#""QUIT": only Redis write commands"#),
            ("IMPORT END", r#""IMPORT": only Redis write commands"#),
            ("json.set k $ 1", "Same"),
            ("JSON.SET k $ [0.3] FPHA FP16 NX", "JSON.SET k $ [0.3] NX"),
            ("JSON.SET k $['=~'] 1", "Same"),
            ("JSON.STRAPPEND k \"=~\"", "Same"),
            ("JSON.DEL k $[?(@=~'a')]", r#""JSON.DEL" of key "k" of database 2: regular expr"#),
            ("JSON.MSET tmp:1 $ 1 k $ 2", "JSON.MSET k $ 2"),
            ("bf.add k 1", r#""BF.ADD" of key "k" of database 2: Quorate has no such"#),
            ("RENAME tmp:1 k", r#""RENAME" of key "tmp:1" of database 2: --db, --match or"#),
        ] {
            let meant = meant(line, SourceKind::Whole);
            assert!(meant.starts_with(expected), "{line}: {meant}");
        }
    }

    #[test]
    fn flushall_and_slot_migration_commands_from_a_source_shard_are_rejected() {
        for line in ["FLUSHALL", "RESTORE-ASKING k 0 x", "CLUSTER SYNCSLOTS CONF", "TRIMSLOTS"] {
            assert!(
                meant(line, SourceKind::Shard { is_first: true }).contains("can't be followed")
            );
        }
    }

    #[test]
    fn a_truncated_command_is_distinguished_from_a_damaged_command() {
        let whole = b"#TS:1\r\n*2\r\n$3\r\nDEL\r\n$2\r\n\r\n\r\n";
        for end in 8..whole.len() {
            let mut commands = CommandReader::new(&whole[..end], 100);
            assert!(matches!(commands.next(), Err(ReadError::Cut)), "{end}");
            assert_eq!(commands.offset, 107);
        }
        assert_eq!(
            CommandReader::new(&whole[..], 0).next().unwrap().unwrap().end,
            whole.len() as u64
        );
        for damaged in ["*1\n$1\nx\n", "*1\r\n$1\r\nxy\r\n", "*0\r\n", "*1\r\n$-1\r\n", "\0\0"] {
            let mut commands = CommandReader::new(damaged.as_bytes(), 0);
            assert!(matches!(commands.next(), Err(ReadError::Damaged(_))), "{damaged:?}");
        }
    }
}
