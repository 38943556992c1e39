//! Implements etcd's roles. A role is a named set of permissions on ranges of versioned keys, and
//! can be granted to users (`docs/design/etcd.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::User;
use crate::versioned::{KeyRange, RangeSet};
use crate::{Args, CommandId, Spec};

/// The name of the built-in role that grants access to all versioned keys. A user of the same name
/// must hold this role before etcd authentication can be enabled.
pub const ROOT: &[u8] = b"root";

/// The first cluster format version in which users can hold roles.
pub const ROLES_FORMAT: u64 = 4;

/// Returns true if the command stores a user that holds a role. A member running an older version
/// would accept the command but drop the role.
pub fn gives_a_role(spec: &Spec, args: Args<'_>) -> bool {
    spec.id == CommandId::AclPut && !User::decode(args.at(4)).roles().is_empty()
}

/// The bytes that each role and each permission count towards the limit, besides the name or keys.
const ITEM_BYTES: usize = 64;

/// Permission to read or write one range of versioned keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// The keys to which the permission applies.
    pub range: KeyRange,
    /// Whether the keys may be read.
    pub reads: bool,
    /// Whether the keys may be written.
    pub writes: bool,
}

/// An etcd role, which is a set of permissions on key ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    permissions: Vec<Permission>,
    pub(super) readable: RangeSet,
    pub(super) writable: RangeSet,
}

impl Role {
    /// Creates a role with the given permissions.
    pub fn new(mut permissions: Vec<Permission>) -> Self {
        permissions.sort();
        let ranges = |is_given: fn(&&Permission) -> bool| {
            permissions.iter().filter(is_given).map(|it| it.range.clone()).collect()
        };
        Self { readable: ranges(|it| it.reads), writable: ranges(|it| it.writes), permissions }
    }

    /// Returns the role's permissions, sorted by key range.
    pub fn permissions(&self) -> &[Permission] {
        &self.permissions
    }

    /// Returns true if this role allows everything that `other` allows.
    pub fn covers(&self, other: &Self) -> bool {
        other.readable.iter().all(|range| self.readable.covers(&range))
            && other.writable.iter().all(|range| self.writable.covers(&range))
    }

    /// The bytes that the role, under this name, counts towards [`crate::limits::ROLES_BYTES_MAX`].
    pub fn bytes(&self, name: &[u8]) -> usize {
        let of_one = |it: &Permission| ITEM_BYTES + it.range.key.len() + it.range.range_end.len();
        ITEM_BYTES + name.len() + self.permissions.iter().map(of_one).sum::<usize>()
    }

    /// Encodes the role for storage (`docs/internals/format.md`).
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for Permission { range, reads, writes } in &self.permissions {
            out.push(u8::from(*reads) | u8::from(*writes) << 1);
            for key in [&range.key, &range.range_end] {
                out.extend_from_slice(&u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes());
                out.extend_from_slice(key);
            }
        }
        out
    }

    /// Decodes the output of [`Role::encode`]. Returns `None` if `record` is malformed.
    pub fn decode(mut record: &[u8]) -> Option<Self> {
        let mut permissions = Vec::new();
        while let Some(access) = record.split_off_first() {
            let mut key = || {
                let length = u32::from_be_bytes(*record.split_off(..4)?.first_chunk()?);
                record.split_off(..length as usize).map(Bytes::copy_from_slice)
            };
            let range = KeyRange { key: key()?, range_end: key()? };
            permissions.push(Permission { range, reads: access & 1 != 0, writes: access & 2 != 0 });
        }
        Some(Self::new(permissions))
    }
}

/// All roles of a cluster, and the state of etcd authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    by_name: BTreeMap<Bytes, Arc<Role>>,
    bytes: usize,
    /// The revision at which a role was last changed or authentication was last enabled or
    /// disabled, or 0 if that has never happened.
    pub changed: u64,
    /// The revision at which a role last lost a permission, or 0 if no role has lost one.
    pub narrowed: u64,
    /// The revision at which etcd authentication was enabled, or 0 while it is disabled. While it
    /// is enabled, clients without a password cannot use versioned keys.
    pub enabled: u64,
}

impl Roles {
    /// Returns the stored role `name`, if it exists.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<Role>> {
        self.by_name.get(name)
    }

    /// Returns true if `name` is a stored role or the built-in `root` role.
    pub fn has(&self, name: &[u8]) -> bool {
        name == ROOT || self.by_name.contains_key(name)
    }

    /// Returns the names of the stored roles in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.by_name.keys()
    }

    /// The bytes that all roles count towards [`crate::limits::ROLES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds or replaces the role `name`, or removes it if `role` is `None`.
    pub fn set(&mut self, name: &[u8], role: Option<Role>) {
        self.bytes -= self.by_name.remove(name).map_or(0, |old| old.bytes(name));
        if let Some(role) = role {
            self.bytes += role.bytes(name);
            self.by_name.insert(Bytes::copy_from_slice(name), Arc::new(role));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_has_the_documented_encoding_and_a_truncated_one_is_rejected() {
        let role = Role::new(vec![
            Permission { range: KeyRange::key("k"), reads: false, writes: true },
            Permission { range: KeyRange::prefix("a"), reads: true, writes: true },
        ]);
        let record = b"\x03\0\0\0\x01a\0\0\0\x01b\x02\0\0\0\x01k\0\0\0\0";
        assert_eq!(role.encode(), record);
        assert_eq!(Role::decode(record), Some(role));
        assert!((1..11).all(|length| Role::decode(&record[..length]).is_none()));
    }
}
