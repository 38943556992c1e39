//! Encodes the preconditions that can precede a request in an entry. The request takes effect only
//! if they still hold when it is applied.

use quorate_api::acl::AclVersion;
use quorate_api::scope::Scope;
use quorate_api::slot::SLOTS;
use quorate_consensus::codec::put_varint;

use super::{ACL_VERSION, EntryError, Parts, SCOPE};

/// The numbers that stand for scopes without slots.
const DATABASES: u16 = SLOTS;
const ROOT: u16 = SLOTS + 1;
const SHARD: u16 = SLOTS + 2;
const SCOPE_BYTES: usize = 5;

/// [`Parts`] reads them and their request as one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// The rights under which it was checked.
    pub(crate) acl_version: AclVersion,
    /// What the group must own. Only the requests of a router have one.
    pub(crate) scope: Option<Scope>,
}

impl Conditions {
    /// Those of a request that names none.
    pub(crate) const NONE: Self = Self { acl_version: AclVersion::IMPLIED, scope: None };

    /// Appends them, for the next part.
    #[inline]
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        if self.acl_version != AclVersion::IMPLIED {
            out.push(ACL_VERSION);
            put_varint(out, self.acl_version.0);
        }
        if let Some(scope) = self.scope {
            let [[a, b], [c, d]] = match scope {
                Scope::Slots { first, last } => [first, last],
                Scope::Shard { slots } => [SHARD, slots],
                Scope::Databases => [DATABASES; 2],
                Scope::Root => [ROOT; 2],
            }
            .map(u16::to_le_bytes);
            out.extend_from_slice(&[SCOPE, a, b, c, d]);
        }
    }

    /// How many bytes they take at the start of `part`.
    #[inline]
    pub(super) fn length_in(part: &[u8]) -> usize {
        let ends = |byte: &u8| byte & 0x80 == 0;
        let rights = match part {
            [ACL_VERSION, rest @ ..] => rest.iter().position(ends).map_or(part.len(), |at| at + 2),
            [SCOPE, ..] => 0,
            _ => return 0,
        };
        if part.get(rights) == Some(&SCOPE) { part.len().min(rights + SCOPE_BYTES) } else { rights }
    }
}

impl Parts<'_> {
    /// Reads the conditions that begin with a part of this `kind`, and the kind of the next part.
    pub(super) fn read_conditions(&mut self, mut kind: u8) -> Result<(Conditions, u8), EntryError> {
        let mut conditions = Conditions::NONE;
        if kind == ACL_VERSION {
            conditions.acl_version = AclVersion(self.varint()?);
            kind = self.u8()?;
        }
        if kind == SCOPE {
            let mut number = || Ok::<_, EntryError>(u16::from_le_bytes([self.u8()?, self.u8()?]));
            conditions.scope = Some(match (number()?, number()?) {
                (DATABASES, DATABASES) => Scope::Databases,
                (SHARD, slots) => Scope::Shard { slots },
                (ROOT, ROOT) => Scope::Root,
                (first, last) if first <= last && last < SLOTS => Scope::Slots { first, last },
                _ => return Err(self.wrong("scope")),
            });
            kind = self.u8()?;
        }
        Ok((conditions, kind))
    }
}
