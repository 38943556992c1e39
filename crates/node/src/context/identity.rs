//! Reads and writes the identity file of a data directory. The file is replaced atomically, and is
//! the first file read at startup.
//!
//! `"QUORNODE" | format u8 | crc32c u32 LE of the rest | cluster | node | name | instance | lost
//! node | peers | pledge | engine`
//!
//! A removed node appends `removed`. A node whose cluster was taken over appends `removed | new
//! cluster`. A member of a sharded cluster appends `removed | new cluster | shards | shard | split
//! | parent`.

use std::io;
use std::path::Path;

use quorate_api::shards::ShardId;
use quorate_consensus::NodeId;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
use quorate_consensus::peers::ClusterId;
use quorate_engine::EngineKind;
use quorate_env::disk::{DirLock, read_file, replace_file};
use quorate_env::{Disk, Rng};

const MAGIC: &[u8; 8] = b"QUORNODE";
/// The format written in a sharded cluster, so that versions without shard support refuse to open
/// the directory.
const FORMAT: u8 = 5;
/// The format written for a node whose cluster was taken over.
const FORMAT_TAKEN_OVER: u8 = 4;
/// The format written for a node that was removed.
const FORMAT_REMOVED: u8 = 3;
/// The format written for a node that was not removed, so that older versions can read it.
const FORMAT_MEMBER: u8 = 2;
/// The oldest format. It stores no bootstrap pledge and no engine kind, and implies the memory
/// engine.
const FORMAT_MEMORY_ONLY: u8 = 1;
/// The tags that encode the storage engine in the identity file.
const MEMORY: u8 = 1;
const DISK: u8 = 2;
const HEADER_BYTES: usize = 13;
/// The name of the identity file.
pub const FILE: &str = "identity";
/// The lock on this file protects the whole directory.
pub const LOCK: &str = "lock";
/// The file with which an operator permits the directory to bootstrap a cluster.
pub(crate) const PERMIT: &str = "bootstrap-permit";

/// The identity of a node. It lasts as long as its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The cluster ID, or 0 until the node joins a cluster.
    pub cluster: ClusterId,
    /// The node ID, or 0 while the node is not a member.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// A random ID for this data directory, chosen when the directory was created.
    pub instance: u64,
    /// The node ID that this node gave up after losing part of its log, or 0.
    pub lost_node: NodeId,
    /// The last known addresses of the other members. After data corruption, the node rejoins
    /// through these addresses.
    pub peers: Vec<String>,
    /// The ID of the cluster that this node has irrevocably agreed to bootstrap, or 0.
    pub pledge: ClusterId,
    /// The storage engine that holds this directory's data.
    pub engine: EngineKind,
    /// In the root group's directory: the number of shards at bootstrap or restore, or 1 if the
    /// cluster was first split later. It is 0 for an unsharded cluster.
    pub shards: u16,
    /// The ID of the shard that this directory stores, or 0 if it is not a shard's directory.
    pub shard: u16,
    /// The shard split that created this directory for a replica of the new shard, if any.
    pub origin: Option<SplitOrigin>,
    /// Whether this node was removed from the cluster. The removal is stored here because the
    /// node's log may not contain it, and after a restart no member may be left to notify the node.
    pub removed: bool,
    /// The ID of the new cluster that a standby formed to replace this node's cluster. Once this is
    /// set, the node never serves again.
    pub taken_over_by: Option<ClusterId>,
}

/// Identifies the shard split that created a data directory for a replica of the new shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitOrigin {
    /// The sequence number of the split.
    pub split: u64,
    /// The group that is split.
    pub parent: ShardId,
}

/// The reason why a data directory cannot be opened. Its data has not been modified.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A disk operation failed.
    #[error("data directory {dir}: {source}")]
    Io {
        /// The directory.
        dir: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process has locked the data directory.
    #[error(
        "data directory {dir} is in use by another process; stop that process first, or use a \
         different directory for this node"
    )]
    Locked {
        /// The directory.
        dir: String,
    },
    /// The path is not a directory.
    #[error("{dir} is a file, or is below a file; specify a directory as the data directory")]
    File {
        /// The path that was given.
        dir: String,
    },
    /// The directory is neither empty nor a Quorate data directory.
    #[error(
        "{dir} is not empty and not a Quorate data directory; specify an empty or new directory"
    )]
    Foreign {
        /// The directory.
        dir: String,
    },
    /// A newer version has written the directory in an unsupported format.
    #[error(
        "data directory {dir} has format {found}, but this binary supports only up to format \
         {FORMAT}; start the node with the version that wrote the directory"
    )]
    Newer {
        /// The directory.
        dir: String,
        /// The format version of the identity file.
        found: u8,
    },
    /// The identity file is damaged.
    #[error(
        "{dir}/identity is damaged ({what}), so this node can't tell which member it is: move the \
         directory away, start the node again, and add it as a replacement for the old member \
         (`quorate member replace`)"
    )]
    Damaged {
        /// The directory.
        dir: String,
        /// A description of the corruption and its position in the file.
        what: String,
    },
    /// The directory was created with a different storage engine.
    #[error(
        "data directory {dir} was created with the {found} engine and can't be opened with the \
         {asked} engine; to change a member's engine, replace the member with a new node (`quorate \
         member replace`); for a single node, create a backup and restore it into a new directory \
         (`quorate backup create`, `quorate backup restore`)"
    )]
    OtherEngine {
        /// The directory.
        dir: String,
        /// The engine that created the directory.
        found: EngineKind,
        /// The configured engine.
        asked: EngineKind,
    },
    /// The directory's node was permanently removed from its cluster.
    #[error(
        "data directory {dir} belongs to a node that was removed from the cluster permanently; to \
         add the node again, give it a new id and a new directory (if the whole cluster is lost, \
         `quorate recover` can still read this directory)"
    )]
    Removed {
        /// The directory.
        dir: String,
    },
    /// The directory belongs to a node with a different name.
    #[error(
        "data directory {dir} belongs to node {found:?}, not to {asked:?}; a node can't be \
         renamed: start it with its original id, or give the new node an empty directory"
    )]
    OtherName {
        /// The directory.
        dir: String,
        /// The name of the directory's node.
        found: String,
        /// The configured node name.
        asked: String,
    },
}

impl Identity {
    /// Returns true if this directory belongs to a sharded cluster, as the root group or as a
    /// shard.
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
            put_varint(&mut body, split);
            put_varint(&mut body, parent.0.into());
            out.push(FORMAT);
        } else if let Some(cluster) = self.taken_over_by {
            body.push(self.removed.into());
            put_varint(&mut body, cluster.0);
            out.push(FORMAT_TAKEN_OVER);
        } else if self.removed {
            body.push(1);
            out.push(FORMAT_REMOVED);
        } else {
            out.push(FORMAT_MEMBER);
        }
        out.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        out.extend_from_slice(&body);
        out
    }

    /// Decodes the contents of an identity file.
    ///
    /// # Errors
    /// The bytes are not a supported identity file, or are corrupt.
    pub fn of(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        let known =
            bytes.starts_with(MAGIC) && bytes.get(MAGIC.len()).is_some_and(|it| *it <= FORMAT);
        if known { Self::decode(bytes) } else { Err(DecodeError::Range) }
    }

    fn decode(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        let header = bytes.first_chunk::<HEADER_BYTES>().ok_or(DecodeError::Short)?;
        let [.., format, s0, s1, s2, s3] = *header;
        if !(FORMAT_MEMORY_ONLY..=FORMAT).contains(&format) {
            return Err(DecodeError::Range);
        }
        let sum = u32::from_le_bytes([s0, s1, s2, s3]);
        let body = bytes::Bytes::from(bytes).slice(HEADER_BYTES..);
        if crc32c::crc32c(&body) != sum {
            return Err(DecodeError::Range);
        }
        let mut reader = WireReader::new(body);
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
        if format != FORMAT_MEMORY_ONLY {
            identity.pledge = ClusterId(reader.varint()?);
            identity.engine = match reader.u8()? {
                MEMORY => EngineKind::Memory,
                DISK => EngineKind::Disk,
                _ => return Err(DecodeError::Range),
            };
        }
        if format >= FORMAT_REMOVED {
            identity.removed = reader.bool()?;
        }
        if format >= FORMAT_TAKEN_OVER {
            identity.taken_over_by = Some(ClusterId(reader.varint()?)).filter(|it| it.0 != 0);
        }
        if format == FORMAT {
            let to_u16 = |number| u16::try_from(number).map_err(|_| DecodeError::Range);
            identity.shards = to_u16(reader.varint()?)?;
            identity.shard = to_u16(reader.varint()?)?;
            let split = reader.varint()?;
            let parent = ShardId(to_u16(reader.varint()?)?);
            identity.origin = (split != 0).then_some(SplitOrigin { split, parent });
        }
        reader.end()?;
        Ok(identity)
    }

    /// Returns true if this node must never start again, because it was removed or its cluster was
    /// taken over.
    pub fn has_ended(&self) -> bool {
        self.removed || self.taken_over_by.is_some()
    }

    /// Atomically and durably replaces the identity file in `dir`.
    ///
    /// # Errors
    /// A disk operation failed. The old identity stays valid.
    pub fn save(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        replace_file(disk, &dir.join(FILE), &self.encode())
    }
}

/// Returns true if `dir` contains an identity file.
///
/// # Errors
/// A disk operation failed.
pub fn is_there(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    disk.exists(&dir.join(FILE))
}

/// Reads the identity of `dir` without locking or modifying the directory. Returns `None` if the
/// file is missing or invalid.
pub fn look(disk: &dyn Disk, dir: &Path) -> Option<Identity> {
    let bytes = read_file(disk, &dir.join(FILE)).ok()?;
    if bytes.starts_with(MAGIC) { Identity::decode(bytes).ok() } else { None }
}

/// Locks `dir` and reads its identity. Creates a new identity if the directory is new or empty, or
/// if `name` or `engine` has changed before the node ever joined or agreed to bootstrap a cluster.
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
    let has_identity = files.iter().any(|file| file == FILE);
    let ours =
        |file: &String| [LOCK, PERMIT, "lost+found/"].contains(&&**file) || file.ends_with(".tmp");
    // Check for a log first: the advice to use an empty directory could make an operator delete a
    // node's data.
    let has_log = disk.exists(&dir.join("log").join("manifest")).map_err(failed)?;
    let damaged = |what: &str| IdentityError::Damaged { dir: text.clone(), what: what.to_owned() };
    if !has_identity && has_log {
        return Err(damaged("the file is missing, although a Raft log exists"));
    }
    if !has_identity && !files.iter().all(ours) {
        return Err(IdentityError::Foreign { dir: text });
    }
    let lock = disk.lock(&dir.join(LOCK)).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => IdentityError::Locked { dir: text.clone() },
        _ => failed(source),
    })?;
    let create = || {
        let instance = rng.next_u64() | 1;
        let identity = Identity { name: name.to_owned(), instance, engine, ..Identity::default() };
        identity.save(disk, dir).map_err(failed).map(|()| identity)
    };
    if !has_identity {
        return Ok((create()?, lock));
    }
    let bytes = read_file(disk, &dir.join(FILE)).map_err(failed)?;
    if !bytes.starts_with(MAGIC) && has_log {
        let length = bytes.len();
        return Err(damaged(&format!(
            "its {length} bytes do not start with the expected signature, although a Raft log \
             exists"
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
    // A node that has never joined or agreed to bootstrap a cluster may change its name or engine.
    // It gets a new instance ID, so that peers do not mistake it for the old node.
    let never_joined = identity.cluster.0 == 0 && identity.pledge.0 == 0 && !identity.removed;
    if never_joined && (identity.name != name || identity.engine != engine) {
        return Ok((create()?, lock));
    }
    if identity.name != name {
        let found = identity.name;
        return Err(IdentityError::OtherName { dir: text, found, asked: name.to_owned() });
    }
    if identity.engine != engine {
        let found = identity.engine;
        return Err(IdentityError::OtherEngine { dir: text, found, asked: engine });
    }
    Ok((identity, lock))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_has_a_fixed_encoding_and_round_trips() {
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
