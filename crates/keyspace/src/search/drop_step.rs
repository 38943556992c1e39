//! Encodes the steps in which FT.DROPINDEX with DD deletes the documents of a large index.

use quorate_api::search::Request;
use quorate_api::{Args, CommandId, OwnedArgs, Reply, Spec};

use crate::Keyspace;

/// The first cluster format with steps. Older formats reject a step as a syntax error.
pub(super) const STEP_FORMAT: u64 = 6;

/// The argument between DD and the position of a step.
pub(super) const MARKER: &[u8] = b"\0STEP";

/// The position at which a step starts. The default value is the position of the first step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DropCursor(Vec<u8>);

impl DropCursor {
    /// Returns whether a command is an FT.DROPINDEX that can run in steps on `keyspace`.
    #[inline]
    #[must_use]
    pub fn applies_to(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
        spec.id == CommandId::FtDropindex
            && keyspace.format() >= STEP_FORMAT
            && args.at(2).eq_ignore_ascii_case(b"DD")
            && Request::parse(args).arguments.len() == 2
    }

    /// Returns whether a logged command is a step other than the first.
    #[must_use]
    pub fn is_continuation(spec: &Spec, args: Args<'_>) -> bool {
        spec.id == CommandId::FtDropindex && args.at(3) == MARKER && !args.at(4).is_empty()
    }

    /// Returns the step that follows a step with this `reply`, or `None` if the reply is final.
    #[must_use]
    pub fn after(reply: &Reply) -> Option<Self> {
        let Reply::Bulk(position) = reply else { return None };
        Some(Self(position.to_vec()))
    }

    /// Inserts this position into the client's `args`, before the user's permissions.
    #[must_use]
    pub fn command(&self, args: Args<'_>) -> OwnedArgs {
        let mut words = Vec::from_iter(args.iter_from(0).take(3));
        words.extend([MARKER, self.0.as_slice()]);
        for permission in args.iter_from(3) {
            words.push(permission);
        }
        OwnedArgs::new(words)
    }
}
