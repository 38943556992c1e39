//! Collects rows from all members, and groups, sorts and prints the rows for `quorate slowlog` and
//! `quorate clients`.
//!
//! Scripts depend on the JSON output. It contains `rows`, the number of omitted rows (`more`), and
//! the members that did not respond (`unanswered`).
//!
//! | Command | Fields of each row |
//! | --- | --- |
//! | `slowlog` | `node`, `id`, `at_ms`, `command`, `args`, `client`, `addr`, `name`, `executing_us`, `waiting_us`, `total_us` |
//! | `slowlog --by WHAT` | The grouping field, `count`, and the sums of `executing_us`, `waiting_us` and `total_us` |
//! | `clients` | `node`, `id`, `client`, `addr`, `name`, `user`, `library`, `library_version`, `age_s`, `idle_s`, `memory_bytes`, `flags`, `command` |
//! | `clients --by WHAT` | The grouping field, `count`, and the sum of `memory_bytes` |
//! | `clients --by user` | Also `write_cost`, `write_wait_ms` and `buffer_bytes`, which are null if only older members list the user |

pub(crate) mod clients;
pub(crate) mod slowlog;

use std::collections::BTreeMap;
use std::io::Write;

use quorate_client::members::{MemberConnections, QueryResult};
use quorate_client::redis::unexpected;
use quorate_client::shown;
use quorate_resp::Value;
use serde_json::json;

use crate::failure::Failure;
use crate::output::{self, Output, table};
use crate::settings::layers::Layers;
use crate::settings::{self, tls, tool};

/// The default number of table rows.
const ROWS: usize = 20;

/// A list entry or a total, with the fields of the JSON output.
type Row = serde_json::Value;

/// A table column: its heading, the row field to show, and the function that formats the field.
type Column<'a> = (&'a str, &'a str, fn(&Row) -> String);

/// Returns all members, or only the member selected by `--node`.
async fn members(layers: &Layers) -> Result<MemberConnections, Failure> {
    let (env, addrs, login) = (tls::env(layers)?, tool::addrs(layers)?, tool::login(layers)?);
    let found = MemberConnections::find(&env, &addrs, login.as_ref()).await;
    let mut members = found.map_err(Failure::unanswered)?;
    if let Some(given) = layers.get("node") {
        members.keep_only(given.text).map_err(Failure::Other)?;
    }
    Ok(members)
}

/// The output options for a list.
struct ListOptions {
    output: Output,
    /// The field by which rows are grouped and summed.
    by: Option<&'static str>,
    limit: usize,
}

impl ListOptions {
    fn of(layers: &Layers, groups: &[&'static str]) -> Result<Self, Failure> {
        let output = output::chosen(layers)?;
        let groups = Vec::from_iter(groups.iter().map(|it| (*it, *it)));
        let by = layers.parse("by", |text| settings::choice(text, &groups))?;
        let limit =
            layers.parse("limit", |text| text.parse().map_err(|_| "it must be a number".into()))?;
        let limit = limit.or((output == Output::Table).then_some(ROWS)).filter(|it| *it > 0);
        Ok(Self { output, by, limit: limit.unwrap_or(usize::MAX) })
    }
}

/// The rows of all members.
struct MergedRows {
    rows: Vec<Row>,
    /// The members that returned no usable reply, each with the reason.
    unanswered: Vec<(String, String)>,
}

impl MergedRows {
    /// Collects the members' rows. `read` converts a member's name and replies to rows, or returns
    /// the reply that it can't parse.
    fn of(
        all: Vec<QueryResult>,
        read: impl for<'a> Fn(&str, &'a [Value]) -> Result<Vec<Row>, &'a Value>,
    ) -> Result<Self, Failure> {
        let (count, mut list) = (all.len(), Self { rows: Vec::new(), unanswered: Vec::new() });
        for QueryResult { id, answer, .. } in all {
            let rows = answer.and_then(|answer| {
                read(&id, &answer.replies).map_err(|reply| unexpected(reply).to_string())
            });
            match rows {
                Ok(rows) => list.rows.extend(rows),
                Err(why) => list.unanswered.push((id, why)),
            }
        }
        if list.unanswered.len() < count {
            return Ok(list);
        }
        let reasons =
            Vec::from_iter(list.unanswered.iter().map(|(id, why)| format!("{id}: {why}")));
        Err(Failure::other(reasons.join("; ")))
    }

    /// Groups the rows by `by`, and replaces each group with one row that contains `count` and the
    /// `sums`. A sum is null if no row has that field. If `sums` includes `count`, that sum
    /// replaces the number of rows.
    fn add_up(&mut self, by: &str, sums: &[&str]) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for row in &self.rows {
            groups.entry(row[by].as_str()).or_default().push(row);
        }
        let total = |(name, rows): (Option<&str>, Vec<&Row>)| {
            let sum = |field: &&str| {
                let figures = rows.iter().filter_map(|row| row[*field].as_u64());
                ((*field).to_owned(), json!(figures.reduce(u64::saturating_add)))
            };
            let own = [(by.to_owned(), json!(name)), ("count".to_owned(), json!(rows.len()))];
            Row::Object(own.into_iter().chain(sums.iter().map(sum)).collect())
        };
        self.rows = groups.into_iter().map(total).collect();
    }

    /// Sorts the rows in descending order of `first`, then `second`. If a row has no `first`, its
    /// `second` is used instead.
    fn sort(&mut self, [first, second]: [&str; 2]) {
        self.rows.sort_by_cached_key(|row| {
            let second = row[second].as_u64();
            std::cmp::Reverse((row[first].as_u64().or(second), second))
        });
    }

    fn show(
        mut self,
        wanted: &ListOptions,
        columns: &[Column<'_>],
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let more = self.rows.len().saturating_sub(wanted.limit);
        self.rows.truncate(wanted.limit);
        if wanted.output == Output::Json {
            let unanswered = self.unanswered.iter().map(|(id, why)| json!({"id": id, "why": why}));
            let unanswered = Vec::from_iter(unanswered);
            let all = json!({ "rows": self.rows, "more": more, "unanswered": unanswered });
            return Ok(writeln!(out, "{all:#}")?);
        }
        let cells = |row: &Row| columns.iter().map(|(_, field, show)| show(&row[*field])).collect();
        let headings = Vec::from_iter(columns.iter().map(|(heading, ..)| *heading));
        let mut lines = table::lines(&headings, &Vec::from_iter(self.rows.iter().map(cells)));
        lines.extend((more > 0).then(|| format!("and {more} more; --limit 0 shows all")));
        lines
            .extend(self.unanswered.iter().map(|(id, why)| format!("{id} does not answer: {why}")));
        lines.iter().try_for_each(|line| Ok(writeln!(out, "{line}")?))
    }
}

/// Identifies a client by its name, or else by its host, because each connection has another port.
fn client<'a>(name: &'a str, addr: &'a str) -> &'a str {
    if name.is_empty() { addr.rsplit_once(':').map_or(addr, |(host, _)| host) } else { name }
}

/// Formats a number, or escapes a client-supplied string, for a table cell.
fn plain(field: &Row) -> String {
    match field {
        Row::String(text) if !text.is_empty() => shown::plain(text.as_bytes()),
        Row::Number(number) => number.to_string(),
        _ => "-".to_owned(),
    }
}
