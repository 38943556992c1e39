//! The system record that makes a group the root or a shard (`docs/decisions/0070`). It is in the
//! group's first state.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::shards::{ShardId, ShardMap, Slots};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};

use crate::members::Member;

/// The record's name in the system space.
pub(crate) const RECORD: &[u8] = b"shards";

const ROOT: u8 = 1;
const SHARD: u8 = 2;

/// What the root knows about its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The shard of each slot.
    pub map: Arc<ShardMap>,
    /// The machines that have bootstrapped the root. They bootstrap each shard, too.
    pub initial_members: Vec<(NodeId, Member)>,
}

/// What a shard may serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// Which shard it is.
    pub shard: ShardId,
    /// Its slots of database 0.
    pub slots: Slots,
}

/// The record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardRecord {
    /// In the root.
    Root(Arc<Layout>),
    /// In a shard.
    Shard(Ownership),
}

impl ShardRecord {
    /// The record of a new root with this many shards.
    pub fn of_root(shards: u16, initial_members: &[(NodeId, Member)]) -> Self {
        let bare = initial_members.iter().map(|(node, member)| {
            (
                *node,
                Member {
                    name: member.name.clone(),
                    instance: member.instance,
                    ..Member::default()
                },
            )
        });
        let map = Arc::new(ShardMap::even(shards));
        Self::Root(Arc::new(Layout { map, initial_members: bare.collect() }))
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Root(layout) => {
                out.push(ROOT);
                put_varint(&mut out, layout.map.count().into());
                layout.map.iter().for_each(|(_, slots)| put_slots(&mut out, slots));
                put_varint(&mut out, layout.initial_members.len() as u64);
                for (node, member) in &layout.initial_members {
                    put_varint(&mut out, node.0);
                    put_bytes(&mut out, member.name.as_bytes());
                    put_varint(&mut out, member.instance);
                }
            }
            Self::Shard(Ownership { shard, slots }) => {
                out.push(SHARD);
                put_varint(&mut out, shard.0.into());
                put_slots(&mut out, slots);
            }
        }
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let record = match reader.u8()? {
            ROOT => {
                let shards = (0..reader.count(1)?).map(|_| read_slots(reader));
                let map = ShardMap::new(shards.collect::<Result<_, _>>()?);
                let map = Arc::new(map.ok_or(DecodeError::Range)?);
                let members = (0..reader.count(3)?).map(|_| read_member(reader));
                let initial_members = members.collect::<Result<_, _>>()?;
                Self::Root(Arc::new(Layout { map, initial_members }))
            }
            SHARD => {
                let shard = ShardId(read_u16(reader)?);
                Self::Shard(Ownership { shard, slots: read_slots(reader)? })
            }
            other => return Err(DecodeError::Tag(other.into())),
        };
        reader.end()?;
        Ok(record)
    }
}

fn put_slots(out: &mut Vec<u8>, slots: &Slots) {
    put_varint(out, slots.ranges().len() as u64);
    for range in slots.ranges() {
        put_varint(out, (*range.start()).into());
        put_varint(out, (*range.end()).into());
    }
}

fn read_u16(reader: &mut Reader) -> Result<u16, DecodeError> {
    u16::try_from(reader.varint()?).map_err(|_| DecodeError::Range)
}

fn read_slots(reader: &mut Reader) -> Result<Slots, DecodeError> {
    let ranges = (0..reader.count(2)?).map(|_| Ok(read_u16(reader)?..=read_u16(reader)?));
    Slots::new(ranges.collect::<Result<_, DecodeError>>()?).ok_or(DecodeError::Range)
}

fn read_member(reader: &mut Reader) -> Result<(NodeId, Member), DecodeError> {
    let node = NodeId(reader.varint()?);
    Ok((node, Member { name: reader.text()?, instance: reader.varint()?, ..Member::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_both_records_are_fixed_and_come_back() {
        let (name, peer_addr) = ("a".to_owned(), "not kept".to_owned());
        let member = Member { name, instance: 7, peer_addr, ..Member::default() };
        let root = ShardRecord::of_root(2, &[(NodeId(1), member)]);
        let slots = ShardMap::even(2).slots(ShardId(2)).unwrap().clone();
        let shard = ShardRecord::Shard(Ownership { shard: ShardId(2), slots });
        let of_root = b"\x01\x02\x01\x00\xff\x3f\x01\x80\x40\xff\x7f\x01\x01\x01a\x07";
        for (record, bytes) in [(root, &of_root[..]), (shard, b"\x02\x02\x01\x80\x40\xff\x7f")] {
            assert_eq!(record.encode(), bytes);
            assert_eq!(ShardRecord::decode(record.encode()), Ok(record));
        }
    }
}
