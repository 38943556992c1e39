//! Encodes and decodes the shard status [`StatusTable`], which nodes exchange in their reports.
//!
//! The decoder ignores trailing bytes, so that later versions can append fields.

use bytes::Bytes;
use quorate_api::Status;
use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::growth::{SplitProgress, SplitStep};
use quorate_api::limits::SHARDS_MAX;
use quorate_api::placement::ReportedLoad;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_engine::EngineKind;

use super::{ArchiveProgress, ShardStatusRow, StatusTable};
use crate::cluster::requests::codec::ROLES;

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put_varint(out, *number));
}

/// Packs up to eight flags into one byte, with the first flag in the least significant bit.
fn put_flags(out: &mut Vec<u8>, flags: &[bool]) {
    out.push(flags.iter().rev().fold(0, |all, flag| all << 1 | u8::from(*flag)));
}

fn read_flags<const N: usize>(reader: &mut WireReader) -> Result<[bool; N], DecodeError> {
    let all = reader.u8()?;
    Ok(std::array::from_fn(|at| all >> at & 1 == 1))
}

impl StatusTable {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_bytes(out, self.obstacle.as_deref().unwrap_or_default().as_bytes());
        put_numbers(out, &[self.asked, self.loads.len() as u64]);
        self.loads.values().for_each(|load| put_load(out, load));
        put_varint(out, self.shards.len() as u64);
        for (shard, row) in &self.shards {
            put_varint(out, shard.0.into());
            put_row(out, row);
        }
        put_bytes(out, self.split_obstacle.as_deref().unwrap_or_default().as_bytes());
        out.push(self.progress.is_some().into());
        self.progress.iter().for_each(|progress| put_progress(out, progress));
        put_varint(out, self.ends_ms);
        for ArchiveProgress { stamp_ms, archived_ms, from_ms, end } in
            self.shards.values().map(|it| it.archive)
        {
            put_numbers(out, &[stamp_ms, archived_ms, from_ms, end.index, end.at_ms]);
        }
        for row in self.shards.values().filter(|row| row.status.can_evict_caches == Some(true)) {
            put_varint(out, row.kept_bytes);
        }
        bytes.into()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let obstacle = Some(reader.text()?).filter(|text| !text.is_empty());
        let mut table = Self { obstacle, asked: reader.varint()?, ..Self::default() };
        for _ in 0..reader.count(8)? {
            let load = read_load(reader)?;
            table.loads.insert(load.name.clone(), load);
        }
        for _ in 0..reader.count(20)? {
            table.shards.insert(read_shard(reader)?, read_row(reader)?);
        }
        table.split_obstacle = Some(reader.text()?).filter(|text| !text.is_empty());
        table.progress = reader.bool()?.then(|| read_progress(reader)).transpose()?;
        table.ends_ms = reader.varint()?;
        for row in table.shards.values_mut() {
            row.archive = ArchiveProgress {
                stamp_ms: reader.varint()?,
                archived_ms: reader.varint()?,
                from_ms: reader.varint()?,
                end: RecoveryPoint { index: reader.varint()?, at_ms: reader.varint()? },
            };
        }
        for row in table.shards.values_mut().filter(|it| it.status.can_evict_caches == Some(true)) {
            row.kept_bytes = reader.varint()?;
        }
        Ok(table)
    }
}

fn read_shard(reader: &mut WireReader) -> Result<ShardId, DecodeError> {
    let shard = u16::try_from(reader.varint()?).ok();
    shard.filter(|it| usize::from(*it) <= SHARDS_MAX).map(ShardId).ok_or(DecodeError::Range)
}

pub(crate) fn put_load(out: &mut Vec<u8>, it: &ReportedLoad) {
    put_bytes(out, it.name.as_bytes());
    put_numbers(out, &[it.shards, it.memory_bytes, it.root_bytes, it.max_memory_bytes]);
    put_numbers(out, &[it.disk_bytes, it.free_disk_bytes, it.arriving_bytes]);
}

pub(crate) fn read_load(reader: &mut WireReader) -> Result<ReportedLoad, DecodeError> {
    Ok(ReportedLoad {
        name: reader.text()?,
        shards: reader.varint()?,
        memory_bytes: reader.varint()?,
        root_bytes: reader.varint()?,
        max_memory_bytes: reader.varint()?,
        disk_bytes: reader.varint()?,
        free_disk_bytes: reader.varint()?,
        arriving_bytes: reader.varint()?,
    })
}

fn put_progress(out: &mut Vec<u8>, it: &SplitProgress) {
    put_numbers(out, &[it.number, it.parent.0.into(), it.child.0.into(), it.step as u64]);
    put_varint(out, it.learners.len() as u64);
    for (name, lacks_bytes) in &it.learners {
        put_bytes(out, name.as_bytes());
        put_varint(out, lacks_bytes.map_or(0, |bytes| bytes.saturating_add(1)));
    }
}

fn read_progress(reader: &mut WireReader) -> Result<SplitProgress, DecodeError> {
    let learner = |reader: &mut WireReader| Ok((reader.text()?, reader.varint()?.checked_sub(1)));
    Ok(SplitProgress {
        number: reader.varint()?,
        parent: read_shard(reader)?,
        child: read_shard(reader)?,
        step: *SplitStep::ALL.get(usize::from(reader.u8()?)).ok_or(DecodeError::Range)?,
        learners: (0..reader.count(2)?)
            .map(|_| learner(reader))
            .collect::<Result<_, DecodeError>>()?,
    })
}

fn put_row(out: &mut Vec<u8>, row: &ShardStatusRow) {
    let ShardStatusRow { status: it, successors, lacks_copy, is_in_split, confirmed, .. } = row;
    put_bytes(out, it.id.as_bytes());
    let is_on_disk = it.engine == EngineKind::Disk.name();
    // Only a cluster with configured cache prefixes sets this flag, and those require cluster
    // format 5.
    let is_cache = it.can_evict_caches == Some(true);
    let flags = [*lacks_copy, is_on_disk, it.holds_expiry, it.has_garbage, *is_in_split, is_cache];
    put_flags(out, &flags);
    let role = ROLES.iter().position(|role| *role == it.role).unwrap_or_default();
    put_numbers(out, &[*confirmed, role as u64, it.node, it.term, it.leader, it.last_leader]);
    put_numbers(out, &[it.commit, it.applied, it.digest, it.writes]);
    put_numbers(out, &[it.engine_memory_bytes, it.engine_payload_bytes, it.engine_disk_bytes]);
    put_numbers(out, &[it.log_bytes, it.snapshot_bytes, it.databases.len() as u64]);
    for (db, keys, expiring) in &it.databases {
        out.push(*db);
        put_numbers(out, &[*keys, *expiring]);
    }
    put_varint(out, it.members.len() as u64);
    for it in &it.members {
        put_bytes(out, it.id.as_bytes());
        let (stays, is_fit) = (it.wish == Wish::StaysLearner, successors.contains(&it.id));
        put_flags(
            out,
            &[it.voter, it.leader, it.alive, stays, is_fit, row.stalled.contains(&it.id)],
        );
        put_numbers(out, &[it.node, it.matched, it.lag, it.silent_ms]);
    }
}

fn read_row(reader: &mut WireReader) -> Result<ShardStatusRow, DecodeError> {
    let id = reader.text()?;
    let [lacks_copy, is_on_disk, holds_expiry, has_garbage, is_in_split, is_cache] =
        read_flags(reader)?;
    let confirmed = reader.varint()?;
    let mut status = Status {
        id,
        engine: if is_on_disk { EngineKind::Disk } else { EngineKind::Memory }.name(),
        holds_expiry,
        has_garbage,
        can_evict_caches: is_cache.then_some(true),
        role: *ROLES.get(usize::from(reader.u8()?)).ok_or(DecodeError::Range)?,
        node: reader.varint()?,
        term: reader.varint()?,
        leader: reader.varint()?,
        last_leader: reader.varint()?,
        commit: reader.varint()?,
        applied: reader.varint()?,
        digest: reader.varint()?,
        writes: reader.varint()?,
        engine_memory_bytes: reader.varint()?,
        engine_payload_bytes: reader.varint()?,
        engine_disk_bytes: reader.varint()?,
        log_bytes: reader.varint()?,
        snapshot_bytes: reader.varint()?,
        ..Status::default()
    };
    for _ in 0..reader.count(3)? {
        status.databases.push((reader.u8()?, reader.varint()?, reader.varint()?));
    }
    let (mut successors, mut stalled) = (Vec::new(), Vec::new());
    for _ in 0..reader.count(6)? {
        let id = reader.text()?;
        let [voter, leader, alive, stays, is_fit, is_stalled] = read_flags(reader)?;
        stalled.extend(is_stalled.then(|| id.clone()));
        successors.extend(is_fit.then(|| id.clone()));
        status.members.push(MemberStatus {
            id,
            voter,
            leader,
            alive,
            wish: if stays { Wish::StaysLearner } else { Wish::Vote },
            node: reader.varint()?,
            matched: reader.varint()?,
            lag: reader.varint()?,
            silent_ms: reader.varint()?,
            ..MemberStatus::default()
        });
    }
    Ok(ShardStatusRow {
        status: status.into(),
        successors,
        stalled,
        lacks_copy,
        is_in_split,
        confirmed,
        ..ShardStatusRow::default()
    })
}

#[cfg(test)]
mod tests {
    use quorate_api::status::Role;

    use super::*;

    #[test]
    fn only_a_shard_that_can_evict_cache_keys_reports_its_non_evictable_bytes() {
        let shards =
            [(1, None), (2, Some(true)), (3, Some(false))].map(|(id, can_evict_caches)| {
                let status = Status { can_evict_caches, ..Status::default() }.into();
                (
                    ShardId(id),
                    ShardStatusRow { status, kept_bytes: 700, ..ShardStatusRow::default() },
                )
            });
        let table = StatusTable { shards: shards.into(), ..StatusTable::default() };
        let rows = StatusTable::decode(table.encode()).unwrap().shards;
        assert_eq!(Vec::from_iter(rows.values().map(|row| row.kept_bytes)), [0, 700, 0]);
    }

    #[test]
    fn the_shard_status_table_has_a_fixed_encoding_and_round_trips() {
        let bytes = [
            &b"\x01o\x09\x01\x01a\x01\x02\x03\x04\x05\x06\x07\x01\x07\x01a\x0b\x08\x04"[..],
            b"\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x01\x0f\x02\x01",
            b"\x01\x01b\x15\x02\x03\x04\x05",
            b"\x01s\x01\x09\x01\x02\x01\x02\x01a\x00\x01b\x01",
            b"\x09\x01\x02\x03\x04\x05",
        ]
        .concat();
        let table = StatusTable::decode(bytes.clone().into()).unwrap();
        assert_eq!(table.encode(), bytes);
        let ShardStatusRow { status, successors, lacks_copy: true, confirmed: 8, .. } =
            &table.shards[&ShardId(7)]
        else {
            panic!("{table:?}");
        };
        assert_eq!((status.role, status.engine, status.keys()), (Role::Leader, "disk", 2));
        assert!(*successors == ["b"] && status.members[0].voter && !status.members[0].leader);
        for cut in 0..bytes.len() {
            assert!(StatusTable::decode(bytes[..cut].to_vec().into()).is_err(), "{cut}");
        }
    }
}
