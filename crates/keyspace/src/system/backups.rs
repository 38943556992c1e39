//! Maintains the system record for scheduled backups. Members use the record to agree on which
//! member creates the next backup, and to track the previous backup.
//!
//! The record contains a [`quorate_api::backup::History`], which this module treats as opaque
//! bytes.

use bytes::Bytes;
use quorate_api::backup::HISTORY_BYTES_MAX;
use quorate_api::{Args, Reply};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::stop::CommandResult;
use crate::layout::system_space;

/// The version and the content of the stored record.
pub(crate) fn parts(stored: &[u8]) -> (u64, &[u8]) {
    stored.split_first_chunk().map_or((0, &[]), |(head, rest)| (u64::from_be_bytes(*head), rest))
}

/// BACKUP.RECORD version not-before content: replaces the record if it has that version and the
/// entry's timestamp is at least `not-before`. Returns whether it did, and that timestamp.
pub(crate) fn record(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let number = |at| number::parse_u64(args.at(at)).ok_or_else(Reply::not_an_integer);
    let (version, not_before_ms, content) = (number(1)?, number(2)?, args.at(3));
    if content.len() > HISTORY_BYTES_MAX {
        return Ok(Reply::err(format!("the record has at most {HISTORY_BYTES_MAX} bytes")));
    }
    let timestamp_ms = on.now_ms;
    let replaces = parts(&on.store.system.backups).0 == version && timestamp_ms >= not_before_ms;
    if replaces {
        let stored = Bytes::from([&version.wrapping_add(1).to_be_bytes(), content].concat());
        on.store.put(system_space::backups_key().as_slice(), stored.clone())?;
        on.store.system.backups = stored;
    }
    Ok(Reply::Array(vec![Reply::Int(replaces.into()), Reply::Int(timestamp_ms.cast_signed())]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestKeyspace, audit};

    fn replaces(play: &mut TestKeyspace, args: &str) -> bool {
        let Reply::Array(reply) = play.run(&format!("BACKUP.RECORD {args}")) else { panic!() };
        assert_eq!(reply[1], Reply::Int(play.keyspace.timestamp_ms().cast_signed()));
        reply[0] == Reply::Int(1)
    }

    #[test]
    fn only_the_first_of_two_updates_from_the_same_backup_record_version_succeeds() {
        let mut play = TestKeyspace::in_format(3);
        assert!(replaces(&mut play, "0 0 first"));
        assert!(!replaces(&mut play, "0 0 second"));
        assert_eq!(play.keyspace.backups(), (1, &b"first"[..]));
    }

    #[test]
    fn a_scheduled_backup_cannot_be_claimed_before_the_log_time_reaches_its_start() {
        let mut play = TestKeyspace::in_format(3);
        let args = format!("0 {} mine", play.now_ms + 5000);
        assert!(!replaces(&mut play, &args));
        play.say("wait 5000");
        assert!(replaces(&mut play, &args));
    }

    #[test]
    fn the_backup_record_is_not_in_dbsize_and_survives_flushall_and_a_snapshot() {
        let mut play = TestKeyspace::in_format(3);
        assert!(replaces(&mut play, "0 0 first"));
        assert_eq!(play.run("DBSIZE"), Reply::Int(0));
        play.say("FLUSHALL");
        let mut restore = crate::snapshot::SnapshotRestorer::new(crate::testing::engine());
        restore.feed(&play.snapshot()).unwrap();
        play.keyspace = restore.finish().unwrap();
        assert_eq!(play.keyspace.backups(), (1, &b"first"[..]));
        audit(&play.keyspace);
    }
}
