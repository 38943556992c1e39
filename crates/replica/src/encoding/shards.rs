//! Defines the system record that identifies a Raft group as the root group or as a shard
//! (`docs/design/shards.md`). The record is either part of the group's initial state or written by
//! a split.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::limits::SHARDS_MAX;
use quorate_api::namespace::{NamespaceId, Namespaces};
use quorate_api::placement::Move;
use quorate_api::prefix::Prefix;
use quorate_api::quota::Quotas;
pub use quorate_api::shards::Ownership;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};

use crate::encoding::members::Member;

/// The key of the system record.
pub(crate) const RECORD: &[u8] = b"shards";

const ROOT: u8 = 1;
const SHARD: u8 = 2;
/// The tags of root and shard records with namespaces, which need cluster format 5.
const ROOT_WITH_NAMESPACES: u8 = 3;
const SHARD_WITH_NAMESPACES: u8 = 4;
/// The tag of a root record with namespaces and quotas, which needs cluster format 6.
const ROOT_WITH_QUOTAS: u8 = 5;
/// The first cluster format with [`Layout::initial_format`].
const RECORDED_FORMAT_MIN: u64 = 5;

/// The root group's record of the shards, their placement, and the changes in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Incremented by each change. A root group without a layout has version 0.
    pub version: u64,
    /// The shard of each slot.
    pub map: Arc<ShardMap>,
    /// The nodes that bootstrapped the root group with shards. They also bootstrap those shards.
    pub initial_members: Vec<(NodeId, Member)>,
    /// The target number of shards. Splits continue until it is reached.
    pub wanted_shards: u16,
    /// The key prefixes of the namespace that the splits for `wanted_shards` create or spread over
    /// more shards. An empty list stands for the default namespace.
    pub wanted_prefixes: Vec<Prefix>,
    /// The split in progress, if any. `map` does not reflect this split yet.
    pub split: Option<Split>,
    /// Whether an operator has asked to cancel or undo the split in progress.
    pub wish: SplitDecision,
    /// The numbers of the splits that created shards. A replica from any other split is an orphan,
    /// even if a later split has reused its shard ID.
    pub made_by: Vec<u64>,
    /// The names of the nodes that should vote in each shard, shard 1 first. If the list is empty,
    /// every node has every shard, in the same role as in the root group.
    pub placement: Vec<Vec<String>>,
    /// How many shards the initial members bootstrap. All others come from splits.
    pub initial_shards: u16,
    /// The cluster format in which the initial shards are bootstrapped. `None` if that format is
    /// older than 5.
    pub initial_format: Option<u64>,
    /// The placement changes that are in progress or queued.
    pub moves: Vec<Move>,
    /// The IDs of the nodes that are to be drained of shards, and then removed.
    pub leaving: Vec<u64>,
    /// The memory quotas of namespaces.
    pub quotas: Quotas,
}

/// The outcome that an operator has requested for the split in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SplitDecision {
    /// Complete the split.
    #[default]
    GoOn = 1,
    /// Cancel the split, unless the parent shard has already given up the slots.
    Cancel = 2,
    /// The new shard is lost, so the parent shard takes the slots back.
    Adopt = 3,
}

impl Layout {
    /// Returns true if this layout neither has nor plans namespaces.
    pub fn is_slots_only(&self) -> bool {
        self.map.namespaces().is_slots_only()
            && self.wanted_prefixes.is_empty()
            && self.split.as_ref().is_none_or(Split::is_slots_only)
    }

    /// Encodes the layout, both for the system record and for the log entry that changes it.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        if self.is_slots_only() && self.quotas.is_empty() {
            out.push(ROOT);
        } else {
            if self.quotas.is_empty() {
                out.push(ROOT_WITH_NAMESPACES);
            } else {
                out.push(ROOT_WITH_QUOTAS);
                put_quotas(&mut out, &self.quotas);
            }
            put_bytes(&mut out, &self.map.encode_namespaces());
            put_bytes(&mut out, &Prefix::encode_all(&self.wanted_prefixes));
        }
        put_varint(&mut out, self.version);
        put_varint(&mut out, self.map.count().into());
        self.map.iter().for_each(|(_, slots)| put_slots(&mut out, slots));
        put_varint(&mut out, self.initial_members.len() as u64);
        for (node, member) in &self.initial_members {
            put_varint(&mut out, node.0);
            put_bytes(&mut out, member.name.as_bytes());
            put_varint(&mut out, member.instance);
        }
        put_varint(&mut out, self.wanted_shards.into());
        out.push(if self.split.is_some() { self.wish as u8 } else { 0 });
        self.split.iter().for_each(|split| put_split(&mut out, split));
        put_varint(&mut out, self.made_by.len() as u64);
        self.made_by.iter().for_each(|number| put_varint(&mut out, *number));
        put_varint(&mut out, self.placement.len() as u64);
        self.placement.iter().for_each(|names| put_names(&mut out, names));
        put_varint(&mut out, self.initial_shards.into());
        put_varint(&mut out, self.moves.len() as u64);
        self.moves.iter().for_each(|it| put_move(&mut out, it));
        put_varint(&mut out, self.leaving.len() as u64);
        self.leaving.iter().for_each(|node| put_varint(&mut out, *node));
        if let Some(format) = self.initial_format {
            put_varint(&mut out, format);
        }
        out.into()
    }

    /// Reads what [`Layout::encode`] wrote.
    ///
    /// # Errors
    /// The bytes do not encode a valid layout.
    pub fn decode(bytes: Bytes) -> Result<Arc<Self>, DecodeError> {
        match GroupShardingRole::decode(bytes)? {
            GroupShardingRole::Root(layout) => Ok(layout),
            GroupShardingRole::Shard(_) => Err(DecodeError::Tag(SHARD.into())),
        }
    }

    fn read(reader: &mut WireReader, has_namespaces: bool) -> Result<Self, DecodeError> {
        let namespaces = if has_namespaces { reader.bytes()? } else { Bytes::new() };
        let wanted_prefixes = if has_namespaces { read_prefixes(reader)? } else { Vec::new() };
        let version = reader.varint()?;
        let shards = (0..reader.count(1)?).map(|_| read_slots(reader));
        let map = ShardMap::with_namespaces(shards.collect::<Result<_, _>>()?, &namespaces)
            .ok_or(DecodeError::Range)?;
        let members = (0..reader.count(3)?).map(|_| read_member(reader));
        let initial_members = members.collect::<Result<_, _>>()?;
        let wanted_shards = read_u16(reader)?;
        let (wish, split) = match reader.u8()? {
            0 => (SplitDecision::GoOn, None),
            1 => (SplitDecision::GoOn, Some(read_split(reader)?)),
            2 => (SplitDecision::Cancel, Some(read_split(reader)?)),
            3 => (SplitDecision::Adopt, Some(read_split(reader)?)),
            other => return Err(DecodeError::Tag(other.into())),
        };
        let made_by = (0..reader.count(1)?).map(|_| reader.varint()).collect::<Result<_, _>>()?;
        let placement = (0..reader.count(1)?).map(|_| read_names(reader));
        let placement = placement.collect::<Result<_, _>>()?;
        Ok(Self {
            version,
            map: map.into(),
            initial_members,
            wanted_shards,
            wanted_prefixes,
            split,
            wish,
            made_by,
            placement,
            initial_shards: Some(read_u16(reader)?)
                .filter(|count| usize::from(*count) <= SHARDS_MAX)
                .ok_or(DecodeError::Range)?,
            moves: (0..reader.count(5)?).map(|_| read_move(reader)).collect::<Result<_, _>>()?,
            leaving: (0..reader.count(1)?).map(|_| reader.varint()).collect::<Result<_, _>>()?,
            initial_format: if reader.left() == 0 { None } else { Some(reader.varint()?) },
            quotas: Quotas::new(),
        })
    }
}

/// The system record that identifies a group as the root group or as a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupShardingRole {
    /// The group is the root group, with this layout.
    Root(Arc<Layout>),
    /// The group is a shard that owns these slots.
    Shard(Ownership),
}

impl GroupShardingRole {
    /// Returns the record of a root group that is bootstrapped with `shards` in cluster `format`.
    pub fn of_root(shards: u16, initial_members: &[(NodeId, Member)], format: u64) -> Self {
        let bare = |(node, Member { name, instance, .. }): &(NodeId, Member)| {
            (*node, Member { name: name.clone(), instance: *instance, ..Member::default() })
        };
        let map = Arc::new(ShardMap::even(shards));
        Self::Root(Arc::new(Layout {
            version: 1,
            map,
            initial_members: initial_members.iter().map(bare).collect(),
            initial_shards: shards,
            initial_format: (format >= RECORDED_FORMAT_MIN).then_some(format),
            ..Layout::default()
        }))
    }

    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Root(layout) => layout.encode(),
            Self::Shard(Ownership { shard, slots, namespace, namespaces, version }) => {
                let has_namespaces = !namespaces.is_slots_only();
                let mut out = vec![if has_namespaces { SHARD_WITH_NAMESPACES } else { SHARD }];
                put_varint(&mut out, shard.0.into());
                put_slots(&mut out, slots);
                if has_namespaces {
                    out.push(namespace.number());
                    put_bytes(&mut out, &namespaces.encode());
                    put_varint(&mut out, (*version).into());
                }
                out.into()
            }
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let reader = &mut WireReader::new(bytes);
        let record = match reader.u8()? {
            ROOT => Self::Root(Arc::new(Layout::read(reader, false)?)),
            ROOT_WITH_NAMESPACES => Self::Root(Arc::new(Layout::read(reader, true)?)),
            ROOT_WITH_QUOTAS => {
                let quotas = read_quotas(reader)?;
                Self::Root(Arc::new(Layout { quotas, ..Layout::read(reader, true)? }))
            }
            SHARD => Self::Shard(Ownership {
                shard: ShardId(read_u16(reader)?),
                slots: read_slots(reader)?,
                ..Ownership::default()
            }),
            SHARD_WITH_NAMESPACES => Self::Shard(Ownership {
                shard: ShardId(read_u16(reader)?),
                slots: read_slots(reader)?,
                namespace: NamespaceId::new(reader.u8()?.into()).ok_or(DecodeError::Range)?,
                namespaces: read_namespaces(reader)?,
                version: read_u32(reader)?,
            }),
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

fn put_quotas(out: &mut Vec<u8>, quotas: &Quotas) {
    put_varint(out, quotas.len() as u64);
    for (namespace, bytes) in quotas {
        out.push(namespace.number());
        put_varint(out, *bytes);
    }
}

fn read_quotas(reader: &mut WireReader) -> Result<Quotas, DecodeError> {
    let mut quotas = Quotas::new();
    for _ in 0..reader.count(2)? {
        let namespace = NamespaceId::new(reader.u8()?.into()).ok_or(DecodeError::Range)?;
        quotas.insert(namespace, reader.varint()?);
    }
    Ok(quotas)
}

fn put_names(out: &mut Vec<u8>, names: &[String]) {
    put_varint(out, names.len() as u64);
    names.iter().for_each(|name| put_bytes(out, name.as_bytes()));
}

/// Appends a split plan. Every plan has slots, so an empty slot set can serve as the marker for the
/// fields that cluster format 5 adds.
pub(crate) fn put_split(out: &mut Vec<u8>, plan: &Split) {
    for number in [plan.number, plan.parent.0.into(), plan.child.0.into()] {
        put_varint(out, number);
    }
    if !plan.is_slots_only() || plan.slots.count() == 0 {
        put_slots(out, &Slots::default());
        put_bytes(out, &Prefix::encode_all(&plan.prefixes));
        put_bytes(out, &plan.namespaces.encode());
        put_varint(out, plan.parent_version.into());
    }
    put_slots(out, &plan.slots);
    put_names(out, &plan.machines);
}

fn put_move(out: &mut Vec<u8>, Move { shard, from, to, reason, begun_in }: &Move) {
    put_varint(out, shard.0.into());
    for name in [from, to] {
        put_bytes(out, name.as_deref().unwrap_or_default().as_bytes());
    }
    put_bytes(out, reason.as_bytes());
    put_varint(out, *begun_in);
}

fn read_move(reader: &mut WireReader) -> Result<Move, DecodeError> {
    Ok(Move {
        shard: ShardId(read_u16(reader)?),
        from: Some(reader.text()?).filter(|name| !name.is_empty()),
        to: Some(reader.text()?).filter(|name| !name.is_empty()),
        reason: reader.text()?,
        begun_in: reader.varint()?,
    })
}

fn read_names(reader: &mut WireReader) -> Result<Vec<String>, DecodeError> {
    (0..reader.count(1)?).map(|_| reader.text()).collect()
}

pub(crate) fn read_split(reader: &mut WireReader) -> Result<Split, DecodeError> {
    let mut plan = Split {
        number: reader.varint()?,
        parent: ShardId(read_u16(reader)?),
        child: ShardId(read_u16(reader)?),
        slots: read_slots(reader)?,
        ..Split::default()
    };
    if plan.slots.count() == 0 {
        plan.prefixes = read_prefixes(reader)?;
        plan.namespaces = read_namespaces(reader)?;
        plan.parent_version = read_u32(reader)?;
        plan.slots = read_slots(reader)?;
    }
    plan.machines = read_names(reader)?;
    Ok(plan)
}

fn read_prefixes(reader: &mut WireReader) -> Result<Vec<Prefix>, DecodeError> {
    Prefix::decode_all(&reader.bytes()?).ok_or(DecodeError::Range)
}

fn read_namespaces(reader: &mut WireReader) -> Result<Arc<Namespaces>, DecodeError> {
    Namespaces::decode(&reader.bytes()?).map(Arc::new).ok_or(DecodeError::Range)
}

fn read_u32(reader: &mut WireReader) -> Result<u32, DecodeError> {
    u32::try_from(reader.varint()?).map_err(|_| DecodeError::Range)
}

fn read_u16(reader: &mut WireReader) -> Result<u16, DecodeError> {
    u16::try_from(reader.varint()?).map_err(|_| DecodeError::Range)
}

fn read_slots(reader: &mut WireReader) -> Result<Slots, DecodeError> {
    let ranges = (0..reader.count(2)?).map(|_| Ok(read_u16(reader)?..=read_u16(reader)?));
    Slots::new(ranges.collect::<Result<_, DecodeError>>()?).ok_or(DecodeError::Range)
}

fn read_member(reader: &mut WireReader) -> Result<(NodeId, Member), DecodeError> {
    let node = NodeId(reader.varint()?);
    Ok((node, Member { name: reader.text()?, instance: reader.varint()?, ..Member::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_root_that_is_bootstrapped_after_format_4_records_its_format() {
        let [old, new] = [4, 5].map(|format| GroupShardingRole::of_root(2, &[], format).encode());
        assert_eq!(new, [&old[..], &[5]].concat());
        assert_eq!(Layout::decode(old).unwrap().initial_format, None);
        assert_eq!(Layout::decode(new).unwrap().initial_format, Some(5));
    }

    #[test]
    fn namespace_quotas_are_encoded_before_the_other_layout_fields_and_round_trip() {
        let wanted_prefixes = vec![Prefix::new(3, "").unwrap()];
        let plain = Layout { wanted_prefixes, ..Layout::default() };
        let quotas = Quotas::from([(NamespaceId::new(2).unwrap(), 1 << 21)]);
        let layout = Layout { quotas, ..plain.clone() };
        assert_eq!(
            layout.encode(),
            [&[5, 1, 2, 0x80, 0x80, 0x80, 1], &plain.encode()[1..]].concat()
        );
        assert_eq!(*Layout::decode(layout.encode()).unwrap(), layout);
    }

    #[test]
    fn moves_come_back_as_they_were_written() {
        let (name, reason) = (Some("a".to_owned()), "why".to_owned());
        let first = Move { shard: ShardId(2), from: name.clone(), to: None, reason, begun_in: 9 };
        let moves = vec![first, Move { to: name, ..Move::default() }];
        let layout = Layout { moves, leaving: vec![300], ..Layout::default() };
        assert_eq!(*Layout::decode(layout.encode()).unwrap(), layout);
    }

    #[test]
    fn records_with_namespaces_come_back_as_they_were_written() {
        let database = |db| vec![Prefix::new(db, "").unwrap()];
        let map = ShardMap::even(1);
        let plan = Split { number: 7, ..map.plan_namespace(&database(3)).unwrap() };
        let map = Arc::new(map.after(&plan).unwrap());
        let parent = GroupShardingRole::Shard(map.owners()[0].clone());
        let bytes = [&b"\x04\x01\x01\0\xff\x7f\x01\x13\x01"[..], &[0; 15], b"\x02\x03\0\x07"];
        assert_eq!(parent.encode(), bytes.concat());
        assert_eq!(GroupShardingRole::decode(parent.encode()), Ok(parent));

        let split = Some(map.plan_namespace(&database(4)).unwrap());
        let layout = Layout { map, split, wanted_prefixes: database(4), ..Layout::default() };
        assert_eq!(*Layout::decode(layout.encode()).unwrap(), layout);
    }

    #[test]
    fn the_root_record_and_the_shard_record_have_fixed_encodings_and_round_trip() {
        let (name, peer_addr) = ("a".to_owned(), "not kept".to_owned());
        let member = Member { name, instance: 7, peer_addr, ..Member::default() };
        let root = GroupShardingRole::of_root(2, &[(NodeId(1), member)], 4);
        let shard = GroupShardingRole::Shard(ShardMap::even(2).owner(ShardId(2)).unwrap().clone());
        let of_root =
            b"\x01\x01\x02\x01\x00\xff\x3f\x01\x80\x40\xff\x7f\x01\x01\x01a\x07\0\0\0\0\x02\0\0";
        for (record, bytes) in [(root, &of_root[..]), (shard, b"\x02\x02\x01\x80\x40\xff\x7f")] {
            assert_eq!(record.encode(), bytes);
            assert_eq!(GroupShardingRole::decode(record.encode()), Ok(record));
        }
    }
}
