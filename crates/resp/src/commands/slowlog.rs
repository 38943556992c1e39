//! Implements SLOWLOG and HOTKEYS, which report slow commands and the most frequently accessed
//! keys.
//!
//! `SLOWLOG GET count WITHEXECUTION` adds a seventh field to each entry: the execution time in
//! microseconds. Data commands are timed only on worker threads, so a command that runs on the
//! event loop, or for less than a millisecond, reports 0. Storing a large result in several log
//! entries counts as waiting time.

use quorate_api::{Args, Reply};

use crate::commands::{help, named, number};
use crate::decode::integer;
use crate::diagnostics::REDACTED;
use crate::diagnostics::sight::{DiagnosticKind, ViewPermissions};
use crate::diagnostics::slow_log::SlowLogEntry;
use crate::error;
use crate::session::Session;
use crate::words::is;

/// The number of entries that SLOWLOG GET and HOTKEYS TOP return by default.
const DEFAULT_COUNT: usize = 10;

/// Parses the optional count after a subcommand, where -1 means all entries. At most `options`
/// further arguments may follow the count.
fn count(container: &str, args: Args<'_>, options: usize) -> Result<usize, Reply> {
    match args.get(2).map(integer) {
        _ if args.len() > 3 + options => {
            let name = format!("{container}|{}", args.at(1).to_ascii_lowercase().escape_ascii());
            Err(error::wrong_arity(&name))
        }
        None => Ok(DEFAULT_COUNT),
        Some(Some(count @ -1..)) => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
        Some(_) => Err(Reply::err("count should be greater than or equal to -1")),
    }
}

fn slow_entry(view_permissions: ViewPermissions, id: u64, entry: &SlowLogEntry) -> Vec<Reply> {
    let SlowLogEntry { at_s, took, spec, words, addr, name, .. } = entry;
    let mut words: Vec<_> = words.iter().cloned().map(Reply::Bulk).collect();
    if !view_permissions.has_arguments_of(spec) && words.len() > 1 {
        words.splice(1.., [Reply::bulk(REDACTED)]);
    }
    let name = if view_permissions.has(DiagnosticKind::Clients) { name } else { "" };
    let [addr, name] = [view_permissions.addr(addr), name].map(|text| Reply::bulk(text.as_bytes()));
    let words = Reply::Array(words);
    vec![number(id), number(*at_s), number(took.as_micros()), words, addr, name]
}

impl Session {
    /// Executes SLOWLOG. The caller has validated the subcommand and the argument count.
    pub(crate) fn slowlog(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let mut log = self.server.shared.diagnostics.slow_log.lock();
        Ok(if is(args.at(1), "GET") {
            let with_execution = is(args.at(3), "WITHEXECUTION");
            let entries = log.latest(count("slowlog", args, with_execution.into())?);
            let view_permissions = ViewPermissions::of(&self.access);
            let reply = |(id, entry): &(u64, SlowLogEntry)| {
                let mut fields = slow_entry(view_permissions, *id, entry);
                fields.extend(with_execution.then(|| number(entry.executed.as_micros())));
                Reply::Array(fields)
            };
            Reply::Array(entries.into_iter().map(reply).collect())
        } else if is(args.at(1), "LEN") {
            number(log.len())
        } else if is(args.at(1), "RESET") {
            log.clear();
            Reply::Ok
        } else {
            help::help("SLOWLOG")
        })
    }

    /// Executes HOTKEYS. The caller has validated the subcommand and the argument count.
    pub(crate) fn hotkeys(&self, args: Args<'_>) -> Result<Reply, Reply> {
        if !is(args.at(1), "TOP") {
            return Ok(help::help("HOTKEYS"));
        }
        let all = self.server.hot_keys.hottest(self.server.env.clock.now());
        let known = all.into_iter().filter(|(_, key, _)| self.access.may_know(key));
        let row = |(db, key, commands): (u8, Vec<u8>, u64)| {
            let key = Reply::Bulk(key.into());
            named([("db", number(db)), ("key", key), ("commands", number(commands))])
        };
        Ok(Reply::Array(known.take(count("hotkeys", args, 0)?).map(row).collect()))
    }
}
