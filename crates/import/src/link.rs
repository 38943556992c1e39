//! Connects to a source server as a replica with PSYNC, and writes the snapshot and the command
//! stream to the spool, a queue on disk.
//!
//! The connection never announces a listening port, so Sentinel cannot discover and promote it.

use std::fs::{self, File};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::say;
use quorate_client::redis::connection::{Connection, Endpoint, SILENCE_MAX, encoded};
use quorate_client::redis::transfer::{Transfer, skip_newlines};
use quorate_resp::Value;

use super::board::{ImportState, OutageRetry, SourceShard, locked};
use super::spool::{Spool, unwritable};

const ACK_EVERY: Duration = Duration::from_secs(1);
/// How often the link acknowledges progress to the source, and frees applied spool segments.
const ACK_POLL: Duration = Duration::from_millis(50);

pub(crate) struct ReplicationLink {
    /// The shard's servers, starting with the one in use. After a failover, any of them may be able
    /// to continue the stream.
    pub(crate) servers: Vec<Endpoint>,
    pub(crate) psync: String,
    pub(crate) shard: Arc<SourceShard>,
    pub(crate) spool: Arc<Spool>,
}

impl ReplicationLink {
    /// Sends PSYNC for the stream at `from`, or for a snapshot. Returns the words of the reply.
    fn ask(&self, from: [&str; 2], follows: bool) -> Outcome<(Connection, Vec<String>)> {
        let server = self.servers.first().ok_or(StepError::Elsewhere)?;
        let mut connection = server.connect()?;
        // PSYNC works even if the server rejects these commands. Without a version, Valkey aborts
        // the transfer at the first Valkey-specific type.
        connection.call(&["REPLCONF", "version", "9.0.0"])?;
        connection.call(&["REPLCONF", "capa", "eof", "capa", "psync2"])?;
        if !follows {
            connection.call(&["REPLCONF", "rdb-only", "1"])?;
        }
        connection.send(&encoded(&[&self.psync, from[0], from[1]]))?;
        skip_newlines(&mut connection)?;
        match connection.answer()? {
            Value::Simple(answer) => Ok((connection, answer.split(' ').map(Into::into).collect())),
            other => {
                let why = if let Value::Error(why) = other { why } else { format!("{other:?}") };
                Err(StepError::Failed(format!(
                    "{} rejected PSYNC ({}); pass --scan to copy the keys with SCAN and DUMP \
                     instead",
                    server.addr,
                    why.trim_end()
                )))
            }
        }
    }

    /// Fetches a snapshot into the spool. Returns the snapshot's replication offset, and the
    /// connection on which the subsequent commands arrive.
    pub(crate) fn fetch(
        &self,
        import_state: &ImportState,
        follows: bool,
    ) -> Outcome<(u64, Connection)> {
        // Allow few attempts, because each one makes the server fork.
        const ATTEMPTS: usize = 3;
        let mut attempt = 0;
        loop {
            let (mut connection, answer) = OutageRetry::run(|| self.ask(["?", "-1"], follows))?;
            let (id, offset) = match answer.as_slice() {
                [word, id, offset] if word == "FULLRESYNC" => (id, offset.parse().ok()),
                _ => (&connection.addr, None),
            };
            let strange = || StepError::Failed(format!("unexpected reply to PSYNC: {answer:?}"));
            let offset = offset.ok_or_else(strange)?;
            locked(&self.shard.id).clone_from(id);
            attempt += 1;
            match self.receive_snapshot(&mut connection, import_state, offset) {
                Err(StepError::Broken(why)) if attempt < ATTEMPTS => {
                    say(&format!("{why}; requesting a new snapshot"));
                }
                outcome => return outcome.map(|()| (offset, connection)),
            }
        }
    }

    fn receive_snapshot(
        &self,
        from: &mut Connection,
        import_state: &ImportState,
        offset: u64,
    ) -> Outcome<()> {
        let mut transfer = Transfer::begin(from)?;
        let path = self.spool.unfinished_snapshot();
        let unwritable = |error| unwritable(&path, &error);
        let mut file = File::create(&path).map_err(unwritable)?;
        while let Some(part) = transfer.next_bytes()? {
            file.write_all(part).map_err(unwritable)?;
            import_state.done.fetch_add(part.len() as u64, SeqCst);
        }
        fs::rename(&path, self.spool.snapshot(offset)).map_err(unwritable)
    }

    /// Reconnects, and requests the commands after the last received offset.
    pub(crate) fn resume(&mut self) -> Outcome<Connection> {
        let mut untried = self.servers.len();
        OutageRetry::run(|| {
            let (id, next) = (locked(&self.shard.id).clone(), self.shard.received.load(SeqCst) + 1);
            let asked = self.ask([&id, &next.to_string()], true);
            let (connection, answer) = asked.inspect_err(|_| self.servers.rotate_left(1))?;
            if answer.first().is_none_or(|word| word != "CONTINUE") {
                self.servers.rotate_left(1);
                untried -= 1;
                let why = format!(
                    "{} can't resend the writes that the import missed: it is a different server, \
                     it has restarted, or its repl-backlog-size is too small for this \
                     interruption. Specify a replica that still has those writes, or pass \
                     --restart",
                    connection.addr
                );
                // The copied data stays usable, since another server may have the missed writes.
                return Err(if untried > 0 {
                    StepError::Broken(why)
                } else {
                    StepError::Failed(why)
                });
            }
            // After a failover the same stream has a new ID.
            answer.get(1).into_iter().for_each(|id| locked(&self.shard.id).clone_from(id));
            Ok(connection)
        })
    }

    /// Spools the commands until the spool is closed.
    pub(crate) fn follow(mut self, mut connection: Connection) -> Outcome<()> {
        loop {
            match self.receive_commands(&mut connection) {
                Err(StepError::Broken(why)) if !self.spool.is_closed() => {
                    say(&format!("{why}; reconnecting"));
                }
                Err(StepError::Broken(_)) => return Ok(()),
                outcome => return outcome,
            }
            // A server that closes each new link at once must not be flooded.
            std::thread::sleep(ACK_POLL);
            connection = self.resume()?;
        }
    }

    fn receive_commands(&self, from: &mut Connection) -> Outcome<()> {
        let (mut heard_at, mut acknowledged) = (Instant::now(), None::<(u64, Instant)>);
        loop {
            let count = from.unread().len();
            if !self.spool.append(from.unread())? {
                return Ok(());
            }
            from.consume(count);
            if count > 0 {
                self.shard.receive(count as u64);
                heard_at = Instant::now();
            } else if heard_at.elapsed() > SILENCE_MAX {
                return Err(from.silent());
            }
            // Acknowledge one byte less than the cluster has applied, because FAILOVER would
            // promote a replica that has fully caught up. The first ACK also starts the stream.
            let applied = self.shard.applied.load(SeqCst);
            if acknowledged.is_none_or(|(last, at)| last != applied || at.elapsed() >= ACK_EVERY) {
                let offset = applied.saturating_sub(1).to_string();
                from.send(&encoded(&["REPLCONF", "ACK", &offset]))?;
                acknowledged = Some((applied, Instant::now()));
                self.spool.release(applied)?;
            }
            from.fill(ACK_POLL)?;
        }
    }
}
