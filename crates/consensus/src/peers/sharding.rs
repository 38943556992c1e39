//! Defines the shard information in a handshake, which selects the replica on the accepting node
//! that a connection is for.

use std::io;
use std::time::Duration;

use quorate_env::Stream;
use quorate_env::mux::{PEER_MAGIC, replay};
use tokio::io::AsyncReadExt as _;

use super::dial::take_message;
use super::{ClusterId, Hello};
use crate::codec::{DecodeError, Reader, put_varint};

/// How a refusal begins that every split has: the members of the parent and the learners do not
/// take its steps at one moment.
pub const IN_A_SPLIT: &str = "in a split, ";

/// The member of a shard warns only of refusals that last longer. Every move has shorter ones,
/// because the machines learn of its steps one after another.
pub const PASSING_REFUSAL: Duration = Duration::from_secs(10);

/// A node's part in a cluster with shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharding {
    /// It has no shards. While it is in no cluster, it may still join one that has.
    #[default]
    None,
    /// Its program can't run shards. In a handshake this looks like [`Sharding::None`].
    Unsupported,
    /// It is the member of the root on its machine, or wants to be.
    Root {
        /// The number of shards.
        shards: u16,
    },
    /// It is the member of a shard on its machine.
    Shard {
        /// Which one, from 1.
        shard: u16,
        /// The cluster of the root. A member that joins knows no other id.
        root: ClusterId,
    },
    /// It is the learner of a split, and calls a member of the parent. To its other learners it is
    /// a member of the child already.
    Split {
        /// The shard that is split; 0: the root.
        parent: u16,
        /// The cluster of the root.
        root: ClusterId,
        /// The number of the split.
        number: u64,
    },
}

const ROOT: u8 = 1;
const SHARD: u8 = 2;
const SPLIT: u8 = 3;

impl Sharding {
    /// The shard; 0 for every other node.
    pub fn shard(self) -> u16 {
        if let Self::Shard { shard, .. } = self.called() { shard } else { 0 }
    }

    /// The learner of a split counts as a member of the group that it calls.
    fn called(self) -> Self {
        match self {
            Self::Split { parent: 0, .. } => Self::None,
            Self::Split { parent, root, .. } => Self::Shard { shard: parent, root },
            other => other,
        }
    }

    /// The number of shards of a root; 0 for every other node.
    pub fn shards(self) -> u16 {
        if let Self::Root { shards } = self { shards } else { 0 }
    }

    /// Without shards it writes nothing, because 0.1.0 refuses a longer message.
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

    /// Other bytes at this place are those of a later version, and are left out.
    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let number = |reader: &mut Reader| {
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

    /// Why this node must not go on with a handshake with `other`. The dialler checks this before
    /// its proof: an earlier release would take the member of a shard for a node that joins.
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

/// Reads HELLO, and returns the shard that it names, or 0, and the connection from its first byte.
/// Nothing is proved yet: the member that gets the connection does the whole handshake.
///
/// # Errors
/// The connection failed, or does not begin as that of a member.
pub async fn named_shard(mut stream: Box<dyn Stream>) -> io::Result<(u16, Box<dyn Stream>)> {
    let mut magic = [0; PEER_MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    let said = take_message(&mut stream).await?;
    let length = u32::try_from(said.len()).map_err(io::Error::other)?;
    let read = [&magic[..], &length.to_le_bytes(), &said].concat();
    // The root tells a dialler what is wrong with its message.
    let shard = Hello::decode(said).map_or(0, |(hello, _)| hello.info.sharding.shard());
    Ok((shard, replay(read, stream)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT_OF_4: Sharding = Sharding::Root { shards: 4 };

    fn shard(shard: u16, root: u64) -> Sharding {
        Sharding::Shard { shard, root: ClusterId(root) }
    }

    #[test]
    fn its_bytes_are_fixed_and_come_back() {
        let cases = [(Sharding::None, &[][..]), (ROOT_OF_4, &[1, 4]), (shard(3, 9), &[2, 3, 9])];
        let split = Sharding::Split { parent: 0, root: ClusterId(9), number: 5 };
        for (sharding, bytes) in cases.into_iter().chain([(split, &[3, 0, 9, 5][..])]) {
            let mut out = Vec::new();
            sharding.put(&mut out);
            assert_eq!(out, bytes);
            assert_eq!(Sharding::read(&mut Reader::new(out.into())), Ok(sharding));
        }
    }

    #[test]
    fn the_member_of_a_shard_speaks_only_to_that_shard_of_its_own_cluster() {
        assert_eq!(shard(1, 9).mismatch(shard(1, 9)), None);
        for other in [shard(2, 9), shard(1, 8), ROOT_OF_4, Sharding::None, Sharding::Unsupported] {
            assert!(shard(1, 9).mismatch(other).is_some(), "{other:?}");
            assert!(other.mismatch(shard(1, 9)).is_some(), "{other:?}");
        }
        assert_eq!(Sharding::None.mismatch(ROOT_OF_4), None);
        assert!(Sharding::Unsupported.mismatch(ROOT_OF_4).is_some());
    }
}
