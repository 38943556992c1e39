//! Defines the peer handshake, in which two nodes identify themselves, the connecting node (the
//! dialler) names the member that it expects, and both prove that they know the cluster secret.
//!
//! ```text
//! dialler  -> acceptor   magic (8), HELLO:   format, purpose, info, whom it looks for, nonce
//! acceptor -> dialler    WELCOME: format, info, wall clock, nonce
//!                        PROOF:   proof over both
//! dialler  -> acceptor   PROOF:   proof over both
//! acceptor -> dialler    VERDICT: 1, or 0 and why not
//! ```
//!
//! If both sides can encrypt, they start TLS after WELCOME, and the proofs follow inside of it, see
//! [`encrypted`](super::encrypted):
//!
//! ```text
//! dialler  -> acceptor   PROOF:   proof over HELLO, WELCOME and the TLS connection
//! acceptor -> dialler    the same, VERDICT
//! ```
//!
//! In a sharded cluster, [`NodeShardingRole`] follows the nonce in both messages. Later versions
//! may append more data, which this version ignores.
//!
//! Each proof is HMAC-SHA-256 with the cluster's secret. It covers a label that differs per side
//! and all bytes exchanged so far, so that a proof can be neither replayed nor reflected. Nothing
//! is believed before the proof: an acceptor acts on HELLO only after PROOF.

use bytes::Bytes;

use super::cluster_id::ClusterId;
use super::node_info::{Formats, NodeInfo};
use super::nonce::Nonce;
use super::sharding::NodeShardingRole;
use crate::codec::{DecodeError, WireReader, put_bytes, put_varint};
use crate::{Index, NodeId, Term};

/// The format of handshake and frames. Members with another format are refused.
pub const WIRE_FORMAT: u64 = 2;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPurpose {
    /// A link for small, urgent messages such as heartbeats and votes.
    Control,
    /// A link for large messages such as appends and snapshots.
    Bulk,
    /// A connection that only fetches the other node's handshake information.
    Probe,
    /// Asks the other node to add this node to its cluster.
    Join,
    /// Relays a client request. After the handshake, the caller takes over the connection.
    Relay,
    /// Announces that one cluster has replaced another. The connection ends after the handshake.
    TakenOver {
        /// The cluster that must stop serving.
        old: ClusterId,
        /// The cluster that has replaced `old`.
        by: ClusterId,
    },
    /// Connects one root group member to another, to reach that node's replica of this shard. After
    /// the handshake, the caller takes over the connection.
    Shard(u16),
    /// Like [`ConnectionPurpose::Probe`], but the memory limit in the reply is the highest
    /// cluster-wide limit that the other node can adopt.
    MemoryCapacity,
}

impl ConnectionPurpose {
    fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Control => out.push(1),
            Self::Bulk => out.push(2),
            Self::Probe => out.push(3),
            Self::Join => out.push(4),
            Self::Relay => out.push(5),
            Self::TakenOver { old, by } => {
                out.push(6);
                put_varint(out, old.0);
                put_varint(out, by.0);
            }
            Self::Shard(shard) => {
                out.push(7);
                put_varint(out, shard.into());
            }
            Self::MemoryCapacity => out.push(8),
        }
    }

    fn read(reader: &mut WireReader) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            1 => Self::Control,
            2 => Self::Bulk,
            3 => Self::Probe,
            4 => Self::Join,
            5 => Self::Relay,
            6 => Self::TakenOver {
                old: ClusterId(reader.varint()?),
                by: ClusterId(reader.varint()?),
            },
            7 => Self::Shard(reader.varint()?.try_into().map_err(|_| DecodeError::Range)?),
            8 => Self::MemoryCapacity,
            tag => return Err(DecodeError::Tag(tag.into())),
        })
    }
}

/// The handshake message that the connecting node sends first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The purpose of the connection.
    pub purpose: ConnectionPurpose,
    /// The connecting node's information about itself.
    pub info: NodeInfo,
    /// The member that the connecting node expects to reach; 0 for any node.
    pub to: NodeId,
    /// The random ID of the expected member's data directory.
    pub to_instance: u64,
}

/// The accepting node's response to HELLO, which describes that node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandshakeAcceptance {
    /// The accepting node's information about itself.
    pub info: NodeInfo,
    /// The accepting node's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
}

fn put_info(out: &mut Vec<u8>, info: &NodeInfo) {
    put_varint(out, info.cluster.0);
    put_varint(out, info.node.0);
    put_bytes(out, info.name.as_bytes());
    put_varint(out, info.instance);
    put_bytes(out, info.peer_addr.as_bytes());
    put_bytes(out, info.client_addr.as_bytes());
    put_varint(out, info.last.0.0);
    put_varint(out, info.last.1.0);
    put_varint(out, info.max_memory_bytes);
    put_varint(out, info.lost_node.0);
    out.push(u8::from(info.in_doubt));
    out.push(u8::from(info.learner));
    for number in [info.replaces.0, info.expect, info.pledge.0] {
        put_varint(out, number);
    }
    put_varint(out, info.formats.lowest);
    put_varint(out, info.formats.highest);
}

fn read_info(reader: &mut WireReader) -> Result<NodeInfo, DecodeError> {
    Ok(NodeInfo {
        cluster: ClusterId(reader.varint()?),
        node: NodeId(reader.varint()?),
        name: reader.text()?,
        instance: reader.varint()?,
        peer_addr: reader.text()?,
        client_addr: reader.text()?,
        last: (Index(reader.varint()?), Term(reader.varint()?)),
        max_memory_bytes: reader.varint()?,
        lost_node: NodeId(reader.varint()?),
        run: 0,
        in_doubt: reader.bool()?,
        learner: reader.bool()?,
        replaces: NodeId(reader.varint()?),
        expect: reader.varint()?,
        pledge: ClusterId(reader.varint()?),
        formats: Formats { lowest: reader.varint()?, highest: reader.varint()? },
        sharding: NodeShardingRole::None,
    })
}

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HelloError {
    #[error("malformed handshake: {0}")]
    Malformed(#[from] DecodeError),
    #[error(
        "the other side speaks format {0}, this one {WIRE_FORMAT}: run the same version on all \
         members"
    )]
    Format(u64),
}

impl Hello {
    /// Creates a HELLO for whichever node is listening at the address.
    pub fn to_anyone(info: NodeInfo, purpose: ConnectionPurpose) -> Self {
        Self { purpose, info, to: NodeId(0), to_instance: 0 }
    }

    pub(super) fn encode(&self, nonce: &Nonce) -> Vec<u8> {
        let mut out = Vec::with_capacity(160);
        put_varint(&mut out, WIRE_FORMAT);
        self.purpose.put(&mut out);
        put_info(&mut out, &self.info);
        put_varint(&mut out, self.to.0);
        put_varint(&mut out, self.to_instance);
        nonce.put(&mut out);
        self.info.sharding.put(&mut out);
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<(Self, Nonce), HelloError> {
        let mut reader = WireReader::new(bytes);
        let format = reader.varint()?;
        if format != WIRE_FORMAT {
            return Err(HelloError::Format(format));
        }
        let purpose = ConnectionPurpose::read(&mut reader)?;
        let info = read_info(&mut reader)?;
        let mut hello =
            Self { purpose, info, to: NodeId(reader.varint()?), to_instance: reader.varint()? };
        let nonce = Nonce::read(&mut reader)?;
        hello.info.run = nonce.run();
        hello.info.sharding = NodeShardingRole::read(&mut reader)?;
        Ok((hello, nonce))
    }
}

impl HandshakeAcceptance {
    /// Encodes WELCOME. The authentication proof, which covers these bytes, is sent separately.
    pub(super) fn encode(&self, nonce: &Nonce) -> Vec<u8> {
        let mut out = Vec::with_capacity(160);
        put_varint(&mut out, WIRE_FORMAT);
        put_info(&mut out, &self.info);
        put_varint(&mut out, self.wall_ms);
        nonce.put(&mut out);
        self.info.sharding.put(&mut out);
        out
    }

    pub(super) fn decode(bytes: Bytes) -> Result<(Self, Nonce), HelloError> {
        let mut reader = WireReader::new(bytes);
        let format = reader.varint()?;
        if format != WIRE_FORMAT {
            return Err(HelloError::Format(format));
        }
        let mut welcome = Self { info: read_info(&mut reader)?, wall_ms: reader.varint()? };
        let nonce = Nonce::read(&mut reader)?;
        welcome.info.run = nonce.run();
        welcome.info.sharding = NodeShardingRole::read(&mut reader)?;
        Ok((welcome, nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn hello() -> Hello {
        let info = NodeInfo {
            cluster: ClusterId(7),
            node: NodeId(2),
            name: "n2".to_owned(),
            instance: 99,
            run: 12,
            peer_addr: "127.0.0.1:1".to_owned(),
            client_addr: "127.0.0.1:2".to_owned(),
            last: (Index(5), Term(3)),
            max_memory_bytes: 1 << 30,
            lost_node: NodeId(0),
            in_doubt: true,
            learner: true,
            replaces: NodeId(9),
            expect: 3,
            pledge: ClusterId(u64::MAX),
            formats: Formats { lowest: 1, highest: 2 },
            sharding: NodeShardingRole::Root { shards: 4 },
        };
        Hello { purpose: ConnectionPurpose::Bulk, info, to: NodeId(1), to_instance: 4 }
    }

    #[test]
    fn the_handshake_hello_and_acceptance_messages_round_trip() {
        let nonce = Nonce::of(hello().info.run, [1, 2, 3, 4]);
        assert_eq!(Hello::decode(hello().encode(&nonce).into()), Ok((hello(), nonce)));
        let welcome = HandshakeAcceptance { info: hello().info, wall_ms: 123_456 };
        assert_eq!(
            HandshakeAcceptance::decode(welcome.encode(&nonce).into()),
            Ok((welcome, nonce))
        );
    }

    #[test]
    fn a_takeover_hello_encodes_the_old_and_the_new_cluster_id() {
        let nonce = Nonce::of(hello().info.run, [0; 4]);
        let purpose = ConnectionPurpose::TakenOver { old: ClusterId(5), by: ClusterId(9) };
        let said = Hello { purpose, ..hello() };
        assert_eq!(said.encode(&nonce)[..5], [2, 6, 5, 9, 7]);
        assert_eq!(Hello::decode(said.encode(&nonce).into()), Ok((said, nonce)));
    }

    #[test]
    fn extra_handshake_fields_from_later_versions_are_ignored() {
        let more = b"\x07a field\xff\x01 and another one";
        let nonce = Nonce::of(hello().info.run, [0; 4]);
        let said = [&hello().encode(&nonce), &more[..]].concat();
        assert_eq!(Hello::decode(said.into()), Ok((hello(), nonce)));
        let welcome = HandshakeAcceptance { info: hello().info, wall_ms: 123_456 };
        let said = [&welcome.encode(&nonce), &more[..]].concat();
        assert_eq!(HandshakeAcceptance::decode(said.into()), Ok((welcome, nonce)));
    }

    #[test]
    fn the_error_names_an_unknown_handshake_format() {
        let mut bytes = hello().encode(&Nonce::of(1, [0; 4]));
        bytes[0] = 9;
        assert_eq!(Hello::decode(bytes.into()), Err(HelloError::Format(9)));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            drop(Hello::decode(bytes.clone().into()));
            drop(HandshakeAcceptance::decode(bytes.into()));
        }
    }
}
