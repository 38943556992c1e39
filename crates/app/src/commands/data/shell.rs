//! Implements `quorate shell`, which runs Redis commands from a terminal, from standard input, or
//! from its arguments.

use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;

use quorate_api::{CommandId as Id, OwnedArgs, command};
use quorate_client::halt::Outcome;
use quorate_client::progress::say;
use quorate_client::redis::Cluster;
use quorate_client::redis::connection::{Connection, SILENCE_MAX, encoded};
use quorate_client::shown;
use quorate_env::mux::Protocol;
use quorate_resp::Value;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};

use super::prompt::{self, Prompt};
use super::selection::words;
use super::{print, standard_input};
use crate::failure::Failure;
use crate::flags::SHELL;
use crate::settings::layers::Layer;
use crate::settings::tool;

const HISTORY_LINES_MAX: usize = 1000;

/// The outcome of running one input line.
#[derive(PartialEq, Eq)]
enum LineOutcome {
    Well,
    /// The line failed, and the error has been printed.
    Failed,
    Quit,
}

struct Shell {
    nodes: Cluster,
    /// True if HELLO has been sent on the connection.
    is_greeted: bool,
    is_raw: bool,
    transaction: TransactionState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransactionState {
    None,
    Open,
    /// The connection broke during the transaction, so its remaining commands must not run.
    Lost,
}

/// `quorate shell`.
///
/// # Errors
/// No node responds, or a line fails in non-interactive mode.
pub(crate) fn run(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let layers = tool::layers(SHELL, flags, Protocol::Resp)?;
    let mut command = words(&layers, "command")?;
    if layers.is_on("stdin")? {
        if command.is_empty() {
            return Err(Failure::usage("--stdin requires a COMMAND, such as JSON.SET order '$'"));
        }
        command.push(standard_input("--stdin requires a file or a pipe as standard input")?);
    }
    let (nodes, is_raw) = (tool::redis(&layers)?, layers.is_on("raw")?);
    let mut shell = Shell { nodes, is_greeted: false, is_raw, transaction: TransactionState::None };
    shell.connection()?;
    if !command.is_empty() {
        return match shell.run_words(&command, out)? {
            LineOutcome::Failed => Err(Failure::Told),
            LineOutcome::Well | LineOutcome::Quit => shell.end(),
        };
    }
    if io::stdin().is_terminal() {
        return shell.converse(out);
    }
    for (line, number) in io::BufRead::split(io::stdin().lock(), b'\n').zip(1..) {
        let line =
            line.map_err(|error| Failure::other(format!("can't read standard input: {error}")))?;
        match shell.run_line(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line), out)? {
            LineOutcome::Well => {}
            LineOutcome::Quit => break,
            LineOutcome::Failed => return Err(Failure::other(format!("stopped at line {number}"))),
        }
    }
    shell.end()
}

fn has_password(line: &str) -> bool {
    // A line with invalid quoting may still be a mistyped command with a password.
    let words = quorate_resp::words_of(line.as_bytes());
    let words = words.unwrap_or_else(|| line.split_whitespace().map(Vec::from).collect());
    let args = OwnedArgs::new(&words);
    let spec = words.first().and_then(|name| command::lookup(name));
    spec.is_some_and(|spec| quorate_resp::secrets_from(spec.id, args.as_args()) < words.len())
}

/// Waits for the next reply without a timeout, because the command may block.
fn next_reply(connection: &mut Connection) -> Outcome<Value> {
    loop {
        if let Some(value) = connection.arrived()? {
            return Ok(value);
        }
        connection.fill(SILENCE_MAX)?;
    }
}

/// Prints each string and number of `reply` on its own line, without quotes or type labels.
fn print_raw(reply: &Value, out: &mut dyn Write) -> io::Result<()> {
    match reply {
        Value::Array(items) | Value::Set(items) | Value::Push(items) => {
            items.iter().try_for_each(|item| print_raw(item, out))
        }
        Value::Map(pairs) => pairs.iter().try_for_each(|(name, value)| {
            print_raw(name, out)?;
            print_raw(value, out)
        }),
        Value::Bulk(bytes) | Value::Verbatim(_, bytes) if io::stdout().is_terminal() => {
            print(bytes, out)
        }
        Value::Bulk(bytes) | Value::Verbatim(_, bytes) => {
            out.write_all(bytes)?;
            writeln!(out)
        }
        Value::Int(number) => writeln!(out, "{number}"),
        Value::Double(number) => writeln!(out, "{number}"),
        Value::Bool(truth) => writeln!(out, "{truth}"),
        Value::Nil => writeln!(out),
        Value::Simple(_) | Value::BigNumber(_) | Value::Error(_) => {
            writeln!(out, "{}", shown::reply(reply, 0))
        }
    }
}

impl Shell {
    fn end(&self) -> Result<(), Failure> {
        if self.transaction != TransactionState::None {
            return Err(Failure::other(
                "the input ends without EXEC: the transaction was not executed",
            ));
        }
        Ok(())
    }

    fn converse(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        let failed = |error: ReadlineError| Failure::other(format!("terminal error: {error}"));
        let config = Config::builder().completion_type(CompletionType::List);
        let config = config.max_history_size(HISTORY_LINES_MAX).map_err(failed)?.build();
        let mut editor = Editor::<_, FileHistory>::with_config(config).map_err(failed)?;
        editor.set_helper(Some(Prompt));
        let mut history =
            std::env::var_os("HOME").map(|it| PathBuf::from(it).join(".quorate_history"));
        if let Some(path) = history.as_ref().filter(|path| path.exists())
            && let Err(error) = editor.load_history(path)
        {
            say(&format!("{}: {error}", path.display()));
        }
        loop {
            let lines = match editor.readline(&self.prompt()) {
                Ok(lines) => lines,
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => return Ok(()),
                Err(error) => return Err(failed(error)),
            };
            // Pasted lines arrive together. Run as one command, `DEL a` and `GET b` would delete b.
            for line in lines.split(['\n', '\r']) {
                // Save the history immediately, because Ctrl-C exits while a command blocks.
                if !has_password(line)
                    && editor.add_history_entry(line).map_err(failed)?
                    && let Some(Err(error)) =
                        history.as_ref().map(|path| editor.append_history(path))
                {
                    say(&format!("can't save the command history: {error}"));
                    history = None;
                }
                match self.run_line(line.as_bytes(), out) {
                    Ok(LineOutcome::Quit) => return Ok(()),
                    Ok(LineOutcome::Well) => {}
                    Ok(LineOutcome::Failed) => break,
                    Err(Failure::Other(why)) => {
                        say(&why);
                        break;
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
    }

    fn prompt(&mut self) -> String {
        let db = if self.nodes.db > 0 { format!("[{}]", self.nodes.db) } else { String::new() };
        let transaction = if self.transaction == TransactionState::None { "" } else { "(TX)" };
        let connection = self.is_greeted.then(|| self.nodes.connection().ok()).flatten();
        format!("{}{db}{transaction}> ", connection.map_or("not connected", |it| &it.addr))
    }

    fn connection(&mut self) -> Result<&mut Connection, Failure> {
        if !self.is_greeted {
            self.nodes.prefer_one_that_serves();
            // RESP3 distinguishes maps from arrays, and verbatim text from other strings.
            self.nodes.read(&[b"HELLO", b"3"])?;
            self.is_greeted = true;
        }
        Ok(self.nodes.connection()?)
    }

    fn run_line(&mut self, line: &[u8], out: &mut dyn Write) -> Result<LineOutcome, Failure> {
        if line.trim_ascii_start().starts_with(b"#") {
            return Ok(LineOutcome::Well);
        }
        let Some(words) = quorate_resp::words_of(line) else {
            writeln!(out, "(error) a quote is not closed, or is closed within a word")?;
            return Ok(LineOutcome::Failed);
        };
        self.run_words(&words, out)
    }

    fn run_words(
        &mut self,
        words: &[Vec<u8>],
        out: &mut dyn Write,
    ) -> Result<LineOutcome, Failure> {
        let texts = Vec::from_iter(words.iter().map(|word| str::from_utf8(word).unwrap_or("")));
        match texts.split_first().map(|(name, rest)| (name.to_ascii_lowercase(), rest)) {
            None => Ok(LineOutcome::Well),
            Some((name, _)) if name == "quit" || name == "exit" => Ok(LineOutcome::Quit),
            Some((name, rest)) if name == "help" => {
                writeln!(out, "{}", prompt::help(rest))?;
                Ok(LineOutcome::Well)
            }
            Some((name, [what, ..])) if name == "client" && what.eq_ignore_ascii_case("reply") => {
                Err(Failure::other("the shell waits for each reply, so it can't send CLIENT REPLY"))
            }
            Some((name, _)) if self.transaction == TransactionState::Lost => {
                if name == "exec" || name == "discard" {
                    self.transaction = TransactionState::None;
                }
                Err(Failure::other(
                    "the transaction was aborted because its connection was lost; the shell \
                     rejects all commands until you enter EXEC or DISCARD",
                ))
            }
            Some(_) => self.execute(words, out),
        }
    }

    fn execute(&mut self, words: &[Vec<u8>], out: &mut dyn Write) -> Result<LineOutcome, Failure> {
        let id = words.first().and_then(|name| command::lookup(name)).map(|spec| spec.id);
        let listens =
            matches!(id, Some(Id::Subscribe | Id::Psubscribe | Id::Ssubscribe | Id::Monitor));
        if matches!(id, Some(Id::Exec | Id::Discard)) {
            self.transaction = TransactionState::None;
        }
        let mut unsent = Some(encoded(words));
        let reply = loop {
            let connection = self.connection()?;
            let sent = unsent.take().map_or(Ok(()), |bytes| connection.send(&bytes));
            let reply =
                sent.and_then(|()| next_reply(connection)).map_err(|halt| self.broken(&halt))?;
            if self.is_raw {
                print_raw(&reply, out)?;
            } else {
                writeln!(out, "{}", shown::reply(&reply, 0))?;
            }
            out.flush()?;
            let is_push = matches!(reply, Value::Push(_));
            let is_answer = !is_push
                || matches!(id, Some(Id::Unsubscribe | Id::Punsubscribe | Id::Sunsubscribe));
            if matches!(reply, Value::Error(_)) || (is_answer && !listens) {
                break reply;
            }
        };
        let is_ok = reply == Value::Simple("OK".to_owned());
        match (id, words.get(1)) {
            (Some(Id::Multi), _) if is_ok => self.transaction = TransactionState::Open,
            (Some(Id::Reset), _) => {
                // RESET has logged the connection out.
                (self.nodes.db, self.transaction, self.is_greeted) =
                    (0, TransactionState::None, false);
                self.nodes.leave();
            }
            (Some(Id::Select), Some(db)) if is_ok => {
                self.nodes.db = String::from_utf8_lossy(db).parse().unwrap_or(self.nodes.db);
            }
            _ => {}
        }
        let replies = if let Value::Array(all) = &reply { all.as_slice() } else { &[] };
        let has_failed = replies.iter().chain([&reply]).any(|it| matches!(it, Value::Error(_)));
        let is_aborted = id == Some(Id::Exec) && reply == Value::Nil;
        Ok(if has_failed || is_aborted { LineOutcome::Failed } else { LineOutcome::Well })
    }

    fn broken(&mut self, why: &impl std::fmt::Display) -> Failure {
        self.nodes.leave();
        self.is_greeted = false;
        if self.transaction == TransactionState::Open {
            self.transaction = TransactionState::Lost;
        }
        Failure::other(format!(
            "{why}; the command may have taken effect. The MULTI, WATCH and AUTH state of this \
             connection is lost"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_passwords_are_detected_even_if_mistyped() {
        for line in ["auth pw", "AUTH \"pw", " acl setuser me >pw", "hello 3 AUTH me pw"] {
            assert!(has_password(line), "{line}");
        }
        assert!(!["", "get auth", "hello 3", "acl list"].into_iter().any(has_password));
    }
}
