//! The identity of a data directory: a small file that is replaced atomically, and read before
//! anything else.
//!
//! `"QUORNODE" | format u8 | crc32c u32 LE of the rest | cluster | node | name | instance |
//! lost number | peers | pledge | engine`, and `removed` where the node was removed, and
//! `removed | new cluster` where its cluster was taken over, and
//! `removed | new cluster | shards | shard | split | parent` with shards

use std::io;
use std::path::Path;

use quorate_api::shards::ShardId;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
use quorate_consensus::peers::ClusterId;
use quorate_engine::EngineKind;
use quorate_env::disk::{DirLock, read_file, replace_file};
use quorate_env::{Disk, Rng};

const MAGIC: &[u8; 8] = b"QUORNODE";
/// The format written with shards, so that no version without them opens the directory.
const FORMAT: u8 = 5;
/// The format written for a node whose cluster was taken over.
const FORMAT_OF_TAKEN_OVER: u8 = 4;
/// The format written for a node that was removed.
const FORMAT_OF_REMOVED: u8 = 3;
/// The format written for a node that was not removed, so that older versions can read it.
const FORMAT_OF_MEMBERS: u8 = 2;
/// The first format. It has no pledge and no kind of engine; the engine is then the memory one.
const FORMAT_OF_MEMORY: u8 = 1;
/// Numbers of the engines.
const MEMORY: u8 = 1;
const DISK: u8 = 2;
const HEADER_BYTES: usize = 13;
/// The file's name.
pub const FILE: &str = "identity";
/// The lock on this file protects the whole directory.
pub const LOCK: &str = "lock";

/// The identity of a node. It lasts as long as its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The cluster; 0 while it is in none.
    pub cluster: ClusterId,
    /// Its number; 0 while it is in no cluster.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// A random number, chosen when the directory was made.
    pub instance: u64,
    /// The number it had before it lost part of its log; 0: none.
    pub lost_node: NodeId,
    /// The last known addresses of the other members. The node asks there after damage.
    pub peers: Vec<String>,
    /// The cluster that it has pledged to bootstrap, for good; 0: none.
    pub pledge: ClusterId,
    /// The engine that its data is kept in.
    pub engine: EngineKind,
    /// In the root's directory: the number of shards, whose directories have been made. 0: none.
    pub shards: u16,
    /// In a shard's directory: which shard it is. 0: none.
    pub shard: u16,
    /// In a shard's directory: the split for whose learner it was made.
    pub origin: Option<SplitOrigin>,
    /// Whether it was removed from the cluster. Its log may not say so, and after a restart there
    /// may be no member left to tell it.
    pub removed: bool,
    /// The cluster that has taken the place of this node's. The node then never serves again.
    pub taken_over_by: Option<ClusterId>,
}

/// The split for whose learner a directory was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitOrigin {
    /// Its number.
    pub split: u64,
    /// The group that is split.
    pub parent: ShardId,
}

/// Why a data directory can't be used. Nothing in it was touched.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The device failed.
    #[error("data directory {dir}: {source}")]
    Io {
        /// The directory.
        dir: String,
        /// The error of the device.
        source: io::Error,
    },
    /// Another process uses it.
    #[error(
        "data directory {dir} is in use by another process; stop that one first, or give this node \
         a directory of its own"
    )]
    Locked {
        /// The directory.
        dir: String,
    },
    /// It is no directory.
    #[error("{dir} is a file; give a directory, or the name of a new one")]
    File {
        /// The path that was given.
        dir: String,
    },
    /// It holds something else.
    #[error("{dir} is not empty and not a Quorate data directory; give an empty or new one")]
    Foreign {
        /// The directory.
        dir: String,
    },
    /// A newer version has written it.
    #[error(
        "data directory {dir} has format {found}, this binary knows {FORMAT}; start it with the \
         version that wrote it"
    )]
    Newer {
        /// The directory.
        dir: String,
        /// Its format.
        found: u8,
    },
    /// The identity file is damaged.
    #[error(
        "{dir}/identity is damaged ({what}); this node can't know who it is: move the directory \
         away, start the node again, and let it take its old place (`quorate member replace`)"
    )]
    Damaged {
        /// The directory.
        dir: String,
        /// What is wrong, and where.
        what: String,
    },
    /// Its data is kept in another kind of engine.
    #[error(
        "data directory {dir} was made with the {found} engine and can't be opened with the \
         {asked} engine; to change a member's engine, replace it by a new node (`quorate member \
         replace`); for a single node, make a backup and restore it into a new directory (`quorate \
         backup create`, `quorate backup restore`)"
    )]
    OtherEngine {
        /// The directory.
        dir: String,
        /// Its kind of engine.
        found: EngineKind,
        /// The engine that was asked for.
        asked: EngineKind,
    },
    /// Its node has left its cluster for good.
    #[error(
        "data directory {dir} belongs to a node that was removed from the cluster for good; to add \
         one again, give it a new id and a new directory (if the whole cluster is lost, `quorate \
         recover` still reads this one)"
    )]
    Removed {
        /// The directory.
        dir: String,
    },
    /// It belongs to another node.
    #[error(
        "data directory {dir} belongs to node {found:?}, not to {asked:?}; a node keeps its name \
         for life: start it under that name, or give the new node an empty directory"
    )]
    OtherName {
        /// The directory.
        dir: String,
        /// The name of the directory's node.
        found: String,
        /// The name that was asked for.
        asked: String,
    },
}

impl Identity {
    /// True for the root or a shard of a cluster with shards.
    pub fn has_shards(&self) -> bool {
        self.shards != 0 || self.shard != 0
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_varint(&mut body, self.cluster.0);
        put_varint(&mut body, self.node.0);
        put_bytes(&mut body, self.name.as_bytes());
        put_varint(&mut body, self.instance);
        put_varint(&mut body, self.lost_node.0);
        put_varint(&mut body, self.peers.len() as u64);
        for peer in &self.peers {
            put_bytes(&mut body, peer.as_bytes());
        }
        put_varint(&mut body, self.pledge.0);
        body.push(match self.engine {
            EngineKind::Memory => MEMORY,
            EngineKind::Disk => DISK,
        });
        let mut out = MAGIC.to_vec();
        if self.has_shards() {
            body.push(self.removed.into());
            put_varint(&mut body, self.taken_over_by.unwrap_or_default().0);
            put_varint(&mut body, self.shards.into());
            put_varint(&mut body, self.shard.into());
            let SplitOrigin { split, parent } = self.origin.unwrap_or_default();
            [split, parent.0.into()].into_iter().for_each(|it| put_varint(&mut body, it));
            out.push(FORMAT);
        } else if let Some(cluster) = self.taken_over_by {
            body.push(self.removed.into());
            put_varint(&mut body, cluster.0);
            out.push(FORMAT_OF_TAKEN_OVER);
        } else if self.removed {
            body.push(1);
            out.push(FORMAT_OF_REMOVED);
        } else {
            out.push(FORMAT_OF_MEMBERS);
        }
        out.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        out.extend_from_slice(&body);
        out
    }

    /// The identity in a file's `bytes`.
    ///
    /// # Errors
    /// It is none, or damaged.
    pub fn of(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        let known =
            bytes.starts_with(MAGIC) && bytes.get(MAGIC.len()).is_some_and(|it| *it <= FORMAT);
        if known { Self::decode(bytes) } else { Err(DecodeError::Range) }
    }

    fn decode(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        let header = bytes.first_chunk::<HEADER_BYTES>().ok_or(DecodeError::Short)?;
        let [.., format, s0, s1, s2, s3] = *header;
        if !(FORMAT_OF_MEMORY..=FORMAT).contains(&format) {
            return Err(DecodeError::Range);
        }
        let sum = u32::from_le_bytes([s0, s1, s2, s3]);
        let body = bytes::Bytes::from(bytes).slice(HEADER_BYTES..);
        if crc32c::crc32c(&body) != sum {
            return Err(DecodeError::Range);
        }
        let mut reader = Reader::new(body);
        let mut identity = Self {
            cluster: ClusterId(reader.varint()?),
            node: NodeId(reader.varint()?),
            name: reader.text()?,
            instance: reader.varint()?,
            lost_node: NodeId(reader.varint()?),
            peers: Vec::new(),
            pledge: ClusterId(0),
            engine: EngineKind::Memory,
            shards: 0,
            shard: 0,
            origin: None,
            removed: false,
            taken_over_by: None,
        };
        for _ in 0..reader.count(1)? {
            identity.peers.push(reader.text()?);
        }
        if format != FORMAT_OF_MEMORY {
            identity.pledge = ClusterId(reader.varint()?);
            identity.engine = match reader.u8()? {
                MEMORY => EngineKind::Memory,
                DISK => EngineKind::Disk,
                _ => return Err(DecodeError::Range),
            };
        }
        if format >= FORMAT_OF_REMOVED {
            identity.removed = reader.bool()?;
        }
        if format >= FORMAT_OF_TAKEN_OVER {
            identity.taken_over_by = Some(ClusterId(reader.varint()?)).filter(|it| it.0 != 0);
        }
        if format == FORMAT {
            let small = |number| u16::try_from(number).map_err(|_| DecodeError::Range);
            (identity.shards, identity.shard) =
                (small(reader.varint()?)?, small(reader.varint()?)?);
            let (split, parent) = (reader.varint()?, ShardId(small(reader.varint()?)?));
            identity.origin = (split != 0).then_some(SplitOrigin { split, parent });
        }
        reader.end()?;
        Ok(identity)
    }

    /// True when this node never starts again.
    pub fn has_ended(&self) -> bool {
        self.removed || self.taken_over_by.is_some()
    }

    /// Makes this the directory's identity, durably.
    ///
    /// # Errors
    /// The device failed. The old identity stays valid.
    pub fn save(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        replace_file(disk, &dir.join(FILE), &self.encode())
    }
}

/// Whether `dir` has an identity.
///
/// # Errors
/// The device failed.
pub fn is_there(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    disk.exists(&dir.join(FILE))
}

/// Reads the identity of `dir`, and changes nothing.
pub fn look(disk: &dyn Disk, dir: &Path) -> Option<Identity> {
    let bytes = read_file(disk, &dir.join(FILE)).ok()?;
    bytes.starts_with(MAGIC).then(|| Identity::decode(bytes).ok()).flatten()
}

/// Locks `dir` and reads its identity. A new or empty directory gets one with `name`. So does one
/// whose node has only waited for a cluster so far.
///
/// # Errors
/// [`IdentityError`].
pub fn open(
    disk: &dyn Disk,
    rng: &dyn Rng,
    dir: &Path,
    name: &str,
    engine: EngineKind,
) -> Result<(Identity, Box<dyn DirLock>), IdentityError> {
    let text = dir.display().to_string();
    let failed = |source: io::Error| IdentityError::Io { dir: text.clone(), source };
    disk.create_dir_all(dir).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            IdentityError::File { dir: text.clone() }
        }
        _ => failed(source),
    })?;
    let files = disk.list(dir).map_err(failed)?;
    let known = files.iter().any(|file| file == FILE);
    let ours = |file: &String| file == LOCK || file == "lost+found/" || file.ends_with(".tmp");
    // Check for a log first: the advice to use an empty directory could make an operator delete a
    // node's data.
    let has_log = disk.exists(&dir.join("log").join("manifest")).map_err(failed)?;
    let lost = |what: &str| IdentityError::Damaged { dir: text.clone(), what: what.to_owned() };
    if !known && has_log {
        return Err(lost("it is missing, although there is a log"));
    }
    if !known && !files.iter().all(ours) {
        return Err(IdentityError::Foreign { dir: text });
    }
    let lock = disk.lock(&dir.join(LOCK)).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => IdentityError::Locked { dir: text.clone() },
        _ => failed(source),
    })?;
    let begin = || {
        let instance = rng.next_u64() | 1;
        let identity = Identity { name: name.to_owned(), instance, engine, ..Identity::default() };
        identity.save(disk, dir).map_err(failed).map(|()| identity)
    };
    if !known {
        return Ok((begin()?, lock));
    }
    let bytes = read_file(disk, &dir.join(FILE)).map_err(failed)?;
    if !bytes.starts_with(MAGIC) && has_log {
        let length = bytes.len();
        return Err(lost(&format!(
            "its {length} bytes do not begin as they should, although there is a log"
        )));
    }
    if !bytes.starts_with(MAGIC) {
        return Err(IdentityError::Foreign { dir: text });
    }
    if let Some(found) = bytes.get(MAGIC.len()).copied().filter(|found| *found > FORMAT) {
        return Err(IdentityError::Newer { dir: text, found });
    }
    let length = bytes.len();
    let identity = Identity::decode(bytes).map_err(|error| {
        let what = if length < HEADER_BYTES {
            format!("it ends at byte {length}, within its header")
        } else {
            format!("{error}; the checksum at byte 9 covers bytes {HEADER_BYTES} to {length}")
        };
        IdentityError::Damaged { dir: text.clone(), what }
    })?;
    // A node that has only waited has promised nothing, so it may change its name or engine. It
    // gets a new instance, so that nobody mistakes it for the old node.
    let has_only_waited = identity.cluster.0 == 0 && identity.pledge.0 == 0 && !identity.removed;
    if has_only_waited && (identity.name != name || identity.engine != engine) {
        return Ok((begin()?, lock));
    }
    if identity.name != name {
        let (found, asked) = (identity.name, name.to_owned());
        return Err(IdentityError::OtherName { dir: text, found, asked });
    }
    if identity.engine != engine {
        let (found, asked) = (identity.engine, engine);
        return Err(IdentityError::OtherEngine { dir: text, found, asked });
    }
    Ok((identity, lock))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_an_identity_are_fixed_and_come_back() {
        let identity = Identity {
            cluster: ClusterId(5),
            node: NodeId(2),
            name: "n2".to_owned(),
            instance: 9,
            lost_node: NodeId(8),
            peers: vec!["a:1".to_owned()],
            pledge: ClusterId(7),
            engine: EngineKind::Memory,
            shards: 0,
            shard: 0,
            origin: None,
            removed: false,
            taken_over_by: None,
        };
        let bytes = identity.encode();
        assert_eq!(bytes[..9], *b"QUORNODE\x02");
        assert_eq!(bytes[13..], [5, 2, 2, b'n', b'2', 9, 8, 1, 3, b'a', b':', b'1', 7, 1]);
        assert_eq!(Identity::decode(bytes), Ok(identity.clone()));
        let on_disk = Identity { engine: EngineKind::Disk, ..identity.clone() };
        let bytes = on_disk.encode();
        assert_eq!(bytes.last(), Some(&2));
        assert_eq!(Identity::decode(bytes), Ok(on_disk));
        let removed = Identity { removed: true, ..identity.clone() };
        let bytes = removed.encode();
        assert_eq!(bytes[..9], *b"QUORNODE\x03");
        assert_eq!(bytes[13..], [5, 2, 2, b'n', b'2', 9, 8, 1, 3, b'a', b':', b'1', 7, 1, 1]);
        assert_eq!(Identity::decode(bytes), Ok(removed));
        let taken_over = Identity { taken_over_by: Some(ClusterId(6)), ..identity.clone() };
        let bytes = taken_over.encode();
        assert_eq!((bytes[8], &bytes[25..]), (4, &[7, 1, 0, 6][..]));
        assert_eq!(Identity::decode(bytes), Ok(taken_over));
        let root = Identity { shards: 4, ..identity.clone() };
        let bytes = root.encode();
        assert_eq!((bytes[8], &bytes[25..]), (5, &[7, 1, 0, 0, 4, 0, 0, 0][..]));
        assert_eq!(Identity::decode(bytes), Ok(root));
        let origin = Some(SplitOrigin { split: 9, parent: ShardId(1) });
        let learner = Identity { shard: 2, origin, ..identity.clone() };
        assert_eq!(learner.encode()[29..], [0, 2, 9, 1]);
        assert_eq!(Identity::decode(learner.encode()), Ok(learner));
        let first = [5, 2, 2, b'n', b'2', 9, 8, 1, 3, b'a', b':', b'1'];
        let sum = crc32c::crc32c(&first).to_le_bytes();
        let bytes = [&b"QUORNODE\x01"[..], &sum, &first].concat();
        assert_eq!(Identity::decode(bytes), Ok(Identity { pledge: ClusterId(0), ..identity }));
    }

    #[test]
    fn a_flipped_bit_is_noticed() {
        let bytes = Identity { name: "n1".to_owned(), ..Identity::default() }.encode();
        for bit in 8 * 8..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Identity::decode(damaged).is_err(), "bit {bit}");
        }
    }
}
