//! Implements VKV.IMPORT, which loads the versioned keys of another cluster with their revisions.
//!
//! During an import, all other commands on versioned keys are rejected, so clients never see a
//! partial import and the lease clock does not advance.

use std::collections::BTreeSet;

use quorate_api::Reply;
use quorate_api::versioned::{
    Header, Import, ImportStep, ImportedLease, KeyValue, Refusal, Response as _,
};

use super::layout::{self, KeyHeader};
use super::lease;
use super::writer::Writer;
use crate::context::stop::{CommandResult, EarlyExit};
use crate::layout::space::{DEADLINES, KeyBuf, LEASE_KEYS, LEASES, PRESENT};
use crate::store::first_keys;

/// The maximum number of records held in memory at a time while an import is discarded.
const DISCARDED_MAX: usize = 4096;
/// The highest revision that can be imported. It leaves room for all revisions that can follow.
const REVISION_MAX: i64 = 1 << 62;

/// Executes one step of an import.
pub(super) fn step(writer: &mut Writer<'_>, Import { revision, step }: Import) -> CommandResult {
    let is_under_way = writer.state.is_importing && writer.state.import == revision;
    match step {
        ImportStep::Begin => begin(writer, revision)?,
        ImportStep::Add { leases, kvs } if is_under_way => add(writer, &leases, &kvs)?,
        ImportStep::End if is_under_way => {
            let state = &mut writer.state;
            // The changes of `revision` itself are unknown, so no watch may start there.
            (state.revision, state.compacted, state.is_importing) = (revision, revision + 1, false);
        }
        ImportStep::End if writer.state.import == revision && revision > 0 => {}
        ImportStep::Add { .. } | ImportStep::End => return Err(Refusal::NotImporting.into()),
        ImportStep::Abort => discard(writer)?,
    }
    Ok(Header { revision: writer.state.revision }.into_reply())
}

fn begin(writer: &mut Writer<'_>, revision: i64) -> Result<(), EarlyExit> {
    let state = writer.state;
    if !(1..=REVISION_MAX).contains(&revision) {
        return Err(Reply::err("the revision of an import must be between 1 and 2^62").into());
    }
    // An import must raise the revision, or one revision number could stand for two states. A
    // current revision of 1 is exempt, because no versioned keys exist at that revision.
    let is_behind = state.revision < revision || state.revision == 1;
    if !is_behind || (!state.is_importing && (state.keys, state.leases) != (0, 0)) {
        return Err(Refusal::NotEmpty.into());
    }
    discard(writer)?;
    (writer.state.import, writer.state.is_importing) = (revision, true);
    Ok(())
}

fn add(
    writer: &mut Writer<'_>,
    leases: &[ImportedLease],
    kvs: &[KeyValue],
) -> Result<(), EarlyExit> {
    let mut known = BTreeSet::from([0]);
    for imported in leases {
        lease::granted(imported.ttl)?;
        if imported.id == 0 {
            return Err(Reply::err("an imported lease can't have the id 0").into());
        }
        known.insert(imported.id);
    }
    for kv in kvs {
        check(kv, writer.state.import)?;
        if known.insert(kv.lease) && lease::find(writer.store.metered(), kv.lease)?.is_none() {
            return Err(Refusal::LeaseNotFound.into());
        }
    }
    for ImportedLease { id, ttl } in leases {
        let old = lease::find(writer.store.metered(), *id)?;
        lease::start(writer.store, &mut writer.state, (*id, lease::granted(*ttl)?), old)?;
    }
    for kv in kvs {
        let KeyValue { create_revision, mod_revision, version, lease, .. } = *kv;
        let old = writer.get(&kv.key)?.as_ref().map(KeyHeader::of).transpose()?;
        let record = KeyHeader { create_revision, mod_revision, version, lease }.record(&kv.value);
        writer.store.put(layout::present(&kv.key).as_slice(), record)?;
        writer.move_lease(&kv.key, old.map_or(0, |old| old.lease), lease)?;
        writer.state.keys += i64::from(old.is_none());
    }
    Ok(())
}

fn check(kv: &KeyValue, revision: i64) -> Result<(), EarlyExit> {
    if kv.key.is_empty() {
        return Err(Refusal::EmptyKey.into());
    }
    let is_in_order = [2, kv.create_revision, kv.mod_revision, revision].is_sorted();
    if !is_in_order || !(1..=REVISION_MAX).contains(&kv.version) {
        let text = "an imported key needs a version, and 2 <= create revision <= mod revision <= \
                    the import's revision";
        return Err(Reply::err(text).into());
    }
    Ok(())
}

/// Removes what an unfinished import has written. There were no keys and leases before it.
fn discard(writer: &mut Writer<'_>) -> Result<(), EarlyExit> {
    if !writer.state.is_importing {
        return Ok(());
    }
    for space in [PRESENT, LEASE_KEYS, LEASES, DEADLINES].map(KeyBuf::new) {
        let mut from = space.as_slice().to_vec();
        loop {
            let keys = first_keys(writer.store, &from, &space.end(), DISCARDED_MAX)?;
            let Some(last) = keys.last() else { break };
            from.clone_from(last);
            writer.store.delete_all(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
    }
    let state = &mut writer.state;
    (state.keys, state.leases, state.import, state.is_importing) = (0, 0, 0, false);
    Ok(())
}
