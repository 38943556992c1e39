//! Defines the shard information in a handshake, which selects the replica on the accepting node
//! that a connection is for.

use std::io;
use std::time::Duration;

use quorate_env::Stream;
use quorate_env::mux::{PEER_MAGIC, replay};
use tokio::io::AsyncReadExt as _;

use super::dial::take_message;
use super::{ClusterId, Hello};
use crate::codec::{DecodeError, WireReader, put_varint};

/// How long a shard member's connection may be rejected before it logs a warning. Every shard move
/// causes brief rejections, because nodes learn of its steps at different times.
pub const PASSING_REFUSAL: Duration = Duration::from_secs(10);

/// The start of a rejection that is a normal step of a shard split, because the parent's members
/// and the learners do not perform the split's steps simultaneously. Peers compare this text.
pub const IN_SPLIT: &str = "in a split";

/// A node's role in a sharded cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeShardingRole {
    /// The node has no shards. If it is in no cluster yet, it may still join a sharded one.
    #[default]
    None,
    /// The node is embedded in a program that can't run shards. Encoded like
    /// [`NodeShardingRole::None`].
    Unsupported,
    /// The sender is its node's replica of the root group, the Raft group that manages the shards,
    /// or wants to become one.
    Root {
        /// The number of shards.
        shards: u16,
    },
    /// The sender is its node's replica of a shard.
    Shard {
        /// The shard's number, starting at 1.
        shard: u16,
        /// The root group's cluster ID, which is the only ID that a joining member knows.
        root: ClusterId,
    },
    /// The sender is a learner in a shard split, and is connecting to a member of the parent. To
    /// the other learners, it already identifies itself as a member of the child.
    Split {
        /// The shard that is being split, or 0 for the root group.
        parent: u16,
        /// The root group's cluster ID.
        root: ClusterId,
        /// The sequence number that identifies the split.
        number: u64,
    },
}

const ROOT: u8 = 1;
const SHARD: u8 = 2;
const SPLIT: u8 = 3;

impl NodeShardingRole {
    /// Returns the shard that the handshake is for, or 0 if it is not for a shard.
    pub fn shard(self) -> u16 {
        if let Self::Shard { shard, .. } = self.called() { shard } else { 0 }
    }

    /// Returns the role by which the connection is routed: for a learner in a shard split, the role
    /// of a member of the parent group. Other roles are unchanged.
    fn called(self) -> Self {
        match self {
            Self::Split { parent: 0, .. } => Self::None,
            Self::Split { parent, root, .. } => Self::Shard { shard: parent, root },
            other => other,
        }
    }

    /// Returns the number of shards for a root group member, and 0 for any other role.
    pub fn shards(self) -> u16 {
        if let Self::Root { shards } = self { shards } else { 0 }
    }

    /// Encodes the role. Writes nothing without shards.
    pub(super) fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::None | Self::Unsupported => {}
            Self::Root { shards } => {
                out.push(ROOT);
                put_varint(out, shards.into());
            }
            Self::Shard { shard, root } => {
                out.push(SHARD);
                put_varint(out, shard.into());
                put_varint(out, root.0);
            }
            Self::Split { parent, root, number } => {
                out.push(SPLIT);
                [parent.into(), root.0, number].into_iter().for_each(|it| put_varint(out, it));
            }
        }
    }

    /// Decodes the role. Ignores an unknown tag, which belongs to a later version.
    pub(super) fn read(reader: &mut WireReader) -> Result<Self, DecodeError> {
        let number = |reader: &mut WireReader| {
            u16::try_from(reader.varint()?).ok().filter(|it| *it > 0).ok_or(DecodeError::Range)
        };
        Ok(match reader.u8() {
            Ok(ROOT) => Self::Root { shards: number(reader)? },
            Ok(SHARD) => Self::Shard { shard: number(reader)?, root: ClusterId(reader.varint()?) },
            Ok(SPLIT) => Self::Split {
                parent: u16::try_from(reader.varint()?).map_err(|_| DecodeError::Range)?,
                root: ClusterId(reader.varint()?),
                number: reader.varint()?,
            },
            Ok(_) | Err(_) => Self::None,
        })
    }

    /// Returns why a node with this role cannot connect to a node with the role `other`.
    pub(super) fn mismatch(self, other: Self) -> Option<String> {
        let (own, other) = (self.called(), other.called());
        match (own, other) {
            (Self::Unsupported, Self::Root { .. }) => Some(
                "the cluster has shards, and a sharded cluster does not support embedded nodes: \
                 use `quorate serve`"
                    .to_owned(),
            ),
            (Self::Shard { .. }, _) | (_, Self::Shard { .. }) if own != other => {
                let shard = self.shard().max(other.shard());
                Some(format!(
                    "only one of the two nodes is a member of shard {shard} of this cluster"
                ))
            }
            _ => None,
        }
    }
}

/// Reads HELLO, and returns the shard that it names (or 0) and a stream that replays the bytes
/// read. The peer is not authenticated yet: the member that receives the stream performs the
/// handshake.
///
/// # Errors
/// The connection failed, or does not start with a peer handshake.
pub async fn named_shard(mut stream: Box<dyn Stream>) -> io::Result<(u16, Box<dyn Stream>)> {
    let mut magic = [0; PEER_MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    let said = take_message(&mut stream).await?;
    let length = u32::try_from(said.len()).map_err(io::Error::other)?;
    let read = [&magic[..], &length.to_le_bytes(), &said].concat();
    // Route a malformed HELLO to the root group's member, which reports the error to the dialler.
    let shard = Hello::decode(said).map_or(0, |(hello, _)| hello.info.sharding.shard());
    Ok((shard, replay(read, stream)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT_OF_4: NodeShardingRole = NodeShardingRole::Root { shards: 4 };

    fn shard(shard: u16, root: u64) -> NodeShardingRole {
        NodeShardingRole::Shard { shard, root: ClusterId(root) }
    }

    #[test]
    fn a_sharding_role_has_a_stable_encoding_and_round_trips() {
        let cases =
            [(NodeShardingRole::None, &[][..]), (ROOT_OF_4, &[1, 4]), (shard(3, 9), &[2, 3, 9])];
        let split = NodeShardingRole::Split { parent: 0, root: ClusterId(9), number: 5 };
        for (sharding, bytes) in cases.into_iter().chain([(split, &[3, 0, 9, 5][..])]) {
            let mut out = Vec::new();
            sharding.put(&mut out);
            assert_eq!(out, bytes);
            assert_eq!(NodeShardingRole::read(&mut WireReader::new(out.into())), Ok(sharding));
        }
    }

    #[test]
    fn a_shard_replica_accepts_only_peers_of_the_same_shard_and_cluster() {
        assert_eq!(shard(1, 9).mismatch(shard(1, 9)), None);
        for other in [
            shard(2, 9),
            shard(1, 8),
            ROOT_OF_4,
            NodeShardingRole::None,
            NodeShardingRole::Unsupported,
        ] {
            assert!(shard(1, 9).mismatch(other).is_some(), "{other:?}");
            assert!(other.mismatch(shard(1, 9)).is_some(), "{other:?}");
        }
        assert_eq!(NodeShardingRole::None.mismatch(ROOT_OF_4), None);
        assert!(NodeShardingRole::Unsupported.mismatch(ROOT_OF_4).is_some());
    }
}
