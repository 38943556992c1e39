//! Implements `quorate slowlog`, which merges the slow logs of all members into one list.

use std::io::Write;
use std::time::Duration;

use quorate_api::duration;
use quorate_client::redis::connection::{items, text};
use quorate_client::shown;
use quorate_env::calendar;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use quorate_resp::Value;
use serde_json::json;

use super::{Column, ListOptions, MergedRows, Row, client, members, plain};
use crate::failure::Failure;
use crate::flags::SLOWLOG;
use crate::settings::layers::Layer;
use crate::settings::{self, tool};

const TIMES: [Column<'_>; 3] = [
    ("EXECUTING", "executing_us", time),
    ("WAITING", "waiting_us", time),
    ("TOTAL", "total_us", time),
];
const ORDERS: [(&str, &str); 4] = [
    ("executing", "executing_us"),
    ("waiting", "waiting_us"),
    ("total", "total_us"),
    ("time", "at_ms"),
];
/// The maximum number of characters of a command that a table shows.
const COMMAND_CHARS_MAX: usize = 80;

/// Runs the command.
///
/// # Errors
/// The flags are invalid, or no member responds.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(SLOWLOG, flags, Protocol::Resp)?;
    let wanted = ListOptions::of(&layers, &["command", "client", "node"])?;
    let order = layers.parse("sort", |text| settings::choice(text, &ORDERS))?;
    let commands: [&[&str]; 1] = [&["SLOWLOG", "GET", "-1", "WITHEXECUTION"]];
    let asking = async { Ok::<_, Failure>(members(&layers).await?.ask(&commands).await) };
    let mut list = MergedRows::of(Executor::new()?.run(asking)?, rows)?;
    let heading = wanted.by.unwrap_or_default().to_uppercase();
    let columns: Vec<Column<'_>> = if let Some(by) = wanted.by {
        list.add_up(by, &TIMES.map(|(_, field, _)| field));
        let first: [Column<'_>; 2] = [(&heading, by, plain), ("COUNT", "count", plain)];
        [&first[..], &TIMES].concat()
    } else {
        let first: [Column<'_>; 2] = [("TIME-UTC", "at_ms", moment), ("NODE", "node", plain)];
        let last: [Column<'_>; 2] = [("CLIENT", "client", plain), ("COMMAND", "args", command)];
        [&first[..], &TIMES, &last].concat()
    };
    list.sort([order.unwrap_or("executing_us"), "total_us"]);
    list.show(&wanted, &columns, out)
}

fn rows<'a>(node: &str, replies: &'a [Value]) -> Result<Vec<Row>, &'a Value> {
    match replies.last().unwrap_or(&Value::Nil) {
        Value::Array(entries) => entries.iter().map(|it| row(node, it).ok_or(it)).collect(),
        other => Err(other),
    }
}

fn row(node: &str, entry: &Value) -> Option<Row> {
    let [Value::Int(id), Value::Int(at_s), Value::Int(total_us), words, addr, name, more @ ..] =
        items(entry)
    else {
        return None;
    };
    let [Value::Int(executing_us), ..] = more else { return None };
    let args: Vec<_> = items(words).iter().filter_map(text).collect();
    let (addr, name) = (text(addr)?, text(name)?);
    Some(json!({
        "node": node, "id": id, "at_ms": at_s.saturating_mul(1000),
        "executing_us": executing_us,
        "waiting_us": total_us.saturating_sub(*executing_us),
        "total_us": total_us,
        "command": args.first()?.to_uppercase(), "args": args,
        "client": client(&name, &addr), "addr": addr, "name": name,
    }))
}

fn time(us: &Row) -> String {
    match us.as_u64() {
        None => "-".to_owned(),
        Some(0..1000) => "<1ms".to_owned(),
        Some(us) => duration::show(Duration::from_micros(us)),
    }
}

fn moment(at_ms: &Row) -> String {
    let (date, time) = calendar::utc(at_ms.as_u64().unwrap_or_default());
    format!("{date} {time}")
}

fn command(args: &Row) -> String {
    let words = args.as_array().into_iter().flatten().filter_map(Row::as_str);
    let line = Vec::from_iter(words.map(|word| shown::plain(word.as_bytes()))).join(" ");
    match line.char_indices().nth(COMMAND_CHARS_MAX) {
        Some((end, _)) => format!("{}...", line.get(..end).unwrap_or_default()),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowlog_output_escapes_terminal_control_sequences_in_arguments() {
        let bulk = |text: &'static str| Value::Bulk(text.into());
        let words = Value::Array(vec![bulk("get"), bulk("\x1b[2J")]);
        let times = [7, 1, 12_000].map(Value::Int);
        let entry = Value::Array(
            [&times[..], &[words, bulk("[::1]:5"), bulk(""), Value::Int(2000)]].concat(),
        );
        let replies = [Value::Array(vec![entry])];
        let row = rows("n1", &replies).unwrap().remove(0);
        assert_eq!(TIMES.map(|(_, field, show)| show(&row[field])), ["2ms", "10ms", "12ms"]);
        assert_eq!((&row["command"], &row["client"]), (&json!("GET"), &json!("[::1]")));
        assert_eq!(command(&row["args"]), r#"get "\x1b[2J""#);
    }
}
