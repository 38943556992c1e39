//! Dispatches each read or write command to its handler, based on the command ID.

pub(crate) mod read_set;

use quorate_api::command::{self, Family};
use quorate_api::{Args, CommandId as Id, ErrorCode, Reply};

use crate::context::applying::WriteContext;
use crate::context::events;
use crate::context::reading::ReadContext;
use crate::context::stop::CommandResult;
use crate::generic::{self, expire, kv};
use crate::system::{
    backups, caches, eviction, functions, import, scripts, shared, staging, tables, users,
};
use crate::types::{bitmap, hash, hyperloglog, json, list, set, sorted_set, stream, string};
use crate::{search, versioned};

/// Executes a write command.
pub(crate) fn write(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    match id {
        Id::Set | Id::SetDigest => string::set::set(on, args),
        Id::Setnx => string::set::setnx(on, args),
        Id::Setex | Id::Psetex => string::set::setex(on, id, args),
        Id::Getset => string::set::getset(on, args),
        Id::Getdel => string::get::getdel(on, args),
        Id::Getex => string::get::getex(on, args),
        Id::Mset => string::set::mset(on, args),
        Id::Msetnx => string::set::msetnx(on, args),
        Id::Msetex => string::set::msetex(on, args),
        Id::Delex if args.len() == 2 => generic::keys::delete(on, args),
        Id::Delex => string::compare::delex(on, args),
        Id::Delifeq => string::compare::delifeq(on, args),
        Id::Append => string::range::append(on, args),
        Id::Setrange => string::range::setrange(on, args),
        Id::Incr | Id::Decr => string::counter::step(on, id, args),
        Id::Incrby => string::counter::incrby(on, args),
        Id::Decrby => string::counter::decrby(on, args),
        Id::Incrbyfloat => string::counter::incrbyfloat(on, args),
        Id::Del | Id::Unlink => generic::keys::delete(on, args),
        Id::Expire | Id::Pexpire | Id::Expireat | Id::Pexpireat => expire::expire(on, id, args),
        Id::Persist => expire::persist(on, args),
        Id::Rename | Id::Renamenx => generic::transfer::rename(on, id, args),
        Id::Copy => generic::transfer::copy(on, args),
        Id::Move => generic::transfer::move_key(on, args),
        Id::Flushdb | Id::Flushall => generic::databases::flush(on, id, args),
        Id::Swapdb => generic::databases::swap(on, args),
        Id::ScriptKeep => scripts::keep(on, args),
        Id::ScriptUsed => scripts::used(on, args),
        Id::ScriptFlush => scripts::flush(on),
        Id::FunctionPut => functions::put(shared::changing(on), args),
        Id::FunctionDelete => functions::delete(shared::changing(on), args),
        Id::FunctionFlush => functions::flush(shared::changing(on)),
        Id::ClockOffset => crate::system::clock::set_offset(on, args),
        Id::MemoryLimit => tables::limit(on, args),
        Id::EvictionSet => eviction::set(shared::changing(on), args),
        Id::CacheAdd | Id::CacheRemove => caches::change(shared::changing(on), id, args),
        Id::Evict => eviction::evict(on, args),
        Id::KvUsed => eviction::restore(on, args),
        Id::AttemptRefused => Ok(refused_attempt(args)),
        Id::ImportStep => import::step(on, args),
        Id::ImportEnd => import::end(on),
        Id::BackupRecord => backups::record(on, args),
        Id::AclPut => users::put(shared::changing(on), args),
        Id::AclDelete => users::delete(shared::changing(on), args),
        Id::AclRoles => users::roles::change(shared::changing(on), args),
        Id::AlarmSet => versioned::alarms::set(on, args),
        Id::KeyEvents => events::choose(shared::changing(on), args),
        Id::SharedCopy => shared::copy(on, args),
        Id::StageBegin => staging::begin(on),
        Id::StagePut => staging::put(on, args),
        Id::StageAppend => staging::append(on, args),
        Id::StagePublish => staging::publish(on, args),
        Id::StageDrop => staging::drop_object(on, args),
        Id::KvPut => kv::put(on, args),
        Id::KvDelete => kv::delete(on, args),
        Id::KvRestore | Id::KvLoad => generic::restore::restore(on, id, args),
        Id::RestorePiece | Id::JsonRestore => generic::restore::restore_piece(on, args),
        _ => write_in_family(on, id, args).unwrap_or_else(|| Ok(no_such(on.name))),
    }
}

/// Passes a write to the module of its family. `None` if that module has no such command.
#[inline]
fn write_in_family(on: &mut WriteContext<'_>, id: Id, args: Args<'_>) -> Option<CommandResult> {
    match command::spec(id).family {
        Family::Bitmap => bitmap::write(on, id, args),
        Family::Hyperloglog => hyperloglog::write(on, id, args),
        Family::Hash => hash::write(on, id, args),
        Family::Set => set::write(on, id, args),
        Family::List => list::write(on, id, args),
        Family::SortedSet => sorted_set::write(on, id, args),
        Family::Geo => sorted_set::geo::write(on, id, args),
        Family::Stream => stream::write(on, id, args),
        Family::Json => Some(json::write(on, id, args)),
        Family::Search => search::write(on, id, args),
        Family::Versioned => versioned::write(on, id, args),
        _ => None,
    }
}

/// Executes a read command.
pub(crate) fn read(on: &ReadContext<'_>, id: Id, args: Args<'_>) -> CommandResult {
    match id {
        Id::Get => string::get::get(on, args),
        Id::Mget => string::get::mget(on, args),
        Id::Strlen => string::get::strlen(on, args),
        Id::Digest => string::compare::digest(on, args),
        Id::Getrange | Id::Substr => string::range::getrange(on, args),
        Id::Exists | Id::Touch => generic::keys::exists(on, args),
        Id::Type => generic::keys::type_of(on, args),
        Id::Ttl | Id::Pttl | Id::Expiretime | Id::Pexpiretime => expire::ttl(on, id, args),
        Id::Keys => generic::keys::keys(on, args),
        Id::Randomkey => generic::random::randomkey(on),
        Id::Scan => generic::scan::scan(on, args),
        Id::SlotCount => generic::slots::count(on, args),
        Id::SlotKeys => generic::slots::keys(on, args),
        Id::Dbsize => Ok(generic::databases::dbsize(on)),
        Id::Object => generic::object::object(on, args),
        Id::Memory => generic::memory::memory(on, args),
        Id::ScriptExists => scripts::exist(on, args),
        Id::FunctionList => functions::list(on, args),
        Id::FunctionDump => functions::dump(on),
        Id::FunctionStats => functions::stats(on, args),
        Id::ImportStatus => import::status(on),
        Id::CacheList => Ok(caches::list(on)),
        Id::SharedList => shared::list(on),
        Id::SharedDiff => shared::diff(on, args),
        Id::KvList => generic::listing::list(on, args),
        Id::KvDescribe => generic::listing::describe(on, args),
        Id::KvGet => kv::get(on, args),
        Id::Revisions => kv::revisions(on, args),
        Id::KvContent => generic::keys::content(on, args),
        Id::Sort | Id::SortRo => generic::sort::sort(on, id, args),
        _ => match command::spec(id).family {
            Family::Bitmap => bitmap::read(on, id, args),
            Family::Hyperloglog => hyperloglog::read(on, id, args),
            Family::Hash => hash::read(on, id, args),
            Family::Set => set::read(on, id, args),
            Family::List => list::read(on, id, args),
            Family::SortedSet => sorted_set::read(on, id, args),
            Family::Geo => sorted_set::geo::read(on, id, args),
            Family::Stream => stream::read(on, id, args),
            Family::Json => Some(json::read(on, id, args)),
            Family::Search => search::read(on, id, args),
            Family::Versioned => versioned::read(on, id, args),
            _ => None,
        }
        .unwrap_or_else(|| Ok(no_such(on.name))),
    }
}

/// The error for a command that does not operate on keys. A log should never contain such a
/// command, but the reply must still be the same on every replica.
fn no_such(name: &str) -> Reply {
    Reply::err(format!("command '{}' does not work on keys", name.to_lowercase()))
}

/// ATTEMPT.REFUSED text: replies with an `OOM` error. The leader logs this in place of a blocked
/// command that needs more memory than is free.
fn refused_attempt(args: Args<'_>) -> Reply {
    Reply::error(ErrorCode::Oom, String::from_utf8_lossy(args.at(1)).into_owned())
}
