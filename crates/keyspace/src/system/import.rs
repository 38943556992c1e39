//! Stores the progress of a running import, and whether key expiry is suspended during the import.
//!
//! The importer numbers its transactions as steps. Each transaction specifies the preceding step,
//! and runs only if that step was the last one applied. Transactions can therefore be pipelined and
//! retried without being applied twice or after a missing step.

use bytes::Bytes;
use quorate_api::limits::IMPORT_POSITION_BYTES_MAX;
use quorate_api::{Args, Reply};
use quorate_engine::{EngineError, Reader};

use crate::context::applying::WriteContext;
use crate::context::number;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::layout::codec::Decoder;
use crate::layout::space::damaged;
use crate::layout::system_space;

/// Returns the import's last step and its resume position, or `None` if no import is in progress.
fn load(reader: &dyn Reader) -> Result<Option<(u64, Bytes)>, EngineError> {
    let Some(stored) = reader.get(system_space::import_key().as_slice())? else { return Ok(None) };
    let mut decoder = Decoder::new(&stored);
    let step = decoder.u64().ok_or_else(|| damaged("record of an import"))?;
    Ok(Some((step, Bytes::copy_from_slice(decoder.rest()))))
}

/// Returns the import's last step, or 0 if no import is in progress.
pub(crate) fn last_step(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(load(reader)?.map_or(0, |(step, _)| step))
}

/// IMPORT.STATUS: nil, or the last step, its position, and 1 if expiry is suspended.
pub(crate) fn status(on: &ReadContext<'_>) -> CommandResult {
    let Some((step, position)) = load(on.reader)? else { return Ok(Reply::Nil) };
    let holds = Reply::Int(on.databases.holds_expiry.into());
    Ok(Reply::Array(vec![Reply::Int(step.cast_signed()), Reply::Bulk(position), holds]))
}

/// IMPORT.STEP previous step position [HOLD].
pub(crate) fn step(on: &mut WriteContext<'_>, args: Args<'_>) -> CommandResult {
    let number = |at| number::parse(args.at(at)).and_then(|number| u64::try_from(number).ok());
    let (Some(previous), Some(step @ 1..)) = (number(1), number(2)) else {
        return Err(Reply::not_an_integer().into());
    };
    let holds = args.len() > 4;
    if holds && (args.len() > 5 || !args.at(4).eq_ignore_ascii_case(b"HOLD")) {
        return Err(Reply::syntax().into());
    }
    if args.at(3).len() > IMPORT_POSITION_BYTES_MAX {
        return Ok(Reply::err(format!("a position has at most {IMPORT_POSITION_BYTES_MAX} bytes")));
    }
    let last = last_step(on.store.engine())?;
    if last != previous {
        return Ok(Reply::err(format!("the import's last step is {last}, not {previous}")));
    }
    let databases = on.store.system.databases.get();
    if holds && !databases.holds_expiry {
        // Suspending expiry would revive keys that have expired but are not yet removed.
        if databases.rows().any(|(_, row)| row.keys > 0) {
            return Ok(Reply::err("expiry can be held back only while there are no keys"));
        }
        on.store.system.databases.change().holds_expiry = true;
    }
    let record = [&step.to_be_bytes(), args.at(3)].concat();
    on.store.put(system_space::import_key().as_slice(), record.into())?;
    Ok(Reply::Ok)
}

/// IMPORT.END: deletes the import's record, and resumes key expiry. Replies 1 if an import was in
/// progress.
pub(crate) fn end(on: &mut WriteContext<'_>) -> CommandResult {
    if load(on.store.engine())?.is_none() {
        return Ok(Reply::Int(0));
    }
    on.store.delete(system_space::import_key().as_slice())?;
    on.store.system.databases.change().holds_expiry = false;
    Ok(Reply::Int(1))
}

#[cfg(test)]
mod tests {
    use quorate_api::{OwnedArgs, Watch, command};

    use crate::testing::{START_MS, TestKeyspace, audit};

    use super::*;

    fn holding() -> TestKeyspace {
        let mut play = TestKeyspace::in_format(3);
        assert_eq!(play.run("IMPORT.STEP 0 7 start HOLD"), Reply::Ok);
        play
    }

    fn housekeep(play: &mut TestKeyspace) -> usize {
        play.entry(|keyspace| keyspace.housekeep(100, 100).unwrap().expired)
    }

    #[test]
    fn keys_and_fields_outlive_their_deadlines_until_the_import_ends() {
        let mut play = holding();
        let past = START_MS - 1;
        for line in [
            format!("SET late 1 PXAT {past}"),
            format!("SET renewed 1 PXAT {past}"),
            "HSET h late 1 renewed 1".to_owned(),
            format!("HPEXPIREAT h {past} FIELDS 2 late renewed"),
            "wait 5000".to_owned(),
        ] {
            play.say(&line);
        }
        assert!(!play.keyspace.housekeeping_due(play.now_ms).unwrap());
        assert_eq!(housekeep(&mut play), 0);
        assert_eq!(play.run("INCR late"), Reply::Int(2));
        assert_eq!(play.run("HLEN h"), Reply::Int(2));
        assert_eq!(play.run("PEXPIRETIME late"), Reply::Int(past.cast_signed()));
        play.say("PERSIST renewed");
        play.say("HPERSIST h FIELDS 1 renewed");

        assert_eq!(play.run("IMPORT.END"), Reply::Int(1));
        assert_eq!(play.run("EXISTS late renewed"), Reply::Int(1));
        assert_eq!(play.run("HLEN h"), Reply::Int(1));
        assert_eq!(housekeep(&mut play), 2);
        assert_eq!(play.run("IMPORT.STATUS"), Reply::Nil);
        audit(&play.keyspace);
    }

    #[test]
    fn the_import_status_survives_flushall_and_a_snapshot() {
        let mut play = holding();
        play.say("SET k v");
        play.say("FLUSHALL");
        let mut restore = crate::snapshot::SnapshotRestorer::new(crate::testing::engine());
        restore.feed(&play.snapshot()).unwrap();
        play.keyspace = restore.finish().unwrap();
        let status = Reply::Array(vec![Reply::Int(7), Reply::bulk(b"start"), Reply::Int(1)]);
        assert_eq!(play.run("IMPORT.STATUS"), status);
    }

    #[test]
    fn expiry_cannot_be_suspended_if_keys_already_exist() {
        let mut play = TestKeyspace::in_format(3);
        play.say("SET lock mine PX 1");
        play.say("wait 10");
        assert!(play.say("IMPORT.STEP 0 1 start HOLD").contains("no keys"));
        assert_eq!(play.run("IMPORT.STATUS"), Reply::Nil);
        assert_eq!(play.run("GET lock"), Reply::Nil);
    }

    #[test]
    fn an_import_transaction_runs_once_and_only_after_its_predecessor() {
        let mut play = holding();
        let mut block = |previous: u64| {
            let step = format!("IMPORT.STEP {previous} {} on", previous + 1);
            let lines = [step.as_str(), "INCR n"].map(|line| OwnedArgs::new(line.split(' ')));
            let calls = lines.iter().map(OwnedArgs::as_args);
            let calls = calls.map(|args| (0, command::lookup(args.at(0)).unwrap(), args));
            let watch = Watch::of_import(previous);
            play.entry(|keyspace| keyspace.transact([(&watch).into()], calls).unwrap())
        };
        let applied = |count| Reply::Array(vec![Reply::Ok, Reply::Int(count)]);
        assert_eq!(block(8), Reply::NilArray);
        assert_eq!(block(7), applied(1));
        assert_eq!(block(7), Reply::NilArray);
        assert_eq!(block(8), applied(2));
    }
}
