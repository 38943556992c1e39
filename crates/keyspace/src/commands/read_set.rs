//! Determines the read set of a log entry: the keys and records that its commands will access. The
//! node prefetches these records if reading them could block on the disk.

use std::iter;

use quorate_api::command::{Family, Flags, spec};
use quorate_api::delivery::is_return;
use quorate_api::limits::{DATABASES, IDEMPOTENCY_KEY_BYTES_MAX};
use quorate_api::{Args, CommandId as Id, Spec};
use quorate_engine::PrefetchRequest;

use crate::generic::transfer;
use crate::layout::database::Databases;
use crate::layout::{space, system_space};
use crate::store::tombstones;
use crate::system::staging;
use crate::types::sorted_set;
use crate::types::string::set;
use crate::versioned;

/// A key or record that a log entry will read.
#[derive(Clone, Copy, Debug)]
pub enum RecordAccess<'a> {
    /// A key of a command.
    Key {
        /// The logical database of the command.
        db: u8,
        /// The command.
        command: Id,
        /// The command's arguments.
        args: Args<'a>,
        /// The index of the argument with the key.
        at: usize,
    },
    /// The records that an internal command, or a command on versioned (etcd) keys, will read.
    Internal {
        /// The command.
        command: Id,
        /// The command's arguments.
        args: Args<'a>,
    },
    /// A key that is only read.
    Read {
        /// The logical database.
        db: u8,
        /// The key.
        key: &'a [u8],
    },
    /// A key that is watched.
    Watch {
        /// The logical database.
        db: u8,
        /// The key.
        key: &'a [u8],
    },
    /// A request's record in the idempotency table.
    Once {
        /// The client.
        client: &'a [u8],
        /// The client's request number.
        sequence: u64,
    },
}

impl<'a> RecordAccess<'a> {
    /// For a command's key, returns the key, and a number that summarizes how the command uses the
    /// key. Two accesses with equal results need the same records, and either both or neither
    /// [read elements](reads_elements).
    #[inline]
    pub fn identity(&self) -> Option<(&'a [u8], u32)> {
        let Self::Key { db, command, args, at } = *self else { return None };
        let (first, second) = databases_of(db, command, args, at);
        let flags = u8::from(only_replaces(command, args))
            | u8::from(may_remove_keys(command)) << 1
            | u8::from(reads_elements(command)) << 2;
        Some((args.at(at), u32::from_le_bytes([first, second.unwrap_or(first), flags, 0])))
    }
}

/// Returns whether `command` may remove its keys, and therefore accesses their tombstones.
fn may_remove_keys(command: Id) -> bool {
    !spec(command).flags.has(Flags::KEEPS_KEYS) || is_return(command)
}

/// True for commands that replace or remove the records of their keys without reading them. If this
/// is wrongly true, the event loop may have to wait for the disk. If it is wrongly false, a record
/// is read needlessly.
fn only_replaces(command: Id, args: Args<'_>) -> bool {
    match command {
        Id::Setnx | Id::Setex | Id::Psetex | Id::Mset | Id::Msetnx | Id::Del | Id::Unlink => true,
        Id::Msetex => true,
        Id::Set => set::is_blind(args),
        Id::KvPut => args.at(3).is_empty(),
        Id::KvDelete => args.at(2).is_empty(),
        _ => false,
    }
}

/// True if the keys of this write can be read afterwards without disk access, provided that its
/// read set was prefetched. If this is wrongly true, the event loop may have to wait for the disk.
/// If it is wrongly false, a record is read needlessly.
pub fn leaves_keys_known(command: Id, args: Args<'_>) -> bool {
    match command {
        Id::Setex | Id::Psetex | Id::Mset | Id::KvPut => true,
        Id::Set if set::is_unconditional(args) => true,
        // The destination of these commands may be in another database.
        Id::Copy | Id::StagePublish => false,
        _ => !only_replaces(command, args),
    }
}

/// True for a command that may read records which its arguments don't name: elements of its
/// keys, or ranges of versioned keys.
pub fn reads_elements(command: Id) -> bool {
    use Family as F;
    // No wildcard arm, because the elements of a forgotten family would be read from disk on the
    // event loop.
    match spec(command).family {
        F::List => {
            !matches!(command, Id::Lpush | Id::Rpush | Id::Lpushx | Id::Rpushx | Id::ListReturn)
        }
        F::Search => command == Id::FtDropindex,
        F::Geo | F::Hash | F::Set | F::SortedSet | F::Stream | F::Versioned => true,
        F::String | F::Bitmap | F::Hyperloglog | F::Generic | F::Scripting | F::Internal => false,
        F::Json | F::Transaction | F::PubSub | F::Connection | F::Server => false,
    }
}

/// For a write to a hash, set or sorted set that reads only the elements that it names, returns
/// their names.
pub(crate) fn named_elements(command: Id, args: Args<'_>) -> Option<impl Iterator<Item = &[u8]>> {
    let (first, step) = match command {
        Id::Hdel | Id::Sadd | Id::Srem | Id::Zrem => (2, 1),
        Id::Hset | Id::Hmset | Id::Hsetnx | Id::Hincrby | Id::Hincrbyfloat => (2, 2),
        Id::Zadd | Id::Zincrby => (sorted_set::first_score(command, args)?.0 + 1, 2),
        _ => return None,
    };
    Some(args.iter_from(first).step_by(step))
}

/// True for a read that needs no record besides those of the keys that it names.
#[inline]
pub fn reads_only_named_keys(spec: &Spec, args: Args<'_>) -> bool {
    // The keys that a script or SORT reads are not known in advance. DBSIZE reads none.
    !spec.flags.has(Flags::TRIED | Flags::SEEKS)
        && (spec.id == Id::Dbsize || spec.key_positions(args).next().is_some())
}

/// True for a read whose reply does not change as long as the keys that it names do not change.
pub fn depends_only_on_its_keys(spec: &Spec, args: Args<'_>) -> bool {
    // WATCH reads the revision of the whole state, and an outdated revision could abort its
    // transaction needlessly.
    reads_only_named_keys(spec, args) && !matches!(spec.id, Id::Dbsize | Id::Revisions)
}

/// Visits the keys that a command may change. Returns false for a write that names no keys, such as
/// FLUSHDB or a change of users, because such a write may change anything.
pub fn written_keys(spec: &Spec, args: Args<'_>, mut visit: impl FnMut(&[u8])) -> bool {
    let is_unseen = matches!(
        spec.id,
        Id::ScriptKeep
            | Id::ScriptUsed
            | Id::StageBegin
            | Id::StagePut
            | Id::StageAppend
            | Id::StageDrop
    );
    // Writes to versioned keys need not be reported: reads of those keys never count as depending
    // only on their keys, and no other read sees them.
    if !spec.is_write() || is_unseen || spec.family == Family::Versioned {
        return true;
    }
    let mut any = false;
    for (nth, at) in spec.key_positions(args).enumerate() {
        // Trust the RO flag only for the source key of a command that also has a destination key.
        // Redis also flags XREADGROUP's key as RO, although the command changes it.
        let used = spec.uses.get(nth).or(spec.uses.last()).filter(|_| spec.uses.len() > 1);
        if !used.is_some_and(|used| used.starts_with("RO")) {
            visit(args.at(at));
            any = true;
        }
    }
    any
}

/// The logical databases in which `command`, executed in `db`, uses its key at `at`. An invalid
/// number of a database is refused before anything is read.
fn databases_of(db: u8, command: Id, args: Args<'_>, at: usize) -> (u8, Option<u8>) {
    match command {
        Id::Move => (db, transfer::destination_of_move(args).ok()),
        Id::Copy if at == transfer::COPY_DESTINATION => {
            let chosen = transfer::CopyOptions::parse(args).ok().and_then(|options| options.db);
            (chosen.unwrap_or(db), None)
        }
        Id::StagePublish if at == staging::DESTINATION => {
            (staging::database_of(args).unwrap_or(db), None)
        }
        _ => (db, None),
    }
}

/// Adds the records for `access` to `needs`. For a command's key, [`RecordAccess::identity`] must
/// reflect everything that determines the records.
pub(crate) fn needs_of(
    access: &RecordAccess<'_>,
    now_ms: u64,
    databases: &Databases,
    needs: &mut Vec<PrefetchRequest>,
) {
    let mut read = |key: space::KeyBuf, only_replaced: bool| {
        let replaced_at_ms = only_replaced.then_some(databases.expiry_clock(now_ms));
        needs.push(PrefetchRequest { key: key.as_slice().to_vec(), replaced_at_ms });
    };
    match *access {
        RecordAccess::Key { db, command, args, at } => {
            let key = args.at(at);
            let only_replaced = only_replaces(command, args);
            let (first, second) = databases_of(db, command, args, at);
            for db in iter::once(first).chain(second).filter(|db| *db < DATABASES) {
                if may_remove_keys(command) {
                    read(tombstones::tombstone_key(db, key), false);
                }
                read(space::meta(databases.row(db).physical, key), only_replaced);
            }
        }
        RecordAccess::Internal { command, args } => {
            if let Some(object) = staging::object_of(command, args) {
                read(system_space::staged_key(object), false);
            } else if matches!(command, Id::ImportStep | Id::ImportEnd) {
                read(system_space::import_key(), false);
            } else if command == Id::BackupRecord {
                read(system_space::backups_key(), false);
            } else if spec(command).family == Family::Versioned {
                versioned::needs(command, args, &mut |key| read(key, false));
            }
        }
        RecordAccess::Read { db, key } if db < DATABASES => {
            read(space::meta(databases.row(db).physical, key), false);
        }
        RecordAccess::Watch { db, key } if db < DATABASES => {
            read(space::meta(databases.row(db).physical, key), false);
            read(tombstones::tombstone_key(db, key), false);
        }
        RecordAccess::Watch { db: quorate_api::Watch::OF_LOCK, key } => {
            read(versioned::lock_record(key), false);
        }
        RecordAccess::Once { client, sequence } if client.len() <= IDEMPOTENCY_KEY_BYTES_MAX => {
            read(system_space::once_key(client, sequence), false);
        }
        RecordAccess::Read { .. } | RecordAccess::Watch { .. } | RecordAccess::Once { .. } => {}
    }
}
