//! Encodes the preconditions that can precede a request in an entry. The request takes effect only
//! if they still hold when it is applied.

use quorate_api::acl::AclVersion;
use quorate_api::namespace::NamespaceId;
use quorate_api::scope::FullScope;
use quorate_consensus::codec::put_varint;

use super::{ACL_VERSION, EntryDecodeError, PartDecoder, SCOPE};

/// The encoded size of a scope, including its tag. `QUALIFIED_SCOPE_BYTES` is the size of a scope
/// that also has a namespace and a version.
const SCOPE_BYTES: usize = 5;
const QUALIFIED_SCOPE_BYTES: usize = 10;

/// The ACL version and slot ownership that a request requires when it is applied. [`PartDecoder`]
/// decodes them together with the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AclPreconditions {
    /// The version of the ACL permissions against which the request was checked.
    pub(crate) acl_version: AclVersion,
    /// The slots that this Raft group must own. Only requests from a router have a scope.
    pub(crate) scope: Option<FullScope>,
}

impl AclPreconditions {
    /// The preconditions of a request that specifies none.
    pub(crate) const NONE: Self = Self { acl_version: AclVersion::IMPLIED, scope: None };

    /// Appends the preconditions to `out`. They apply to the request that is appended next.
    #[inline]
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        if self.acl_version != AclVersion::IMPLIED {
            out.push(ACL_VERSION);
            put_varint(out, self.acl_version.0);
        }
        if let Some(scope) = self.scope {
            let [[a, b], [c, d]] = scope.numbers().map(u16::to_le_bytes);
            out.extend_from_slice(&[SCOPE, a, b, c, d]);
            if scope.is_qualified() {
                out.push(scope.namespace.number());
                out.extend_from_slice(&scope.version.to_le_bytes());
            }
        }
    }

    /// Returns the encoded length of the preconditions at the start of `part`.
    #[inline]
    pub(super) fn length_in(part: &[u8]) -> usize {
        let ends = |byte: &u8| byte & 0x80 == 0;
        let rights = match part {
            [ACL_VERSION, rest @ ..] => rest.iter().position(ends).map_or(part.len(), |at| at + 2),
            [SCOPE, ..] => 0,
            _ => return 0,
        };
        let scope = match part.get(rights..) {
            Some(&[SCOPE, low, high, ..])
                if u16::from_le_bytes([low, high]) & FullScope::QUALIFIED != 0 =>
            {
                QUALIFIED_SCOPE_BYTES
            }
            Some([SCOPE, ..]) => SCOPE_BYTES,
            _ => 0,
        };
        part.len().min(rights + scope)
    }
}

impl PartDecoder<'_> {
    /// Decodes the preconditions whose first tag is `kind`. Also returns the tag that follows them.
    pub(super) fn read_conditions(
        &mut self,
        mut kind: u8,
    ) -> Result<(AclPreconditions, u8), EntryDecodeError> {
        let mut conditions = AclPreconditions::NONE;
        if kind == ACL_VERSION {
            conditions.acl_version = AclVersion(self.varint()?);
            kind = self.u8()?;
        }
        if kind == SCOPE {
            let mut number =
                || Ok::<_, EntryDecodeError>(u16::from_le_bytes([self.u8()?, self.u8()?]));
            let first = number()?;
            let second = number()?;
            let scope =
                FullScope::from_numbers(first, second).ok_or_else(|| self.wrong("scope"))?;
            let is_qualified = first & FullScope::QUALIFIED != 0;
            conditions.scope = Some(if is_qualified { self.qualify(scope)? } else { scope });
            kind = self.u8()?;
        }
        Ok((conditions, kind))
    }

    /// Reads the namespace and the version of `scope`.
    #[inline(never)]
    fn qualify(&mut self, scope: FullScope) -> Result<FullScope, EntryDecodeError> {
        let namespace = NamespaceId::new(self.u8()?.into()).ok_or_else(|| self.wrong("scope"))?;
        let version = u32::from_le_bytes([self.u8()?, self.u8()?, self.u8()?, self.u8()?]);
        Ok(FullScope { namespace, version, ..scope })
    }
}
